//! Server-side DESCRIBE: lists schema objects, or returns the statements that recreate them.

use super::rows::View;
use super::tables::{self, ColumnKind, SystemTable};
use crate::error::Error;
use crate::response::ColumnSpec;
use crate::wire_type::{Cell, WireType, text};
use cql_txn::Scanner;
use cql_txn::{Build, Commented, Index, Keyspace, Table, UserType, ViewKind, quote_name, quote_text};
use std::fmt::Write;

/// The target of a DESCRIBE statement. Names are unquoted.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Describe {
    Cluster,
    Keyspaces,
    /// Names of tables, of one keyspace or of all.
    Tables(Option<String>),
    Types(Option<String>),
    /// FUNCTIONS or AGGREGATES, which are not supported and so always empty.
    Nothing,
    /// The DDL of all keyspaces; `is_full` includes the system keyspaces.
    Schema {
        is_full: bool,
    },
    Keyspace {
        name: String,
        /// Whether to leave out the keyspace's types and tables.
        is_only: bool,
    },
    Table(String, String),
    Type(String, String),
    Index(String, String),
    MaterializedView(String, String),
    /// A keyspace, or a table, view, type or index of the keyspace in use.
    Any(Option<String>, String),
}

/// The parts of the CREATE TABLE statement of a system or user table.
struct TableDefinition<'a> {
    keyspace: &'a str,
    name: &'a str,
    columns: Vec<ColumnDefinition>,
    /// Each option as `name = value`.
    options: Vec<String>,
}

struct ColumnDefinition {
    name: String,
    ty: String,
    kind: ColumnKind,
    descending: bool,
    /// The text after CHECK.
    default: Option<String>,
    check: Option<String>,
}

impl Describe {
    /// Parses `statement`; returns `None` if it does not start with DESCRIBE.
    pub(crate) fn parse(statement: &str, keyspace: Option<&str>) -> Option<Result<Self, Error>> {
        let mut scan = Scanner::of(statement);
        let is_described = scan.word("describe") || scan.word("desc");
        is_described.then(|| Self::parse_object(&mut scan, keyspace))
    }

    fn parse_object(scan: &mut Scanner<'_>, keyspace: Option<&str>) -> Result<Self, Error> {
        let used = keyspace.map(str::to_owned);
        let described = match () {
            () if scan.word("cluster") => Self::Cluster,
            () if scan.word("keyspaces") => Self::Keyspaces,
            () if scan.word("tables") || scan.word("columnfamilies") => Self::Tables(used),
            () if scan.word("types") => Self::Types(used),
            () if scan.word("functions") || scan.word("aggregates") => Self::Nothing,
            () if scan.word("schema") => Self::Schema { is_full: false },
            () if scan.word("full") && scan.word("schema") => Self::Schema { is_full: true },
            () if scan.word("only") && scan.word("keyspace") => Self::keyspace(scan, used, true)?,
            () if scan.word("keyspace") => Self::keyspace(scan, used, false)?,
            () if scan.word("table") || scan.word("columnfamily") => {
                let (keyspace, name) = Self::qualified(scan, used)?;
                Self::Table(keyspace, name)
            }
            () if scan.word("index") => {
                let (keyspace, name) = Self::qualified(scan, used)?;
                Self::Index(keyspace, name)
            }
            () if scan.word("materialized") => {
                if !scan.word("view") {
                    return Err(syntax_error(scan));
                }
                let (keyspace, name) = Self::qualified(scan, used)?;
                Self::MaterializedView(keyspace, name)
            }
            () if scan.word("type") => {
                let (keyspace, name) = Self::qualified(scan, used)?;
                Self::Type(keyspace, name)
            }
            () => {
                let first = scan.name().ok_or_else(|| syntax_error(scan))?;
                match scan.symbol(".") {
                    true => Self::Any(Some(first), scan.name().ok_or_else(|| syntax_error(scan))?),
                    false => Self::Any(used, first),
                }
            }
        };
        let _ = scan.word("with") && scan.word("internals");
        if scan.ends() { Ok(described) } else { Err(syntax_error(scan)) }
    }

