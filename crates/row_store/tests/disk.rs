//! The row store on real files.

mod expiry;
mod merges;

use crate::toy::{NEVER, Toy, at, delete, delete_range, key, name, put, query, select};
use journal::{BytePosition, Disk, DiskFile, FaultDisk, OpenMode, RealDisk};
use lsm_tree::{AbstractTree, Config, Guard, SeqNo};
use protocol::{Bytes, Hlc, Key, RowAnswer, Span, TableId, Token};
use row_store::disk::{RowOptions, RowStore, Tables, Verify, set_aside};
use row_store::{Checkpoint, Error, JobRunner, Rows, Snapshot, Started};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

/// A temporary directory that is removed on drop.
struct TempDir(RowOptions);

impl TempDir {
    fn new() -> Self {
        static NEXT: AtomicUsize = AtomicUsize::new(0);
        let name = format!("rows-{}-{}", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
        let path = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(name);
        // A killed test run may have left a directory with this name.
        let _ = std::fs::remove_dir_all(&path);
        std::fs::create_dir_all(&path).expect("directory");
        Self(RowOptions::new(&path, [1; 32]))
    }

    fn tables(&self) -> Result<Tables, Error> {
        Tables::read(&self.0.rows_dir(), Verify::All)
    }

    fn contents(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        files(&self.0.rows_dir()).into_iter().map(|path| (path.clone(), std::fs::read(path).expect("read"))).collect()
    }

    fn size(&self) -> u64 {
        files(&self.0.rows_dir()).iter().filter_map(|path| path.metadata().ok()).map(|file| file.len()).sum()
    }
}

impl Drop for TempDir {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0.dir);
    }
}

