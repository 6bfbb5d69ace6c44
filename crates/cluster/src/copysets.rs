//! Places tokens so that the keys of a large cluster share few sets of replicas, its *copysets*.
//!
//! Only transactions with the same replicas can share a bundle. With evenly spaced tokens, n nodes form n overlapping
//! sets. Here they form disjoint sets of three, as far as their number and their racks allow.
//!
//! The ring is divided into equal cells, and each cell goes to one set. A run of such cells ends in three consecutive
//! tokens, one for each node of the set, so a driver that walks the ring finds that set. Each node comes first in a third
//! of its cells, because some drivers send every request to the first replica.

mod sets;
#[cfg(test)]
mod tests;

use crate::strategy::{Placer, Strategy};
use crate::{Member, tokens};
use cql_txn::Schema;
use protocol::{NodeId, NodeSet, Token, Topology, invariant};
use std::collections::{BTreeMap, BTreeSet};

/// The replication factor for which the sets are chosen.
const FACTOR: usize = 3;

/// Fewer nodes cannot form two disjoint sets.
const NODES_MIN: usize = 2 * FACTOR;

/// It bounds the shards of a keyspace however often the nodes change, and most numbers of sets and workers divide it.
const CELLS: usize = 1152;

/// The low 32 bits of the first of three consecutive tokens. It tells them from tokens that an operator has chosen.
const MARK: u32 = 0xC0B5_E700;

/// How far a node's share of any keyspace may be from the mean.
const IMBALANCE_MAX: f64 = 0.15;

type Ring = Vec<(NodeId, Token)>;
type Set = [NodeId; FACTOR];

/// When and how a node proposes copysets.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Copysets {
    /// Every set gets its share of each of this many equal slices of the ring, so that all workers of a node have keys.
    pub workers: u16,
    /// Whether a cluster with other tokens moves to copysets even if its nodes do not change.
    pub is_requested: bool,
}

impl Copysets {
    /// A ring for `nodes` that leaves much of the data where it is on the ring `old`, which is empty if there is no data.
    ///
    /// `None` if the nodes are too few or in several data centres, or if a keyspace of `schema` would be unbalanced.
    pub fn ring(
        self,
        members: &BTreeMap<NodeId, Member>,
        schema: &Schema,
        nodes: &NodeSet,
        old: &[(NodeId, Token)],
    ) -> Option<Ring> {
        let sites = nodes.iter().map(|node| Some(&members.get(&node)?.site)).collect::<Option<Vec<_>>>()?;
        let data_centre = &sites.first()?.data_centre;
        let nodes_min = if has_copysets(old) { FACTOR } else { NODES_MIN };
        if nodes.len() < nodes_min || sites.iter().any(|site| site.data_centre != *data_centre) {
            return None;
        }
        let by_rack = Strategy::PerDataCentre([(data_centre.clone(), FACTOR)].into());
        let mut strategies = tokens::strategies(members, schema);
        let simple = Strategy::Simple(FACTOR);
        let main = if strategies.contains(&simple) && !strategies.contains(&by_rack) { &simple } else { &by_rack };
        let holders = holders(&Placer::new(main, members, old), old);
        let racks = nodes.iter().zip(sites.iter().map(|site| site.rack.as_str())).collect();
        let mut cells = deal(&sets::choose(&racks, &holders));

        let slices = usize::from(self.workers).clamp(1, CELLS / nodes.len());
        for slice in 0..slices {
            let span = slice * CELLS / slices..(slice + 1) * CELLS / slices;
            arrange(&mut cells[span.clone()], &holders[span]);
        }
        let ring = tokens_of(&cells);
        invariant!(ring.iter().map(|(node, _)| *node).collect::<NodeSet>() == *nodes, "every node gets tokens");

        // These shares are as even as the racks allow.
        strategies.remove(&by_rack);
        let is_even = |strategy: &Strategy| {
            tokens::deviations(strategy, members, &ring).iter().all(|(_, deviation)| deviation.abs() <= IMBALANCE_MAX)
        };
        strategies.iter().all(is_even).then_some(ring)
    }
}

fn is_marked(token: Token) -> bool {
    (MARK..MARK + FACTOR as u32).contains(&(token.0 as u32))
}

