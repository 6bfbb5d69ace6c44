//! Version 2 of deltas and of the messages that every transaction sends: fixed fields, and each key only once.
//!
//! ```text
//! count      LEB128, at most 5 bytes
//! bytes      count | content
//! list       count | items
//! option     0, or 1 | value
//! key        0 | group 1 | token 8 | table 4 | bytes, or n for the nth key that was written out, up to 8
//! ballot     an option that is absent for zero
//! time       an option that is absent for the id's own time
//! route      list of keys | index of the home key 2
//! deps       list of (key | list of (id 20 | unstable 1))
//! request    id 20 | route | the verb's fields in order
//! reply      id 20 | ballot | the verb's fields in order
//! delta      a bit for each field that is set 2 | those fields in order
//! ```
//!
//! Version 3 differs only in its keys and dependencies; see [`packed`]. Version 4 is defined in [`terse`].
//!
//! Writing fails for a value that has no compact form. It is then written in version 1.

mod packed;
mod pre_accept;
mod terse;

use super::{DecodeError, PACKED, TERSE};
use crate::Reader;
use crate::bundle::Parts;
use crate::excerpt::{Excerpt, Omitted};
use crate::message::{
    Accept, AcceptKind, AcceptOutcome, AcceptReply, Apply, ApplyOutcome, ApplyReply, Backlog, Commit, CommitOutcome,
    CommitReply, EarlyRead, EarlyReadStatus, EphemeralReadDeps, GcWatermarks, GetEphemeralReadDeps, INFORM_DURABLE,
    InformDurable, Message, PreAccept, PreAcceptOk, ReadEphemeral, ReadOk, Reply, ReplyVerb, Request, Stable,
    StableKind, StableReply, Verb,
};
use crate::shared_record::IndexedDeps;
use crate::stamp::Doubts;
use crate::{
    Ballot, Blob, Bytes, CommandDiff, Dep, DepSet, Deps, DepsKnown, Durability, Hlc, Key, NodeId, NodeSet, Outcome,
    Route, Scope, Status, TableId, Timestamp, Token, Txn, TxnId,
};
use smallvec::SmallVec;
use std::sync::Arc;

/// How many keys a later occurrence can refer to.
const KNOWN_KEYS_MAX: usize = 8;

/// Version 1 has each id once, however many keys depend on it, so it is shorter for more dependencies than this.
const DEPS_MAX: usize = 64;

struct Writer<'a> {
    out: &'a mut Vec<u8>,
    keys: SmallVec<&'a Key, KNOWN_KEYS_MAX>,
    /// The time that need not be written.
    own_time: Timestamp,
    /// Present from version 3 on.
    packing: Option<packed::Packing>,
    is_terse: bool,
}

struct Decoder<'a> {
    rest: Reader<'a>,
    keys: SmallVec<Key, KNOWN_KEYS_MAX>,
    own_time: Timestamp,
    packing: Option<packed::Packing>,
    is_terse: bool,
}

trait Field: Sized {
    /// `None` if the value has no compact form.
    fn put<'a>(&'a self, to: &mut Writer<'a>) -> Option<()>;

    /// `None` if the bytes are invalid.
    fn take(from: &mut Decoder<'_>) -> Option<Self>;
}

impl<'a> Writer<'a> {
    fn new(out: &'a mut Vec<u8>, id: TxnId, form: u8) -> Self {
        Self {
            out,
            keys: SmallVec::new(),
            own_time: id.as_timestamp(),
            packing: (form >= PACKED).then(|| packed::Packing::of(id)),
            is_terse: form >= TERSE,
        }
    }

    #[inline]
    fn raw<const N: usize>(&mut self, bytes: [u8; N]) -> Option<()> {
        self.out.extend_from_slice(&bytes);
        Some(())
    }

    #[inline]
    fn count(&mut self, count: usize) -> Option<()> {
        let mut rest = u32::try_from(count).ok()?;
        while rest >= 0x80 {
            self.out.push(rest as u8 | 0x80);
            rest >>= 7;
        }
        self.raw([rest as u8])
    }

    #[inline]
    fn whole_key(&mut self, key: &'a Key) -> Option<()> {
        self.raw([0, key.routing.group])?;
        key.routing.token.0.put(self)?;
        key.table.0.put(self)?;
        key.partition.put(self)
    }

    #[inline]
    fn bytes(&mut self, bytes: &[u8]) -> Option<()> {
        self.count(bytes.len())?;
        self.out.extend_from_slice(bytes);
        Some(())
    }

