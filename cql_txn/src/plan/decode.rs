//! Decodes a plan. Every index is checked here, so execution can use indices without checks.

use super::{
    ANY_VALUE, Assigned, COMPARISONS, CONTAINS, CONTAINS_KEY, COUNTS_ROWS, ColumnRef, Columns, FIRST_COMPARISON,
    FUNCTIONS, Filter, FilterKind, HAS_BUDGET, HAS_CHECKS, HAS_LOGIC, Header, IN, IS_TRANSACTION, Item, List, Logic,
    MAY_COMPLETE, Name, OMITS_COLUMNS, ON_OVERFLOW_SHIFT, Op, PAGED, PageLimit, Part, Plan, PlanColumn, PlanKey,
    PlanTable, PlanWrite, Read, ReadMode, Returning, Slice, Steps, Test, Value, WriteKind, fetched_of, layout_of,
};
use crate::overflow::OnOverflow;
use cql_schema::decode_exactly;
use cql_syntax::ast::Comparison;
use cql_value::Type;
use cql_value::encoding::Reader;
use protocol::TableId;
use std::borrow::Cow;

impl<'a> Plan<'a> {
    /// Decodes a body; `None` if it is malformed, has trailing bytes or holds an index out of range.
    pub(crate) fn decode(bytes: &'a [u8], version: u8) -> Option<Self> {
        let mut from = Reader(bytes);
        let context = Context::take(&mut from, version)?;
        let conditions =
            entries(&mut from, 3, |from| Some((context.take_reference(from)?, take_test(from, context.is_v2())?)))?;
        let conditions_fit = conditions
            .iter()
            .all(|(at, test)| at.column.is_some() || matches!(test, Test::Null | Test::NotNull | Test::AnyValue));
        let returning = context.take_returning(&mut from)?;
        let writes = entries(&mut from, 5, |from| context.take_write(from))?;
        let logic = match context.has_logic {
            true => Some(Logic::decode(std::mem::take(&mut from.0), &writes, |read| context.read_columns(read))?),
            false => None,
        };
        let Context { header, tables, keys, reads, .. } = context;
        let steps = Steps { header: header.map(Cow::Owned), keys, reads, conditions, returning, writes, logic };
        from.end(Self { tables, steps }).filter(|_| conditions_fit)
    }

    /// The number of reads, without decoding them.
    pub(crate) fn count_reads(bytes: &[u8], version: u8) -> Option<usize> {
        let from = &mut Reader(bytes);
        match layout_of(version) {
            crate::BLOB_VERSION => {}
            crate::PLAN_VERSION_2 => drop(take_header(from)?),
            _ => return None,
        }
        entries(from, 8, |from| take_table(from).map(drop))?;
        entries(from, 2, |from| from.count().and_then(|_| from.bytes()).map(drop))?;
        from.count()
    }

    /// [`Header::omits_columns`], without decoding the plan.
    pub(crate) fn omits_columns(bytes: &[u8], version: u8) -> bool {
        layout_of(version) == crate::PLAN_VERSION_2 && bytes.first().is_some_and(|flags| flags & OMITS_COLUMNS != 0)
    }

    /// Decodes only the tables, keys and reads, which is all that a replica needs to serve a read.
    pub(crate) fn decode_reads(bytes: &'a [u8], version: u8) -> Option<Self> {
        let Context { header, tables, keys, reads, .. } = Context::take(&mut Reader(bytes), version)?;
        let steps = Steps {
            header: header.map(Cow::Owned),
            keys,
            reads,
            conditions: Vec::new(),
            returning: Returning::Nothing,
            writes: Vec::new(),
            logic: None,
        };
        Some(Self { tables, steps })
    }
}

impl<'a> Columns<'a> {
    fn take(from: &mut Reader<'a>, bound: usize) -> Option<Self> {
        let count = from.count_of(2)?;
        let columns = Columns(Cow::Borrowed(from.take(count * 2)?));
        let fits = columns.iter().all(|column| fetched_of(column).1 < bound);
        fits.then_some(columns)
    }
}

/// Decodes a count followed by that many entries of at least `size` bytes each.
fn entries<'a, T>(
    from: &mut Reader<'a>,
    size: usize,
    mut entry: impl FnMut(&mut Reader<'a>) -> Option<T>,
) -> Option<Vec<T>> {
    let count = from.count_of(size)?;
    let mut entries = Vec::with_capacity(count);
    for _ in 0..count {
        entries.push(entry(from)?);
    }
    Some(entries)
}

/// Like [`entries`], for those of which a plan usually has one.
fn list<'a, T>(
    from: &mut Reader<'a>,
    size: usize,
    mut entry: impl FnMut(&mut Reader<'a>) -> Option<T>,
) -> Option<List<T>> {
    (0..from.count_of(size)?).map(|_| entry(from)).collect()
}

