//! SELECT on system tables. `cql_txn` prepares it like any other, and runs it on rows that the port computes.

use super::tables::{self, ColumnKind, Source, SystemColumn, SystemTable};
use crate::error::Error;
use crate::wire_type::Cell;
use cql_txn::ast::{Statement, StatementKind, TermKind};
use cql_txn::{Column, Moment, Prepared, Schema, Value, prepare_local};
use std::sync::LazyLock;

static SCHEMA: LazyLock<Schema> = LazyLock::new(|| {
    let column = |(id, column): (u16, &SystemColumn)| Column {
        id,
        name: column.name.to_owned(),
        ty: column.ty.language_type(),
        kind: match column.kind {
            ColumnKind::Partition => cql_txn::ColumnKind::PartitionKey,
            ColumnKind::Clustering => cql_txn::ColumnKind::Clustering,
            ColumnKind::Static => cql_txn::ColumnKind::Static,
            ColumnKind::Regular => cql_txn::ColumnKind::Regular,
        },
        descending: false,
    };
    Schema::of_local_tables(
        tables::all().map(|table| (table.keyspace, table.name, (0..).zip(table.columns).map(column).collect())),
    )
});

/// A statement over one system table.
pub(crate) struct SystemSelect {
    table: &'static SystemTable,
    prepared: Box<Prepared>,
    /// Whether it has `LIMIT 0`, which the first release accepts on system tables.
    is_empty: bool,
    /// Present if the table is the feed.
    feed: Option<super::feed::Shape>,
}

/// The bound values and the time of one execution.
pub(crate) struct Filter {
    /// `None` is unset.
    values: Vec<Option<Cell>>,
    moment: Moment,
}

impl SystemSelect {
    /// Parses a SELECT on a system table that names a column like a reserved word without quotes.
    pub(crate) fn reparse(text: &str, keyspace: Option<&str>) -> Option<Statement> {
        // Any other text would be read twice more, only to fail again.
        if !cql_txn::Scanner::of(text).word("select") {
            return None;
        }
        cql_txn::parse_with_names(text, &["entries", "token"])
            .ok()
            .filter(|parsed| Self::of(parsed, keyspace).is_some())
    }

    /// Prepares `statement`; returns `None` if it is not a SELECT from a system keyspace.
    pub(crate) fn of(statement: &Statement, keyspace: Option<&str>) -> Option<Result<Self, Error>> {
        let StatementKind::Select(select) = &statement.kind else { return None };
        let keyspace = select
            .table
            .keyspace
            .as_ref()
            .map(|name| &*name.text)
            .or(keyspace)
            .filter(|name| tables::is_system_keyspace(name))?;
        let name = &select.table.name.text;
        let Some(table) = tables::find(keyspace, name) else {
            return Some(Err(Error::Invalid(format!("table {keyspace}.{name} does not exist"))));
        };
        let feed = match matches!(table.source, Source::Feed).then(|| super::feed::Shape::of(select)).transpose() {
            Ok(feed) => feed,
            Err(error) => return Some(Err(error)),
        };
        let mut select = select.clone();
        let is_empty = select.limit.take_if(|limit| limit.kind == TermKind::Integer("0".to_owned())).is_some();
        Some(match prepare_local(&select, &statement.markers, &SCHEMA, Some(keyspace)) {
            Ok(prepared) => Ok(Self { table, prepared: Box::new(prepared), is_empty, feed }),
            // No newer schema has the missing column.
            Err(error) if error.class == cql_txn::Class::Missing => Err(Error::Invalid(error.to_string())),
            Err(error) => Err(error.into()),
        })
    }

    /// Has the markers and result columns.
    pub(crate) fn prepared(&self) -> &Prepared {
        &self.prepared
    }

    /// Where the rows come from.
    pub(crate) fn source(&self) -> Source {
        self.table.source
    }

