//! Messages between nodes.
//!
//! A request is encoded once and sent unchanged to every recipient; each replica processes the keys that it owns. A
//! reply is matched to its request by transaction id, ballot and verb.

mod accept;
mod apply;
mod commit;
mod compare;
mod delegation;
mod early_read;
mod ephemeral;
mod inspect;
mod list;
mod moment;
mod pre_accept;
mod range;
mod read;
mod recount_page;
mod recover;
mod resolved;
mod rows;
mod service;
mod snapshot;
mod split;
mod sync_point;
mod traced;

pub use accept::{Accept, AcceptKind, AcceptOutcome, AcceptReply, NotAccept};
pub use apply::{Apply, ApplyOutcome, ApplyReply, InformDurable};
pub use commit::{Commit, CommitOutcome, CommitReply, Stable, StableKind, StableReply};
pub use compare::{CompareEntries, EntriesCompared, EntriesHashed, HashEntries};
pub use delegation::{AppliedMember, Delegate, DelegatedResult, DelegatedTxn, InformDelegated, Withdraw, Withdrawn};
pub use early_read::{EarlyRead, EarlyReadStatus, GcWatermarks};
pub use ephemeral::{EphemeralReadDeps, GetEphemeralReadDeps, ReadEphemeral};
pub use inspect::{EntriesInspected, EntryFault, InspectEntries};
pub use list::{IndexLookup, KeysListed, ListKeys};
pub use moment::{Survey, Surveyed, Tally};
pub use pre_accept::{Backlog, PreAccept, PreAcceptNack, PreAcceptOk};
pub use range::{GetRangeDeps, ListWithDeps, ListedWithDeps, RangeDeps, RangePart, RangeRead, ReadRange};
pub use read::{ReadOk, ReadSuperseded};
pub use recount_page::RecountPage;
pub use recover::{
    AwaitUntil, AwaitVerdict, BeginInvalidation, BeginRecovery, CheckStatus, CheckStatusReply, CommitInvalidate,
    InvalidateReply, RecoverAwait, RecoverAwaitReply, RecoverNack, RecoverOk, RecoverRefusal, SliceReport,
};

pub use resolved::{ReadResolved, ResolvedPage};
pub use rows::{EntriesFetched, EntryPosition, FetchEntries, Piece};
pub use service::{Service, kind_name};
pub use snapshot::{
    SnapshotId, SnapshotLoss, SnapshotOrigin, SnapshotRead, SnapshotReply, SnapshotScope, SnapshotStep, SnapshotTerms,
    UseSnapshot,
};
pub use split::{Split, SplitRead};
pub use sync_point::{Close, Closed, Except, Forget, Missed, PERIOD, Period, Recount, Recounted, Settle, Settled};
pub use traced::{TraceEvent, TraceSession};

use crate::route::Scope;
use crate::stamp::Objection;
use crate::timestamp::{Ballot, TxnId};
use serde::{Deserialize, Serialize};

/// A message between nodes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Message {
    /// To the stores that own keys of its scope.
    Request(Request),
    /// To the coordination that asked.
    Reply(Reply),
    /// To every store.
    InformDurable(InformDurable),
    /// To the client port.
    InformTraced(TraceSession),
    /// To the coordinator of one worker.
    Delegate(Delegate),
    /// To the coordinators that have issued its leases.
    InformDelegated(InformDelegated),
}

impl Message {
    /// The kind byte.
    pub const fn kind(&self) -> u8 {
        match self {
            Self::Request(request) => request.verb.kind(),
            Self::Reply(reply) => reply.verb.kind(),
            Self::InformDurable(_) => INFORM_DURABLE,
            Self::InformTraced(_) => INFORM_TRACED,
            Self::Delegate(_) => DELEGATE,
            Self::InformDelegated(_) => INFORM_DELEGATED,
        }
    }

    /// The verb, for logs.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Request(request) => request.verb.name(),
            Self::Reply(reply) => reply.verb.name(),
            Self::InformDurable(_) => "InformDurable",
            Self::InformTraced(_) => "InformTraced",
            Self::Delegate(_) => "Delegate",
            Self::InformDelegated(_) => "InformDelegated",
        }
    }

    /// The transaction that the message concerns, if there is exactly one.
    pub const fn subject(&self) -> Option<TxnId> {
        match self {
            Self::Request(request) => Some(request.txn_id),
            Self::Reply(reply) => Some(reply.txn_id),
            Self::InformDurable(_) | Self::InformTraced(_) | Self::Delegate(_) | Self::InformDelegated(_) => None,
        }
    }
}

