//! Prepared statements, and binding values to them.

use super::json::{JsonRow, JsonValue};
use super::strict::Site;
use crate::Row;
use crate::expr::{Builtin, Checks, Evaluator, Expr, Moment};
use crate::once::Once;
use crate::overflow::Warnings;
use crate::program::{Program, Statement, ViewsAndImages};
use crate::projection::Projection;
use crate::semantics::CqlSemantics;
use crate::template::{FilledPlan, KeyPart, PLAN_BYTES_MAX, PageRead, ReturningUse, Template, Value};
use cql_schema::ddl::Ddl;
use cql_schema::{Schema, Storage, schema_key};
use cql_syntax::ast::{AlterTable, Alteration, CopyTable, StatementKind};
use cql_value::Type;
use cql_value::error::{At, Error};
use protocol::{Blob, ClusterVersion, Key, Micros, Semantics, Timestamp, TxnId, TxnKind};
use std::cell::OnceCell;

/// Binding is costly beyond this many bytes, units of work, or statements with IN on their partition key.
const COSTLY_BYTES: usize = 256 << 10;
const COSTLY_WORK: u64 = 4_000_000;
const KEY_LISTS_MAX: usize = 4;

/// A column of a result or a bind variable.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ColumnSpec {
    /// The keyspace name.
    pub keyspace: String,
    /// The table name.
    pub table: String,
    /// The result column's name. For a variable, the marker's name or one derived from its column.
    pub name: String,
    /// The CQL type.
    pub ty: Type,
}

impl Default for ColumnSpec {
    fn default() -> Self {
        Self { keyspace: String::new(), table: String::new(), name: String::new(), ty: Type::Int }
    }
}

/// What a prepared statement does.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Action {
    /// Switches the connection to this existing keyspace. Runs no transaction.
    Use(String),
    /// Changes the schema, by a transaction on the schema's key.
    Ddl(Ddl),
    /// Reads or writes rows.
    Txn,
}

/// A table that a statement touches, for permissions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TableAccess {
    /// The keyspace name.
    pub keyspace: String,
    /// The table name.
    pub table: String,
    /// Whether the statement needs SELECT permission.
    pub is_read: bool,
    /// Whether the statement needs MODIFY permission.
    pub is_written: bool,
}

/// A statement whose names have been resolved; bind it as often as needed.
#[derive(Clone, PartialEq, Debug)]
pub struct Prepared {
    action: Action,
    variables: Vec<ColumnSpec>,
    result: Option<Vec<ColumnSpec>>,
    key_markers: Vec<u16>,
    accesses: Vec<TableAccess>,
    schema_version: u64,
    template: Template,
    extras: Vec<Extra>,
    type_bytes: usize,
    /// The USING TIMESTAMP of a statement that drops columns.
    drop_time: Option<i64>,
    /// Those of the tables that it writes.
    views_and_images: ViewsAndImages,
    /// Whether it runs as a [`Program`].
    is_program: bool,
    /// The cluster version for which a read or write was prepared.
    version: ClusterVersion,
}

/// An expression that is evaluated at bind time.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum Extra {
    /// An expression, which gives one value.
    Expression(Expr, At, Site),
    /// `fromJson()`, which gives one value.
    FromJson(JsonValue),
    /// An INSERT JSON object, which gives one value per column of the table.
    Json(JsonRow),
}

/// A value computed from an [`Extra`].
pub(crate) enum Given {
    Null,
    NotSet,
    Bytes(Vec<u8>),
}

impl Given {
    fn value(&self) -> Value<'_> {
        match self {
            Self::Null => Value::Null,
            Self::NotSet => Value::NotSet,
            Self::Bytes(bytes) => Value::Bytes(bytes),
        }
    }
}

/// A transaction ready to be run.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Bound {
    /// Read or Write.
    pub kind: TxnKind,
    /// The keys, sorted and unique. Empty exactly when `immediate_result` is set.
    pub keys: Vec<Key>,
    /// The encoded plan or DDL statement.
    pub body: Blob,
    /// Whether the transaction only reads one key, so that it can run as an ephemeral read.
    pub ephemeral_candidate: bool,
    /// The result, if the statement selects no partition and so needs no transaction.
    pub immediate_result: Option<Blob>,
    /// If present, the decoded result must pass through it before the client gets it.
    pub projection: Option<Box<Projection>>,
    /// The transactional tables without `keep_deletions` that get values with USING TIMESTAMP, each with the oldest.
    pub unguarded: Vec<(protocol::TableId, i64)>,
    /// If present, a [`crate::program::Guesser`] must run this in place of `keys` and `body`.
    pub program: Option<Box<Program>>,
    /// For the client: the overflows in the expressions that the binding has evaluated.
    pub warnings: Vec<String>,
}

