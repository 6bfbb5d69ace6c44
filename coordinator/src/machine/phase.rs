//! The phases of a coordination, and the routing of replies and timers to the current one.

use super::Env;
use super::await_conflicts::Awaiting;
use super::compute::Computing;
use super::ephemeral::Reading;
use super::execute::Executing;
use super::inquire::Inquiring;
use super::invalidate::{Invalidating, NotAccepting};
use super::list::ListingKeys;
use super::locate::Locating;
use super::near_read::NearRead;
use super::persist::Persisting;
use super::pre_accept::PreAccepting;
use super::propose::Proposing;
use super::range::ReadingRange;
use super::recover::Recovering;
use super::stabilise::Stabilising;
use super::subject::Subject;
use super::sync_point::SyncPoint;
use protocol::message::ReplyVerb;
use protocol::{Hooks, Micros, NodeId};

/// The current phase of a coordination, with the replies collected in it.
#[derive(Debug)]
pub(super) enum Phase {
    PreAccept(PreAccepting),
    Read(Reading),
    NearRead(Box<NearRead>),
    Propose(Proposing),
    Stabilise(Stabilising),
    Execute(Executing),
    Compute(Computing),
    Persist(Persisting),
    NotAccept(NotAccepting),
    Recover(Recovering),
    Await(Awaiting),
    Invalidate(Invalidating),
    Inquire(Inquiring),
    List(ListingKeys),
    Range(Box<ReadingRange>),
    SyncPoint(SyncPoint),
    Locate(Locating),
}

/// The result of passing a reply or a timer to a phase.
#[expect(clippy::large_enum_variant, reason = "the value is matched immediately and never stored")]
pub(super) enum Transition {
    /// The phase continues.
    Stay,
    /// The given phase has started.
    Enter(Phase),
    /// The coordination is finished.
    End,
}

impl Phase {
    pub(super) fn due(&self) -> Micros {
        match self {
            Self::PreAccept(phase) => phase.due,
            Self::Read(phase) => phase.due,
            Self::NearRead(phase) => phase.due,
            Self::Propose(phase) => phase.round.due,
            Self::Stabilise(phase) => phase.round.due,
            Self::Execute(phase) => phase.due,
            Self::Compute(phase) => phase.due,
            Self::Persist(phase) => phase.round.due,
            Self::NotAccept(phase) => phase.round.due,
            Self::Recover(phase) => phase.round.due,
            Self::Await(phase) => phase.due,
            Self::Invalidate(phase) => phase.round.due,
            Self::Inquire(phase) => phase.due,
            Self::List(phase) => phase.due(),
            Self::Range(phase) => phase.due(),
            Self::SyncPoint(phase) => phase.due(),
            Self::Locate(phase) => phase.due,
        }
    }

    pub(super) fn on_reply<H: Hooks>(
        &mut self,
        subject: &mut Subject,
        env: &mut Env<'_, H>,
        from: NodeId,
        verb: ReplyVerb,
    ) -> Transition {
        match (self, verb) {
            (Self::PreAccept(phase), verb) => phase.on_reply(subject, env, from, verb),
            (Self::Read(phase), verb) => phase.on_reply(subject, env, from, verb),
            (Self::NearRead(phase), verb) => phase.on_reply(subject, env, from, verb),
            (Self::Propose(phase), ReplyVerb::AcceptReply(reply)) => phase.on_reply(subject, env, from, reply),
            (Self::Stabilise(phase), ReplyVerb::CommitReply(reply)) => phase.on_reply(subject, env, from, reply),
            (Self::Execute(phase), verb) => phase.on_reply(subject, env, from, verb),
            (Self::Persist(phase), ReplyVerb::ApplyReply(reply)) => phase.on_reply(subject, env, from, reply),
            (Self::NotAccept(phase), ReplyVerb::AcceptReply(reply)) => phase.on_reply(subject, env, from, reply),
            (Self::Recover(phase), verb) => phase.on_reply(subject, env, from, verb),
            (Self::Await(phase), ReplyVerb::RecoverAwaitReply(reply)) => phase.on_reply(subject, env, reply),
            (Self::Invalidate(phase), ReplyVerb::InvalidateReply(reply)) => phase.on_reply(subject, env, from, reply),
            (Self::List(phase), verb) => phase.on_reply(subject, env, from, verb),
            (Self::Range(phase), verb) => phase.on_reply(subject, env, from, verb),
            (Self::SyncPoint(phase), verb) => phase.on_reply(subject, env, from, verb),
            (Self::Inquire(phase), ReplyVerb::CheckStatusReply(reply)) => phase.on_reply(subject, env, from, reply),
            (Self::Inquire(phase), ReplyVerb::Unavailable(_)) => phase.on_unavailable(subject, env, from),
            (Self::Locate(phase), ReplyVerb::CheckStatusReply(reply)) => phase.on_reply(subject, env, from, reply),
            (Self::Locate(phase), ReplyVerb::Unavailable(_)) => phase.on_unavailable(subject, env, from),
            // Ignore a late reply to an earlier phase.
            _ => Transition::Stay,
        }
    }

    pub(super) fn on_timer<H: Hooks>(&mut self, subject: &mut Subject, env: &mut Env<'_, H>) -> Transition {
        match self {
            Self::PreAccept(phase) => phase.on_timer(subject, env),
            Self::Read(phase) => phase.on_timer(subject, env),
            Self::NearRead(phase) => phase.fall_back(subject, env),
            Self::Propose(phase) => phase.on_timer(subject, env),
            Self::Stabilise(phase) => phase.on_timer(subject, env),
            Self::Execute(phase) => phase.on_timer(subject, env),
            Self::Compute(phase) => phase.on_timer(subject, env),
            Self::Persist(phase) => phase.on_timer(subject, env),
            Self::NotAccept(phase) => phase.on_timer(subject, env),
            Self::Recover(phase) => phase.on_timer(subject, env),
            Self::Await(phase) => phase.on_timer(subject, env),
            Self::Invalidate(phase) => phase.on_timer(subject, env),
            Self::Inquire(phase) => phase.on_timer(subject, env),
            Self::List(phase) => phase.on_timer(subject, env),
            Self::Range(phase) => phase.on_timer(subject, env),
            Self::SyncPoint(phase) => phase.on_timer(subject, env),
            Self::Locate(phase) => phase.on_timer(subject, env),
        }
    }
}