fn comparison(code: u8) -> Option<&'static Comparison> {
    COMPARISONS.get(usize::from(code.checked_sub(FIRST_COMPARISON)?))
}

fn take_filter<'a>(from: &mut Reader<'a>, bound: usize, is_v2: bool) -> Option<Filter<'a>> {
    let column = from.count().filter(|column| *column < bound)?;
    let (kind, is_negated) = FilterKind::take(from, bound - column, is_v2)?;
    let values = entries(from, 1, |from| from.bytes().map(Cow::Borrowed))?;
    Some(Filter { column, kind, is_negated, values })
}

fn take_limit(from: &mut Reader<'_>) -> Option<Option<u32>> {
    Some(from.count()?.checked_sub(1).map(|limit| limit as u32))
}

fn take_page(from: &mut Reader<'_>) -> Option<PageLimit> {
    let rows = from.count()? as u32;
    let bytes = from.count()? as u32;
    let flags = from.u8().filter(|flags| *flags <= MAY_COMPLETE | COUNTS_ROWS)?;
    Some(PageLimit { rows, bytes, may_complete: flags & MAY_COMPLETE != 0, counts_rows: flags & COUNTS_ROWS != 0 })
}

/// Also returns whether the plan has a [`Logic`].
fn take_header(from: &mut Reader<'_>) -> Option<(Header, bool)> {
    let flags = from.u8().filter(|flags| *flags <= IS_TRANSACTION | HAS_LOGIC | HAS_CHECKS | OMITS_COLUMNS)?;
    let dropped = entries(from, 1, |from| entries(from, 2, Reader::u16).filter(|ids| ids.is_sorted()))?;
    let checks = if flags & HAS_CHECKS != 0 { decode_exactly(from.bytes()?)? } else { Vec::new() };
    let omits_columns = flags & OMITS_COLUMNS != 0;
    Some((
        Header { is_transaction: flags & IS_TRANSACTION != 0, dropped, checks, omits_columns },
        flags & HAS_LOGIC != 0,
    ))
}

fn take_table<'a>(from: &mut Reader<'a>) -> Option<PlanTable<'a>> {
    let id = TableId(from.u32()?);
    let name = Name(Cow::Borrowed(from.bytes()?));
    let (partition_count, clustering_count) = (usize::from(from.u8()?), usize::from(from.u8()?));
    let mut all_flags = 0;
    let columns = entries(from, 5, |from| {
        let id = from.u16()?;
        let flags = from.u8()?;
        all_flags |= flags;
        let ty = Type::take_from(from)?;
        let name = Name(Cow::Borrowed(from.bytes()?));
        Some(PlanColumn { id, ty, descending: flags & 1 != 0, is_static: flags & 2 != 0, name })
    })?;
    let on_overflow = match all_flags >> ON_OVERFLOW_SHIFT {
        0 => OnOverflow::Wrap,
        1 => OnOverflow::Warn,
        2 => OnOverflow::Fail,
        _ => return None,
    };
    let fits = partition_count > 0 && partition_count + clustering_count <= columns.len();
    fits.then_some(PlanTable { id, name, partition_count, clustering_count, columns, on_overflow })
}

fn take_slice<'a>(from: &mut Reader<'a>) -> Option<Slice<'a>> {
    match from.u8()? {
        0 => Some(Slice::Prefix(Cow::Borrowed(from.bytes()?))),
        1 => Some(Slice::Between(Cow::Borrowed(from.bytes()?), from.nullable()?.map(Cow::Borrowed))),
        _ => None,
    }
}

fn take_part<'a>(from: &mut Reader<'a>) -> Option<Part<'a>> {
    match from.u8()? {
        0 => Some(Part::Whole),
        1 => from.bytes().map(|key| Part::Element(Cow::Borrowed(key))),
        2 => from.u16().map(Part::Field),
        _ => None,
    }
}

fn take_test<'a>(from: &mut Reader<'a>, is_v2: bool) -> Option<Test<'a>> {
    match from.u8()? {
        0 => Some(Test::Null),
        1 => Some(Test::NotNull),
        ANY_VALUE if is_v2 => Some(Test::AnyValue),
        IN => entries(from, 1, |from| Some(from.nullable()?.map(Cow::Borrowed))).map(Test::In),
        CONTAINS => from.bytes().map(|value| Test::Contains(Cow::Borrowed(value))),
        CONTAINS_KEY => from.bytes().map(|value| Test::ContainsKey(Cow::Borrowed(value))),
        code => {
            let comparison = comparison(code)?;
            Some(Test::Compare(*comparison, Cow::Borrowed(from.bytes()?)))
        }
    }
}

