//! A parsed and resolved statement, with the metadata of its markers and result columns.

use crate::config::PortConfig;
use crate::error::Error;
use crate::limits::reservation::RecentAllowance;
use crate::local_read::LocalRead;
use crate::request::Values;
use crate::response::{ColumnSpec, Columns, PreparedResult, result_metadata_id};
use crate::statistics::{Label, Record};
use crate::system::requests::Stop;
use crate::system::{Describe, SystemSelect, SystemTable, auth, cancel_snapshot, statistics};
use crate::wire_type::{ColumnType, WireType, digest, digest_of};
use access::Event;
use cql_txn::ast::StatementKind;
use cql_txn::roles::{self, Actor, Need, Permission, Resource, RoleStatement, Secret};
use cql_txn::{Action, Ddl, Schema, TransactionalMode, Value};
use protocol::ClusterVersion;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

/// The id of a prepared statement, which is the same on every node.
pub(crate) type StatementId = [u8; 16];

/// What a statement does.
pub(crate) enum Plan {
    /// Reads a system table of this node.
    System(SystemSelect),
    /// Runs DESCRIBE.
    Describe(Describe),
    /// Sets the connection's keyspace.
    Use(String),
    /// Does nothing: ALTER KEYSPACE on a system keyspace whose replication a Cassandra operator must set.
    AlterSystemKeyspace(String),
    /// Empties a table of this node's statistics.
    ResetStatistics(&'static SystemTable, Record),
    /// Ends the snapshot with this number.
    CancelSnapshot(u64),
    /// Cancels a request or closes a connection.
    Stop(Stop),
    /// Changes or lists roles and permissions.
    Roles(RoleStatement),
    /// Starts or ends an interactive transaction.
    Control(cql_txn::ast::Control),
    /// Runs a transaction: a read, a write or DDL.
    Language(Box<cql_txn::Prepared>),
    /// Describes how a read or write runs.
    Explain(Explain),
}

/// `EXPLAIN [ANALYZE]`
pub(crate) struct Explain {
    /// Its plan is a [`Plan::Language`] that is no DDL.
    pub(crate) statement: Arc<Statement>,
    pub(crate) analyzes: bool,
}

/// The cluster version and the schema version. A statement's metadata depends on both, and neither ever decreases.
pub(crate) type Generation = (ClusterVersion, u64);

/// What statements are prepared against.
#[derive(Clone, Copy)]
pub(crate) struct Target<'a> {
    pub(crate) schema: &'a Schema,
    pub(crate) version: ClusterVersion,
}

impl Target<'_> {
    pub(crate) fn generation(self) -> Generation {
        (self.version, self.schema.version)
    }
}

/// The settings of a node that change what a text means.
#[derive(Clone, Copy)]
pub(crate) struct Dialect {
    default_mode: TransactionalMode,
    ignored_table_options: &'static [&'static str],
}

impl Dialect {
    pub(crate) fn of(config: &PortConfig) -> Self {
        Self { ignored_table_options: config.ignored_table_options, default_mode: config.default_transactional_mode }
    }
}

/// The system keyspaces that Cassandra replicates.
const REPLICATED_SYSTEM_KEYSPACES: [&str; 3] = ["system_auth", "system_distributed", "system_traces"];

/// A statement prepared for one [`Generation`].
pub(crate) struct Statement {
    text: String,
    /// The keyspace of unqualified names; `None` if all names are qualified.
    keyspace: Option<String>,
    /// Computed lazily, because most unprepared statements never need the id.
    id: OnceLock<StatementId>,
    generation: Generation,
    plan: Plan,
    /// Computed lazily, because a node without logins never checks them.
    needs: OnceLock<Vec<Need>>,
    needs_of_errors: OnceLock<Vec<Need>>,
    /// Computed lazily, because statistics may be off.
    label: OnceLock<Arc<Label>>,
    markers: Columns,
    marker_names: Vec<String>,
    key_markers: Vec<u16>,
    columns: Option<Columns>,
    /// For a conditional statement, the metadata of a result that has only `[applied]`.
    first_column: Option<Columns>,
    is_redefined: bool,
    /// The generation since which this node has known the statement with its current markers and result columns.
    defined_at: Generation,
    /// Whether the text contains `*`, so that its result columns may change when a column is added.
    has_wildcard: bool,
    /// Whether it is a SELECT with USING SNAPSHOT.
    pub(crate) uses_snapshot: bool,
    /// Present if it is a SELECT that may be a local read.
    pub(crate) local_read: Option<Box<LocalRead>>,
    pub(crate) recent_allowance: RecentAllowance,
}

