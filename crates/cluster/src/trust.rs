//! Keeps the metadata's [`Trust`] current: stores what checks find, and follows the rows that rebuilds and moves copy.
//!
//! A rebuild or move copies from [`Blames::sources`]. Neither can end while a replica that is not fenced is down, so
//! waiting for those sources costs no availability. If they are all blamed, the new replica inherits their blames.

use crate::layout::{self, overlay};
use crate::steps::{by_range, cancel_move};
use crate::{Cluster, Metadata};
use cql_txn::Schema;
use protocol::{Blame, Blames, Epoch, Judgement, NodeId, NodeSet, Range, Replicas, Shard, Trust};

/// What only a node itself knows about the origin of its rows.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Origin {
    pub(crate) node: NodeId,
    /// The id of its journal, if a rebuild has created that.
    pub(crate) rebuilt: Option<u64>,
    /// Whether it has ever received rows in a move.
    pub(crate) has_received: bool,
}

/// The nodes that are receiving the rows of `shard`.
fn receivers(shard: &Shard) -> NodeSet {
    shard.latest().voters().without(&shard.latest().current.voters())
}

/// Whether a move from `old` to `new` would copy nothing, and leave `range` only on blamed replicas.
pub(crate) fn drops_last_unblamed(blames: &Blames, range: Range, old: &Replicas, new: &Replicas) -> bool {
    let blamed = blames.within(range);
    let is_copied = !new.voters().without(&old.voters()).is_empty();
    !is_copied && new.voters().without(&blamed).is_empty() && !old.voters().without(&blamed).is_empty()
}

/// Blames `node` for what it may have copied from `replicas`, according to the `earlier` blames.
fn inherit(trust: &mut Trust, earlier: &Blames, (node, since): (NodeId, Epoch), range: Range, replicas: NodeSet) {
    let sources = earlier.sources(range, replicas);
    for (_, table, blame) in earlier.iter().filter(|(source, ..)| sources.contains(*source)) {
        if let Some(part) = blame.within(range) {
            trust.blames.add(node, table, Blame { since, ..part });
        }
    }
}

impl Metadata {
    fn next_epoch(&self) -> Epoch {
        Epoch(self.epoch().0 + 1)
    }

    /// Stores the result of a check. Storing it again in a later epoch changes nothing.
    pub(crate) fn judge(&mut self, judgement: &Judgement) {
        let Judgement { began, blames, decided, rebuilds, is_all_equal } = judgement;
        let earlier = self.map.trust.blames.clone();
        // The check has compared the rebuilt rows, so a later report of the same rebuild must not end its blames.
        for (node, journal) in rebuilds {
            self.record_rebuild(*node, *journal);
        }
        let since = self.next_epoch();
        let trust = &mut self.map.trust;
        trust.blames.retain(|_, table, blame| !decided.contains(&table) || blame.since > *began);
        for (node, table, blame) in blames.iter() {
            trust.blames.add(node, table, Blame { since, ..blame.clone() });
        }
        if *is_all_equal {
            for (node, journal) in rebuilds {
                let verified = trust.verified.entry(*node).or_default();
                *verified = u64::max(*journal, *verified);
            }
            for epoch in trust.received.values_mut() {
                epoch.take_if(|epoch| *epoch <= *began);
            }
        }
        self.restart_misled_move(&earlier);
    }

    /// Replaces the blames of a rebuilt node by those of its sources.
    fn record_rebuild(&mut self, node: NodeId, journal: u64) {
        let since = self.next_epoch();
        let trust = &mut self.map.trust;
        if trust.rebuilds.get(&node) >= Some(&journal) {
            return;
        }
        trust.rebuilds.insert(node, journal);
        trust.blames.retain(|blamed, _, _| blamed != node);
        let earlier = trust.blames.clone();
        for shard in self.map.shards.iter().filter(|shard| shard.has_voter(node)) {
            let mut others = shard.latest().current.voters();
            others.remove(node);
            inherit(trust, &earlier, (node, since), shard.range, others);
        }
    }

    /// Cancels a move that the `earlier` blames have led to other sources or replicas. The next one starts from scratch.
    fn restart_misled_move(&mut self, earlier: &Blames) {
        let blames = &self.map.trust.blames;
        let is_misled = |shard: &Shard| {
            let old = &shard.latest().current;
            let Some(new) = &shard.latest().pending else { return false };
            if receivers(shard).is_empty() {
                // A bypass keeps its nodes, and erases no rows.
                return new.nodes != old.nodes && drops_last_unblamed(blames, shard.range, old, new);
            }
            // The end of a blame only adds sources, so the rows that have been copied stay right.
            let sources = blames.sources(shard.range, old.voters());
            !earlier.sources(shard.range, old.voters()).without(&sources).is_empty()
        };
        if self.map.shards.iter().any(is_misled) {
            cancel_move(self);
        }
    }

