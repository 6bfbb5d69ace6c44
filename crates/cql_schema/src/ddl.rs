//! Resolved DDL statements, their encoding, and their effect on a schema.

mod alter;
mod in_place;
mod index;
mod job;
mod keyspace;
pub mod mode_change;
mod restored;
mod timed_drop;
mod undo;
mod user_type;
mod v2;
mod v3;
mod v4;
mod v5;
mod v6;
mod v7;
mod validate;
#[cfg(test)]
mod version_tests;
mod view;
mod view_base;

pub use alter::TableChange;
pub use in_place::{ColumnChange, ColumnRules};
pub use job::{JobChange, job_text_after};
pub use timed_drop::DropStep;
pub use undo::Purge;
pub use user_type::TypeChange;
pub use v2::apply_ddl;
pub use view::ViewChange;

use crate::version1;
use crate::{Commented, Keyspace, Replication, Schema, Table, decode_exactly};
use cql_syntax::ast::IndexTarget;
use cql_value::UserType;
use cql_value::encoding::{Reader, put_bytes};
use cql_value::error::{At, Class, Error};

use protocol::{Blob, Micros, TableId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Body version of a statement that executes by the rules of the first release.
pub(crate) const DDL_V1: u8 = 1;

/// Body version of a statement that executes by [`apply_ddl`]. The layout is that of version 1.
pub(crate) const DDL_V2: u8 = 2;

/// Like [`DDL_V2`], with deeper types, constraints, vector indexes and analyzers. Only statements that may need it use it.
pub(crate) const DDL_V3: u8 = 3;

/// Like [`DDL_V3`], with comments and with the indexes of a new table. Only statements that need it use it.
pub(crate) const DDL_V4: u8 = 4;

/// Like [`DDL_V4`], with further steps that nodes take and further kinds of view. Only statements that need it use it.
pub(crate) const DDL_V5: u8 = 5;

/// Like [`DDL_V5`], with strict tables. Only statements that need it use it.
pub(crate) const DDL_V6: u8 = 6;

/// Like [`DDL_V6`], with jobs and changes in place. Only statements that need it use it.
pub(crate) const DDL_V7: u8 = 7;

/// Flag in the version of a body that may write itself in place of the whole schema.
pub(crate) const DDL_LOGGED: u8 = 0x80;

/// Whether this build can execute a body of this version.
pub fn is_known(version: u8) -> bool {
    matches!(version & !DDL_LOGGED, DDL_V1..=DDL_V7)
}

/// See [`crate::SchemaLog`].
pub(crate) fn may_be_logged(body: &Blob) -> bool {
    body.version & DDL_LOGGED != 0
}

/// The maximum number of tables in all keyspaces.
const TABLES_MAX: usize = 4096;

/// The maximum number of keyspaces.
const KEYSPACES_MAX: usize = 1024;

/// A DDL statement whose names, types and defaults the coordinator has resolved.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Ddl {
    /// CREATE KEYSPACE
    CreateKeyspace {
        /// The keyspace name.
        name: String,
        /// `IF NOT EXISTS`
        if_not_exists: bool,
        /// The `replication` option.
        replication: Replication,
        /// The `durable_writes` option.
        durable_writes: bool,
    },
    /// ALTER KEYSPACE, since version 2. An option that is `None` stays as it is.
    AlterKeyspace {
        /// The keyspace name.
        name: String,
        /// `IF EXISTS`
        if_exists: bool,
        /// The `replication` option.
        replication: Option<Replication>,
        /// The `fast_path` option.
        electorate: Option<crate::Electorate>,
        /// The `durable_writes` option.
        durable_writes: Option<bool>,
    },
    /// DROP KEYSPACE
    DropKeyspace {
        /// The keyspace name.
        name: String,
        /// `IF EXISTS`
        if_exists: bool,
    },
    /// CREATE TABLE
    CreateTable {
        /// The table's keyspace.
        keyspace: String,
        /// `IF NOT EXISTS`
        if_not_exists: bool,
        /// The table definition. The id is assigned when the statement executes. Since version 4 it may have indexes,
        /// which then get their ids too, and a suffix if their name is taken.
        table: Table,
    },
    /// DROP TABLE
    DropTable {
        /// The table's keyspace.
        keyspace: String,
        /// The table name.
        name: String,
        /// `IF EXISTS`
        if_exists: bool,
    },
    /// ALTER TABLE
    AlterTable {
        /// The table's keyspace.
        keyspace: String,
        /// The table name.
        name: String,
        /// `IF EXISTS`
        if_exists: bool,
        /// The change to the table.
        change: TableChange,
    },
    /// TRUNCATE. The table gets a new id, which makes its rows unreachable.
    Truncate {
        /// The table's keyspace.
        keyspace: String,
        /// The table name.
        name: String,
    },
    /// CREATE TYPE
    CreateType {
        /// `IF NOT EXISTS`
        if_not_exists: bool,
        /// The type definition.
        ty: UserType,
    },
    /// DROP TYPE
    DropType {
        /// The type's keyspace.
        keyspace: String,
        /// The type name.
        name: String,
        /// `IF EXISTS`
        if_exists: bool,
    },
    /// ALTER TYPE, since version 2.
    AlterType {
        /// The type's keyspace.
        keyspace: String,
        /// The type name.
        name: String,
        /// `IF EXISTS`
        if_exists: bool,
        /// The change to the type.
        change: TypeChange,
    },
    /// CREATE INDEX, since version 2.
    CreateIndex {
        /// The table's keyspace.
        keyspace: String,
        /// The table name.
        table: String,
        /// The index name; `None` generates one.
        name: Option<String>,
        /// `IF NOT EXISTS`
        if_not_exists: bool,
        /// The column name.
        column: String,
        /// `None` chooses the target by the type of the column.
        target: Option<IndexTarget>,
        /// See [`crate::Index::class`].
        class: Option<String>,
        /// `WITH OPTIONS`
        options: BTreeMap<String, String>,
    },
    /// DROP INDEX, since version 2.
    DropIndex {
        /// The index's keyspace.
        keyspace: String,
        /// The table that had the index when the statement was prepared, for which permission was checked.
        table: Option<String>,
        /// The index name.
        name: String,
        /// `IF EXISTS`
        if_exists: bool,
    },
    /// Sets [`crate::FeedState::captures_all`], since version 3. No statement has this form.
    CaptureAll(bool),
    /// COMMENT ON anything but a table, since version 4.
    Comment {
        /// The keyspace.
        keyspace: String,
        /// The object in it.
        subject: Commented,
        /// `None` removes the comment.
        text: Option<String>,
    },
    /// A statement on a materialized view or unique index, since version 4.
    View {
        /// The keyspace of the view and its base.
        keyspace: String,
        /// The base when the statement was prepared, for which permission was checked.
        base: Option<String>,
        /// The name of the view's table.
        name: String,
        /// What happens to the view.
        change: ViewChange,
    },
    /// A statement on a job, since version 7.
    Job {
        /// The keyspace of the table that it walks.
        keyspace: String,
        /// The name of the job.
        name: String,
        /// The id that the job has or gets.
        id: u64,
        /// The keyspace and name of the table that it writes, for which permission was checked.
        written: Option<(String, String)>,
        /// What happens to the job.
        change: JobChange,
    },
    /// `ALTER TABLE … RENAME TO`, since version 7.
    RenameTable {
        /// The table's keyspace.
        keyspace: String,
        /// The table name.
        name: String,
        /// `IF EXISTS`
        if_exists: bool,
        /// The new name.
        to: String,
    },
    /// A DROP or TRUNCATE whose rows stay for a day from this time since the Unix epoch, since version 7.
    Retaining(Box<Self>, Micros),
    /// UNDROP, since version 7.
    Undrop {
        /// The keyspace name.
        keyspace: String,
        /// `None` if the keyspace itself returns.
        table: Option<String>,
        /// The name after AS.
        to: Option<String>,
    },
    /// PURGE, since version 7.
    Purge(Purge),
}

