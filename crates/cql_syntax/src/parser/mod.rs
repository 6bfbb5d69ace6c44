//! A recursive-descent parser with one token of lookahead. The tree keeps text positions for error messages.
//!
//! The recursive rules (values and types) stop at a depth of `DEPTH_MAX`.

mod alter;
mod check;
mod class;
mod comment;
mod ddl;
mod expression;
mod index;
mod job;
mod mutation;
mod relation;
pub(crate) mod roles;
mod select;
mod sql_habits;
mod term;
mod transaction;
mod undo;
mod view;

pub use check::{parse_constraints, parse_default};
pub use ddl::parse_option_map;
pub use job::parse_bulk_change;
pub use view::parse_view_where;

use crate::ast::{Marker, Mutation, Name, Statement, StatementKind, TableName};
use crate::lexer::{Kind, Lexer, Symbol, Token};
use cql_value::error::{At, Error};
use cql_value::keyword;

/// The maximum length of a statement, in bytes.
pub const TEXT_MAX: usize = 16 << 20;

/// The maximum length of a list of columns, conditions, arguments or options.
const LIST_MAX: usize = 4096;

/// The maximum length of a list that grows with a client's data: a collection literal, the values of IN, or the
/// statements of a batch or transaction. The native protocol allows a batch as many.
const ITEMS_MAX: usize = 65_535;

/// The most values, and the most names, in one statement. Each takes about 100 bytes in the tree.
pub const NODES_MAX: usize = 1 << 20;

/// The maximum nesting depth of values and types.
const DEPTH_MAX: usize = 32;

/// Parses one statement with optional trailing semicolons. Role statements have their own [`crate::roles::parse`].
///
/// Fails with [`cql_value::error::Class::Syntax`] for a grammar error and with [`cql_value::error::Class::Invalid`] for unsupported CQL. Both
/// carry a line and column.
pub fn parse(text: &str) -> Result<Statement, Error> {
    if text.len() > TEXT_MAX {
        let message = format!("the statement has {} bytes; the maximum is {TEXT_MAX}", text.len());
        return Err(Error::invalid(At { line: 1, column: 1 }, message));
    }
    let mut parser = Parser::new(text).map_err(|error| sql_habits::explain_start(text, error))?;
    let kind = parser.statement().map_err(|error| parser.explain(text, error))?;
    parser.expect_end().map_err(|error| parser.explain(text, error))?;
    Ok(Statement { kind, markers: parser.markers })
}

/// Like [`parse`], but takes the reserved words among `names` as identifiers, except before an opening bracket.
pub fn parse_with_names(text: &str, names: &[&str]) -> Result<Statement, Error> {
    let (mut parser, mut quoted, mut copied) = (Parser::new(text)?, String::new(), 0);
    while parser.token.kind != Kind::End {
        if let Some(name) = names.iter().find(|name| parser.is_word(name) && !parser.at_call()) {
            quoted.extend([&text[copied..parser.token.start], "\"", name, "\""]);
            copied = parser.token.end;
        }
        parser.advance()?;
    }
    parse(&(quoted + &text[copied..]))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Names {
    None,
    /// The columns of a select list.
    Columns,
    /// The references of a transaction, and the column that an assignment changes.
    References,
}

struct Parser<'a> {
    lexer: Lexer<'a>,
    token: Token,
    markers: Vec<Marker>,
    in_transaction: bool,
    /// Whether a write needs no WHERE, and its values may name the columns of its row.
    in_job: bool,
    /// What a name in a term may stand for.
    names: Names,
    /// The number of statements in the blocks of a transaction so far.
    steps: usize,
    /// The numbers of values and of names so far.
    value_count: usize,
    name_count: usize,
    /// The current nesting depth.
    depth: usize,
    /// Set where a password may follow, so that errors do not quote the text.
    hides_text: bool,
}

impl<'a> Parser<'a> {
    fn new(text: &'a str) -> Result<Self, Error> {
        let mut lexer = Lexer::new(text);
        let token = lexer.next_token()?;
        Ok(Self {
            lexer,
            token,
            markers: Vec::new(),
            in_transaction: false,
            in_job: false,
            names: Names::None,
            steps: 0,
            value_count: 0,
            name_count: 0,
            depth: 0,
            hides_text: false,
        })
    }

    fn expect_end(&mut self) -> Result<(), Error> {
        while self.accept(Symbol::Semicolon)? {}
        if self.token.kind == Kind::End { Ok(()) } else { Err(self.unexpected("the end of the statement")) }
    }

