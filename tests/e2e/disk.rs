//! Node processes on full, wiped and damaged disks.

use crate::e2e::cluster::processes::{PROGRAM, Processes, WAIT_TIMEOUT};
use crate::e2e::observability::becomes_not_ready;
use client::{Connection, ErrorCode, Payload, RequestOptions, TRANSACTION_KEY, Value, bigint, bytes};
use journal::{Disk, RealDisk};
use settings::Config;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// Bytes written by one transaction.
const CHUNK: usize = 64 << 10;

const CHECKPOINT_PERIOD: Duration = Duration::from_millis(100);

/// A size-limited tmpfs that is unmounted on drop.
pub(crate) struct SmallDisk(PathBuf);

impl SmallDisk {
    pub(crate) fn mount(at: &Path, size: &str) -> Self {
        fs::create_dir_all(at).expect("a directory");
        let options = format!("size={size}");
        let mounted = Command::new("mount").args(["-t", "tmpfs", "-o", &options, "accordd-test"]).arg(at).output();
        let output = mounted.expect("run mount");
        assert!(output.status.success(), "cannot mount a tmpfs: {}", String::from_utf8_lossy(&output.stderr));
        Self(at.to_path_buf())
    }

    /// Uses up all free space.
    pub(crate) fn fill(&self) {
        let mut chunk = 1 << 20;
        let mut file = fs::File::create(self.0.join("filler")).expect("a file");
        while chunk > 0 {
            if std::io::Write::write_all(&mut file, &vec![7; chunk]).is_err() {
                chunk /= 2;
            }
        }
    }

    /// Uses up all free space but `bytes`.
    fn leave(&self, bytes: u64) {
        let free = RealDisk.free(&self.0).expect("the free space");
        fs::write(self.0.join("filler"), vec![7; (free - bytes) as usize]).expect("the write succeeds");
    }

