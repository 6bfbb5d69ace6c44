//! Plan templates. A template may contain bind markers; filling in their values gives a plan.

mod condition;
mod derived;
mod expand;
mod local;
mod logic;
mod page;
mod part;
mod scan;
mod size;
mod slices;
mod source;
mod stored;
mod write;

pub(crate) use condition::{AppliedUse, ConditionUse, Expectation, TestUse, compared_with_null};
pub(crate) use derived::DerivedUse;
pub(crate) use expand::join_partition;
pub(crate) use logic::LogicUse;
pub(crate) use page::PageRead;
pub use part::{partition_plans, plan_part};
pub(crate) use scan::{FilterUse, IndexUse, RING_END, ScanUse, TokenUse};
pub(crate) use size::PLAN_BYTES_MAX;
pub use size::is_plan_too_large;
pub use source::Value;
pub(crate) use source::{Choices, KEY_MAX, KeyPart, Source};
pub(crate) use write::{AssignmentUse, OperandUse, Times, WriteUse, ttl_of};

use crate::BodyKind;
use crate::caveat::Caveats;
use crate::plan::{
    ColumnRef, Columns, Header, Item, Op, Part, PlanKey, PlanTable, PlanWrite, Read, ReadMode, Returning, Slices,
    Steps, WriteKind,
};
use crate::projection::Shape;
use crate::scan::Summed;
use cql_syntax::ast::{Comparison, Function};
use cql_value::Type;
use cql_value::encoding::put_count;
use cql_value::error::{At, Error};
use protocol::{Blob, ClusterVersion, Key, TableId};
use size::PlanSize;
use source::Filled;
use std::borrow::Cow;
use std::sync::Arc;

#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct Template {
    pub(crate) tables: Vec<TableUse>,
    /// The tables section of the body, encoded once.
    pub(crate) encoded_tables: Vec<u8>,
    pub(crate) partitions: Vec<PartitionUse>,
    pub(crate) reads: Vec<ReadUse>,
    pub(crate) conditions: Vec<ConditionUse>,
    pub(crate) returning: ReturningUse,
    pub(crate) writes: Vec<WriteUse>,
    /// Present if the statement does not name its partitions, so that a scan must list them.
    pub(crate) scan: Option<ScanUse>,
    /// The bounds on the tokens of the partitions that a SELECT names.
    pub(crate) token_bounds: Vec<(Comparison, TokenUse)>,
    /// Present for a SELECT that can have several pages: the header of their version 2 plans.
    pub(crate) page_header: Option<Header>,
    /// The rows outside of which no row passes the filters, if the filters restrict the leading clustering columns.
    pub(crate) filtered_rows: Option<RowsUse>,
    /// The indexes that can find the rows within a partition.
    pub(crate) row_indexes: Vec<IndexUse>,
    /// Unlike the statements of a transaction, those of a batch may assign the same cell.
    pub(crate) is_batch: bool,
    /// Whether it is a batch without UNLOGGED or COUNTER.
    pub(crate) is_logged: bool,
    /// How many entries of `partitions` and `reads` belong to LET and SELECT. The rest belong to the writes.
    pub(crate) own: (usize, usize),
    /// Present if the statement needs a version 2 plan.
    pub(crate) header: Option<Header>,
    pub(crate) caveats: Caveats,
    /// Set if the statement is valid only in an interactive transaction.
    pub(crate) error_alone: Option<Error>,
    /// Present if the coordinator computes the result from the rows that the plan returns.
    pub(crate) shape: Option<Box<Shape>>,
    /// The branches and expressions of a transaction.
    pub(crate) logic: LogicUse,
    /// The keys that depend on references, in the order of their partitions.
    pub(crate) derived: Vec<DerivedUse>,
    /// The columns that the plan sums, by their index.
    pub(crate) summed: Vec<(usize, Summed)>,
    /// For a table that the caller holds in memory: the position in its rows, and the type, of each used column.
    pub(crate) local_columns: Vec<(usize, Type)>,
}

/// The plan that results from binding values to a template.
pub(crate) struct FilledPlan {
    /// Sorted and unique. Empty if the statement selects no partition.
    pub(crate) keys: Vec<Key>,
    pub(crate) body: Blob,
    pub(crate) is_read_only: bool,
    /// See [`crate::Bound::unguarded`].
    pub(crate) unguarded: Vec<(TableId, i64)>,
    pub(crate) derived: Vec<crate::plan::Derived>,
}

