//! A query of one partition's entries, and a replica's answer. Each has exactly one encoding.
//!
//! ```text
//! query      backwards u8 | limit u32 | (start | has end u8 | [end])*        byte strings have a u32 length
//! answer     is cut u8 | (name | value)*                                     ascending names, the header first
//! ```
//!
//! A query whose first byte also has the flag 2 has a [`Narrowing`] in MessagePack after its limit.

use crate::codec::{encoded, put_bytes};
use crate::format::Format;
use cql_txn::Storage;
use cql_txn::by_timestamp::Narrowing;
use protocol::message::ReadOk;
use protocol::{Bytes, Entry, HEADER, Hlc, PartitionReader, Reader, RowFormat, Span, TableId, invariant, paranoid};

/// The most spans in a query, and the highest limit.
pub(crate) const ENTRIES_MAX: usize = 8192;

/// An answer is cut after the entry that brings it to this size.
const ANSWER_BYTES: usize = 1 << 20;

/// The flags in the first byte of a query.
const BACKWARDS: u8 = 1;
const NARROWED: u8 = 2;

/// Asks for the header and the first entries in some spans.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Query {
    /// Sorted, disjoint, not empty and without the header.
    pub spans: Vec<Span>,
    /// Whether the entries with the highest names come first.
    pub backwards: bool,
    /// The most entries besides the header.
    pub limit: u32,
    /// What the replicas of a quorum table leave out. Those of a hardened table ignore it.
    pub narrowing: Option<Box<Narrowing>>,
}

/// The entries that a query found.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Answer {
    /// Sorted by name.
    pub entries: Vec<Entry>,
    /// The last name that the answer covers, unless it covers all spans.
    pub cut: Option<Bytes>,
}

/// The span that holds only `name`.
pub fn point(name: &[u8]) -> Span {
    Span { start: Bytes::copy_of(name), end: Some([name, &[0]].concat().into()) }
}

impl Query {
    /// A query of one entry.
    pub fn of_name(name: &[u8]) -> Self {
        Self::new(vec![point(name)], false, 2)
    }

    /// A query that is not narrowed.
    pub fn new(spans: Vec<Span>, backwards: bool, limit: u32) -> Self {
        Self { spans, backwards, limit, narrowing: None }
    }

