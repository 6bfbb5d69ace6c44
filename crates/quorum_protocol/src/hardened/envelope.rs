//! The entries of a hardened table. An entry holds the signed writes that still contribute to its row.
//!
//! ```text
//! entry      format=1 | (body | proof)*                       ascending bodies; byte strings have a u32 length
//! body       client u32 | timestamp u64 | one of these:
//!            0 | cell+                                        ascending columns
//!            1                                                deletes the row, or in the header the partition
//!            2 | count u16 | cleared column u16* | element*   ascending; at least one cleared column or path
//!            3 | start | has end u8 | [end]                   in the header: deletes a range of clustering keys
//! cell       column u16 | content
//! element    column u16 | has path u8 | [path] | content
//! content    has expiry u8 | [expiry u64] | has value u8 | [value]
//! proof      steps u8 | (sibling is left u8 | sibling 32)* | signature               a Merkle path to a signed root
//! ```
//!
//! A cleared column has a tombstone just below the timestamp, so that one write replaces a collection.
//!
//! The header of a partition holds the deletions that are the newest for some row. Deletions are never purged, so a lying
//! replica cannot bring deleted data back.

use super::coverage::{Bounds, Coverage};
use super::policy::WriteValidity;
use super::{CUSTODIAN, Rules};
use crate::codec::put_bytes;
use cql_txn::by_timestamp::{CellChange, Grace, LIVENESS, PartitionChange, RangeChange, RowChange, clustering_of};
use protocol::{Bytes, Reader, paranoid};
use smallvec::SmallVec;

const FORMAT: u8 = 1;

/// The forms of a body.
const CELLS: u8 = 0;
const DELETION: u8 = 1;
const ELEMENTS: u8 = 2;
const RANGE: u8 = 3;

/// The most writes that [`news`] goes through for one entry.
const COMPARED_MAX: usize = 1 << 16;

/// Longer than a Merkle path and an RSA signature.
const PROOF_MAX: usize = 600;

/// What a typical proof adds to the size of an answer.
const PROOF_WEIGHT: usize = 256;

/// One signed write to one row.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Envelope<'a> {
    /// What the client signed, together with the table, the partition and the row.
    pub body: &'a [u8],
    /// Empty in an answer without signatures.
    pub proof: &'a [u8],
}

/// A decoded body.
#[derive(Clone, Copy, Debug)]
pub struct Body<'a> {
    /// The signer.
    pub client: u32,
    /// Microseconds since 1970; below 2^63.
    pub timestamp: u64,
    /// Whether the write deletes the row, the partition or a range of rows.
    pub is_deletion: bool,
    form: u8,
    /// What follows the form.
    rest: &'a [u8],
}

impl<'a> Envelope<'a> {
    /// Decodes all of the body but its cells or bounds.
    pub fn open(&self) -> Option<Body<'a>> {
        let mut from = Reader(self.body);
        let client = from.u32()?;
        let timestamp = from.u64().filter(|time| time >> 63 == 0)?;
        let form = from.u8().filter(|form| *form <= RANGE)?;
        Some(Body { client, timestamp, is_deletion: matches!(form, DELETION | RANGE), form, rest: from.0 })
    }
}

impl<'a> Body<'a> {
    /// Whether the write deletes the row or the partition, and not a range.
    pub fn is_whole_deletion(self) -> bool {
        self.form == DELETION
    }

