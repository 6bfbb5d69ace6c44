//! The keys, policy and schema of a simulated cluster.

use crate::checker::Rng;
use auth::rand_core::{TryCryptoRng, TryRng};
use auth::{AdminSecret, ClientKey, ClusterId, NodeSecrets};
use cql_txn::{Action, Schema};
use protocol::{Epoch, Micros, NodeId, Topology};
use quorum::hardened::{Draft, Member, Mutant, Options, Policy, Trust, Verifier};
use quorum::{Config, NodeKeys};
use std::convert::Infallible;
use std::sync::{Arc, LazyLock};

pub(super) const CLUSTER: ClusterId = ClusterId([7; 16]);

/// The clients have the ids from 1 to this one, which may lie.
pub(super) const LYING_CLIENT: u32 = 4;

/// How far a timestamp may be ahead. It is short, so that a write at the limit hides later ones only briefly.
pub(super) const SKEW_MS: u32 = 50;

/// How long a coordinator waits for replicas.
pub(crate) const TIMEOUT: Micros = Micros::from_millis(200);

/// The columns of the tables on which this part's clients work.
pub(crate) const COLUMNS: &str =
    "(p int, c int, a bigint, b bigint, m map<int, bigint>, s bigint STATIC, PRIMARY KEY (p, c))";

/// A predictable source of keys. Its keys protect nothing.
struct KeyRng(Rng);

impl TryRng for KeyRng {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        Ok(self.0.next_u64() as u32)
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        Ok(self.0.next_u64())
    }

    fn try_fill_bytes(&mut self, out: &mut [u8]) -> Result<(), Infallible> {
        out.fill_with(|| self.0.next_u64() as u8);
        Ok(())
    }
}

impl TryCryptoRng for KeyRng {}

pub(super) struct Keys {
    pub(super) admin: AdminSecret,
    /// A key that the cluster does not trust.
    pub(super) impostor: AdminSecret,
    pub(super) nodes: [NodeSecrets; crate::reshape::NODES_MAX + 1],
    clients: [NodeSecrets; LYING_CLIENT as usize],
}

/// All runs share their keys, which take long to generate.
pub(super) static KEYS: LazyLock<Keys> = LazyLock::new(|| {
    let rng = &mut KeyRng(Rng::from_seed(0));
    Keys {
        admin: AdminSecret::generate(rng),
        impostor: AdminSecret::generate(rng),
        nodes: std::array::from_fn(|_| NodeSecrets::generate(rng)),
        clients: std::array::from_fn(|_| NodeSecrets::generate(rng)),
    }
});

/// A cluster with the hardened tables `h.t` and `h.other`, and the quorum table `q.t`. Its nodes count from zero.
pub struct Setup {
    /// The first policy.
    pub policy: Arc<Policy>,
    /// The schema that Accord stores.
    pub schema: Arc<Schema>,
    /// The first placement of the quorum table.
    pub topology: Arc<Topology>,
}

impl Setup {
    /// A cluster of up to eight `nodes`, whose hardened tables have these options.
    pub fn new(nodes: usize, replicas: usize, options: Options) -> Self {
        Self::counting_from(0, nodes, replicas, options)
    }

    /// Like [`Self::new`], but the nodes count from `first`.
    pub(super) fn counting_from(first: u32, nodes: usize, replicas: usize, options: Options) -> Self {
        let ring: Vec<_> = (first..).map(NodeId).zip(Topology::even_tokens(nodes)).collect();
        let members = ring.iter().map(|&(id, token)| {
            let keys = Self::node_secrets(id).public_keys().encode().into();
            (id, Member { token, address: String::new(), keys, until: u64::MAX })
        });
        let keyspace = |name| {
            let replication = format!("{{'class': 'SimpleStrategy', 'replication_factor': {replicas}}}");
            format!("CREATE KEYSPACE {name} WITH replication = {replication}")
        };
        let options = Options { skew_ms: SKEW_MS, ..options };
        let table =
            |name| format!("CREATE TABLE h.{name} {COLUMNS} WITH hardened = true AND hardened_options = {options}");
        let mut draft = Draft::new(CLUSTER, members.collect());
        for text in &[keyspace("h"), table("t"), table("other")] {
            draft.ddl(text).expect(text);
        }
        for (id, secrets) in (1..).zip(&KEYS.clients) {
            let name = format!("client{id}");
            draft.add_client(&name, &secrets.public_keys()).expect("a new name");
            draft.grant(&name, "h", true, (Micros(0), Micros(u64::MAX))).expect("a known client");
        }
        let plain = [keyspace("q"), format!("CREATE TABLE q.t {COLUMNS} WITH transactional_mode = 'off'")];
        Self {
            policy: Arc::new(draft.sign(&KEYS.admin).expect("a small policy")),
            schema: Arc::new(plain.iter().fold(Schema::new(nodes as u8), |schema, text| after_ddl(&schema, text))),
            topology: Arc::new(Topology::ring(Epoch(1), &ring).expect("distinct tokens")),
        }
    }

    /// Applies a DDL statement to the schema that Accord stores.
    pub fn alter(&mut self, text: &str) {
        self.schema = Arc::new(after_ddl(&self.schema, text));
    }

    /// The settings of a node, with hints and without scheduled repairs.
    pub fn config(&self, id: NodeId) -> Config {
        let secrets = KEYS.nodes[id.0 as usize].clone();
        Config {
            id,
            topology: Arc::clone(&self.topology),
            keys: Some(NodeKeys { cluster: CLUSTER, admin: KEYS.admin.public(), secrets }),
            timeout: TIMEOUT,
            hint_window: Micros::from_secs(3600),
            repair_period: Micros(0),
            stream_rate: 1 << 20,
            first_id: 0,
            is_incomplete: [false; 2],
        }
    }

    /// The administrator's key.
    pub fn admin() -> &'static AdminSecret {
        &KEYS.admin
    }

    /// The keys of a node.
    pub fn node_secrets(node: NodeId) -> &'static NodeSecrets {
        &KEYS.nodes[node.0 as usize]
    }

    /// What the administrator and the clients rely on.
    pub fn trust(mutant: Option<Mutant>) -> Trust {
        Trust { cluster: CLUSTER, admin: KEYS.admin.public(), mutant }
    }

    /// The client with an id from 1 to 4.
    pub fn verifier(&self, id: u32) -> Verifier {
        let secrets = KEYS.clients[id as usize - 1].clone();
        let key = ClientKey { cluster: CLUSTER, id, admin: KEYS.admin.public(), secrets };
        Verifier::new(&key, Arc::clone(&self.policy)).expect("the policy has every client")
    }
}

pub(crate) fn after_ddl(schema: &Schema, text: &str) -> Schema {
    let prepared = cql_txn::prepare(&cql_txn::parse(text).expect(text), schema, None).expect(text);
    let Action::Ddl(ddl) = prepared.action() else { panic!("{text} is not DDL") };
    cql_txn::apply_ddl(schema, ddl).expect(text).0
}