/// The effect of a DDL statement, which the client port reports in a SCHEMA_CHANGE result.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Change {
    /// Whether the object was created, updated or dropped.
    pub kind: ChangeKind,
    /// The keyspace.
    pub keyspace: String,
    /// The table name; empty for a change to a keyspace or type.
    pub table: String,
}

/// Kinds of change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum ChangeKind {
    /// The schema is unchanged, for example because of an IF clause.
    Nothing = 0,
    /// CREATED
    Created = 1,
    /// UPDATED
    Updated = 2,
    /// DROPPED
    Dropped = 3,
}

impl ChangeKind {
    pub(crate) fn from_ordinal(ordinal: u8) -> Option<Self> {
        [Self::Nothing, Self::Created, Self::Updated, Self::Dropped].into_iter().find(|kind| *kind as u8 == ordinal)
    }
}

/// Decodes a transaction body and applies it to `schema` by the rules of its version.
pub fn apply_body(schema: &Schema, body: &Blob) -> Result<(Schema, Change), Error> {
    match (body.version & !DDL_LOGGED, Ddl::decode(&body.bytes)) {
        (DDL_V1, Some(ddl)) if version1::can_encode(&ddl) => apply_common(schema, &ddl),
        (DDL_V2, Some(ddl)) => v3::apply_at_v2(schema, &ddl),
        (DDL_V3..=DDL_V7, Some(ddl)) => apply_ddl(schema, &ddl),
        _ => Err(Error::server("this DDL statement cannot be read by this build")),
    }
}