    /// The tombstones of the cleared columns, and the cells up to the first malformed one.
    pub fn cells(self) -> impl Iterator<Item = CellChange<'a>> {
        let (cleared, mut from) = self.split().unwrap_or((&[], Reader(&[])));
        let timestamp = self.timestamp.cast_signed() - 1;
        let tombstone = move |column: &[u8; 2]| CellChange {
            column: u16::from_be_bytes(*column),
            path: None,
            timestamp,
            expiry: None,
            value: None,
        };
        cleared.iter().map(tombstone).chain(std::iter::from_fn(move || self.take_cell(&mut from)))
    }

    /// The cleared columns and the encoded cells.
    fn split(self) -> Option<(&'a [[u8; 2]], Reader<'a>)> {
        let mut from = Reader(self.rest);
        let count = match self.form {
            CELLS => 0,
            ELEMENTS => from.u16()?,
            _ => return None,
        };
        let (cleared, cells) = from.0.split_at_checked(2 * usize::from(count))?;
        Some((cleared.as_chunks().0, Reader(cells)))
    }

    fn take_cell(self, from: &mut Reader<'a>) -> Option<CellChange<'a>> {
        let column = from.u16()?;
        let path = if self.form == ELEMENTS { from.optional(Reader::u32_prefixed)?.map(Vec::from) } else { None };
        let expiry = from.optional(Reader::u64)?;
        let value = from.optional(Reader::u32_prefixed)?.map(Into::into);
        let is_valid = (value.is_some() || expiry.is_none()) && (path.is_none() || column != LIVENESS);
        is_valid.then_some(CellChange { column, path, timestamp: self.timestamp.cast_signed(), expiry, value })
    }

    /// What a well-formed deletion covers.
    fn bounds(self) -> Option<Bounds<'a>> {
        let mut from = Reader(self.rest);
        let bounds = match self.form {
            DELETION => Bounds::ALL,
            RANGE => Bounds {
                start: from.u32_prefixed().filter(|of| !of.is_empty())?,
                end: from.optional(Reader::u32_prefixed)?,
            },
            _ => return None,
        };
        (from.is_empty() && !bounds.is_empty()).then_some(bounds)
    }

    fn is_valid(self, is_header: bool) -> bool {
        if self.is_deletion {
            return self.bounds().is_some() && (is_header || self.form == DELETION);
        }
        let Some((cleared, mut from)) = self.split().filter(|_| !is_header) else { return false };
        let mut last = None;
        let mut has_path = false;
        while !from.is_empty() {
            let next = self.take_cell(&mut from).map(|cell| (cell.column, cell.path));
            if next <= last {
                return false;
            }
            has_path |= matches!(next, Some((_, Some(_))));
            last = next;
        }
        // Each write has one encoding.
        let needs_form = if self.form == ELEMENTS { has_path || !cleared.is_empty() } else { last.is_some() };
        needs_form && cleared.is_sorted_by(|one, next| one < next) && cleared.last() != Some(&LIVENESS.to_be_bytes())
    }
}

fn begin_body(client: u32, timestamp: u64, form: u8, size: usize) -> Vec<u8> {
    let mut out = Vec::with_capacity(13 + size);
    out.extend_from_slice(&client.to_be_bytes());
    out.extend_from_slice(&timestamp.to_be_bytes());
    out.push(form);
    out
}

fn put_optional(out: &mut Vec<u8>, bytes: Option<&[u8]>) {
    out.push(u8::from(bytes.is_some()));
    if let Some(bytes) = bytes {
        put_bytes(out, bytes);
    }
}