    fn statement(&mut self) -> Result<StatementKind, Error> {
        if self.at_mutation() {
            return self.mutation().map(StatementKind::Mutation);
        }
        if self.is_word("select") {
            return self.select_statement().map(StatementKind::Select);
        }
        if self.is_word("begin") {
            return self.begin();
        }
        if self.accept_word("use")? {
            return self.name("a keyspace").map(StatementKind::Use);
        }
        if let Some(statement) = self.job_statement()? {
            return Ok(statement);
        }
        if self.accept_word("create")? {
            return self.create();
        }
        if self.accept_word("drop")? {
            return self.drop();
        }
        if self.accept_word("alter")? {
            return self.alter();
        }
        if self.accept_word("undrop")? {
            return self.undrop().map(StatementKind::Undo);
        }
        if self.accept_word("purge")? {
            return self.purge().map(StatementKind::Undo);
        }
        if self.accept_word("comment")? {
            return self.comment_on();
        }
        if self.is_word("security") && self.second().1.eq_ignore_ascii_case("label") {
            return Err(self.refused("security labels"));
        }
        if self.accept_word("truncate")? {
            self.accept_word("table")?;
            return self.table_name().map(StatementKind::Truncate);
        }
        const LATER: [&str; 3] = ["describe", "desc", "batch"];
        if LATER.iter().any(|word| self.is_word(word)) {
            return Err(self.unsupported("this statement"));
        }
        if self.is_word("explain") {
            return Err(Error::invalid(
                self.token.at,
                "only a node or a gateway runs EXPLAIN, and only at the start of a text",
            ));
        }
        if self.is_word("show") {
            let message = "CQL has no SHOW; write DESCRIBE TABLES, DESCRIBE KEYSPACES or DESCRIBE TABLE name";
            return Err(Error::syntax(self.token.at, message));
        }
        if let Some(control) = self.control()? {
            return Ok(StatementKind::Control(control));
        }
        if ["abort", "end", "savepoint"].iter().any(|word| self.is_word(word)) {
            return Err(self.open_transaction());
        }
        Err(self
            .unexpected("a statement such as SELECT, INSERT, UPDATE, DELETE, BEGIN TRANSACTION, CREATE, DROP or USE"))
    }

    fn at_mutation(&self) -> bool {
        self.is_word("insert") || self.is_word("update") || self.is_word("delete")
    }

    fn mutation(&mut self) -> Result<Mutation, Error> {
        if self.is_word("insert") {
            self.insert().map(Mutation::Insert)
        } else if self.is_word("update") {
            self.update().map(Mutation::Update)
        } else {
            self.delete().map(Mutation::Delete)
        }
    }