fn files(dir: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(dir).expect("the read succeeds").map(|entry| entry.expect("an entry").path());
    entries.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

/// A row store with one command store that has no cache.
struct Node {
    store: RowStore,
    rows: Rows,
    time: u64,
    checkpoints: u64,
    sealed: Option<Checkpoint>,
}

impl Node {
    fn open(dir: &TempDir) -> Self {
        Self::on(&dir.0, Arc::new(RealDisk))
    }

    fn on(options: &RowOptions, disk: Arc<dyn Disk>) -> Self {
        let store = RowStore::open(options, Arc::new(Toy), disk).expect("opening succeeds");
        let time = 1 + row_store::Summary::read(&*store.snapshot()).expect("a summary").horizon.0;
        Self { store, rows: crate::toy::rows(0), time, checkpoints: 0, sealed: None }
    }

    fn write(&mut self, key: &Key, write: Bytes) {
        self.time += 1;
        self.rows.apply(at(self.time), &[(key.clone(), write)]).expect("a known format");
    }

    /// Takes a checkpoint whose position is the current time, or retries the one that failed.
    fn checkpoint(&mut self) -> Result<(), Error> {
        self.time += 1;
        let checkpoint = self.sealed.get_or_insert_with(|| {
            self.checkpoints += 1;
            let buffers = vec![self.rows.seal(self.checkpoints)];
            Checkpoint {
                number: self.checkpoints,
                buffers,
                position: self.time,
                horizon: Hlc(self.time),
                marks_final: true,
                ..Checkpoint::default()
            }
        });
        let (sender, done) = mpsc::channel();
        self.store.checkpoint(checkpoint.clone(), move |result| sender.send(result).expect("the receiver is alive"));
        done.recv().expect("a reply arrives")?;
        self.rows.release(checkpoint.horizon);
        self.sealed = None;
        Ok(())
    }

    fn read(&mut self, key: &Key, backwards: bool) -> Result<Vec<u8>, Error> {
        let query = query(select(0, u32::MAX, backwards, u32::MAX), key, self.time);
        let Started::Job(job) = self.rows.start(query, || self.store.snapshot()) else { panic!("there is no cache") };
        let (sender, done) = mpsc::channel();
        self.store.run(vec![*job], Box::new(move |results| sender.send(results).expect("the receiver is alive")));
        match self.rows.finish(done.recv().expect("a reply arrives").remove(0))? {
            RowAnswer::Data { data, .. } => Ok(data[0].1.to_vec()),
            other => panic!("{other:?}"),
        }
    }

    /// Takes checkpoints until `condition` holds.
    fn wait_until(&mut self, condition: impl Fn(&Self) -> bool) {
        let began = Instant::now();
        while !condition(self) {
            assert!(began.elapsed() < Duration::from_secs(120), "{:?}", self.store.stats());
            let _ = self.checkpoint();
            std::thread::sleep(Duration::from_millis(10));
        }
    }
}

fn row(number: u32, payload: &[u8]) -> Vec<u8> {
    [&name(number)[..], payload].concat()
}

/// Bytes that do not compress.
fn noise(seed: u32, length: usize) -> Vec<u8> {
    let block = |nth: u32| xxhash_rust::xxh3::xxh3_128(&[seed.to_be_bytes(), nth.to_be_bytes()].concat()).to_be_bytes();
    (0..).flat_map(block).take(length).collect()
}

#[test]
fn rows_and_marker_persist_across_deletes_merges_and_reopens() {
    let (dir, mut model) = (TempDir::new(), BTreeMap::new());
    assert_eq!(dir.0.marker().read(&RealDisk).expect("no marker"), None);
    for round in 1..40u32 {
        let mut node = Node::open(&dir);
        for step in 1..8 {
            let number = round * step % 23;
            if (round + step).is_multiple_of(3) {
                model.remove(&number);
                node.write(&key(1, 1), delete(number));
            } else {
                model.insert(number, row(number, &noise(round, 20_000)));
                node.write(&key(1, 1), put(number, NEVER, &noise(round, 20_000)));
            }
        }
        node.checkpoint().expect("the data becomes durable");
        assert!(
            node.read(&key(1, 1), false).unwrap() == Vec::from_iter(model.values().cloned()).concat(),
            "round {round}"
        );
        assert!(
            node.read(&key(1, 1), true).unwrap() == Vec::from_iter(model.values().rev().cloned()).concat(),
            "round {round}"
        );
        let position = BytePosition(node.time);
        drop(node);
        assert_eq!(dir.0.marker().read(&RealDisk).expect("a marker"), Some(position));
        assert_eq!(dir.tables().and_then(|tables| tables.position()).expect("intact rows"), position);
    }
}

/// A partition key may have 65,535 bytes, which is also the limit of a whole key in lsm-tree.
#[test]
fn rows_with_the_longest_keys_keep_their_order() {
    let dir = TempDir::new();
    let mut node = Node::open(&dir);
    let keys = [65_480, 65_485, 65_515, 65_534, 65_535]
        .map(|length| Key::with_token(3, Token(0), TableId(1), &vec![b'k'; length]));
    for key in &keys {
        (0..9).for_each(|number| node.write(key, put(number, NEVER, b"v")));
    }
    node.checkpoint().expect("the data becomes durable");
    keys.iter().for_each(|key| node.write(key, delete(4)));
    node.checkpoint().expect("the data becomes durable");
    let rows = [0, 1, 2, 3, 5, 6, 7, 8].map(|number| row(number, b"v"));
    for key in &keys {
        assert_eq!(node.read(key, false).unwrap(), rows.concat());
        assert_eq!(node.read(key, true).unwrap(), Vec::from_iter(rows.iter().rev().cloned()).concat());
    }
}

#[test]
fn space_returns_after_deletes_expiry_and_dropped_tables() {
    const ROWS: u32 = 2000;
    let dir = TempDir::new();
    let mut node = Node::open(&dir);
    node.write(&key(9, 0), put(0, NEVER, b"kept"));
    let removals: [&dyn Fn(&mut Node); 4] = [
        &|node| (0..ROWS).for_each(|number| node.write(&key(1, 1), delete(number))),
        &|node| node.write(&key(1, 1), delete_range(0, ROWS)),
        &|node| node.time += 1_000_000,
        &|node| node.store.drop_tables(Arc::new(|table| table == TableId(1))),
    ];
    for remove in removals {
        let expiry = node.time + 1_000_000;
        (0..ROWS).for_each(|number| node.write(&key(1, 1), put(number, expiry, &noise(number, 1000))));
        node.checkpoint().expect("the data becomes durable");
        assert!(dir.size() > 2_000_000);
        remove(&mut node);
        node.wait_until(|_| dir.size() < 500_000);
        assert_eq!(node.read(&key(1, 1), false).unwrap(), []);
    }
    assert_eq!(node.read(&key(9, 0), false).unwrap(), row(0, b"kept"));
}

#[test]
fn rows_are_compressed() {
    let dir = TempDir::new();
    let mut node = Node::open(&dir);
    (0..1000).for_each(|number| node.write(&key(1, 1), put(number, NEVER, &[7; 1000])));
    node.checkpoint().expect("the data becomes durable");
    assert!(node.store.stats().live.bytes > 1_000_000 && dir.size() < 200_000, "{} bytes", dir.size());
}

#[test]
fn only_a_small_read_of_cached_blocks_needs_no_thread() {
    let dir = TempDir::new();
    let mut node = Node::open(&dir);
    node.write(&key(1, 1), put(0, NEVER, b"small"));
    for number in 0..5000 {
        node.write(&key(1, 2), put(number, NEVER, b"wide"));
    }
    node.checkpoint().expect("the data becomes durable");
    let mut read_twice = |key: Key| {
        let expected = node.read(&key, false).unwrap();
        // Only a scan or an index query brings the top-level index of a file into the block cache.
        node.store.snapshot().visit(&Span::default(), &mut |_, _| true).unwrap();
        let query = query(select(0, u32::MAX, false, u32::MAX), &key, node.time);
        let Started::Job(mut job) = node.rows.start(query, || node.store.snapshot()) else { panic!("no cache") };
        let cached = job.run_cached();
        let needs_thread = cached.is_none();
        let answer = node.rows.finish(cached.unwrap_or_else(|| job.run())).unwrap();
        assert!(matches!(answer, RowAnswer::Data { data, .. } if *data[0].1 == expected));
        needs_thread
    };
    // A merge may replace the file meanwhile.
    assert!((0..100).any(|_| !read_twice(key(1, 1))));
    assert!(read_twice(key(1, 2)));
}

#[test]
fn a_snapshot_outlives_the_merge_of_its_files() {
    let dir = TempDir::new();
    let mut node = Node::on(&RowOptions { block_cache_bytes: 0, ..dir.0.clone() }, Arc::new(RealDisk));
    node.write(&key(1, 1), put(0, NEVER, &noise(0, 1 << 20)));
    node.checkpoint().expect("the data becomes durable");
    let snapshot = node.store.snapshot();
    node.write(&key(1, 1), delete(0));
    node.wait_until(|node| node.store.stats().file_bytes < 500_000);
    assert!(snapshot.scan(&Span::default(), false).any(|entry| entry.unwrap().1.ends_with(&noise(0, 1 << 20))));
    drop(snapshot);
    node.wait_until(|_| dir.size() < 500_000);
}

#[test]
fn a_marker_that_cannot_be_written_fails_the_checkpoint_and_all_later_ones() {
    let dir = TempDir::new();
    // Rows on real files, the marker on a disk that fails.
    let disk = FaultDisk::new(1);
    let mut node = Node::on(&dir.0, disk.mount());
    node.checkpoint().expect("the data becomes durable");
    let position = BytePosition(node.time);
    disk.fail_sync(1, journal::AfterFailure::Keep);
    node.checkpoint().expect_err("the marker's sync failed");
    node.checkpoint().expect_err("the failure is permanent");
    assert!(node.store.check().is_err());
    drop(node);
    disk.cut_power();
    assert_eq!(dir.0.marker().read(&*disk.mount()).expect("the read succeeds"), Some(position));
}

#[test]
fn a_damaged_directory_is_set_aside_with_its_marker() {
    let dir = TempDir::new();
    for round in 1..=2 {
        Node::open(&dir).checkpoint().expect("the data becomes durable");
        let place = set_aside(&dir.0, &RealDisk).expect("the rename succeeds").expect("there was one");
        assert_eq!(place, dir.0.dir.join(format!("rows.damaged.{round}")));
        assert!(place.join("current").exists() && !dir.0.rows_dir().exists());
        assert_eq!(dir.0.marker().read(&RealDisk).expect("no marker"), None);
    }
    assert_eq!(set_aside(&dir.0, &RealDisk).expect("nothing to do"), None);
}

/// Writes two tables, of which the second overwrites the first one's row.
fn overwritten_row() -> TempDir {
    let dir = TempDir::new();
    // Without free space nothing is merged.
    let mut node = Node::on(&dir.0, Arc::new(Tight(AtomicU64::new(0))));
    for value in [b"old", b"new"] {
        node.write(&key(1, 1), put(0, NEVER, value));
        node.checkpoint().expect("the data becomes durable");
    }
    dir
}

#[test]
fn flipped_bits_and_missing_files_are_detected() {
    let dir = overwritten_row();
    let mut intact = dir.contents();
    intact.remove(&dir.0.rows_dir().join("LOCK"));
    assert_eq!(intact.len(), 4, "expected `current`, a version file and two tables: {:?}", intact.keys());
    let is_detected =
        || matches!(dir.tables(), Err(Error::Damaged { .. } | Error::File(journal::Error::Unknown { .. })));
    for (path, bytes) in intact {
        let mut file = RealDisk.open(&path, OpenMode::Write).expect("open the file");
        for (offset, byte) in (0..).zip(&bytes) {
            file.write_at(offset, &[byte ^ (1 << (offset % 8))]).expect("flip the bit");
            assert!(is_detected(), "{}: byte {offset}", path.display());
            file.write_at(offset, &[*byte]).expect("restore the byte");
        }
        file.truncate(0).expect("empty the file");
        assert!(is_detected(), "{} is empty", path.display());
        std::fs::remove_file(&path).expect("remove the file");
        assert!(is_detected(), "{} is missing", path.display());
        std::fs::write(&path, bytes).expect("restore the file");
    }
    assert_eq!(Node::open(&dir).read(&key(1, 1), false).unwrap(), row(0, b"new"));
}

/// A start verifies only the newest tables as a whole, so the checksums inside a table must suffice.
#[test]
fn a_flipped_bit_in_an_unverified_table_gives_an_error_or_the_right_value() {
    let dir = overwritten_row();
    let read = || -> Result<Vec<(Bytes, Bytes)>, Error> {
        let tables = Tables::read(&dir.0.rows_dir(), Verify::Metadata)?;
        let entries: Vec<(Bytes, Bytes)> = tables.scan(&Span::default(), false).collect::<Result<_, _>>()?;
        entries.into_iter().map(|(key, _)| Ok((key.clone(), tables.get(&key)?.unwrap_or_default()))).collect()
    };
    let right = read().expect("intact rows");
    for (path, bytes) in
        dir.contents().into_iter().filter(|(path, _)| path.parent().is_some_and(|of| of.ends_with("tables")))
    {
        let mut file = RealDisk.open(&path, OpenMode::Write).expect("open the file");
        for (offset, byte) in (0..).zip(&bytes) {
            for bit in [1, 0x10, 0x80] {
                file.write_at(offset, &[byte ^ bit]).expect("flip the bit");
                match read() {
                    Ok(found) => assert_eq!(found, right, "{}: byte {offset}", path.display()),
                    Err(error) => assert!(matches!(error, Error::Damaged { .. }), "byte {offset}: {error}"),
                }
            }
            file.write_at(offset, &[*byte]).expect("restore the byte");
        }
    }
}

#[test]
fn damage_under_a_running_store_is_found_by_a_read_and_by_the_scrub() {
    for is_read in [true, false] {
        let dir = TempDir::new();
        let scrub_period = if is_read { dir.0.scrub_period } else { Duration::from_millis(1) };
        let mut node = Node::on(&RowOptions { scrub_period, ..dir.0.clone() }, Arc::new(RealDisk));
        (0..100).for_each(|number| node.write(&key(1, 1), put(number, NEVER, &noise(number, 1000))));
        node.checkpoint().expect("the data becomes durable");
        let table = files(&dir.0.rows_dir().join("tables")).remove(0);
        RealDisk.open(&table, OpenMode::Write).and_then(|mut file| file.write_at(50_000, b"damage")).expect("write");
        if is_read {
            assert!(matches!(node.read(&key(1, 1), false), Err(Error::Damaged { .. })));
        }
        let began = Instant::now();
        while node.store.check().is_ok() {
            assert!(began.elapsed() < Duration::from_secs(120), "the damage was not found");
            std::thread::sleep(Duration::from_millis(10));
        }
        drop(node);
        assert!(matches!(Tables::read(&dir.0.rows_dir(), Verify::Metadata), Err(Error::Damaged { .. })));
    }
}

#[test]
fn opening_without_the_current_file_fails_and_keeps_the_tables() {
    let dir = overwritten_row();
    std::fs::remove_file(dir.0.rows_dir().join("current")).expect("remove the file");
    let before = dir.contents();
    assert!(matches!(RowStore::open(&dir.0, Arc::new(Toy), Arc::new(RealDisk)), Err(Error::Damaged { .. })));
    assert_eq!(dir.contents(), before);
}

#[test]
fn newer_row_store_format_is_not_mistaken_for_damage() {
    let dir = overwritten_row();
    let rows_dir = dir.0.rows_dir();
    let mut version = std::fs::read(rows_dir.join("v2")).expect("read the version file");
    assert_eq!(std::mem::replace(&mut version[0], 4), 3, "the file starts with the format version");
    let current = [&2u64.to_le_bytes()[..], &xxhash_rust::xxh3::xxh3_128(&version).to_le_bytes(), &[0]].concat();
    std::fs::write(rows_dir.join("v2"), version).expect("write the version file");
    std::fs::write(rows_dir.join("current"), current).expect("write `current`");
    assert!(matches!(dir.tables(), Err(Error::File(journal::Error::Unknown { found: 4, .. }))));
}

#[test]
fn the_pinned_bytes_of_the_first_release_are_migrated() {
    let dir = TempDir::new();
    let open = || Config::new(dir.0.rows_dir(), Default::default(), Default::default()).open().expect("open the tree");
    let head = b"\x03\x80\0\0\0\0\0\0\0\0\0\0\x01";
    // A key of 65,535 bytes: its first 65,503, then the SHA-256 of the other 32, which start the value.
    let digest =
        [0x5e318f8cf9cbe249a30812b8ca132d69, 0x1ded7a91991413558db5758575f5e01f].map(u128::to_be_bytes).concat();
    let tree = open();
    tree.insert([0], b"\0\0\0\0\0\0\x01\x02", 1);
    tree.insert([&head[..], b"\x01"].concat(), b"ab", 2);
    tree.insert([&head[..], &[b'k'; 65_490], &digest].concat(), [&[0, 0, 0, 32][..], &[b'k'; 32], b"c"].concat(), 3);
    tree.flush_active_memtable(0).expect("flush");
    drop(tree);
    let mut node = Node::open(&dir);
    assert_eq!(node.read(&key(1, 1), false).unwrap(), [row(0, b"a"), row(1, b"b")].concat());
    assert_eq!(node.read(&Key::with_token(3, Token(0), TableId(1), &[b'k'; 65_522]), false).unwrap(), row(0, b"c"));
    drop(node);
    assert_eq!(dir.tables().and_then(|tables| tables.position()).expect("intact rows"), BytePosition(0x0102));
    let first_bytes: Vec<u8> = open().iter(SeqNo::MAX, None).map(|entry| entry.key().expect("a key")[0]).collect();
    assert_eq!(first_bytes, [0, 0x80, 0x80, 0x80, 0xff]);
}

/// The real file system, with a configurable value for its free space.
struct Tight(AtomicU64);

impl Disk for Tight {
    fn make_dir(&self, dir: &Path) -> io::Result<()> {
        RealDisk.make_dir(dir)
    }
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn DiskFile>> {
        RealDisk.open(path, mode)
    }
    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        RealDisk.list(dir)
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        RealDisk.rename(from, to)
    }
    fn remove(&self, path: &Path) -> io::Result<()> {
        RealDisk.remove(path)
    }
    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        RealDisk.sync_dir(dir)
    }
    fn free(&self, _: &Path) -> io::Result<u64> {
        Ok(self.0.load(Ordering::Relaxed))
    }
}