impl Statement {
    /// Parses and prepares `text`, resolving unqualified names in `keyspace`.
    ///
    /// A fully qualified text must have the same id in every keyspace, so it is first prepared without one.
    pub(crate) fn of(text: &str, keyspace: Option<&str>, target: Target<'_>, dialect: Dialect) -> Result<Self, Error> {
        if let Some(number) = cancel_snapshot::parse(text) {
            return Ok(Self::bare(text, None, target, Plan::CancelSnapshot(number?)));
        }
        if let Some(describe) = Describe::parse(text, keyspace) {
            let describe = describe?;
            let columns = Some(Columns::new(&describe.columns()));
            return Ok(Self { columns, ..Self::bare(text, keyspace, target, Plan::Describe(describe)) });
        }
        if let Some(stop) = Stop::parse(text) {
            return Ok(Self { columns: Some(Stop::columns()), ..Self::bare(text, None, target, Plan::Stop(stop?)) });
        }
        if let Some(qualified) = roles::parse(text, None) {
            let keyspace = keyspace.filter(|_| qualified.is_err());
            return Ok(Self::of_roles(text, keyspace, target, roles::parse(text, keyspace).unwrap_or(qualified)?));
        }
        if let Some((analyzes, explained)) = cql_txn::explained(text) {
            return Self::of_explain(text, &explained, analyzes, keyspace, target, dialect);
        }
        let mut parsed = cql_txn::parse(text).or_else(|error| SystemSelect::reparse(text, keyspace).ok_or(error))?;
        let uses_snapshot = matches!(&parsed.kind, StatementKind::Select(select) if select.clauses.snapshot);
        for keyspace in [None, keyspace] {
            if let Some(select) = SystemSelect::of(&parsed, keyspace) {
                if uses_snapshot {
                    return Err(Error::Invalid("a system table has no snapshots; remove USING SNAPSHOT".into()));
                }
                return Ok(Self::of_system(text, keyspace, target, select?));
            }
            if let Some((table, record)) = statistics::truncated(&parsed, keyspace) {
                return Ok(Self::bare(text, keyspace, target, Plan::ResetStatistics(table, record)));
            }
        }
        match &mut parsed.kind {
            StatementKind::CreateTable(create) => {
                create.options.retain(|option| !dialect.ignored_table_options.contains(&&*option.name.text));
                if dialect.default_mode == TransactionalMode::Off {
                    create.default_to_off();
                }
            }
            StatementKind::Control(control) => return Ok(Self::bare(text, None, target, Plan::Control(*control))),
            StatementKind::Use(name) => return Ok(Self::bare(text, None, target, Plan::Use(name.text.clone()))),
            StatementKind::AlterKeyspace(alter) if REPLICATED_SYSTEM_KEYSPACES.contains(&&*alter.name.text) => {
                return Ok(Self::bare(text, None, target, Plan::AlterSystemKeyspace(alter.name.text.clone())));
            }
            _ => {}
        }
        let prepare = |keyspace| cql_txn::prepare_at(&parsed, target.schema, keyspace, target.version);
        let (prepared, keyspace) = match (prepare(None), keyspace) {
            (Ok(prepared), _) => (prepared, None),
            (Err(_), Some(keyspace)) => (prepare(Some(keyspace))?, Some(keyspace)),
            (Err(error), None) => return Err(error.into()),
        };
        let local_read = match &parsed.kind {
            StatementKind::Select(select) => LocalRead::of(&select.clauses, &prepared, target),
            _ => None,
        };
        Ok(Self { uses_snapshot, local_read, ..Self::of_language(text, keyspace, target, prepared) })
    }

