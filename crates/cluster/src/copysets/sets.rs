//! Chooses which nodes form a set, and how much of the ring each set gets.
//!
//! Shares and lengths are fractions of the ring. The shares of all nodes add up to three.

use super::{CELLS, FACTOR, Holders, Racks, Set};
use protocol::{NodeId, invariant};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The tolerance for rounding errors when shares are compared. It is far below one cell.
const EPSILON: f64 = 1e-9;

/// Where a cell is sampled. It is irrational, so that no sample falls on the bound between two shares.
const WITHIN_CELL: f64 = std::f64::consts::SQRT_2 - 1.0;

#[derive(Clone, Copy)]
struct Node<'r> {
    id: NodeId,
    rack: &'r str,
    share: f64,
}

/// The number of cells of each set, for the nodes with these racks.
pub(super) fn choose(racks: &Racks<'_>, holders: &[Holders]) -> BTreeMap<Set, usize> {
    match Vec::from_iter(racks.keys().copied())[..] {
        [only] => return [([only; FACTOR], CELLS)].into(),
        [one, other] => return [([one, one, other], CELLS / 2), ([one, other, other], CELLS / 2)].into(),
        _ => {}
    }
    let mut by_rack: BTreeMap<&str, Vec<NodeId>> = BTreeMap::new();
    for (node, rack) in racks {
        by_rack.entry(rack).or_default().push(*node);
    }
    // NetworkTopologyStrategy repeats a rack only if there are fewer racks than replicas.
    let per_rack_max = (1 + FACTOR.saturating_sub(by_rack.len())) as f64;
    let mut rest = with_shares(by_rack, per_rack_max);
    let mut parts = Vec::new();
    for set in candidates(&rest, holders) {
        if !set.iter().all(|id| rest.iter().any(|node| node.id == *id)) {
            continue;
        }
        let (taken, others): (Vec<Node<'_>>, Vec<Node<'_>>) = rest.iter().partition(|node| set.contains(&node.id));
        if is_self_contained(&taken, per_rack_max) && is_self_contained(&others, per_rack_max) {
            parts.push(taken);
            rest = others;
        }
    }
    parts.push(rest);

    let mut cell_counts = BTreeMap::new();
    for cell in 0..CELLS {
        let position = (cell as f64 + WITHIN_CELL) / CELLS as f64;
        let (part, offset) = locate(&parts, |part| length(part), position);
        *cell_counts.entry(set_at(part, offset)).or_default() += 1;
    }
    cell_counts
}

/// The nodes, rack by rack. Their shares are equal, except in the racks that would exceed `per_rack_max`.
fn with_shares(by_rack: BTreeMap<&str, Vec<NodeId>>, per_rack_max: f64) -> Vec<Node<'_>> {
    let mut largest_first = Vec::from_iter(by_rack);
    largest_first.sort_by_key(|(_, ids)| Reverse(ids.len()));
    let count: usize = largest_first.iter().map(|(_, ids)| ids.len()).sum();
    let mut unshared = FACTOR as f64;
    let mut nodes = Vec::new();
    for (rack, ids) in largest_first {
        let share = (unshared / (count - nodes.len()) as f64).min(per_rack_max / ids.len() as f64);
        unshared -= share * ids.len() as f64;
        nodes.extend(ids.into_iter().map(|id| Node { id, rack, share }));
    }
    nodes
}

/// All sets of three. Those whose nodes have the most data in common come first, so a set outlasts changes of the others.
fn candidates(nodes: &[Node<'_>], holders: &[Holders]) -> Vec<Set> {
    let mut common: BTreeMap<(NodeId, NodeId), usize> = BTreeMap::new();
    for Holders { replicas, .. } in holders {
        for one in replicas.iter() {
            for other in replicas.iter() {
                *common.entry((one, other)).or_default() += 1;
            }
        }
    }
    let mut sets = Vec::new();
    for (first, one) in nodes.iter().enumerate() {
        for (second, other) in nodes.iter().enumerate().skip(first + 1) {
            sets.extend(nodes[second + 1..].iter().map(|third| [one.id, other.id, third.id]));
        }
    }
    sets.sort_by_cached_key(|&[a, b, c]| {
        Reverse([(a, b), (a, c), (b, c)].iter().filter_map(|pair| common.get(pair)).sum::<usize>())
    });
    sets
}

/// The part of the ring that `nodes` replicate if they share it with no other node.
fn length(nodes: &[Node<'_>]) -> f64 {
    nodes.iter().map(|node| node.share).sum::<f64>() / FACTOR as f64
}

/// Whether `nodes` can have their shares in sets among themselves.
fn is_self_contained(nodes: &[Node<'_>], per_rack_max: f64) -> bool {
    let most = length(nodes) + EPSILON;
    let fits = |rack: &[Node<'_>]| rack[0].share <= most && rack[0].share * rack.len() as f64 <= per_rack_max * most;
    nodes.chunk_by(|one, next| one.rack == next.rack).all(fits)
}

/// The set at `offset` in the part of the ring that `nodes` have. Their shares are laid end to end, and wrapped into three
/// rows. A share is no longer than a row, so a column has three different nodes. The same limits the nodes of a rack.
fn set_at(nodes: &[Node<'_>], offset: f64) -> Set {
    let node_in = |row: usize| locate(nodes, |node| node.share, row as f64 * length(nodes) + offset).0.id;
    let mut set: Set = std::array::from_fn(node_in);
    set.sort_unstable();
    invariant!(set.is_sorted_by(|one, next| one < next), "a set has three different nodes");
    set
}

/// The item at `position` if `items` are laid end to end, and the position within it.
fn locate<T>(items: &[T], length: impl Fn(&T) -> f64, mut position: f64) -> (&T, f64) {
    let mut index = 0;
    while index + 1 < items.len() && position >= length(&items[index]) {
        position -= length(&items[index]);
        index += 1;
    }
    (&items[index], position)
}
