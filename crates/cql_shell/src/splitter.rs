//! Splits streamed text into statements.
//!
//! Terminators inside strings (`'..'`, `$$..$$`), quoted names and comments (`--`, `//`, `/* */`) are ignored. The
//! splitter never looks ahead, so chunk boundaries do not affect the result.

use std::collections::VecDeque;

use crate::block::{StatementKind, WORD_MAX};

/// Maximum size of a statement, in bytes.
pub(crate) const STATEMENT_MAX: usize = 1 << 20;

/// A position in the input. Lines and columns start at 1; columns count bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Position {
    pub(crate) line: usize,
    pub(crate) column: usize,
}

/// One statement, from its first to its last token, without the `;` that ended it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Statement {
    pub(crate) text: String,
    /// Position of the first token.
    pub(crate) start: Position,
}

/// The reason why the input cannot be split into statements.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SplitError {
    #[error("{what} that began in line {} is not closed; end it with {end}", .start.line)]
    Open { what: &'static str, end: &'static str, start: Position },
    #[error("the statement that began in line {} is longer than {STATEMENT_MAX} bytes", .start.line)]
    TooLong { start: Position },
}

/// The lexical state after the last character.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    Blank,
    Word,
    /// After a `-`, `/` or `$`, which may start a comment or string depending on the next character.
    Prefix(char),
    LineComment,
    /// After a `#`, which is no part of CQL. The rest of its line is one token, so that the error costs no other statement.
    Hash,
    BlockComment {
        star: bool,
    },
    Quoted(char),
    Dollar {
        half: bool,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LineEnd {
    Lf,
    CrLf,
    Cr,
}

/// An incremental splitter: `push` text, then `pop` the completed statements.
#[derive(Debug)]
pub(crate) struct Splitter {
    /// Text of the current statement, or of a possible comment before it.
    pending: String,
    mode: Mode,
    kind: StatementKind,
    word: String,
    begun: Option<Position>,
    /// Where the last token of the statement ends in `pending`.
    token_end: usize,
    next: Position,
    /// Offset in `pending` and input position at which the open prefix, string or comment starts.
    mark: (usize, Position),
    too_long: bool,
    /// Whether the last character was a CR outside quotes.
    after_cr: bool,
    /// The last one outside quotes.
    line_end: LineEnd,
    done: VecDeque<Statement>,
}

impl Default for Splitter {
    fn default() -> Self {
        let next = Position { line: 1, column: 1 };
        Self {
            pending: String::new(),
            mode: Mode::Blank,
            kind: StatementKind::Fresh,
            word: String::new(),
            begun: None,
            token_end: 0,
            next,
            mark: (0, next),
            too_long: false,
            after_cr: false,
            line_end: LineEnd::Lf,
            done: VecDeque::new(),
        }
    }
}

impl Splitter {
    /// For a file or a pipe, in whose first string a CRLF is more likely the end of a line than data.
    pub(crate) fn for_saved_text() -> Self {
        Self { line_end: LineEnd::CrLf, ..Self::default() }
    }

    /// Appends text. After [`SplitError::TooLong`], all further text is rejected.
    pub(crate) fn push(&mut self, text: &str) -> Result<(), SplitError> {
        for c in text.chars() {
            if self.too_long {
                break;
            }
            if let Some(c) = self.normalize(c) {
                self.step(c);
            }
        }
        match self.too_long {
            true => Err(SplitError::TooLong { start: self.begun.unwrap_or(self.mark.1) }),
            false => Ok(()),
        }
    }

    /// Removes and returns the next complete statement.
    pub(crate) fn pop(&mut self) -> Option<Statement> {
        self.done.pop_front()
    }

    /// Whether a statement or block comment is unfinished.
    pub(crate) fn is_inside(&self) -> bool {
        self.begun.is_some() || !matches!(self.mode, Mode::Blank | Mode::LineComment)
    }

    /// Ends the input; the last statement needs no `;`.
    ///
    /// Fails with [`SplitError::Open`] if a string, comment, transaction or batch is not closed.
    pub(crate) fn finish(&mut self) -> Result<(), SplitError> {
        self.finish_token();
        let open = |what, end| Err(SplitError::Open { what, end, start: self.mark.1 });
        match self.mode {
            Mode::Quoted('"') => return open("the quoted name", "\""),
            Mode::Quoted(_) => return open("the string", "'"),
            Mode::Dollar { .. } => return open("the string", "$$"),
            Mode::BlockComment { .. } => return open("the comment", "*/"),
            Mode::Blank | Mode::Word | Mode::Prefix(_) | Mode::LineComment | Mode::Hash => {}
        }
        if let (StatementKind::Block(_), Some(start)) = (self.kind, self.begun) {
            let (what, end) = ("the transaction or batch", "COMMIT TRANSACTION or APPLY BATCH");
            return Err(SplitError::Open { what, end, start });
        }
        self.emit();
        Ok(())
    }

    /// Outside quotes, converts CR and CRLF to LF, and blanks the byte-order marks that concatenated files contain.
    /// Inside quotes, converts only the script's own kind of line end, so that a value does not depend on the editor.
    fn normalize(&mut self, c: char) -> Option<char> {
        if matches!(self.mode, Mode::Quoted(_) | Mode::Dollar { .. }) {
            if self.line_end == LineEnd::CrLf && c == '\n' && self.pending.ends_with('\r') {
                self.pending.pop();
            }
            return Some(if self.line_end == LineEnd::Cr && c == '\r' { '\n' } else { c });
        }
        let after_cr = std::mem::replace(&mut self.after_cr, c == '\r');
        self.line_end = match c {
            '\n' if after_cr => LineEnd::CrLf,
            '\n' => LineEnd::Lf,
            '\r' => LineEnd::Cr,
            _ => self.line_end,
        };
        match c {
            '\n' if after_cr => None,
            '\r' => Some('\n'),
            '\u{feff}' => Some(' '),
            c => Some(c),
        }
    }

    fn step(&mut self, c: char) {
        if self.begun.is_none() && matches!(self.mode, Mode::Blank | Mode::LineComment | Mode::BlockComment { .. }) {
            self.pending.clear();
        }
        let position = self.next;
        match c {
            '\n' => self.next = Position { line: position.line + 1, column: 1 },
            _ => self.next.column += c.len_utf8(),
        }
        self.scan(c, position);
        if self.pending.len() > STATEMENT_MAX {
            self.too_long = true;
        }
    }

    fn scan(&mut self, c: char, position: Position) {
        match (self.mode, c) {
            (Mode::Hash, '\n') if self.begun == Some(self.mark.1) => self.emit(),
            (Mode::LineComment | Mode::Hash, '\n') => self.blank_or_token(c, position),
            (Mode::Hash, _) => self.pending.push(c),
            (Mode::LineComment, _) => self.pending.push(c),
            (Mode::BlockComment { star: true }, '/') => self.enter(c, Mode::Blank),
            (Mode::BlockComment { .. }, _) => self.enter(c, Mode::BlockComment { star: c == '*' }),
            (Mode::Quoted(quote), _) if c == quote => self.close(c),
            (Mode::Dollar { half: true }, '$') => self.close(c),
            (Mode::Dollar { .. }, _) => self.enter(c, Mode::Dollar { half: c == '$' }),
            (Mode::Quoted(_), _) => self.pending.push(c),
            (Mode::Prefix('-'), '-') | (Mode::Prefix('/'), '/') => self.enter(c, Mode::LineComment),
            (Mode::Prefix('/'), '*') => self.enter(c, Mode::BlockComment { star: false }),
            (Mode::Prefix('$'), '$') => {
                let (at, start) = self.mark;
                self.token(at, start);
                self.mark.0 = 0;
                self.enter(c, Mode::Dollar { half: false });
            }
            (Mode::Word, _) if is_word(c) => self.letter(c),
            (Mode::Blank | Mode::Prefix(_) | Mode::Word, _) => {
                self.finish_token();
                self.blank_or_token(c, position);
            }
        }
    }

    /// Handles a character between tokens: whitespace, a terminator or the start of a token.
    fn blank_or_token(&mut self, c: char, position: Position) {
        let at = self.pending.len();
        match c {
            '\n' if self.kind.ends_at_newline() => self.emit(),
            ';' if self.kind.ends_at_semicolon() => self.emit(),
            c if c.is_whitespace() => self.enter(c, Mode::Blank),
            '-' | '/' | '$' => {
                self.mark = (at, position);
                self.enter(c, Mode::Prefix(c));
            }
            '\'' | '"' => {
                self.token(at, position);
                self.mark = (0, position);
                self.enter(c, Mode::Quoted(c));
            }
            '#' if !self.kind.ends_at_newline() => {
                self.token(at, position);
                self.mark = (0, position);
                self.close(c);
                self.mode = Mode::Hash;
            }
            c if is_word(c) => {
                self.token(at, position);
                self.letter(c);
            }
            c => {
                self.token(at, position);
                self.close(c);
            }
        }
    }

    fn enter(&mut self, c: char, mode: Mode) {
        self.pending.push(c);
        self.mode = mode;
    }

    fn letter(&mut self, c: char) {
        self.enter(c, Mode::Word);
        if self.word.len() < WORD_MAX {
            self.word.push(c.to_ascii_uppercase());
        }
    }

    /// Appends the last character of a string, quoted name or punctuation token.
    fn close(&mut self, c: char) {
        self.enter(c, Mode::Blank);
        self.kind = self.kind.after_symbol(c);
        self.token_end = self.pending.len();
    }

    /// Starts a token at offset `at` of `pending`, and a new statement if none is open.
    fn token(&mut self, at: usize, position: Position) {
        if self.kind == StatementKind::Closed {
            let rest = self.pending.split_off(at);
            self.emit();
            self.pending = rest;
        }
        self.begun.get_or_insert(position);
    }

    /// Completes the current word, or treats a pending `-`, `/` or `$` as punctuation.
    fn finish_token(&mut self) {
        match self.mode {
            Mode::Word => {
                self.kind = self.kind.after_word(&self.word);
                self.word.clear();
            }
            Mode::Prefix(symbol) => {
                let (at, position) = self.mark;
                self.token(at, position);
                self.kind = self.kind.after_symbol(symbol);
            }
            _ => return,
        }
        self.token_end = self.pending.len();
        self.mode = Mode::Blank;
    }

    /// Queues the current statement, if any, and resets for the next.
    fn emit(&mut self) {
        if let Some(start) = self.begun.take() {
            self.pending.truncate(self.token_end);
            self.done.push_back(Statement { text: std::mem::take(&mut self.pending), start });
        }
        self.pending.clear();
        (self.token_end, self.kind, self.mode) = (0, StatementKind::Fresh, Mode::Blank);
    }
}

/// Whether `text` followed by a newline contains only complete statements.
pub(crate) fn is_complete(text: &str) -> bool {
    let mut splitter = Splitter::default();
    // Oversized input counts as complete, so that the prompt reports the error.
    splitter.push(text).and_then(|()| splitter.push("\n")).is_err() || !splitter.is_inside()
}

/// Whether the statement `text` is a transaction or batch that contains its statements.
pub(crate) fn is_block(text: &str) -> bool {
    let mut splitter = Splitter::default();
    let is_read = splitter.push(text).is_ok();
    splitter.finish_token();
    is_read && matches!(splitter.kind, StatementKind::Block(_) | StatementKind::Closed)
}

fn is_word(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn split(pieces: &[&str]) -> (Vec<Statement>, Option<SplitError>) {
        let mut splitter = Splitter::default();
        let mut outcome = pieces.iter().try_for_each(|piece| splitter.push(piece));
        outcome = outcome.and_then(|()| splitter.finish());
        (std::iter::from_fn(|| splitter.pop()).collect(), outcome.err())
    }

    fn texts(text: &str) -> Vec<String> {
        let (statements, error) = split(&[text]);
        assert_eq!(error, None, "{text}");
        statements.into_iter().map(|statement| statement.text).collect()
    }

    #[test]
    fn semicolons_end_statements_and_empty_ones_are_skipped() {
        assert_eq!(texts("SELECT 1;; ;SELECT 2 ;\n SELECT 3"), ["SELECT 1", "SELECT 2", "SELECT 3"]);
        assert!(texts(" ; -- nothing\n /* ; */ // ;\n").is_empty());
    }

    #[test]
    fn strings_names_and_comments_hide_semicolons() {
        assert_eq!(texts("a 'x;''y;' b;"), ["a 'x;''y;' b"]);
        assert_eq!(texts("a \"x;\"\"y;\" b;"), ["a \"x;\"\"y;\" b"]);
        assert_eq!(texts("a $$x;'$ ;$$ b;"), ["a $$x;'$ ;$$ b"]);
        assert_eq!(texts("a -- ;'\nb // ;\n/* ; ' */c;"), ["a -- ;'\nb // ;\n/* ; ' */c"]);
        assert_eq!(texts("a - b / c $ d;"), ["a - b / c $ d"]);
        assert_eq!(texts("a /**/;b/***/;"), ["a", "b"]);
    }

    #[test]
    fn a_line_with_a_hash_costs_no_other_statement() {
        assert_eq!(texts("# don't; do\na '#'; # it's\nb\n# c';\nd;\n#"), ["#", "a '#'", "#", "b\n# c';\nd", "#"]);
    }

    #[test]
    fn transaction_ends_with_its_closing_words() {
        let text = "BEGIN TRANSACTION\n SELECT a FROM t WHERE k = ';';\n COMMIT TRANSACTION";
        assert_eq!(texts(&format!("{text};SELECT 1;")), [text, "SELECT 1"]);
        assert_eq!(texts(&format!("{text}\nSELECT 1;")), [text, "SELECT 1"]);
        assert_eq!(texts(&format!("{text} -- done\nSELECT 1;")), [text, "SELECT 1"]);
        assert_eq!(texts(&format!("{text} -5;")), [text, "-5"]);
        assert_eq!(texts(&format!("{text} $$a$$;")), [text, "$$a$$"]);
        assert_eq!(
            texts("begin /* x */ transaction a; apply\n transaction;"),
            ["begin /* x */ transaction a; apply\n transaction"]
        );
    }

    #[test]
    fn closing_words_in_strings_and_comments_close_nothing() {
        let text = "BEGIN TRANSACTION a 'COMMIT TRANSACTION'; -- COMMIT TRANSACTION\n b; COMMIT TRANSACTION";
        assert_eq!(texts(text), [text]);
        let text = "BEGIN TRANSACTION SELECT commit, transaction FROM t; COMMIT TRANSACTION";
        assert_eq!(texts(text), [text]);
        let text = "BEGIN TRANSACTION a; COMMIT TRANSACTIONS; COMMIT TRANSACTION";
        assert_eq!(texts(text), [text]);
    }

    #[test]
    fn the_statements_of_an_interactive_transaction_are_separate() {
        let block = "BEGIN TRANSACTION a; COMMIT TRANSACTION";
        let statements =
            ["START TRANSACTION", "a", block, "COMMIT", "start transaction", "ROLLBACK", "COMMIT TRANSACTION"];
        assert_eq!(texts(&statements.join(";\n")), statements);
        assert!(is_complete("START TRANSACTION;"));
    }

    #[test]
    fn batch_ends_with_apply_batch() {
        let text = "BEGIN UNLOGGED BATCH INSERT a; INSERT b; APPLY BATCH";
        assert_eq!(texts(&format!("{text};\nSELECT 1")), [text, "SELECT 1"]);
    }

    #[test]
    fn commands_end_with_the_line() {
        assert_eq!(
            texts("HELP\nuse bank -- mine\nSOURCE 'a;\nb'\nexit; DESC TABLES"),
            ["HELP", "use bank", "SOURCE 'a;\nb'", "exit", "DESC TABLES"]
        );
    }

    #[test]
    fn cr_and_crlf_end_lines_but_are_kept_in_the_strings_of_a_script_with_lf() {
        let script = "-- title\nUSE k\n\nDELETE FROM t // note\nWHERE k = 'a\n\nb' AND c = $$\n$$;\n";
        for ending in ["\r", "\r\n"] {
            let text = script.replace('\n', ending);
            assert_eq!(split(&text.split_inclusive('\r').collect::<Vec<_>>()), split(&[script]));
        }
        assert_eq!(texts("\u{feff}a '\r\n\u{feff}' $$\r$$;"), ["a '\r\n\u{feff}' $$\r$$"]);
    }

    #[test]
    fn the_first_string_of_a_file_may_have_its_first_line_end() {
        let mut splitter = Splitter::for_saved_text();
        splitter.push("a '\r\n';\nb '\r\n';").expect("short");
        assert_eq!([(); 2].map(|()| splitter.pop().expect("a statement").text), ["a '\n'", "b '\r\n'"]);
    }

    #[test]
    fn the_endings_of_sql_end_a_block_but_such_a_name_does_not() {
        for text in ["a; COMMIT", "IF a THEN b; END IF commit", "a; ROLLBACK", "a; END", "APPLY"] {
            let block = format!("BEGIN TRANSACTION {text}");
            assert_eq!(texts(&format!("{block}; SELECT 1;")), [block.as_str(), "SELECT 1"]);
        }
        let text = "BEGIN TRANSACTION SELECT a.commit; SELECT a.b AS rollback; IF a THEN b; END IF; COMMIT TRANSACTION";
        assert_eq!(texts(text), [text]);
    }

    #[test]
    fn positions_count_lines_and_bytes() {
        let (statements, _) = split(&["-- é\n  SELECT 'é'; - 1;"]);
        assert_eq!(statements[0].start, Position { line: 2, column: 3 });
        assert_eq!(statements[1].start, Position { line: 2, column: 16 });
    }

    #[test]
    fn error_names_the_unclosed_construct() {
        let what = |text| match split(&[text]).1 {
            Some(SplitError::Open { what, start, .. }) => (what, start.line),
            other => panic!("{text}: {other:?}"),
        };
        assert_eq!(what("a\n'b"), ("the string", 2));
        assert_eq!(what("a $$ b $"), ("the string", 1));
        assert_eq!(what("\n\n\"b"), ("the quoted name", 3));
        assert_eq!(what("a; /* b *"), ("the comment", 1));
        assert_eq!(what("\nBEGIN TRANSACTION a;\n COMMIT"), ("the transaction or batch", 2));
    }

    #[test]
    fn size_limit_applies_to_statements_but_not_leading_comments() {
        let long = "x".repeat(STATEMENT_MAX + 1);
        assert!(matches!(split(&["a '", &long]).1, Some(SplitError::TooLong { .. })));
        assert_eq!(split(&["-- ", &long, "\n/* ", &long, "*/ a;"]).0.len(), 1);
    }

    #[test]
    fn input_is_complete_only_between_statements() {
        for text in ["", "SELECT 1;", "HELP", "BEGIN TRANSACTION a; COMMIT TRANSACTION", "-- x", "a; -- b"] {
            assert!(is_complete(text), "{text}");
        }
        for text in ["SELECT 1", "a '", "/*", "BEGIN TRANSACTION a; COMMIT", "a; b", "BEGIN BATCH;", "- "] {
            assert!(!is_complete(text), "{text}");
        }
    }

    /// Generates scripts from the tokens that affect splitting.
    fn script() -> impl Strategy<Value = String> {
        let word = prop::sample::select(vec![
            "BEGIN",
            "TRANSACTION",
            "COMMIT",
            "APPLY",
            "BATCH",
            "HELP",
            "x",
            " ",
            "\n",
            ";",
            "'",
            "\"",
            "$",
            "$$",
            "-",
            "--",
            "/",
            "//",
            "/*",
            "*/",
            "*",
            "é",
            "5",
        ]);
        proptest::collection::vec(word, 0..40).prop_map(|words| words.concat())
    }

    proptest! {
        #[test]
        fn chunk_boundaries_do_not_change_the_statements(text in script(), cuts: Vec<prop::sample::Index>) {
            let mut cuts: Vec<usize> = cuts.iter().map(|cut| cut.index(text.len() + 1)).collect();
            cuts.retain(|cut| text.is_char_boundary(*cut));
            cuts.extend([0, text.len()]);
            cuts.sort_unstable();
            let pieces: Vec<&str> = cuts.windows(2).map(|pair| &text[pair[0]..pair[1]]).collect();
            prop_assert_eq!(split(&pieces), split(&[&text]));
        }

        #[test]
        fn positions_point_at_their_statements(text in script()) {
            let lines: Vec<&str> = text.split('\n').collect();
            for statement in split(&[&text]).0 {
                let Position { line, column } = statement.start;
                let first = statement.text.split('\n').next().unwrap_or_default();
                prop_assert!(lines[line - 1][column - 1..].starts_with(first), "{:?}", statement);
                prop_assert!(!statement.text.trim().is_empty());
                prop_assert_eq!(statement.text.trim(), &statement.text);
            }
        }

        #[test]
        fn splitting_is_idempotent(text in script()) {
            for statement in split(&[&text]).0 {
                let again = split(&[&statement.text]);
                prop_assert_eq!(again.0.iter().map(|one| &one.text).collect::<Vec<_>>(), [&statement.text]);
            }
        }
    }
}
