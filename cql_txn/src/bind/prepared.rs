//! A prepared statement and its bindings.

use super::json::JsonRow;
use crate::ddl::Ddl;
use crate::error::{At, Error};
use crate::once::Once;
use crate::schema::{Schema, schema_key};
use crate::semantics::CqlSemantics;
use crate::template::{Call, FilledPlan, KeyPart, Moment, Template, Value};
use crate::value::Type;
use protocol::{Blob, ClusterVersion, Key, Semantics, Timestamp, TxnId, TxnKind};

/// A column of a result or a bind variable.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ColumnSpec {
    /// Its keyspace.
    pub keyspace: String,
    /// Its table.
    pub table: String,
    /// Its name in the result; of a variable the name of the marker or of the column it is for.
    pub name: String,
    /// Its type.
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
    /// Changes the keyspace of the connection; it exists. Runs no transaction.
    Use(String),
    /// Changes the schema, by a transaction on the schema's key.
    Ddl(Ddl),
    /// Reads or writes rows.
    Txn,
}

/// A table that a statement touches, for permissions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TableAccess {
    /// Its keyspace.
    pub keyspace: String,
    /// Its name.
    pub table: String,
    /// SELECT is needed.
    pub is_read: bool,
    /// MODIFY is needed.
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
    warnings: Vec<String>,
    schema_version: u64,
    template: Template,
    extras: Vec<Extra>,
}

/// What gives values of its own when a statement is bound.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum Extra {
    /// One value.
    Call(Call),
    /// One for each column of a table.
    Json(JsonRow),
}

/// A value that a statement gives itself.
pub(crate) enum Given {
    Null,
    NotSet,
    Bytes(Vec<u8>),
}

impl Given {
    pub(crate) fn value(&self) -> Value<'_> {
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
    /// Its keys, sorted, each once; none only if it is settled.
    pub keys: Vec<Key>,
    /// Its body.
    pub body: Blob,
    /// Whether it may be run as an ephemeral read instead: it only reads, and one key only.
    pub ephemeral_candidate: bool,
    /// What the client should know beside the result.
    pub warnings: Vec<String>,
    /// Its result, if that is known without running it: it names no key.
    pub settled: Option<Blob>,
}

impl Bound {
    /// The same, to run once for all requests with the id of `once`.
    ///
    /// *Errors*: a statement on the schema.
    pub fn once(mut self, once: &Once) -> Result<Self, Error> {
        once.guard(self.kind, &mut self.keys, &mut self.body)?;
        Ok(self)
    }
}

impl Prepared {
    pub(super) fn without_template(action: Action, schema_version: u64) -> Self {
        Self { action, schema_version, ..Self::of_template(Template::default(), vec![], None, vec![], vec![], 0) }
    }

    pub(super) fn of_template(
        template: Template,
        variables: Vec<ColumnSpec>,
        result: Option<Vec<ColumnSpec>>,
        accesses: Vec<TableAccess>,
        warnings: Vec<String>,
        schema_version: u64,
    ) -> Self {
        let key_markers = template
            .partitions
            .iter()
            .find_map(|partition| partition.parts.iter().map(KeyPart::only_marker).collect::<Option<Vec<u16>>>());
        // What a function gives is no value that a client could route by.
        let are_values = |markers: &Vec<u16>| markers.iter().all(|index| usize::from(*index) < variables.len());
        let key_markers = key_markers.filter(are_values).unwrap_or_default();
        let (action, extras) = (Action::Txn, Vec::new());
        Self { action, variables, result, key_markers, accesses, warnings, schema_version, template, extras }
    }

    pub(super) fn with_extras(self, extras: Vec<Extra>) -> Self {
        Self { extras, ..self }
    }

    /// Whether it calls functions, so that it is bound by [`Self::bind_at`].
    pub fn needs_moment(&self) -> bool {
        self.extras.iter().any(|extra| matches!(extra, Extra::Call(_)))
    }

    /// What it does.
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

    /// Which variables make up a partition key, in the order of the key; empty if none is bound as a whole.
    ///
    /// A hint for routing, nothing more.
    pub fn partition_key_markers(&self) -> &[u16] {
        &self.key_markers
    }

    /// The columns of its rows; `None` if it answers with none.
    pub fn result_columns(&self) -> Option<&[ColumnSpec]> {
        self.result.as_deref()
    }

    /// The tables it touches.
    pub fn accesses(&self) -> &[TableAccess] {
        &self.accesses
    }

    /// The version of the schema under which it was prepared.
    pub fn schema_version(&self) -> u64 {
        self.schema_version
    }

    /// Fails if the statement is not valid in a cluster at `version`. Binding repeats this check.
    pub fn check_version(&self, version: ClusterVersion) -> Result<(), Error> {
        self.template.versions.check(version)
    }

