//! Encodes a plan.

use super::{
    ANY_VALUE, COMPARISONS, CONTAINS, CONTAINS_KEY, COUNTS_ROWS, ColumnRef, Columns, FIRST_COMPARISON, FUNCTIONS,
    Filter, HAS_BUDGET, HAS_CHECKS, HAS_LOGIC, Header, IN, IS_TRANSACTION, Item, MAY_COMPLETE, OMITS_COLUMNS,
    ON_OVERFLOW_SHIFT, Op, PAGED, Part, PlanTable, PlanWrite, Read, Returning, Slice, Steps, Test, Value, WriteKind,
};
use cql_syntax::ast::Comparison;
use cql_value::encoding::{put_bytes, put_count, put_nullable, put_some};

fn flag(is_set: bool, flag: u8) -> u8 {
    if is_set { flag } else { 0 }
}

fn put_limit(out: &mut Vec<u8>, limit: Option<u32>) {
    put_count(out, limit.map_or(0, |limit| limit as usize + 1));
}

impl Columns<'_> {
    fn put(&self, out: &mut Vec<u8>) {
        put_count(out, self.len());
        out.extend_from_slice(&self.0);
    }
}

impl Header {
    fn put(&self, out: &mut Vec<u8>, has_logic: bool) {
        let has_checks = !self.checks.is_empty();
        out.push(
            flag(self.is_transaction, IS_TRANSACTION)
                | flag(has_logic, HAS_LOGIC)
                | flag(has_checks, HAS_CHECKS)
                | flag(self.omits_columns, OMITS_COLUMNS),
        );
        put_count(out, self.dropped.len());
        self.dropped.iter().for_each(|ids| Columns::of(ids).put(out));
        if has_checks {
            put_bytes(out, &rmp_serde::to_vec(&self.checks).expect("encoding into a vector cannot fail"));
        }
    }
}

impl PlanTable<'_> {
    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.id.0.to_be_bytes());
        put_bytes(out, &self.name.0);
        out.extend_from_slice(&[self.partition_count as u8, self.clustering_count as u8]);
        put_count(out, self.columns.len());
        let mut rule = (self.on_overflow as u8) << ON_OVERFLOW_SHIFT;
        for column in &self.columns {
            out.extend_from_slice(&column.id.to_be_bytes());
            out.push(u8::from(column.descending) | u8::from(column.is_static) << 1 | std::mem::take(&mut rule));
            column.ty.put(out);
            put_bytes(out, &column.name.0);
        }
    }
}

impl Steps<'_> {
    /// Encodes the body. `tables` holds the table count followed by the output of [`PlanTable::put`] for each.
    pub(crate) fn encode(&self, tables: &[u8]) -> Vec<u8> {
        let mut out =
            Vec::with_capacity(tables.len() + 32 * (self.keys.len() + self.reads.len() + self.writes.len()) + 32);
        if let Some(header) = &self.header {
            header.put(&mut out, self.logic.is_some());
        }
        out.extend_from_slice(tables);
        put_count(&mut out, self.keys.len());
        for key in &self.keys {
            put_count(&mut out, key.table);
            put_bytes(&mut out, &key.partition);
        }
        put_count(&mut out, self.reads.len());
        self.reads.iter().for_each(|read| read.put(&mut out));
        put_count(&mut out, self.conditions.len());
        for (column, test) in &self.conditions {
            column.put(&mut out);
            test.put(&mut out);
        }
        self.returning.put(&mut out);
        put_count(&mut out, self.writes.len());
        self.writes.iter().for_each(|write| write.put(&mut out));
        self.logic.iter().for_each(|logic| logic.put(&mut out));
        out
    }
}

impl Read<'_> {
    fn put(&self, out: &mut Vec<u8>) {
        put_count(out, self.key);
        put_count(out, self.slices.len());
        for slice in &self.slices {
            match slice {
                Slice::Prefix(prefix) => {
                    out.push(0);
                    put_bytes(out, prefix);
                }
                Slice::Between(start, end) => {
                    out.push(1);
                    put_bytes(out, start);
                    put_nullable(out, end.as_deref());
                }
            }
        }
        put_limit(out, self.limit);
        out.push(u8::from(self.backwards) | (self.mode as u8) << 1 | self.budget.map_or(0, |_| HAS_BUDGET));
        if let Some(budget) = self.budget {
            put_count(out, budget as usize);
        }
        self.columns.put(out);
    }
}

impl Part<'_> {
    fn put(&self, out: &mut Vec<u8>) {
        match self {
            Self::Whole => out.push(0),
            Self::Element(key) => {
                out.push(1);
                put_bytes(out, key);
            }
            Self::Field(number) => {
                out.push(2);
                out.extend_from_slice(&number.to_be_bytes());
            }
        }
    }
}

impl ColumnRef<'_> {
    fn put(&self, out: &mut Vec<u8>) {
        put_count(out, self.read);
        put_count(out, self.column.map_or(0, |column| column + 1));
        if self.column.is_some() {
            self.part.put(out);
        }
    }
}