    fn keyspace(scan: &mut Scanner<'_>, used: Option<String>, is_only: bool) -> Result<Self, Error> {
        let name = scan.name().or(used);
        let name = name.ok_or_else(|| Error::Invalid("no keyspace is in use; name one, or USE it".into()))?;
        Ok(Self::Keyspace { name, is_only })
    }

    fn qualified(scan: &mut Scanner<'_>, used: Option<String>) -> Result<(String, String), Error> {
        let first = scan.name().ok_or_else(|| syntax_error(scan))?;
        if scan.symbol(".") {
            return Ok((first, scan.name().ok_or_else(|| syntax_error(scan))?));
        }
        let none = || Error::Invalid(format!("no keyspace is in use; write keyspace.{first}, or USE one first"));
        Ok((used.ok_or_else(none)?, first))
    }

    /// The result columns.
    pub(crate) fn columns(&self) -> Vec<ColumnSpec<'static>> {
        let names: &[&str] = match self {
            Self::Cluster => &["cluster", "partitioner", "snitch"],
            Self::Keyspaces | Self::Tables(_) | Self::Types(_) | Self::Nothing => &["keyspace_name", "type", "name"],
            _ => &["keyspace_name", "type", "name", "create_statement"],
        };
        let spec =
            |name: &&'static str| ColumnSpec { keyspace: "system", table: "describe", name, ty: WireType::TEXT.into() };
        names.iter().map(spec).collect()
    }

    /// The result rows.
    ///
    /// *Errors*: Invalid if the object does not exist.
    pub(crate) fn rows(&self, view: &View<'_>) -> Result<Vec<Vec<Cell>>, Error> {
        let users = || view.schema().keyspaces.values();
        match self {
            Self::Cluster => {
                let partitioner = super::rows::PARTITIONER.rsplit('.').next().unwrap_or_default();
                // All nodes share one data centre and rack, as with Cassandra's SimpleSnitch.
                Ok(vec![vec![text(view.cluster_name()), text(partitioner), text("SimpleSnitch")]])
            }
            Self::Keyspaces => {
                let own = tables::all_keyspaces().map(str::to_owned);
                let mut names: Vec<String> = own.chain(users().map(|keyspace| keyspace.name.clone())).collect();
                names.sort_unstable();
                Ok(names.iter().map(|name| listed(name, "keyspace", name)).collect())
            }
            Self::Tables(wanted) => {
                let own = tables::all().map(|table| (table.keyspace, table.name));
                let of_users = view.schema().tables().filter(|(_, table)| table.view().is_none());
                let of_users = of_users.map(|(of, table)| (of.name.as_str(), table.name.as_str()));
                Ok(names(own.chain(of_users), "table", wanted.as_deref()))
            }
            Self::Types(wanted) => {
                let all = users().flat_map(|of| of.types.keys().map(|name| (of.name.as_str(), name.as_str())));
                Ok(names(all, "type", wanted.as_deref()))
            }
            Self::Nothing => Ok(Vec::new()),
            Self::Schema { is_full } => {
                let own = tables::all_keyspaces().filter(|_| *is_full).flat_map(system_keyspace);
                Ok(own.chain(users().flat_map(|keyspace| user_keyspace(view, keyspace, false))).collect())
            }
            Self::Keyspace { name, is_only } => keyspace(view, name, *is_only).ok_or_else(|| missing_keyspace(name)),
            Self::Table(of, name) => table(view, of, name).ok_or_else(|| missing(view, "table", of, name)),
            Self::Type(of, name) => user_type(view, of, name).ok_or_else(|| missing(view, "type", of, name)),
            Self::Index(of, name) => index(view, of, name).ok_or_else(|| missing(view, "index", of, name)),
            Self::MaterializedView(of, name) => {
                materialized_view(view, of, name).ok_or_else(|| missing(view, "materialized view", of, name))
            }
            Self::Any(of, name) => any(view, of.as_deref(), name),
        }
    }
}

