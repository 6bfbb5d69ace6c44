//! Places tokens so that the keys of a large cluster share few sets of replicas, its *copysets*.
//!
//! Only transactions with the same replicas can share a bundle. With evenly spaced tokens, n nodes form n overlapping
//! sets. Here they form disjoint sets of three, as far as their number and their racks allow.
//!
//! The ring is divided into equal cells, and each cell goes to one set. A run of such cells ends in three consecutive
//! tokens, one for each node of the set, so a driver that walks the ring finds that set. Each node comes first in a third
//! of its cells, because some drivers send every request to the first replica.
//!
//! Each data centre forms its own sets, and gives each cell to one of them. A run then ends in the tokens of all its sets.
//! Where that moves no more data, a set shares its cells with as few sets of the other data centres as possible.

mod sets;
#[cfg(test)]
mod tests;

use crate::strategy::{Placer, Strategy};
use crate::{Member, tokens};
use cql_txn::Schema;
use protocol::{GROUP_MAX, NodeId, NodeSet, Token, Topology, invariant};
use std::collections::BTreeMap;

/// The replication factor for which the sets are chosen.
const FACTOR: usize = 3;

/// Fewer nodes cannot form two disjoint sets.
const NODES_MIN: usize = 2 * FACTOR;

/// The number of cells in the ring. It bounds the shards of a keyspace however often the nodes change, and most numbers
/// of sets and workers divide it.
const CELLS: usize = 1152;

/// No keyspace has replicas in more data centres.
const DATA_CENTRES_MAX: usize = GROUP_MAX;

/// Every node and driver keeps all tokens. Three data centres never need more.
const TOKENS_MAX: usize = 3 * FACTOR * CELLS;

/// The low 32 bits of the first token of a run. It tells them from tokens that an operator has chosen.
const MARK: u32 = 0xC0B5_E700;

/// How far a node's share of any keyspace may be from the mean.
const IMBALANCE_MAX: f64 = 0.15;

type Ring = Vec<(NodeId, Token)>;

/// The nodes of one copyset. A node is repeated only in a data centre with fewer than three.
type Set = [NodeId; FACTOR];

/// One set of each data centre.
type Cell = Vec<Set>;

/// The nodes of one data centre, with their racks.
type Racks<'m> = BTreeMap<NodeId, &'m str>;

/// When and how a node proposes copysets.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Copysets {
    /// Every set gets its share of each of this many equal slices of the ring, so that all workers of a node have keys.
    pub workers: u16,
    /// Whether a cluster with other tokens moves to copysets even if its nodes do not change.
    pub is_requested: bool,
}

impl Copysets {
    /// The smallest cluster that forms them.
    pub const NODES_MIN: usize = NODES_MIN;

    /// A ring for `nodes` that leaves much of the data where it is on the ring `old`, which is empty if there is no data.
    ///
    /// `None` if no data centre has enough nodes, if there would be too many tokens, or if a keyspace of `schema` would be
    /// unbalanced.
    pub fn ring(
        self,
        members: &BTreeMap<NodeId, Member>,
        schema: &Schema,
        nodes: &NodeSet,
        old: &[(NodeId, Token)],
    ) -> Option<Ring> {
        let mut data_centres: BTreeMap<&str, Racks<'_>> = BTreeMap::new();
        for node in nodes.iter() {
            let site = &members.get(&node)?.site;
            data_centres.entry(&site.data_centre).or_default().insert(node, &site.rack);
        }
        let nodes_min = if has_copysets(old) { FACTOR } else { NODES_MIN };
        let largest = data_centres.values().map(BTreeMap::len).max()?;
        if largest < nodes_min || data_centres.len() > DATA_CENTRES_MAX {
            return None;
        }
        let mut strategies = tokens::strategies(members, schema);
        let main = if strategies.contains(&Strategy::Simple(FACTOR)) && !strategies.iter().any(takes_whole_sets) {
            Strategy::Simple(FACTOR)
        } else {
            Strategy::PerDataCentre(data_centres.keys().map(|name| ((*name).to_owned(), FACTOR)).collect())
        };

        // New nodes can take any cells, so their data centres adapt to the others.
        let owners: NodeSet = old.iter().map(|(node, _)| *node).collect();
        let mut data_centres = Vec::from_iter(data_centres);
        data_centres.sort_by_key(|(_, racks)| racks.keys().filter(|node| !owners.contains(**node)).count());
        let slices = usize::from(self.workers).clamp(1, CELLS / largest);
        let mut cells = vec![Cell::new(); CELLS];
        for (name, racks) in &data_centres {
            let mut local = old.to_vec();
            local.retain(|(node, _)| members.get(node).is_some_and(|member| member.site.data_centre == *name));
            let holders = holders(&Placer::new(&main, members, &local), &local);
            let dealt = deal(&sets::choose(racks, &holders));
            for slice in 0..slices {
                let span = slice * CELLS / slices..(slice + 1) * CELLS / slices;
                arrange(&dealt[span.clone()], &holders[span.clone()], &mut cells[span]);
            }
        }
        rotate_data_centres(&mut cells, &Vec::from_iter(data_centres.iter().map(|(_, racks)| racks.len())));
        let ring = tokens_of(&cells);
        invariant!(ring.iter().map(|(node, _)| *node).collect::<NodeSet>() == *nodes, "every node gets tokens");

        // These shares are as even as the racks allow.
        strategies.retain(|strategy| !takes_whole_sets(strategy));
        let is_even = |strategy: &Strategy| {
            tokens::deviations(strategy, members, &ring).iter().all(|(_, deviation)| deviation.abs() <= IMBALANCE_MAX)
        };
        (ring.len() <= TOKENS_MAX && strategies.iter().all(is_even)).then_some(ring)
    }
}

