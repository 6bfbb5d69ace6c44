//! One node's part in quorum and hardened tables: coordinator, proxy, replica, hints and repair.

pub(crate) mod batch_log;
mod batches;
mod checking;
mod context;
mod coordinator;
mod fence;
mod handover;
mod hints;
mod interface;
mod levels;
mod older_batches;
mod pages;
mod peer_times;
mod policy;
mod purging;
mod quorums;
mod range;
mod read;
mod read_memory;
mod refill;
mod repair;
mod replica;
mod shared_proxy;
mod shared_replica;
mod signing;
mod slices;
mod sources;
mod write;

pub use checking::{Checked, Checking};
pub use interface::{
    Config, Counts, Culprit, Done, Effect, Evidence, Failure, Input, Interceptor, NodeKeys, Outcome, Submission,
};
pub use range::RangeRequest;
pub use signing::{Outgoing, Signing};
pub use slices::{Internal, Slices};

use context::Context;
use coordinator::Coordinator;
use cql_txn::Storage;
use hardened_server::{Backlog, Sealed};
use policy::Sender;
use protocol::{Micros, NodeId, Now, invariant};
use quorum_protocol::codec::encoded;
use quorum_protocol::hardened::{Policy, Roots};
use quorum_protocol::message::{MALFORMED, Message, Reply, Request};
use repair::Repair;
use replica::Replica;
use shared_replica::SharedReplica;
use std::sync::Arc;

/// The interval of background work: gossip of the policy, hints and repair.
const PERIOD: Micros = Micros::from_secs(1);

/// The state machine. It trusts no message about a hardened table, and nothing about those depends on Accord.
pub struct Node {
    context: Context,
    coordinator: Coordinator,
    replica: Replica,
    shared: SharedReplica,
    repair: Repair,
    gossip: policy::Gossip,
    periodic_at: Micros,
}

