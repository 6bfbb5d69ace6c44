//! Encoding of messages and journal deltas: a kind byte, a version byte, then the body. Version 1 is MessagePack without
//! field names, and versions 2 to 4 are defined in `compact`.
//!
//! Trailing bytes are an error. `crates/protocol/tests/golden` pins the bytes of every kind.

mod compact;

use crate::command::CommandDiff;
use crate::message::{
    DELEGATE, Delegate, INFORM_DELEGATED, INFORM_DURABLE, INFORM_TRACED, InformDelegated, InformDurable, Message,
    PreAccept, Reply, ReplyVerb, Request, TraceSession, Verb,
};
use crate::route::{Participants, Route, Scope};
use crate::shared_record::Sharing;
use crate::timestamp::{Ballot, Timestamp, TxnId};
use crate::{excerpt, invariant, paranoid};
use rmp_serde::decode::ReadRefReader;
use rmp_serde::{Deserializer, Serializer};
use serde::de::IgnoredAny;
use serde::ser::SerializeStruct as _;
use serde::{Deserialize, Serialize};
use std::fmt;

// The version bytes of messages and deltas.
const MESSAGE_PACK: u8 = 1;
const COMPACT: u8 = 2;
const PACKED: u8 = 3;
const TERSE: u8 = 4;

/// A delta that has a [`Sharing`] begins with one more byte: this plus its number.
const SHARING: u8 = 0x80;

/// Maximum MessagePack nesting depth; deeper than any valid message.
const DEPTH_MAX: usize = 32;

/// Maximum length of a decoding error's text, in characters.
const WHY_MAX: usize = 200;

/// Why bytes are not a valid message or delta.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum DecodeError {
    /// Fewer than the two leading bytes.
    TooShort,
    /// An unassigned kind byte.
    UnknownKind(u8),
    /// A version this code does not read.
    UnknownVersion(u8),
    /// The body does not have the shape of its kind.
    Body(String),
    /// Bytes are left over after the body.
    Trailing,
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooShort => f.write_str("message shorter than its kind and version"),
            Self::UnknownKind(kind) => write!(f, "message kind {kind} is unknown"),
            Self::UnknownVersion(version) => write!(f, "format version {version} is not supported by this build"),
            Self::Body(why) => write!(f, "message body: {why}"),
            Self::Trailing => f.write_str("bytes left over after the message body"),
        }
    }
}

impl std::error::Error for DecodeError {}

impl From<rmp_serde::decode::Error> for DecodeError {
    fn from(error: rmp_serde::decode::Error) -> Self {
        // The error may quote input of any length.
        let mut why = error.to_string();
        if let Some((end, _)) = why.char_indices().nth(WHY_MAX) {
            why.truncate(end);
            why.push('…');
        }
        Self::Body(why)
    }
}

/// Appends the bytes of `message` to `out`, in the compact form if its kind has one.
pub fn encode_compact(message: &Message, out: &mut Vec<u8>) {
    let start = out.len();
    out.extend_from_slice(&[message.kind(), TERSE]);
    if compact::put_message(message, TERSE, out).is_none() {
        out.truncate(start);
        encode(message, out);
    }
}

/// Appends the bytes of `message` to `out`, in MessagePack.
pub fn encode(message: &Message, out: &mut Vec<u8>) {
    paranoid!(
        matches!(message, Message::Reply(_)) == (message.kind() >= 64),
        "the decoder tells replies from requests by the kind byte"
    );
    out.extend_from_slice(&[message.kind(), MESSAGE_PACK]);
    let written = match message {
        Message::Request(request) => put(&request.txn_id, out)
            .and_then(|()| put(&request.scope, out))
            .and_then(|()| request.verb.write(&mut Serializer::new(out))),
        Message::Reply(reply) => put(&reply.txn_id, out)
            .and_then(|()| put(&reply.ballot, out))
            .and_then(|()| reply.verb.write(&mut Serializer::new(out))),
        Message::InformDurable(inform) => put(inform, out),
        Message::InformTraced(session) => put(session, out),
        Message::Delegate(delegate) => put(delegate, out),
        Message::InformDelegated(inform) => put(inform, out),
    };
    written.expect("serializing to memory cannot fail");
}

fn put<T: Serialize>(value: &T, out: &mut Vec<u8>) -> Result<(), rmp_serde::encode::Error> {
    value.serialize(&mut Serializer::new(out))
}

/// The start of a request or a reply.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Header {
    /// See [`Message::kind`].
    pub kind: u8,
    /// The transaction.
    pub txn_id: TxnId,
}

impl Header {
    /// Reads only the start of `bytes`. `None` unless they begin like a request, or like a reply in a compact form.
    pub fn peek(bytes: &[u8]) -> Option<Self> {
        let (&[kind, version], body) = bytes.split_first_chunk::<2>()?;
        let txn_id = match version {
            _ if matches!(kind, INFORM_DURABLE | INFORM_TRACED | DELEGATE | INFORM_DELEGATED) => return None,
            COMPACT | PACKED | TERSE => TxnId::from_timestamp(Timestamp::from_bytes(body.first_chunk::<20>()?).ok()?)?,
            _ if kind < 64 => TxnId::deserialize(&mut reader(version, body).ok()?).ok()?,
            _ => return None,
        };
        Some(Self { kind, txn_id })
    }

    /// Whether the message is a request.
    pub fn is_request(&self) -> bool {
        self.kind < 64
    }

    /// Whether the message is a PreAccept.
    pub fn is_pre_accept(&self) -> bool {
        self.kind == PreAccept::KIND
    }
}

