//! Parses and evaluates the subset of SELECT that drivers use on system tables.
//!
//! A selector is `*`, a column, `toJson(column)` or a time or uuid function. A condition is `=` or `IN` on any column.

use super::function;
use super::scanner::{Scanner, Token};
use super::tables::{self, Source, SystemColumn, SystemTable};
use crate::error::Error;
use crate::response::ColumnSpec;
use crate::wire::Reader;
use crate::wire_type::{Cell, WireType, bigint, boolean, inet, int, text};
use cql_txn::{Moment, Value};
use std::collections::BTreeSet;
use std::net::IpAddr;

/// The maximum number of selectors, and of conditions, in a statement.
const PARTS_MAX: usize = 100;
/// A longer statement is not treated as a read of a system table.
const TEXT_MAX_BYTES: usize = 16 << 10;

/// A statement over one system table.
pub(crate) struct SystemSelect {
    table: &'static SystemTable,
    selectors: Vec<Selector>,
    is_distinct: bool,
    /// Each restricted column with the values that it may have.
    conditions: Vec<(usize, Vec<Operand>)>,
    limit: Option<Operand>,
    markers: Vec<(String, WireType)>,
}

struct Selector {
    selected: Selected,
    name: String,
    ty: WireType,
}

enum Selected {
    Column(usize),
    Json(usize),
    Function,
}

/// The conditions and limit of one execution, with their values bound.
pub(crate) struct Filter {
    allowed: Vec<(usize, BTreeSet<Vec<u8>>)>,
    moment: Moment,
    limit: usize,
}

enum Operand {
    Literal(Vec<u8>),
    Marker(usize),
    /// The marker of `IN ?`.
    ListMarker(usize),
}

impl SystemSelect {
    /// Parses `statement`; returns `None` if it is not a SELECT from a system keyspace.
    pub(crate) fn parse(statement: &str, keyspace: Option<&str>) -> Option<Result<Self, Error>> {
        let mut scan = Scanner::of(statement);
        if statement.len() > TEXT_MAX_BYTES || !scan.word("select") {
            return None;
        }
        let selected = scan.clone();
        while !scan.word("from") {
            scan.next_token()?;
        }
        let first = scan.name()?;
        let (keyspace, name) = match scan.symbol('.') {
            true => (first, scan.name()?),
            false => (keyspace?.to_owned(), first),
        };
        tables::is_system_keyspace(&keyspace).then(|| Self::parse_parts(selected, scan, &keyspace, &name))
    }

    fn parse_parts(
        mut selected: Scanner<'_>,
        mut scan: Scanner<'_>,
        keyspace: &str,
        name: &str,
    ) -> Result<Self, Error> {
        let table = tables::find(keyspace, name)
            .ok_or_else(|| Error::Invalid(format!("table {keyspace}.{name} does not exist")))?;
        let is_distinct = selected.word("distinct");
        let selectors = selectors(&mut selected, table)?;
        let mut select =
            Self { table, selectors, is_distinct, conditions: Vec::new(), limit: None, markers: Vec::new() };
        let mut has_more = scan.word("where");
        while has_more {
            let column = column_of(table, &scan.name().ok_or_else(|| syntax_error(&scan))?)?;
            let operands = select.relation(&mut scan, &table.columns[column])?;
            select.conditions.push((column, operands));
            has_more = scan.word("and") && select.conditions.len() < PARTS_MAX;
        }
        if scan.word("limit") {
            select.limit = Some(select.operand(&mut scan, WireType::INT, "[limit]")?);
        }
        let _ = scan.word("allow") && scan.word("filtering");
        while scan.symbol(';') {}
        if scan.next_token().is_some() { Err(syntax_error(&scan)) } else { Ok(select) }
    }