/// A request about one transaction.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Request {
    /// The transaction.
    pub txn_id: TxnId,
    /// The full route, or what the sender knows of it.
    pub scope: Scope,
    /// The request's type and body.
    pub verb: Verb,
}

/// An answer about one transaction.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Reply {
    /// The transaction.
    pub txn_id: TxnId,
    /// The ballot of the request.
    pub ballot: Ballot,
    /// The reply's type and body.
    pub verb: ReplyVerb,
}

macro_rules! verb_enum {
    ($(#[$meta:meta])* pub enum $name:ident { $($verb:ident = $kind:literal,)+ }) => {
        $(#[$meta])*
        #[derive(Clone, PartialEq, Eq, Debug)]
        pub enum $name {
            $(
                #[doc = concat!("See [`", stringify!($verb), "`].")]
                $verb($verb),
            )+
        }

        $(
            impl $verb {
                /// The kind byte.
                pub const KIND: u8 = $kind;
            }
        )+

        impl $name {
            /// The kind bytes and names, for tests that go over all of them.
            pub const KINDS: &'static [(u8, &'static str)] = &[$(($kind, stringify!($verb))),+];

            /// The kind byte.
            pub const fn kind(&self) -> u8 {
                match self { $(Self::$verb(_) => $kind,)+ }
            }

            /// The verb, for logs and counters.
            pub const fn name(&self) -> &'static str {
                match self { $(Self::$verb(_) => stringify!($verb),)+ }
            }

            /// Reads the body of a message of `kind`; `None` if the kind is not one of these.
            pub(crate) fn read<'de, D: serde::Deserializer<'de>>(kind: u8, from: D) -> Option<Result<Self, D::Error>> {
                match kind {
                    $($kind => Some($verb::deserialize(from).map(Self::$verb)),)+
                    _ => None,
                }
            }

            /// Writes the body.
            pub(crate) fn write<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
                match self { $(Self::$verb(body) => body.serialize(to),)+ }
            }
        }
    };
}

verb_enum! {
    /// The request types.
    pub enum Verb {
        PreAccept = 1,
        Accept = 2,
        NotAccept = 3,
        Commit = 4,
        Stable = 5,
        Apply = 7,
        CommitInvalidate = 8,
        BeginRecovery = 9,
        BeginInvalidation = 10,
        RecoverAwait = 11,
        CheckStatus = 13,
        GetEphemeralReadDeps = 14,
        ReadEphemeral = 15,
        Settle = 17,
        Forget = 18,
        ListKeys = 20,
        Close = 21,
        Recount = 22,
        Missed = 23,
        FetchEntries = 26,
        GetRangeDeps = 27,
        ReadRange = 28,
        ReadResolved = 29,
        Split = 30,
        HashEntries = 31,
        CompareEntries = 32,
        InspectEntries = 33,
        UseSnapshot = 40,
        Withdraw = 41,
        ListWithDeps = 42,
    }
}

verb_enum! {
    /// The reply types.
    pub enum ReplyVerb {
        PreAcceptOk = 65,
        PreAcceptNack = 66,
        AcceptReply = 67,
        CommitReply = 68,
        StableReply = 69,
        ReadOk = 70,
        ApplyReply = 71,
        ReadSuperseded = 72,
        RecoverOk = 73,
        InvalidateReply = 74,
        RecoverAwaitReply = 75,
        RecoverNack = 76,
        CheckStatusReply = 77,
        Unavailable = 78,
        EphemeralReadDeps = 79,
        KeysListed = 84,
        Closed = 85,
        Settled = 86,
        Recounted = 87,
        EntriesFetched = 89,
        RangeDeps = 90,
        RangeRead = 91,
        ResolvedPage = 92,
        SplitRead = 93,
        EarlyRead = 100,
        EntriesHashed = 94,
        EntriesCompared = 95,
        EntriesInspected = 96,
        SnapshotReply = 104,
        Withdrawn = 105,
        Objection = 106,
        ListedWithDeps = 107,
    }
}

/// The replica cannot serve the request. The coordinator counts it as a failed node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Unavailable {
    /// The reason, for logs.
    pub why: String,
}

/// Kind byte of [`InformDurable`].
pub(crate) const INFORM_DURABLE: u8 = 16;
/// Kind byte of [`Message::InformTraced`].
pub(crate) const INFORM_TRACED: u8 = 25;
/// Kind byte of [`Delegate`].
pub(crate) const DELEGATE: u8 = 34;
/// Kind byte of [`InformDelegated`].
pub(crate) const INFORM_DELEGATED: u8 = 35;

