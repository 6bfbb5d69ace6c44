//! Bundles: several client transactions that run in order as one Accord transaction.
//!
//! Each member reads as if it were alone, and its data is then brought up to date with the writes of the earlier members.
//! If that is not possible, or the member is large, it is *deferred*: it has no effect, and its coordinator runs it again
//! alone. No member can therefore change what another returns, except as a transaction before it could.
//!
//! A bundle that waits at some of its keys is *split*, so that only the members that need those keys wait: see [`Parts`].
//!
//! ```text
//! body     key count u8 | (token 8 | table 4)* | member count u8 | members
//! members  (key count u8 | key index u8* | blob)*                                                       version 1
//!          (key count u8 | key index u8* | kind u8 | version u8)* | size u32 | LZ4 of (length u32 | bytes)*   version 2
//!          as in version 2, with a window after each member's version                                    version 3
//! window   0, or 1 | origin u32 | start u64 | length u32
//! data     for each member that has the key: 0 if it has read too much, or 1 | length u32 | what it has read
//! result   member count u8 | (0 if it is deferred, or 1 | blob)*
//! blob     kind u8 | version u8 | length u32 | bytes
//! ```

mod parts;
mod window;

pub use parts::{Parts, execute_parts};

use crate::bytes::{Blob, Bytes};
use crate::invariant;
use crate::key::{Key, TableId};
use crate::reader::Reader;
use crate::semantics::{Execution, KeyReader, Semantics, SizeLimits, UnknownFormat};
use crate::timestamp::{Epoch, Timestamp, TxnId};
use smallvec::SmallVec;
use std::cell::OnceCell;
use window::Window;

/// The kind of a bundle's body and of its result. No language may use it otherwise.
pub const KIND: u8 = 32;
const VERSION: u8 = 1;
/// A body of this version has the same outcome. It may be split, and its recovery awaits no other transaction. Its members
/// are compressed together, so that what they share, such as the shape of a statement, is sent and journalled once.
const SPLITTABLE: u8 = 2;
/// Like [`SPLITTABLE`], and some member has a [`Window`].
const DELEGATED: u8 = 3;

/// The most members, and the most keys that they have together, with repeats.
pub const MEMBERS_MAX: usize = 32;
/// See [`MEMBERS_MAX`].
pub const KEYS_MAX: usize = 64;

/// A member is deferred if it reads more at one key, or if its writes and result are larger.
const MEMBER_BYTES_MAX: usize = 256 << 10;

/// No bundle reaches these limits, so one member's size cannot fail the others.
pub const LIMITS: SizeLimits = SizeLimits::LARGE;
const _: () = assert!(KEYS_MAX * (MEMBER_BYTES_MAX + 8) < LIMITS.read);
const _: () = assert!(2 * MEMBERS_MAX * (MEMBER_BYTES_MAX + 8) < LIMITS.outcome, "a captured write is kept twice");

/// Data that defers all members that have its key.
pub const DEFERRING: &[u8] = &[0; MEMBERS_MAX];

/// A member's id is that of its bundle, with this added to the epoch for each position from 1.
const MEMBER_EPOCHS: u64 = 1_000_000_000_000;

pub(crate) const KEY_BYTES: usize = 12;

/// LZ4 cannot compress by more than this factor.
const EXPANSION_MAX: usize = 255;

/// Whether a body may be a member of a bundle.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Bundling {
    /// The body runs alone.
    Never,
    /// Only if no other member has one of its keys.
    Apart,
    /// Also after members with the same keys, because it is then rarely deferred.
    Shared,
}

/// The id under which the client knows the member at `index` of the bundle `id`.
pub fn member_id(id: TxnId, index: usize) -> TxnId {
    invariant!(id.epoch().0 < MEMBER_EPOCHS, "the id of a member names its bundle");
    id.in_epoch(Epoch(id.epoch().0 + (index as u64 + 1) * MEMBER_EPOCHS))
}

