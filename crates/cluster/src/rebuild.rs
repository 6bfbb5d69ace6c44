//! The rebuild of a node in a cluster whose metadata may change meanwhile.
//!
//! [`Rebuild`] runs the protocol: it needs the other nodes, and is complete once it has copied all shards of this one.
//! This module adds the handling of epochs, and names the keyspaces whose rows cannot be restored.

mod doubt;
mod loss;

pub use doubt::Doubt;
pub use loss::Loss;

use coordinator::{CoordinatorConfig, Copied, Rebuild, Rebuilt, Waiting};
use loss::LossCheck;
use protocol::message::Message;
use protocol::{Effects, Epoch, Hooks, Key, Micros, NodeId, Now, Semantics, Topology, invariant};
use std::sync::Arc;

/// The state machine of `accordd rebuild`.
pub struct NodeRebuild<H> {
    rebuild: Rebuild<H>,
    /// Absent if there is no schema to consult.
    check: Option<LossCheck>,
}

impl<H: Hooks> NodeRebuild<H> {
    /// Starts a rebuild. `schema` is the key of the cluster's schema, and `nonce` a random number.
    pub fn new(
        config: CoordinatorConfig,
        semantics: Arc<dyn Semantics>,
        hooks: H,
        schema: Option<Key>,
        nonce: u32,
    ) -> Self {
        let check = schema.map(|key| LossCheck::new(config.node, key, nonce));
        Self { rebuild: Rebuild::new(config, semantics, hooks, nonce), check }
    }

    /// The epoch of the topology in use. A message from a later one tells the host to fetch the cluster's metadata.
    pub fn epoch(&self) -> Epoch {
        self.rebuild.topology().epoch()
    }

    /// Follows a later topology, which the host has stored.
    pub fn adopt(&mut self, topology: Arc<Topology>) {
        invariant!(topology.epoch() > self.epoch(), "a rebuild adopts only later epochs");
        self.rebuild.set_topology(topology);
        if let Some(check) = &mut self.check {
            check.start_over();
        }
    }

    /// See [`Rebuild::add_peer`].
    pub fn on_admitted(&mut self, peer: NodeId) {
        self.rebuild.add_peer(peer);
    }

    /// Processes messages, each with its sender's epoch, and emits `Send` and `Fatal` effects. The host must also call
    /// this periodically, to trigger retries.
    pub fn step(&mut self, now: Now, messages: impl IntoIterator<Item = (Epoch, NodeId, Message)>, out: &mut Effects) {
        let mut usable = Vec::new();
        for (sent_in, from, message) in messages {
            match (message, &mut self.check) {
                // It may concern other shards. Its request is retried.
                _ if sent_in > self.rebuild.topology().epoch() => {}
                (Message::Reply(reply), Some(check)) if check.has_asked(reply.txn_id) => check.on_reply(from, reply),
                (message, _) => usable.push((from, message)),
            }
        }
        self.rebuild.turn(now, usable, out);
        if let Some(check) = &mut self.check {
            check.turn(now.mono, &self.rebuild, out);
        }
    }

    /// Takes the rows received since the last call. An entry may arrive more than once.
    pub fn take_copied(&mut self) -> Vec<Copied> {
        self.rebuild.take_copied()
    }

    /// The rows that the rebuild cannot restore. It is first known before the copy begins, and final with the result.
    pub fn loss(&self) -> Option<&Loss> {
        self.check.as_ref()?.loss()
    }

    /// What the rebuild waits for while it has no result.
    pub fn waiting(&self, now: Micros) -> Waiting {
        match &self.check {
            Some(check) if self.rebuild.result().is_some() => Waiting::Schema(check.sources()),
            _ => self.rebuild.waiting(now),
        }
    }