    fn deps_max(&self) -> usize {
        if self.packing.is_some() { packed::DEPS_MAX } else { DEPS_MAX }
    }

    fn list<T: Field>(&mut self, items: &'a [T]) -> Option<()> {
        self.count(items.len())?;
        items.iter().try_for_each(|item| item.put(self))
    }

    #[inline]
    fn time_unless(&mut self, usual: Timestamp, time: Timestamp) -> Option<()> {
        self.raw([u8::from(time != usual)])?;
        if time == usual { Some(()) } else { self.raw(time.to_bytes()) }
    }
}

impl<'a> Decoder<'a> {
    #[inline]
    fn raw<const N: usize>(&mut self) -> Option<&'a [u8; N]> {
        self.rest.array()
    }

    /// Fails unless the rest has that many items of `item_min` bytes, so that a forged count cannot exhaust memory.
    #[inline]
    fn count(&mut self, item_min: usize) -> Option<usize> {
        let mut count = 0u64;
        for shift in (0..35).step_by(7) {
            let [byte] = *self.raw()?;
            count |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return usize::try_from(count).ok().filter(|count| *count <= self.rest.0.len() / item_min);
            }
        }
        None
    }

    fn few<T: Field, const INLINE: usize>(&mut self, item_min: usize) -> Option<SmallVec<T, INLINE>> {
        let count = self.count(item_min)?;
        let mut items = SmallVec::with_capacity(count);
        for _ in 0..count {
            items.push(Field::take(self)?);
        }
        Some(items)
    }

    #[inline]
    fn time_unless(&mut self, usual: Timestamp) -> Option<Timestamp> {
        if bool::take(self)? { Timestamp::from_bytes(self.raw()?).ok() } else { Some(usual) }
    }

    /// Reads what follows the leading zero.
    #[inline]
    fn whole_key(&mut self) -> Option<Key> {
        let routing = crate::RoutingKey { group: u8::take(self)?, token: Token(i64::take(self)?) };
        Some(Key { routing, table: TableId(u32::take(self)?), partition: Bytes::take(self)? })
    }

    #[inline]
    fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = self.count(1)?;
        self.rest.take(length)
    }

    #[inline]
    fn whole_id(&mut self) -> Option<TxnId> {
        TxnId::from_timestamp(Timestamp::from_bytes(self.raw()?).ok()?)
    }

    fn id(&mut self) -> Option<TxnId> {
        let id = self.whole_id()?;
        self.own_time = id.as_timestamp();
        if let Some(packing) = &mut self.packing {
            *packing = packed::Packing::of(id);
        }
        Some(id)
    }
}

/// Implements [`Field`] from the bodies of its two functions.
macro_rules! field {
    ($type:ty, |$value:ident, $to:ident| $put:expr, |$from:ident| $take:expr) => {
        impl Field for $type {
            #[inline]
            fn put<'a>(&'a self, $to: &mut Writer<'a>) -> Option<()> {
                let $value = self;
                $put
            }

            #[inline]
            fn take($from: &mut Decoder<'_>) -> Option<Self> {
                $take
            }
        }
    };
}

macro_rules! integers {
    ($($type:ty),+) => {
        $(field!($type, |value, to| to.raw(value.to_be_bytes()), |from| from.raw().copied().map(Self::from_be_bytes));)+
    };
}

macro_rules! numbered {
    ($($type:ty),+) => {
        $(field!($type, |value, to| to.raw([*value as u8]), |from| Self::try_from(u8::take(from)?).ok());)+
    };
}

/// A field after the semicolon exists from version 4 on.
macro_rules! structs {
    ($($type:ident { $($name:ident),+ $(; $added:ident)? })+) => {
        $(field!(
            $type,
            |value, to| {
                $(value.$name.put(to)?;)+
                $(terse::put_added(&value.$added, to)?;)?
                Some(())
            },
            |from| Some(Self { $($name: Field::take(from)?,)+ $($added: terse::take_added(from)?)? })
        );)+
    };
}

integers!(u8, u16, u32, u64, i64);
numbered!(AcceptKind, AcceptOutcome, ApplyOutcome, CommitOutcome, DepsKnown, Durability, StableKind, Status);

