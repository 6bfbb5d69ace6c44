//! Simulates power loss by undoing a killed process's unsynced writes, sector by sector.
//!
//! `power.c` is preloaded into the nodes and logs every file change with the bytes that it replaced. A power cut
//! restores each file to its last sync, plus a random subset of the later changes.

use crate::e2e::cluster::processes::Processes;
use sim::checker::Rng;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

const SECTOR: u64 = 512;
const HEAD: usize = 7 * 8;

/// An entry in the change log that `power.c` writes.
#[derive(Debug)]
struct LogEntry {
    kind: Kind,
    /// The changed file or directory.
    inode: u64,
    /// For a write or resize, the file offset. For a sync, the change log offset that it covers. For an unlink or
    /// rename, the inode of the removed or replaced file.
    offset: u64,
    length: u64,
    size_before: u64,
    names: Vec<PathBuf>,
    old: Vec<u8>,
    /// Offset of this entry in the change log.
    at: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Write = 1,
    Resize,
    Sync,
    Create,
    Unlink,
    Rename,
    /// A sync that failed.
    Lose,
}

/// The number of sectors and directory changes that power cuts discarded.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Discarded {
    pub(crate) sectors: u64,
    pub(crate) names: u64,
}

/// The disk of one node.
pub(crate) struct Disk {
    data: PathBuf,
    notes: PathBuf,
    library: PathBuf,
}

impl Disk {
    /// Logs the node's file changes from its next start on.
    pub(crate) fn watch(processes: &mut Processes, node: usize) -> Self {
        let dir = processes.dir.path();
        let library = dir.join("power.so");
        if !library.exists() {
            let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/torture/power.c");
            let built = Command::new("cc").args(["-shared", "-fPIC", "-O2", "-o"]).arg(&library).arg(source).output();
            let built = built.expect("this test needs a C compiler named cc");
            assert!(built.status.success(), "{}", String::from_utf8_lossy(&built.stderr));
        }
        let disk = Self { data: processes.data_dir(node), notes: dir.join(format!("notes-{}", node + 1)), library };
        disk.clear_log();
        processes.surround(node, disk.variables().into());
        disk
    }

    /// The environment in which a process logs its changes to this disk.
    fn variables(&self) -> [(String, String); 3] {
        let variables = [("LD_PRELOAD", &self.library), ("POWER_DATA", &self.data), ("POWER_NOTES", &self.notes)];
        variables.map(|(name, path)| (name.to_owned(), path.display().to_string()))
    }

    /// Cuts the power of a killed node. For each file, a percentage drawn from `survival` of the unsynced data
    /// survives.
    pub(crate) fn cut(&self, survival: &[u32], rng: &mut Rng) -> Discarded {
        let notes = parse(&fs::read(self.notes.join("log")).expect("the change log exists"));
        let mut by_inode: BTreeMap<u64, Vec<&LogEntry>> = BTreeMap::new();
        notes.iter().for_each(|note| by_inode.entry(note.inode).or_default().push(note));
        let mut discarded = Discarded::default();
        for notes in by_inode.values() {
            let reached = notes.iter().filter(|note| note.kind == Kind::Sync).map(|note| note.offset).max();
            let is_name = |note: &&&LogEntry| matches!(note.kind, Kind::Create | Kind::Unlink | Kind::Rename);
            let names = notes.iter().filter(is_name).filter(|note| note.at >= reached.unwrap_or(0));
            discarded.names += self.undo_directory_changes(&names.copied().collect::<Vec<_>>(), rng);
        }
        let mut files = BTreeMap::new();
        list_files(&self.data, &mut files);
        for (inode, notes) in by_inode {
            let changes = changes_since_loss(&notes);
            if let (Some(path), false) = (files.get(&inode), changes.is_empty()) {
                let mut bytes = fs::read(path).expect("the read succeeds");
                discarded.sectors += undo_unsynced(&mut bytes, &changes, survival[rng.index(survival.len())], rng);
                fs::write(path, bytes).expect("the write succeeds");
            }
        }
        self.clear_log();
        discarded
    }

    /// Blocks all syncs until [`Disk::release`].
    pub(crate) fn hold(&self) {
        fs::write(self.notes.join("hold"), "").expect("the write succeeds");
    }

    /// Fails the next sync under the relative path `within`. Its data does not become durable, even after a later sync.
    pub(crate) fn fail_next(&self, within: &str) {
        let order = self.notes.join("order");
        fs::write(&order, within).expect("the write succeeds");
        fs::rename(order, self.notes.join("fail")).expect("renamed");
    }

    /// Whether a sync is blocked.
    pub(crate) fn is_held(&self) -> bool {
        self.notes.join("held").exists()
    }