    fn slice(&self) -> &'a str {
        self.lexer.slice(self.token)
    }

    fn advance(&mut self) -> Result<Token, Error> {
        let next = self.lexer.next_token().map_err(|error| match self.hides_text {
            true => Error::syntax(error.at, "unexpected character or unclosed quote; put a password in single quotes"),
            false => error,
        })?;
        Ok(std::mem::replace(&mut self.token, next))
    }

    /// Peeks at the token after the current one. An invalid token counts as the end; it is reported when the parser
    /// reaches it.
    fn second(&self) -> (Kind, &'a str) {
        let mut ahead = self.lexer;
        ahead.next_token().map_or((Kind::End, ""), |token| (token.kind, ahead.slice(token)))
    }

    fn is(&self, symbol: Symbol) -> bool {
        self.token.kind == Kind::Symbol(symbol)
    }

    fn is_word(&self, word: &str) -> bool {
        self.token.kind == Kind::Word && self.slice().eq_ignore_ascii_case(word)
    }

    fn accept(&mut self, symbol: Symbol) -> Result<bool, Error> {
        let found = self.is(symbol);
        if found {
            self.advance()?;
        }
        Ok(found)
    }

    fn accept_word(&mut self, word: &str) -> Result<bool, Error> {
        let found = self.is_word(word);
        if found {
            self.advance()?;
        }
        Ok(found)
    }

    fn expect(&mut self, symbol: Symbol) -> Result<(), Error> {
        if self.accept(symbol)? { Ok(()) } else { Err(self.unexpected(&format!("'{}'", symbol.text()))) }
    }

    fn expect_word(&mut self, word: &str) -> Result<(), Error> {
        if self.accept_word(word)? { Ok(()) } else { Err(self.unexpected(&word.to_ascii_uppercase())) }
    }

    fn unexpected(&self, wanted: &str) -> Error {
        Error::syntax(self.token.at, format!("{wanted} expected, found {}", self.found()))
    }

    fn unsupported(&self, what: &str) -> Error {
        Error::invalid(self.token.at, format!("{what} is not supported (at {})", self.found()))
    }

    /// The error for a feature of Cassandra that accordd leaves out. `features` is in the plural.
    fn refused(&self, features: &str) -> Error {
        Error::invalid(self.token.at, format!("{features} are not supported"))
    }

    /// Runs `parse` one level of nesting deeper.
    fn nested<T>(&mut self, what: &str, parse: impl FnOnce(&mut Self) -> Result<T, Error>) -> Result<T, Error> {
        if self.depth == DEPTH_MAX {
            return Err(Error::syntax(self.token.at, format!("{what} nest deeper than {DEPTH_MAX} levels")));
        }
        self.depth += 1;
        let parsed = parse(self);
        self.depth -= 1;
        parsed
    }

    fn with_names<T>(&mut self, names: Names, parse: impl FnOnce(&mut Self) -> Result<T, Error>) -> Result<T, Error> {
        let outer = std::mem::replace(&mut self.names, names);
        let parsed = parse(self);
        self.names = outer;
        parsed
    }

    /// Runs `parse`, and returns to the current token if it fails.
    fn attempt<T>(&mut self, parse: impl FnOnce(&mut Self) -> Result<T, Error>) -> Result<T, Error> {
        let (lexer, token, markers) = (self.lexer, self.token, self.markers.len());
        parse(self).inspect_err(|_| {
            (self.lexer, self.token) = (lexer, token);
            self.markers.truncate(markers);
        })
    }

    /// The current token for an error message, truncated if it is long.
    fn found(&self) -> String {
        const SHOWN: usize = 40;
        let slice = self.slice();
        match slice.char_indices().nth(SHOWN) {
            None if self.token.kind == Kind::End => "the end of the text".to_owned(),
            _ if self.hides_text => "other text (not shown, because it may be a password)".to_owned(),
            None => format!("'{slice}'"),
            Some((end, _)) => format!("'{}…'", &slice[..end]),
        }
    }

    /// Parses an identifier. `what` describes the expected name in an error.
    fn name(&mut self, what: &str) -> Result<Name, Error> {
        self.name_count += 1;
        self.check_node_limit(self.name_count, "names")?;
        let text = match self.token.kind {
            Kind::Word if !keyword::is_reserved(self.slice()) => self.slice().to_ascii_lowercase(),
            Kind::Word => {
                let message = format!("the name of {what} expected, found the reserved word '{}'", self.slice());
                return Err(Error::syntax(self.token.at, message));
            }
            Kind::QuotedName => unquote(self.slice(), '"'),
            _ => return Err(self.unexpected(&format!("the name of {what}"))),
        };
        let at = self.advance()?.at;
        if text.is_empty() {
            return Err(Error::syntax(at, format!("the name of {what} may not be empty")));
        }
        Ok(Name { text, at })
    }

    fn table_name(&mut self) -> Result<TableName, Error> {
        let first = self.name("a table")?;
        if !self.accept(Symbol::Dot)? {
            return Ok(TableName { keyspace: None, name: first });
        }
        Ok(TableName { keyspace: Some(first), name: self.name("a table")? })
    }

    /// One or more of `item`, separated by commas.
    fn list<T>(&mut self, item: impl Fn(&mut Self) -> Result<T, Error>) -> Result<Vec<T>, Error> {
        self.list_of(LIST_MAX, item)
    }

    /// Like [`Self::list`], for the values of a collection or of IN.
    fn items<T>(&mut self, item: impl Fn(&mut Self) -> Result<T, Error>) -> Result<Vec<T>, Error> {
        self.list_of(ITEMS_MAX, item)
    }

    fn list_of<T>(&mut self, most: usize, item: impl Fn(&mut Self) -> Result<T, Error>) -> Result<Vec<T>, Error> {
        let mut items = vec![item(self)?];
        while self.accept(Symbol::Comma)? {
            self.check_length(items.len(), most)?;
            items.push(item(self)?);
        }
        Ok(items)
    }

    fn check_list_limit(&self, count: usize) -> Result<(), Error> {
        self.check_length(count, LIST_MAX)
    }

    /// Fails unless a list of `count` entries may take another.
    fn check_length(&self, count: usize, most: usize) -> Result<(), Error> {
        if count < most {
            return Ok(());
        }
        Err(Error::invalid(
            self.token.at,
            format!("a list or collection has more than {most} entries; split the statement"),
        ))
    }

    fn check_node_limit(&self, count: usize, what: &str) -> Result<(), Error> {
        if count <= NODES_MAX {
            return Ok(());
        }
        let message =
            format!("the statement has more than {NODES_MAX} {what}; split it, or bind a collection as one value");
        Err(Error::invalid(self.token.at, message))
    }
}

/// Strips the quotes from a token and unescapes doubled quotes.
pub(crate) fn unquote(slice: &str, quote: char) -> String {
    let inside = slice.get(1..slice.len().saturating_sub(1)).unwrap_or_default();
    if !inside.contains(quote) {
        return inside.to_owned();
    }
    inside.replace(if quote == '"' { "\"\"" } else { "''" }, if quote == '"' { "\"" } else { "'" })
}
