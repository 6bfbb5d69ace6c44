//! Asks the replicas of some shards for one page. It starts with as few as suffice, and turns to the others if those
//! fail, are slow, or have not resolved the wanted time. The rows of a blamed replica count only if the others do not suffice.

use crate::Error;
use crate::coverage::{self, Keys};
use protocol::message::{EntryPosition, Message, Piece, ReadResolved, Reply, ReplyVerb, Request, ResolvedPage, Verb};
use protocol::{
    CHANGES_TABLE, Distances, Hlc, Hooks, Micros, NodeClock, NodeId, NodeSet, Now, Participants, Range, Scope, Shard,
    Topology, TxnId, invariant,
};
use std::collections::BTreeMap;

/// After this time the other replicas are asked too, and after twice as long the best answers so far are enough.
const SLOW: Micros = Micros::from_millis(300);

/// How long the page of a blamed replica waits for those of the others.
const BLAMED_WAIT: Micros = Micros::from_secs(2);

/// The time after which a round without enough answers fails.
const TIMEOUT: Micros = Micros::from_secs(5);

/// A remark such as ` (node 3 is down)`.
fn listed(state: &str, nodes: &NodeSet) -> String {
    match &Vec::from_iter(nodes.iter().map(|node| node.0.to_string()))[..] {
        [] => String::new(),
        [only] => format!(" (node {only} is {state})"),
        several => format!(" (nodes {} are {state})", several.join(", ")),
    }
}

/// What the node knows, and the messages that it has to send.
pub struct Env<'a, H> {
    /// The time.
    pub now: Now,
    /// The node's clock.
    pub clock: &'a NodeClock,
    /// Its topology. It must have adopted the epoch of every reply that it has passed on.
    pub topology: &'a Topology,
    /// The nodes that are up. The earlier ones are asked first.
    pub nodes: &'a [NodeId],
    /// The round trips to them.
    pub distances: &'a Distances,
    /// The injected bugs.
    pub hooks: &'a H,
    /// Requests, each with its recipient.
    pub out: Vec<(NodeId, Message)>,
}

/// The joint answer of sufficient replicas.
#[derive(Clone, Debug, Default)]
pub struct Merged {
    /// In order. An entry is there once for each value that the replicas have.
    pub pieces: Vec<Piece>,
    /// Where the first incomplete page ends.
    pub next: Option<EntryPosition>,
    /// The replicas have every change below this time, and no other will commit there.
    pub resolved: Hlc,
    /// No transaction that was acknowledged before the round began executes later.
    pub highest: Hlc,
    /// See [`ResolvedPage::enforced`].
    pub enforced: u64,
    /// See [`ResolvedPage::gap_end`].
    pub gap_end: Hlc,
}

/// One attempt.
#[derive(Debug)]
pub struct Round {
    id: TxnId,
    read: ReadResolved,
    /// As they were in the epoch of `id`.
    shards: Vec<Shard>,
    /// The nodes that a check has blamed for rows in the shards. It is empty unless the round reads rows.
    blamed: NodeSet,
    /// The shards lack their changes before this time, because they were abandoned.
    gap_end: Hlc,
    began: Micros,
    /// [`SLOW`] and the longest round trip.
    slow: Micros,
    /// The nodes that have not been asked yet.
    spare: Vec<NodeId>,
    awaited: NodeSet,
    pages: BTreeMap<NodeId, ResolvedPage>,
    refusal: Option<String>,
}