    pub(crate) fn release(&self) {
        fs::remove_file(self.notes.join("hold")).expect("a disk that is held");
    }

    /// Clears the change log, so that the current contents count as durable.
    fn clear_log(&self) {
        let _ = fs::remove_dir_all(&self.notes);
        fs::create_dir_all(self.notes.join("links")).expect("a directory for notes");
    }

    /// Keeps a random prefix of a directory's unsynced changes, as a journaling file system would, and undoes the rest.
    fn undo_directory_changes(&self, changes: &[&LogEntry], rng: &mut Rng) -> u64 {
        let kept = rng.index(changes.len() + 1);
        let restore = |inode: u64, name: &Path| {
            fs::hard_link(self.notes.join("links").join(inode.to_string()), name).expect("a kept file");
        };
        for change in changes[kept..].iter().rev() {
            match (change.kind, &change.names[..]) {
                // The process may have been killed between logging an operation and performing it.
                (Kind::Create, [name]) => drop(fs::remove_file(name)),
                (Kind::Unlink, [name]) if !name.exists() => restore(change.offset, name),
                (Kind::Rename, [from, to]) if !from.exists() => {
                    fs::rename(to, from).expect("renamed");
                    if change.offset != 0 {
                        restore(change.offset, to);
                    }
                }
                _ => {}
            }
        }
        (changes.len() - kept) as u64
    }
}

/// A change of a file's bytes, and whether a sync made it durable.
type Change<'a> = (&'a LogEntry, bool);

/// A file's changes, starting at the first one that is not durable. Data in a failed sync counts as clean, so it only
/// becomes durable if it is written again.
fn changes_since_loss<'a>(notes: &[&'a LogEntry]) -> Vec<Change<'a>> {
    let syncs: Vec<&&LogEntry> = notes.iter().filter(|note| matches!(note.kind, Kind::Sync | Kind::Lose)).collect();
    let is_durable = |change: &LogEntry| {
        let covering = syncs.iter().find(|sync| sync.offset > change.at);
        covering.is_some_and(|sync| sync.kind == Kind::Sync)
    };
    let changes = notes.iter().filter(|note| matches!(note.kind, Kind::Write | Kind::Resize));
    changes.map(|change| (*change, is_durable(change))).skip_while(|(_, is_durable)| *is_durable).collect()
}

/// Undoes a file's unsynced changes, keeping each sector with probability `percent`. Returns the number of sectors
/// undone.
fn undo_unsynced(bytes: &mut Vec<u8>, changes: &[Change], percent: u32, rng: &mut Rng) -> u64 {
    let mut kept = BTreeSet::new();
    let mut discarded = 0;
    // A successful sync always makes the file size durable.
    let first_open = changes.iter().rposition(|(_, is_durable)| *is_durable).map_or(0, |last| last + 1);
    let durable = changes.get(first_open).map_or(bytes.len() as u64, |(change, _)| change.size_before);
    for (change, is_durable) in changes.iter().rev() {
        let end = if change.kind == Kind::Write { change.offset + change.length } else { change.size_before };
        let sectors = change.offset / SECTOR..end.div_ceil(SECTOR);
        if *is_durable {
            kept.extend(sectors);
            continue;
        }
        if (bytes.len() as u64) < end {
            bytes.resize(end as usize, 0);
        }
        for sector in sectors {
            if kept.contains(&sector) || rng.percent(percent) {
                // Keeping a sector also keeps its earlier changes.
                kept.insert(sector);
                continue;
            }
            discarded += 1;
            for at in change.offset.max(sector * SECTOR)..end.min((sector + 1) * SECTOR) {
                let old = change.old.get((at - change.offset) as usize);
                bytes[at as usize] = old.copied().unwrap_or(0);
            }
        }
    }
    // The surviving size can be anything between the synced and the latest size.
    let (low, high) = (durable.min(bytes.len() as u64), durable.max(bytes.len() as u64));
    let size = [durable, high, low + rng.below(high - low + 1)][rng.index(3)];
    bytes.resize(size as usize, 0);
    discarded
}

/// Files below a directory by their inode.
fn list_files(dir: &Path, files: &mut BTreeMap<u64, PathBuf>) {
    for entry in fs::read_dir(dir).expect("a directory") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            list_files(&path, files);
        } else {
            files.insert(fs::metadata(&path).expect("a file").ino(), path);
        }
    }
}

