//! Parses cqlsh's syntax of COPY.

use super::options::Direction;
use crate::command::unquote;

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
        let mut tokens = Tokens(text);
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
        if !tokens.rest().is_empty() {
            return Err(tokens.expected(if options.is_empty() { "WITH or ;" } else { "AND or ;" }));
        }
        Ok(Self { keyspace, table, columns, direction, file, options })
    }
}

/// The unread end of the statement.
struct Tokens<'a>(&'a str);

impl<'a> Tokens<'a> {
    /// Skips whitespace and comments.
    fn rest(&mut self) -> &'a str {
        loop {
            self.0 = self.0.trim_start();
            let end = match self.0.get(..2) {
                Some("--" | "//") => "\n",
                Some("/*") => "*/",
                _ => return self.0,
            };
            self.0 = self.0[2..].split_once(end).map_or("", |(_, rest)| rest);
        }
    }

    fn accept(&mut self, token: &str) -> bool {
        let Some((start, rest)) = self.rest().split_at_checked(token.len()) else { return false };
        let word_goes_on = token.ends_with(is_word) && rest.starts_with(is_word);
        if word_goes_on || !start.eq_ignore_ascii_case(token) {
            return false;
        }
        self.0 = rest;
        true
    }

    fn expect(&mut self, token: &str) -> Result<(), String> {
        if self.accept(token) { Ok(()) } else { Err(self.expected(token)) }
    }

    fn quoted(&mut self) -> Option<String> {
        let (value, rest) = unquote(self.rest())?;
        self.0 = rest;
        Some(value)
    }

    fn word(&mut self, is_part: fn(char) -> bool) -> Option<String> {
        let text = self.rest();
        let (word, rest) = text.split_at(text.find(|c| !is_part(c)).unwrap_or(text.len()));
        self.0 = rest;
        (!word.is_empty()).then(|| word.to_owned())
    }

    fn name(&mut self, what: &str) -> Result<String, String> {
        let name = self.quoted().or_else(|| self.word(is_word).map(|word| word.to_ascii_lowercase()));
        name.ok_or_else(|| self.expected(what))
    }

    fn value(&mut self) -> Result<String, String> {
        let value = self.quoted().or_else(|| self.word(|c| is_word(c) || c == '.' || c == '-'));
        value.ok_or_else(|| self.expected("a number, true, false or a value in single quotes"))
    }

    fn expected(&mut self, what: &str) -> String {
        let found = self.rest().split_whitespace().next().unwrap_or("the end of the statement");
        format!("COPY expects {what}, found {found:.40}; HELP COPY shows the syntax")
    }
}

fn is_word(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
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