    /// Fills in `values`, one for each variable.
    ///
    /// *Shape*: the same values under the same schema give the same bytes. A transaction whose writes select no row is bound as
    /// one that only reads; one that names no key at all comes settled.
    /// *Errors*: wrong number or form of values, null where none may be, two statements that assign one cell, a table that has
    /// gone since the statement was prepared.
    pub fn bind(&self, values: &[Value<'_>], schema: &Schema) -> Result<Bound, Error> {
        self.bind_at(values, None, schema, ClusterVersion::LATEST)
    }

    /// The same of a statement that may call functions such as `now()`: what they give is decided by `moment`.
    pub fn bind_at(
        &self,
        values: &[Value<'_>],
        moment: Option<&Moment>,
        schema: &Schema,
        version: ClusterVersion,
    ) -> Result<Bound, Error> {
        if self.template.scan.is_some() {
            return Err(Error::server("the partitions of this statement must be found before they can be read"));
        }
        self.check(values, schema, version)?;
        match &self.action {
            Action::Use(_) => Err(Error::server("USE runs no transaction; set the keyspace of the connection")),
            Action::Ddl(ddl) => {
                Ok(self.bound(vec![schema_key(schema.largest_group)], ddl.encode(schema, version)?, TxnKind::Write))
            }
            Action::Txn if self.extras.is_empty() => self.bind_found(values, &[], version),
            Action::Txn => {
                let given = self.given(values, moment, schema)?;
                let all: Vec<Value<'_>> = values.iter().copied().chain(given.iter().map(Given::value)).collect();
                self.bind_found(&all, &[], version)
            }
        }
    }

    /// Whether `values` are as many as there are markers, and what the statement names is still there.
    pub(crate) fn check(&self, values: &[Value<'_>], schema: &Schema, version: ClusterVersion) -> Result<(), Error> {
        self.check_version(version)?;
        if values.len() != self.variables.len() {
            let (wanted, got) = (self.variables.len(), values.len());
            return Err(Error::invalid(
                At::NOWHERE,
                format!("the statement has {wanted} bind markers, but {got} values came"),
            ));
        }
        self.tables_are_still_there(schema)
    }

    /// With all values, those among them that the statement gives itself, and the partitions that a scan has found.
    pub(crate) fn bind_found(
        &self,
        values: &[Value<'_>],
        found: &[Key],
        version: ClusterVersion,
    ) -> Result<Bound, Error> {
        let FilledPlan { keys, body, is_read_only } = self.template.fill(values, found, version)?;
        Ok(self.bound(keys, body, if is_read_only { TxnKind::Read } else { TxnKind::Write }))
    }

    fn bound(&self, keys: Vec<Key>, body: Blob, kind: TxnKind) -> Bound {
        let ephemeral_candidate = kind == TxnKind::Read && keys.len() == 1;
        // Without a key there is neither an order nor a time to be judged at.
        let run = || CqlSemantics.execute(&body, TxnId::NONE, Timestamp::NONE, &[]).result;
        let settled = keys.is_empty().then(run);
        Bound { kind, keys, body, ephemeral_candidate, warnings: self.warnings.clone(), settled }
    }

    /// The values that the statement gives itself.
    pub(crate) fn given(
        &self,
        values: &[Value<'_>],
        moment: Option<&Moment>,
        schema: &Schema,
    ) -> Result<Vec<Given>, Error> {
        let (mut given, mut nth) = (Vec::new(), 0);
        for extra in &self.extras {
            match extra {
                Extra::Json(row) => given.extend(row.values(values, schema)?),
                Extra::Call(call) => {
                    let moment =
                        moment.ok_or_else(|| Error::server("a statement with functions was bound without a moment"))?;
                    given.push(call.value(values, moment, &mut nth)?.map_or(Given::Null, Given::Bytes));
                }
            }
        }
        Ok(given)
    }

    pub(crate) fn tables_are_still_there(&self, schema: &Schema) -> Result<(), Error> {
        if schema.version == self.schema_version {
            return Ok(());
        }
        for used in &self.template.tables {
            let keyspace = schema.keyspaces.get(&used.keyspace);
            let is_same_group = keyspace.is_some_and(|keyspace| keyspace.replication.factor == used.group);
            let is_same_table = schema.table(&used.keyspace, &used.name).is_some_and(|table| table.id == used.id);
            if !is_same_group || !is_same_table {
                let message =
                    format!("table {}.{} has been dropped; prepare the statement again", used.keyspace, used.name);
                return Err(Error::invalid(At::NOWHERE, message));
            }
        }
        Ok(())
    }
}
