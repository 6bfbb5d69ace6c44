//! Compares a record of the source with the target's, and decides how to repair a lasting difference.
//!
//! The application writes to one cluster after the other, so a single look can find a difference that is about to
//! vanish. A difference counts only if several looks in a row find it in the same place, and not if both clusters keep
//! getting new cells there.

use super::layout::{Layout, shortened, shown};
use super::record::{Cell, Key, Record};
use super::write::{Statement, Writer};
use cql_txn::{Type, quote_name};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};

#[derive(Clone, Copy, Debug)]
pub(crate) struct Rules {
    pub(crate) compares_write_times: bool,
    /// In seconds. Each cluster counts a TTL from when the write reaches it.
    pub(crate) expiry_tolerance: i64,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Place {
    /// Only one cluster has the row.
    Row,
    /// A column, with the canonical form of [`Cell::element`]. A list is one place.
    Cell(usize, Vec<u8>),
}

#[derive(Debug)]
pub(super) struct Difference {
    text: String,
    /// Digests of the source's and the target's cell. A counter has none, because a new value inherits an old error.
    digests: Option<[u64; 2]>,
}

impl Difference {
    /// Whether writes to both clusters have replaced the cells of an `earlier` difference.
    fn supersedes(&self, earlier: &Self) -> bool {
        self.digests.zip(earlier.digests).is_some_and(|(new, old)| new[0] != old[0] && new[1] != old[1])
    }
}

/// Whether two records with the same key differ at `now`, in microseconds.
pub(crate) fn differs(
    layout: &Layout,
    rules: Rules,
    source: Option<&Record>,
    target: Option<&Record>,
    now: i64,
) -> bool {
    !Comparison { layout, rules, second: now / 1_000_000 }.differences(source, target).is_empty()
}

/// The statements for one row that differs, and what they do to the target.
pub(crate) struct Repair<'r> {
    pub(crate) key: &'r Key,
    pub(crate) statements: Vec<Statement>,
    pub(crate) deletes_row: bool,
    /// Whether the row stays, but loses a value that the last look has seen.
    pub(crate) overwrites: bool,
    /// Where they write or delete single cells.
    pub(super) places: BTreeSet<Place>,
    /// The source's cells that they write.
    pub(super) written: Vec<&'r Cell>,
    /// The latest of their timestamps.
    pub(super) timestamp: i64,
}

/// A key whose records differed once.
#[derive(Debug)]
pub(crate) struct Suspect {
    pub(crate) key: Key,
    /// When the first look began, in microseconds.
    since: Option<i64>,
    /// Those that every look has found, as the last one describes them.
    differences: BTreeMap<Place, Difference>,
    source: Option<Record>,
    target: Option<Record>,
    /// The target's record at the look before the last.
    earlier_target: Option<Record>,
}

impl Suspect {
    pub(crate) fn new(key: Key) -> Self {
        Self { key, since: None, differences: BTreeMap::new(), source: None, target: None, earlier_target: None }
    }

    /// Takes the result of a look that began at `now`, in microseconds.
    pub(crate) fn observe(
        &mut self,
        layout: &Layout,
        rules: Rules,
        source: Option<Record>,
        target: Option<Record>,
        now: i64,
    ) {
        let mut found =
            Comparison { layout, rules, second: now / 1_000_000 }.differences(source.as_ref(), target.as_ref());
        found.retain(|place, new| {
            self.since.is_none() || self.differences.get(place).is_some_and(|old| !new.supersedes(old))
        });
        self.differences = found;
        self.since.get_or_insert(now);
        self.source = source;
        self.earlier_target = std::mem::replace(&mut self.target, target);
    }

    pub(crate) fn differs(&self) -> bool {
        !self.differences.is_empty()
    }

    pub(crate) fn lines(&self, layout: &Layout) -> impl Iterator<Item = String> {
        let row = layout.place(&self.key);
        self.differences.values().map(move |difference| format!("{row}: {}", difference.text))
    }

