//! Joins the replies of all replicas to one request.

use protocol::message::{EntriesInspected, EntryFault, EntryPosition};
use protocol::{Hlc, NodeId, NodeSet};
use std::collections::BTreeMap;

/// The hash of one row at each replica that can decode it; `None` if the row has no old value there.
pub(crate) type Hashes = Vec<(NodeId, Option<u64>)>;

/// The rows of a page at all replicas. Each replica has read them at another instant.
#[derive(Debug)]
pub(crate) struct Sample {
    /// The rows on which the replicas agree, in order.
    pub(crate) equal: Vec<EntryPosition>,
    pub(crate) differing: BTreeMap<EntryPosition, Hashes>,
    pub(crate) faults: Vec<(NodeId, EntryPosition, EntryFault)>,
    /// Where the shortest reply ends; `None` if all have reached the end of the request.
    pub(crate) next: Option<EntryPosition>,
    /// Every replica had applied all writes below this time.
    pub(crate) gc_before: Hlc,
    /// No replica had applied a later write, or purged at a later horizon.
    pub(crate) latest: Hlc,
}

impl Sample {
    pub(crate) fn of(replies: &BTreeMap<NodeId, EntriesInspected>) -> Self {
        let next = replies.values().filter_map(|reply| reply.page.next.as_ref()).min();
        let is_covered = |row: &EntryPosition| next.is_none_or(|next| row < next);
        let mut sample = Self {
            equal: Vec::new(),
            differing: BTreeMap::new(),
            faults: Vec::new(),
            next: next.cloned(),
            gc_before: replies.values().map(|reply| reply.gc_before).min().unwrap_or_default(),
            latest: replies.values().map(|reply| reply.latest).max().unwrap_or_default(),
        };
        let mut undecodable: BTreeMap<&EntryPosition, NodeSet> = BTreeMap::new();
        for (node, reply) in replies {
            for (row, fault) in reply.faults.iter().filter(|(row, _)| is_covered(row)) {
                sample.faults.push((*node, row.clone(), *fault));
                if *fault == EntryFault::Undecodable {
                    undecodable.entry(row).or_default().insert(*node);
                }
            }
        }
        let mut pages = Vec::from_iter(replies.iter().map(|(node, of)| (*node, of.page.hashes.iter().peekable())));
        while let Some(row) = pages.iter_mut().filter_map(|(_, page)| page.peek().copied()).map(|(row, _)| row).min()
            && is_covered(row)
        {
            let mut hashes = Hashes::with_capacity(pages.len());
            for (node, page) in &mut pages {
                let hash = page.next_if(|(other, _)| other == row).map(|(_, hash)| *hash);
                if undecodable.get(row).is_none_or(|nodes| !nodes.contains(*node)) {
                    hashes.push((*node, hash));
                }
            }
            if hashes.windows(2).all(|pair| pair[0].1 == pair[1].1) {
                sample.equal.push(row.clone());
            } else {
                sample.differing.insert(row.clone(), hashes);
            }
        }
        sample
    }
}