/// The table metadata needed to build keys and to detect that the table was dropped.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct TableUse {
    pub(crate) id: TableId,
    pub(crate) group: u8,
    pub(crate) storage: cql_schema::Storage,
    pub(crate) keyspace: String,
    pub(crate) name: String,
    /// The indices of the static columns.
    pub(crate) statics: Vec<usize>,
    /// The indices of the non-frozen collections and user types.
    pub(crate) open: Vec<usize>,
    /// The indices of the non-frozen lists.
    pub(crate) lists: Vec<usize>,
    pub(crate) has_counters: bool,
    /// The table's `gc_grace_seconds`.
    pub(crate) gc_grace: u32,
    pub(crate) keeps_deletions: bool,
    /// See [`cql_schema::Schema::captures`].
    pub(crate) is_captured: bool,
}

/// The partitions that a statement names with `=` or IN. Without `parts`, a scan supplies them, or the key is derived.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct PartitionUse {
    pub(crate) table: usize,
    pub(crate) parts: Vec<KeyPart>,
}

/// The rows that a statement names within each of its partitions.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct RowsUse {
    /// The leading clustering columns, restricted by `=` or IN.
    pub(crate) prefix: Vec<KeyPart>,
    /// Bounds on the next clustering columns, and values that they must not have.
    pub(crate) bounds: Vec<(Comparison, KeyPart)>,
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) struct ReadUse {
    pub(crate) partition: usize,
    /// Shared with the write and the other reads of the statement, which has one for each edit of an old value.
    pub(crate) rows: Arc<RowsUse>,
    /// Makes one read per row instead of one per partition. Used to read the old values for a write.
    pub(crate) by_row: bool,
    pub(crate) limit: Option<LimitUse>,
    /// PER PARTITION LIMIT.
    pub(crate) per_partition: Option<LimitUse>,
    pub(crate) backwards: bool,
    pub(crate) columns: Fetch,
}

/// The columns that a read fetches.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Fetch {
    /// In ascending order.
    pub(crate) columns: Columns<'static>,
    /// How many of them, at the front, are clustering columns. A version 1 plan leaves those out.
    pub(crate) clustering: usize,
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) struct LimitUse {
    pub(crate) source: Source,
    pub(crate) must_be_one: bool,
    pub(crate) at: At,
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) struct ReferenceUse {
    pub(crate) read: usize,
    pub(crate) column: Option<usize>,
    pub(crate) part: PartUse,
    pub(crate) at: At,
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) enum PartUse {
    Whole,
    Element(Source),
    Field(u16),
}

#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) enum ReturningUse {
    #[default]
    Nothing,
    Rows {
        read: usize,
        items: Vec<ItemUse>,
        filters: Vec<FilterUse>,
        /// The LIMIT, if it applies after filters or aggregates. Otherwise it is stored in the read.
        limit: Option<LimitUse>,
    },
    References(Vec<ReferenceUse>),
    Applied(AppliedUse),
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) struct ItemUse {
    pub(crate) function: Option<Function>,
    pub(crate) column: Option<usize>,
    pub(crate) part: PartUse,
    pub(crate) at: At,
}

/// The state of one binding: the values, and where each template entry ended up in the plan.
struct Filling<'f> {
    values: &'f [Value<'f>],
    /// Whether a version 2 plan is being built.
    is_v2: bool,
    /// Whether values, elements and fields may be empty. The clients of hardened tables do not know such values.
    takes_empty: bool,
    /// Whether a write may have `keeps_overwrites`.
    keeps_overwrites: bool,
    /// For each [`PartitionUse`], the indices of its keys, ordered by partition key value.
    key_indices: Vec<expand::KeyIndices>,
    /// For each [`ReadUse`], the index of its first read in the plan.
    first_reads: Vec<usize>,
    size: PlanSize,
}