    /// Why the target's row may be one that the application has written after its switch to the target. It had not switched
    /// at `began`, in microseconds.
    pub(crate) fn may_be_newer(&self, began: i64) -> Option<&'static str> {
        let target = self.target.as_ref()?;
        if self.source.is_none() && target.is_bare() {
            return Some("only the target has the row, and its write time is unknown");
        }
        let known = self.source.as_ref().and_then(|source| source.write_time(i64::MAX)).max(Some(began));
        (target.write_time(i64::MAX) > known).then_some("it was written at the target after this run had begun")
    }

    /// The statements that make the target equal to the source, as far as timestamps allow.
    ///
    /// They delete only what the target had a whole look before the source was found without it. The application has
    /// therefore not merely written it to the target first.
    pub(crate) fn repair(&self, layout: &Layout) -> Repair<'_> {
        let since = self.since.unwrap_or_default();
        // The target may have an old deletion, to which a marker with the least timestamp would lose.
        let mut writer = Writer::new(layout, &self.key, self.source.as_ref(), since, since);
        let is_whole = self.differences.contains_key(&Place::Row);
        let mut deletes_row = false;
        let mut wanted = cells_of(self.source.as_ref());
        let mut surplus = Vec::new();
        match (&self.source, &self.earlier_target) {
            (None, _) if layout.may_respell_keys() => {}
            (None, Some(row)) if is_whole => {
                writer.delete_row(row);
                deletes_row = true;
            }
            (None, None) => {}
            (Some(_), _) if is_whole => writer.write(&wanted, true),
            (_, target) => {
                wanted.retain(|cell| self.differences.contains_key(&place_of(layout, cell)));
                // The elements of a list have one place, and differ by their values.
                let identity = |cell: &Cell| match layout.columns[cell.column].ty {
                    Type::List(ref of) => (place_of(layout, cell), canonical(of, &cell.value)),
                    _ => (place_of(layout, cell), Vec::new()),
                };
                let kept: BTreeSet<_> = wanted.iter().map(|cell| identity(cell)).collect();
                surplus = cells_of(target.as_ref());
                surplus.retain(|cell| {
                    self.differences.contains_key(&place_of(layout, cell)) && !kept.contains(&identity(cell))
                });
                writer.write(&wanted, false);
                writer.delete_cells(&surplus);
            }
        }
        let places = BTreeSet::from_iter(wanted.iter().chain(&surplus).map(|cell| place_of(layout, cell)));
        let overwrites = cells_of(self.target.as_ref()).iter().any(|cell| places.contains(&place_of(layout, cell)));
        let Writer { statements, newest: timestamp, .. } = writer;
        Repair { key: &self.key, statements, deletes_row, overwrites, places, written: wanted, timestamp }
    }
}

pub(super) fn cells_of(record: Option<&Record>) -> Vec<&Cell> {
    record.into_iter().flat_map(|record| &record.cells).collect()
}

/// The target stores this form, and the source the bytes that it was given.
fn canonical(ty: &Type, value: &[u8]) -> Vec<u8> {
    ty.canonical(value).map_or_else(|_| value.to_vec(), |value| value.into_owned())
}

/// The types of a cell's element and value.
fn types_of<'l>(layout: &'l Layout, cell: &Cell) -> (&'l Type, &'l Type) {
    const BYTES: &Type = &Type::Blob;
    match &layout.columns[cell.column].ty {
        Type::Set(of) => (of, BYTES),
        Type::Map(of) => (&of.0, &of.1),
        Type::List(of) => (BYTES, of),
        Type::User(user) => (BYTES, &user.fields[cell.field_number()].1),
        whole => (BYTES, whole),
    }
}

pub(super) fn canonical_value(layout: &Layout, cell: &Cell) -> Vec<u8> {
    canonical(types_of(layout, cell).1, &cell.value)
}

pub(super) fn have_same_value(layout: &Layout, one: &Cell, other: &Cell) -> bool {
    one.value == other.value || canonical_value(layout, one) == canonical_value(layout, other)
}

pub(super) fn place_of(layout: &Layout, cell: &Cell) -> Place {
    Place::Cell(cell.column, canonical(types_of(layout, cell).0, &cell.element))
}

pub(super) struct Comparison<'c> {
    pub(super) layout: &'c Layout,
    pub(super) rules: Rules,
    /// The present, in seconds since 1970.
    pub(super) second: i64,
}