field!(bool, |value, to| to.raw([u8::from(*value)]), |from| u8::take(from).filter(|it| *it < 2).map(|it| it == 1));
field!(NodeId, |node, to| node.0.put(to), |from| u32::take(from).map(Self));
field!(Hlc, |time, to| time.0.put(to), |from| u64::take(from).map(Self));
field!(
    TxnId,
    |id, to| if to.is_terse { packed::put_dep(&Dep { id: *id, unstable: false }, to) } else { to.raw(id.to_bytes()) },
    |from| if from.is_terse { packed::take_dep(from).map(|dep| dep.id) } else { from.whole_id() }
);
field!(Timestamp, |time, to| to.time_unless(to.own_time, *time), |from| from.time_unless(from.own_time));
field!(Ballot, |ballot, to| to.time_unless(Timestamp::NONE, ballot.as_timestamp()), |from| {
    from.time_unless(Timestamp::NONE).map(Self::from_timestamp)
});
field!(Arc<[TxnId]>, |ids, to| to.list(ids), |from| from.few::<TxnId, 16>(2).map(|ids| ids[..].into()));
field!(Arc<Outcome>, |outcome, to| Outcome::put(outcome, to), |from| Outcome::take(from).map(Self::new));
field!(Arc<IndexedDeps>, |deps, to| IndexedDeps::put(deps, to), |from| IndexedDeps::take(from).map(Self::new));
field!(Arc<Parts>, |parts, to| parts.data.put(to).and_then(|()| parts.applied.put(to)), |from| {
    // A key that has been written out before takes one byte.
    Some(Self::new(Parts { data: Field::take(from)?, applied: from.few::<Key, 0>(1)?.into_vec() }))
});
field!(
    NodeSet,
    |nodes, to| {
        to.count(nodes.len())?;
        nodes.iter().try_for_each(|node| to.raw(node.0.to_be_bytes()))
    },
    |from| from.few::<NodeId, 4>(4).map(Self::from_iter)
);
field!(Arc<Vec<Excerpt>>, |excerpts, to| to.list(excerpts), |from| Field::take(from).map(Self::new));
field!(
    Dep,
    |dep, to| {
        if to.packing.is_some() {
            return packed::put_dep(dep, to);
        }
        dep.id.put(to)?;
        dep.unstable.put(to)
    },
    |from| {
        if from.packing.is_some() {
            return packed::take_dep(from);
        }
        Some(Self { id: Field::take(from)?, unstable: Field::take(from)? })
    }
);
field!(DepSet, |set, to| to.list(set.as_slice()), |from| {
    let deps = from.few::<Dep, 4>(packed::DEP_BYTES_MIN)?;
    deps.is_sorted_by(|one, next| one.id < next.id).then(|| Self::from_sorted(&deps))
});

field!(Bytes, |bytes, to| to.bytes(bytes), |from| from.bytes().map(Self::copy_of));

field!(
    Key,
    |key, to| {
        if to.packing.is_some() {
            return packed::put_key(key, to);
        }
        if let Some(index) = to.keys.iter().position(|known| *known == key) {
            return to.raw([index as u8 + 1]);
        }
        if to.keys.len() < KNOWN_KEYS_MAX {
            to.keys.push(key);
        }
        to.whole_key(key)
    },
    |from| {
        if from.packing.is_some() {
            return packed::take_key(from);
        }
        if let Some(index) = u8::take(from)?.checked_sub(1) {
            return from.keys.get(usize::from(index)).cloned();
        }
        let key = from.whole_key()?;
        if from.keys.len() < KNOWN_KEYS_MAX {
            from.keys.push(key.clone());
        }
        Some(key)
    }
);

field!(
    Scope,
    |scope, to| {
        let route = scope.route().filter(|route| route.ranges().is_empty())?;
        to.list(route.keys())?;
        to.raw(route.home_index().to_be_bytes())
    },
    |from| Route::of_sorted(from.few(2)?, u16::take(from)?).map(Self::Full)
);

field!(Deps, |deps, to| if deps.ids().nth(to.deps_max()).is_some() { None } else { to.list(deps.sets()) }, |from| {
    let sets: SmallVec<(Key, DepSet), 2> = from.few(2)?;
    sets.is_sorted_by(|one, next| one.0 < next.0).then(|| Self::from_sorted(sets))
});

impl<T: Field> Field for Option<T> {
    fn put<'a>(&'a self, to: &mut Writer<'a>) -> Option<()> {
        to.raw([u8::from(self.is_some())])?;
        self.iter().try_for_each(|value| value.put(to))
    }

    fn take(from: &mut Decoder<'_>) -> Option<Self> {
        if bool::take(from)? { T::take(from).map(Some) } else { Some(None) }
    }
}

