//! Removes the values from the text of a statement, so that statistics can group its executions and show it.

use crate::lexer::{Kind, Lexer, Symbol};
use cql_value::Duration;
use cql_value::keyword::is_keyword;
use std::collections::BTreeMap;

/// A statement without its values and comments.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Normalized {
    /// The statement as it was spelt, with single spaces.
    pub text: String,
    /// The same without regard to case and spacing. It is not meant to be read.
    pub key: String,
}

/// Replaces each literal and marker of a valid statement by `?`, also that of a collection, and each list after IN by
/// `(...)`. A batch keeps one of each distinct statement, in sorted order. The time is linear in the text.
pub fn normalize(text: &str) -> Normalized {
    let mut lexer = Lexer::new(text);
    let mut writer = Writer::default();
    let mut end = 0;
    // After an error, it is unknown what is a value. The rest is therefore left out.
    while let Ok(token) = lexer.next_token()
        && token.kind != Kind::End
    {
        writer.take(token.kind, lexer.slice(token), token.start > end);
        end = token.end;
    }
    writer.finish()
}

/// An open bracket.
struct Group {
    opener: Symbol,
    /// What replaces the group if it has only values.
    replacement: Option<&'static str>,
    /// The lengths of the text and the key before the bracket.
    start: (usize, usize),
    /// The columns, functions and keywords in it.
    name_count: usize,
}

/// What the meaning of a token depends on.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum Previous<'t> {
    #[default]
    Nothing,
    Word(&'t str),
    QuotedName,
    Value,
    /// The colon of a named marker.
    MarkerColon,
    Symbol(Symbol),
}

impl Previous<'_> {
    fn is_word(self, wanted: &str) -> bool {
        matches!(self, Self::Word(word) if word.eq_ignore_ascii_case(wanted))
    }

    /// Whether a minus sign after it subtracts, and a square bracket selects an element.
    fn ends_operand(self, is_spaced: bool) -> bool {
        match self {
            // Most keywords can also name a column.
            Self::Word(word) => !is_spaced || !is_keyword(word),
            Self::QuotedName | Self::Value | Self::Symbol(Symbol::Close | Symbol::CloseSquare) => true,
            Self::Nothing | Self::MarkerColon | Self::Symbol(_) => false,
        }
    }
}

#[derive(Default)]
struct Writer<'t> {
    out: Normalized,
    previous: Previous<'t>,
    groups: Vec<Group>,
    /// Whether a semicolon is held back, because the last one is left out.
    has_semicolon: bool,
    /// Set after `BEGIN BATCH`. `out` then has the current statement only.
    batch: Option<Batch>,
}

#[derive(Default)]
struct Batch {
    /// What precedes the first statement.
    opening: Option<Normalized>,
    /// The texts of the statements by their keys.
    members: BTreeMap<String, String>,
}

impl<'t> Writer<'t> {
    fn take(&mut self, kind: Kind, slice: &'t str, is_spaced: bool) {
        if kind == Kind::Symbol(Symbol::Semicolon) {
            self.has_semicolon = self.batch.is_none();
            self.previous = Previous::Nothing;
            return;
        }
        if std::mem::take(&mut self.has_semicolon) {
            self.put(";", false);
        }
        self.previous = match kind {
            Kind::Word | Kind::QuotedName if self.previous == Previous::MarkerColon => Previous::Value,
            Kind::Word if self.is_constant(slice) => self.value(is_spaced),
            Kind::Word => self.word(slice, is_spaced),
            Kind::QuotedName => {
                self.name(slice, is_spaced);
                Previous::QuotedName
            }
            Kind::Symbol(symbol) => self.symbol(symbol, is_spaced),
            _ => {
                // The lexer takes the minus of `a -1` for a sign.
                let subtracts = slice.starts_with('-') && self.previous.ends_operand(is_spaced);
                if subtracts {
                    self.put("-", is_spaced);
                }
                self.value(is_spaced)
            }
        };
    }

    fn is_constant(&self, word: &str) -> bool {
        let is = |known: &str| word.eq_ignore_ascii_case(known);
        if is("null") {
            return !self.previous.is_word("is") && !self.previous.is_word("not");
        }
        // A column with a name such as `p2d` is taken for a duration too.
        let is_duration = word.starts_with(['P', 'p'])
            && word.contains(|letter: char| letter.is_ascii_digit())
            && Duration::parse(word).is_some();
        is_duration || ["true", "false", "nan", "infinity"].into_iter().any(is)
    }

