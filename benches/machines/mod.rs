//! The state machines of a node, and the SimpleBank statements, for the benchmarks without I/O.

use command_store::{BacklogLimits, CommandStore, FanIn, ProgressConfig, Slices, StoreConfig};
use coordinator::{Coordinator, CoordinatorConfig};
use cql_txn::{Action, CqlSemantics, Schema, Value, apply_ddl, parse, prepare};
use protocol::message::PERIOD;
use protocol::*;
use row_store::{Rows, RowsConfig};
use std::sync::Arc;

pub(crate) const STORES: u16 = 2;

pub(crate) struct Node {
    pub(crate) clock: NodeClock,
    pub(crate) stores: Vec<(CommandStore<NoHooks>, Rows)>,
    pub(crate) coordinator: Coordinator<NoHooks>,
    pub(crate) fan_in: FanIn,
}

impl Node {
    pub(crate) fn new(config: CoordinatorConfig, reorder_window: Micros) -> Self {
        let (id, topology) = (config.node, Arc::clone(&config.topology));
        let semantics: Arc<dyn Semantics> = Arc::new(CqlSemantics);
        let store = |store| {
            let config = StoreConfig {
                node: id,
                store: StoreId(store),
                slices: Slices::new(STORES),
                topology: Arc::clone(&topology),
                pre_accept_timeout: Micros::from_secs(10),
                max_clock_skew: Micros::from_secs(10),
                reorder_window,
                elide: true,
                backlog: BacklogLimits::default(),
                evict: true,
                progress: ProgressConfig::default(),
                period: PERIOD,
            };
            let (format, tokens) = (Arc::new(CqlSemantics), config.slices.tokens_of(StoreId(store)));
            let rows =
                Rows::new(RowsConfig { format, semantics: Arc::clone(&semantics), tokens, cache_bytes: usize::MAX });
            (CommandStore::new(config, Arc::clone(&semantics), NoHooks), rows)
        };
        let clock = NodeClock::new(id, Epoch(1), Hlc(0));
        clock.reserved(Hlc(u64::MAX >> 2));

        Self {
            clock,
            stores: (0..STORES).map(store).collect(),
            coordinator: Coordinator::new(config, Arc::clone(&semantics), NoHooks),
            fan_in: FanIn::new(Slices::new(STORES)),
        }
    }
}

pub(crate) fn schema() -> Schema {
    let statements = [
        "CREATE KEYSPACE bank WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3}",
        "CREATE TABLE bank.accounts (id bigint, kind text, balance bigint, PRIMARY KEY (id, kind)) \
         WITH transactional_mode = 'full'",
    ];
    statements.iter().fold(Schema::new(3), |schema, text| {
        let prepared = prepare(&parse(text).expect("parses"), &schema, None).expect("prepares");
        let Action::Ddl(ddl) = prepared.action() else { panic!("DDL") };
        apply_ddl(&schema, ddl).expect("applies").0
    })
}

pub(crate) fn bind(schema: &Schema, text: &str, ids: &[i64]) -> cql_txn::Bound {
    let prepared = prepare(&parse(text).expect("parses"), schema, Some("bank")).expect("prepares");
    let bytes: Vec<[u8; 8]> = ids.iter().map(|id| id.to_be_bytes()).collect();
    let values: Vec<Value<'_>> = bytes.iter().map(|id| Value::Bytes(id)).collect();
    prepared.bind(&values, schema).expect("binds")
}

pub(crate) const TRANSFER: &str = "BEGIN TRANSACTION UPDATE accounts SET balance -= 1 WHERE id=? AND kind='CHECKING'; \
                        UPDATE accounts SET balance += 1 WHERE id=? AND kind='SAVINGS'; COMMIT TRANSACTION";
pub(crate) const PAYMENT: &str = "BEGIN TRANSACTION UPDATE accounts SET balance -= 1 WHERE id=? AND kind='CHECKING'; \
                       UPDATE accounts SET balance += 1 WHERE id=? AND kind='CHECKING'; COMMIT TRANSACTION";
pub(crate) const INSERT: &str = "BEGIN BATCH INSERT INTO accounts (id, kind, balance) VALUES (?, 'CHECKING', 1000) \
     INSERT INTO accounts (id, kind, balance) VALUES (?, 'SAVINGS', 1000) APPLY BATCH";

/// A ring of `count` evenly spaced nodes.
pub(crate) fn ring(count: usize) -> Arc<Topology> {
    let ring = Vec::from_iter((1..).map(NodeId).zip(Topology::even_tokens(count)));
    Arc::new(Topology::ring(Epoch(1), &ring).expect("a ring"))
}