/// Parses the change log, ignoring a truncated last entry.
fn parse(bytes: &[u8]) -> Vec<LogEntry> {
    let mut notes = Vec::new();
    let mut at = 0;
    while let Some(head) = bytes.get(at..at + HEAD) {
        let number = |nth: usize| u64::from_ne_bytes(head[nth * 8..nth * 8 + 8].try_into().expect("eight bytes"));
        let (names_end, end) = (at + HEAD + number(5) as usize, at + HEAD + (number(5) + number(6)) as usize);
        let (Some(names), Some(old)) = (bytes.get(at + HEAD..names_end), bytes.get(names_end..end)) else { break };
        let kinds = [Kind::Write, Kind::Resize, Kind::Sync, Kind::Create, Kind::Unlink, Kind::Rename, Kind::Lose];
        let names = names.split(|byte| *byte == 0).filter(|name| !name.is_empty());
        notes.push(LogEntry {
            kind: kinds[number(0) as usize - 1],
            inode: number(1),
            offset: number(2),
            length: number(3),
            size_before: number(4),
            names: names.map(|name| PathBuf::from(String::from_utf8_lossy(name).into_owned())).collect(),
            old: old.to_vec(),
            at: at as u64,
        });
        at = end;
    }
    notes
}

#[cfg(test)]
mod tests {
    use super::*;

    fn note(kind: Kind, at: u64, offset: u64, length: u64, size_before: u64, old: &[u8]) -> LogEntry {
        LogEntry { kind, inode: 1, offset, length, size_before, names: Vec::new(), old: old.to_vec(), at }
    }

    #[test]
    fn synced_data_survives_and_unsynced_data_survives_at_random() {
        // A synced file of 600 ones, then twos written across its end, then threes appended.
        let second = note(Kind::Write, 0, 500, 700, 600, &[1; 100]);
        let third = note(Kind::Write, 1, 1200, 400, 1200, &[]);
        let written = [vec![1; 500], vec![2; 700], vec![3; 400]].concat();
        let mut seen = BTreeSet::new();
        for seed in 0..200 {
            let mut bytes = written.clone();
            let percent = [0, 50, 100][seed as usize % 3];
            let changes = changes_since_loss(&[&second, &third]);
            let discarded = undo_unsynced(&mut bytes, &changes, percent, &mut Rng::from_seed(seed));
            assert_eq!(bytes[..500], written[..500], "seed {seed}");
            assert!((600..=1600).contains(&bytes.len()), "seed {seed}: {} bytes", bytes.len());
            assert!(bytes[500..600].iter().all(|byte| [1, 2].contains(byte)), "seed {seed}");
            assert!(bytes[600..].iter().all(|byte| [0, 2, 3].contains(byte)), "seed {seed}");
            assert!(discarded > 0 || bytes.iter().zip(&written).all(|(left, right)| left == right), "seed {seed}");
            seen.insert((
                discarded > 0,
                bytes.len() == 600,
                bytes.len() == 1600,
                bytes[500] == 1,
                bytes.get(1300) == Some(&3),
            ));
        }
        assert!(seen.len() > 8, "{seen:?}");
    }

    #[test]
    #[ignore = "needs Linux with glibc, a C compiler and Python"]
    fn a_power_cut_undoes_the_truncation_of_a_reopened_file() {
        let mut processes = Processes::prepare("truncation");
        let disk = Disk::watch(&mut processes, 0);
        let file = disk.data.join("file");
        fs::create_dir_all(&disk.data).expect("a directory");
        fs::write(&file, "old").expect("the write succeeds");
        let reopen = ["-c", "import sys; open(sys.argv[1], 'w')"];
        let status = Command::new("python3").args(reopen).arg(&file).envs(disk.variables()).status();
        assert!(status.expect("Python starts").success());
        assert_eq!(fs::read(&file).expect("the file exists"), b"");
        assert_eq!(disk.cut(&[0], &mut Rng::from_seed(1)), Discarded { sectors: 1, names: 0 });
        assert_eq!(fs::read(&file).expect("the file exists"), b"old");
    }

    #[test]
    fn what_a_failed_sync_lost_is_durable_only_when_it_is_written_again() {
        let first = note(Kind::Write, 0, 0, 1024, 0, &[]);
        let lost = note(Kind::Lose, 1, 1, 0, 0, &[]);
        let again = note(Kind::Write, 2, 0, 512, 1024, &[7; 512]);
        let synced = note(Kind::Sync, 3, 3, 0, 0, &[]);
        let mut bytes = vec![7; 1024];
        let discarded = undo_unsynced(
            &mut bytes,
            &changes_since_loss(&[&first, &lost, &again, &synced]),
            0,
            &mut Rng::from_seed(1),
        );
        assert_eq!((discarded, bytes), (1, [vec![7; 512], vec![0; 512]].concat()));
        assert!(changes_since_loss(&[&first, &synced]).is_empty());
    }
}