/// Without space to merge, tables accumulate. Checkpoints must fail before lsm-tree's run count overflows.
#[test]
fn checkpoints_fail_without_merge_space_and_resume_with_it() {
    let (dir, disk) = (TempDir::new(), Arc::new(Tight(AtomicU64::new(0))));
    let mut node = Node::on(&dir.0, disk.clone());
    let mut write = |nth: u8| {
        node.write(&key(1, 1), put(0, NEVER, &[nth]));
        node.checkpoint().err().map(|error| (nth, error))
    };
    let (last, error) = (1..255).find_map(&mut write).expect("a checkpoint is refused");
    assert!(last >= 200 && error.is_disk_full(), "{last}: {error}");
    assert_eq!(node.read(&key(1, 1), false).unwrap(), row(0, &[last]));
    disk.0.store(1 << 40, Ordering::Relaxed);
    node.wait_until(|node| node.sealed.is_none());
    drop(node);
    assert_eq!(Node::open(&dir).read(&key(1, 1), false).unwrap(), row(0, &[last]));
}

/// Tables larger than the free space can still be merged if most of their contents are overwritten.
#[test]
fn merge_needs_space_only_for_the_live_rows() {
    const LIVE: usize = 1 << 20;
    let (dir, disk) = (TempDir::new(), Arc::new(Tight(AtomicU64::new(0))));
    let mut node = Node::on(&dir.0, disk.clone());
    for round in 0..20 {
        node.write(&key(1, 1), put(0, NEVER, &noise(round, LIVE)));
        node.checkpoint().expect("the table fits");
    }
    assert!(dir.size() > 20 * LIVE as u64, "tables were merged on a full disk");
    disk.0.store(10 << 20, Ordering::Relaxed);
    node.wait_until(|_| dir.size() < 2 * LIVE as u64);
}