    pub(crate) fn table(&self) -> &'static SystemTable {
        self.table
    }

    pub(crate) fn feed(&self) -> Option<&super::feed::Shape> {
        self.feed.as_ref()
    }

    /// The text that the key column at `position` must be equal to, if there is such a condition.
    pub(super) fn key_text(&self, position: usize, wanted: &Filter) -> Result<Option<String>, Error> {
        let key = self.prepared.local_key(position, &wanted.values(), &wanted.moment, &SCHEMA)?;
        Ok(key.and_then(|key| String::from_utf8(key).ok()))
    }

    /// The result of the statement for a table with these `rows`.
    pub(crate) fn pick(&self, wanted: &Filter, rows: &[Vec<Cell>]) -> Result<Vec<Vec<Cell>>, Error> {
        let rows = self.prepared.select_from(rows, &wanted.values(), &wanted.moment, &SCHEMA)?;
        Ok(if self.is_empty { Vec::new() } else { rows })
    }
}

impl Filter {
    pub(crate) fn new(values: &[Value<'_>], moment: Moment) -> Self {
        let held = |value: &Value<'_>| match value {
            Value::NotSet => None,
            Value::Null => Some(None),
            Value::Bytes(bytes) => Some(Some(bytes.to_vec())),
        };
        Self { values: values.iter().map(held).collect(), moment }
    }

    fn values(&self) -> Vec<Value<'_>> {
        self.values
            .iter()
            .map(|value| value.as_ref().map_or(Value::NotSet, |cell| cell.as_deref().map_or(Value::Null, Value::Bytes)))
            .collect()
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::super::rows::tests::with_view;
    use super::*;
    use crate::wire_type::{bigint, text};

    /// One day and five milliseconds after the Unix epoch.
    pub(in crate::system) const MOMENT: Moment = Moment { micros: 86_400_005_000, random: [7; 16] };

    pub(in crate::system) fn parse(statement: &str, keyspace: Option<&str>) -> Option<Result<SystemSelect, Error>> {
        let parsed = cql_txn::parse(statement).ok().or_else(|| SystemSelect::reparse(statement, keyspace));
        SystemSelect::of(&parsed.expect("valid syntax"), keyspace)
    }