/// Whether [`Copysets::ring`] has placed all tokens of `ring`.
pub(crate) fn has_copysets(ring: &[(NodeId, Token)]) -> bool {
    !ring.is_empty() && ring.iter().all(|(_, token)| is_marked(*token))
}

/// The index of the token from which the replicas are found for the range that ends at the token `index`.
///
/// The range between two consecutive tokens of a set has one token in 2^64. It stays with that set. A walk from there would
/// mix two sets, and scans and garbage collection would then need a quorum of every such mixture.
pub(crate) fn start_of_walk(ring: &[(NodeId, Token)], mut index: usize) -> usize {
    let are_of_one_set = |one: Token, next: Token| is_marked(one) && is_marked(next) && one.0 >> 32 == next.0 >> 32;
    while index > 0 && are_of_one_set(ring[index - 1].1, ring[index].1) {
        index -= 1;
    }
    index
}

/// The nodes that have the data of a cell now.
#[derive(Clone, Default)]
struct Holders {
    replicas: NodeSet,
    first: Option<NodeId>,
}

impl Holders {
    const SCORE_MAX: usize = 2 * FACTOR + 1;

    /// It is higher if less data moves to `set`. The first replica matters only to keyspaces with fewer replicas.
    fn score(&self, set: Set) -> usize {
        2 * set.iter().filter(|node| self.replicas.contains(**node)).count() + usize::from(self.first == Some(set[0]))
    }
}

/// The holders of the middle of each cell.
fn holders(placer: &Placer<'_>, ring: &[(NodeId, Token)]) -> Vec<Holders> {
    if ring.is_empty() {
        return vec![Holders::default(); CELLS];
    }
    let holders_at = |middle: Token| {
        let index = ring.partition_point(|(_, token)| *token < middle) % ring.len();
        Holders { replicas: placer.replicas(index), first: Some(ring[index].0) }
    };
    Topology::even_tokens(2 * CELLS).into_iter().step_by(2).map(holders_at).collect()
}

/// Spreads the cells of each set evenly over the ring, with its nodes first in turns.
fn deal(cell_counts: &BTreeMap<Set, usize>) -> Vec<Set> {
    let mut cells = Vec::new();
    for (set, count) in cell_counts {
        for nth in 0..*count {
            let mut rotated = *set;
            rotated.rotate_left(nth % FACTOR);
            cells.push(((2 * nth + 1) * CELLS / count, rotated));
        }
    }
    invariant!(cells.len() == CELLS, "every cell has one set");
    cells.sort_by_key(|(position, _)| *position);
    cells.into_iter().map(|(_, set)| set).collect()
}

/// Reorders `cells`, so that each set is where its nodes have the most data, and otherwise in one run.
fn arrange(cells: &mut [Set], holders: &[Holders]) {
    // Sets alternate in the order of the deal, which balances keyspaces with more replicas too.
    let mut unplaced: Vec<(Set, usize)> = Vec::new();
    for set in cells.iter() {
        match unplaced.iter_mut().find(|(known, _)| known == set) {
            Some((_, count)) => *count += 1,
            None => unplaced.push((*set, 1)),
        }
    }
    let mut free: BTreeSet<usize> = (0..cells.len()).collect();
    for score in (0..=Holders::SCORE_MAX).rev() {
        for (set, count) in &mut unplaced {
            let fitting = free.iter().copied().filter(|cell| holders[*cell].score(*set) >= score);
            let taken: Vec<usize> = fitting.take(*count).collect();
            *count -= taken.len();
            for cell in taken {
                free.remove(&cell);
                cells[cell] = *set;
            }
        }
    }
    invariant!(free.is_empty(), "any set fits a cell with the score zero");
}

/// Three tokens at the end of each run of equal cells.
fn tokens_of(cells: &[Set]) -> Ring {
    let mut ring = Ring::new();
    for (index, end) in Topology::even_tokens(CELLS).into_iter().enumerate() {
        if cells.get(index + 1) != Some(&cells[index]) {
            let first = (end.0 >> 32 << 32) + i64::from(MARK);
            ring.extend(cells[index].into_iter().zip((first..).map(Token)));
        }
    }
    ring
}