fn syntax_error(scan: &Scanner<'_>) -> Error {
    let objects = "CLUSTER, KEYSPACES, TABLES, TYPES, SCHEMA, KEYSPACE name, TABLE name, TYPE name, INDEX name, \
                   MATERIALIZED VIEW name or a name";
    Error::Syntax(format!("syntax error near {:?}: DESCRIBE takes {objects}", crate::wire::truncate(scan.rest(), 20)))
}

fn missing_keyspace(name: &str) -> Error {
    Error::Invalid(format!("keyspace {} does not exist", quote_name(name)))
}

fn missing(view: &View<'_>, what: &str, of: &str, name: &str) -> Error {
    if keyspace(view, of, true).is_none() {
        return missing_keyspace(of);
    }
    Error::Invalid(format!("{what} {}.{} does not exist", quote_name(of), quote_name(name)))
}

fn any(view: &View<'_>, of: Option<&str>, name: &str) -> Result<Vec<Vec<Cell>>, Error> {
    let found = keyspace(view, name, false).filter(|_| of.is_none_or(|of| of != name));
    let within = |of: &str| [table, user_type, index, materialized_view].iter().find_map(|find| find(view, of, name));
    let found = of.and_then(within).or(found).or_else(|| keyspace(view, name, false));
    found.ok_or_else(|| match of {
        Some(of) if keyspace(view, of, true).is_none() => missing_keyspace(of),
        Some(of) => Error::Invalid(format!("no table or type is named {} in keyspace {of}", quote_name(name))),
        None => missing_keyspace(name),
    })
}

fn listed(keyspace: &str, kind: &str, name: &str) -> Vec<Cell> {
    vec![text(quote_name(keyspace)), text(kind), text(quote_name(name))]
}

fn element(keyspace: &str, kind: &str, name: &str, statement: String) -> Vec<Cell> {
    let mut row = listed(keyspace, kind, name);
    row.push(text(statement));
    row
}

fn names<'a>(all: impl Iterator<Item = (&'a str, &'a str)>, kind: &str, wanted: Option<&str>) -> Vec<Vec<Cell>> {
    let mut found: Vec<_> = all.filter(|(keyspace, _)| wanted.is_none_or(|wanted| wanted == *keyspace)).collect();
    found.sort_unstable();
    found.into_iter().map(|(keyspace, name)| listed(keyspace, kind, name)).collect()
}

fn keyspace(view: &View<'_>, name: &str, is_only: bool) -> Option<Vec<Vec<Cell>>> {
    let of_user = view.schema().keyspaces.get(name).map(|keyspace| user_keyspace(view, keyspace, is_only));
    of_user.or_else(|| tables::all_keyspaces().find(|own| *own == name).map(|own| system_keyspace(own).collect()))
}

fn table(view: &View<'_>, keyspace: &str, name: &str) -> Option<Vec<Vec<Cell>>> {
    let of_user = view.schema().keyspaces.get(keyspace).and_then(|of| user_table(of, of.tables.get(name)?));
    of_user.or_else(|| Some(vec![system_definition(tables::find(keyspace, name)?).row()]))
}

/// The table, its indexes and its views; `None` if it holds a view or unique index.
fn user_table(of: &Keyspace, table: &Table) -> Option<Vec<Vec<Cell>>> {
    if table.view().is_some() {
        return None;
    }
    let keyspace = of.name.as_str();
    let mut statement = user_definition(keyspace, table).statement();
    for column in &table.columns {
        put_comment(&mut statement, "COLUMN", &[keyspace, &table.name, &column.name], table.column_comment(column));
    }
    let mut rows = vec![element(keyspace, "table", &table.name, statement)];
    rows.extend(table.indexes.iter().map(|index| index_row(keyspace, table, index)));
    rows.extend(of.unique_indexes_of(table).filter_map(|(_, name, _)| unique_index_row(of, name)));
    rows.extend(of.views_of(table).filter_map(|(view, _)| view_row(of, view)));
    Some(rows)
}