    pub(crate) fn free(&self) {
        fs::remove_file(self.0.join("filler")).expect("the removal succeeds");
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Unmount lazily, because a node may still be exiting.
        let _ = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}

/// Where a node keeps its files.
fn data_of(processes: &Processes, index: usize) -> PathBuf {
    processes.dir.path().join(format!("data/node-{}", index + 1))
}

/// Configures small journal segments for every node.
pub(crate) fn shrink_segments(processes: &Processes) {
    let mut config = Config::read(&processes.file).expect("the read succeeds");
    config.client_port.envelope_max = 1 << 20;
    config.limits.txn_max = 512 << 10;
    config.journal.segment_size = 13 << 20;
    fs::write(&processes.file, config.to_text()).expect("the write succeeds");
}

pub(crate) async fn run(connection: &Connection, text: &str, values: &[Value]) -> Result<(), client::Error> {
    connection.query(text, values, &RequestOptions::default()).await.map(drop)
}

async fn make_table(connection: &Connection) {
    for text in [
        "CREATE KEYSPACE k WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3}",
        "CREATE TABLE k.t (id bigint PRIMARY KEY, body blob) WITH transactional_mode = 'full'",
    ] {
        run(connection, text, &[]).await.unwrap_or_else(|error| panic!("{text}: {error}"));
    }
}

pub(crate) async fn write(connection: &Connection, id: i64) -> Result<(), client::Error> {
    let values = [bigint(id), bytes(&vec![id as u8; CHUNK])];
    run(connection, "INSERT INTO k.t (id, body) VALUES (?, ?)", &values).await
}

/// Retries a statement until it succeeds.
async fn retry(processes: &Processes, index: usize, statement: impl AsyncFn() -> Result<(), client::Error>) {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while let Err(error) = statement().await {
        assert!(Instant::now() < deadline, "{error}\n{}", processes.log(index));
        sleep(Duration::from_millis(50)).await;
    }
}

async fn count(connection: &Connection, ids: impl Iterator<Item = i64>) -> usize {
    let mut found = 0;
    for id in ids {
        let (values, options) = ([bigint(id)], RequestOptions::default());
        let response = connection.query("SELECT id FROM k.t WHERE id = ?", &values, &options).await;
        found += response.expect("read").rows().expect("rows").len();
    }
    found
}

#[tokio::test]
#[ignore = "needs Linux and permission to mount a tmpfs"]
async fn node_with_a_full_disk_refuses_writes_and_resumes_automatically() {
    // A node that cannot store a new epoch refuses reads too, so the electorate must not change while the disk is full.
    let mut processes =
        Processes::prepare_with("disk-full", 3, |config| config.cluster.fence_after = Duration::from_secs(3600));
    shrink_segments(&processes);
    let data = data_of(&processes, 1);
    let disk = SmallDisk::mount(&data, "256m");
    let other_disk = SmallDisk::mount(&data_of(&processes, 2), "256m");
    processes.start_all().await;
    let (well, full) = (processes.connect(0).await, processes.connect(1).await);
    make_table(&well).await;
    processes.wait_stable(&["normal"; 3]).await;
    disk.fill();

    // Node 2 uses up its preallocated space and then refuses writes. The other nodes continue.
    let (began, deadline) = (Instant::now(), Instant::now() + 2 * WAIT_TIMEOUT);
    let mut written = 0;
    let refusal = loop {
        write(&well, written).await.unwrap_or_else(|error| panic!("write {written}: {error}\n{}", processes.logs()));
        written += 1;
        match write(&full, written).await {
            Ok(()) => written += 1,
            Err(error) => break error,
        }
        assert!(Instant::now() < deadline, "{written} writes and no refusal\n{}", processes.logs());
    };
    let told = refusal.server().unwrap_or_else(|| panic!("{refusal}\n{}", processes.logs()));
    assert_eq!(told.code, ErrorCode::Overloaded, "{refusal}");
    for words in ["takes no writes", "data/node-2/journal", "free space on this file system"] {
        assert!(refusal.to_string().contains(words), "{refusal}");
    }
    // Write far more than node 2 can store. The replication traffic must not crash it.
    for _ in 0..300 {
        write(&well, written).await.unwrap_or_else(|error| panic!("write {written}: {error}\n{}", processes.logs()));
        written += 1;
    }
    assert!(processes.ended(1).is_none(), "{}", processes.log(1));
    assert_eq!(count(&full, 0..3).await, 3, "reads still work");
    let status = processes.status(&[]);
    let text = String::from_utf8_lossy(&status.stdout).into_owned();
    assert!(text.contains("node 2 is not ready: this node takes no writes"), "{text}");

    // Node 2 refreshes its schema when its peers reconnect, which must also work on a full disk.
    processes.kill_together(&[0, 2]);
    [0, 2].into_iter().for_each(|index| processes.start(index));
    retry(&processes, 1, async || run(&full, "SELECT id FROM k.t WHERE id = 0", &[]).await).await;
    let refusal = write(&full, written).await.expect_err("still full").to_string();
    assert!(refusal.contains("takes no writes"), "{refusal}");
    let well = processes.connect(0).await;

    // With two of three disks full there is no write quorum. Clients must get an error instead of hanging.
    other_disk.fill();
    let deadline = Instant::now() + 2 * WAIT_TIMEOUT;
    let refusal = loop {
        match write(&well, written).await {
            Ok(()) => written += 1,
            Err(error) => break error,
        }
        assert!(Instant::now() < deadline, "{written} writes with two full disks\n{}", processes.logs());
    };
    assert!(refusal.server().is_some(), "{refusal}");
    // Node 1 has space, but none of its writes can succeed.
    becomes_not_ready(processes.metrics(0), "too few nodes take writes").await;
    let stopped = "2 of 3 nodes out of space: writes are stopped";
    processes.wait_until(|| String::from_utf8_lossy(&processes.status(&[]).stdout).contains(stopped)).await;
    other_disk.free();

    disk.free();
    retry(&processes, 1, async || write(&full, written).await).await;
    written += 1;
    processes.wait_healthy().await;
    let some = || (0..written).step_by(7);
    assert_eq!(count(&full, some()).await, some().count());
    let log = processes.log(1);
    let minutes = began.elapsed().as_secs() / 60;
    assert!((1..=1 + minutes as usize).contains(&log.matches("takes no writes").count()), "{log}");
    assert!(log.contains("the journal has disk space again") && !log.contains("ERROR"), "{log}");

    processes.kill(1);
    processes.start(1);
    processes.wait_healthy().await;
    assert_eq!(count(&processes.connect(1).await, some()).await, some().count());
}

/// Each snapshot comes to hold its own copy of the table, and together they would fill the disk.
#[tokio::test]
#[ignore = "needs Linux and permission to mount a tmpfs"]
async fn node_with_a_full_disk_ends_old_snapshots_before_it_refuses_a_write() {
    const ROWS: i64 = 128;
    let mut processes = Processes::prepare_with("disk-snapshots", 1, |config| {
        config.rows.checkpoint_period = Duration::from_millis(500);
        config.timeouts.client_deadline = Duration::from_secs(2);
        config.snapshots.idle_max = config.snapshots.age_max;
    });
    shrink_segments(&processes);
    let disk = SmallDisk::mount(&data_of(&processes, 0), "300m");
    processes.start_all().await;
    let connection = processes.connect(0).await;
    for text in [
        "CREATE KEYSPACE k WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}",
        "CREATE TABLE k.t (id bigint PRIMARY KEY, body blob) WITH transactional_mode = 'full'",
    ] {
        run(&connection, text, &[]).await.unwrap_or_else(|error| panic!("{text}: {error}"));
    }
    processes.wait_stable(&["normal"]).await;
    // That is enough for the table and the journal, but only for a few of the snapshots.
    disk.leave(150 << 20);
    // Neither the rows nor the journal can compress it.
    let noise = Vec::from_iter((0..CHUNK as u64 / 8).flat_map(|at| protocol::murmur3(&at.to_be_bytes()).to_be_bytes()));
    let journal_files = || fs::read_dir(data_of(&processes, 0).join("journal")).expect("a directory").count();
    let in_transaction = |state: &[u8]| RequestOptions {
        payload: Payload::default().with(TRANSACTION_KEY, state.to_vec()),
        ..RequestOptions::default()
    };
    let mut snapshots = Vec::new();
    let mut most_listed = 0;
    for _ in 0..10 {
        for id in 0..ROWS {
            let written =
                run(&connection, "INSERT INTO k.t (id, body) VALUES (?, ?)", &[bigint(id), bytes(&noise)]).await;
            written.unwrap_or_else(|error| panic!("{error}\n{}", processes.logs()));
        }
        // Otherwise a slow garbage collection could fill the disk without any snapshot.
        processes.wait_until(|| journal_files() <= 3).await;
        let started = connection.query("START TRANSACTION READ ONLY", &[], &in_transaction(&[])).await;
        snapshots.push(in_transaction(started.expect("a snapshot").transaction_state(&[]).expect("its state")));
        let listed = connection.query("SELECT disk_bytes FROM accord.snapshots", &[], &RequestOptions::default()).await;
        for row in listed.expect("the listing").rows().expect("rows").iter() {
            most_listed = most_listed.max(row.bigint(0).expect("a number").expect("not null"));
        }
    }
    assert!(most_listed >= ROWS * CHUNK as i64 / 2, "{most_listed} bytes");
    let read = async |snapshot| connection.query("SELECT id FROM k.t WHERE id = 0", &[], snapshot).await;
    let lost = read(&snapshots[0]).await.expect_err("the oldest has ended");
    assert!(lost.is_snapshot_lost() && lost.to_string().contains("disk space"), "{lost}");
    read(&snapshots[9]).await.expect("the newest holds no disk space");
    assert!(!processes.log(0).contains("takes no writes"), "{}", processes.log(0));
}

/// The journal does not notice a full disk until it needs another segment.
#[tokio::test]
#[ignore = "needs Linux and permission to mount a tmpfs"]
async fn full_disks_are_reported_before_a_write_is_refused() {
    let mut processes = Processes::prepare("disks-idle");
    shrink_segments(&processes);
    let disks = [0, 1, 2].map(|index| SmallDisk::mount(&data_of(&processes, index), "128m"));
    processes.start_all().await;
    for disk in &disks {
        disk.fill();
    }
    let status = processes.status(&[]);
    let text = String::from_utf8_lossy(&status.stdout).into_owned();
    assert_eq!(status.status.code(), Some(1), "{text}");
    assert!((1..=3).all(|node| text.contains(&format!("the disk of node {node} is full"))), "{text}");
    for disk in &disks {
        disk.free();
    }
    processes.wait_healthy().await;
}

#[tokio::test]
async fn node_that_lost_its_disk_does_not_vote() {
    let mut processes = Processes::prepare("disk-lost");
    processes.start_all().await;
    let well = processes.connect(0).await;
    make_table(&well).await;
    write(&well, 1).await.expect("the write succeeds");
    processes.kill(2);
    let (data, away) = (data_of(&processes, 2), processes.dir.path().join("away"));
    fs::rename(&data, &away).expect("the rename succeeds");
    // Start twice, as a process supervisor would. The second time, the directory is no longer empty.
    for _ in 0..2 {
        let (code, output_text) = processes.start_refused(2).await;
        assert_eq!(code, Some(70), "{output_text}");
        for words in ["has a different journal", "data/node-3", "accordd rebuild"] {
            assert!(output_text.contains(words), "{output_text}");
        }
        let (code, records) = journal("inspect", &data);
        assert!(code == Some(0) && !records.contains("command deltas"), "the node voted: {records}");
    }
    let logs = processes.logs();
    assert!(logs.contains("node 3 has a different journal"), "{logs}");
    write(&well, 2).await.expect("the other nodes accept writes");
    fs::remove_dir_all(&data).expect("the removal succeeds");
    fs::rename(&away, &data).expect("moved back");
    processes.start(2);
    processes.wait_healthy().await;
    assert_eq!(count(&processes.connect(2).await, 1..3).await, 2);
}

/// Flips one bit of the byte at `at`.
fn flip_bit(file: &Path, at: usize) {
    let mut bytes = fs::read(file).expect("the read succeeds");
    bytes[at] ^= 0x10;
    fs::write(file, bytes).expect("the write succeeds");
}

/// Overwrites half of every table of a node's rows.
fn damage_rows(data: &Path) {
    for table in fs::read_dir(data.join("rows/tables")).expect("tables") {
        let table = table.expect("a table").path();
        let mut bytes = fs::read(&table).expect("the read succeeds");
        let middle = bytes.len() / 2;
        bytes[..middle].fill(0x5a);
        fs::write(&table, bytes).expect("the write succeeds");
    }
}

/// Waits for two checkpoints to finish, so that the second one started after this call.
pub(crate) async fn wait_checkpointed(processes: &Processes, index: usize) {
    let marker = data_of(processes, index).join("rows.marker");
    let marked = || fs::metadata(&marker).and_then(|marker| marker.modified()).ok();
    for _ in 0..2 {
        let (before, deadline) = (marked(), Instant::now() + WAIT_TIMEOUT);
        while marked().is_none_or(|at| Some(at) == before) {
            assert!(Instant::now() < deadline, "no row checkpoint\n{}", processes.log(index));
            sleep(Duration::from_millis(20)).await;
        }
    }
}

/// Runs `accordd journal` and returns its exit code and output.
fn journal(action: &str, data: &Path) -> (Option<i32>, String) {
    let output = Command::new(PROGRAM).args(["journal", action]).arg(data).output().expect("runs");
    let output_text = [output.stdout, output.stderr].concat();
    (output.status.code(), String::from_utf8_lossy(&output_text).into_owned())
}

#[tokio::test]
async fn damaged_rows_are_rebuilt_and_a_damaged_log_never_votes() {
    let mut processes = Processes::prepare("disk-rot");
    for index in 0..3 {
        processes.configure(index, |config| config.rows.checkpoint_period = CHECKPOINT_PERIOD);
    }
    processes.start_all().await;
    let well = processes.connect(0).await;
    make_table(&well).await;
    for id in 0..20 {
        write(&well, id).await.expect("the write succeeds");
    }
    let data = data_of(&processes, 2);
    wait_checkpointed(&processes, 2).await;

    // Inspect the journal while the node is running.
    let (code, output_text) = journal("inspect", &data);
    for words in
        ["in use, or not closed cleanly", "command deltas", "newest clock reservation", "intact up to position"]
    {
        assert!(code == Some(0) && output_text.contains(words), "{words}: {output_text}");
    }

    processes.kill(2);
    damage_rows(&data);
    processes.start(2);
    processes.wait_healthy().await;
    assert!(processes.log(2).contains("set aside as") && data.join("rows.damaged.1").exists(), "{}", processes.log(2));
    assert_eq!(count(&processes.connect(2).await, 0..20).await, 20);

    processes.kill(2);
    let segment = data.join("journal/segment-000001.log");
    flip_bit(&segment, 5000);
    let (code, output_text) = journal("verify", &data);
    assert!(
        code == Some(1) && output_text.starts_with("DAMAGE ") && output_text.contains("must not vote"),
        "{output_text}"
    );
    for _ in 0..2 {
        let (code, output_text) = processes.start_refused(2).await;
        assert_eq!(code, Some(1), "{output_text}");
        for words in ["segment-000001.log: damage at byte", "must not vote", "accordd rebuild"] {
            assert!(output_text.contains(words), "{output_text}");
        }
    }
    write(&well, 20).await.expect("the other nodes accept writes");
    flip_bit(&segment, 5000);
    processes.start(2);
    processes.wait_healthy().await;

    // A missing segment is detected after a clean shutdown too.
    assert!(processes.terminate().iter().all(|ended| ended.success()), "{}", processes.logs());
    let (code, output_text) = journal("inspect", &data);
    assert!(code == Some(0) && output_text.contains("closed cleanly"), "{output_text}");
    assert_eq!(journal("verify", &processes.dir.path().join("nowhere")).0, Some(2));
    fs::rename(&segment, data.join("journal/away")).expect("the rename succeeds");
    let (code, output_text) = processes.start_refused(2).await;
    assert!(code == Some(1) && output_text.contains("is missing"), "{output_text}");
    fs::rename(data.join("journal/away"), &segment).expect("moved back");
    processes.start_all().await;
    assert_eq!(count(&processes.connect(2).await, 0..21).await, 21);
}

/// A partition key of the maximum length survives the round trip through the row store.
#[tokio::test]
async fn the_longest_key_outlives_a_checkpoint_and_a_kill() {
    let mut processes = Processes::prepare("long-key");
    (0..3).for_each(|node| processes.configure(node, |config| config.rows.checkpoint_period = CHECKPOINT_PERIOD));
    processes.start_all().await;
    let connection = processes.connect(0).await;
    make_table(&connection).await;
    run(&connection, "CREATE TABLE k.long (id blob PRIMARY KEY, v int) WITH transactional_mode = 'full'", &[])
        .await
        .expect("a table");
    let key = [bytes(&[7; 65_535])];
    run(&connection, "INSERT INTO k.long (id, v) VALUES (?, 5)", &key).await.expect("the write succeeds");
    for node in 0..3 {
        wait_checkpointed(&processes, node).await;
    }
    processes.kill_together(&[0, 1, 2]);
    processes.start_all().await;
    let connection = processes.connect(2).await;
    let found = connection.query("SELECT v FROM k.long WHERE id = ?", &key, &RequestOptions::default()).await;
    let found = found.expect("answered").rows().and_then(|rows| rows.row(0)).expect("a row").int(0);
    assert_eq!(found.expect("an int"), Some(5));
}

/// Copies a directory recursively.
fn copy(from: &Path, to: &Path) {
    let copied = Command::new("cp").arg("-a").arg(from).arg(to).status().expect("cp runs");
    assert!(copied.success());
}

#[tokio::test]
async fn node_with_a_truncated_or_stale_journal_never_votes() {
    let mut processes = Processes::prepare("disk-old");
    processes.configure(2, |config| config.rows.checkpoint_period = CHECKPOINT_PERIOD);
    processes.start_all().await;
    let own = processes.connect(2).await;
    make_table(&own).await;
    write(&own, 1).await.expect("the write succeeds");
    wait_checkpointed(&processes, 2).await;
    processes.kill(2);
    let (data, away) = (data_of(&processes, 2), processes.dir.path().join("away"));
    copy(&data, &away);

    let segment = fs::OpenOptions::new().write(true).open(data.join("journal/segment-000001.log")).expect("a segment");
    segment.set_len(6000).expect("cut");
    let (code, output_text) = processes.start_refused(2).await;
    assert!(
        code == Some(1) && output_text.contains("the journal is truncated") && output_text.contains("accordd rebuild"),
        "{output_text}"
    );
    fs::remove_dir_all(&data).expect("the removal succeeds");
    copy(&away, &data);

    // Let the node write more, then restart it from the earlier copy.
    processes.start(2);
    processes.wait_healthy().await;
    // Timestamps within the copy's last clock reservation would not reveal that the copy is stale.
    sleep(Duration::from_micros(2 * protocol::RESERVATION.0)).await;
    write(&processes.connect(2).await, 2).await.expect("the write succeeds");
    processes.kill(2);
    let younger = processes.dir.path().join("younger");
    fs::rename(&data, &younger).expect("the rename succeeds");
    fs::rename(&away, &data).expect("the rename succeeds");
    let (code, output_text) = processes.start_refused(2).await;
    assert!(
        code == Some(70) && output_text.contains("an older copy") && output_text.contains("accordd rebuild"),
        "{output_text}"
    );
    fs::remove_dir_all(&data).expect("the removal succeeds");
    fs::rename(&younger, &data).expect("moved back");
    processes.start(2);
    processes.wait_healthy().await;
    assert_eq!(count(&processes.connect(2).await, 1..3).await, 2);

    fs::rename(&data, &younger).expect("moved under a running node");
    let ended = processes.wait_ended(2).await;
    assert!(!ended.success() && processes.log(2).contains("while this node ran"), "{}", processes.log(2));
}

#[tokio::test]
async fn damaged_rows_are_restored_after_a_clean_stop_and_a_changed_ring_is_refused() {
    let mut processes = Processes::prepare("disk-clean");
    processes.start_all().await;
    let connection = processes.connect(0).await;
    make_table(&connection).await;
    for id in 0..20 {
        write(&connection, id).await.expect("the write succeeds");
    }
    assert!(processes.terminate().iter().all(|ended| ended.success()), "{}", processes.logs());
    damage_rows(&data_of(&processes, 2));
    processes.configure(2, |config| config.cluster.nodes.swap(0, 1));
    let (code, output_text) = processes.start_refused(2).await;
    assert!(
        code == Some(2) && output_text.contains("their order and their tokens are fixed"),
        "{code:?} {output_text}"
    );
    processes.configure(2, |config| config.cluster.nodes.swap(0, 1));
    processes.start_all().await;
    assert_eq!(count(&processes.connect(2).await, 0..20).await, 20);
}

mod exhaustive {
    use super::*;

    /// Old segments can only be deleted after a row checkpoint, which needs disk space too.
    #[tokio::test]
    #[ignore = "needs Linux and permission to mount a tmpfs"]
    async fn journal_that_fills_its_disk_is_compacted_automatically() {
        let mut processes = Processes::prepare("disk-own");
        shrink_segments(&processes);
        let _disk = SmallDisk::mount(&data_of(&processes, 1), "200m");
        let mut config = Config::read(&processes.file).expect("the read succeeds");
        // Neither the journal's size limit nor the checkpoint period is reached in this test.
        config.rows.checkpoint_period = Duration::from_secs(3600);
        // A full disk has space again only once the GC watermark, which trails by this deadline, has passed its records.
        config.timeouts.client_deadline = Duration::from_secs(2);
        fs::write(&processes.file, config.to_text()).expect("the write succeeds");
        processes.start_all().await;
        let connection = processes.connect(1).await;
        make_table(&connection).await;
        for written in 0..(200 << 20) / CHUNK as i64 {
            retry(&processes, 1, async || write(&connection, written % 100).await).await;
        }
    }
}