    /// Parses `= value`, `IN (values)` or `IN ?`.
    fn relation(&mut self, scan: &mut Scanner<'_>, column: &'static SystemColumn) -> Result<Vec<Operand>, Error> {
        if scan.symbol('=') {
            return Ok(vec![self.operand(scan, column.ty, column.name)?]);
        }
        if !scan.word("in") {
            return Err(Error::Invalid(format!("system tables support only = and IN, found {:?}", scan.shown())));
        }
        if !scan.symbol('(') {
            let marker = self.marker(scan, WireType::List(&column.ty), &format!("in({})", column.name));
            return Ok(vec![Operand::ListMarker(marker.ok_or_else(|| syntax_error(scan))?)]);
        }
        let mut operands = Vec::new();
        while !scan.symbol(')') {
            if !operands.is_empty() && !scan.symbol(',') {
                return Err(syntax_error(scan));
            }
            operands.push(self.operand(scan, column.ty, column.name)?);
        }
        Ok(operands)
    }

    fn operand(&mut self, scan: &mut Scanner<'_>, ty: WireType, column: &str) -> Result<Operand, Error> {
        if let Some(index) = self.marker(scan, ty, column) {
            return Ok(Operand::Marker(index));
        }
        if let Some(id) = matches!(ty, WireType::UUID | WireType::TIMEUUID).then(|| scan.uuid()).flatten() {
            return Ok(Operand::Literal(id.to_vec()));
        }
        let literal = scan.next_token().ok_or_else(|| syntax_error(scan))?;
        literal_bytes(literal, ty, column).map(Operand::Literal)
    }

    /// Parses a bind marker, if one is next, and returns its index.
    fn marker(&mut self, scan: &mut Scanner<'_>, ty: WireType, default_name: &str) -> Option<usize> {
        let name = if scan.symbol(':') { scan.name() } else { scan.symbol('?').then(|| default_name.to_owned()) };
        self.markers.push((name?, ty));
        Some(self.markers.len() - 1)
    }

    /// The result columns.
    pub(crate) fn columns(&self) -> Vec<ColumnSpec<'_>> {
        self.selectors.iter().map(|selector| self.spec(&selector.name, selector.ty)).collect()
    }

    fn spec<'a>(&self, name: &'a str, ty: WireType) -> ColumnSpec<'a> {
        ColumnSpec { keyspace: self.table.keyspace, table: self.table.name, name, ty: ty.into() }
    }

    /// The bind markers, in text order.
    pub(crate) fn markers(&self) -> Vec<ColumnSpec<'_>> {
        self.markers.iter().map(|(name, ty)| self.spec(name, *ty)).collect()
    }

    /// Where the rows come from.
    pub(crate) fn source(&self) -> Source {
        self.table.source
    }

    pub(crate) fn table(&self) -> &'static SystemTable {
        self.table
    }

    /// All columns of the selected table.
    pub(super) fn table_columns(&self) -> &'static [SystemColumn] {
        self.table.columns
    }

    /// Binds `values` to the conditions and the limit.
    ///
    /// *Errors*: Invalid if the number of values is wrong, or a condition's value is null or unset.
    pub(crate) fn bind(&self, values: &[Value<'_>], moment: Moment) -> Result<Filter, Error> {
        if values.len() != self.markers.len() {
            let (given, wanted) = (values.len(), self.markers.len());
            return Err(Error::Invalid(format!("the statement has {wanted} bind markers, but got {given} values")));
        }
        let mut allowed = Vec::new();
        for (column, operands) in &self.conditions {
            let mut choices = BTreeSet::new();
            for operand in operands {
                let name = self.table.columns[*column].name;
                let invalid = || Error::Invalid(format!("the value for column {name} is null, unset or malformed"));
                let Value::Bytes(bytes) = operand.value(values) else { return Err(invalid()) };
                match operand {
                    Operand::ListMarker(_) => choices.extend(list_elements(bytes).ok_or_else(invalid)?),
                    _ => choices.extend([bytes.to_vec()]),
                }
            }
            allowed.push((*column, choices));
        }
        let limit = match self.limit.as_ref().map(|limit| limit.value(values)) {
            None | Some(Value::NotSet) => Some(i32::MAX),
            Some(Value::Bytes(bytes)) => bytes.try_into().ok().map(i32::from_be_bytes),
            Some(Value::Null) => None,
        };
        let limit = limit.and_then(|limit| usize::try_from(limit).ok());
        let limit = limit.ok_or_else(|| Error::Invalid("LIMIT must be a non-negative int".into()))?;
        Ok(Filter { allowed, moment, limit })
    }

    /// The text that `column` must be equal to, if there is such a condition.
    pub(super) fn text_of(&self, wanted: &Filter, column: &str) -> Option<String> {
        let (_, choices) = wanted.allowed.iter().find(|(at, _)| self.table.columns[*at].name == column)?;
        String::from_utf8(choices.first().filter(|_| choices.len() == 1)?.clone()).ok()
    }

    /// Filters, projects and limits the table's `rows`.
    pub(crate) fn pick(&self, wanted: &Filter, rows: Vec<Vec<Cell>>) -> Vec<Vec<Cell>> {
        let matches = |row: &Vec<Cell>| {
            wanted
                .allowed
                .iter()
                .all(|(column, choices)| row[*column].as_ref().is_some_and(|cell| choices.contains(cell)))
        };
        let (mut calls, mut seen) = (0, BTreeSet::new());
        let projected = rows.into_iter().filter(matches).map(|row| self.project(&row, &wanted.moment, &mut calls));
        projected.filter(|row| !self.is_distinct || seen.insert(row.clone())).take(wanted.limit).collect()
    }

    fn project(&self, row: &[Cell], moment: &Moment, calls: &mut u64) -> Vec<Cell> {
        let cell = |selector: &Selector| match selector.selected {
            Selected::Column(column) => row[column].clone(),
            Selected::Json(column) => row[column].as_deref().and_then(text_map_as_json),
            Selected::Function => {
                *calls += 1;
                function::evaluate(selector.ty, moment, *calls)
            }
        };
        self.selectors.iter().map(cell).collect()
    }
}