fn materialized_view(view: &View<'_>, keyspace: &str, name: &str) -> Option<Vec<Vec<Cell>>> {
    let keyspace = view.schema().keyspaces.get(keyspace)?;
    Some(vec![view_row(keyspace, keyspace.tables.get(name)?)?])
}

/// `None` unless `table` holds a materialized view.
fn view_row(keyspace: &Keyspace, table: &Table) -> Option<Vec<Cell>> {
    let view = table.view()?;
    let ViewKind::Materialized { has_all_columns, .. } = view.kind else { return None };
    let filter = table.effective_filter();
    // `*` would be refused if the base has gained a static column.
    let selected =
        if has_all_columns && table.visible_columns().count() == keyspace.tables.get(view.base)?.columns.len() {
            "*".to_owned()
        } else {
            Vec::from_iter(table.visible_columns().map(|column| quote_name(&column.name))).join(", ")
        };
    let mut definition = user_definition(&keyspace.name, table);
    let of_base = ["default_time_to_live", "fast_path", "transactional_mode"];
    definition.options.retain(|option| !of_base.iter().any(|name| option.starts_with(name)));
    let [of, name, base] = [&*keyspace.name, view.name, view.base].map(quote_name);
    let statement = format!(
        "CREATE MATERIALIZED VIEW {of}.{name} AS\n    SELECT {selected}\n    FROM {of}.{base}\n    WHERE {filter}\n{}",
        definition.key_and_options("")
    );
    Some(element(&keyspace.name, "materialized_view", view.name, statement))
}

fn index(view: &View<'_>, keyspace: &str, name: &str) -> Option<Vec<Vec<Cell>>> {
    let of = view.schema().keyspaces.get(keyspace)?;
    let ordinary = of.index(name).map(|(table, index)| index_row(keyspace, table, index));
    Some(vec![ordinary.or_else(|| unique_index_row(of, name))?])
}

fn unique_index_row(keyspace: &Keyspace, name: &str) -> Option<Vec<Cell>> {
    let table = keyspace.unique_index(name)?;
    let base = keyspace.tables.get(table.view()?.base)?;
    let remark = if table.build() == Build::Done { "" } else { " /* not enforced; see accord.view_builds */" };
    let ViewKind::Unique(definition) = table.view()?.kind else { return None };
    let target = definition.target_text(base);
    let [index, of, base] = [name, &keyspace.name, &base.name].map(quote_name);
    let mut statement = format!("CREATE UNIQUE INDEX {index} ON {of}.{base} ({target})");
    if !definition.filter.is_empty() {
        let _ = write!(statement, " WHERE {}", definition.filter);
    }
    let options = table.expiry_option().into_iter().chain(definition.options());
    let options = Vec::from_iter(options.map(|(name, value)| format!("'{name}': '{value}'")));
    if !options.is_empty() {
        let _ = write!(statement, " WITH OPTIONS = {{{}}}", options.join(", "));
    }
    Some(element(&keyspace.name, "index", name, format!("{statement}{remark};")))
}

fn index_row(keyspace: &str, table: &Table, index: &Index) -> Vec<Cell> {
    let [name, of, table_name] = [&*index.name, keyspace, &table.name].map(quote_name);
    let rest = format!("INDEX {name} ON {of}.{table_name} ({})", index.target_text(table));
    let mut statement = match &index.class {
        Some(class) => format!("CREATE CUSTOM {rest} USING {}", quote_text(class)),
        None => format!("CREATE {rest}"),
    };
    if !index.options.is_empty() {
        let _ = write!(
            statement,
            " WITH OPTIONS = {}",
            cql_txn::ast::OptionValue::Map(index.options.clone().into_iter().collect())
        );
    }
    element(keyspace, "index", &index.name, statement + ";")
}