    fn of_explain(
        text: &str,
        explained: &str,
        analyzes: bool,
        keyspace: Option<&str>,
        target: Target<'_>,
        dialect: Dialect,
    ) -> Result<Self, Error> {
        let refusal = || {
            Error::Invalid(
                "EXPLAIN takes a SELECT, INSERT, UPDATE, DELETE, batch or BEGIN TRANSACTION on user tables".into(),
            )
        };
        if cql_txn::explained(explained).is_some() {
            return Err(refusal());
        }
        let statement = Arc::new(Self::of(explained, keyspace, target, dialect)?);
        let (Plan::Language(prepared), None) = (&statement.plan, statement.ddl()) else { return Err(refusal()) };
        let ty = ColumnType::System(WireType::TEXT);
        let columns = ["property", "value"].map(|name| ColumnSpec { keyspace: "accord", table: "explain", name, ty });
        let plan = Plan::Explain(Explain { statement: Arc::clone(&statement), analyzes });
        Ok(Self {
            markers: specs(prepared.variables()),
            marker_names: statement.marker_names.clone(),
            columns: Some(Columns::new(&columns)),
            ..Self::bare(text, statement.keyspace(), target, plan)
        })
    }

    fn of_system(text: &str, keyspace: Option<&str>, target: Target<'_>, select: SystemSelect) -> Self {
        let prepared = select.prepared();
        Self {
            markers: specs(prepared.variables()),
            marker_names: prepared.variables().iter().map(|variable| variable.name.clone()).collect(),
            columns: prepared.result_columns().map(specs),
            ..Self::bare(text, keyspace, target, Plan::System(select))
        }
    }

    fn of_roles(text: &str, keyspace: Option<&str>, target: Target<'_>, statement: RoleStatement) -> Self {
        let columns = match &statement {
            RoleStatement::List(listing) => Some(Columns::new(&auth::list_columns(listing))),
            RoleStatement::Change { .. } => None,
        };
        Self { columns, ..Self::bare(text, keyspace, target, Plan::Roles(statement)) }
    }

    fn of_language(text: &str, keyspace: Option<&str>, target: Target<'_>, prepared: cql_txn::Prepared) -> Self {
        Self {
            markers: specs(prepared.variables()),
            marker_names: prepared.variables().iter().map(|variable| variable.name.clone()).collect(),
            key_markers: prepared.partition_key_markers().to_vec(),
            columns: prepared.result_columns().map(specs),
            first_column: prepared.result_columns().and_then(first_of_several).map(specs),
            ..Self::bare(text, keyspace, target, Plan::Language(Box::new(prepared)))
        }
    }

    fn bare(text: &str, keyspace: Option<&str>, target: Target<'_>, plan: Plan) -> Self {
        Self {
            text: text.to_owned(),
            keyspace: keyspace.map(str::to_owned),
            id: OnceLock::new(),
            generation: target.generation(),
            plan,
            needs: OnceLock::new(),
            needs_of_errors: OnceLock::new(),
            label: OnceLock::new(),
            markers: Columns::new(&[]),
            marker_names: Vec::new(),
            key_markers: Vec::new(),
            columns: None,
            first_column: None,
            is_redefined: false,
            defined_at: target.generation(),
            uses_snapshot: false,
            local_read: None,
            has_wildcard: text.contains('*'),
            recent_allowance: RecentAllowance::default(),
        }
    }

    /// Records whether the metadata differs from that of `previous`, the same text prepared for an older generation.
    pub(crate) fn replacing(self, previous: &Self) -> Self {
        if self.result_metadata_id() == previous.result_metadata_id() && self.markers.id() == previous.markers.id() {
            return Self { is_redefined: previous.is_redefined, defined_at: previous.defined_at, ..self };
        }
        Self { is_redefined: true, ..self }
    }

    pub(crate) fn defined_at(&self) -> Generation {
        self.defined_at
    }

    /// Whether ALTER TABLE ADD may change the result columns.
    pub(crate) fn selects_wildcard(&self) -> bool {
        self.has_wildcard && self.columns.is_some() && matches!(self.plan, Plan::Language(_))
    }

    /// Whether this statement is the result of preparing `text` in `keyspace`.
    pub(crate) fn is_of(&self, text: &str, keyspace: Option<&str>) -> bool {
        self.text == text && self.keyspace.as_deref().is_none_or(|of| Some(of) == keyspace)
    }