impl<T: Field> Field for Vec<T> {
    fn put<'a>(&'a self, to: &mut Writer<'a>) -> Option<()> {
        to.list(self)
    }

    fn take(from: &mut Decoder<'_>) -> Option<Self> {
        from.few::<T, 0>(2).map(SmallVec::into_vec)
    }
}

impl<A: Field, B: Field> Field for (A, B) {
    fn put<'a>(&'a self, to: &mut Writer<'a>) -> Option<()> {
        self.0.put(to)?;
        self.1.put(to)
    }

    fn take(from: &mut Decoder<'_>) -> Option<Self> {
        Some((A::take(from)?, B::take(from)?))
    }
}

structs! {
    Excerpt { write, gap, start, length }
    IndexedDeps { known, sets }
    Blob { kind, version, bytes }
    Backlog { count, max_age, sum_age }
    Accept { kind, ballot, execute_at, deps }
    Commit { ballot, execute_at, deps, txn }
    Stable { kind, ballot, execute_at, deps, txn, readers }
    Apply { ballot, execute_at, deps, outcome, txn; omitted }
    GetEphemeralReadDeps { txn, reader }
    ReadEphemeral { txn, deps }
    EarlyReadStatus { is_reading, gc_before }
    AcceptReply { outcome, promised, deps, committed_at }
    CommitReply { outcome, promised }
    StableReply { outcome, promised }
    ApplyReply { outcome, race }
    InformDurable { durability, ids }
}

field!(Txn, |txn, to| terse::put_body(&txn.body, to), |from| terse::take_body(from).map(|body| Self { body }));
field!(Arc<Omitted>, |omitted, to| omitted.excerpts.put(to), |from| Field::take(from).map(Omitted::new));
field!(GcWatermarks, |watermarks, to| watermarks.0.put(to), |from| Field::take(from).map(Self));

field!(
    Outcome,
    |outcome, to| {
        terse::put_values(&outcome.writes, to)?;
        outcome.result.put(to)
    },
    |from| Some(Self { writes: terse::take_values(from)?, result: Field::take(from)? })
);

field!(
    EarlyRead,
    |read, to| {
        if !to.is_terse {
            return None;
        }
        terse::put_values(&read.data, to)?;
        read.deps.put(to)?;
        read.gc_before.put(to)
    },
    |from| Some(Self { data: terse::take_values(from)?, deps: Field::take(from)?, gc_before: Field::take(from)? })
);

field!(ReadOk, |reply, to| if reply.moved_to.is_some() { None } else { terse::put_values(&reply.data, to) }, |from| {
    terse::take_values(from).map(|data| Self { data, moved_to: None })
});

// One byte has the bits for both options.
field!(
    EphemeralReadDeps,
    |reply, to| {
        reply.deps.put(to)?;
        to.raw([u8::from(reply.data.is_some()) | u8::from(reply.gc_before.is_some()) << 1])?;
        reply.data.iter().try_for_each(|data| data.put(to))?;
        reply.gc_before.iter().try_for_each(|bound| bound.0.put(to))
    },
    |from| {
        let deps = Deps::take(from)?;
        let set = u8::take(from).filter(|set| *set < 4)?;
        let data = if set & 1 == 0 { None } else { Some(Field::take(from)?) };
        let gc_before = if set & 2 == 0 { None } else { Some(Hlc(u64::take(from)?)) };
        Some(Self { deps, data, gc_before })
    }
);

field!(
    PreAcceptOk,
    |ok, to| {
        ok.witnessed_at.put(to)?;
        let Doubts { is_overtaken, may_be_attempt } = ok.doubts;
        to.raw([u8::from(ok.rejected) | u8::from(is_overtaken) << 1 | u8::from(may_be_attempt) << 2])?;
        ok.soft_reject.put(to)?;
        ok.deps.put(to)?;
        ok.deps_applied.put(to)?;
        terse::put_added(&ok.early_read, to)
    },
    |from| {
        let witnessed_at = Field::take(from)?;
        let flags = u8::take(from).filter(|flags| *flags < 8)?;
        Some(Self {
            witnessed_at,
            rejected: flags & 1 != 0,
            doubts: Doubts { is_overtaken: flags & 2 != 0, may_be_attempt: flags & 4 != 0 },
            soft_reject: Field::take(from)?,
            deps: Field::take(from)?,
            deps_applied: Field::take(from)?,
            early_read: terse::take_added(from)?,
        })
    }
);