/// The leading sections of a plan, against which later indices are checked.
struct Context<'a> {
    header: Option<Header>,
    has_logic: bool,
    tables: List<PlanTable<'a>>,
    keys: List<PlanKey<'a>>,
    reads: Vec<Read<'a>>,
}

impl<'a> Context<'a> {
    fn take(from: &mut Reader<'a>, version: u8) -> Option<Self> {
        let header = match layout_of(version) {
            crate::BLOB_VERSION => None,
            crate::PLAN_VERSION_2 => Some(take_header(from)?),
            _ => return None,
        };
        let (header, has_logic) = header.map_or((None, false), |(header, has_logic)| (Some(header), has_logic));
        let mut context =
            Self { header, has_logic, tables: list(from, 8, take_table)?, keys: List::new(), reads: Vec::new() };
        context.keys = list(from, 2, |from| context.take_key(from))?;
        context.reads = entries(from, 5, |from| context.take_read(from))?;
        context.header.as_ref().is_none_or(|header| header.dropped.len() == context.tables.len()).then_some(context)
    }

    fn is_v2(&self) -> bool {
        self.header.is_some()
    }

    fn take_key(&self, from: &mut Reader<'a>) -> Option<PlanKey<'a>> {
        let table = from.count().filter(|table| *table < self.tables.len())?;
        Some(PlanKey { table, partition: Cow::Borrowed(from.bytes()?) })
    }

    /// How many columns the table of `key` has.
    fn column_count(&self, key: usize) -> Option<usize> {
        Some(self.tables.get(self.keys.get(key)?.table)?.columns.len())
    }

    fn take_read(&self, from: &mut Reader<'a>) -> Option<Read<'a>> {
        let key = from.count()?;
        let slices = list(from, 2, take_slice)?;
        let (limit, flags) = (take_limit(from)?, from.u8()?);
        let budget = if flags & HAS_BUDGET != 0 { Some(from.count().filter(|_| self.is_v2())? as u32) } else { None };
        let mode = match (flags & !HAS_BUDGET) >> 1 {
            0 => ReadMode::Select,
            1 if self.is_v2() => ReadMode::Tested,
            2 if self.is_v2() => ReadMode::TestedStatics,
            3 if self.is_v2() => ReadMode::Stored,
            4 if self.is_v2() => ReadMode::Occupied,
            5 if self.is_v2() => ReadMode::Retained,
            _ => return None,
        };
        let backwards = flags & 1 != 0;
        Some(Read {
            key,
            slices,
            limit,
            backwards,
            mode,
            budget,
            columns: Columns::take(from, self.column_count(key)?)?,
        })
    }

    fn read_columns(&self, read: usize) -> Option<usize> {
        self.column_count(self.reads.get(read)?.key)
    }

    fn take_reference(&self, from: &mut Reader<'a>) -> Option<ColumnRef<'a>> {
        let read = from.count()?;
        let bound = self.read_columns(read)?;
        let Some(column) = from.count()?.checked_sub(1) else {
            return Some(ColumnRef { read, column: None, part: Part::Whole });
        };
        let part = take_part(from)?;
        (column < bound).then_some(ColumnRef { read, column: Some(column), part })
    }

    fn take_returning(&self, from: &mut Reader<'a>) -> Option<Returning<'a>> {
        let (page, kind) = match from.u8()? {
            PAGED if self.is_v2() => (Some(take_page(from)?), from.u8().filter(|kind| matches!(kind, 1 | 4 | 6))?),
            kind => (None, kind),
        };
        match kind {
            0 => Some(Returning::Nothing),
            kind @ (1 | 4 | 6) if kind != 6 || self.is_v2() => {
                let (first, reads, limit) = (from.count()?, from.count()?, take_limit(from)?);
                let last = first.checked_add(reads).filter(|end| *end <= self.reads.len());
                // Without a read there are no rows, so column indices are never used.
                let bound = if reads == 0 { usize::MAX } else { self.read_columns(first)? };
                let is_one_table = (first..last?)
                    .all(|read| self.table_of(read).is_some() && self.table_of(read) == self.table_of(first));
                let items = entries(from, 3, |from| take_item(from, bound))?;
                let filters = match kind {
                    4 | 6 => entries(from, 3, |from| take_filter(from, bound, self.is_v2()))?,
                    _ => Vec::new(),
                };
                let per_partition = if kind == 6 { take_limit(from)? } else { None };
                is_one_table.then_some(Returning::Rows { first, reads, limit, per_partition, items, filters, page })
            }
            2 => entries(from, 2, |from| self.take_reference(from))
                .filter(|references| !references.is_empty())
                .map(Returning::References),
            3 => {
                let read = from.count()?.checked_sub(1);
                let bound = match read {
                    Some(read) => self.read_columns(read)?,
                    None => 0,
                };
                Some(Returning::Applied { read, columns: Columns::take(from, bound)? })
            }
            5 if self.is_v2() => {
                let read = from.count()?;
                Some(Returning::Conditional { read, columns: Columns::take(from, self.read_columns(read)?)? })
            }
            _ => None,
        }
    }

    fn table_of(&self, read: usize) -> Option<usize> {
        Some(self.keys.get(self.reads.get(read)?.key)?.table)
    }

    fn take_write(&self, from: &mut Reader<'a>) -> Option<PlanWrite<'a>> {
        let key = from.count()?;
        let bound = self.column_count(key)?;
        let kind = match from.u8()? {
            0 => WriteKind::Update,
            1 => WriteKind::Insert,
            2 => WriteKind::DeleteRow,
            3 => WriteKind::DeletePartition,
            4 => WriteKind::DeleteFound(from.count().filter(|read| *read < self.reads.len())?),
            _ => return None,
        };
        let clustering = Cow::Borrowed(from.bytes()?);
        let times = from.u8().filter(|times| self.is_v2() || *times <= 3)?;
        let shown = if times & 1 != 0 { Some(from.u64()? as i64) } else { None };
        let ttl = if times & 2 != 0 { Some(from.u32()?) } else { None };
        let grace = if times & 4 != 0 { Some(from.u32()?) } else { None };
        let assignments = entries(from, 3, |from| self.take_assigned(from, bound))?;
        let keeps_deletions = times & 8 != 0;
        let keeps_overwrites = times & 16 != 0;
        let wins_ties = times & 32 != 0;
        let renews = times & 64 != 0;
        let needs_retention = times & 128 != 0;
        Some(PlanWrite {
            key,
            kind,
            clustering,
            shown,
            ttl,
            grace,
            keeps_deletions,
            keeps_overwrites,
            wins_ties,
            renews,
            needs_retention,
            assignments,
        })
    }

    fn take_assigned(&self, from: &mut Reader<'a>, bound: usize) -> Option<Assigned<'a>> {
        let column = from.count().filter(|column| *column < bound)?;
        let op = match from.u8()? {
            0 => Op::Set,
            1 => Op::Add,
            2 => Op::Subtract,
            3 => Op::Prepend,
            4 => Op::Put,
            5 if self.is_v2() => Op::Delete,
            6 if self.is_v2() => Op::KeepKey,
            7 if self.is_v2() => Op::Ensure,
            _ => return None,
        };
        let value = match from.u8()? {
            0 => Value::Null,
            1 => Value::Bytes(Cow::Borrowed(from.bytes()?)),
            2 => Value::Reference(self.take_reference(from)?),
            3 if self.has_logic => Value::Computed(from.count()?),
            _ => return None,
        };
        let read = match op.reads_old_value() {
            false => None,
            true => Some(from.count().filter(|read| self.read_columns(*read) == Some(bound))?),
        };
        let part = if op == Op::Put { take_part(from)? } else { Part::Whole };
        Some(Assigned { column, op, value, read, part })
    }
}

fn take_item<'a>(from: &mut Reader<'a>, bound: usize) -> Option<Item<'a>> {
    let function = match from.u8()? {
        0 => None,
        kind => Some(*FUNCTIONS.get(usize::from(kind) - 1)?),
    };
    let column = from.count()?.checked_sub(1);
    let part = take_part(from)?;
    let fits = match column {
        Some(column) => column < bound,
        None => function == Some(cql_syntax::ast::Function::Count),
    };
    fits.then_some(Item { function, column, part })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;
    use cql_value::encoding::put_count;
    use proptest::prelude::*;

    fn bodies() -> Vec<(Vec<u8>, u8)> {
        let schema = testing::schema();
        let texts = testing::SIMPLE_BANK.iter().chain(&testing::WIDE);
        texts.map(|text| testing::bound(&schema, text).body).map(|body| (body.bytes.to_vec(), body.version)).collect()
    }

    #[test]
    fn plan_encoding_round_trips() {
        for (body, version) in bodies() {
            let plan = Plan::decode(&body, version).expect("the binder's output decodes");
            assert_eq!(Plan::count_reads(&body, version), Some(plan.steps.reads.len()));
            let mut tables = Vec::new();
            put_count(&mut tables, plan.tables.len());
            plan.tables.iter().for_each(|table| table.put(&mut tables));
            assert_eq!(plan.steps.encode(&tables), body);
        }
    }

    #[test]
    fn truncated_or_extended_body_is_rejected() {
        for (body, version) in bodies() {
            assert!((0..body.len()).all(|end| Plan::decode(&body[..end], version).is_none()));
            assert!(Plan::decode(&[&body[..], &[0]].concat(), version).is_none());
        }
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(noise: Vec<u8>, version in 1u8..=2) {
            let _ = Plan::decode(&noise, version);
        }
    }
}