    pub(crate) fn id(&self) -> StatementId {
        *self.id.get_or_init(|| match &self.keyspace {
            Some(keyspace) => digest("statement in a keyspace", &[keyspace.as_bytes(), self.text.as_bytes()]),
            None => digest("statement", &[self.text.as_bytes()]),
        })
    }

    /// A digest of the statement, its bound values and the client's role. A request id is valid for one digest, so no
    /// role can fetch the stored result of another. The order in which a map or a set was sent makes no difference.
    pub(crate) fn id_with(&self, values: &[Value<'_>], actor: Option<&Actor>) -> StatementId {
        let id = self.id();
        let (version, _) = self.generation;
        let of_values = values.iter().enumerate().flat_map(|(index, value)| {
            let (tag, bytes): (&[u8], Cow<'_, [u8]>) = match (value, &self.plan) {
                (Value::Null, _) => (b"null", Cow::default()),
                (Value::NotSet, _) => (b"not set", Cow::default()),
                (Value::Bytes(bytes), Plan::Language(prepared)) => {
                    (b"", prepared.comparable_value(index, bytes, version))
                }
                (Value::Bytes(bytes), _) => (b"", Cow::Borrowed(*bytes)),
            };
            [Cow::Borrowed(tag), bytes]
        });
        let of_role = actor.into_iter().flat_map(|actor| [&b"role"[..], actor.name.as_bytes()]).map(Cow::Borrowed);
        digest_of("statement and values", std::iter::once(Cow::Borrowed(&id[..])).chain(of_values).chain(of_role))
    }

    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    /// The text without any password or hash, for traces and the audit log.
    pub(crate) fn redacted_text(&self) -> Cow<'_, str> {
        match &self.plan {
            Plan::Roles(RoleStatement::Change { change, password: None }) => change.to_string().into(),
            Plan::Roles(RoleStatement::Change { change, .. }) => {
                change.clone().with_hash(Secret(String::new())).to_string().into()
            }
            _ => self.text().into(),
        }
    }

    /// The name under which statistics count the statement; `None` for those that the port answers itself.
    pub(crate) fn label(&self) -> Option<&Arc<Label>> {
        let of_text = || Arc::new(Label::of(&self.redacted_text(), self.keyspace()));
        matches!(self.plan, Plan::Language(_) | Plan::Roles(_) | Plan::Control(_))
            .then(|| self.label.get_or_init(of_text))
    }

    /// The audit event that each execution causes, if any.
    pub(crate) fn audit_event(&self) -> Option<Event> {
        match &self.plan {
            Plan::Roles(RoleStatement::Change { .. }) => Some(Event::RoleChange),
            Plan::Stop(_) => Some(Event::Operation),
            _ => self.ddl().map(|_| Event::SchemaChange),
        }
    }

    /// The permissions that each execution needs. Role statements have rules that depend on the current roles.
    pub(crate) fn needs(&self) -> &[Need] {
        self.needs.get_or_init(|| match &self.plan {
            Plan::Language(prepared) => Need::of(prepared),
            // The plan of a write shows what it reads. The explained statement's own permissions are checked too.
            Plan::Explain(explain) => explain.statement.needs_of_errors().to_vec(),
            // The permissions depend on the tables that an execution names.
            Plan::System(select) if select.feed().is_some() => Vec::new(),
            Plan::System(select) if !select.table().is_public() => vec![select.table().need()],
            // The nodes that perform these compare the role with the owner.
            Plan::CancelSnapshot(_) | Plan::Stop(_) => Vec::new(),
            Plan::AlterSystemKeyspace(name) => vec![Need::new(Permission::Alter, &Resource::Keyspace(name.clone()))],
            // MODIFY cannot be granted in a system keyspace.
            Plan::ResetStatistics(table, _) => vec![Need::new(Permission::Alter, &table.resource())],
            Plan::System(_) | Plan::Describe(_) | Plan::Use(_) | Plan::Roles(_) | Plan::Control(_) => Vec::new(),
        })
    }