/// The transaction that the replicas know for a client's `id`, and the position in it if that is a bundle.
pub fn split_id(id: TxnId) -> (TxnId, Option<usize>) {
    let position = (id.epoch().0 / MEMBER_EPOCHS) as usize;
    (id.in_epoch(Epoch(id.epoch().0 % MEMBER_EPOCHS)), position.checked_sub(1))
}

/// Whether `body` is that of a bundle that may be split.
#[inline]
pub fn can_split(body: &Blob) -> bool {
    body.kind == KIND && matches!(body.version, SPLITTABLE | DELEGATED)
}

/// Whether a body could not tell two keys apart, so that they must not be in one bundle.
pub fn collide(one: &Key, other: &Key) -> bool {
    (one.routing.token, one.table) == (other.routing.token, other.table) && one != other
}

pub(crate) fn name_of(key: &Key) -> [u8; KEY_BYTES] {
    let mut name = [0; KEY_BYTES];
    name[..8].copy_from_slice(&key.routing.token.0.to_be_bytes());
    name[8..].copy_from_slice(&key.table.0.to_be_bytes());
    name
}

fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    out.extend_from_slice(&(bytes.len() as u32).to_be_bytes());
    out.extend_from_slice(bytes);
}

fn put_blob(out: &mut Vec<u8>, blob: &Blob) {
    out.extend_from_slice(&[blob.kind, blob.version]);
    put_bytes(out, &blob.bytes);
}

fn take_blob(from: &mut Reader<'_>) -> Option<Blob> {
    Some(Blob { kind: from.u8()?, version: from.u8()?, bytes: Bytes::copy_of(from.u32_prefixed()?) })
}

/// Makes a bundle of members, each with its sorted keys. Returns its sorted keys and its body.
///
/// Only tests turn `can_split` off, to make the first version, which a journal may still hold.
pub fn join<'a>(
    can_split: bool,
    members: impl ExactSizeIterator<Item = (&'a [Key], &'a Blob)> + Clone,
) -> (Vec<Key>, Blob) {
    let mut keys: Vec<Key> = members.clone().flat_map(|(keys, _)| keys).cloned().collect();
    invariant!(members.len() <= MEMBERS_MAX && keys.len() <= KEYS_MAX, "a bundle stays within its limits");
    let size: usize = members.clone().map(|(keys, body)| 7 + keys.len() * (1 + KEY_BYTES) + body.bytes.len()).sum();
    keys.sort_unstable();
    keys.dedup();
    let mut out = Vec::with_capacity(2 + size);
    out.push(keys.len() as u8);
    out.extend(keys.iter().flat_map(name_of));
    out.push(members.len() as u8);
    let version = if can_split { SPLITTABLE } else { VERSION };
    let mut bodies = Vec::with_capacity(if version == VERSION { 0 } else { size });
    for (own, body) in members {
        out.push(own.len() as u8);
        out.extend(own.iter().map(|key| keys.partition_point(|other| other < key) as u8));
        out.extend_from_slice(&[body.kind, body.version]);
        put_bytes(if version == VERSION { &mut out } else { &mut bodies }, &body.bytes);
    }
    if version != VERSION {
        out.extend_from_slice(&(bodies.len() as u32).to_be_bytes());
        out.extend_from_slice(&lz4_flex::block::compress(&bodies));
    }
    (keys, Blob { kind: KIND, version, bytes: out.into() })
}

/// The results of a bundle's members, each `None` if it was deferred. It is empty if `result` is not that of a bundle.
pub fn results(result: &Blob) -> Vec<Option<Blob>> {
    let mut from = Reader(&result.bytes);
    let count = from.u8().filter(|_| (result.kind, result.version) == (KIND, VERSION)).unwrap_or(0);
    let results = (0..count).map(|_| if from.u8()? == 0 { Some(None) } else { take_blob(&mut from).map(Some) });
    results.collect::<Option<_>>().unwrap_or_default()
}