impl Bound {
    /// A transaction with keys and without a projection.
    pub(crate) fn of(kind: TxnKind, keys: Vec<Key>, body: Blob) -> Self {
        let ephemeral_candidate = kind == TxnKind::Read && keys.len() == 1;
        Self {
            kind,
            keys,
            body,
            ephemeral_candidate,
            immediate_result: None,
            projection: None,
            unguarded: Vec::new(),
            program: None,
            warnings: Vec::new(),
        }
    }

    /// The transaction of a schema statement.
    /// The transaction that runs `ddl`, apart from its effect on grants.
    pub fn of_ddl(ddl: &Ddl, schema: &Schema) -> Result<Self, Error> {
        let mut keys = vec![schema_key(schema.largest_group)];
        if let Ddl::Job { id, .. } = ddl {
            keys.push(crate::program::job::text_key(schema, *id));
        }
        Ok(Self::of(TxnKind::Write, keys, ddl.encode(schema)?))
    }

    /// Attaches a request id, so that retries take effect only once. Fails for DDL.
    pub fn once(mut self, once: &Once) -> Result<Self, Error> {
        match &mut self.program {
            Some(program) => program.set_once(*once),
            None => once.guard(self.kind, &mut self.keys, &mut self.body)?,
        }
        Ok(self)
    }
}

impl Prepared {
    pub(super) fn without_template(action: Action, schema_version: u64) -> Self {
        Self { action, schema_version, ..Self::of_template(Template::default(), vec![], None, vec![], 0) }
    }

    pub(super) fn of_template(
        template: Template,
        variables: Vec<ColumnSpec>,
        result: Option<Vec<ColumnSpec>>,
        accesses: Vec<TableAccess>,
        schema_version: u64,
    ) -> Self {
        let marker = |part: &KeyPart| u16::try_from(part.only_marker()?).ok();
        let key_markers = template
            .partitions
            .iter()
            .filter(|partition| !partition.parts.is_empty())
            .find_map(|partition| partition.parts.iter().map(marker).collect::<Option<Vec<u16>>>());
        // A driver cannot route by a value that the server computes.
        let are_values = |markers: &Vec<u16>| markers.iter().all(|index| usize::from(*index) < variables.len());
        let key_markers = key_markers.filter(are_values).unwrap_or_default();
        let action = Action::Txn;
        let extras = Vec::new();
        Self {
            action,
            variables,
            result,
            key_markers,
            accesses,
            schema_version,
            template,
            extras,
            type_bytes: 0,
            drop_time: None,
            views_and_images: ViewsAndImages::default(),
            is_program: false,
            version: ClusterVersion::FLOOR,
        }
    }

    /// Keeps the clauses of a schema statement that its [`Ddl`] lacks.
    pub(super) fn with_clauses(self, statement: &StatementKind, current: Option<&str>) -> Self {
        match statement {
            StatementKind::AlterTable(AlterTable { change: Alteration::Drop { timestamp, .. }, .. }) => {
                Self { drop_time: *timestamp, ..self }
            }
            StatementKind::CopyTable(CopyTable { source, .. }) => {
                let keyspace =
                    source.keyspace.as_ref().map(|name| &*name.text).or(current).unwrap_or_default().to_owned();
                let source =
                    TableAccess { keyspace, table: source.name.text.clone(), is_read: true, is_written: false };
                Self { accesses: vec![source], ..self }
            }
            _ => self,
        }
    }

    pub(super) fn with_accesses(self, accesses: &[TableAccess]) -> Self {
        Self { accesses: accesses.to_vec(), ..self }
    }

    /// The USING TIMESTAMP of a statement that drops columns.
    pub fn drop_time(&self) -> Option<i64> {
        self.drop_time
    }

    pub(super) fn with_extras(self, extras: Vec<Extra>, type_bytes: usize) -> Self {
        Self { extras, type_bytes, ..self }
    }

    /// About the memory that the types of the statement's values and results take.
    pub fn type_bytes(&self) -> usize {
        self.type_bytes + self.template.encoded_tables.len()
    }