impl Comparison<'_> {
    fn differences(&self, source: Option<&Record>, target: Option<&Record>) -> BTreeMap<Place, Difference> {
        let mut found = BTreeMap::new();
        if let (Some(row), None) | (None, Some(row)) = (source, target)
            && row.key.clustering.is_some()
        {
            if row.is_bare() || !row.cells.iter().all(|cell| self.is_expiring(cell)) {
                let text = if source.is_some() { "the target lacks the row" } else { "only the target has the row" };
                found.insert(Place::Row, Difference { text: text.to_owned(), digests: None });
            }
            return found;
        }
        let mut places: BTreeMap<Place, [Vec<&Cell>; 2]> = BTreeMap::new();
        for (side, record) in [source, target].into_iter().enumerate() {
            for cell in cells_of(record) {
                places.entry(place_of(self.layout, cell)).or_default()[side].push(cell);
            }
        }
        for (place, [source, target]) in places {
            if let Some(difference) = self.first_difference(&source, &target) {
                found.insert(place, difference);
            }
        }
        found
    }

    /// Whether the other cluster's copy of `cell` may have expired already.
    fn is_expiring(&self, cell: &Cell) -> bool {
        let expiry = cell.stamp.and_then(|stamp| stamp.expiry);
        expiry.is_some_and(|expiry| expiry <= self.second.saturating_add(self.rules.expiry_tolerance).saturating_add(1))
    }

    /// Compares the cells of one place. Only a list has more than one.
    pub(super) fn first_difference(&self, source: &[&Cell], target: &[&Cell]) -> Option<Difference> {
        let mut left = source;
        let mut right = target;
        let text = loop {
            match (left, right) {
                ([], []) => return None,
                ([one, rest @ ..], [other, others @ ..]) if have_same_value(self.layout, one, other) => {
                    if let Some(difference) = self.difference_in_time(one, other) {
                        break format!("{}: {difference}", self.name_of(one, source.len() - left.len()));
                    }
                    left = rest;
                    right = others;
                }
                ([one, rest @ ..], _) if self.is_expiring(one) => left = rest,
                (_, [other, others @ ..]) if self.is_expiring(other) => right = others,
                ([cell, ..], _) | (_, [cell, ..]) => {
                    let name = self.name_of(cell, source.len() - left.len());
                    let [one, other] = [left, right].map(|cells| self.describe(cells.first().copied()));
                    break format!("{name}: the source has {one}, the target {other}");
                }
            }
        };
        let digest = |(rest, all): (&[&Cell], &[&Cell])| {
            let mut hasher = DefaultHasher::new();
            // A list that merely lags behind changes at its end.
            rest.first().or(all.last()).map(|cell| (&cell.value, cell.stamp.map(|of| of.timestamp))).hash(&mut hasher);
            hasher.finish()
        };
        let digests = (!self.layout.has_counters()).then(|| [(left, source), (right, target)].map(digest));
        Some(Difference { text, digests })
    }

    fn difference_in_time(&self, source: &Cell, target: &Cell) -> Option<String> {
        let (source, target) = source.stamp.zip(target.stamp)?;
        if self.rules.compares_write_times && source.timestamp != target.timestamp {
            return Some(format!("write time {} at the source, {} at the target", source.timestamp, target.timestamp));
        }
        let is_close = match (source.expiry, target.expiry) {
            (Some(one), Some(other)) => (one - other).abs() <= self.rules.expiry_tolerance,
            (one, other) => one == other,
        };
        let ttl =
            |expiry: Option<i64>| expiry.map_or("none".to_owned(), |expiry| format!("{} s", expiry - self.second));
        (!is_close).then(|| format!("TTL {} at the source, {} at the target", ttl(source.expiry), ttl(target.expiry)))
    }

    pub(super) fn name_of(&self, cell: &Cell, index: usize) -> String {
        let column = &self.layout.columns[cell.column];
        let name = shortened(quote_name(&column.name));
        match &column.ty {
            Type::List(_) => format!("{name}[{index}]"),
            Type::Set(_) | Type::Map(_) => format!("{name}[{}]", shown(types_of(self.layout, cell).0, &cell.element)),
            Type::User(user) => format!("{name}.{}", quote_name(&user.fields[cell.field_number()].0)),
            _ => name,
        }
    }

    pub(super) fn describe(&self, cell: Option<&Cell>) -> String {
        let Some(cell) = cell else { return "nothing".to_owned() };
        let value = match self.layout.columns[cell.column].ty {
            Type::Set(_) => "the element".to_owned(),
            _ => shown(types_of(self.layout, cell).1, &cell.value),
        };
        match cell.stamp {
            Some(stamp) => format!("{value} (written at {})", stamp.timestamp),
            None => value,
        }
    }
}