/// Applies `ddl` by the rules that all body versions share, which are those of the first release.
///
/// Any node may recover a transaction and must compute the same result, so even the error texts here must not change.
fn apply_common(schema: &Schema, ddl: &Ddl) -> Result<(Schema, Change), Error> {
    schema.check_views(ddl)?;
    let mut next = schema.clone();
    let change = match ddl {
        Ddl::View { keyspace, base, name, change } => next.change_view(keyspace, base.as_deref(), name, change),
        Ddl::Job { keyspace, name, id, change, .. } => next.change_job(keyspace, name, *id, change),
        Ddl::Retaining(..) => Err(Error::server("internal error: the statement is executed without its time")),
        Ddl::Undrop { keyspace, table, to } => next.undrop(keyspace, table.as_deref(), to.as_deref()),
        Ddl::Purge(purge) => next.purge(purge),
        Ddl::RenameTable { keyspace, name, if_exists, to } => next.rename_table(keyspace, name, to, *if_exists),
        Ddl::CreateKeyspace { name, if_not_exists, replication, durable_writes } => {
            next.create_keyspace(name, *if_not_exists, replication, *durable_writes)
        }
        Ddl::AlterKeyspace { .. } => next.alter_keyspace(ddl),
        Ddl::DropKeyspace { name, if_exists } => next.drop_keyspace(name, *if_exists),
        Ddl::CreateTable { keyspace, if_not_exists, table } => next.create_table(keyspace, *if_not_exists, table),
        Ddl::DropTable { keyspace, name, if_exists } => next.drop_table(keyspace, name, *if_exists),
        Ddl::AlterTable { keyspace, name, if_exists, change } => next.alter_table(keyspace, name, *if_exists, change),
        Ddl::Truncate { keyspace, name } => next.truncate(keyspace, name),
        Ddl::CreateType { if_not_exists, ty } => next.create_type(*if_not_exists, ty),
        Ddl::DropType { keyspace, name, if_exists } => next.drop_type(keyspace, name, *if_exists),
        // Only a version 2 body can hold these.
        Ddl::AlterType { keyspace, name, if_exists, change } => next.alter_type(keyspace, name, *if_exists, change),
        Ddl::CreateIndex { .. } => next.create_index(ddl, true),
        Ddl::CaptureAll(is_on) => {
            let was_on = std::mem::replace(&mut next.feed.captures_all, *is_on);
            Ok(Change::of(if was_on == *is_on { ChangeKind::Nothing } else { ChangeKind::Updated }, "", ""))
        }
        Ddl::Comment { keyspace, subject, text } => next.set_comment(keyspace, subject, text.as_deref()),
        Ddl::DropIndex { keyspace, table, name, if_exists } => {
            next.drop_index(keyspace, table.as_deref(), name, *if_exists)
        }
    }?;
    if change.kind != ChangeKind::Nothing {
        next.follow_base(schema, ddl)?;
        next.check_jobs(schema, ddl)?;
        next.version += 1;
    }
    Ok((next, change))
}

impl Change {
    pub(crate) fn of(kind: ChangeKind, keyspace: &str, table: &str) -> Self {
        Self { kind, keyspace: keyspace.to_owned(), table: table.to_owned() }
    }

    /// Appends the change to the result of a DDL statement.
    pub fn put(&self, out: &mut Vec<u8>) {
        out.push(self.kind as u8);
        put_bytes(out, self.keyspace.as_bytes());
        put_bytes(out, self.table.as_bytes());
    }

    /// Decodes the output of [`Self::put`].
    pub fn take(from: &mut Reader<'_>) -> Option<Self> {
        let kind = ChangeKind::from_ordinal(from.u8()?)?;
        Some(Self::of(kind, from.text()?, from.text()?))
    }
}