fn user_type(view: &View<'_>, keyspace: &str, name: &str) -> Option<Vec<Vec<Cell>>> {
    let keyspace = view.schema().keyspaces.get(keyspace)?;
    Some(vec![type_row(keyspace, keyspace.types.get(name)?)])
}

/// Appends the statement that gives a comment to the object with this qualified name. As in Cassandra, it shares the row
/// of the statement that creates the object.
fn put_comment(statements: &mut String, kind: &str, name: &[&str], comment: Option<&str>) {
    let Some(comment) = comment else { return };
    let name = Vec::from_iter(name.iter().map(|part| quote_name(part))).join(".");
    let _ = write!(statements, "\nCOMMENT ON {kind} {name} IS {};", quote_text(comment));
}

/// Describes only the tables of a system keyspace, because no CREATE KEYSPACE can create it.
fn system_keyspace(name: &'static str) -> impl Iterator<Item = Vec<Cell>> {
    tables::all().filter(move |table| table.keyspace == name).map(|table| system_definition(table).row())
}

fn user_keyspace(view: &View<'_>, keyspace: &Keyspace, is_only: bool) -> Vec<Vec<Cell>> {
    let of = keyspace.name.as_str();
    let mut statement = create_keyspace(view, keyspace);
    put_comment(&mut statement, "KEYSPACE", &[of], keyspace.comment(&Commented::Keyspace));
    let mut rows = vec![element(of, "keyspace", of, statement)];
    if !is_only {
        rows.extend(keyspace.types_in_dependency_order().into_iter().map(|ty| type_row(keyspace, ty)));
        rows.extend(keyspace.tables.values().filter_map(|table| user_table(keyspace, table)).flatten());
    }
    rows
}

fn create_keyspace(view: &View<'_>, keyspace: &Keyspace) -> String {
    let map = |entries: Vec<(String, String)>| {
        let entries = entries.iter().map(|(name, value)| format!("{}: {}", quote_text(name), quote_text(value)));
        format!("{{{}}}", Vec::from_iter(entries).join(", "))
    };
    let cql_txn::Electorate { size, data_centres } = keyspace.replication.electorate();
    let size = (size > 0).then(|| ("size".to_owned(), size.to_string()));
    let electorate = Vec::from_iter(
        size.into_iter().chain((!data_centres.is_empty()).then(|| ("dcs".to_owned(), data_centres.join(",")))),
    );
    format!(
        "CREATE KEYSPACE {} WITH replication = {} AND durable_writes = {}{};",
        quote_name(&keyspace.name),
        map(view.replication(keyspace, "")),
        keyspace.durable_writes,
        if electorate.is_empty() { String::new() } else { format!(" AND fast_path = {}", map(electorate)) }
    )
}

fn type_row(keyspace: &Keyspace, ty: &UserType) -> Vec<Cell> {
    let of = keyspace.name.as_str();
    let fields: Vec<String> =
        ty.field_declarations().map(|(name, ty)| format!("    {} {ty}", quote_name(name))).collect();
    let mut statement =
        format!("CREATE TYPE {}.{} (\n{}\n);", quote_name(of), quote_name(&ty.name), fields.join(",\n"));
    put_comment(&mut statement, "TYPE", &[of, &ty.name], keyspace.comment(&Commented::Type(ty.name.clone())));
    for (field, _) in &ty.fields {
        let comment = keyspace.comment(&Commented::Field(ty.name.clone(), field.clone()));
        put_comment(&mut statement, "FIELD", &[of, &ty.name, field], comment);
    }
    element(of, "type", &ty.name, statement)
}

