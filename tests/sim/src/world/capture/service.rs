//! The nodes' client ports, which serve the requests of `backup::wire`.

use super::pins::Pin;
use super::process::{Peer, Promise};
use super::{CLUSTER_ID, CaptureEvent, World};
use crate::options::TICK;
use crate::world::Event;
use crate::world::agents::AgentEvent;
use backup::wire::{Description, PREFIX, Refusal, Reply, Request};
use backup::{BackupId, Round, Stage};
use cluster::{Change, Input, Proposal};
use cql_txn::{Ddl, Outcome, Schema, decode_result, schema_key};
use protocol::message::EntriesFetched;
use protocol::{Blob, ClientOutcome, ClusterVersion, Entry, Hlc, Key, NodeId, TxnKind};
use std::collections::{BTreeMap, BTreeSet};

/// Marks the number of a call among the waiters of an agent, where the others are versions of the schema.
pub(in crate::world) const CALL: u64 = 1 << 40;

pub(super) const BROKEN: &str = "the connection is broken";

/// What a node keeps in memory.
#[derive(Default)]
pub(super) struct Service {
    pub(super) pins: BTreeMap<BackupId, Pin>,
    pub(super) history: feed::History,
    assembly: backup::pieces::Assemblies,
}

/// A request that has no answer yet.
pub(super) struct Call {
    pub(super) process: u64,
    pub(super) peer: Peer,
    pub(super) deadline: u64,
    pub(super) answer: Promise<Result<Vec<u8>, String>>,
}