    /// Whether binding may take more than a few milliseconds however small the plan is, if the text and the values have
    /// `bytes` in all.
    #[inline]
    pub fn is_costly(&self, bytes: usize) -> bool {
        if bytes > COSTLY_BYTES {
            return true;
        }
        let partitions = &self.template.partitions;
        if self.extras.is_empty() && partitions.len() <= KEY_LISTS_MAX {
            return false;
        }
        let work = self.extras.iter().map(|extra| match extra {
            Extra::Expression(expr, ..) => expr.cost(bytes as u64),
            Extra::FromJson(_) | Extra::Json(_) => 0,
        });
        let lists = partitions.iter().filter(|partition| !partition.parts.iter().all(KeyPart::is_one));
        work.fold(0, u64::saturating_add) > COSTLY_WORK || lists.count() > KEY_LISTS_MAX
    }

    /// Whether the statement may call functions of the time, so that [`Self::bind_at`] needs a [`Moment`].
    pub fn needs_moment(&self) -> bool {
        self.template.shape.is_some() || self.reads_clock() || matches!(self.action, Action::Ddl(_))
    }

    fn reads_clock(&self) -> bool {
        let reads_clock = |expr: &Expr| {
            expr.has(&|expr| matches!(expr, Expr::Call(Builtin::Time(_), arguments) if arguments.is_empty()))
        };
        self.extras.iter().any(|extra| matches!(extra, Extra::Expression(expr, ..) if reads_clock(expr)))
    }

    /// The kind of statement.
    pub fn action(&self) -> &Action {
        &self.action
    }

    pub(crate) fn template(&self) -> &Template {
        &self.template
    }

    /// The bind variables in text order.
    pub fn variables(&self) -> &[ColumnSpec] {
        &self.variables
    }

    /// The variables that make up a partition key, in key order, as a routing hint for drivers. Empty if no partition
    /// key consists of markers alone.
    pub fn partition_key_markers(&self) -> &[u16] {
        &self.key_markers
    }

    /// The result columns; `None` if the statement returns no rows.
    pub fn result_columns(&self) -> Option<&[ColumnSpec]> {
        self.result.as_deref()
    }

    /// The tables that the statement reads or writes.
    pub fn accesses(&self) -> &[TableAccess] {
        &self.accesses
    }

    /// The protocol that runs the statement. DDL runs through Accord.
    pub fn storage(&self) -> Storage {
        let mut storages = self.template.tables.iter().map(|table| table.storage);
        storages.find(|storage| *storage != Storage::Accord).unwrap_or(Storage::Accord)
    }

    /// Whether one of its writes has USING TIMESTAMP.
    pub fn sets_timestamp(&self) -> bool {
        self.template.writes.iter().any(|write| write.times.timestamp.is_some())
    }

    /// Whether it is a write or a batch with IF.
    pub fn is_conditional(&self) -> bool {
        matches!(self.template.returning, ReturningUse::Applied(_))
    }

    /// Whether it is a batch without UNLOGGED or COUNTER.
    pub fn is_logged_batch(&self) -> bool {
        self.template.is_logged
    }

    /// Whether it is a SELECT that does not name its partitions.
    pub fn lists_partitions(&self) -> bool {
        self.template().scan.is_some()
    }

    /// Whether it is a SELECT that can have several pages.
    pub fn is_paged(&self) -> bool {
        self.template.page_header.is_some()
    }

    /// The schema version against which the statement was prepared.
    pub fn schema_version(&self) -> u64 {
        self.schema_version
    }