fn user_definition<'a>(keyspace: &'a str, table: &'a Table) -> TableDefinition<'a> {
    let column = |column: &cql_txn::Column| ColumnDefinition {
        name: column.name.clone(),
        ty: column.ty.declaration(),
        kind: super::rows::kind_of(column.kind),
        descending: column.descending,
        default: table.default_text(column).map(str::to_owned),
        check: table.check_text(column),
    };
    // The id is left out, so that the statement can create a copy of the table.
    let settings = table.settings().into_iter().filter(|(name, _)| *name != "id");
    let mut options: Vec<String> = settings.map(|(name, value)| format!("{name} = {value}")).collect();
    options.push(match table.storage() {
        cql_txn::Storage::Hardened => "hardened = true".to_owned(),
        _ => format!("transactional_mode = '{}'", table.mode().name()),
    });
    options.extend(table.options.get(cql_txn::HARDENED_OPTIONS).map(|variant| format!("hardened_options = {variant}")));
    TableDefinition { keyspace, name: &table.name, columns: table.visible_columns().map(column).collect(), options }
}

fn system_definition(table: &'static SystemTable) -> TableDefinition<'static> {
    let column = |column: &tables::SystemColumn| ColumnDefinition {
        name: column.name.to_owned(),
        ty: column.ty.cql_name(),
        kind: column.kind,
        descending: false,
        default: None,
        check: None,
    };
    let options = vec![format!("comment = {}", quote_text(table.comment))];
    TableDefinition {
        keyspace: table.keyspace,
        name: table.name,
        columns: table.columns.iter().map(column).collect(),
        options,
    }
}

impl TableDefinition<'_> {
    fn row(&self) -> Vec<Cell> {
        element(self.keyspace, "table", self.name, self.statement())
    }

    fn statement(&self) -> String {
        let mut out = format!("CREATE TABLE {}.{} (\n", quote_name(self.keyspace), quote_name(self.name));
        for ColumnDefinition { name, ty, kind, default, check, .. } in &self.columns {
            let after = if *kind == ColumnKind::Static { " static" } else { "" };
            let default = default.as_ref().map(|value| format!(" DEFAULT {value}")).unwrap_or_default();
            let check = check.as_ref().map(|check| format!(" CHECK {check}")).unwrap_or_default();
            let _ = writeln!(out, "    {} {ty}{after}{default}{check},", quote_name(name));
        }
        out + &self.key_and_options(")")
    }

    /// The text from PRIMARY KEY on, with `closing` before WITH.
    fn key_and_options(&self, closing: &str) -> String {
        let key = |wanted: ColumnKind| self.columns.iter().filter(move |column| column.kind == wanted);
        let partition: Vec<String> = key(ColumnKind::Partition).map(|column| quote_name(&column.name)).collect();
        let clustering: Vec<String> = key(ColumnKind::Clustering).map(|column| quote_name(&column.name)).collect();
        let partition = match &partition[..] {
            [one] => one.clone(),
            several => format!("({})", several.join(", ")),
        };
        let key_text = [vec![partition], clustering].concat().join(", ");
        let mut out = format!("    PRIMARY KEY ({key_text})\n{closing} WITH ");
        let order = |column: &ColumnDefinition| {
            format!("{} {}", quote_name(&column.name), if column.descending { "DESC" } else { "ASC" })
        };
        let order: Vec<String> = key(ColumnKind::Clustering).map(order).collect();
        if !order.is_empty() {
            let _ = write!(out, "CLUSTERING ORDER BY ({})\n    AND ", order.join(", "));
        }
        let _ = write!(out, "{};", self.options.join("\n    AND "));
        out
    }
}

#[cfg(test)]
mod tests {
    use super::super::rows::tests::{with_schema, with_view};
    use super::*;
    use cql_txn::Schema;

