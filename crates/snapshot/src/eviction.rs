//! Chooses the snapshots that a node ends before its disk is full.

use protocol::Micros;
use std::collections::BTreeMap;

/// The disk space of one snapshot.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HeldFiles<'a> {
    /// The public part of its id.
    pub number: u64,
    /// False if it is only retained.
    pub is_open: bool,
    /// When the node pinned it.
    pub pinned: Micros,
    /// The sizes of its files that merges have replaced, by their ids. Other snapshots may hold them too.
    pub replaced: &'a BTreeMap<u64, u64>,
}

/// The numbers of the snapshots whose end frees `bytes`, or else as much as possible. Retained snapshots go first, and
/// then the oldest. One that holds no replaced file stays.
pub fn evictions(mut snapshots: Vec<HeldFiles<'_>>, bytes: u64) -> Vec<u64> {
    snapshots.retain(|snapshot| !snapshot.replaced.is_empty());
    snapshots.sort_by_key(|snapshot| (snapshot.is_open, snapshot.pinned));
    let mut holders = BTreeMap::<u64, usize>::new();
    for file in snapshots.iter().flat_map(|snapshot| snapshot.replaced.keys()) {
        *holders.entry(*file).or_default() += 1;
    }
    let mut freed = 0;
    let mut evicted = Vec::new();
    for snapshot in snapshots {
        if freed >= bytes {
            break;
        }
        evicted.push(snapshot.number);
        for (file, size) in snapshot.replaced {
            let left = holders.get_mut(file).expect("each file was counted");
            *left -= 1;
            if *left == 0 {
                freed += size;
            }
        }
    }
    evicted
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_as_many_end_as_the_space_needs_and_a_shared_file_needs_all_its_holders() {
        let files =
            [&[][..], &[(1, 10)], &[(1, 10)], &[(2, 20)], &[(3, 5)]].map(|files| files.iter().copied().collect());
        let snapshots = Vec::from_iter((0..).zip(&files).map(|(number, replaced)| HeldFiles {
            number,
            is_open: number != 4,
            pinned: Micros(number),
            replaced,
        }));
        assert_eq!(evictions(snapshots.clone(), 5), [4]);
        assert_eq!(evictions(snapshots.clone(), 6), [4, 1, 2]);
        assert_eq!(evictions(snapshots, 1000), [4, 1, 2, 3]);
    }
}
