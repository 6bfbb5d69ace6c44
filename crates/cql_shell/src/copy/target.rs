//! The table that a COPY reads or writes.

use client::{Error, ErrorCode, RequestOptions, Rows};
use cql_schema::ColumnKind;
use cql_syntax::ast::StatementKind;
use cql_value::{Type, quote_name, quote_text};

use super::retry::Retries;
use crate::link::Link;
use crate::literal::value_type;

/// How often COPY tries to read the definition of its table.
const DESCRIBE_ATTEMPTS: u32 = 3;

#[derive(Clone)]
pub(super) struct Column {
    pub(super) name: String,
    pub(super) ty: Type,
    pub(super) kind: ColumnKind,
}

impl Column {
    pub(super) fn is_key(&self) -> bool {
        matches!(self.kind, ColumnKind::PartitionKey | ColumnKind::Clustering)
    }

    /// Whether all rows of a partition share its value.
    pub(super) fn is_of_partition(&self) -> bool {
        matches!(self.kind, ColumnKind::PartitionKey | ColumnKind::Static)
    }
}

/// The names as CQL, separated by commas.
pub(super) fn names<'a>(columns: impl IntoIterator<Item = &'a Column>) -> String {
    columns.into_iter().map(|column| quote_name(&column.name)).collect::<Vec<_>>().join(", ")
}

pub(super) struct Target {
    /// `keyspace.table` as CQL.
    pub(super) name: String,
    /// In cqlsh's order: the primary key, and then the others by name.
    pub(super) columns: Vec<Column>,
    /// The names of the columns in the order of CREATE TABLE. It is empty if the node does not tell.
    pub(super) declared: Vec<String>,
    /// Whether it is a transactional table or a view.
    pub(super) has_snapshots: bool,
    /// Whether the statement's query has USING SNAPSHOT.
    pub(super) is_snapshot_named: bool,
}

impl Target {
    pub(super) async fn find(link: &mut Link, keyspace: Option<&str>, table: &str) -> Result<Self, String> {
        let keyspace = keyspace.or(link.keyspace()).map(str::to_owned);
        let keyspace = keyspace.ok_or("no keyspace is selected; write COPY keyspace.table, or run USE")?;
        let mut retries = Retries::new(DESCRIBE_ATTEMPTS);
        let mut target = loop {
            match Self::describe(link, &keyspace, table).await {
                Ok(target) => break target,
                Err(error) => retries.pause_after(error).await.map_err(|error| error.to_string())?,
            }
        };
        target.columns.sort_by_key(|column| match column.is_key() {
            true => (column.kind, String::new()),
            false => (ColumnKind::Regular, column.name.clone()),
        });
        Ok(target)
    }

    /// The table that a SELECT reads.
    pub(super) async fn of_query(link: &mut Link, query: &str) -> Result<Self, String> {
        let parsed = cql_syntax::parse(query).map_err(|error| format!("the query is invalid: {}", error.message))?;
        let StatementKind::Select(select) = parsed.kind else { return Err("COPY exports only a SELECT".to_owned()) };
        let keyspace = select.table.keyspace.as_ref().map(|keyspace| keyspace.text.as_str());
        let table = Self::find(link, keyspace, &select.table.name.text).await?;
        Ok(Self { is_snapshot_named: select.clauses.snapshot, ..table })
    }

    async fn describe(link: &mut Link, keyspace: &str, table: &str) -> Result<Self, Error> {
        let name = format!("{}.{}", quote_name(keyspace), quote_name(table));
        let select = format!("SELECT * FROM {name}");
        // A node's description of a hardened table is not signed.
        if let Some(hardened) = link.hardened()
            && hardened.prepare(&select, None).await?.is_some()
            && let Some(signed) = hardened.policy().definitions().table(keyspace, table)
        {
            let mut declared = Vec::from_iter(&signed.columns);
            declared.sort_by_key(|column| column.id);
            let declared = declared.into_iter().map(|column| column.name.clone()).collect();
            let columns = signed.columns.iter();
            let columns =
                columns.map(|column| Column { name: column.name.clone(), ty: column.ty.clone(), kind: column.kind });
            return Ok(Self {
                name,
                columns: columns.collect(),
                declared,
                has_snapshots: false,
                is_snapshot_named: false,
            });
        }
        let prepared = link.live().await?.prepare(&select).await?;
        let filter = format!("WHERE keyspace_name = {} AND table_name = {}", quote_text(keyspace), quote_text(table));
        let kinds = pairs(link, &format!("SELECT column_name, kind FROM system_schema.columns {filter}")).await?;
        let mut columns = Vec::new();
        for column in prepared.columns.iter() {
            let kind = match kinds.iter().find(|(name, _)| *name == column.name).map(|(_, kind)| kind.as_str()) {
                Some("partition_key") => ColumnKind::PartitionKey,
                Some("clustering") => ColumnKind::Clustering,
                Some("static") => ColumnKind::Static,
                _ => ColumnKind::Regular,
            };
            let ty =
                value_type(&column.kind).ok_or(Error::Unexpected { wanted: "a CQL type", got: "a custom type" })?;
            columns.push(Column { name: column.name.clone(), ty, kind });
        }
        let modes = format!("SELECT table_name, transactional_mode FROM system_schema.tables {filter}");
        let has_snapshots = match pairs(link, &modes).await?.first() {
            Some((_, mode)) => mode == "full" || columns.iter().any(|column| column.ty == Type::Counter),
            // It is a view, or a virtual table, whose columns are listed elsewhere.
            None => !kinds.is_empty(),
        };
        let declared = match pairs(link, &format!("SELECT table_name, column_name FROM accord.columns {filter}")).await
        {
            Ok(rows) => rows.into_iter().map(|(_, column)| column).collect(),
            // A node of the last release lacks this table.
            Err(Error::Server(error)) if error.code == ErrorCode::Invalid => Vec::new(),
            Err(error) => return Err(error),
        };
        Ok(Self { name, columns, declared, has_snapshots, is_snapshot_named: false })
    }

    pub(super) fn partition_key(&self) -> impl Iterator<Item = &Column> {
        self.columns.iter().filter(|column| column.kind == ColumnKind::PartitionKey)
    }

    pub(super) fn column(&self, name: &str) -> Result<&Column, String> {
        self.columns
            .iter()
            .find(|column| column.name == name)
            .ok_or_else(|| format!("{} has no column {}; it has {}", self.name, quote_name(name), names(&self.columns)))
    }
}

/// Runs a query for two columns of text.
async fn pairs(link: &mut Link, query: &str) -> Result<Vec<(String, String)>, Error> {
    let response = link.query(query, &RequestOptions::default()).await?;
    let mut found = Vec::new();
    for row in response.rows().into_iter().flat_map(Rows::iter) {
        found.push((row.text(0)?.unwrap_or_default().to_owned(), row.text(1)?.unwrap_or_default().to_owned()));
    }
    Ok(found)
}