    /// The canonical bytes.
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(64);
        out.push(u8::from(self.backwards) | if self.narrowing.is_some() { NARROWED } else { 0 });
        out.extend_from_slice(&self.limit.to_be_bytes());
        if let Some(narrowing) = &self.narrowing {
            put_bytes(&mut out, &encoded(narrowing));
        }
        for span in &self.spans {
            put_bytes(&mut out, &span.start);
            out.push(u8::from(span.end.is_some()));
            if let Some(end) = &span.end {
                put_bytes(&mut out, end);
            }
        }
        out.into()
    }

    /// Returns `None` unless `bytes` are a valid query.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut from = Reader(bytes);
        let flags = from.u8().filter(|flags| *flags <= BACKWARDS | NARROWED)?;
        let limit = from.u32().filter(|limit| (1..=ENTRIES_MAX as u32).contains(limit))?;
        let mut narrowing = None;
        if flags & NARROWED != 0 {
            let bytes = from.u32_prefixed()?;
            narrowing = Some(Box::new(crate::decode(bytes).filter(|decoded: &Narrowing| encoded(decoded) == bytes)?));
        }
        let mut spans: Vec<Span> = Vec::new();
        while !from.is_empty() {
            let start = Bytes::copy_of(from.u32_prefixed()?);
            let end = from.optional(Reader::u32_prefixed)?.map(Bytes::copy_of);
            let is_ordered = spans.last().is_none_or(|last| last.end.as_ref().is_some_and(|end| *end <= start));
            let span = Span { start, end };
            if !is_ordered || span.is_empty() || span.start.is_empty() || spans.len() == ENTRIES_MAX {
                return None;
            }
            spans.push(span);
        }
        Some(Self { spans, backwards: flags & BACKWARDS != 0, limit, narrowing })
    }

    /// Whether the query covers the entry called `name`.
    pub fn contains(&self, name: &[u8]) -> bool {
        let started = self.spans.partition_point(|span| *span.start <= *name);
        self.spans[..started].last().is_some_and(|span| span.contains(name))
    }

    /// Whether an answer that is cut at `cut` covers `name`.
    pub fn reaches(&self, cut: Option<&Bytes>, name: &[u8]) -> bool {
        name.is_empty() || cut.is_none_or(|cut| if self.backwards { name >= &**cut } else { name <= &**cut })
    }

    fn is_full(&self, entries: usize, bytes: usize) -> bool {
        entries >= self.limit as usize || bytes >= ANSWER_BYTES
    }

    /// The encoded answer of a replica. Data that can be purged at `now` is left out, so that the answer does not
    /// depend on what has been purged.
    pub fn answer(&self, table: TableId, rows: &mut dyn PartitionReader, now: Hlc) -> Vec<u8> {
        self.answer_in(&Format, table, rows, now)
    }

    /// Like [`Self::answer`], for entries that `format` purges.
    pub fn answer_in(
        &self,
        format: &dyn RowFormat,
        table: TableId,
        rows: &mut dyn PartitionReader,
        now: Hlc,
    ) -> Vec<u8> {
        self.answer_within(format, table, rows, now, usize::MAX)
    }

    /// Like [`Self::answer_in`], but returns only the size of an answer above `bytes_max`; see [`Format::answer_size`].
    pub(crate) fn answer_within(
        &self,
        format: &dyn RowFormat,
        table: TableId,
        rows: &mut dyn PartitionReader,
        now: Hlc,
        bytes_max: usize,
    ) -> Vec<u8> {
        let header = rows.get(HEADER);
        let purge = format.purge(table, header.as_deref(), now);
        let mut entries: Vec<Entry> = Vec::new();
        let mut bytes = 0;
        let narrowing = self.narrowing.as_deref().filter(|_| !Storage::is_hardened(table));
        let sieve = narrowing.and_then(Narrowing::sieve);
        let lookup = narrowing.and_then(|narrowing| narrowing.lookup.as_ref());
        let mut visit = |name: &[u8], value: &Bytes| {
            let kept = match &sieve {
                Some(sieve) => sieve.pass(name, value, |value| purge(name, value)),
                None => purge(name, value),
            };
            if let Some(value) = kept {
                bytes += name.len() + Format::weight(table, &value);
                entries.push((Bytes::copy_of(name), value));
            }
            !self.is_full(entries.len(), bytes)
        };
        let mut spans = self.spans.iter();
        let mut goes_on = true;
        while goes_on && let Some(span) = if self.backwards { spans.next_back() } else { spans.next() } {
            if span.end.as_ref().is_some_and(|end| end.strip_suffix(&[0]) == Some(&span.start)) {
                goes_on = rows.get(&span.start).is_none_or(|value| visit(&span.start, &value));
            } else {
                let mut visit = |name: &[u8], value: &Bytes| {
                    goes_on = visit(name, value);
                    goes_on
                };
                match lookup {
                    Some(lookup) => rows.scan_terms(std::slice::from_ref(lookup), span, self.backwards, &mut visit),
                    None => rows.scan(span, self.backwards, &mut visit),
                }
            }
        }
        if self.backwards {
            entries.reverse();
        }
        invariant!(entries.len() <= self.limit as usize, "an answer keeps to the limit of its query");
        paranoid!(entries.is_sorted_by(|one, next| one.0 < next.0), "an answer has ascending names");
        let header = header.as_ref().and_then(|header| purge(HEADER, header)).map(|header| (Bytes::default(), header));
        let all = header.iter().chain(&entries).map(|(name, value)| (&**name, &**value));
        let size = encoded_size(all.clone());
        if size > bytes_max {
            return [ReadOk::WITHHELD, &(size as u64).to_be_bytes()].concat();
        }
        encode_answer(!goes_on, all)
    }
}

fn encoded_size<'e>(entries: impl Iterator<Item = (&'e [u8], &'e [u8])>) -> usize {
    1 + entries.map(|(name, value)| 8 + name.len() + value.len()).sum::<usize>()
}