/// Whether `strategy` follows the racks, and has three replicas in each data centre that it uses.
fn takes_whole_sets(strategy: &Strategy) -> bool {
    matches!(strategy, Strategy::PerDataCentre(factors) if factors.values().all(|factor| [0, FACTOR].contains(factor)))
}

fn is_marked(token: Token) -> bool {
    (MARK..MARK + (FACTOR * DATA_CENTRES_MAX) as u32).contains(&(token.0 as u32))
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

    /// Rates `set`: the less data moves to it, the higher. The first replica matters only to keyspaces with fewer
    /// replicas.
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

/// Adds one of the `dealt` sets to each of `cells`. A set goes where its nodes have the most data, and otherwise beside the
/// same sets of other data centres, in one run.
fn arrange(dealt: &[Set], holders: &[Holders], cells: &mut [Cell]) {
    let nodes_of = |cell: &Cell| cell.iter().flatten().copied().collect::<NodeSet>();
    let mut holders = holders.to_vec();
    if cells.iter().any(|cell| nodes_of(cell) != nodes_of(&cells[0])) {
        // Matching two sorted lists of m and n different sets gives fewer than m + n pairs.
        let mut order = Vec::from_iter(0..cells.len());
        order.sort_by_cached_key(|index| Vec::from_iter(cells[*index].iter().copied().map(sorted)));
        let mut sets = Vec::from_iter(dealt.iter().copied().map(sorted));
        sets.sort_unstable();
        // The first replicas are chosen only below, because keeping them would make more pairs.
        let unordered = Vec::from_iter(holders.iter().map(|cell| Holders { first: None, ..cell.clone() }));
        for (index, set) in assign(&sets, &unordered, order) {
            holders[index].replicas = set.into_iter().collect();
        }
    }
    // Sets alternate in the order of the deal, which balances keyspaces with more replicas too.
    for (index, set) in assign(dealt, &holders, Vec::from_iter(0..cells.len())) {
        cells[index].push(set);
    }
}

/// Gives each of the `free` cells one of `sets`, by their scores and then in the order of both lists.
fn assign(sets: &[Set], holders: &[Holders], mut free: Vec<usize>) -> Vec<(usize, Set)> {
    let mut unplaced: Vec<(Set, usize)> = Vec::new();
    for set in sets {
        match unplaced.iter_mut().find(|(known, _)| known == set) {
            Some((_, count)) => *count += 1,
            None => unplaced.push((*set, 1)),
        }
    }
    let mut assigned = Vec::new();
    for score in (0..=Holders::SCORE_MAX).rev() {
        for (set, count) in &mut unplaced {
            for index in free.extract_if(.., |index| holders[*index].score(*set) >= score).take(*count) {
                assigned.push((index, *set));
                *count -= 1;
            }
        }
    }
    invariant!(free.is_empty(), "any set fits a cell with the score zero");
    assigned
}

fn sorted(mut set: Set) -> Set {
    set.sort_unstable();
    set
}

/// Lets each data centre come first in a part of all equal cells, by its number of nodes. That balances SimpleStrategy.
fn rotate_data_centres(cells: &mut [Cell], node_counts: &[usize]) {
    let turns = node_counts.iter().enumerate().flat_map(|(index, count)| std::iter::repeat_n(index, *count));
    let turns = Vec::from_iter(turns);
    let mut equal: BTreeMap<Cell, Vec<usize>> = BTreeMap::new();
    for (index, cell) in cells.iter().enumerate() {
        equal.entry(cell.clone()).or_default().push(index);
    }
    for indices in equal.values() {
        for (nth, index) in indices.iter().enumerate() {
            cells[*index].rotate_left(turns[nth * turns.len() / indices.len()]);
        }
    }
}

/// Consecutive tokens at the end of each run of equal cells. The data centres alternate, so SimpleStrategy spans them.
fn tokens_of(cells: &[Cell]) -> Ring {
    let mut ring = Ring::new();
    for (index, end) in Topology::even_tokens(CELLS).into_iter().enumerate() {
        let cell = &cells[index];
        if cells.get(index + 1) != Some(cell) {
            let first = (end.0 >> 32 << 32) + i64::from(MARK);
            let mut seen = NodeSet::new();
            let nodes = (0..FACTOR).flat_map(|nth| cell.iter().map(move |set| set[nth]));
            ring.extend(nodes.filter(|node| seen.insert(*node)).zip((first..).map(Token)));
        }
    }
    ring
}
