//! Parses cqlsh's syntax of COPY.

use cql_syntax::Scanner;

use super::options::Direction;

pub(super) struct CopyStatement {
    pub(super) keyspace: Option<String>,
    pub(super) table: String,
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
        let first = tokens.name("the name of a table")?;
        let (keyspace, table) =
            if tokens.accept(".") { (Some(first), tokens.name("the name of a table")?) } else { (None, first) };
        let mut columns = Vec::new();
        if tokens.accept("(") {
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
        } else if tokens.accept("FROM") {
            (Direction::From, "STDIN")
        } else {
            return Err(tokens.expected("TO or FROM"));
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
        Ok(Self { keyspace, table, columns, direction, file, options })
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
        assert_eq!((parsed.keyspace.as_deref(), parsed.table.as_str()), (Some("shop"), "Items"));
        assert_eq!(parsed.columns, ["a", "b c"]);
        assert_eq!(parsed.file.as_deref(), Some("it's.csv"));
        assert_eq!(format!("{:?}", parsed.options), r#"[("HEADER", "TRUE"), ("TTL", "-1")]"#);
    }

    proptest! {
        #[test]
        fn no_panic_on_arbitrary_text(rest: String) {
            for start in ["COPY ", "COPY t (", "COPY t TO ", "COPY t FROM STDIN WITH a = "] {
                let _ = CopyStatement::parse(&format!("{start}{rest}"));
            }
        }
    }
}