/// Reads one message that fills `bytes`.
///
/// Fails on anything that is not exactly one message of a known kind and version.
pub fn decode(bytes: &[u8]) -> Result<Message, DecodeError> {
    let (kind, mut body) = match *bytes {
        [kind, version @ (COMPACT | PACKED | TERSE), ref body @ ..] => {
            return compact::take_message(kind, version, body);
        }
        [kind, version, ref body @ ..] => (kind, reader(version, body)?),
        _ => return Err(DecodeError::TooShort),
    };
    let message = if kind == INFORM_DURABLE {
        Message::InformDurable(InformDurable::deserialize(&mut body)?)
    } else if kind == INFORM_TRACED {
        Message::InformTraced(TraceSession::deserialize(&mut body)?)
    } else if kind == DELEGATE {
        Message::Delegate(Delegate::deserialize(&mut body)?)
    } else if kind == INFORM_DELEGATED {
        Message::InformDelegated(InformDelegated::deserialize(&mut body)?)
    } else if kind < 64 {
        let txn_id = TxnId::deserialize(&mut body)?;
        let scope = Scope::deserialize(&mut body)?;
        let verb = Verb::read(kind, &mut body).ok_or(DecodeError::UnknownKind(kind))??;
        Message::Request(Request { txn_id, scope, verb })
    } else {
        let txn_id = TxnId::deserialize(&mut body)?;
        let ballot = Ballot::deserialize(&mut body)?;
        let verb = ReplyVerb::read(kind, &mut body).ok_or(DecodeError::UnknownKind(kind))??;
        Message::Reply(Reply { txn_id, ballot, verb })
    };
    finish(&mut body)?;
    Ok(message)
}

/// Appends the bytes of a journal delta to `out`: version, then body. Its kind byte is the journal's.
pub fn encode_diff(diff: &CommandDiff, out: &mut Vec<u8>) {
    let start = out.len();
    out.push(COMPACT);
    if compact::put_diff(TxnId::NONE, diff, COMPACT, out).is_none() {
        out.truncate(start);
        invariant!(diff.indexed_deps.is_none(), "a delta with indexed deps has a compact form");
        out.push(MESSAGE_PACK);
        put(diff, out).expect("serializing to memory cannot fail");
    }
}

/// Like [`encode_diff`], in the newest form. `body` is that of the transaction if this delta or an earlier
/// one has it, and otherwise empty.
pub fn encode_diff_compact(id: TxnId, diff: &CommandDiff, body: &[u8], out: &mut Vec<u8>) {
    if let Some(sharing) = diff.sharing {
        out.push(SHARING + u8::from(sharing));
    }
    let start = out.len();
    out.push(TERSE);
    let shortened = excerpt::shorten(diff, body, excerpt::LENGTH_MIN);
    if compact::put_diff(id, shortened.as_ref().unwrap_or(diff), TERSE, out).is_some() {
        return;
    }
    out.truncate(start);
    encode_diff(diff, out);
}

/// Reads a journal delta of the transaction `id` that fills `bytes`.
///
/// Fails on an unknown version, a wrong shape, or bytes left over.
pub fn decode_diff(id: TxnId, bytes: &[u8]) -> Result<CommandDiff, DecodeError> {
    match *bytes {
        [first, ref rest @ ..] if first >= SHARING => {
            let sharing = Sharing::try_from(first - SHARING).map_err(|_| DecodeError::UnknownVersion(first))?;
            Ok(CommandDiff { sharing: Some(sharing), ..decode_fields(id, rest)? })
        }
        _ => decode_fields(id, bytes),
    }
}

fn decode_fields(id: TxnId, bytes: &[u8]) -> Result<CommandDiff, DecodeError> {
    let (version, body) = bytes.split_first().ok_or(DecodeError::TooShort)?;
    if matches!(*version, COMPACT | PACKED | TERSE) {
        return compact::take_diff(id, *version, body);
    }
    let mut body = reader(*version, body)?;
    let diff = CommandDiff::deserialize(&mut body)?;
    finish(&mut body)?;
    Ok(diff)
}

type Reader<'de> = Deserializer<ReadRefReader<'de, [u8]>>;

fn reader(version: u8, body: &[u8]) -> Result<Reader<'_>, DecodeError> {
    if version != MESSAGE_PACK {
        return Err(DecodeError::UnknownVersion(version));
    }
    let mut reader = Deserializer::from_read_ref(body);
    reader.set_max_depth(DEPTH_MAX);
    Ok(reader)
}

/// Checks that the input is exhausted.
fn finish(reader: &mut Reader<'_>) -> Result<(), DecodeError> {
    match IgnoredAny::deserialize(reader) {
        Err(rmp_serde::decode::Error::InvalidMarkerRead(_)) => Ok(()),
        _ => Err(DecodeError::Trailing),
    }
}

/// The encoding of a [`Scope`]. Exactly one field is set.
#[derive(Deserialize)]
struct ScopeForm {
    route: Option<Route>,
    participants: Option<Participants>,
}

impl Serialize for Scope {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let (route, participants) = match self {
            Self::Full(route) => (Some(route), None),
            Self::Part(participants) => (None, Some(participants)),
        };
        let mut form = serializer.serialize_struct("ScopeForm", 2)?;
        form.serialize_field("route", &route)?;
        form.serialize_field("participants", &participants)?;
        form.end()
    }
}

impl<'de> Deserialize<'de> for Scope {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        use serde::de::Error as _;
        let form = ScopeForm::deserialize(deserializer)?;
        match (form.route, form.participants) {
            (Some(route), None) if route.is_well_formed() => Ok(Self::Full(route)),
            (None, Some(participants)) if participants.is_well_formed() => Ok(Self::Part(participants)),
            _ => Err(D::Error::custom("scope: keys not sorted, home not among them, or not exactly one form")),
        }
    }
}