    fn run(statement: &str, keyspace: Option<&str>) -> Result<Vec<Vec<String>>, Error> {
        let describe = Describe::parse(statement, keyspace).expect("DESCRIBE")?;
        let rows = with_view(|view| describe.rows(view))?;
        assert!(rows.iter().all(|row| row.len() == describe.columns().len()), "{statement}");
        let word = |cell: Cell| String::from_utf8(cell.expect("a value")).expect("text");
        Ok(rows.into_iter().map(|row| row.into_iter().map(word).collect()).collect())
    }

    fn statements(schema: Schema) -> Vec<String> {
        let rows = with_schema(schema, |view| Describe::Schema { is_full: false }.rows(view)).expect("rows");
        rows.iter().map(|row| String::from_utf8(row[3].clone().expect("a statement")).expect("UTF-8")).collect()
    }

    fn apply(schema: &Schema, statement: &str) -> Schema {
        let parsed = cql_txn::parse(statement).unwrap_or_else(|error| panic!("{statement}: {error}"));
        let prepared = cql_txn::prepare(&parsed, schema, None).unwrap_or_else(|error| panic!("{statement}: {error}"));
        prepared.bind(&[], schema).expect(statement);
        let cql_txn::Action::Ddl(ddl) = prepared.action() else { panic!("not DDL") };
        cql_txn::apply_ddl(schema, ddl).expect("applies").0
    }

    #[test]
    fn describe_table_returns_its_create_statement() {
        let rows = run("DESCRIBE TABLE bank.t", None).expect("a table");
        let expected = "CREATE TABLE bank.t (\n    a int,\n    b text,\n    c bigint,\n    d boolean,\n    \
                        PRIMARY KEY ((a, b), c)\n) WITH CLUSTERING ORDER BY (c DESC)\n    AND ";
        assert_eq!(rows[0][..3], ["bank", "table", "t"]);
        let options = rows[0][3].strip_prefix(expected).expect("the columns and the key");
        assert!(
            options.contains("AND gc_grace_seconds = 864000\n") && options.ends_with("transactional_mode = 'full';")
        );
        assert_eq!(run("desc t;", Some("bank")), Ok(rows.clone()));
        assert_eq!(run("DESC columnfamily \"t\"", Some("bank")), Ok(rows));
    }

    #[test]
    fn describe_schema_round_trips() {
        let shown = run("DESCRIBE SCHEMA", None).expect("a schema");
        assert_eq!(shown.iter().map(|row| row[1].as_str()).collect::<Vec<_>>(), ["keyspace", "table"]);
        let again = shown.iter().fold(Schema::new(2), |schema, row| apply(&schema, &row[3]));
        assert_eq!(statements(again), shown.iter().map(|row| row[3].clone()).collect::<Vec<_>>());
        assert_eq!(run("DESCRIBE KEYSPACE bank", None), Ok(shown.clone()));
        assert_eq!(run("DESCRIBE bank", Some("system")), Ok(shown.clone()));
        assert_eq!(run("DESCRIBE ONLY KEYSPACE", Some("bank")), Ok(shown[..1].to_vec()));
        let full = run("DESCRIBE FULL SCHEMA", None).expect("a schema");
        assert!(full.ends_with(&shown) && full.iter().any(|row| row[0] == "system" && row[2] == "local"));
    }