impl Ddl {
    /// Validates the statement and encodes it as a transaction body.
    pub fn encode(&self, schema: &Schema) -> Result<Blob, Error> {
        self.validate(schema)?;
        // A test suite truncates often, which should not write the whole schema each time.
        if let Self::Retaining(..) = self {
            return Ok(self.body(DDL_V7 | DDL_LOGGED));
        }
        if let Some(extended) = self.at_v5(schema) {
            return Ok(extended.encode_valid(schema));
        }
        if let Some(online) = self.with_online_mode() {
            return online.encode(schema);
        }
        Ok(self.with_active_feed().as_ref().unwrap_or(self).encode_valid(schema))
    }

    /// The statement as it is, in a body that is executed by the rules of `version`.
    pub fn body(&self, version: u8) -> Blob {
        let bytes = rmp_serde::to_vec(self).expect("encoding a DDL statement into a vector cannot fail");
        Blob { kind: crate::BLOB_DDL, version, bytes: bytes.into() }
    }

    /// The body of the transaction on the schema that starts or stops the capture of all transactional tables.
    pub fn capture_all(is_on: bool) -> Blob {
        Self::CaptureAll(is_on).body(DDL_V3 | DDL_LOGGED)
    }

    /// The same statement with a `cdc = true` that takes effect, if it sets that option.
    fn with_active_feed(&self) -> Option<Self> {
        let mut ddl = self.clone();
        let (Self::CreateTable { table: Table { options, .. }, .. }
        | Self::AlterTable {
            change: TableChange::With { options, .. } | TableChange::BeginModeChange { options },
            ..
        }) = &mut ddl
        else {
            return None;
        };
        crate::feed::activate_feed(options).then_some(ddl)
    }

    /// A body has the lowest version that can express its statement.
    fn encode_valid(&self, schema: &Schema) -> Blob {
        let version = match self {
            // Both versions execute these alike.
            Self::DropKeyspace { .. } | Self::DropTable { .. } | Self::Truncate { .. } => DDL_V1,
            _ if self.v7_feature().is_some() => DDL_V7,
            _ if self.v6_feature().is_some() => DDL_V6,
            _ if self.v5_feature().is_some() => DDL_V5,
            _ if self.v4_feature().is_some() => DDL_V4,
            _ if self.v3_feature(schema).is_some() || self.may_deepen() => DDL_V3,
            _ => DDL_V2,
        };
        let ddl = if version >= DDL_V2 { &self.with_v2_order().with_layout() } else { self };
        // A change to a type changes all its uses, so it can grow the schema far more than the log.
        // From version 5 on, a body writes a snapshot too, which keeps nothing of the old log.
        let is_logged = version < DDL_V5 && !matches!(self, Self::AlterType { .. }) && !self.meets_view_of_v5(schema);
        ddl.body(if is_logged { version | DDL_LOGGED } else { version })
    }

    /// Gives new timeuuid columns and fields Cassandra's sort order.
    fn with_v2_order(&self) -> Self {
        let mut ddl = self.clone();
        for ty in ddl.types_mut() {
            *ty = ty.clone().with_v2_order();
        }
        ddl
    }

    /// The types of the columns or fields that the statement adds.
    fn types_mut(&mut self) -> Vec<&mut cql_value::Type> {
        match self {
            Self::CreateTable { table: Table { columns, .. }, .. }
            | Self::AlterTable {
                change: TableChange::Add { columns, .. } | TableChange::AddChecked { columns, .. },
                ..
            } => columns.iter_mut().map(|column| &mut column.ty).collect(),
            Self::CreateType { ty, .. } => ty.fields.iter_mut().map(|(_, field)| field).collect(),
            Self::AlterType { change: TypeChange::Add { ty, .. }, .. } => vec![ty],
            _ => Vec::new(),
        }
    }

    /// The statement in the bytes of a body.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        decode_exactly(bytes)
    }
}

impl Schema {
    fn create_table(&mut self, keyspace: &str, if_not_exists: bool, table: &Table) -> Result<Change, Error> {
        let (count, id) = (self.table_count(), TableId(self.next_table));
        let tables = &mut self.keyspace_mut(keyspace)?.tables;
        if tables.contains_key(&table.name) {
            let nothing = Change::of(ChangeKind::Nothing, keyspace, &table.name);
            return if if_not_exists { Ok(nothing) } else { Err(exists(keyspace, &table.name)) };
        }
        if !table.is_well_formed() {
            return Err(invalid(format!("the definition of table {keyspace}.{} is not sound", table.name)));
        }
        if count >= TABLES_MAX {
            return Err(invalid(format!("there are {TABLES_MAX} tables already; drop one first")));
        }
        tables.insert(table.name.clone(), Table { id, indexes: Vec::new(), ..table.clone() });
        self.next_table += 1;
        for index in &table.indexes {
            self.copy_index(keyspace, table, index)?;
        }
        Ok(Change::of(ChangeKind::Created, keyspace, &table.name))
    }