    /// The result, once all rows have arrived.
    pub fn result(&self) -> Option<Rebuilt> {
        self.rebuild.result().filter(|_| self.check.as_ref().is_none_or(LossCheck::is_final))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::message::{
        CheckStatus, Closed, EntriesFetched, EntryPosition, Piece, Reply, ReplyVerb, Request, Settled, Verb,
    };
    use protocol::{Ballot, Bytes, Effect, Hlc, NoHooks, NodeSet, Participants, SOLE_ENTRY, Scope, TableId, TxnId};

    const RESERVED: Hlc = Hlc(1_000_000_000);

    fn ring(epoch: u64) -> Arc<Topology> {
        let nodes: Vec<_> = (1..=3).map(NodeId).zip(Topology::even_tokens(3)).collect();
        Arc::new(Topology::ring(Epoch(epoch), &nodes).unwrap())
    }

    /// A rebuild, and peers that have no rows but the schema.
    struct Stage {
        rebuild: NodeRebuild<NoHooks>,
        schema: cql_txn::Schema,
        /// The peers that answer.
        up: NodeSet,
        /// The clock reservations of nodes 2 and 3.
        reserved: [Hlc; 2],
        gc_before: Hlc,
        /// The highest watermark that the rebuild has announced.
        forgotten: Hlc,
        now: Now,
    }

    impl Stage {
        fn new(statements: &[&str], wall: Micros) -> Self {
            let mut schema = cql_txn::Schema::new(3);
            for text in statements {
                let prepared = cql_txn::prepare(&cql_txn::parse(text).unwrap(), &schema, None).unwrap();
                let cql_txn::Action::Ddl(ddl) = prepared.action() else { panic!("{text} is not DDL") };
                schema = cql_txn::apply_ddl(&schema, ddl).unwrap().0;
            }
            let config = CoordinatorConfig::new(NodeId(1), ring(1));
            let key = Some(cql_txn::schema_key(3));
            let mut rebuild = NodeRebuild::new(config, Arc::new(cql_txn::CqlSemantics), NoHooks, key, 7);
            let up: NodeSet = [2, 3].map(NodeId).into_iter().collect();
            for peer in up.iter() {
                rebuild.on_admitted(peer);
            }
            let now = Now { mono: Micros(0), wall };
            Self { rebuild, schema, up, reserved: [RESERVED; 2], gc_before: Hlc(0), forgotten: Hlc(0), now }
        }

        fn answer(&mut self, peer: NodeId, request: &Request) -> Option<ReplyVerb> {
            let gc_before = self.gc_before;
            match &request.verb {
                Verb::Close(close) => {
                    Some(ReplyVerb::Closed(Closed { bound: close.bound.min(self.reserved[peer.0 as usize - 2]) }))
                }
                Verb::Forget(forget) => {
                    self.forgotten = self.forgotten.max(forget.bound);
                    None
                }
                Verb::Settle(_) => Some(ReplyVerb::Settled(Settled { gc_before, ..Settled::default() })),
                Verb::FetchEntries(fetch) => {
                    let key = cql_txn::schema_key(3);
                    let mut pieces = Vec::new();
                    if fetch.covers(key.routing) {
                        let at = EntryPosition { key, name: Bytes::copy_of(SOLE_ENTRY), offset: 0 };
                        pieces.push(Piece { at, bytes: self.schema.encode().into(), whole: None });
                    }
                    Some(ReplyVerb::EntriesFetched(EntriesFetched { pieces, gc_before, ..EntriesFetched::default() }))
                }
                _ => None,
            }
        }

        /// Runs for five seconds.
        fn run(&mut self) {
            let mut replies = Vec::new();
            for _ in 0..50 {
                let mut effects = Effects::default();
                self.now.mono = self.now.mono + Micros::from_millis(100);
                self.rebuild.step(self.now, std::mem::take(&mut replies), &mut effects);
                for effect in effects.drain() {
                    let Effect::Send { to, message: Message::Request(request) } = effect else { continue };
                    for peer in to.iter() {
                        let Some(verb) = self.answer(peer, &request).filter(|_| self.up.contains(peer)) else {
                            continue;
                        };
                        let reply = Message::Reply(Reply { txn_id: request.txn_id, ballot: Ballot::ZERO, verb });
                        replies.push((Epoch(1), peer, reply));
                    }
                }
            }
        }

        /// Starts a rebuild whose bound is that of node 3, five seconds above the reservation of node 2.
        fn with_a_peer_ahead() -> Self {
            let mut stage = Self::new(&[], Micros(0));
            stage.reserved[1] = Hlc(RESERVED.0 + 5_000_000);
            stage.run();
            stage
        }

        fn finish_without_node_3(mut self) -> Rebuilt {
            let nodes: Vec<_> = (1..=2).map(NodeId).zip(Topology::even_tokens(2)).collect();
            let mut map = Topology::ring(Epoch(2), &nodes).unwrap().map().clone();
            let both = protocol::Replicas::of([1, 2].map(NodeId).into_iter().collect());
            map.shards = [2, 3].map(|group| protocol::Shard::new(protocol::Range::whole(group), both.clone())).into();
            self.rebuild.adopt(Arc::new(Topology::new(map).unwrap()));
            self.gc_before = self.forgotten.max(RESERVED);
            self.run();
            self.rebuild.result().unwrap()
        }

        fn waiting(&self) -> String {
            self.rebuild.waiting(self.now.mono).to_string()
        }
    }

    #[test]
    fn the_bound_is_the_same_whatever_the_own_clock_says() {
        for wall in [Micros(0), Micros(RESERVED.0), Micros::from_secs(86_400)] {
            let mut stage = Stage::new(&[], wall);
            stage.gc_before = Hlc(RESERVED.0 - 1_000_000);
            stage.run();
            assert_eq!(stage.rebuild.result(), None);
            stage.gc_before = RESERVED;
            stage.run();
            let rebuilt = stage.rebuild.result().unwrap();
            assert!(rebuilt.restored.iter().all(|part| part.gc_before == RESERVED));
            assert!((RESERVED.0..RESERVED.0 + 1_000_000).contains(&rebuilt.reserved.0));
            assert_eq!(stage.rebuild.loss(), None, "no keyspace uses the shards with one replica");
        }
    }

    #[test]
    fn the_bound_does_not_fall_below_what_the_others_have_collected_without_the_node() {
        let mut stage = Stage::with_a_peer_ahead();
        stage.reserved = [Hlc(RESERVED.0 + 60_000_000); 2];
        stage.run();
        let forgotten = stage.forgotten;
        assert!(forgotten > RESERVED);
        let rebuilt = stage.finish_without_node_3();
        assert!(rebuilt.restored.iter().all(|part| part.gc_before >= forgotten), "{rebuilt:?}");
    }

    #[test]
    fn a_transaction_that_was_recovered_below_the_bound_is_rejected_after_the_bound_has_fallen() {
        let mut stage = Stage::with_a_peer_ahead();
        let txn_id = TxnId::new(Epoch(1), Hlc(RESERVED.0 + 3_000_000), NodeId(2), Default::default());
        let keys = (0..=u8::MAX).map(|byte| Key::new(2, TableId(64), &[byte]));
        let own = keys.filter(|key| ring(1).replicates(NodeId(1), key)).take(1).collect();
        let verb = Verb::CheckStatus(CheckStatus { ballot: Ballot::ZERO });
        let request = Message::Request(Request { txn_id, scope: Scope::Part(Participants::of_keys(own)), verb });
        stage.rebuild.step(stage.now, [(Epoch(1), NodeId(2), request)], &mut Effects::default());
        let rebuilt = stage.finish_without_node_3();
        assert!(rebuilt.restored.iter().all(|part| part.gc_before == RESERVED), "{rebuilt:?}");
        assert!(rebuilt.reject_before > txn_id.hlc(), "{rebuilt:?}");
    }

    #[test]
    fn a_rebuild_says_what_it_waits_for() {
        let mut stage = Stage::new(&[], Micros(0));
        stage.up.remove(NodeId(3));
        stage.run();
        assert!(stage.waiting().starts_with("waiting for node 3 to answer"), "{}", stage.waiting());
        stage.up.insert(NodeId(3));
        stage.run();
        assert!(stage.waiting().starts_with("waiting about 14 s"), "{}", stage.waiting());
        stage.up.remove(NodeId(2));
        stage.run();
        assert!(stage.waiting().starts_with("waiting for node 2 to answer"), "{}", stage.waiting());
    }

    #[test]
    fn a_keyspace_with_one_replica_is_reported_before_any_row_is_copied() {
        let statements = [
            "CREATE KEYSPACE one WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}",
            "CREATE KEYSPACE two WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 2}",
            "CREATE TABLE one.t (id int PRIMARY KEY)",
            "CREATE TABLE two.t (id int PRIMARY KEY)",
        ];
        let mut stage = Stage::new(&statements, Micros(0));
        stage.run();
        let loss = Loss::Keyspaces(vec![("one".to_owned(), 33)]);
        assert_eq!((stage.rebuild.loss(), stage.rebuild.result()), (Some(&loss), None));
        assert_eq!(stage.rebuild.take_copied(), []);
        stage.gc_before = RESERVED;
        stage.run();
        assert!(stage.rebuild.result().is_some());
        assert_eq!(stage.rebuild.loss(), Some(&loss));
    }
}