    /// Binds one value per variable, for a cluster at the latest version.
    ///
    /// The same values and schema always give the same bytes. A transaction whose writes select no row is bound as a
    /// read. One that has no key at all carries its result in [`Bound::immediate_result`].
    ///
    /// Fails if the number or form of the values is wrong, two statements of a transaction assign the same cell, or a
    /// table was dropped after the statement was prepared.
    pub fn bind(&self, values: &[Value<'_>], schema: &Schema) -> Result<Bound, Error> {
        self.bind_at(values, None, schema, ClusterVersion::LATEST)
    }

    /// This schema statement, changed to run `ddl`.
    pub fn with_ddl(&self, ddl: Ddl) -> Self {
        Self { action: Action::Ddl(ddl), ..self.clone() }
    }

    /// Like [`Self::bind`], for a cluster at `version`. `moment` determines the results of functions such as `now()`.
    pub fn bind_at(
        &self,
        values: &[Value<'_>],
        moment: Option<&Moment>,
        schema: &Schema,
        version: ClusterVersion,
    ) -> Result<Bound, Error> {
        self.bind_within(values, moment, schema, version, PLAN_BYTES_MAX)
    }

    /// Like [`Self::bind_at`], but fails as soon as the body is known to exceed `bytes_max`. It may still exceed it.
    #[inline]
    pub fn bind_within(
        &self,
        values: &[Value<'_>],
        moment: Option<&Moment>,
        schema: &Schema,
        version: ClusterVersion,
        bytes_max: usize,
    ) -> Result<Bound, Error> {
        if let Some(error) = &self.template.error_alone {
            return Err(error.clone());
        }
        self.bind_step(values, moment, schema, version, bytes_max)
    }

    /// Like [`Self::bind_within`], for a statement of an interactive transaction.
    pub(crate) fn bind_step(
        &self,
        values: &[Value<'_>],
        moment: Option<&Moment>,
        schema: &Schema,
        version: ClusterVersion,
        bytes_max: usize,
    ) -> Result<Bound, Error> {
        if self.template.scan.is_some() {
            return Err(Error::server("internal error: a SELECT without a partition key must be run as a scan"));
        }
        self.check(values, schema)?;
        match &self.action {
            Action::Use(_) => Err(Error::server("internal error: USE cannot be run as a transaction")),
            Action::Ddl(ddl) => {
                let time = self.drop_time.or(moment.map(|moment| moment.micros.cast_signed()));
                let dated = time.and_then(|micros| ddl.dropping_at(micros));
                let started = || {
                    let Moment { micros, random } = *moment?;
                    let retaining =
                        ddl.retaining_from(schema, Micros(micros)).filter(|_| version >= ClusterVersion::V7);
                    retaining.or_else(|| ddl.starting_at(micros, u128::from_be_bytes(random) as u64))
                };
                Bound::of_ddl(dated.or_else(started).as_ref().unwrap_or(ddl), schema)
            }
            Action::Txn if self.extras.is_empty() && self.template.shape.is_none() => {
                self.bind_found(values, &[], version, bytes_max)
            }
            Action::Txn => {
                let computed = self.computed();
                let (values, warnings) = self.all_values(values, &computed, moment, schema)?;
                let mut bound = self.bind_found(&values, &[], version, bytes_max)?;
                bound.warnings = warnings.0;
                if let Some(shape) = &self.template.shape {
                    let mut projection = shape.bind(&values, moment)?;
                    projection.writes = bound.kind == TxnKind::Write;
                    bound.projection = Some(Box::new(projection));
                }
                Ok(bound)
            }
        }
    }

    /// Runs a statement of [`crate::prepare_local`] on `rows`, which have the table's columns in the order of `SELECT *`.
    /// `schema` is the one that it was prepared against.
    pub fn select_from(
        &self,
        rows: &[Row],
        values: &[Value<'_>],
        moment: &Moment,
        schema: &Schema,
    ) -> Result<Vec<Row>, Error> {
        self.check_count(values)?;
        let computed = self.computed();
        let (values, _) = self.all_values(values, &computed, Some(moment), schema)?;
        let shape =
            self.template.shape.as_ref().ok_or_else(|| Error::server("internal error: the statement is not local"))?;
        shape.bind(&values, Some(moment))?.all(&self.template.read_local(&values, rows)?)
    }

    /// The one value to which a statement of [`crate::prepare_local`] restricts the first key column, if there is one.
    pub fn local_key(
        &self,
        position: usize,
        values: &[Value<'_>],
        moment: &Moment,
        schema: &Schema,
    ) -> Result<Option<Vec<u8>>, Error> {
        self.check_count(values)?;
        self.template.local_key(position, &self.all_values(values, &self.computed(), Some(moment), schema)?.0)
    }

    /// Checks the number of values, and that the statement's tables still exist.
    pub(crate) fn check(&self, values: &[Value<'_>], schema: &Schema) -> Result<(), Error> {
        self.check_count(values)?;
        self.tables_are_still_there(schema)
    }

    fn check_count(&self, values: &[Value<'_>]) -> Result<(), Error> {
        if values.len() != self.variables.len() {
            let (wanted, got) = (self.variables.len(), values.len());
            return Err(Error::invalid(
                At::NOWHERE,
                format!("the statement has {wanted} bind markers, but {got} values were given"),
            ));
        }
        Ok(())
    }

    /// Binds `values`, which include the computed ones, and the partitions that a scan has found.
    pub(crate) fn bind_found(
        &self,
        values: &[Value<'_>],
        found: &[Key],
        version: ClusterVersion,
        bytes_max: usize,
    ) -> Result<Bound, Error> {
        let FilledPlan { keys, body, is_read_only, unguarded, derived } =
            self.template.fill(values, found, version, bytes_max)?;
        let kind = if is_read_only { TxnKind::Read } else { TxnKind::Write };
        let mut bound = Bound { unguarded, ..self.bound(keys, body, kind) };
        if self.is_program && !bound.keys.is_empty() {
            bound.program = Some(Box::new(self.program(&bound, derived)));
        }
        Ok(bound)
    }

    /// The program that runs `bound`, a binding of this statement.
    pub(crate) fn program(&self, bound: &Bound, derived: Vec<crate::plan::Derived>) -> Program {
        let groups = self.template.tables.iter().map(|table| table.group).collect();
        let statement = Statement { plan: bound.body.clone(), groups, derived, digest: None, names_conflict: false };
        Program::of(statement, bound.kind, self.views_and_images.clone())
    }

    /// The batch log runs the part of a batch that Accord serves; see [`Program::around`].
    pub(super) fn with_views_and_images(self, views_and_images: ViewsAndImages, version: ClusterVersion) -> Self {
        let is_program =
            self.storage() == Storage::Accord && (!views_and_images.is_empty() || !self.template.derived.is_empty());
        Self { views_and_images, is_program, version, ..self }
    }

    pub(crate) fn version(&self) -> ClusterVersion {
        self.version
    }

    /// Binds one transaction of a page. `values` include the computed ones.
    pub(crate) fn bind_page(&self, values: &[Value<'_>], read: &PageRead<'_>) -> Result<Bound, Error> {
        let header = self.template.page_header.as_ref();
        let header = header.ok_or_else(|| Error::server("internal error: this statement is never paged"))?;
        let FilledPlan { keys, body, .. } = self.template.fill_page(header, values, read)?;
        Ok(self.bound(keys, body, TxnKind::Read))
    }

    fn bound(&self, keys: Vec<Key>, body: Blob, kind: TxnKind) -> Bound {
        // A plan without keys reads no data, so its id and timestamp do not matter.
        let run = || CqlSemantics.execute(&body, TxnId::NONE, Timestamp::NONE, &[]).result;
        let immediate_result = keys.is_empty().then(run);
        Bound { immediate_result, ..Bound::of(kind, keys, body) }
    }

    /// Storage for the values that [`Self::all_values`] computes.
    pub(crate) fn computed(&self) -> Vec<OnceCell<Vec<Given>>> {
        self.extras.iter().map(|_| OnceCell::new()).collect()
    }

    /// The client's values, followed by those of the statement's expressions and JSON texts. Each may use earlier ones.
    pub(crate) fn all_values<'v>(
        &self,
        values: &[Value<'v>],
        computed: &'v [OnceCell<Vec<Given>>],
        moment: Option<&Moment>,
        schema: &Schema,
    ) -> Result<(Vec<Value<'v>>, Warnings), Error> {
        if moment.is_none() && self.reads_clock() {
            return Err(Error::server("internal error: a function was called without the current time"));
        }
        let (mut all, mut evaluator) = (values.to_vec(), Evaluator::new(moment));
        for (extra, cell) in self.extras.iter().zip(computed) {
            let given = match extra {
                Extra::Json(row) => row.values(&all, schema)?,
                Extra::FromJson(value) => vec![value.value(&all, schema)?],
                Extra::Expression(expr, at, Site { rule, place }) => {
                    let expr = expr.bind(&all, *at)?;
                    let checks = Checks { rule: *rule, needs_operands: true };
                    let value = evaluator.checked(&expr, &[], checks, || place.clone());
                    let value = value.map_err(|why| evaluator.error(*at, why))?;
                    vec![value.map_or(Given::Null, |value| Given::Bytes(value.into_owned()))]
                }
            };
            all.extend(cell.get_or_init(|| given).iter().map(Given::value));
        }
        Ok((all, evaluator.warnings))
    }

    /// Fails if `schema` has dropped or truncated a table of the statement.
    pub fn tables_are_still_there(&self, schema: &Schema) -> Result<(), Error> {
        if schema.version == self.schema_version {
            return Ok(());
        }
        for used in &self.template.tables {
            let keyspace = schema.keyspaces.get(&used.keyspace);
            let table = keyspace.zip(schema.table(&used.keyspace, &used.name));
            if table.is_none_or(|(keyspace, table)| (table.id, keyspace.group_of(table)) != (used.id, used.group)) {
                let message =
                    format!("table {}.{} has been dropped; prepare the statement again", used.keyspace, used.name);
                return Err(Error::invalid(At::NOWHERE, message));
            }
        }
        Ok(())
    }
}