    fn run(statement: &str, values: &[Value<'_>]) -> Result<Vec<Vec<Cell>>, Error> {
        let select = parse(statement, None).expect("a system table")?;
        let Source::Port(rows) = select.source() else { panic!("expected a table that the port computes") };
        with_view(|view| select.pick(&Filter::new(values, MOMENT), &rows(view)))
    }

    fn names(statement: &str) -> Vec<String> {
        let select = parse(statement, None).expect("a system table").expect("valid");
        select.prepared().result_columns().expect("rows").iter().map(|column| column.name.clone()).collect()
    }

    #[test]
    fn statements_on_user_tables_are_not_parsed_here() {
        assert!(parse("SELECT * FROM ks.system", None).is_none());
        assert!(parse("UPDATE system.local SET x = 1 WHERE y = 1", None).is_none());

        assert!(parse("SELECT * FROM local", Some("ks")).is_none());
        assert!(parse("SELECT * FROM local", Some("system")).is_some());
    }

    #[test]
    fn condition_on_the_key_takes_literals_and_markers() {
        assert_eq!(run("SELECT key FROM system.local WHERE key='local'", &[]), Ok(vec![vec![text("local")]]));
        assert_eq!(run("select KEY from System.Local where KEY = 'other';", &[]), Ok(vec![]));
        let marked = "SELECT * FROM system.peers_v2 WHERE peer = :address and peer_port = :port";
        let values = [Value::Bytes(&[10, 0, 0, 2]), Value::Bytes(&[0, 0, 0x1b, 0x58])];
        assert_eq!(run(marked, &values).map(|rows| rows.len()), Ok(1));
        assert!(run(marked, &values[..1]).is_err() && run(marked, &[Value::Null, Value::NotSet]).is_err());
        assert_eq!(run("SELECT rack FROM system.peers WHERE peer = '10.0.0.2'", &[]), Ok(vec![vec![text("r1")]]));
    }

    #[test]
    fn result_columns_follow_the_selectors() {
        assert_eq!(names("SELECT host_id, peer AS p FROM system.peers"), ["host_id", "p"]);
        assert_eq!(names("SELECT * FROM system_virtual_schema.keyspaces"), ["keyspace_name"]);
        let json = "SELECT keyspace_name, toJson(replication) AS replication FROM system_schema.keyspaces LIMIT 1";
        assert_eq!(names(json), ["keyspace_name", "replication"]);
        let rows = run(json, &[]).expect("valid");
        let shown = rows[0][1].as_deref().expect("a map");
        assert!(shown.starts_with(b"{\"class\": \""), "{}", String::from_utf8_lossy(shown));
    }

    #[test]
    fn unknown_table_and_column_are_invalid() {
        assert!(matches!(run("SELECT * FROM system_schema.scylla_tables", &[]), Err(Error::Invalid(_))));
        assert!(matches!(run("SELECT nonsense FROM system.local", &[]), Err(Error::Invalid(_))));
    }

    #[test]
    fn the_whole_query_language_applies() {
        let columns = "FROM system_schema.columns WHERE keyspace_name = 'bank'";
        assert_eq!(run("SELECT count(*) FROM system_schema.keyspaces", &[]), Ok(vec![vec![bigint(6)]]));
        assert_eq!(
            run(&format!("SELECT column_name {columns} AND position >= 0 ORDER BY column_name DESC LIMIT 2"), &[]),
            Ok(vec![vec![text("c")], vec![text("b")]])
        );
        assert_eq!(
            run(&format!("SELECT JSON table_name, count(*) AS n {columns} GROUP BY table_name"), &[]),
            Ok(vec![vec![text(r#"{"table_name": "t", "n": 4}"#)]])
        );
        assert_eq!(run(&format!("SELECT column_name {columns} PER PARTITION LIMIT 1"), &[]), Ok(vec![vec![text("a")]]));
        assert_eq!(run(&format!("SELECT column_name {columns} LIMIT 0"), &[]), Ok(vec![]));
        let replicated =
            "SELECT replication['replication_factor'] FROM system_schema.keyspaces WHERE replication CONTAINS '2'";
        assert_eq!(run(replicated, &[]), Ok(vec![vec![text("2")]]));
    }

    #[test]
    fn every_column_can_be_selected_without_quotes() {
        for table in tables::all() {
            let columns: Vec<&str> = table.columns.iter().map(|column| column.name).collect();
            assert_eq!(
                names(&format!(
                    "SELECT {} FROM {}.{}",
                    columns.join(", "),
                    table.keyspace,
                    cql_txn::quote_name(table.name)
                )),
                columns
            );
        }
    }

    #[test]
    fn time_functions_return_the_current_time() {
        let text = "SELECT now(), toTimestamp(now()), currentDate() AS d, currentTime() AS t FROM system.local";
        assert_eq!(names(text), ["system.now()", "system.totimestamp(system.now())", "d", "t"]);
        let row =
            vec![Some(MOMENT.time_uuid(1).to_vec()), bigint(86_400_005), Some(vec![128, 0, 0, 1]), bigint(5_000_000)];
        assert_eq!(run(text, &[]), Ok(vec![row]));
        assert!(matches!(run("SELECT toDate(uuid()) FROM system.local", &[]), Err(Error::Invalid(_))));
    }

    #[test]
    fn in_takes_literals_and_a_bound_list() {
        let select = "SELECT DISTINCT keyspace_name FROM system_schema.columns WHERE keyspace_name IN";
        let both = Ok(vec![vec![text("bank")], vec![text("system")]]);
        assert_eq!(run(&format!("{select} ('system', 'x', ?)"), &[Value::Bytes(b"bank")]), both);
        let list = crate::wire_type::text_set(vec!["bank".into(), "system".into()]).expect("a list");
        assert_eq!(run(&format!("{select} ? LIMIT ?"), &[Value::Bytes(&list), Value::NotSet]), both);
        assert!(matches!(run(&format!("{select} ?"), &[Value::Bytes(&list[..9])]), Err(Error::Invalid(_))));
    }
}