impl Round {
    /// Sends `read` for the shards that overlap its ranges. Fails if too few of their replicas are up.
    pub fn start<H: Hooks>(read: ReadResolved, env: &mut Env<'_, H>) -> Result<Self, Error> {
        let overlapping = read.fetch.ranges.iter().flat_map(|range| env.topology.shards_in(*range));
        let shards = Vec::from_iter(BTreeMap::from_iter(overlapping).into_values().cloned());
        let id = env.clock.txn_id(env.now, ReadResolved::shape());
        let id = id.ok_or(Error::NoTime)?;
        let mut blamed = NodeSet::new();
        if read.fetch.from.as_ref().is_some_and(|from| from.key.table != CHANGES_TABLE) {
            blamed = shards.iter().fold(blamed, |all, shard| all.union(&env.topology.blames().within(shard.range)));
        }
        let mut nodes = env.nodes.to_vec();
        nodes.sort_by_key(|node| blamed.contains(*node));
        let mut first = NodeSet::new();
        for shard in &shards {
            let deciders = coverage::deciders(shard);
            let mut candidates = nodes.iter().filter(|node| deciders.contains(**node));
            while !coverage::suffices(shard, Keys::Of(&read.tables), &first, env.hooks) {
                let Some(next) = candidates.next() else {
                    if let Some(why) = coverage::why_stuck(shard, Keys::Of(&read.tables), &first, env.hooks) {
                        return Err(Error::Unavailable(why.to_owned()));
                    }
                    let down = listed("down", &deciders.without(&first));
                    return Err(Error::Unavailable(format!("too few replicas of a shard are up{down}")));
                };
                first = first.union(&NodeSet::from_iter([*next]));
            }
        }
        let abandoned = env.topology.map().losses.iter().filter(|loss| loss.is_abandoned());
        let gaps = abandoned.filter(|loss| read.fetch.ranges.iter().any(|range| range.meets(&loss.range)));
        let mut round = Self {
            gap_end: gaps.map(|loss| loss.before).max().unwrap_or_default(),
            id: id.in_epoch(env.topology.epoch()),
            read,
            shards,
            blamed,
            began: env.now.mono,
            slow: SLOW + env.distances.farthest(),
            spare: env.nodes.iter().copied().filter(|node| !first.contains(*node)).collect(),
            awaited: NodeSet::new(),
            pages: BTreeMap::new(),
            refusal: None,
        };
        for node in first.iter() {
            round.ask(node, env);
        }
        Ok(round)
    }

    fn ask<H>(&mut self, node: NodeId, env: &mut Env<'_, H>) {
        let own = self.shards.iter().filter(|shard| coverage::deciders(shard).contains(node));
        let ranges: Vec<Range> = own.map(|shard| shard.range).collect();
        if ranges.is_empty() {
            return;
        }
        let mut read = self.read.clone();
        read.fetch.ranges = ranges;
        let scope = Scope::Part(Participants::of_keys(Vec::new()));
        env.out.push((node, Message::Request(Request { txn_id: self.id, scope, verb: Verb::ReadResolved(read) })));
        self.awaited = self.awaited.union(&NodeSet::from_iter([node]));
    }

    pub(crate) fn is_answered_by(&self, reply: &Reply) -> bool {
        reply.txn_id == self.id
    }

    /// Takes a reply. One to another round is ignored.
    pub fn take(&mut self, from: NodeId, reply: Reply) {
        if !self.is_answered_by(&reply) || !self.awaited.contains(from) {
            return;
        }
        self.awaited = self.awaited.without(&NodeSet::from_iter([from]));
        match reply.verb {
            ReplyVerb::ResolvedPage(page) => drop(self.pages.insert(from, page)),
            ReplyVerb::Unavailable(refusal) => self.refusal = Some(format!("node {}: {}", from.0, refusal.why)),
            _ => {}
        }
    }

    /// The highest time that some of the answers resolve, without those of the `ignored` nodes.
    fn resolved(&self, ignored: &NodeSet, hooks: &impl Hooks) -> Option<Hlc> {
        let suffices = |time: &Hlc| {
            let pages = self.pages.iter().filter(|(node, page)| page.resolved >= *time && !ignored.contains(**node));
            let nodes = pages.map(|(node, _)| *node).collect();
            self.shards.iter().all(|shard| coverage::suffices(shard, Keys::Of(&self.read.tables), &nodes, hooks))
        };
        self.pages.values().map(|page| page.resolved.min(self.read.close)).filter(suffices).max()
    }

    /// Call it after each reply, and at [`Self::due`]. Returns the result once, and the round has then ended.
    pub fn advance<H: Hooks>(&mut self, env: &mut Env<'_, H>) -> Option<Result<Merged, Error>> {
        let age = env.now.mono - self.began;
        if self.pages.keys().any(|node| self.blamed.contains(*node)) {
            if self.resolved(&self.blamed, env.hooks) == Some(self.read.close) {
                self.pages.retain(|node, _| !self.blamed.contains(*node));
            } else if age < BLAMED_WAIT && !self.awaited.without(&self.blamed).is_empty() {
                return None;
            }
        }
        let resolved = self.resolved(&NodeSet::new(), env.hooks);
        if resolved != Some(self.read.close) {
            if self.awaited.is_empty() || age >= self.slow {
                for node in std::mem::take(&mut self.spare) {
                    self.ask(node, env);
                }
            }
            if !self.awaited.is_empty() && age < if resolved.is_some() { self.slow + self.slow } else { TIMEOUT } {
                return None;
            }
        }
        let Some(resolved) = resolved else {
            let silent = listed("silent", &self.awaited);
            let why =
                self.refusal.take().unwrap_or_else(|| format!("too few replicas of a shard have answered{silent}"));
            return Some(Err(Error::Unavailable(why)));
        };
        Some(Ok(self.merge(resolved)))
    }