/// Encodes a body. `cells` must be sorted by column and path. Without any, the write deletes its row.
pub fn body(client: u32, timestamp: u64, cells: &[CellChange<'_>]) -> Vec<u8> {
    clearing_body(client, timestamp, &[], cells)
}

/// Like [`body`], for a write that also deletes the older elements of the ascending columns `cleared`.
pub(super) fn clearing_body(client: u32, timestamp: u64, cleared: &[u16], cells: &[CellChange<'_>]) -> Vec<u8> {
    let form = match cells {
        _ if !cleared.is_empty() || cells.iter().any(|cell| cell.path.is_some()) => ELEMENTS,
        [] => DELETION,
        _ => CELLS,
    };
    let size: usize = cells.iter().map(|cell| 16 + cell.value.as_ref().map_or(0, |value| value.len())).sum();
    let mut out = begin_body(client, timestamp, form, size);
    if form == ELEMENTS {
        let count = u16::try_from(cleared.len()).expect("the liveness marker is never cleared");
        out.extend([count].iter().chain(cleared).flat_map(|number| number.to_be_bytes()));
    }
    for cell in cells {
        out.extend_from_slice(&cell.column.to_be_bytes());
        if form == ELEMENTS {
            put_optional(&mut out, cell.path.as_deref());
        }
        out.push(u8::from(cell.expiry.is_some()));
        if let Some(expiry) = cell.expiry {
            out.extend_from_slice(&expiry.to_be_bytes());
        }
        put_optional(&mut out, cell.value.as_deref());
    }
    out
}

/// Encodes the deletion of a partition or of a range that is not empty.
pub(super) fn deletion_body(client: u32, timestamp: u64, bounds: Bounds<'_>) -> Vec<u8> {
    if bounds == Bounds::ALL {
        return begin_body(client, timestamp, DELETION, 0);
    }
    let mut out = begin_body(client, timestamp, RANGE, 9 + 2 * bounds.start.len());
    put_bytes(&mut out, bounds.start);
    put_optional(&mut out, bounds.end);
    out
}

/// The envelopes of an entry.
#[derive(Clone, Copy, Debug)]
pub struct Envelopes<'a>(Reader<'a>);

impl<'a> Iterator for Envelopes<'a> {
    type Item = Envelope<'a>;

    fn next(&mut self) -> Option<Envelope<'a>> {
        let mut from = self.0;
        let envelope = Envelope { body: from.u32_prefixed()?, proof: from.u32_prefixed()? };
        self.0 = from;
        Some(envelope)
    }
}

/// The envelopes of an entry, up to the first malformed one.
pub fn envelopes(value: &[u8]) -> Envelopes<'_> {
    Envelopes(Reader(value.strip_prefix(&[FORMAT]).unwrap_or_default()))
}

/// The entry of `envelopes`, which must be sorted; `None` if there are none.
pub fn entry<'a>(envelopes: impl Iterator<Item = Envelope<'a>> + Clone) -> Option<Bytes> {
    let size: usize = envelopes.clone().map(|of| 8 + of.body.len() + of.proof.len()).sum();
    let mut out = Vec::with_capacity(1 + size);
    out.push(FORMAT);
    for envelope in envelopes {
        put_bytes(&mut out, envelope.body);
        put_bytes(&mut out, envelope.proof);
    }
    (size > 0).then(|| out.into())
}

/// Appends the length of the entry without its proofs, and that entry.
pub(crate) fn put_stripped(out: &mut Vec<u8>, value: &[u8]) {
    let start = out.len();
    out.extend_from_slice(&[0, 0, 0, 0, FORMAT]);
    for envelope in envelopes(value) {
        put_bytes(out, envelope.body);
        out.extend_from_slice(&[0; 4]);
    }
    let length = crate::codec::length(&out[start + 4..]);
    out[start..start + 4].copy_from_slice(&length);
}

/// Whether `value` is a well-formed entry called `name`. It does not verify signatures.
pub fn is_valid(name: &[u8], value: &[u8]) -> bool {
    let mut all = envelopes(value);
    let mut last = None;
    let is_well_formed = all.by_ref().all(|of| {
        let is_ordered = last.replace(of.body) < Some(of.body);
        is_ordered && of.proof.len() <= PROOF_MAX && of.open().is_some_and(|body| body.is_valid(name.is_empty()))
    });
    is_well_formed && all.0.is_empty() && last.is_some()
}

pub(crate) fn weight(value: &[u8]) -> usize {
    envelopes(value).map(|of| of.body.len() + PROOF_WEIGHT).sum()
}

type Sorted<'a> = SmallVec<Envelope<'a>, 16>;

/// The envelopes of both entries that hold a winning cell, or the newest deletion of some row.
pub fn merge(one: &[u8], other: &[u8]) -> Option<Bytes> {
    entry(survivors(&sorted(one, other))?.into_iter())
}