/// The canonical bytes of an answer.
pub(crate) fn encode_answer<'e>(is_cut: bool, entries: impl Iterator<Item = (&'e [u8], &'e [u8])> + Clone) -> Vec<u8> {
    let mut out = Vec::with_capacity(encoded_size(entries.clone()));
    out.push(u8::from(is_cut));
    for (name, value) in entries {
        put_bytes(&mut out, name);
        put_bytes(&mut out, value);
    }
    out
}

impl Answer {
    /// The bytes of its entries.
    pub fn size(&self) -> usize {
        self.entries.iter().map(|(name, value)| name.len() + value.len()).sum()
    }

    /// The bytes that a replica would send.
    pub fn encode(&self) -> Vec<u8> {
        encode_answer(self.cut.is_some(), self.entries.iter().map(|(name, value)| (&**name, &**value)))
    }

    /// Returns `None` unless a replica of `table` could have given `bytes` as its answer to `query`.
    pub fn decode(table: TableId, query: &Query, bytes: &[u8]) -> Option<Self> {
        let mut from = Reader(bytes);
        let is_cut = from.flag()?;
        let mut entries = Vec::<Entry>::new();
        while !from.is_empty() {
            let name = from.u32_prefixed()?;
            let value = from.u32_prefixed()?;
            let is_ordered = entries.last().is_none_or(|(last, _)| **last < *name);
            let is_asked = name.is_empty() || query.contains(name);
            if !is_ordered || !is_asked || entries.len() > query.limit as usize || !Format::is_valid(table, name, value)
            {
                return None;
            }
            entries.push((Bytes::copy_of(name), Bytes::copy_of(value)));
        }
        if !is_cut {
            return Some(Self { entries, cut: None });
        }
        // A cut is valid only in a full answer. A liar could otherwise slow a read down to one row per query.
        let rows = entries.iter().filter(|(name, _)| !name.is_empty());
        let weight = rows.clone().map(|(name, value)| name.len() + Format::weight(table, value)).sum();
        let last = if query.backwards { rows.clone().next() } else { rows.clone().next_back() };
        if !query.is_full(rows.count(), weight) {
            return None;
        }
        let cut = Some(last?.0.clone());
        Some(Self { entries, cut })
    }

    /// Merges the answers of several replicas, as far as all of them reach.
    pub fn merge<'a>(table: TableId, query: &Query, answers: impl Iterator<Item = &'a Self> + Clone) -> Self {
        // Beyond the earliest cut, fewer replicas have answered than the read needs.
        let cuts = answers.clone().filter_map(|answer| answer.cut.as_ref());
        let cut = if query.backwards { cuts.max() } else { cuts.min() };
        let mut entries: Vec<Entry> = answers.flat_map(|answer| &answer.entries).cloned().collect();
        entries.retain(|(name, _)| query.reaches(cut, name));
        entries.sort_by(|one, other| one.0.cmp(&other.0));
        entries.dedup_by(|next, kept| {
            if next.0 == kept.0 && next.1 != kept.1 {
                kept.1 = Format::merged(table, &kept.0, &kept.1, &next.1);
            }
            next.0 == kept.0
        });
        paranoid!(entries.is_sorted_by(|one, next| one.0 < next.0), "a merged answer has each name once and in order");
        Self { entries, cut: cut.cloned() }
    }

    /// Like [`Self::merge`], for a narrowed query. A row on which the `answers` differ gets an empty value, and so do all
    /// if their headers differ. Such a row must be read again, whole.
    pub fn merge_narrowed<'a>(table: TableId, query: &Query, answers: impl Iterator<Item = &'a Self> + Clone) -> Self {
        let is_in_all = |entry: &Entry| answers.clone().all(|answer| answer.entries.binary_search(entry).is_ok());
        let mut merged = Self::merge(table, query, answers.clone());
        let headers_differ = merged.entries.first().is_some_and(|first| *first.0 == *HEADER && !is_in_all(first));
        for entry in merged.entries.iter_mut().filter(|(name, _)| **name != *HEADER) {
            if headers_differ || !is_in_all(entry) {
                entry.1 = Bytes::default();
            }
        }
        merged
    }

    /// The entries that `other` lacks or has with another value.
    pub fn missing_in(&self, other: &Self) -> Vec<Entry> {
        self.entries.iter().filter(|entry| other.entries.binary_search(entry).is_err()).cloned().collect()
    }
}