/// Whether `test` holds for the kind and version of a member of `body`, and one of its tables. It does not allocate.
pub fn any_table(body: &Blob, test: impl Fn(u8, u8, TableId) -> bool) -> bool {
    let search = || {
        let mut from = Reader(&body.bytes);
        let key_count = usize::from(from.u8()?);
        let keys: &[[u8; KEY_BYTES]] = from.take(key_count * KEY_BYTES)?.as_chunks().0;
        for _ in 0..from.u8()? {
            let own = from.u8()?;
            let own = from.take(own.into())?;
            let kind = from.u8()?;
            let version = from.u8()?;
            if body.version == VERSION {
                from.u32_prefixed()?;
            } else if body.version == DELEGATED {
                Window::take(&mut from)?;
            }
            for index in own {
                let table = TableId(u32::from_be_bytes(*keys.get(usize::from(*index))?.last_chunk()?));
                if test(kind, version, table) {
                    return Some(());
                }
            }
        }
        None
    };
    search().is_some()
}

/// A decoded body. A [`Semantics`] passes the bodies of [`KIND`] to it.
pub struct Bundle<'a> {
    keys: &'a [[u8; KEY_BYTES]],
    members: Vec<Member<'a>>,
    /// The size of the members' bodies, and their compressed form.
    compressed: Option<(usize, &'a [u8])>,
    /// Made on first use. A replica that only votes needs none.
    bodies: OnceCell<Vec<Blob>>,
}

struct Member<'a> {
    /// The indices of its keys.
    keys: &'a [u8],
    kind: u8,
    version: u8,
    /// Empty if the bodies are compressed.
    bytes: &'a [u8],
    window: Option<Window>,
}

impl Member<'_> {
    fn body(&self, bytes: &[u8]) -> Blob {
        Blob { kind: self.kind, version: self.version, bytes: Bytes::copy_of(bytes) }
    }
}

impl<'a> Bundle<'a> {
    /// Returns `None` if `body` is no bundle, or is malformed.
    pub fn open(body: &'a Blob) -> Option<Self> {
        if body.kind != KIND || !matches!(body.version, VERSION | SPLITTABLE | DELEGATED) {
            return None;
        }
        let mut from = Reader(&body.bytes);
        let key_count = usize::from(from.u8()?);
        let keys = from.take(key_count * KEY_BYTES)?.as_chunks().0;
        let count = from.u8()?;
        let mut members = Vec::with_capacity(count.into());
        for _ in 0..count {
            let own = from.u8()?;
            let own = from.take(own.into()).filter(|own| own.iter().all(|index| usize::from(*index) < key_count))?;
            let kind = from.u8().filter(|kind| *kind != KIND)?;
            let version = from.u8()?;
            let bytes = if body.version == VERSION { from.u32_prefixed()? } else { &[] };
            let window = if body.version == DELEGATED { Window::take(&mut from)? } else { None };
            members.push(Member { keys: own, kind, version, bytes, window });
        }
        let mut compressed = None;
        if body.version != VERSION {
            let size = from.u32()? as usize;
            if size > LIMITS.read.min(EXPANSION_MAX * from.0.len()) {
                return None;
            }
            compressed = Some((size, std::mem::take(&mut from.0)));
        }
        from.0.is_empty().then_some(Self { keys, members, compressed, bodies: OnceCell::new() })
    }

    /// The bodies of the members, in order. Those that cannot be decompressed are empty.
    pub fn bodies(&self) -> impl Iterator<Item = &Blob> {
        let bodies = self.bodies.get_or_init(|| {
            let plain = self.compressed.and_then(|(size, bytes)| lz4_flex::block::decompress(bytes, size).ok());
            let mut from = Reader(plain.as_deref().unwrap_or_default());
            self.members.iter().map(|member| member.body(from.u32_prefixed().unwrap_or(member.bytes))).collect()
        });
        bodies.iter()
    }