impl Template {
    /// Encodes the tables once for all bindings.
    pub(crate) fn seal(&mut self, tables: &[PlanTable<'_>]) {
        put_count(&mut self.encoded_tables, tables.len());
        tables.iter().for_each(|table| table.put(&mut self.encoded_tables));
    }

    /// Binds `values` and encodes the plan in a format that `version` allows. `found` holds the partitions of a scan.
    /// Fails once the plan is known to exceed `bytes_max`.
    pub(crate) fn fill(
        &self,
        values: &[Value<'_>],
        found: &[Key],
        version: ClusterVersion,
        bytes_max: usize,
    ) -> Result<FilledPlan, Error> {
        if self.writes_nothing(values)? {
            // A null or empty partition key is an error even if no row is selected.
            expand::keys(self, values, found)?;
            return self.without_writes().fill(values, found, version, bytes_max);
        }
        let (keys, key_indices) = expand::keys(self, values, found)?;
        if keys.len() > 1 && matches!(self.returning, ReturningUse::Applied(_)) && self.derived.is_empty() {
            let at = self.writes.first().map_or(At::NOWHERE, |write| write.at);
            return Err(Error::invalid(at, "a batch with IF must stay within one partition of one table"));
        }
        let header = self.header.as_ref().map(Cow::Borrowed);
        let has_hardened = self.tables.iter().any(|table| table.storage == cql_schema::Storage::Hardened);
        let mut filling = Filling {
            values,
            is_v2: header.is_some(),
            takes_empty: !has_hardened,
            // A quorum table keeps its deletions once its mode has changed.
            keeps_overwrites: self
                .tables
                .iter()
                .any(|of| of.keeps_deletions || of.storage == cql_schema::Storage::Quorum),
            key_indices,
            first_reads: Vec::with_capacity(self.reads.len()),
            size: PlanSize::new(bytes_max),
        };
        let mut reads: Vec<Read<'_>> = Vec::with_capacity(self.reads.len());
        for read in &self.reads {
            filling.first_reads.push(reads.len());
            read.fill(&filling, &mut reads)?;
        }
        let mut writes = Vec::with_capacity(self.writes.len());
        let mut statements = Vec::with_capacity(self.writes.len());
        for (statement, write) in self.writes.iter().enumerate() {
            write.fill(&filling, &mut writes)?;
            statements.resize(writes.len(), statement);
        }
        if !self.is_batch && self.writes.len() > 1 {
            self.refuse_overlap(&writes, &statements, &keys)?;
        }
        let returning = self.returning.fill(&filling, &mut reads, &self.reads)?;
        if filling.is_v2 {
            let table_of = |key: usize| &self.tables[self.table_of(&keys[key])];
            stored::add_reads(&mut reads, &mut writes, table_of);
            stored::add_row_write_times(&mut reads, &writes, table_of);
            stored::mark_renewals(&mut writes, table_of);
            if version >= ClusterVersion::V7 {
                stored::mark_retentions(&mut writes, table_of);
            }
        }
        // A tie matters only beside a write without a timestamp, which need not beat the stored data.
        if filling.is_v2 && !has_hardened && writes.iter().any(|of| of.shown.is_none()) {
            for write in &mut writes {
                write.wins_ties = write.shown.is_some();
            }
        }
        let unguarded = self.unguarded(&writes, &keys);
        let steps = Steps {
            logic: self.logic.fill(&filling, &statements)?,
            header,
            keys: keys.iter().map(|key| self.plan_key(key)).collect(),
            reads,
            conditions: self.conditions.iter().map(|of| of.fill(&filling)).collect::<Result<_, _>>()?,
            returning,
            writes,
        };
        let bytes = steps.encode(&self.encoded_tables).into();
        let body = Blob { kind: BodyKind::Plan.tag(), version: self.body_version(&steps), bytes };
        drop(steps);
        let mut derived = Vec::new();
        for key in &self.derived {
            derived.push(key.fill(&filling)?);
        }
        Ok(FilledPlan { keys, body, is_read_only: self.writes.is_empty(), unguarded, derived })
    }

    fn unguarded(&self, writes: &[PlanWrite<'_>], keys: &[Key]) -> Vec<(TableId, i64)> {
        let mut unguarded: Vec<(TableId, i64)> = Vec::new();
        for write in writes {
            let Some(timestamp) = write.shown else { continue };
            let table = &self.tables[self.table_of(&keys[write.key])];
            let adds_data = write.kind == WriteKind::Insert || write.assignments.iter().any(|of| of.op != Op::Delete);
            if !adds_data || table.storage != cql_schema::Storage::Accord || table.keeps_deletions {
                continue;
            }
            match unguarded.iter_mut().find(|(id, _)| *id == table.id) {
                Some((_, oldest)) => *oldest = timestamp.min(*oldest),
                None => unguarded.push((table.id, timestamp)),
            }
        }
        unguarded
    }

    /// Only Accord executes a plan on several nodes, or again after a restart.
    fn body_version(&self, steps: &Steps<'_>) -> u8 {
        let is_replicated = self.tables.iter().all(|table| table.storage == cql_schema::Storage::Accord);
        if !is_replicated {
            return steps.version();
        }
        let is_captured = self.tables.iter().any(|table| table.is_captured);
        steps.replicated_version() | if is_captured { crate::PLAN_CAPTURED } else { 0 }
    }

    /// Whether the statement has writes but none of them selects a row.
    fn writes_nothing(&self, values: &[Value<'_>]) -> Result<bool, Error> {
        if self.writes.is_empty() || matches!(self.returning, ReturningUse::Applied(_)) {
            return Ok(false);
        }
        for write in &self.writes {
            if !write.selects_nothing(&self.partitions[write.partition], values)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The template reduced to its LET and SELECT clauses.
    fn without_writes(&self) -> Self {
        let (partitions, reads) = self.own;
        Self {
            tables: self.tables.clone(),
            encoded_tables: self.encoded_tables.clone(),
            partitions: self.partitions[..partitions].to_vec(),
            reads: self.reads[..reads].to_vec(),
            returning: self.returning.clone(),
            header: self.header.clone(),
            logic: self.logic.without_writes(),
            derived: self.derived.iter().filter(|key| key.partition < partitions).cloned().collect(),
            ..Self::default()
        }
    }

    fn plan_key<'k>(&self, key: &'k Key) -> PlanKey<'k> {
        PlanKey { table: self.table_of(key), partition: Cow::Borrowed(&key.partition) }
    }

    fn table_of(&self, key: &Key) -> usize {
        self.tables.iter().position(|table| table.id == key.table).unwrap_or_default()
    }

    /// Fails if two statements of a transaction assign the same cell, because they have no order. Increments of a
    /// counter need none.
    fn refuse_overlap(&self, writes: &[PlanWrite<'_>], statements: &[usize], keys: &[Key]) -> Result<(), Error> {
        let mut cells: Vec<(usize, &[u8], usize, usize)> = Vec::with_capacity(writes.len() * 2);
        for (write, statement) in writes.iter().zip(statements) {
            let TableUse { statics, has_counters, .. } = &self.tables[self.table_of(&keys[write.key])];
            for assigned in write.assignments.iter().filter(|assigned| assigned.op.is_explicit() && !has_counters) {
                let is_static = statics.contains(&assigned.column);
                let clustering = if is_static { &[][..] } else { &*write.clustering };
                cells.push((write.key, clustering, assigned.column, *statement));
            }
        }
        cells.sort_unstable();
        let is_double = |pair: &&[(usize, &[u8], usize, usize)]| {
            let [one, other] = pair else { return false };
            (one.0, one.1, one.2) == (other.0, other.1, other.2)
                && one.3 != other.3
                && !self.logic.plan.are_exclusive(one.3, other.3)
        };
        if let Some(pair) = cells.windows(2).find(is_double) {
            let message = "this statement assigns a column that an earlier statement of the transaction assigns \
                           in the same row; make it one statement";
            return Err(Error::invalid(self.writes[pair[1].3].at, message));
        }
        Ok(())
    }
}

impl Fetch {
    fn fill(&self, filling: &Filling<'_>) -> Columns<'_> {
        let skipped = if filling.is_v2 { 0 } else { self.clustering };
        Columns(Cow::Borrowed(&self.columns.0[2 * skipped..]))
    }
}

impl ReadUse {
    /// A forward read of `rows` without a limit.
    pub(crate) fn of_rows(partition: usize, rows: Arc<RowsUse>, columns: Fetch) -> Self {
        Self { partition, rows, by_row: false, limit: None, per_partition: None, backwards: false, columns }
    }

    /// A read of static columns. Every row carries them, so the partition's first row is enough.
    pub(crate) fn of_statics(partition: usize, columns: Fetch) -> Self {
        Self { limit: Some(LimitUse::one()), ..Self::of_rows(partition, Arc::default(), columns) }
    }

    fn fill<'v>(&'v self, filling: &Filling<'v>, out: &mut Vec<Read<'v>>) -> Result<(), Error> {
        let own = LimitUse::fill_option(self.per_partition.as_ref(), filling.values)?;
        let limit = LimitUse::fill_option(self.limit.as_ref(), filling.values)?;
        let limit = own.into_iter().chain(limit).min();
        let read = |key, slices| {
            let columns = self.columns.fill(filling);
            Read { key, slices, limit, backwards: self.backwards, mode: ReadMode::Select, budget: None, columns }
        };
        let slices = self.rows.slices(filling.values)?;
        for key in &filling.key_indices[self.partition] {
            if self.by_row {
                for slice in &slices {
                    // A version 2 plan may drop the slice and columns again. The write counts the clustering key.
                    filling.size.add(size::ENTRY_BYTES)?;
                    out.push(read(*key, Slices::One(slice.clone())));
                }
            } else {
                let read = read(*key, slices.clone());
                filling.size.add_read(&read)?;
                out.push(read);
            }
        }
        Ok(())
    }
}

impl ItemUse {
    /// Whether the item is an aggregate such as `count` or `sum`.
    pub(crate) fn is_aggregate(&self) -> bool {
        self.function.is_some_and(Function::is_aggregate)
    }
}

impl LimitUse {
    /// LIMIT 1.
    pub(crate) fn one() -> Self {
        Self { source: Source::Bytes(1i32.to_be_bytes().to_vec()), must_be_one: false, at: At::NOWHERE }
    }

    /// Validates a constant limit when the statement is prepared.
    pub(crate) fn check(&self) -> Result<(), Error> {
        self.fill(&[]).map(|_| ())
    }

    pub(crate) fn fill_option(of: Option<&Self>, values: &[Value<'_>]) -> Result<Option<u32>, Error> {
        of.map_or(Ok(None), |limit| limit.fill(values))
    }

    /// An unset value means no limit.
    fn fill(&self, values: &[Value<'_>]) -> Result<Option<u32>, Error> {
        let limit = match self.source.value(values, self.at)? {
            Filled::Bytes(bytes) => (&*bytes).try_into().map(i32::from_be_bytes).unwrap_or_default(),
            Filled::NotSet if !self.must_be_one => return Ok(None),
            Filled::NotSet => return Err(Error::invalid(self.at, "the LIMIT of a LET must be 1, got an unset value")),
            Filled::Null => return Err(Error::invalid(self.at, "LIMIT must not be null")),
        };
        if self.must_be_one && limit != 1 {
            let message = "LET must read one row: restrict every primary key column with '=' or add LIMIT 1";
            return Err(Error::invalid(self.at, message));
        }
        u32::try_from(limit)
            .ok()
            .filter(|limit| *limit > 0)
            .map(Some)
            .ok_or_else(|| Error::invalid(self.at, format!("LIMIT must be greater than zero, got {limit}")))
    }
}

impl PartUse {
    fn fill<'v>(&'v self, filling: &Filling<'v>, at: At) -> Result<Part<'v>, Error> {
        match self {
            Self::Whole => Ok(Part::Whole),
            Self::Field(number) => Ok(Part::Field(*number)),
            Self::Element(source) => match source.value(filling.values, at)? {
                Filled::Bytes(key) => Ok(Part::Element(key)),
                Filled::Null | Filled::NotSet => {
                    Err(Error::invalid(at, "the index or key of an element may not be null or unset"))
                }
            },
        }
    }
}

impl ReferenceUse {
    fn fill<'v>(&'v self, filling: &Filling<'v>) -> Result<ColumnRef<'v>, Error> {
        let read = filling.first_reads.get(self.read).copied().unwrap_or_default();
        Ok(ColumnRef { read, column: self.column, part: self.part.fill(filling, self.at)? })
    }
}

impl ReturningUse {
    fn fill<'v>(
        &'v self,
        filling: &Filling<'v>,
        reads: &mut Vec<Read<'v>>,
        uses: &[ReadUse],
    ) -> Result<Returning<'v>, Error> {
        Ok(match self {
            Self::Nothing => Returning::Nothing,
            Self::Rows { read, items, filters, limit } => {
                let first = filling.first_reads[*read];
                let end = if read + 1 < uses.len() { filling.first_reads[read + 1] } else { reads.len() };
                let limit = limit.as_ref().or(uses[*read].limit.as_ref());
                let limit = LimitUse::fill_option(limit, filling.values)?;
                let filters: Vec<_> =
                    filters.iter().map(|filter| filter.fill(filling.values)).collect::<Result<_, Error>>()?;
                let items = items.iter().map(|item| {
                    let (function, column) = (item.function, item.column);
                    Ok(Item { function, column, part: item.part.fill(filling, item.at)? })
                });
                let items = items.collect::<Result<_, Error>>()?;
                // PER PARTITION LIMIT counts the rows that pass the filters, so it cannot limit the reads.
                let mut per_partition = None;
                if !filters.is_empty() {
                    reads[first..end].iter_mut().for_each(|read| per_partition = read.limit.take());
                }
                Returning::Rows { first, reads: end - first, limit, per_partition, items, filters, page: None }
            }
            Self::References(references) => {
                Returning::References(references.iter().map(|of| of.fill(filling)).collect::<Result<_, _>>()?)
            }
            Self::Applied(applied) => applied.fill(filling, reads)?,
        })
    }
}