impl Test<'_> {
    fn put(&self, out: &mut Vec<u8>) {
        match self {
            Self::Null => out.push(0),
            Self::NotNull => out.push(1),
            Self::AnyValue => out.push(ANY_VALUE),
            Self::Compare(comparison, value) => {
                out.push(number_of(*comparison));
                put_bytes(out, value);
            }
            Self::In(values) => {
                out.push(IN);
                put_count(out, values.len());
                values.iter().for_each(|value| put_nullable(out, value.as_deref()));
            }
            Self::Contains(value) => {
                out.push(CONTAINS);
                put_bytes(out, value);
            }
            Self::ContainsKey(value) => {
                out.push(CONTAINS_KEY);
                put_bytes(out, value);
            }
        }
    }
}

impl Returning<'_> {
    fn put(&self, out: &mut Vec<u8>) {
        match self {
            Self::Nothing => out.push(0),
            Self::Rows { first, reads, limit, per_partition, items, filters, page } => {
                if let Some(page) = page {
                    out.push(PAGED);
                    put_count(out, page.rows as usize);
                    put_count(out, page.bytes as usize);
                    out.push(flag(page.may_complete, MAY_COMPLETE) | flag(page.counts_rows, COUNTS_ROWS));
                }
                out.push(match (filters.is_empty(), per_partition) {
                    (true, _) => 1,
                    (false, None) => 4,
                    (false, Some(_)) => 6,
                });
                put_count(out, *first);
                put_count(out, *reads);
                put_limit(out, *limit);
                put_count(out, items.len());
                items.iter().for_each(|item| item.put(out));
                if !filters.is_empty() {
                    put_count(out, filters.len());
                    filters.iter().for_each(|filter| filter.put(out));
                    if per_partition.is_some() {
                        put_limit(out, *per_partition);
                    }
                }
            }
            Self::References(references) => {
                out.push(2);
                put_count(out, references.len());
                references.iter().for_each(|reference| reference.put(out));
            }
            Self::Conditional { read, columns } => {
                out.push(5);
                put_count(out, *read);
                columns.put(out);
            }
            Self::Applied { read, columns } => {
                out.push(3);
                put_count(out, read.map_or(0, |read| read + 1));
                columns.put(out);
            }
        }
    }
}

impl Filter<'_> {
    fn put(&self, out: &mut Vec<u8>) {
        put_count(out, self.column);
        self.put_kind(out);
        put_count(out, self.values.len());
        self.values.iter().for_each(|value| put_bytes(out, value));
    }
}

pub(super) fn number_of(comparison: Comparison) -> u8 {
    FIRST_COMPARISON + COMPARISONS.iter().position(|known| *known == comparison).unwrap_or_default() as u8
}

impl Item<'_> {
    fn put(&self, out: &mut Vec<u8>) {
        let kind = self.function.and_then(|function| FUNCTIONS.iter().position(|known| *known == function));
        out.push(kind.map_or(0, |kind| kind as u8 + 1));
        put_count(out, self.column.map_or(0, |column| column + 1));
        self.part.put(out);
    }
}

impl PlanWrite<'_> {
    fn put(&self, out: &mut Vec<u8>) {
        put_count(out, self.key);
        match self.kind {
            WriteKind::Update => out.push(0),
            WriteKind::Insert => out.push(1),
            WriteKind::DeleteRow => out.push(2),
            WriteKind::DeletePartition => out.push(3),
            WriteKind::DeleteFound(read) => {
                out.push(4);
                put_count(out, read);
            }
        }
        put_bytes(out, &self.clustering);
        out.push(
            u8::from(self.shown.is_some())
                | u8::from(self.ttl.is_some()) << 1
                | u8::from(self.grace.is_some()) << 2
                | u8::from(self.keeps_deletions) << 3
                | u8::from(self.keeps_overwrites) << 4
                | u8::from(self.wins_ties) << 5
                | u8::from(self.renews) << 6
                | u8::from(self.needs_retention) << 7,
        );
        put_some(out, self.shown.map(i64::to_be_bytes).as_ref());
        put_some(out, self.ttl.map(u32::to_be_bytes).as_ref());
        put_some(out, self.grace.map(u32::to_be_bytes).as_ref());
        put_count(out, self.assignments.len());
        for assigned in &self.assignments {
            put_count(out, assigned.column);
            out.push(assigned.op as u8);
            match &assigned.value {
                Value::Null => out.push(0),
                Value::Bytes(bytes) => {
                    out.push(1);
                    put_bytes(out, bytes);
                }
                Value::Computed(index) => {
                    out.push(3);
                    put_count(out, *index);
                }
                Value::Reference(reference) => {
                    out.push(2);
                    reference.put(out);
                }
            }
            if assigned.op.reads_old_value() {
                put_count(out, assigned.read.unwrap_or_default());
            }
            if assigned.op == Op::Put {
                assigned.part.put(out);
            }
        }
    }
}