impl Verb {
    /// Whether the request addresses whole shards instead of keys, and so goes to every store of a node.
    pub fn is_about_shards(&self) -> bool {
        matches!(
            self,
            Self::ListKeys(_)
                | Self::ListWithDeps(_)
                | Self::GetRangeDeps(_)
                | Self::ReadRange(_)
                | Self::Close(_)
                | Self::Settle(_)
                | Self::Forget(_)
                | Self::Recount(_)
                | Self::Missed(_)
                | Self::FetchEntries(_)
                | Self::HashEntries(_)
                | Self::CompareEntries(_)
                | Self::InspectEntries(_)
                | Self::UseSnapshot(_)
                | Self::ReadResolved(_)
        )
    }

    /// The ballot the request is made at; zero where the verb has none.
    pub fn ballot(&self) -> Ballot {
        match self {
            Self::PreAccept(_) | Self::CommitInvalidate(_) | Self::ListKeys(_) | Self::Withdraw(_) => Ballot::ZERO,
            Self::Close(_)
            | Self::Settle(_)
            | Self::Forget(_)
            | Self::Recount(_)
            | Self::Missed(_)
            | Self::FetchEntries(_)
            | Self::HashEntries(_)
            | Self::CompareEntries(_)
            | Self::InspectEntries(_)
            | Self::ListWithDeps(_)
            | Self::GetRangeDeps(_)
            | Self::ReadRange(_)
            | Self::UseSnapshot(_)
            | Self::ReadResolved(_)
            | Self::GetEphemeralReadDeps(_)
            | Self::ReadEphemeral(_) => Ballot::ZERO,
            Self::Accept(accept) => accept.ballot,
            Self::NotAccept(not_accept) => not_accept.ballot,
            Self::Commit(commit) => commit.ballot,
            Self::Stable(stable) => stable.ballot,
            Self::Split(split) => split.stable.ballot,
            Self::Apply(apply) => apply.ballot,
            Self::BeginRecovery(begin) => begin.ballot,
            Self::BeginInvalidation(begin) => begin.ballot,
            Self::RecoverAwait(wait) => wait.ballot,
            Self::CheckStatus(check) => check.ballot,
        }
    }
}

impl ReplyVerb {
    /// Whether the reply must wait for fsync, because a coordinator counts it towards a quorum or uses it as recovery
    /// evidence. A crash may safely lose the state behind any other reply.
    pub fn requires_fsync(&self) -> bool {
        match self {
            Self::PreAcceptOk(_) | Self::RecoverOk(_) | Self::RecoverAwaitReply(_) | Self::CheckStatusReply(_) => true,
            Self::Closed(_) | Self::Settled(_) | Self::ResolvedPage(_) | Self::Withdrawn(_) => true,
            Self::AcceptReply(reply) => {
                matches!(reply.outcome, AcceptOutcome::Success | AcceptOutcome::AlreadyDone | AcceptOutcome::Retired)
            }
            Self::CommitReply(CommitReply { outcome, .. }) | Self::StableReply(StableReply { outcome, .. }) => {
                matches!(outcome, CommitOutcome::Ok | CommitOutcome::AlreadyDone)
            }
            Self::ApplyReply(reply) => reply.outcome != ApplyOutcome::Insufficient,
            Self::InvalidateReply(reply) => reply.is_promised,
            Self::SnapshotReply(reply) => {
                matches!(reply, SnapshotReply::Fixed | SnapshotReply::Named(_) | SnapshotReply::Surveyed(_))
            }
            Self::RecoverNack(nack) => nack.refusal == RecoverRefusal::Retired,
            Self::PreAcceptNack(_)
            | Self::Objection(_)
            | Self::ReadOk(_)
            | Self::SplitRead(_)
            | Self::EarlyRead(_)
            | Self::ReadSuperseded(_)
            | Self::EphemeralReadDeps(_)
            | Self::Unavailable(_)
            | Self::KeysListed(_)
            | Self::ListedWithDeps(_)
            | Self::RangeDeps(_)
            | Self::RangeRead(_)
            | Self::Recounted(_)
            | Self::EntriesHashed(_)
            | Self::EntriesCompared(_)
            | Self::EntriesInspected(_)
            | Self::EntriesFetched(_) => false,
        }
    }
}
