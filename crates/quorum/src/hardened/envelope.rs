//! The entries of a hardened table. An entry holds the signed writes that still contribute to its row.
//!
//! ```text
//! entry      format=1 | (body | proof)*                       ascending bodies; byte strings have a u32 length
//! body       client u32 | timestamp u64 | deletes the row u8 | cell*                 ascending columns
//! cell       column u16 | has expiry u8 | [expiry u64] | has value u8 | [value]
//! proof      steps u8 | (sibling is left u8 | sibling 32)* | signature               a Merkle path to a signed root
//! ```
//!
//! The header of a partition holds only its newest deletion. Deletions are never purged, so a lying replica cannot
//! bring deleted data back.

use super::policy::Standing;
use super::{CUSTODIAN, Rules};
use crate::codec::{Reader, put_bytes};
use cql_txn::by_timestamp::{CellChange, Grace, RangeChange, RowChange};
use protocol::{Bytes, paranoid};
use smallvec::SmallVec;

const FORMAT: u8 = 1;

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
    /// Whether the write deletes the row or partition.
    pub is_deletion: bool,
    cells: &'a [u8],
}

impl<'a> Envelope<'a> {
    /// Decodes all of the body but its cells.
    pub fn open(&self) -> Option<Body<'a>> {
        let mut from = Reader(self.body);
        let client = from.u32()?;
        let timestamp = from.array().map(u64::from_be_bytes).filter(|time| time >> 63 == 0)?;
        Some(Body { client, timestamp, is_deletion: from.flag()?, cells: from.0 })
    }
}

impl<'a> Body<'a> {
    /// The cells, up to the first malformed one.
    pub fn cells(self) -> impl Iterator<Item = CellChange<'a>> {
        let mut from = Reader(self.cells);
        std::iter::from_fn(move || self.take_cell(&mut from))
    }

    fn take_cell(self, from: &mut Reader<'a>) -> Option<CellChange<'a>> {
        let column = from.array().map(u16::from_be_bytes)?;
        let expiry = from.optional(Reader::array)?.map(u64::from_be_bytes);
        let value = from.optional(Reader::bytes)?.map(Into::into);
        let is_valid = value.is_some() || expiry.is_none();
        is_valid.then_some(CellChange { column, path: None, timestamp: self.timestamp.cast_signed(), expiry, value })
    }

    fn is_valid(self, is_header: bool) -> bool {
        let mut from = Reader(self.cells);
        let mut last = None;
        while !from.is_empty() {
            match self.take_cell(&mut from) {
                Some(cell) if Some(cell.column) > last => last = Some(cell.column),
                _ => return false,
            }
        }
        self.is_deletion == last.is_none() && (self.is_deletion || !is_header)
    }
}

/// Encodes a body. `cells` must be sorted by column. Without any, the write deletes its row.
pub fn body(client: u32, timestamp: u64, cells: &[CellChange<'_>]) -> Vec<u8> {
    let size: usize = cells.iter().map(|cell| 16 + cell.value.as_ref().map_or(0, |value| value.len())).sum();
    let mut out = Vec::with_capacity(13 + size);
    out.extend_from_slice(&client.to_be_bytes());
    out.extend_from_slice(&timestamp.to_be_bytes());
    out.push(u8::from(cells.is_empty()));
    for cell in cells {
        out.extend_from_slice(&cell.column.to_be_bytes());
        out.push(u8::from(cell.expiry.is_some()));
        if let Some(expiry) = cell.expiry {
            out.extend_from_slice(&expiry.to_be_bytes());
        }
        out.push(u8::from(cell.value.is_some()));
        if let Some(value) = &cell.value {
            put_bytes(&mut out, value);
        }
    }
    out
}

/// The envelopes of an entry.
#[derive(Clone, Copy, Debug)]
pub struct Envelopes<'a>(Reader<'a>);

impl<'a> Iterator for Envelopes<'a> {
    type Item = Envelope<'a>;