    /// Records the copies of a move, if this step is its cut-over from `previous`.
    pub(crate) fn record_cut_over(&mut self, previous: &Cluster) {
        let since = previous.metadata.next_epoch();
        let shards = &self.map.shards;
        for shard in previous.topology.shards().iter().filter(|shard| shard.is_moving()) {
            let Ok(index) = shards.binary_search_by_key(&shard.range, |next| next.range) else { continue };
            for node in receivers(shard).iter().filter(|node| shards[index].has_reader(*node)) {
                self.map.trust.received.insert(node, Some(since));
                let replicas = shard.latest().current.voters();
                inherit(&mut self.map.trust, previous.topology.blames(), (node, since), shard.range, replicas);
            }
        }
    }
}

impl Cluster {
    /// The metadata with the `origin` of a node's rows, and without the blames of tables that cannot return and of nodes that have
    /// left. `None` if that changes nothing that matters.
    pub(crate) fn with_current_trust(&self, schema: &Schema, origin: Origin) -> Option<Metadata> {
        let Origin { node, rebuilt, has_received } = origin;
        let trust = &self.metadata.map.trust;
        // Stored metadata may come from a cut-over that has not recorded its receivers.
        let is_unrecorded = has_received && self.metadata.moving.is_none() && !trust.received.contains_key(&node);
        let is_obsolete = |blamed, table| schema.has_discarded(table) || self.state_of(blamed) == "left";
        // Without a blame a rebuild needs no epoch, because a check learns of it from the handshakes.
        let rebuilt = rebuilt.filter(|journal| !trust.blames.is_empty() && trust.rebuilds.get(&node) < Some(journal));
        let has_obsolete = trust.blames.iter().any(|(blamed, table, _)| is_obsolete(blamed, table));
        if !is_unrecorded && rebuilt.is_none() && !has_obsolete {
            return None;
        }
        let mut next = self.metadata.clone();
        if is_unrecorded {
            next.map.trust.received.insert(node, Some(self.metadata.next_epoch()));
        }
        if let Some(journal) = rebuilt {
            next.record_rebuild(node, journal);
        }
        next.map.trust.blames.retain(|blamed, table, _| !is_obsolete(blamed, table));
        next.restart_misled_move(&trust.blames);
        Some(next)
    }