    /// For each member in order, the indices of its keys among those of the bundle.
    pub fn key_indices(&self) -> impl Iterator<Item = &'a [u8]> {
        self.members.iter().map(|member| member.keys)
    }

    /// The position of the delegated member with this deadline id.
    pub fn position_of_delegated(&self, id: TxnId) -> Option<usize> {
        self.members.iter().position(|member| member.window.is_some_and(|window| window.has_id(id)))
    }

    /// See [`Semantics::check_format`]. The kind and version of a member decide its format.
    pub fn check_format(&self, language: &dyn Semantics) -> Result<(), UnknownFormat> {
        self.members.iter().try_for_each(|member| language.check_format(&member.body(&[])))
    }

    /// See [`Semantics::is_blind`].
    pub fn is_blind(&self, language: &dyn Semantics) -> bool {
        self.bodies().all(|body| language.is_blind(body))
    }

    /// See [`Semantics::reader`].
    pub fn reader(self, language: &'a dyn Semantics, at: Timestamp) -> KeyReader<'a> {
        Box::new(move |key, rows| {
            let mut out = Vec::new();
            let name = name_of(key);
            let Some(index) = self.keys.iter().position(|known| *known == name) else { return out };
            for (_, body) in self.key_indices().zip(self.bodies()).filter(|(own, _)| own.contains(&(index as u8))) {
                let data = language.read(body, key, rows, at);
                out.reserve(5 + data.len().min(MEMBER_BYTES_MAX));
                out.push(u8::from(data.len() <= MEMBER_BYTES_MAX));
                if data.len() <= MEMBER_BYTES_MAX {
                    put_bytes(&mut out, &data);
                }
            }
            out
        })
    }

    /// See [`Semantics::execute`].
    pub fn execute(&self, language: &dyn Semantics, id: TxnId, at: Timestamp, data: &[(Key, Bytes)]) -> Execution {
        if data.len() != self.keys.len() {
            return language.refuse("the data read does not belong to the keys of this bundle");
        }
        let mut unread: Vec<Reader<'_>> = data.iter().map(|(_, bytes)| Reader(bytes)).collect();
        let mut written: Vec<Option<Bytes>> = vec![None; data.len()];
        let mut out = vec![self.members.len() as u8];
        for (member, (own, body)) in self.key_indices().zip(self.bodies()).enumerate() {
            let mut inputs = SmallVec::<(Key, Bytes), 4>::new();
            for index in own.iter().map(|index| usize::from(*index)) {
                let key = &data[index].0;
                // A blind bundle has no data.
                let read = if unread[index].u8() == Some(0) {
                    None
                } else {
                    Some(unread[index].u32_prefixed().unwrap_or_default())
                };
                let read = match &written[index] {
                    Some(write) => read.and_then(|read| language.read_after(body, key, read, write)).map(Bytes::from),
                    None => read.map(Bytes::copy_of),
                };
                inputs.extend(read.map(|read| (key.clone(), read)));
            }
            let is_in_time = self.members[member].window.is_none_or(|window| window.covers(id, at));
            let execution = (is_in_time && inputs.len() == own.len()).then(|| language.execute(body, id, at, &inputs));
            match execution.and_then(|execution| add_writes(language, (member, body, execution), data, &mut written)) {
                Some(result) => {
                    out.push(1);
                    put_blob(&mut out, &result);
                }
                None => out.push(0),
            }
        }
        let writes = data.iter().zip(written).filter_map(|((key, _), write)| Some((key.clone(), write?))).collect();
        Execution { writes, result: Blob { kind: KIND, version: VERSION, bytes: out.into() } }
    }
}

