//! An in-memory backend with one replica, which executes each transaction synchronously.

use cql_server::{
    Accord, Answer, Answered, Backend, Caller, Listed, NewTxn, NodeClaims, NodeInfo, Peers, Reason, Relay, SchemaState,
    Security, TxnOutcome,
};
use cql_txn::roles::{Catalog, roles_key};
use cql_txn::{CqlSemantics, Schema, schema_key};
use protocol::message::{KeysListed, ListKeys};
use protocol::{ClusterVersion, Epoch, Hlc, Key, MemoryPartition, NodeId, SOLE_ENTRY, Semantics, TxnId, TxnShape};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

pub(crate) const NODE: NodeId = NodeId(1);
const GROUP: u8 = 1;

type Held = (NewTxn, Answered);

pub(crate) struct OneNode {
    rows: RefCell<BTreeMap<Key, MemoryPartition>>,
    schema: RefCell<Arc<Schema>>,
    clock: Cell<u64>,
    port: Cell<u16>,
    /// While set, transactions wait in `held`.
    holds: Cell<bool>,
    held: RefCell<VecDeque<Held>>,
    /// While set, the node refuses every transaction.
    is_full: Cell<bool>,
    /// Whether schema agreement is reported immediately, or never.
    agrees: Cell<bool>,
    security: Security,
    pub(crate) version: Cell<ClusterVersion>,
    pub(crate) schema_state: Cell<SchemaState>,
}

impl Default for OneNode {
    fn default() -> Self {
        Self {
            rows: RefCell::default(),
            schema: RefCell::new(Arc::new(Schema::new(GROUP))),
            clock: Cell::new(1),
            port: Cell::new(0),
            holds: Cell::new(false),
            held: RefCell::default(),
            is_full: Cell::new(false),
            agrees: Cell::new(true),
            security: Security::default(),
            version: Cell::new(ClusterVersion::LATEST),
            schema_state: Cell::new(SchemaState::Current),
        }
    }
}

#[allow(dead_code, reason = "each test program uses a part of it")]
impl OneNode {
    pub(crate) fn secured(security: Security) -> Self {
        Self { security, ..Self::default() }
    }

    pub(crate) fn set_port(&self, port: u16) {
        self.port.set(port);
    }

    pub(crate) fn set_agrees(&self, agrees: bool) {
        self.agrees.set(agrees);
    }

    pub(crate) fn hold(&self) {
        self.holds.set(true);
    }

    pub(crate) fn set_full(&self, is_full: bool) {
        self.is_full.set(is_full);
    }

    pub(crate) fn held(&self) -> usize {
        self.held.borrow().len()
    }

    pub(crate) fn held_txns(&self) -> Vec<NewTxn> {
        self.held.borrow().iter().map(|(txn, _)| txn.clone()).collect()
    }

    /// Executes the held transactions in order.
    pub(crate) fn release(&self) {
        self.holds.set(false);
        while let Some((txn, answer)) = self.next_held() {
            answer(self.run(&txn), None);
        }
    }

    /// Executes the held transaction at this position, and goes on holding the others.
    pub(crate) fn release_one(&self, position: usize) {
        let (txn, answer) = self.held.borrow_mut().remove(position).expect("a held transaction");
        answer(self.run(&txn), None);
    }

    /// Completes each held transaction with the outcome from `make`.
    pub(crate) fn release_with(&self, make: impl Fn(TxnId) -> Answer) {
        self.holds.set(false);
        while let Some((txn, answer)) = self.next_held() {
            answer(make(self.next_id(&txn)), None);
        }
    }

    pub(crate) fn drop_held(&self) {
        self.holds.set(false);
        let held = std::mem::take(&mut *self.held.borrow_mut());
        drop(held);
    }

    /// Simulates a node that has missed every DDL statement.
    pub(crate) fn forget_schema(&self) {
        *self.schema.borrow_mut() = Arc::new(Schema::new(GROUP));
    }

    fn recall_schema(&self) {
        if let Some(stored) = self.rows.borrow().get(&schema_key(GROUP)).map(|stored| &stored.0[SOLE_ENTRY]) {
            *self.schema.borrow_mut() = Arc::new(Schema::decode(stored).expect("a schema"));
        }
    }

    fn next_held(&self) -> Option<Held> {
        self.held.borrow_mut().pop_front()
    }