    fn value(&mut self, is_spaced: bool) -> Previous<'t> {
        self.put("?", is_spaced);
        Previous::Value
    }

    fn word(&mut self, word: &'t str, is_spaced: bool) -> Previous<'t> {
        let is = |known: &str| word.eq_ignore_ascii_case(known);
        match &mut self.batch {
            None if is("batch") && self.out.key.starts_with("begin ") => self.batch = Some(Batch::default()),
            Some(batch) if ["insert", "update", "delete", "apply"].into_iter().any(is) => {
                let ended = std::mem::take(&mut self.out);
                if batch.opening.is_none() {
                    batch.opening = Some(ended);
                } else {
                    batch.members.entry(ended.key).or_insert(ended.text);
                }
            }
            _ => {}
        }
        let start = self.out.key.len();
        self.name(word, is_spaced);
        self.out.key[start..].make_ascii_lowercase();
        Previous::Word(word)
    }

    fn name(&mut self, name: &str, is_spaced: bool) {
        self.put(name, is_spaced);
        if let Some(group) = self.groups.last_mut() {
            group.name_count += 1;
        }
    }

    fn symbol(&mut self, symbol: Symbol, is_spaced: bool) -> Previous<'t> {
        match symbol {
            Symbol::Question => return self.value(is_spaced),
            Symbol::Colon if !self.take_separator() => {
                self.value(is_spaced);
                return Previous::MarkerColon;
            }
            Symbol::Open => self.open(symbol, self.previous.is_word("in").then_some("(...)"), is_spaced),
            Symbol::OpenSquare => self.open(symbol, (!self.previous.ends_operand(is_spaced)).then_some("?"), is_spaced),
            Symbol::OpenCurly => self.open(symbol, Some("?"), is_spaced),
            Symbol::Close | Symbol::CloseSquare | Symbol::CloseCurly => self.close(symbol, is_spaced),
            _ => self.put(symbol.text(), is_spaced),
        }
        Previous::Symbol(symbol)
    }

    /// Whether a colon follows the key of a map or the field of a user type. Such a field does not count as a name.
    fn take_separator(&mut self) -> bool {
        let Some(group) = self.groups.last_mut().filter(|group| group.opener == Symbol::OpenCurly) else {
            return false;
        };
        if matches!(self.previous, Previous::Word(_) | Previous::QuotedName) {
            group.name_count = group.name_count.saturating_sub(1);
        }
        !matches!(self.previous, Previous::Symbol(Symbol::OpenCurly | Symbol::Comma | Symbol::Colon))
    }

    fn open(&mut self, opener: Symbol, replacement: Option<&'static str>, is_spaced: bool) {
        self.space(is_spaced);
        let start = (self.out.text.len(), self.out.key.len());
        self.groups.push(Group { opener, replacement, start, name_count: 0 });
        self.put(opener.text(), false);
    }

    fn close(&mut self, closer: Symbol, is_spaced: bool) {
        self.put(closer.text(), is_spaced);
        let Some(group) = self.groups.pop() else { return };
        if let Some(outer) = self.groups.last_mut() {
            outer.name_count += group.name_count;
        }
        if let Some(replacement) = group.replacement.filter(|_| group.name_count == 0) {
            self.out.text.truncate(group.start.0);
            self.out.key.truncate(group.start.1);
            self.put(replacement, false);
        }
    }

    fn space(&mut self, is_spaced: bool) {
        if is_spaced && !self.out.text.is_empty() {
            self.out.text.push(' ');
        }
    }

    fn put(&mut self, piece: &str, is_spaced: bool) {
        self.space(is_spaced);
        self.out.text.push_str(piece);
        self.out.key.extend([piece, " "]);
    }

    fn finish(self) -> Normalized {
        let Some(Batch { opening: Some(mut whole), members }) = self.batch else { return self.out };
        for (key, text) in &members {
            whole.text.extend([" ", text, ";"]);
            whole.key.extend([key, "; "]);
        }
        whole.text.extend([" ", &self.out.text]);
        whole.key.push_str(&self.out.key);
        whole
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(text: &str) -> Normalized {
        crate::parse(text).unwrap_or_else(|error| panic!("{text}: {error}"));
        normalize(text)
    }

    #[test]
    fn no_literal_and_no_comment_remains() {
        let literals = [
            "'it''s'",
            "$$a'b$$",
            "-7",
            "1.5e3",
            "0xCAFE",
            "123e4567-e89b-12d3-a456-426614174000",
            "1h30m",
            "P2D",
            "P0000-00-00T01:30:00",
            "TRUE",
            "false",
            "null",
            "NaN",
            "Infinity",
            "?",
            ":name",
            ":\"Name\"",
            "[]",
            "[1, 2]",
            "{'a': [1], :k: :v}",
            "[{street: 'x', \"Zip\": (1, 2)}, {street: null}]",
        ];
        for literal in literals {
            let text = format!("/* secret */ UPDATE t\n  SET v = {literal} -- secret\nWHERE p = 1;");
            assert_eq!(of(&text).text, "UPDATE t SET v = ? WHERE p = ?", "{literal}");
        }
    }

    #[test]
    fn names_and_structure_remain() {
        for (text, expected) in [
            (
                "SELECT m['k'], count(*) AS \"A 'b'\" FROM k.t LIMIT 5",
                "SELECT m[?], count(*) AS \"A 'b'\" FROM k.t LIMIT ?",
            ),
            (
                "UPDATE t USING TTL 5 SET v = v-1, l = [now()] WHERE p = 1",
                "UPDATE t USING TTL ? SET v = v-?, l = [now()] WHERE p = ?",
            ),
            ("INSERT INTO t (p, v) VALUES (1, {'a': now()})", "INSERT INTO t (p, v) VALUES (?, {?: now()})"),
            ("INSERT INTO t JSON '{\"p\": 1}'", "INSERT INTO t JSON ?"),
            ("SELECT * FROM t WHERE (a, b) IN ((1, 2), (3, ?))", "SELECT * FROM t WHERE (a, b) IN (...)"),
            (
                "BEGIN TRANSACTION LET a = (SELECT * FROM t WHERE p = 1); IF a IS NOT NULL THEN \
                 DELETE FROM t WHERE p = 2; END IF COMMIT TRANSACTION;",
                "BEGIN TRANSACTION LET a = (SELECT * FROM t WHERE p = ?); IF a IS NOT NULL THEN \
                 DELETE FROM t WHERE p = ?; END IF COMMIT TRANSACTION",
            ),
        ] {
            assert_eq!(of(text).text, expected);
        }
    }

    #[test]
    fn case_spacing_and_the_length_of_a_list_do_not_change_the_key() {
        let key = of("SELECT v FROM t WHERE p IN (1) AND c = 2").key;
        assert_eq!(of("select V from T where p in(?,:a , 3)and c=-4;").key, key);
        assert_ne!(of("SELECT \"V\" FROM t WHERE p IN (1) AND c = 2").key, key);
        assert_ne!(of("SELECT v FROM t WHERE p IN (1) AND c > 2").key, key);
    }

    #[test]
    fn a_batch_has_each_distinct_statement_once() {
        let insert = "INSERT INTO t (p) VALUES (1)";
        let delete = "DELETE FROM t WHERE p = 'x'";
        let short = of(&format!("BEGIN UNLOGGED BATCH USING TIMESTAMP 5 {insert} {delete} APPLY BATCH"));
        let members = format!("\n{delete}\n;\n{insert}\n;").repeat(100);
        assert_eq!(of(&format!("BEGIN UNLOGGED BATCH USING TIMESTAMP 6{members}\nAPPLY BATCH;")), short);
        let members = "DELETE FROM t WHERE p = ?; INSERT INTO t (p) VALUES (?);";
        assert_eq!(short.text, format!("BEGIN UNLOGGED BATCH USING TIMESTAMP ? {members} APPLY BATCH"));
    }

    #[test]
    fn nothing_remains_of_a_text_after_its_first_bad_token() {
        assert_eq!(normalize("UPDATE t SET v = 'not closed, secret").text, "UPDATE t SET v =");
    }
}