/// Like [`merge`], but without void writes, and a frozen write displaces no valid one. The result is empty if no write is
/// left.
pub(crate) fn merge_under(rules: &Rules, one: &[u8], other: &[u8]) -> Option<Bytes> {
    let mut all = sorted(one, other);
    all.retain(|of| write_validity(rules, of) != WriteValidity::Void);
    let mut kept = survivors(&all)?;
    if all.iter().any(|of| write_validity(rules, of) == WriteValidity::Frozen) {
        all.retain(|of| write_validity(rules, of) == WriteValidity::Valid);
        kept.extend(survivors(&all)?);
        kept.sort();
        kept.dedup();
    }
    Some(entry(kept.into_iter()).unwrap_or_else(|| Bytes::copy_of(&[FORMAT])))
}

/// What a stored write counts for under `rules`.
pub fn write_validity(rules: &Rules, envelope: &Envelope<'_>) -> WriteValidity {
    envelope.open().map_or(WriteValidity::Valid, |body| rules.write_validity(body.client))
}

fn sorted<'a>(one: &'a [u8], other: &'a [u8]) -> Sorted<'a> {
    let mut all: Sorted<'a> = envelopes(one).chain(envelopes(other)).collect();
    all.sort();
    // One write may have several valid proofs. Keeping the lowest makes the result independent of the merge order.
    all.dedup_by_key(|of| of.body);
    all
}

/// A countersigned write wins the tie with its original: for a cell because its client id is the lowest.
fn survivors<'a>(all: &[Envelope<'a>]) -> Option<Sorted<'a>> {
    let bodies: SmallVec<Body<'a>, 16> = all.iter().map(Envelope::open).collect::<Option<_>>()?;
    let mut is_kept: SmallVec<bool, 16> = smallvec::from_elem(false, all.len());
    let ranked = |(of, index): (&Body<'a>, usize)| {
        Some((of.bounds()?, (of.timestamp, of.form == DELETION, of.client == CUSTODIAN, index)))
    };
    let deletions = Coverage::of(bodies.iter().zip(0..).filter_map(ranked));
    for (.., index) in deletions.winners() {
        is_kept[index] = true;
    }
    let deleted = deletions.at(&[]).map(|(timestamp, ..)| timestamp);
    let survivors = bodies.iter().zip(0..).filter(|(of, _)| Some(of.timestamp) > deleted);
    let mut cells: SmallVec<(CellChange<'_>, usize), 24> =
        survivors.flat_map(|(of, index)| of.cells().map(move |cell| (cell, index))).collect();
    // A clearing wins the tie with an equal tombstone, so that a purge never removes a write but leaves one that it displaced.
    cells.sort_unstable_by(|(a, one), (b, other)| {
        let first = (a.column, &a.path, b.rank(), bodies[*other].timestamp, one);
        first.cmp(&(b.column, &b.path, a.rank(), bodies[*one].timestamp, other))
    });
    cells.dedup_by(|(loser, _), (winner, _)| (loser.column, &loser.path) == (winner.column, &winner.path));
    for column in cells.chunk_by(|(one, _), (next, _)| one.column == next.column) {
        let (first, _) = &column[0];
        let whole = first.path.is_none().then_some((first.timestamp, first.value.is_none()));
        for (cell, index) in column {
            is_kept[*index] |= cell.path.is_none() || Some((cell.timestamp, false)) >= whole;
        }
    }
    let kept: Sorted<'a> = all.iter().zip(&is_kept).filter(|(_, is_kept)| **is_kept).map(|(of, _)| *of).collect();
    paranoid!(kept.is_sorted_by(|one, next| one.body < next.body), "an entry has ascending bodies");
    paranoid!(
        kept.iter().filter_map(Envelope::open).filter(|body| body.form == DELETION).count() <= 1,
        "an entry keeps only its newest deletion of the whole row or partition"
    );
    Some(kept)
}