#[test]
fn reading_a_missing_directory_does_not_create_it() {
    let dir = TempDir::new();
    assert_eq!(dir.tables().expect("an empty snapshot").scan(&Span::default(), false).count(), 0);
    assert!(!dir.0.rows_dir().exists());
}

#[test]
fn checkpoint_waits_for_its_pace_until_other_work_arrives_or_the_store_stops() {
    let dir = TempDir::new();
    let mut node = Node::open(&dir);
    let keys = Vec::from_iter((0..3000u32).map(|nth| Key::new(1, TableId(64), &nth.to_be_bytes())));
    for number in 1..=3 {
        // The writer does not pause before it has found that there is no other work.
        node.store.stop_erasing();
        keys.iter().for_each(|key| node.write(key, put(1, NEVER, &[number as u8])));
        let buffers = vec![node.rows.seal(number)];
        let checkpoint = Checkpoint { number, buffers, position: node.time, horizon: Hlc(0), ..Checkpoint::default() };
        let ((asked, questions), (sender, done)) = (mpsc::channel(), mpsc::channel());
        let percent = Arc::new(AtomicU64::new(0));
        let allowed = Arc::clone(&percent);
        let pace = move |_| asked.send(()).map_or(1.0, |()| allowed.load(Ordering::Relaxed) as f64 / 100.0);
        node.store.checkpoint_at_pace(checkpoint, Box::new(pace), move |result| sender.send(result).unwrap());
        // Without a pause it would ask fewer than 100 times.
        assert_eq!(questions.iter().take(110).count(), 110, "the checkpoint did not wait");
        assert_eq!(node.store.snapshot().checkpoint(), number - 1);
        match number {
            1 => percent.store(100, Ordering::Relaxed),
            2 => node.store.want_indexes(Vec::new()),
            _ => node.store.stop_background_work(),
        }
        done.recv().unwrap().unwrap();
        assert_eq!(node.store.snapshot().checkpoint(), number);
        node.rows.release(Hlc(0));
    }
}

#[test]
fn a_cursor_finds_what_lookups_find_at_any_density() {
    let dir = TempDir::new();
    let mut node = Node::open(&dir);
    for (step, payload) in [(1, &b"first"[..]), (7, b"second"), (300, b"third")] {
        for row in (0..20_000).step_by(step) {
            node.write(&key(1, 1), if row % 11 == 3 && step > 1 { delete(row) } else { put(row, NEVER, payload) });
        }
        node.checkpoint().expect("the checkpoint succeeds");
    }
    let snapshot = node.store.snapshot();
    let stored = Vec::from_iter(snapshot.scan(&Span::default(), false).map(|entry| entry.expect("an entry").0));
    let prefix = &stored[1][..stored[1].len() - 4];
    for gaps in [&[1][..], &[3], &[40], &[1, 1, 1, 900], &[2000]] {
        let mut cursor = snapshot.cursor();
        let mut row = 0;
        for gap in gaps.iter().cycle() {
            row += gap;
            if row > 21_000 {
                break;
            }
            let key = [prefix, &name(row)].concat();
            assert_eq!(cursor(&key).expect("a step"), snapshot.get(&key).expect("a lookup"), "row {row} of {gaps:?}");
        }
    }
}