    /// The further permissions with which a role is told every cause of a failure: SELECT on the tables that it writes.
    pub(crate) fn needs_of_errors(&self) -> &[Need] {
        self.needs_of_errors.get_or_init(|| {
            let Plan::Language(prepared) = &self.plan else { return Vec::new() };
            prepared.accesses().iter().filter(|access| !access.is_read).map(Need::to_read).collect()
        })
    }

    /// The keyspace of the statement's unqualified names, if it has any.
    pub(crate) fn keyspace(&self) -> Option<&str> {
        self.keyspace.as_deref()
    }

    pub(crate) fn marker_count(&self) -> usize {
        self.marker_names.len()
    }

    pub(crate) fn generation(&self) -> Generation {
        self.generation
    }

    pub(crate) fn plan(&self) -> &Plan {
        &self.plan
    }

    /// The schema change that the statement makes, if any.
    pub(crate) fn ddl(&self) -> Option<&Ddl> {
        let Plan::Language(prepared) = &self.plan else { return None };
        let Action::Ddl(ddl) = prepared.action() else { return None };
        Some(ddl)
    }

    /// The result columns; `None` if the statement returns no rows.
    pub(crate) fn columns(&self) -> Option<&Columns> {
        self.columns.as_ref()
    }

    /// The result metadata of a conditional statement that was applied.
    pub(crate) fn first_column(&self) -> Option<&Columns> {
        self.first_column.as_ref()
    }

    pub(crate) fn result_metadata_id(&self) -> [u8; 16] {
        result_metadata_id(self.announced_columns())
    }

    /// The result columns that PREPARE reports. A statement with IF reports none, because they depend on its outcome.
    fn announced_columns(&self) -> Option<&Columns> {
        self.columns.as_ref().filter(|_| self.first_column.is_none())
    }

    /// Whether the markers or result columns have changed since this node first prepared the statement.
    pub(crate) fn is_redefined(&self) -> bool {
        self.is_redefined
    }

    /// Estimated memory use in bytes; a plan is a few times as large as its text.
    pub(crate) fn weight(&self) -> usize {
        let types = match &self.plan {
            Plan::Language(prepared) => prepared.type_bytes(),
            Plan::Explain(explain) => return self.text.len() + explain.statement.weight(),
            _ => 0,
        };
        // The estimate by the text covers ordinary types.
        4 * self.text.len() + types.saturating_sub(32 * self.text.len()) + 256
    }

    pub(crate) fn as_prepared(&self) -> PreparedResult<'_> {
        PreparedResult {
            id: self.id(),
            markers: &self.markers,
            key_markers: &self.key_markers,
            columns: self.announced_columns(),
        }
    }

    /// Puts named values into marker order. A value binds every marker with its name.
    ///
    /// *Errors*: Invalid if a marker has no value or a value has no marker.
    pub(crate) fn in_marker_order<'a>(&self, names: &[&str], values: &Values<'a>) -> Result<Values<'a>, Error> {
        let markers: BTreeSet<&str> = self.marker_names.iter().map(String::as_str).collect();
        if let Some(unused) = names.iter().find(|name| !markers.contains(*name)) {
            return Err(Error::Invalid(format!("a value is named {unused:?}, but the statement has no such marker")));
        }
        let given: BTreeMap<&str, Value<'a>> = names.iter().copied().zip(values.iter().copied()).collect();
        let value_of = |marker: &String| -> Result<Value<'a>, Error> {
            let found = given.get(marker.as_str()).copied();
            found.ok_or_else(|| Error::Invalid(format!("no value for marker :{marker}")))
        };
        self.marker_names.iter().map(value_of).collect()
    }
}

fn first_of_several(columns: &[cql_txn::ColumnSpec]) -> Option<&[cql_txn::ColumnSpec]> {
    let is_conditional = columns.len() > 1 && columns[0].name == "[applied]";
    columns.get(..1).filter(|_| is_conditional)
}

fn specs(columns: &[cql_txn::ColumnSpec]) -> Columns {
    Columns::new(&columns.iter().map(spec_of).collect::<Vec<_>>())
}

fn spec_of(column: &cql_txn::ColumnSpec) -> ColumnSpec<'_> {
    let ty = ColumnType::Language(&column.ty);
    ColumnSpec { keyspace: &column.keyspace, table: &column.table, name: &column.name, ty }
}