    /// A blamed node for whose cure a lower replication factor waits. See [`drops_last_unblamed`].
    pub(crate) fn awaited_cure(&self, schema: &Schema) -> Option<NodeId> {
        let blames = self.topology.blames();
        if blames.is_empty() {
            return None;
        }
        let current = by_range(&self.metadata);
        let wanted = layout::wanted(&self.metadata, schema, &self.metadata.map.ring);
        overlay(&current, &wanted).into_iter().find_map(|(range, shard, new)| {
            let new = new?;
            let is_waiting = drops_last_unblamed(blames, range, &shard?.latest().current, new);
            if is_waiting { new.voters().iter().next() } else { None }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Member, Move};
    use protocol::{Rebuilds, TableId, Token, Topology};

    const TABLE: TableId = TableId(64);

    fn nodes(ids: &[u32]) -> NodeSet {
        ids.iter().copied().map(NodeId).collect()
    }

    /// Four members, and one shard on `replicas` that may be moving.
    fn metadata(replicas: &[u32], pending: Option<&[u32]>) -> Metadata {
        let ring = Vec::from_iter((1..=4).map(NodeId).zip(Topology::even_tokens(4)));
        let members = ring.iter().map(|(node, _)| (*node, Member::default())).collect();
        let mut metadata = Metadata::first(members, &ring).unwrap();
        let mut shard = Shard::new(Range::whole(4), Replicas::of(nodes(replicas)));
        shard.placements[0].pending = pending.map(|new| Replicas::of(nodes(new)));
        metadata.moving = pending.map(|_| Move { since: Epoch(0), ring });
        metadata.map.shards = vec![shard];
        metadata
    }

    fn blaming(ids: &[u32]) -> Judgement {
        let mut judgement = Judgement::default();
        for node in nodes(ids).iter() {
            judgement.blames.add(node, TABLE, Blame { group: 4, rows: Some([(Token(5), 6)].into()), since: Epoch(0) });
        }
        judgement
    }

    /// Takes the next epoch, and checks that a repetition needs none.
    fn store(metadata: &mut Metadata, judgement: &Judgement) {
        metadata.judge(judgement);
        metadata.map.epoch = metadata.next_epoch();
        let mut repeated = metadata.clone();
        repeated.judge(judgement);
        assert_eq!(repeated, *metadata);
    }

    fn blamed(metadata: &Metadata) -> NodeSet {
        metadata.map.trust.blames.within(Range::whole(4))
    }

    #[test]
    fn only_a_check_that_began_after_a_blame_ends_it() {
        let mut metadata = metadata(&[1, 2, 3], None);
        store(&mut metadata, &blaming(&[1]));
        store(&mut metadata, &Judgement { began: Epoch(1), decided: [TABLE].into(), ..Judgement::default() });
        store(&mut metadata, &Judgement { began: Epoch(2), ..Judgement::default() });
        assert_eq!(blamed(&metadata), nodes(&[1]));
        store(&mut metadata, &Judgement { began: Epoch(2), decided: [TABLE].into(), ..blaming(&[2]) });
        assert_eq!(blamed(&metadata), nodes(&[2]));
    }

    #[test]
    fn a_rebuild_ends_a_blame_once_and_inherits_that_of_its_only_source() {
        for (replicas, rebuilt, expected) in
            [(&[1, 2, 3][..], 1, &[][..]), (&[1, 2, 3], 3, &[1]), (&[1, 3], 3, &[1, 3])]
        {
            let mut metadata = metadata(replicas, None);
            store(&mut metadata, &blaming(&[1]));
            let origin = Origin { node: NodeId(rebuilt), rebuilt: Some(9), has_received: false };
            let report = |of: &Metadata| Cluster::new(of.clone()).unwrap().with_current_trust(&Schema::new(4), origin);
            let mut next = report(&metadata).unwrap();
            assert_eq!(blamed(&next), nodes(expected));
            store(&mut next, &blaming(&[rebuilt]));
            assert_eq!(report(&next), None);
        }
    }

    #[test]
    fn the_receiver_of_a_move_is_a_copy_until_a_later_check_finds_no_difference() {
        let mut moving = metadata(&[1], Some(&[1, 4]));
        store(&mut moving, &blaming(&[1]));
        let mut next = moving.clone();
        next.record_cut_over(&Cluster::new(moving.clone()).unwrap());
        assert_eq!(next, moving);
        next.map.shards = metadata(&[1, 4], None).map.shards;
        next.record_cut_over(&Cluster::new(moving).unwrap());
        assert_eq!(blamed(&next), nodes(&[1, 4]));

        let rebuilds = Rebuilds::from([(NodeId(2), 9)]);
        for (began, is_all_equal, copies) in [(3, false, &[2, 4][..]), (2, true, &[4]), (3, true, &[])] {
            let judgement =
                Judgement { began: Epoch(began), is_all_equal, rebuilds: rebuilds.clone(), ..Judgement::default() };
            store(&mut next, &judgement);
            assert_eq!(next.map.trust.copies(&rebuilds), nodes(copies));
        }
        assert_eq!(next.map.trust.copies(&[(NodeId(2), 10)].into()), nodes(&[2]));
    }

    #[test]
    fn a_move_from_before_the_upgrade_is_recorded_once() {
        let origin = Origin { node: NodeId(3), rebuilt: None, has_received: true };
        let report = |of: Metadata| Cluster::new(of).unwrap().with_current_trust(&Schema::new(4), origin);
        let next = report(metadata(&[1, 2, 3], None)).unwrap();
        assert_eq!(next.map.trust.copies(&Rebuilds::new()), nodes(&[3]));
        assert_eq!(report(next), None);
    }

    #[test]
    fn a_blame_cancels_a_move_that_may_copy_wrong_rows_or_keep_only_those() {
        for (pending, blames, is_cancelled) in
            [(&[2, 3, 4][..], 1, true), (&[2, 3, 4], 4, false), (&[1], 1, true), (&[1, 2], 1, false)]
        {
            let mut metadata = metadata(&[1, 2, 3], Some(pending));
            store(&mut metadata, &blaming(&[blames]));
            assert_eq!(metadata.moving.is_none(), is_cancelled, "{pending:?} {blames}");
        }
    }

    #[test]
    fn the_end_of_a_blame_cancels_no_move() {
        let mut blamed = metadata(&[1, 2, 3], None);
        store(&mut blamed, &blaming(&[1]));
        let mut moving = metadata(&[1, 2, 3], Some(&[2, 3, 4]));
        moving.map.trust = blamed.map.trust;
        moving.judge(&Judgement { began: Epoch(2), decided: [TABLE].into(), ..Judgement::default() });
        assert!(moving.map.trust.blames.is_empty() && moving.moving.is_some());
    }

    #[test]
    fn the_stored_form_is_pinned() {
        let plain = metadata(&[1, 2, 3], None);
        let mut metadata = plain.clone();
        metadata.judge(&Judgement { rebuilds: [(NodeId(2), 9)].into(), is_all_equal: true, ..blaming(&[1]) });
        metadata.map.trust.received = [(NodeId(3), Some(Epoch(7))), (NodeId(4), None)].into();
        let pinned = r"\x94\x81\x92\x01@\x93\x04\x91\x92\x05\x06\x02\x81\x02\t\x81\x02\t\x82\x03\x07\x04\xc0";
        assert_eq!(crate::encode(&[], &metadata.map.trust).escape_ascii().to_string(), pinned);
        assert_eq!(Cluster::decode(&metadata.encode()).unwrap().metadata, metadata);
        assert_eq!(metadata.encode_for_backups(protocol::ClusterVersion::FLOOR), metadata.encode());
    }
}