impl World<'_> {
    pub(super) fn peer(&mut self, node: NodeId) -> Peer {
        (node, self.node(node).incarnation)
    }

    pub(super) fn service(&mut self, node: NodeId) -> &mut Service {
        let peer = self.peer(node);
        self.capture().services.entry(peer).or_default()
    }

    pub(super) fn accept(&mut self, address: &str) -> Option<Peer> {
        let cluster = self.newest_cluster();
        let (node, _) = cluster.metadata.nodes().find(|(_, member)| member.client_addr == address)?;
        self.node(node).is_up.then(|| self.peer(node))
    }

    pub(super) fn end_call(&mut self, number: u64, result: Result<Vec<u8>, String>) {
        if let Some(Call { process, answer, .. }) = self.capture().calls.remove(&number) {
            self.send_to_process(process, Box::new(move || answer.keep(result)));
        }
    }

    /// Fails the calls that have timed out, or whose node has crashed.
    pub(super) fn end_broken_calls(&mut self) {
        let calls = self.capture().calls.iter().map(|(number, call)| (*number, call.peer, call.deadline));
        for (number, (node, incarnation), deadline) in Vec::from_iter(calls) {
            if deadline <= self.time || !self.is_alive(node, incarnation) {
                self.end_call(number, Err(BROKEN.to_owned()));
            }
        }
    }

    pub(super) fn reply(&mut self, call: u64, reply: Result<Reply, String>) {
        self.trace.say(self.time, || format!("cc call {call} is {:.300}", format!("{reply:?}")));
        let is_lost = self.is_hit(|plan| plan.call_failure_percent);
        self.end_call(call, if is_lost { Err(BROKEN.to_owned()) } else { Ok(cluster::encode(&[], &reply)) });
    }

    pub(super) fn reach_node(&mut self, call: u64, (node, incarnation): Peer, bytes: Vec<u8>) {
        if !self.is_alive(node, incarnation) || self.is_hit(|plan| plan.call_failure_percent) {
            return self.end_call(call, Err(BROKEN.to_owned()));
        }
        let Some(encoded) = bytes.strip_prefix(&PREFIX) else {
            // The commands learn of no hardened tables, and so ask for nothing else of that protocol.
            assert!(matches!(quorum::decode(&bytes), Some(quorum::message::Request::GetPolicy(_))));
            let mut reply = Vec::new();
            quorum::encode(&quorum::message::Reply::Policy(None), &mut reply);
            return self.end_call(call, Ok(reply));
        };
        let request = cluster::decode(encoded).expect("the commands send valid requests");
        if let Request::Piece(piece) = &request {
            return match self.service(node).assembly.add(piece) {
                Ok(Some(whole)) => self.reach_node(call, (node, incarnation), whole),
                Ok(None) => self.reply(call, Ok(Reply::Done)),
                Err(why) => self.reply(call, Err(why.to_owned())),
            };
        }
        if matches!(request, Request::Mark(_)) && !self.node(node).write_rows() {
            // The checkpoint waits for the journal.
            return self.capture_after(1, CaptureEvent::Request(call, (node, incarnation), bytes));
        }
        self.trace.say(self.time, || format!("cc call {call} at {node}: {:.300}", format!("{request:?}")));
        self.serve(call, node, request);
    }

    fn serve(&mut self, call: u64, node: NodeId, request: Request) {
        let reply = match request {
            Request::Describe => Ok(Reply::Described(self.describe(node))),
            Request::Version => Ok(Reply::Version(ClusterVersion::LATEST as u8)),
            Request::AllowsMissingReplicas => Ok(Reply::AllowsMissingReplicas(false)),
            Request::Pin(id) => self.pin(node, id, BTreeSet::new()),
            Request::PinWithout(id, omitted) => self.pin(node, id, omitted),
            Request::Pause(id) => self.probe_pin(node, id, Round::Pause),
            Request::Resume(id, point) => self.probe_pin(node, id, Round::Resume(point)),
            Request::Probe(id, point) => self.probe_pin(node, id, Round::Probe(point)),
            Request::ProbeWithout(id, point, ids) => self.probe_pin(node, id, Round::ProbeWithout(point, ids)),
            Request::Freeze(id, counts) => self.freeze(node, id, &counts),
            Request::Renew(id) => self.frozen(node, id).map(|_| Reply::Done),
            Request::Release(id) => self.release_pin(node, id),
            Request::Page(id, Stage::Transactional, fetch) => self.page(node, id, &fetch),
            // These runs back up no quorum rows and complete no logged batches; see `conditions::cluster` for those.
            Request::Quorum(..) | Request::Complete(..) | Request::Load(_, _, Stage::Quorum, _) => Ok(Reply::Done),
            Request::Page(..) | Request::QuorumPage(..) => Ok(Reply::Page(EntriesFetched::default())),
            Request::Load(id, placement, _, entries) => self.load(node, (id, placement), entries),
            Request::Mark(mark) => {
                self.capture().marks.insert(node, mark);
                Ok(Reply::Done)
            }
            Request::Advance(_, point) => {
                self.node(node).clock.advance_to(point);
                Ok(Reply::Done)
            }
            Request::Identity => self.identity(node),
            Request::Report(report) | Request::ReportOf(_, _, report) => {
                self.capture().promises.on_report(&report);
                Ok(Reply::Done)
            }
            Request::Install { schema, .. } => {
                let schema = Schema::decode(&schema).expect("a valid schema");
                let Proposal { keys, body } = Proposal::install(&schema, None);
                return self.write_schema(node, call, Some(schema.version), keys, body);
            }
            Request::Capture(is_on) => {
                let keys = vec![schema_key(self.host(node).published.largest_group)];
                return self.write_schema(node, call, None, keys, Ddl::capture_all(is_on));
            }
            Request::ChangesOf { groups, from, .. } => return self.read_changes(call, node, &groups, from),
            other => unreachable!("{other:?} is for large rows, hardened tables or an earlier cluster version"),
        };
        self.reply(call, reply);
    }

    /// A real node answers once the change has ended. Here the capture asks again.
    fn identity(&mut self, node: NodeId) -> Result<Reply, String> {
        if let Some(identity) = self.host(node).agent.cluster().metadata.identity {
            return Ok(Reply::Identity(identity));
        }
        let change = Change::Identify(self.describe(node).now);
        self.step_agent(node, Some(Input::Change(0, change)));
        Err("the cluster has no identity yet".to_owned())
    }

    fn describe(&mut self, node: NodeId) -> Description {
        let time = self.time;
        Description {
            node,
            cluster_id: CLUSTER_ID.map(|byte| format!("{byte:02x}")).concat(),
            cluster_name: "simulated".to_owned(),
            metadata: self.host(node).agent.cluster().metadata.encode_for_backups(ClusterVersion::FLOOR).into(),
            schema: self.host(node).published.encode().into(),
            now: Hlc(self.node(node).now(time).wall.0),
            mark: self.capture().marks.get(&node).copied(),
        }
    }

    fn load(&mut self, node: NodeId, restore: (BackupId, i64), entries: Vec<(Key, Entry)>) -> Result<Reply, String> {
        let host = self.host(node);
        backup::serve::check_load(
            host.agent.cluster(),
            &host.published,
            node,
            restore,
            Stage::Transactional,
            &entries,
        )?;
        self.capture().history.on_loaded(&entries);
        for (key, entry) in entries {
            let store = usize::from(self.options.slices().store_of(key.routing).0);
            self.node(node).stores[store].rows.rows.merge(&key, &[entry]).expect("a known format");
        }
        Ok(Reply::Done)
    }

    fn write_schema(&mut self, node: NodeId, call: u64, installed: Option<u64>, keys: Vec<Key>, body: Blob) {
        // A real coordination answers by its deadline. A simulated one may be killed without its process.
        let deadline = self.time + 2 * self.options.deadline * TICK;
        if self.is_faulty()
            && let Some(call) = self.capture().calls.get_mut(&call)
        {
            call.deadline = call.deadline.min(deadline);
        }
        self.start_for_call(node, call, installed, (TxnKind::Write, keys, body));
    }

    /// The transaction of `call` has ended. It has either `installed` a version of the schema, or run DDL.
    pub(in crate::world) fn on_call_transacted(
        &mut self,
        node: NodeId,
        call: u64,
        installed: Option<u64>,
        outcome: &ClientOutcome,
    ) {
        let ClientOutcome::Applied { result, .. } = outcome else {
            return self.reply(call, Err(format!("the transaction is {outcome:?}")));
        };
        let version = match installed {
            Some(version) if Proposal::is_installed(result) => version,
            Some(_) => return self.reply(call, Err(Refusal::SchemaChanged.to_string())),
            None => match decode_result(result).map(|result| result.outcome) {
                Ok(Outcome::Schema(_, version)) => version,
                other => unreachable!("setting the capture gives {other:?}"),
            },
        };
        let drops = match installed {
            Some(_) => cluster::AwaitedDrops(self.host(node).published.keyspaces.keys().cloned().collect()),
            None => cluster::AwaitedDrops::NONE,
        };
        let input = Input::AwaitSchema(CALL | call, version, drops);
        self.after(0, Event::Agent(node, AgentEvent::Input(Box::new(input))));
    }

    pub(in crate::world) fn on_call_agreed(&mut self, waiter: u64) {
        self.reply(waiter & !CALL, Ok(Reply::Done));
    }
}