/// The writes of a peer's entry that may change `own`.
///
/// A forged write must not hide a real one, so each is compared on its own. If that would take too long, all unknown ones
/// are returned, and the merge drops the superseded ones later.
pub(crate) fn news(rules: Option<&Rules>, own: &[u8], theirs: &[u8]) -> Option<Bytes> {
    let known = sorted(own, &[]);
    let is_unknown = |of: &Envelope<'_>| known.binary_search_by_key(&of.body, |known| known.body).is_err();
    let mut new = Vec::from_iter(envelopes(theirs).filter(is_unknown));
    if new.len() * (known.len() + 1) <= COMPARED_MAX {
        new.retain(|of| {
            let alone = entry([*of].into_iter()).unwrap_or_default();
            let merged = match rules.filter(|rules| rules.has_custodian()) {
                Some(rules) => merge_under(rules, own, &alone),
                None => merge(own, &alone),
            };
            merged.is_some_and(|merged| envelopes(&merged).any(|kept| kept.body == of.body))
        });
    }
    entry(new.into_iter())
}

fn deletions(value: &[u8]) -> impl Iterator<Item = (Bounds<'_>, Body<'_>)> {
    envelopes(value).filter_map(|of| of.open()).filter_map(|body| Some((body.bounds()?, body)))
}

/// The deletions in a partition's header.
pub struct Deleted<'h> {
    valid: Coverage<'h, u64>,
    /// These delete only frozen writes; see [`merge_under`].
    frozen: Coverage<'h, u64>,
}

impl<'h> Deleted<'h> {
    /// Without `rules`, every write is valid.
    pub fn new(rules: Option<&Rules>, header: Option<&'h [u8]>) -> Self {
        let with = |write_validity| {
            let has_it = |body: &Body<'_>| {
                rules.map_or(WriteValidity::Valid, |of| of.write_validity(body.client)) == write_validity
            };
            let chosen = deletions(header.unwrap_or_default()).filter(|(_, body)| has_it(body));
            Coverage::of(chosen.map(|(bounds, body)| (bounds, body.timestamp)))
        };
        Self { valid: with(WriteValidity::Valid), frozen: with(WriteValidity::Frozen) }
    }

    fn at(coverage: &Coverage<'_, u64>, name: &[u8]) -> Option<u64> {
        if name.is_empty() { None } else { coverage.at(clustering_of(name).unwrap_or_default()) }
    }

    /// What the deletions leave of an entry.
    pub(crate) fn purge(&self, name: &[u8], value: &Bytes) -> Option<Bytes> {
        let Some(deleted) = Self::at(&self.valid, name) else { return Some(value.clone()) };
        entry(envelopes(value).filter(|of| of.open().is_some_and(|body| body.timestamp > deleted)))
    }

    /// Like `Self::purge`, by the rules of `merge_under`. The entry may have been merged under earlier rules.
    pub fn purge_under(&self, rules: &Rules, name: &[u8], value: &Bytes) -> Option<Bytes> {
        let of_valid = Self::at(&self.valid, name);
        let of_frozen = of_valid.max(Self::at(&self.frozen, name));
        let is_left = |write: Body<'_>| {
            Some(write.timestamp)
                > if rules.write_validity(write.client) == WriteValidity::Frozen { of_frozen } else { of_valid }
        };
        let merged = merge_under(rules, value, &[]).unwrap_or_else(|| value.clone());
        entry(envelopes(&merged).filter(|of| of.open().is_some_and(is_left)))
    }
}

/// The body of `envelope` with the administrator as its signer.
pub fn countersigned(envelope: Envelope<'_>) -> Vec<u8> {
    [&CUSTODIAN.to_be_bytes()[..], envelope.body.get(4..).unwrap_or_default()].concat()
}

