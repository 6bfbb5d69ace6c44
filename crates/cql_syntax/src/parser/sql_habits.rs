//! Says how to write in CQL what a statement has written in SQL. It runs only after a syntax error, so it never changes
//! which statements are valid.

use super::Parser;
use crate::lexer::{Kind, Lexer, Symbol, Token};
use cql_value::error::{Class, Error};

const JOIN: &str = "CQL has no JOIN, and a SELECT reads one table; read the other table with a second SELECT or with \
                    LET in a transaction, or keep the rows under another key with CREATE MATERIALIZED VIEW";
const OR: &str = "WHERE has no OR; write `column IN (a, b)` for several values of one column, or send one statement \
                  for each alternative";
const UNIQUE: &str =
    "a table's definition has no UNIQUE; create the table without it, and then CREATE UNIQUE INDEX ON table (column)";
const OFFSET: &str = "CQL has no OFFSET; let the driver fetch the next page, or restrict the key to what follows the \
                      last row";
const RETURNING: &str = "a write has no RETURNING; put a SELECT before it in BEGIN TRANSACTION, which returns the \
                         values from before the write";
const ON_CONFLICT: &str = "CQL has no ON CONFLICT; an INSERT overwrites an existing row, and with IF NOT EXISTS it \
                           leaves that row alone";
const MANY_ROWS: &str = "an UPDATE needs WHERE and a primary key; to change many rows, write CREATE JOB name AS UPDATE";
const COPIED_ROWS: &str = "an INSERT with SELECT runs as a job; write CREATE JOB name AS INSERT";
const ROWS: &str = "an INSERT writes one row; put one INSERT for each row between BEGIN BATCH and APPLY BATCH";
const NO_TABLE: &str = "a SELECT needs FROM and a table; to compute a value, write SELECT now() FROM system.local";
const COLUMNS: &str = "an INSERT must list its columns; write INSERT INTO table (a, b) VALUES (1, 2)";
const ALL_ROWS: &str = "a DELETE needs WHERE and a primary key; TRUNCATE removes all rows of a table";
const LENGTH: &str = "a type has no length in CQL; write text, varchar or decimal without one";
const QUOTES: &str = "double quotes enclose a name; write a text value in single quotes, as in 'text'";
const PSQL: &str =
    "CQL has no commands that start with a backslash; write DESCRIBE TABLES, DESCRIBE KEYSPACES or DESCRIBE TABLE name";

/// Replaces the message of an error in the first token, if that is a command of psql.
pub(super) fn explain_start(text: &str, error: Error) -> Error {
    if text.trim_start().starts_with('\\') { Error::syntax(error.at, PSQL) } else { error }
}

impl Parser<'_> {
    /// Replaces the message of `error` if the parser has stopped at a construct of SQL.
    pub(super) fn explain(&self, text: &str, error: Error) -> Error {
        if error.class != Class::Syntax || error.at != self.token.at {
            return error;
        }
        if self.token.kind == Kind::QuotedName && error.message.starts_with("a value expected") {
            return Error::syntax(error.at, QUOTES);
        }
        let is_at_end = self.token.kind == Kind::End || self.is(Symbol::Semicolon);
        let is_update = text.trim_start().get(..6).is_some_and(|verb| verb.eq_ignore_ascii_case("update"));
        if is_at_end && is_update && error.message.starts_with("WHERE expected") {
            return Error::syntax(error.at, MANY_ROWS);
        }
        match self.advice(&Context::before(text, self.token)) {
            Some(advice) => Error::syntax(error.at, advice),
            None => error,
        }
    }

    fn advice(&self, context: &Context<'_>) -> Option<&'static str> {
        let follows = |word: &str| context.previous.eq_ignore_ascii_case(word);
        let is_at_end = self.token.kind == Kind::End || self.is(Symbol::Semicolon);
        match context.clause.as_str() {
            "from" | "where" | "order" | "limit" if self.is_word("offset") => Some(OFFSET),
            "where" | "values" | "if" | "using" if self.is_word("returning") => Some(RETURNING),
            "values" if self.is_word("on") && self.has_word_ahead("conflict") => Some(ON_CONFLICT),
            "into" if self.is_word("select") => Some(COPIED_ROWS),
            "select" if is_at_end && !self.in_transaction && !follows("select") && !follows(",") => {
                (context.open_brackets == 0).then_some(NO_TABLE)
            }
            "from" if self.is(Symbol::Comma) || self.has_word_ahead("join") => Some(JOIN),
            "from" if is_at_end && context.is_delete && !follows("from") => Some(ALL_ROWS),
            "into" if self.is_word("values") && context.open_brackets == 0 && !follows(")") => Some(COLUMNS),
            "table" if self.is(Symbol::Open) && ["varchar", "text", "decimal"].into_iter().any(follows) => Some(LENGTH),
            "where" if self.is_word("or") => Some(OR),
            "values" if self.is(Symbol::Comma) && follows(")") && context.open_brackets == 0 => Some(ROWS),
            "table" if self.is_word("unique") || follows("unique") => Some(UNIQUE),
            _ => None,
        }
    }

    /// Whether the current token or a later one is `word`.
    fn has_word_ahead(&self, word: &str) -> bool {
        let mut ahead = self.lexer;
        self.is_word(word)
            || std::iter::from_fn(|| ahead.next_token().ok().filter(|token| token.kind != Kind::End))
                .any(|token| self.lexer.slice(token).eq_ignore_ascii_case(word))
    }
}