/// Adds all of a member's writes to `written` and returns its result, or adds none.
fn add_writes(
    language: &dyn Semantics,
    (member, body, execution): (usize, &Blob, Execution),
    data: &[(Key, Bytes)],
    written: &mut [Option<Bytes>],
) -> Option<Blob> {
    let size: usize = execution.writes.iter().map(|(key, write)| key.partition.len() + write.len()).sum();
    if size + execution.result.bytes.len() > MEMBER_BYTES_MAX {
        return None;
    }
    let mut composed = SmallVec::<(usize, Bytes), 4>::new();
    for (key, write) in execution.writes {
        let index = data.binary_search_by(|(known, _)| known.cmp(&key)).ok()?;
        let write = language.of_member(key.table, write, member);
        composed.push(match &written[index] {
            Some(earlier) => (index, language.compose(body, earlier, &write)?.into()),
            None => (index, write),
        });
    }
    for (index, write) in composed {
        written[index] = Some(write);
    }
    Some(execution.result)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Hlc, NodeId, Token, TxnShape};

    #[test]
    fn a_member_id_survives_printing_and_names_its_bundle() {
        let id = TxnId::new(Epoch(7), Hlc(99), NodeId(2), TxnShape::default());
        assert_eq!(split_id(id), (id, None));
        assert!(member_id(id, 2).to_string().starts_with("[3000000000007,99,"));
        for index in [0, MEMBERS_MAX - 1] {
            assert_eq!(split_id(member_id(id, index).to_string().parse().unwrap()), (id, Some(index)));
        }
    }

    #[test]
    fn a_body_is_pinned_and_no_part_of_it_opens() {
        let keys = [5, 6].map(|token| Key::with_token(3, Token(token), TableId(9), b"k"));
        let member = Blob { kind: 1, version: 2, bytes: Bytes::copy_of(b"ab") };
        let members = [(&keys[1..], &member), (&keys[..], &member)];
        let (joined, body) = join(false, members.into_iter());
        let name = |token| [0, 0, 0, 0, 0, 0, 0, token, 0, 0, 0, 9];
        let blob = b"\x01\x02\0\0\0\x02ab";
        assert_eq!(*body.bytes, [&[2][..], &name(5), &name(6), &[2, 1, 1], blob, &[2, 0, 1], blob].concat());
        assert!(joined == keys && Bundle::open(&body).unwrap().bodies().eq([&member, &member]));
        assert_eq!((body.kind, body.version, can_split(&body)), (32, 1, false));
        let cut = |body: &Blob, length| Blob { bytes: Bytes::copy_of(&body.bytes[..length]), ..body.clone() };
        assert!((0..body.bytes.len()).all(|length| Bundle::open(&cut(&body, length)).is_none()));

        let (_, body) = join(true, members.into_iter());
        let bodies = b"\0\0\0\x0c\xc0\0\0\0\x02ab\0\0\0\x02ab";
        assert_eq!(*body.bytes, [&[2][..], &name(5), &name(6), &[2, 1, 1, 1, 2, 2, 0, 1, 1, 2], bodies].concat());
        assert!(body.version == 2 && can_split(&body) && Bundle::open(&body).unwrap().bodies().eq([&member, &member]));
        assert!(any_table(&body, |kind, version, table| (kind, version, table) == (1, 2, TableId(9))));
        for length in 0..body.bytes.len() {
            assert!(Bundle::open(&cut(&body, length)).is_none_or(|of| of.bodies().all(|body| body.bytes.is_empty())));
        }
    }

    #[test]
    fn members_with_values_of_any_length_share_their_shape() {
        let keys = [Key::new(3, TableId(9), b"k")];
        let shape = Vec::from_iter(0..=255);
        let member = |nth: u8| [&shape[..100], &vec![nth; usize::from(nth % 5)], &shape[100..]].concat();
        let members = Vec::from_iter((0..32).map(|nth| Blob { kind: 1, version: 2, bytes: member(nth).into() }));
        let (_, body) = join(true, members.iter().map(|member| (&keys[..], member)));
        assert!(body.bytes.len() < shape.len() + 32 * 24, "{}", body.bytes.len());
        assert!(Bundle::open(&body).unwrap().bodies().eq(&members));
    }
}