impl Operand {
    fn value<'a>(&'a self, values: &[Value<'a>]) -> Value<'a> {
        match self {
            Self::Literal(bytes) => Value::Bytes(bytes),
            Self::Marker(index) | Self::ListMarker(index) => values[*index],
        }
    }
}

fn list_elements(bytes: &[u8]) -> Option<Vec<Vec<u8>>> {
    let mut reader = Reader::new(bytes);
    (0..reader.i32("list length").ok()?).map(|_| Some(reader.bytes("list element").ok()??.to_vec())).collect()
}

fn column_of(table: &SystemTable, name: &str) -> Result<usize, Error> {
    let found = table.columns.iter().position(|column| column.name == name);
    found.ok_or_else(|| Error::Invalid(format!("table {}.{} has no column {name}", table.keyspace, table.name)))
}

fn selectors(scan: &mut Scanner<'_>, table: &SystemTable) -> Result<Vec<Selector>, Error> {
    if scan.symbol('*') {
        let all = table.columns.iter().enumerate();
        let all = all
            .map(|(column, of)| Selector { selected: Selected::Column(column), name: of.name.to_owned(), ty: of.ty })
            .collect();
        return if scan.word("from") { Ok(all) } else { Err(syntax_error(scan)) };
    }
    let mut selectors = Vec::new();
    while selectors.len() < PARTS_MAX {
        let mut selector = selector(scan, table)?;
        if scan.word("as") {
            selector.name = scan.name().ok_or_else(|| syntax_error(scan))?;
        }
        selectors.push(selector);
        if !scan.symbol(',') {
            return if scan.word("from") { Ok(selectors) } else { Err(syntax_error(scan)) };
        }
    }
    Err(Error::Invalid(format!("a SELECT from a system table can have at most {PARTS_MAX} selectors")))
}

fn selector(scan: &mut Scanner<'_>, table: &SystemTable) -> Result<Selector, Error> {
    let mut name = scan.name().ok_or_else(|| syntax_error(scan))?;
    if name == "system" && scan.symbol('.') {
        name = scan.name().ok_or_else(|| syntax_error(scan))?;
    }
    if !scan.symbol('(') {
        let column = column_of(table, &name)?;
        return Ok(Selector { selected: Selected::Column(column), name, ty: table.columns[column].ty });
    }
    if !matches!(name.as_str(), "tojson" | "to_json") {
        let unsupported = || Error::Invalid(format!("this call of {name} is not supported on system tables"));
        let (name, ty) = function::parse(&name, scan).ok_or_else(unsupported)?;
        return Ok(Selector { selected: Selected::Function, name, ty });
    }
    let argument = scan.name().ok_or_else(|| syntax_error(scan))?;
    let column = column_of(table, &argument)?;
    if !scan.symbol(')') || table.columns[column].ty != WireType::TEXT_MAP {
        return Err(Error::Invalid("toJson on a system table supports only map<text, text> columns".into()));
    }
    Ok(Selector { selected: Selected::Json(column), name: format!("system.tojson({argument})"), ty: WireType::TEXT })
}

fn syntax_error(scan: &Scanner<'_>) -> Error {
    Error::Syntax(format!(
        "syntax error near {:?}: a SELECT from a system table supports only WHERE and LIMIT",
        scan.shown()
    ))
}

fn literal_bytes(literal: Token<'_>, ty: WireType, column: &str) -> Result<Vec<u8>, Error> {
    let cell = match (&literal, ty) {
        (Token::Text(value), WireType::TEXT) => text(value),
        (Token::Text(value), WireType::INET) => value.parse::<IpAddr>().ok().and_then(inet),
        (Token::Word(digits), WireType::INT) => digits.parse::<i32>().ok().and_then(int),
        (Token::Word(digits), WireType::BIGINT) => digits.parse::<i64>().ok().and_then(bigint),
        (Token::Word(word), WireType::BOOLEAN) => word.to_ascii_lowercase().parse::<bool>().ok().and_then(boolean),
        _ => None,
    };
    cell.ok_or_else(|| Error::Invalid(format!("invalid literal for column {column} of type {}", ty.cql_name())))
}

/// Converts a serialized `map<text, text>` to a JSON object; returns `None` if the bytes are malformed.
fn text_map_as_json(bytes: &[u8]) -> Cell {
    let mut reader = Reader::new(bytes);
    let mut parts = Vec::new();
    for _ in 0..reader.i32("map").ok()? {
        let mut quoted = || Some(format!("{:?}", std::str::from_utf8(reader.bytes("entry").ok()??).ok()?));
        parts.push(format!("{}: {}", quoted()?, quoted()?));
    }
    text(format!("{{{}}}", parts.join(", ")))
}

#[cfg(test)]
pub(super) mod tests {
    use super::super::rows::tests::with_view;
    use super::*;
    use proptest::prelude::*;