/// The entry in the format that CQL reads.
pub(crate) fn as_row(name: &[u8], value: &[u8]) -> Bytes {
    if name.is_empty() {
        let range = |(Bounds { start, end }, body): (Bounds<'_>, Body<'_>)| RangeChange {
            start: start.to_vec(),
            end: end.map(Vec::from),
            timestamp: body.timestamp.cast_signed(),
        };
        let change = PartitionChange { ranges: deletions(value).map(range).collect(), ..PartitionChange::default() };
        return change.into_entries().pop().map(|(_, header)| header).unwrap_or_default();
    }
    let deleted = deletions(value).map(|(_, body)| body.timestamp.cast_signed()).max();
    let cells = envelopes(value).filter_map(|of| of.open()).flat_map(Body::cells).collect();
    RowChange { deleted, cells }.encode(Grace::default())
}

#[cfg(test)]
mod laws;

#[cfg(test)]
mod tests {
    use super::*;
    use cql_txn::by_timestamp::merge_entries;
    use proptest::prelude::*;

    fn write() -> impl Strategy<Value = Bytes> {
        let cells = prop::collection::btree_map(0..3u16, prop::option::of(0..2u8), 0..3);
        (1..3u32, 0..4u64, cells).prop_map(|(client, timestamp, cells)| {
            let cell = |(column, value): (u16, Option<u8>)| {
                let value = value.map(|value| vec![value].into());
                CellChange { column, path: None, timestamp: 0, expiry: None, value }
            };
            let body = body(client, timestamp, &cells.into_iter().map(cell).collect::<Vec<_>>());
            entry([Envelope { body: &body, proof: b"proof" }].into_iter()).unwrap()
        })
    }

    /// Client 1 may write, and client 2 has this grant.
    fn rules(grant: crate::hardened::Grant) -> Rules {
        let valid = crate::hardened::Grant { write_until: 9, ..Default::default() };
        let grants = [(CUSTODIAN, valid), (1, valid), (2, grant)].into();
        Rules { version: 1, replicas: 4, group: 4, options: Default::default(), grants }
    }

    proptest! {
        #[test]
        fn frozen_writes_count_until_they_are_void_and_displace_nothing(writes in prop::collection::vec(write(), 1..7)) {
            let frozen = rules(crate::hardened::Grant { read_until: 0, write_until: 9, is_frozen: true });
            let void = rules(crate::hardened::Grant::default());
            let stored = writes.iter().fold(Bytes::default(), |all, of| merge_under(&frozen, &all, of).unwrap());
            let plain = |client_max: u32| {
                let counted = writes.iter().filter(|of| envelopes(of).all(|of| of.open().unwrap().client <= client_max));
                counted.cloned().reduce(|a, b| merge(&a, &b).unwrap())
            };
            prop_assert_eq!(Some(as_row(&[1], &stored)), plain(2).map(|all| as_row(&[1], &all)));
            prop_assert_eq!(Deleted::new(None, None).purge_under(&void, &[1], &stored), plain(1));
        }

        #[test]
        fn a_countersigned_write_displaces_its_original(original in write()) {
            let body = countersigned(envelopes(&original).next().unwrap());
            let copy = entry([Envelope { body: &body, proof: b"other" }].into_iter()).unwrap();
            prop_assert_eq!(merge(&original, &copy), Some(copy));
        }

        #[test]
        fn every_order_of_writes_gives_one_entry_and_the_row_of_a_quorum_table(
            (writes, shuffled) in prop::collection::vec(write(), 1..7)
                .prop_flat_map(|writes| (Just(writes.clone()), Just(writes).prop_shuffle())),
        ) {
            let fold = |writes: &[Bytes]| writes.iter().cloned().reduce(|a, b| merge(&a, &b).unwrap()).unwrap();
            let merged = fold(&writes);
            prop_assert_eq!(&merged, &fold(&shuffled));
            prop_assert!(is_valid(&[1], &merged));
            let plain = writes.iter().map(|of| as_row(&[1], of)).reduce(|a, b| merge_entries(&[1], &a, &b).unwrap());
            prop_assert_eq!(Some(as_row(&[1], &merged)), plain);
        }
    }
}