    fn drop_table(&mut self, keyspace: &str, name: &str, if_exists: bool) -> Result<Change, Error> {
        let removed = match self.keyspaces.get_mut(keyspace) {
            None if if_exists => None,
            _ => self.keyspace_mut(keyspace)?.tables.remove(name),
        };
        match removed {
            Some(_) => Ok(Change::of(ChangeKind::Dropped, keyspace, name)),
            None if if_exists => Ok(Change::of(ChangeKind::Nothing, keyspace, name)),
            None => Err(invalid(format!("table {keyspace}.{name} does not exist"))),
        }
    }

    pub(crate) fn keyspace_mut(&mut self, name: &str) -> Result<&mut Keyspace, Error> {
        self.keyspaces.get_mut(name).ok_or_else(|| invalid(format!("keyspace {name} does not exist")))
    }
}

pub(crate) fn invalid(message: String) -> Error {
    Error::invalid(At::NOWHERE, message)
}

fn exists(keyspace: &str, table: &str) -> Error {
    let message = match table {
        "" => format!("keyspace {keyspace} exists already"),
        table => format!("table {keyspace}.{table} exists already"),
    };
    let class = Class::AlreadyExists { keyspace: keyspace.to_owned(), table: table.to_owned() };
    Error::new(class, At::NOWHERE, message)
}

impl Ddl {
    /// Whether the statement creates, renames or drops an object that can have grants.
    pub fn changes_grants(&self) -> bool {
        matches!(
            self,
            Self::CreateKeyspace { .. }
                | Self::DropKeyspace { .. }
                | Self::CreateTable { .. }
                | Self::DropTable { .. }
                | Self::RenameTable { .. }
                | Self::Undrop { .. }
                | Self::View { change: ViewChange::Drop { .. }, .. }
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;

    fn run(schema: &Schema, text: &str) -> Result<(Schema, Change), Error> {
        apply_ddl(schema, &testing::ddl(schema, text))
    }

    #[test]
    fn a_recreated_table_gets_a_new_id() {
        let schema = testing::schema();
        let before = schema.table("bank", "accounts").unwrap().id;
        let (schema, _) = run(&schema, "DROP TABLE accounts").unwrap();
        let (schema, change) = run(&schema, "CREATE TABLE accounts (id int PRIMARY KEY)").unwrap();
        assert!(schema.table("bank", "accounts").unwrap().id > before);
        assert_eq!(change, Change::of(ChangeKind::Created, "bank", "accounts"));
    }

    #[test]
    fn an_if_clause_that_is_not_met_changes_nothing() {
        let schema = testing::schema();
        for text in [
            "CREATE TABLE IF NOT EXISTS accounts (x int PRIMARY KEY)",
            "DROP TABLE IF EXISTS none.such",
            "DROP KEYSPACE IF EXISTS nope",
        ] {
            let (next, change) = run(&schema, text).unwrap();
            assert_eq!((change.kind, &next), (ChangeKind::Nothing, &schema), "{text}");
        }
    }

    #[test]
    fn existing_and_missing_objects_have_distinct_error_classes() {
        let schema = testing::schema();
        let class = |text| run(&schema, text).unwrap_err().class;
        let table = Class::AlreadyExists { keyspace: "bank".into(), table: "accounts".into() };
        assert_eq!(class("CREATE TABLE accounts (x int PRIMARY KEY)"), table);
        assert_eq!(class("DROP TABLE nope"), Class::Invalid);
        assert_eq!(class("DROP KEYSPACE nope"), Class::Invalid);
        let options = "WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 9}";
        assert_eq!(class(&format!("CREATE KEYSPACE big {options}")), Class::Config);
    }

    #[test]
    fn a_statement_round_trips_through_its_body() {
        let ddl = testing::ddl(&testing::schema(), testing::ACCOUNTS);
        let blob = ddl.encode(&testing::schema()).unwrap();
        assert_eq!(Ddl::decode(&blob.bytes), Some(ddl));
        assert_eq!(Ddl::decode(&blob.bytes[1..]), None);
    }
}