    fn next(&mut self) -> Option<Envelope<'a>> {
        let mut from = self.0;
        let envelope = Envelope { body: from.bytes()?, proof: from.bytes()? };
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

pub(crate) fn is_valid(name: &[u8], value: &[u8]) -> bool {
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

type Sorted<'a> = SmallVec<[Envelope<'a>; 16]>;

/// The envelopes of both entries that hold the newest deletion or a winning cell.
pub(crate) fn merge(one: &[u8], other: &[u8]) -> Option<Bytes> {
    entry(survivors(&sorted(one, other))?.into_iter())
}

/// Like [`merge`], but without void writes, and a frozen write displaces no valid one. The result is empty if no write is
/// left.
pub(crate) fn merge_under(rules: &Rules, one: &[u8], other: &[u8]) -> Option<Bytes> {
    let mut all = sorted(one, other);
    all.retain(|of| standing(rules, of) != Standing::Void);
    let mut kept = survivors(&all)?;
    if all.iter().any(|of| standing(rules, of) == Standing::Frozen) {
        all.retain(|of| standing(rules, of) == Standing::Valid);
        kept.extend(survivors(&all)?);
        kept.sort();
        kept.dedup();
    }
    Some(entry(kept.into_iter()).unwrap_or_else(|| Bytes::copy_of(&[FORMAT])))
}

pub(crate) fn standing(rules: &Rules, envelope: &Envelope<'_>) -> Standing {
    envelope.open().map_or(Standing::Valid, |body| rules.standing(body.client))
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
    let bodies: SmallVec<[Body<'_>; 16]> = all.iter().map(Envelope::open).collect::<Option<_>>()?;
    let deletions = bodies.iter().zip(0..).filter(|(of, _)| of.is_deletion);
    let deletion = deletions.map(|(of, index)| (of.timestamp, of.client == CUSTODIAN, index)).max();
    let survivors = bodies.iter().zip(0..).filter(|(of, _)| Some(of.timestamp) > deletion.map(|(time, ..)| time));
    let mut cells: SmallVec<[(CellChange<'_>, usize); 24]> =
        survivors.flat_map(|(of, index)| of.cells().map(move |cell| (cell, index))).collect();
    cells.sort_unstable_by(|(a, one), (b, other)| (a.column, b.rank(), one).cmp(&(b.column, a.rank(), other)));
    cells.dedup_by_key(|(cell, _)| cell.column);
    let mut is_kept: SmallVec<[bool; 16]> = smallvec::smallvec![false; all.len()];
    for (_, index) in &cells {
        is_kept[*index] = true;
    }
    if let Some((.., index)) = deletion {
        is_kept[index] = true;
    }
    let kept: Sorted<'a> = all.iter().zip(&is_kept).filter(|(_, is_kept)| **is_kept).map(|(of, _)| *of).collect();
    paranoid!(kept.is_sorted_by(|one, next| one.body < next.body), "an entry has ascending bodies");
    paranoid!(
        kept.iter().filter_map(Envelope::open).filter(|body| body.is_deletion).count() <= 1,
        "an entry keeps only its newest deletion"
    );
    Some(kept)
}

fn deletions(value: &[u8]) -> impl Iterator<Item = Body<'_>> {
    envelopes(value).filter_map(|of| of.open()).filter(|of| of.is_deletion)
}

fn deleted_at(value: &[u8]) -> Option<u64> {
    deletions(value).map(|of| of.timestamp).max()
}

/// What the deletion in `header` leaves of a row's entry.
pub(crate) fn purge(header: Option<&[u8]>, value: &Bytes) -> Option<Bytes> {
    let Some(deleted) = header.and_then(deleted_at) else { return Some(value.clone()) };
    entry(envelopes(value).filter(|of| of.open().is_some_and(|body| body.timestamp > deleted)))
}

/// Like [`purge`], by the rules of [`merge_under`]. The entry may have been merged under earlier rules.
pub(crate) fn purge_under(rules: &Rules, header: Option<&[u8]>, value: &Bytes) -> Option<Bytes> {
    let is_deleted = |write: Body<'_>| {
        let covers = |deletion: Body<'_>| match rules.standing(deletion.client) {
            Standing::Valid => true,
            Standing::Frozen => rules.standing(write.client) == Standing::Frozen,
            Standing::Void => false,
        };
        deletions(header.unwrap_or_default()).any(|deletion| deletion.timestamp >= write.timestamp && covers(deletion))
    };
    let merged = merge_under(rules, value, &[]).unwrap_or_else(|| value.clone());
    entry(envelopes(&merged).filter(|of| of.open().is_some_and(|write| !is_deleted(write))))
}

/// The body of `envelope` with the administrator as its signer.
pub(crate) fn countersigned(envelope: Envelope<'_>) -> Vec<u8> {
    [&CUSTODIAN.to_be_bytes()[..], envelope.body.get(4..).unwrap_or_default()].concat()
}

/// The entry in the format that CQL reads.
pub(crate) fn as_row(name: &[u8], value: &[u8]) -> Bytes {
    let deleted = deleted_at(value).map(u64::cast_signed);
    match deleted {
        Some(timestamp) if name.is_empty() => {
            RangeChange { start: Vec::new(), end: None, timestamp }.encode(Grace::default()).into()
        }
        _ => {
            let cells = envelopes(value).filter_map(|of| of.open()).flat_map(Body::cells).collect();
            RowChange { deleted, cells }.encode(Grace::default())
        }
    }
}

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
        Rules { version: 1, replicas: 4, options: Default::default(), grants }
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
            prop_assert_eq!(purge_under(&void, None, &stored), plain(1));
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