/// What precedes a token.
#[derive(Default)]
struct Context<'a> {
    /// The keyword that began the current clause, in lower case.
    clause: String,
    previous: &'a str,
    open_brackets: isize,
    /// Whether the current statement is a DELETE.
    is_delete: bool,
}

impl<'a> Context<'a> {
    fn before(text: &'a str, end: Token) -> Self {
        const CLAUSES: [&str; 11] =
            ["select", "from", "into", "where", "if", "values", "table", "with", "using", "order", "limit"];
        let mut context = Self::default();
        let mut lexer = Lexer::new(text);
        while let Some(token) = lexer.next_token().ok().filter(|token| token.start < end.start) {
            let slice = lexer.slice(token);
            // The IF of `CREATE TABLE IF NOT EXISTS` begins no clause.
            let is_part_of_head = context.clause == "table" && slice.eq_ignore_ascii_case("if");
            if !is_part_of_head && CLAUSES.iter().any(|clause| slice.eq_ignore_ascii_case(clause)) {
                context.clause = slice.to_ascii_lowercase();
            }
            context.open_brackets += isize::from(slice == "(") - isize::from(slice == ")");
            context.is_delete = slice.eq_ignore_ascii_case("delete") || (context.is_delete && slice != ";");
            context.previous = slice;
        }
        context
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parse;

    #[test]
    fn a_construct_of_sql_gets_the_way_to_write_it_in_cql() {
        for (text, advice) in [
            ("SELECT * FROM a JOIN b ON a.x = b.x", JOIN),
            ("SELECT p.x FROM k.a p LEFT OUTER JOIN b q ON p.x = q.x", JOIN),
            ("SELECT * FROM a, b WHERE x = 1", JOIN),
            ("SELECT * FROM a WHERE x = 1 OR x = 2", OR),
            ("DELETE FROM a WHERE y = 1 AND (x = 1 or x = 2)", OR),
            ("CREATE TABLE t (k int PRIMARY KEY, e text UNIQUE)", UNIQUE),
            ("CREATE TABLE IF NOT EXISTS t (k int PRIMARY KEY, e text, UNIQUE (e))", UNIQUE),
            ("INSERT INTO t (k) VALUES (1), (2)", ROWS),
            ("INSERT INTO k.t VALUES (1, 'a')", COLUMNS),
            ("DELETE FROM k.t", ALL_ROWS),
            ("CREATE TABLE t (k int PRIMARY KEY, a varchar(20))", LENGTH),
            ("INSERT INTO t (k, v) VALUES (1, \"a\")", QUOTES),
            ("SELECT * FROM t WHERE k = \"a\"", QUOTES),
            ("SELECT now()", NO_TABLE),
            ("select 1;", NO_TABLE),
            (" \\dt", PSQL),
        ] {
            let error = parse(text).expect_err(text);
            assert_eq!((error.class, error.message.as_str()), (Class::Syntax, advice), "{text}");
        }
    }

    #[test]
    fn other_errors_keep_their_messages() {
        for text in ["SELECT", "SELECT a,", "SELECT f(a", "SELECT * FROM a b", "INSERT INTO t (k) VALUES (f(1),, 2)"] {
            let message = parse(text).expect_err(text).message;
            assert!(message.contains("expected"), "{text}: {message}");
        }
    }
}