impl Node {
    /// Starts with the signed policy that the host has stored, if any. Fails if that is not valid.
    ///
    /// The machine serves the whole ring, and makes and verifies all signatures within its steps.
    pub fn new(config: Config, stored: Option<&[u8]>) -> Result<Self, &'static str> {
        let repair = Repair::new(config.repair_period);
        let mut context = Context::new(config);
        if let Some(signed) = stored {
            let policy = context.open_policy(signed)?;
            context.set_policy(Arc::new(policy));
        }
        context.review();
        Ok(Self {
            context,
            coordinator: Coordinator::default(),
            replica: Replica::default(),
            shared: SharedReplica::default(),
            repair,
            gossip: policy::Gossip::default(),
            periodic_at: Micros(0),
        })
    }

    /// Changes [`Config::stream_rate`].
    pub fn set_stream_rate(&mut self, rate: u64) {
        self.context.config.stream_rate = rate;
    }

    /// Divides a machine that has taken no step into one for each slice. Their host must perform [`Effect::Sign`],
    /// [`Effect::Check`] and [`Effect::Pass`], route inputs by [`Slices::distribute`], and keep a [`Backlog`] in front of its
    /// rows.
    pub fn split(mut self, slices: Slices, roots: Option<Arc<dyn Roots>>) -> Vec<Self> {
        self.context.slices = slices;
        self.context.offloads = true;
        self.context.crypto.share_roots(roots);
        let first = &self.context;
        let other = |slice| {
            let mut context = Context::new(first.config.clone());
            context.slices = slices;
            context.slice = slice;
            context.offloads = true;
            context.crypto = first.crypto.detached();
            context.policy.clone_from(&first.policy);
            context.handover.clone_from(&first.handover);
            context.refills.clone_from(&first.refills);
            Self {
                context,
                coordinator: Coordinator::default(),
                replica: Replica::default(),
                shared: SharedReplica::default(),
                repair: Repair::new(Micros(0)),
                gossip: policy::Gossip::default(),
                periodic_at: Micros(0),
            }
        };
        let others = Vec::from_iter((1..slices.count()).map(other));
        std::iter::once(self).chain(others).collect()
    }

    /// Takes the keys that replace the node's. The old ones stay in use for as long as the policy names them.
    pub fn add_secrets(&mut self, secrets: auth::NodeSecrets) {
        self.context.next_secrets = Some(secrets);
        self.context.follow_own_keys();
    }

    /// The keys with which the node signs for hardened tables.
    pub fn secrets(&self) -> Option<&auth::NodeSecrets> {
        self.context.config.keys.as_ref().map(|keys| &keys.secrets)
    }

    /// An empty backlog for a store of this node.
    pub fn backlog<T>(&self) -> Backlog<T> {
        Backlog::new(self.context.crypto.detached())
    }

    /// Present if the signatures in the [`Effect::Write`] with this ticket are yet to be verified.
    pub fn sealed(&self, ticket: u64) -> Option<Sealed> {
        self.replica.sealed(ticket)
    }

    /// Gives this slice's small reads `bytes` for their answers, and its large reads as many. With `None`, reads reserve nothing.
    pub fn set_read_memory(&mut self, bytes: Option<usize>) {
        self.coordinator.memory.capacity = bytes;
    }

    /// The limit for [`crate::Format::query_body`] of the [`Effect::Read`] with this ticket.
    pub fn read_limit(&self, ticket: u64) -> Option<u32> {
        self.replica.limit(ticket).or_else(|| self.shared.limit(ticket))
    }

    /// Turns on a deliberate bug.
    pub fn set_mutant(&mut self, mutant: Option<quorum_protocol::hardened::Mutant>) {
        self.context.crypto.set_mutant(mutant);
    }

    /// The current policy.
    pub fn policy(&self) -> Option<&Arc<Policy>> {
        self.context.policy.as_ref()
    }

    /// The counters since the start.
    pub fn counts(&self) -> Counts {
        let Context { counts, crypto, .. } = &self.context;
        Counts {
            signatures: counts.signatures + crypto.signatures,
            verifications: counts.verifications + crypto.verifications,
            batches_held: self.context.batch_log.len() as u64,
            batches_stalled: self.context.batch_log.stalled() as u64,
            ..counts.clone()
        }
    }

    /// The move for which this node has the rows of all quorum tables, and the version of the schema that lists them.
    pub fn streamed(&self) -> Option<(protocol::Epoch, u64)> {
        Some((protocol::Epoch(self.context.received(false)?), self.context.schema.as_ref()?.version))
    }

    /// Why the node is not ready, while it may lack rows that it has acknowledged.
    pub fn refill_wait(&self) -> Option<&str> {
        self.context.refill_wait.as_deref()
    }

    /// What this node's part in a move waits for.
    pub fn move_wait(&self) -> Option<&str> {
        self.context.move_wait.as_deref()
    }

    /// The pages that the node has merged for moves and refills since its start.
    pub fn merged_pages(&self) -> u64 {
        self.context.merges.pages
    }

    /// Whether requests are in flight. [`Input::Tick`] is then due every 10 ms, and otherwise every second.
    pub fn is_busy(&self) -> bool {
        self.coordinator.is_busy() || self.repair.is_busy()
    }

    /// The state of the running or the last repair.
    pub fn repair_progress(&self) -> quorum_protocol::message::RepairProgress {
        self.repair.progress()
    }

    /// Handles one input, and appends its effects. The host must perform them in order.
    pub fn step(&mut self, now: Now, input: Input, out: &mut Vec<Effect>) {
        invariant!(self.context.local.is_empty(), "a node handles its messages to itself in the step that sends them");
        self.context.now = now;
        out.append(&mut self.context.out);
        let start = out.len();
        std::mem::swap(out, &mut self.context.out);
        self.take(input);
        self.coordinator.advance_batches(&mut self.context);
        self.coordinator.start_waiting_reads(&mut self.context);
        while let Some(message) = self.context.local.pop_front() {
            self.receive_own(message);
            self.coordinator.start_waiting_reads(&mut self.context);
            self.coordinator.advance_batches(&mut self.context);
        }
        self.share_view(start);
        std::mem::swap(out, &mut self.context.out);
    }

    fn take(&mut self, input: Input) {
        let Self { context, coordinator, replica, repair, .. } = self;
        let changes_view = match input {
            Input::Message(_, Message::Epoch(_) | Message::Policy(_)) => context.refills.is_unconfirmed(true),
            Input::Message(..) | Input::Submit(..) | Input::Done(..) | Input::Hints(..) | Input::Tick => false,
            Input::Forged(_) | Input::Signed(_) | Input::Checked(_) | Input::Internal(_) => false,
            _ => context.is_first(),
        };
        if matches!(input, Input::Topology(..)) {
            context.fence_frozen_ranges();
        }
        match input {
            Input::Message(from, message) => {
                // A refill relies on this: no reply counts after its deadline, even if the process was paused.
                coordinator.expire(context);
                self.receive(from, message);
            }
            Input::Submit(ticket, Submission::Relay { request, is_operator, connection }) => {
                self.relay(ticket, quorum_protocol::decode(&request), is_operator, Sender::Connection(connection))
            }
            Input::Submit(ticket, submission) => coordinator.submit(context, ticket, submission),
            Input::Done(ticket, done) if repair.waits_for(ticket) => repair.on_done(context, ticket, done),
            Input::Done(ticket, done) if self.shared.waits_for(ticket) => self.shared.on_done(context, ticket, done),
            Input::Done(ticket, done) if replica.pages.waits_for(ticket) => {
                replica.pages.on_done(context, ticket, done)
            }
            Input::Done(ticket, done) if coordinator.batches.waits_for(ticket) => {
                coordinator.on_batch_done(context, ticket, done)
            }
            Input::Done(ticket, done) => replica.on_done(context, ticket, done),
            Input::Forged(forgery) => replica.on_forged(context, &forgery),
            Input::Signed(outgoing) => replica.on_signed(context, outgoing),
            Input::Checked(checked) => {
                coordinator.expire(context);
                coordinator.on_checked(context, checked);
            }
            Input::Internal(internal) => self.on_internal(internal),
            Input::Topology(topology, _) if !context.is_first() => context.config.topology = topology,
            Input::Live(live) if !context.is_first() => context.live = live,
            Input::Hints(to, hints) => coordinator.deliver_hints(context, to, hints),
            Input::Schema(schema) => {
                context.set_schema(schema);
                self.review_older_batches();
            }
            Input::SchemaConfirmed => {
                context.purging.is_schema_confirmed = true;
                context.confirm_tables(false);
            }
            // Several workers report it, and it never falls.
            Input::Version(version) => context.version = context.version.max(Some(version)),
            Input::Topology(topology, moving) => context.set_topology(topology, moving),
            Input::Live(live) => {
                let connected = live.without(&context.live);
                if !context.live.without(&live).is_empty() {
                    context.purging.on_link_broken();
                }
                context.live = live;
                context.merges.on_connected(&connected);
                policy::announce(context, connected);
            }
            Input::Distances(distances) => context.distances = distances,
            Input::Suspects(suspects) => context.suspects = suspects,
            Input::Abandoned(abandoned) => context.abandoned = abandoned,
            Input::Tick => self.tick(),
            Input::DataCentres(data_centres) => context.data_centres = data_centres,
            Input::ReplayBatchLog => {
                coordinator.batches.recover();
                self.review_older_batches();
            }
        }
        if changes_view {
            self.context.has_new_view = true;
            self.repair.review(&mut self.context);
        }
    }

    fn tick(&mut self) {
        let Self { context, coordinator, repair, gossip, .. } = self;
        coordinator.tick(context);
        repair.resume(context);
        if context.now.mono < self.periodic_at {
            return;
        }
        self.periodic_at = context.now.mono + PERIOD;
        if context.is_first() {
            coordinator.hints.load(context);
            if context.schema.is_some() {
                context.review_purging(repair);
            }
            repair.tick(context);
            gossip.tick(context);
            policy::announce(context, context.live.clone());
        }
        self.review_older_batches();
    }

    fn receive(&mut self, from: NodeId, message: Message) {
        let Self { context, coordinator, replica, repair, gossip, .. } = self;
        match message {
            Message::Write { id, write } => replica.write(context, (from, id), write),
            Message::Read { id, read, form } => replica.read(context, (from, id), read, form, None),
            Message::ReadWithin { id, read, form, limit } => replica.read(context, (from, id), read, form, Some(limit)),
            Message::Withheld { id, bytes } => coordinator.on_withheld(context, (from, id), bytes),
            Message::SharedRead { id, read, form } => self.shared.read(context, (from, id), read, form),
            Message::List { id, list, .. } => replica.list(context, (from, id), list),
            Message::ReadRange { id, read } => replica.read_range(context, (from, id), read),
            Message::RangeRead { id, found } => coordinator.on_range_read(context, (from, id), found),
            Message::Compare { id, interval, leaves, ranges } => {
                repair.serve(context, (from, id), interval, leaves, ranges)
            }
            Message::Response { id, response } if response.statement.node == from => {
                coordinator.on_response(context, id, response);
            }
            Message::Response { .. } => {
                context.accuse(Culprit::Node(from), "answered in the name of another node", &[])
            }
            Message::Listed { id, keys } => coordinator.on_listed(context, (from, id), keys),
            Message::Compared { id, to, root, entries, source } => {
                if repair.takes_page(context, (from, id), source) {
                    repair.on_compared(context, (from, id), to, root, entries);
                }
            }
            Message::Epoch(epoch) => gossip.on_epoch(context, from, epoch),
            Message::Policy(signed) => gossip.on_policy(context, Sender::Peer(from), &signed),
            Message::CaughtUp { own, floor } => context.on_caught_up(from, Micros(own), Micros(floor)),
            Message::BatchesEnded(version) => _ = context.older_batches.of_members.insert(from, version),
            Message::FetchPage { id, request } => replica.pages.serve(context, (from, id), request),
            Message::Page { id, page } => coordinator.pages.on_page(context, (from, id), page),
            Message::Dropped { id, cause } => {
                repair.on_dropped(context, (from, id), cause);
                coordinator.on_dropped(context, (from, id), cause);
            }
        }
        for (node, interval) in std::mem::take(&mut context.to_challenge) {
            if context.is_first() {
                repair.challenge(context, node, interval);
            } else {
                context.pass_to_first(slices::Content::Challenge(node, interval));
            }
        }
    }

    /// Serves a request from the client port.
    fn relay(&mut self, ticket: u64, request: Option<Request>, is_operator: bool, from: Sender) {
        let Self { context, coordinator, replica, repair, gossip, .. } = self;
        let signed = |context: &Context, above| {
            context.policy.as_ref().filter(|of| of.epoch() > above).map(|of| of.signed().clone())
        };
        let reply = match request {
            Some(Request::Write { write, needed, avoid })
                if write.auth.is_some() && Storage::is_hardened(write.key.table) =>
            {
                return coordinator.relay_write(context, ticket, write, needed.into(), avoid);
            }
            Some(Request::Read { read, is_full, avoid })
                if read.auth.is_some() && Storage::is_hardened(read.key.table) =>
            {
                return coordinator.relay_read(context, ticket, read, is_full, avoid);
            }
            Some(Request::SharedRead { read, avoid }) => {
                return coordinator.relay_shared(context, ticket, read, &avoid);
            }
            Some(Request::Received) => Reply::Received(context.received(true).unwrap_or(0)),
            Some(Request::GetPolicy(above)) => Reply::Policy(signed(context, above)),
            Some(Request::PutPolicy(_)) if context.config.keys.is_none() => Reply::Refused(context::NO_KEYS.to_owned()),
            Some(Request::PutPolicy(policy)) => {
                gossip.on_policy(context, from, &policy);
                Reply::Policy(signed(context, 0))
            }
            Some(Request::Attest { nonce, above, offered }) => {
                if let Some(policy) = offered {
                    gossip.on_policy(context, from, &policy);
                }
                gossip.attest(context, from, &nonce, signed(context, above))
            }
            Some(Request::List { list, nonce, auth }) => {
                return replica.list_signed(context, ticket, list, &nonce, &auth);
            }
            Some(Request::Order(order)) => match gossip.check_order(context, from, &order) {
                Ok(()) => return self.relay(ticket, quorum_protocol::decode(&order.request), true, from),
                Err(why) => Reply::Refused(why.to_owned()),
            },
            Some(Request::Repair(_) | Request::RepairProgress) if !is_operator => {
                Reply::Refused("only a superuser may run a repair".to_owned())
            }
            Some(Request::Repair(scopes)) => repair.begin(context, &scopes).map_or_else(Reply::Refused, Reply::Repair),
            Some(Request::RepairProgress) => Reply::Repair(repair.progress()),
            _ => Reply::Refused(MALFORMED.to_owned()),
        };
        context.out.push(Effect::Answer(ticket, Outcome::Relayed(encoded(&reply))));
    }
}