    /// When [`Self::advance`] has something to do without a reply.
    pub fn due(&self, now: Micros) -> Micros {
        let deadlines = [self.slow, self.slow + self.slow, BLAMED_WAIT].map(|wait| self.began + wait);
        deadlines.into_iter().filter(|deadline| *deadline > now).min().unwrap_or(self.began + TIMEOUT)
    }

    fn merge(&mut self, resolved: Hlc) -> Merged {
        let mut merged = Merged { resolved, enforced: u64::MAX, gap_end: self.gap_end, ..Merged::default() };
        for page in std::mem::take(&mut self.pages).into_values().filter(|page| page.resolved >= resolved) {
            merged.pieces.extend(page.entries.pieces);
            merged.next = merged.next.into_iter().chain(page.entries.next).min();
            merged.highest = merged.highest.max(page.highest);
            merged.enforced = merged.enforced.min(page.enforced);
            merged.gap_end = merged.gap_end.max(page.gap_end);
        }
        invariant!(merged.enforced != u64::MAX, "a time is resolved by some replica");
        merged.pieces.sort_by(|one, other| one.at.cmp(&other.at));
        merged
            .pieces
            .truncate(merged.pieces.partition_point(|of| merged.next.as_ref().is_none_or(|next| of.at < *next)));
        merged.pieces.dedup();
        merged
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::message::FetchEntries;
    use protocol::{Ballot, Blame, Epoch, Key, NoHooks, TableId};

    #[test]
    fn the_rows_of_a_blamed_replica_count_only_if_the_others_do_not_suffice() {
        let all = [1, 2, 3].map(NodeId);
        let ring = Vec::from_iter(all.into_iter().zip(Topology::even_tokens(3)));
        let mut map = Topology::ring(Epoch(1), &ring).unwrap().map().clone();
        let key = Key::new(3, TableId(64), b"p");
        map.trust.blames.add(NodeId(1), key.table, Blame { group: 3, rows: None, since: Epoch(1) });
        let topology = Topology::new(map).unwrap();
        let clock = NodeClock::new(NodeId(1), Epoch(1), Hlc(0));
        clock.reserved(Hlc(100_000_000));
        // Each case has the milliseconds after which node 3 answers.
        for (delay, sources) in [(0, [2, 3]), (1000, [2, 3]), (3000, [1, 2])] {
            let now = Now { mono: Micros(0), wall: Micros(0) };
            let mut env = Env {
                now,
                clock: &clock,
                topology: &topology,
                nodes: &all,
                distances: Distances::NONE,
                hooks: &NoHooks,
                out: Vec::new(),
            };
            let at = EntryPosition::start_of(key.clone());
            let fetch = FetchEntries { ranges: vec![Range::whole(3)], from: Some(at.clone()) };
            let read = ReadResolved { fetch, until: at.clone(), tables: Vec::new(), bytes: 0, close: Hlc(0) };
            let mut round = Round::start(read, &mut env).unwrap();
            let merged = loop {
                for (node, message) in env.out.iter().filter(|(node, _)| node.0 != 3 || env.now.mono.0 >= delay * 1000)
                {
                    let Message::Request(request) = message else { panic!("a round sends only requests") };
                    let mut page = ResolvedPage::default();
                    page.entries.pieces.push(Piece { at: at.clone(), bytes: vec![node.0 as u8].into(), whole: None });
                    let verb = ReplyVerb::ResolvedPage(page);
                    round.take(*node, Reply { txn_id: request.txn_id, ballot: Ballot::ZERO, verb });
                }
                if let Some(merged) = round.advance(&mut env) {
                    break merged.unwrap();
                }
                env.now.mono = env.now.mono + Micros::from_millis(100);
            };
            assert_eq!(Vec::from_iter(merged.pieces.iter().map(|piece| piece.bytes[0])), sources, "{delay}");
        }
    }
}