    fn next_id(&self, txn: &NewTxn) -> TxnId {
        self.clock.set(self.clock.get() + 1);
        let shape = TxnShape { kind: txn.kind, ..TxnShape::default() };
        TxnId::new(Epoch(1), Hlc(self.clock.get()), NODE, shape)
    }

    fn run(&self, txn: &NewTxn) -> Answer {
        let txn_id = self.next_id(txn);
        let at = txn_id.as_timestamp();
        let semantics = CqlSemantics;
        let mut rows = self.rows.borrow_mut();
        let empty = MemoryPartition::default();
        let read = |key: &Key| semantics.read(&txn.body, key, &mut rows.get(key).unwrap_or(&empty), at);
        let data: Vec<_> = txn.keys.iter().map(|key| (key.clone(), read(key).into())).collect();
        let execution = semantics.execute(&txn.body, txn_id, at, &data);
        for (key, write) in &execution.writes {
            rows.entry(key.clone()).or_default().apply(&semantics, key.table, at, write).expect("a known format");
        }
        if let (Some(access), Some(stored)) =
            (&self.security.access, rows.get(&roles_key(GROUP)).map(|stored| &stored.0[SOLE_ENTRY]))
        {
            access.install(Catalog::decode(stored).expect("roles"));
        }
        drop(rows);
        self.recall_schema();
        Answer::Applied { result: execution.result, txn_id, path: "fast", waits: protocol::Waits::default() }
    }
}

impl Backend for OneNode {
    fn schema(&self) -> Arc<Schema> {
        Arc::clone(&self.schema.borrow())
    }

    fn schema_state(&self) -> SchemaState {
        self.schema_state.get()
    }

    fn security(&self) -> Security {
        self.security.clone()
    }

    fn cluster_version(&self) -> ClusterVersion {
        self.version.get()
    }

    fn submit(&self, txn: NewTxn, answer: Answered) {
        if self.holds.get() {
            self.held.borrow_mut().push_back((txn, answer));
        } else {
            answer(self.run(&txn), None);
        }
    }

    fn refresh_schema(&self, renewed: Box<dyn FnOnce(bool)>) {
        self.recall_schema();
        renewed(true);
    }

    fn nodes(&self) -> Vec<NodeInfo> {
        vec![NodeInfo {
            id: NODE,
            address: IpAddr::V4(Ipv4Addr::LOCALHOST),
            port: self.port.get(),
            peer_port: 7000,
            tokens: vec![0],
            is_up: true,
            schema_version: self.schema().version,
            data_centre: "dc1".into(),
            rack: "r1".into(),
        }]
    }

    fn local_node(&self) -> NodeId {
        NODE
    }

    fn cluster_name(&self) -> String {
        "one".into()
    }

    fn accord(&self) -> Option<&dyn Accord> {
        Some(self)
    }

    fn relay(&self) -> Option<&dyn Relay> {
        Some(self)
    }

    fn peers(&self) -> &dyn Peers {
        self
    }
}

impl Accord for OneNode {
    fn refuses_all(&self) -> Option<(Reason, String)> {
        self.is_full.get().then(|| (Reason::Overloaded, "full".to_owned()))
    }

    fn list_keys(&self, list: ListKeys, _: Option<protocol::Blob>, answer: Box<dyn FnOnce(Listed)>) {
        let rows = self.rows.borrow();
        let most = list.most as usize;
        let keys: Vec<Key> = rows.keys().filter(|key| list.takes(key)).take(most + 1).cloned().collect();
        let is_all = keys.len() <= most;
        answer(Ok(KeysListed { keys: keys.into_iter().take(most).collect(), is_all }.into()));
    }

    fn is_congested(&self) -> bool {
        false
    }

    fn claims(&self) -> Option<NodeClaims> {
        None
    }

    fn lookup_outcome(&self, _: TxnId, answer: Box<dyn FnOnce(TxnOutcome)>) {
        answer(TxnOutcome::Unknown);
    }
}

impl Relay for OneNode {
    fn relay(&self, request: Vec<u8>, _: Caller, answer: Box<dyn FnOnce(Vec<u8>)>) {
        answer(request);
    }

    fn proves_key(&self, reply: &[u8]) -> bool {
        reply.starts_with(b"valid")
    }
}

impl Peers for OneNode {
    fn when_schema_agreed(&self, _version: u64, _: Option<String>, agreed: Box<dyn FnOnce()>) {
        if self.agrees.get() {
            agreed();
        }
    }
}
