//! The requests of the client port, and the state machine that serves one.

use crate::open::Open;
use crate::poll::{Poll, retry_pause};
use crate::read::Read;
use crate::{Error, Point};
use feed::Env;
use protocol::message::{
    RangeRead, Reply, SnapshotId, SnapshotOrigin, SnapshotReply, SnapshotScope, SnapshotStep, SnapshotTerms,
};
use protocol::{Blob, Bytes, GroupSet, Hlc, Hooks, Key, Micros, NodeId, NodeSet, TableId};
use std::collections::{BTreeMap, BTreeSet};

/// The time after which an operation fails.
const TIMEOUT: Micros = Micros::from_secs(5);

/// A node renews a snapshot that it reads at most this often.
const RENEWAL_PERIOD: Micros = Micros::from_millis(250);

/// The most snapshots whose renewal a node remembers. It renews others with every read.
const RENEWALS_MAX: usize = 1024;

/// What the client port asks.
#[derive(Clone, Debug)]
pub enum Request {
    /// Open a snapshot of as many of these replication groups as possible. Release it after an error too.
    ///
    /// Only a snapshot with an origin can use [`Self::Resume`] and [`Self::Finish`].
    Open(SnapshotId, SnapshotTerms, Option<SnapshotOrigin>, BTreeSet<u8>),
    /// Open a [statement snapshot](SnapshotId::of_statements) of a table in this group. It needs cluster version 7.
    OpenTable(SnapshotId, TableId, u8),
    /// Tell the replicas that the client has come back with the token, in a request with this timestamp.
    Resume(SnapshotId, Option<i64>),
    /// Tell the replicas that the last page is read. They retain the snapshot, because the client may ask for it again.
    Finish(SnapshotId),
    /// Run a body on some partitions.
    Read(Point, SnapshotScope, Blob),
    /// End a snapshot for its client.
    Release(SnapshotId),
    /// End the snapshot with this number. With a role, only if that role has opened it.
    Cancel(u64, Option<String>),
}

/// The result of a [`Request`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Response {
    /// The time of the new snapshot, and the groups that it covers.
    Opened(Hlc, GroupSet),
    /// The data of each of [`SnapshotScope::Keys`].
    Data(Vec<(Key, Bytes)>),
    /// The first partitions of a [`SnapshotScope::Range`].
    Range(RangeRead),
    /// Whether a replica had the snapshot.
    Ended(bool),
}

/// When a node has last renewed each snapshot. A read reaches only some replicas, but all must keep their pins.
#[derive(Default)]
pub struct Renewals(BTreeMap<(SnapshotId, Notice), Micros>);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Notice {
    Renew,
    Resume,
}

impl Renewals {
    fn take_turn(&mut self, id: SnapshotId, notice: Notice, now: Micros) -> bool {
        self.0.retain(|_, renewed| now < *renewed + RENEWAL_PERIOD);
        let is_due = !self.0.contains_key(&(id, notice));
        if is_due && self.0.len() < RENEWALS_MAX {
            self.0.insert((id, notice), now);
        }
        is_due
    }
}

enum Work {
    Open(Box<Open>),
    Read(Box<Read>),
    /// Tells all replicas.
    Tell(Box<Poll>),
    /// The node has just told them.
    Nothing,
}

/// The state machine of one [`Request`].
pub struct Operation {
    work: Work,
    began: Micros,
    /// The snapshot to renew, as soon as the clock issues ids.
    renews: Option<SnapshotId>,
}

impl Operation {
    /// Sends nothing before [`Self::advance`].
    pub fn new(request: Request, now: Micros, renewals: &mut Renewals) -> Self {
        let mut renews = None;
        let work = match request {
            Request::Open(id, terms, origin, groups) => {
                let pin = match origin {
                    Some(origin) => SnapshotStep::PinFor(terms, origin),
                    None => SnapshotStep::Pin(terms),
                };
                Work::Open(Box::new(Open::new(id, pin, groups)))
            }
            Request::OpenTable(id, table, group) => {
                // Most statements end before a renewal is due.
                renewals.take_turn(id, Notice::Renew, now);
                Work::Open(Box::new(Open::new(id, SnapshotStep::PinTable(table), BTreeSet::from([group]))))
            }
            // The moment of a local read belongs to no client.
            Request::Resume(id, _) | Request::Finish(id) | Request::Release(id) if id.is_moment() => Work::Nothing,
            Request::Read(point, scope, body) if point.id.is_moment() => {
                Work::Read(Box::new(Read::new(point, scope, body)))
            }
            Request::Resume(id, sent) if renewals.take_turn(id, Notice::Resume, now) => {
                Work::Tell(Box::new(Poll::new(id, SnapshotStep::Resume(sent))))
            }
            Request::Resume(..) => Work::Nothing,
            Request::Finish(id) => Work::Tell(Box::new(Poll::new(id, SnapshotStep::Finish))),
            Request::Read(point, scope, body) => {
                renews = renewals.take_turn(point.id, Notice::Renew, now).then_some(point.id);
                Work::Read(Box::new(Read::new(point, scope, body)))
            }
            Request::Release(id) => Work::Tell(Box::new(Poll::new(id, SnapshotStep::Release))),
            Request::Cancel(number, role) => {
                Work::Tell(Box::new(Poll::new(SnapshotId { number, secret: 0 }, SnapshotStep::Cancel(role))))
            }
        };
        Self { work, began: now, renews }
    }

    /// Lets a read of a moment ask only its `holders`, which are known to have all its writes.
    #[must_use]
    pub fn at_holders(mut self, holders: NodeSet) -> Self {
        if let Work::Read(read) = &mut self.work {
            read.holders = holders;
        }
        self
    }

    /// Takes a reply. One to another operation is ignored.
    pub fn take(&mut self, from: NodeId, reply: Reply) {
        match &mut self.work {
            Work::Open(open) => open.poll.take(from, reply),
            Work::Read(read) => read.take(from, reply),
            Work::Tell(poll) => poll.take(from, reply),
            Work::Nothing => {}
        }
    }

    /// When [`Self::advance`] may have something to do without a reply.
    pub fn due(&self, now: Micros) -> Micros {
        now + retry_pause(now - self.began)
    }

    /// Call it at the start, after each reply, and at [`Self::due`]. Returns the result once.
    pub fn advance<H: Hooks>(&mut self, env: &mut Env<'_, H>) -> Option<Result<Response, Error>> {
        let topology = env.topology;
        if let Some(id) = self.renews.take_if(|_| env.clock.can_issue(env.now)) {
            Poll::new(id, SnapshotStep::Renew).ask(env, &topology.voters());
        }
        let age = env.now.mono - self.began;
        let result = match &mut self.work {
            Work::Open(open) => open.advance(env, age),
            Work::Read(read) => read.advance(env, age),
            Work::Nothing => Some(Ok(Response::Ended(true))),
            Work::Tell(poll) => {
                poll.ask(env, &topology.voters());
                let is_found = poll.answers.values().any(|answer| *answer == SnapshotReply::Found(true));
                // A client waits for a release only so that its next snapshot finds the place free nearby.
                let distance = if is_found && poll.is_release() { Micros(0) } else { env.distances.farthest() };
                (poll.has_heard_all(env, distance) && !poll.answers.is_empty()).then_some(Ok(Response::Ended(is_found)))
            }
        };
        if result.is_some() || age < TIMEOUT {
            return result;
        }
        let has_replicas = matches!(&self.work, Work::Read(read) if read.has_named());
        Some(Err(if has_replicas { Error::TimedOut } else { Error::Unavailable }))
    }
}
