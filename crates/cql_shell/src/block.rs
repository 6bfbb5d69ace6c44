//! Decides from its keywords whether a statement ends at a `;`, at the end of the line, or at the end of a block.

/// The kind of the current statement, which determines its terminator.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum StatementKind {
    /// No token has been read.
    #[default]
    Fresh,
    /// A shell command, which ends at a newline or a `;`.
    Line,
    /// After `EXPLAIN` and an optional `ANALYZE`.
    Explain,
    /// After `BEGIN` and an optional batch type. The next word decides whether a block starts.
    Begin,
    /// After `BEGIN TRANSACTION`, which opens an interactive transaction if a `;` follows, and otherwise a block.
    Opening,
    /// Inside a transaction or batch.
    Block(Last),
    /// The block is closed; a `;` may follow.
    Closed,
    /// Anything else: ends at a `;`.
    Plain,
}

/// The last token in a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Last {
    /// One that a statement of the block may follow: a `;`, the block's opening, or the `IF` of `END IF`.
    Boundary,
    /// `COMMIT`, `APPLY`, `ROLLBACK` or `END` where a statement may begin. With a `;`, it is meant to end the block.
    Ending,
    /// `COMMIT` or `APPLY` elsewhere, where it may be a name.
    Closing,
    Other,
}

/// First words of the shell's own commands, which need no `;`.
const LINE_WORDS: [&str; 11] =
    ["CONSISTENCY", "DESC", "DESCRIBE", "EXIT", "EXPAND", "HELP", "LOGIN", "QUIT", "SOURCE", "TRACING", "USE"];

/// Words are truncated to this length, which exceeds that of every keyword matched here.
pub(crate) const WORD_MAX: usize = 12;

impl StatementKind {
    /// Returns the state after an upper-case word.
    ///
    /// Both `COMMIT TRANSACTION` and `APPLY BATCH` close either kind of block. A user who types the wrong one gets the
    /// server's syntax error instead of a prompt that keeps waiting. So does one who types `COMMIT;` or `ROLLBACK;`.
    pub(crate) fn after_word(self, word: &str) -> Self {
        match (self, word) {
            (Self::Fresh, "EXPLAIN") | (Self::Explain, "ANALYZE" | "ANALYSE") => Self::Explain,
            (Self::Fresh | Self::Explain, "BEGIN") => Self::Begin,
            (Self::Fresh, word) if LINE_WORDS.contains(&word) => Self::Line,
            (Self::Fresh | Self::Explain, _) => Self::Plain,
            (Self::Begin, "TRANSACTION") => Self::Opening,
            // SQL's modes of a transaction.
            (Self::Opening, "ISOLATION" | "READ") => Self::Plain,
            (Self::Opening, word) => Self::Block(Last::Boundary).after_word(word),
            (Self::Begin, "BATCH") => Self::Block(Last::Boundary),
            (Self::Begin, "UNLOGGED" | "LOGGED" | "COUNTER") => Self::Begin,
            (Self::Begin, _) => Self::Plain,
            (Self::Block(Last::Boundary), "COMMIT" | "APPLY" | "ROLLBACK" | "END") => Self::Block(Last::Ending),
            (Self::Block(_), "COMMIT" | "APPLY") => Self::Block(Last::Closing),
            (Self::Block(Last::Ending | Last::Closing), "TRANSACTION" | "BATCH") => Self::Closed,
            (Self::Block(Last::Ending), "IF") => Self::Block(Last::Boundary),
            (Self::Block(_), _) => Self::Block(Last::Other),
            (other, _) => other,
        }
    }

    /// Returns the state after a string, a quoted name or punctuation, whose last character is `symbol`.
    pub(crate) fn after_symbol(self, symbol: char) -> Self {
        match self {
            // A command of psql, which gets the server's advice without a `;`.
            Self::Fresh if symbol == '\\' => Self::Line,
            Self::Fresh | Self::Explain | Self::Begin => Self::Plain,
            Self::Opening | Self::Block(_) => Self::Block(if symbol == ';' { Last::Boundary } else { Last::Other }),
            other => other,
        }
    }

    pub(crate) fn ends_at_semicolon(self) -> bool {
        !matches!(self, Self::Block(last) if last != Last::Ending)
    }

    pub(crate) fn ends_at_newline(self) -> bool {
        matches!(self, Self::Line | Self::Closed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kind(words: &str) -> StatementKind {
        words.split(' ').fold(StatementKind::Fresh, |kind, word| match word {
            "," => kind.after_symbol(','),
            word => kind.after_word(word),
        })
    }

    #[test]
    fn block_closes_only_with_adjacent_words() {
        assert_eq!(kind("BEGIN TRANSACTION X COMMIT TRANSACTION"), StatementKind::Closed);
        assert_eq!(kind("EXPLAIN ANALYZE BEGIN TRANSACTION X COMMIT TRANSACTION"), StatementKind::Closed);
        assert_eq!(kind("BEGIN UNLOGGED BATCH X APPLY BATCH"), StatementKind::Closed);
        assert_eq!(kind("BEGIN TRANSACTION X COMMIT , TRANSACTION"), StatementKind::Block(Last::Other));
        assert_eq!(kind("BEGIN TRANSACTION COMMIT X TRANSACTION"), StatementKind::Block(Last::Other));
    }

    #[test]
    fn block_keywords_are_ignored_outside_a_block() {
        assert_eq!(kind("SELECT COMMIT TRANSACTION"), StatementKind::Plain);
        assert_eq!(kind("BEGIN X TRANSACTION"), StatementKind::Plain);
        assert_eq!(kind(", BEGIN TRANSACTION"), StatementKind::Plain);
    }

    #[test]
    fn only_the_first_word_makes_a_command() {
        assert_eq!(kind("HELP ME"), StatementKind::Line);
        assert_eq!(StatementKind::Fresh.after_symbol('\\').after_word("DT"), StatementKind::Line);
        assert_eq!(kind("SELECT HELP"), StatementKind::Plain);
    }

    #[test]
    fn keywords_are_shorter_than_word_max() {
        let block = ["BEGIN", "TRANSACTION", "BATCH", "UNLOGGED", "LOGGED", "COUNTER", "COMMIT", "APPLY", "ROLLBACK"];
        assert!(LINE_WORDS.iter().chain(&block).all(|word| word.len() < WORD_MAX));
    }
}
