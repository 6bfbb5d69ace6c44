//! Parses cqlsh's syntax of COPY.

use cql_syntax::Scanner;

use super::options::Direction;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Source {
    Table {
        keyspace: Option<String>,
        table: String,
    },
    /// The text of a SELECT, which only an export can have.
    Query(String),
}

pub(super) struct CopyStatement {
    pub(super) source: Source,
    /// Empty if the statement lists none.
    pub(super) columns: Vec<String>,
    pub(super) direction: Direction,
    /// `None` for STDIN or STDOUT.
    pub(super) file: Option<String>,
    /// Upper-case names, and values without their quotes.
    pub(super) options: Vec<(String, String)>,
}

impl CopyStatement {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let mut tokens = Tokens(Scanner::of(text));
        tokens.expect("COPY")?;
        let source = if tokens.accept("(") { tokens.query()? } else { tokens.table()? };
        let is_table = matches!(source, Source::Table { .. });
        let mut columns = Vec::new();
        if is_table && tokens.accept("(") {
            while columns.is_empty() || tokens.accept(",") {
                let column = tokens.name("the name of a column")?;
                if columns.contains(&column) {
                    return Err(format!("COPY lists column {column} twice"));
                }
                columns.push(column);
            }
            tokens.expect(")")?;
        }
        let (direction, stream) = if tokens.accept("TO") {
            (Direction::To, "STDOUT")
        } else if is_table && tokens.accept("FROM") {
            (Direction::From, "STDIN")
        } else {
            return Err(tokens.expected(if is_table { "TO or FROM" } else { "TO" }));
        };
        let file = tokens.quoted();
        if file.is_none() && !tokens.accept(stream) {
            return Err(tokens.expected(&format!("a file name in single quotes, or {stream}")));
        }
        let mut options = Vec::new();
        while tokens.accept(if options.is_empty() { "WITH" } else { "AND" }) {
            let name = tokens.name("the name of an option")?.to_ascii_uppercase();
            tokens.expect("=")?;
            options.push((name, tokens.value()?));
        }
        if !tokens.0.ends() {
            return Err(tokens.expected(if options.is_empty() { "WITH or ;" } else { "AND or ;" }));
        }
        Ok(Self { source, columns, direction, file, options })
    }
}

/// The unread end of the statement.
struct Tokens<'a>(Scanner<'a>);

impl Tokens<'_> {
    fn accept(&mut self, token: &str) -> bool {
        self.0.word(token) || self.0.symbol(token)
    }

    fn expect(&mut self, token: &str) -> Result<(), String> {
        if self.accept(token) { Ok(()) } else { Err(self.expected(token)) }
    }

    fn table(&mut self) -> Result<Source, String> {
        let first = self.name("the name of a table")?;
        if !self.accept(".") {
            return Ok(Source::Table { keyspace: None, table: first });
        }
        Ok(Source::Table { keyspace: Some(first), table: self.name("the name of a table")? })
    }

    /// Reads up to the parenthesis that closes the one just passed.
    fn query(&mut self) -> Result<Source, String> {
        let start = self.0.rest();
        self.expect("SELECT")?;
        let mut depth = 1;
        loop {
            let query = &start[..start.len() - self.0.rest().len()];
            if self.accept("(") {
                depth += 1;
            } else if self.accept(")") {
                depth -= 1;
            } else if !self.0.skip() {
                return Err(self.expected(")"));
            }
            if depth == 0 {
                return Ok(Source::Query(query.to_owned()));
            }
        }
    }

    /// Like cqlsh, COPY takes either kind of quotes everywhere.
    fn quoted(&mut self) -> Option<String> {
        if self.0.rest().starts_with('"') { self.0.name() } else { self.0.text() }
    }

    fn name(&mut self, what: &str) -> Result<String, String> {
        self.quoted().or_else(|| self.0.name()).ok_or_else(|| self.expected(what))
    }

    fn value(&mut self) -> Result<String, String> {
        let value = self.quoted().or_else(|| self.0.bare().map(str::to_owned));
        value.ok_or_else(|| self.expected("a number, true, false or a value in single quotes"))
    }

    fn expected(&self, what: &str) -> String {
        let found = self.0.rest().split_whitespace().next().unwrap_or("the end of the statement");
        format!("COPY expects {what}, found {found:.40}; HELP COPY shows the syntax")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn names_keep_their_case_only_in_quotes() {
        let text = "copy Shop.\"Items\"(A, \"b c\") /* all */ from 'it''s.csv' with Header=TRUE -- x\n and ttl = -1";
        let parsed = CopyStatement::parse(text).unwrap();
        assert_eq!(parsed.source, Source::Table { keyspace: Some("shop".to_owned()), table: "Items".to_owned() });
        assert_eq!(parsed.columns, ["a", "b c"]);
        assert_eq!(parsed.file.as_deref(), Some("it's.csv"));
        assert_eq!(format!("{:?}", parsed.options), r#"[("HEADER", "TRUE"), ("TTL", "-1")]"#);
    }

    #[test]
    fn a_query_ends_at_its_own_parenthesis() {
        let query = "SELECT max(v) FROM t WHERE k IN (')', $$)$$) -- )\n";
        let parsed = CopyStatement::parse(&format!("COPY ({query}) TO STDOUT")).unwrap();
        assert_eq!(parsed.source, Source::Query(query.to_owned()));
        for wrong in ["COPY (SELECT * FROM t) FROM STDIN", "COPY (DELETE FROM t) TO STDOUT", "COPY (SELECT ( TO STDOUT"]
        {
            assert!(CopyStatement::parse(wrong).is_err(), "{wrong}");
        }
    }

    proptest! {
        #[test]
        fn no_panic_on_arbitrary_text(rest: String) {
            for start in ["COPY ", "COPY (SELECT ", "COPY t (", "COPY t TO ", "COPY t FROM STDIN WITH a = "] {
                let _ = CopyStatement::parse(&format!("{start}{rest}"));
            }
        }
    }
}