    #[test]
    fn quoted_names_nested_types_and_options_round_trip() {
        let load = |texts: &[String]| texts.iter().fold(Schema::new(1), |schema, text| apply(&schema, text));
        let written = [
            "CREATE KEYSPACE k WITH replication = {'class': 'NetworkTopologyStrategy', 'replication_factor': 1}",
            r#"CREATE TYPE k."z ""Z" (one int, "Two" list<text>)"#,
            r#"CREATE TYPE k."from" (part frozen<list<k."z ""Z">>)"#,
            r#"CREATE TABLE k."T" ("select" int PRIMARY KEY, s "from",
               "N" int NOT NULL CHECK "N" > -1, t text CHECK JSON AND REGEXP() != 'it''s') WITH comment = 'it''s {x'
               AND compaction = {'class': 'my.Strategy', 'note': 'it''s'} AND default_time_to_live = 60"#,
        ];
        let described = statements(load(&written.map(str::to_owned)));
        assert_eq!(statements(load(&described)), described);
        for (index, part) in [
            (0, "{'class': 'NetworkTopologyStrategy', 'dc1': '1'}"),
            (1, r#""Two" list<text>"#),
            (2, r#"part frozen<list<frozen<"z ""Z">>>"#),
            (3, r#"s "from","#),
            (3, "comment = 'it''s {x'"),
            (3, "'note': 'it''s'"),
            (3, "default_time_to_live = 60"),
        ] {
            assert!(described[index].contains(part), "{}", described[index]);
        }
    }

    #[test]
    fn views_and_unique_indexes_follow_their_base_and_round_trip() {
        let mut schema = crate::system::view_builds::tests::announced();
        for (change, part) in [
            ("ALTER TABLE k.t ADD w list<int>", "SELECT *\n    FROM k.t\n"),
            (r#"ALTER TABLE k.t RENAME c TO "C c""#, r#"AND "C c" > 0"#),
            ("ALTER MATERIALIZED VIEW k.by_v WITH comment = 'it''s'", "comment = 'it''s'"),
            ("ALTER TABLE k.t ADD s int STATIC", r#"SELECT v, p, "C c", w"#),
        ] {
            schema = apply(&schema, change);
            let described = statements(schema.clone());
            let [_, _, index, view] = &described[..] else { panic!("{described:?}") };
            assert_eq!(index, "CREATE UNIQUE INDEX one_v ON k.t (v) /* not enforced; see accord.view_builds */;");
            assert!(view.contains(part), "{view}");
            assert_eq!(statements(described.iter().fold(Schema::new(1), |new, text| apply(&new, text))), described);
        }
    }

    #[test]
    fn listings_cover_the_current_keyspace_or_all_keyspaces() {
        assert_eq!(run("DESCRIBE TABLES", Some("bank")), Ok(vec![vec!["bank".into(), "table".into(), "t".into()]]));
        let all = run("DESCRIBE TABLES", None).expect("tables");
        assert!(all.is_sorted() && all.iter().any(|row| row[0] == "accord" && row[2] == "nodes"), "{all:?}");
        let keyspaces = run("DESCRIBE KEYSPACES", None).expect("keyspaces");
        let names: Vec<&str> = keyspaces.iter().map(|row| row[2].as_str()).collect();
        let listed = "accord bank system system_auth system_distributed system_schema system_traces system_views \
                      system_virtual_schema";
        assert_eq!(names.join(" "), listed);
        assert_eq!(run("DESCRIBE FUNCTIONS", None), Ok(vec![]));
        assert_eq!(run("DESCRIBE CLUSTER", None).expect("a cluster")[0], ["two", "Murmur3Partitioner", "SimpleSnitch"]);
    }

    #[test]
    fn missing_objects_are_invalid_and_malformed_statements_are_syntax_errors() {
        for statement in ["DESCRIBE TABLE bank.x", "DESC nowhere", "DESC KEYSPACE x", "DESCRIBE TABLE t", "DESC bank.x"]
        {
            assert!(matches!(run(statement, None), Err(Error::Invalid(_))), "{statement}");
        }
        for statement in ["DESCRIBE TABLE nowhere.t", "DESC nowhere.t"] {
            assert_eq!(run(statement, None).err(), Some(missing_keyspace("nowhere")), "{statement}");
        }
        for statement in ["DESCRIBE", "DESCRIBE TABLE", "DESCRIBE CLUSTER now", "DESC a.", "DESC 'x'"] {
            assert!(matches!(run(statement, None), Err(Error::Syntax(_))), "{statement}");
        }
        assert!(Describe::parse("DESCRIPTION", None).is_none() && Describe::parse("SELECT", None).is_none());
    }
}