    /// One day and five milliseconds after the Unix epoch.
    pub(in crate::system) const MOMENT: Moment = Moment { micros: 86_400_005_000, random: [7; 16] };

    fn run(statement: &str, values: &[Value<'_>]) -> Result<Vec<Vec<Cell>>, Error> {
        let select = SystemSelect::parse(statement, None).expect("a system table")?;
        let wanted = select.bind(values, MOMENT)?;
        let Source::Port(rows) = select.source() else { panic!("expected a table that the port computes") };
        Ok(with_view(|view| select.pick(&wanted, rows(view))))
    }

    fn names(statement: &str) -> Vec<String> {
        let select = SystemSelect::parse(statement, None).expect("a system table").expect("valid");
        select.columns().iter().map(|column| column.name.to_owned()).collect()
    }

    #[test]
    fn statements_on_user_tables_are_not_parsed_here() {
        assert!(SystemSelect::parse("SELECT * FROM ks.system", None).is_none());
        assert!(SystemSelect::parse("UPDATE system.local SET x = 1", None).is_none());
        assert!(SystemSelect::parse("SELECT a.b, c.d", None).is_none());
        assert!(SystemSelect::parse("SELECT * FROM local", Some("ks")).is_none());
        assert!(SystemSelect::parse("SELECT * FROM local", Some("system")).is_some());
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
        assert!(matches!(run("SELECT * FROM system.local WHERE key > 'a'", &[]), Err(Error::Invalid(_))));
        assert!(matches!(run("SELECT * FROM system.local ORDER BY key", &[]), Err(Error::Syntax(_))));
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

    proptest! {
        #[test]
        fn any_text_is_read_without_panic(tail in ".{0,60}", cut in 0usize..80) {
            let whole = "SELECT a, toJson(b) FROM system.peers WHERE peer = '10.0.0.2' AND x = ? LIMIT 3 -- c";
            let _ = SystemSelect::parse(&format!("{}{tail}", &whole[..cut.min(whole.len())]), Some("system"));
        }
    }
}