/// Defines the functions that write and read the listed verbs.
macro_rules! verbs {
    ($type:ident, $put:ident, $take:ident, $($verb:ident),+) => {
        fn $put<'a>(verb: &'a $type, to: &mut Writer<'a>) -> Option<()> {
            match verb {
                $($type::$verb(body) => body.put(to),)+
                _ => None,
            }
        }

        fn $take(kind: u8, from: &mut Decoder<'_>) -> Option<$type> {
            match kind {
                $($verb::KIND => $verb::take(from).map($type::$verb),)+
                _ => None,
            }
        }
    };
}

verbs!(Verb, put_verb, take_verb, PreAccept, Accept, Commit, Stable, Apply, GetEphemeralReadDeps, ReadEphemeral);
verbs!(
    ReplyVerb,
    put_reply,
    take_reply,
    PreAcceptOk,
    AcceptReply,
    CommitReply,
    StableReply,
    ReadOk,
    EarlyRead,
    ApplyReply,
    EphemeralReadDeps
);

/// Appends the body of `message`. After a failure, `out` may have a part of it.
pub(super) fn put_message(message: &Message, form: u8, out: &mut Vec<u8>) -> Option<()> {
    let to = &mut Writer::new(out, message.subject().unwrap_or(TxnId::NONE), form);
    match message {
        Message::Request(Request { txn_id, scope, verb }) => {
            to.raw(txn_id.to_bytes())?;
            scope.put(to)?;
            put_verb(verb, to)
        }
        Message::Reply(Reply { txn_id, ballot, verb }) => {
            to.raw(txn_id.to_bytes())?;
            ballot.put(to)?;
            put_reply(verb, to)
        }
        Message::InformDurable(inform) => inform.put(to),
        Message::InformTraced(_) | Message::Delegate(_) | Message::InformDelegated(_) => None,
    }
}

pub(super) fn take_message(kind: u8, form: u8, body: &[u8]) -> Result<Message, DecodeError> {
    whole(body, TxnId::NONE, form, |from| {
        Some(match kind {
            INFORM_DURABLE => Message::InformDurable(Field::take(from)?),
            ..64 => Message::Request(Request {
                txn_id: from.id()?,
                scope: Field::take(from)?,
                verb: take_verb(kind, from)?,
            }),
            _ => {
                Message::Reply(Reply { txn_id: from.id()?, ballot: Field::take(from)?, verb: take_reply(kind, from)? })
            }
        })
    })
}

macro_rules! delta {
    ($($bit:literal $name:ident),+) => {
        /// Appends the body of `diff`. After a failure, `out` may have a part of it.
        pub(super) fn put_diff(id: TxnId, diff: &CommandDiff, form: u8, out: &mut Vec<u8>) -> Option<()> {
            let to = &mut Writer::new(out, base_of_delta(id, form), form);
            to.raw((0 $(| u16::from(diff.$name.is_some()) << $bit)+).to_be_bytes())?;
            $(diff.$name.iter().try_for_each(|value| value.put(to))?;)+
            Some(())
        }

        pub(super) fn take_diff(id: TxnId, form: u8, body: &[u8]) -> Result<CommandDiff, DecodeError> {
            whole(body, base_of_delta(id, form), form, |from| {
                let set = u16::take(from).filter(|set| set & !(0 $(| 1 << $bit)+) == 0)?;
                Some(CommandDiff {
                    $($name: if set & 1 << $bit == 0 { None } else { Some(Field::take(from)?) },)+
                    sharing: None,
                })
            })
        }
    };
}

delta!(
    0 status, 1 promised, 2 accepted, 3 scope, 4 txn, 5 execute_at, 6 rejected, 7 privileged_vote, 8 deps, 9 outcome,
    10 durability, 11 also_durable, 12 parts, 13 excerpts, 14 indexed_deps
);

/// The id to which the times and ids in a delta of `id` are relative.
fn base_of_delta(id: TxnId, form: u8) -> TxnId {
    if form >= TERSE { id } else { TxnId::NONE }
}

fn whole<T>(
    body: &[u8],
    id: TxnId,
    form: u8,
    take: impl FnOnce(&mut Decoder<'_>) -> Option<T>,
) -> Result<T, DecodeError> {
    let from = &mut Decoder {
        rest: Reader(body),
        keys: SmallVec::new(),
        own_time: id.as_timestamp(),
        packing: (form >= PACKED).then(|| packed::Packing::of(id)),
        is_terse: form >= TERSE,
    };
    match take(from) {
        Some(value) if from.rest.is_empty() => Ok(value),
        Some(_) => Err(DecodeError::Trailing),
        None => Err(DecodeError::Body(format!("invalid or cut off at byte {}", body.len() - from.rest.0.len()))),
    }
}
