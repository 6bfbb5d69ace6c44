//! The CQL lexer. It produces one token at a time, as a kind and a span of the input.

use cql_value::error::{At, Error};

/// The kind of a token.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    /// A keyword or identifier: a letter followed by letters, digits and `_`.
    Word,
    /// `"…"`
    QuotedName,
    /// `'…'`
    Text,
    /// `$$…$$`
    DollarText,
    /// Digits with an optional minus sign.
    Integer,
    /// A number with a decimal point or an exponent.
    Float,
    /// `0x…`
    Blob,
    /// 8-4-4-4-12 hexadecimal digits.
    Uuid,
    /// Numbers with units, such as `1h30m`, or `P0000-00-00T01:30:00`.
    Duration,
    /// An operator or punctuation.
    Symbol(Symbol),
    /// The end of the text.
    End,
}

macro_rules! symbols {
    ($($name:ident $text:literal)*) => {
        /// Operators and punctuation.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub(crate) enum Symbol { $($name),* }

        impl Symbol {
            /// Longer symbols come first, so that the first match is the longest.
            const ALL: &'static [Self] = &[$(Self::$name),*];

            pub(crate) fn text(self) -> &'static str {
                match self { $(Self::$name => $text),* }
            }
        }
    };
}

symbols! {
    Le "<=" Ge ">=" Ne "!=" AddAssign "+=" SubtractAssign "-=" Range ".."
    Open "(" Close ")" OpenSquare "[" CloseSquare "]" OpenCurly "{" CloseCurly "}"
    Comma "," Semicolon ";" Dot "." Colon ":" Question "?" Eq "=" Lt "<" Gt ">"
    Plus "+" Minus "-" Star "*" Slash "/" Percent "%"
}

/// A token with its byte range and position.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Token {
    pub(crate) kind: Kind,
    pub(crate) start: usize,
    pub(crate) end: usize,
    pub(crate) at: At,
}

/// A cursor over the statement text.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Lexer<'a> {
    text: &'a str,
    position: usize,
    line: u32,
    line_start: usize,
}

impl<'a> Lexer<'a> {
    pub(crate) fn new(text: &'a str) -> Self {
        let position = if text.starts_with(BYTE_ORDER_MARK) { BYTE_ORDER_MARK.len_utf8() } else { 0 };
        Self { text, position, line: 1, line_start: position }
    }

    /// The characters of `token`.
    pub(crate) fn slice(&self, token: Token) -> &'a str {
        &self.text[token.start..token.end]
    }

    /// The text after the last token and the white space and comments that follow it.
    pub(crate) fn unread(mut self) -> &'a str {
        // A comment that is not closed stays.
        let _ = self.skip_whitespace();
        &self.text[self.position..]
    }

    /// Reads the next token. At the end of the text every call returns [`Kind::End`].
    pub(crate) fn next_token(&mut self) -> Result<Token, Error> {
        #[cfg(test)]
        let before = self.position;
        self.skip_whitespace()?;
        let (start, at) = (self.position, self.here());
        let kind = match self.byte(0) {
            None => Kind::End,
            Some(b'"') => self.quoted(b'"', Kind::QuotedName)?,
            Some(b'\'') => self.quoted(b'\'', Kind::Text)?,
            Some(b'$') => self.dollar_text()?,
            Some(first) if first.is_ascii_hexdigit() && self.is_uuid() => {
                self.position += UUID_LENGTH;
                Kind::Uuid
            }
            Some(b'P' | b'p') if self.is_iso_duration() => {
                self.position += 1 + ISO_DURATION.len();
                Kind::Duration
            }
            Some(first) if first.is_ascii_alphabetic() => {
                self.skip_while(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
                Kind::Word
            }
            Some(b'0') if matches!(self.byte(1), Some(b'x' | b'X')) => self.blob()?,
            Some(first) if first.is_ascii_digit() => self.number()?,
            Some(b'-') if self.byte(1).is_some_and(|byte| byte.is_ascii_digit()) => self.number()?,
            Some(_) => self.symbol()?,
        };
        #[cfg(test)]
        tests::STEPS.with(|steps| steps.set(steps.get() + 1 + self.position - before));
        Ok(Token { kind, start, end: self.position, at })
    }

    fn here(&self) -> At {
        let column = (self.position - self.line_start + 1).try_into().unwrap_or(u32::MAX);
        At { line: self.line, column }
    }

    fn byte(&self, ahead: usize) -> Option<u8> {
        self.text.as_bytes().get(self.position + ahead).copied()
    }

    fn rest(&self) -> &'a [u8] {
        &self.text.as_bytes()[self.position..]
    }

    fn skip_while(&mut self, wanted: impl Fn(u8) -> bool) {
        self.position += self.rest().iter().take_while(|byte| wanted(**byte)).count();
    }

    /// Advances by `count` bytes and updates the line number.
    fn pass(&mut self, count: usize) {
        for (offset, _) in self.rest()[..count].iter().enumerate().filter(|(_, byte)| **byte == b'\n') {
            self.line = self.line.saturating_add(1);
            self.line_start = self.position + offset + 1;
        }
        self.position += count;
    }

    fn skip_whitespace(&mut self) -> Result<(), Error> {
        loop {
            let rest = self.rest();
            match rest {
                [b' ' | b'\t' | b'\r' | b'\n', ..] => {
                    self.pass(rest.iter().take_while(|byte| matches!(byte, b' ' | b'\t' | b'\r' | b'\n')).count());
                }
                [b'-', b'-', ..] | [b'/', b'/', ..] => self.skip_while(|byte| !matches!(byte, b'\n' | b'\r')),
                [b'/', b'*', ..] => {
                    let end = rest[2..].windows(2).position(|pair| pair == b"*/");
                    let Some(end) = end else {
                        return Err(Error::syntax(self.here(), "this comment is not closed; end it with */"));
                    };
                    self.pass(end + 4);
                }
                _ => return Ok(()),
            }
        }
    }

    /// Reads a token delimited by `quote`. A doubled quote is an escaped quote.
    fn quoted(&mut self, quote: u8, kind: Kind) -> Result<Kind, Error> {
        let rest = self.rest();
        let mut length = 1;
        loop {
            let Some(found) = rest[length..].iter().position(|byte| *byte == quote) else {
                let what = if kind == Kind::Text { "string" } else { "quoted name" };
                let quote = char::from(quote);
                return Err(Error::syntax(self.here(), format!("this {what} is not closed; end it with {quote}")));
            };
            length += found + 1;
            if rest.get(length) != Some(&quote) {
                self.pass(length);
                return Ok(kind);
            }
            length += 1;
        }
    }

    fn dollar_text(&mut self) -> Result<Kind, Error> {
        let end = self.rest().strip_prefix(b"$$").map(|rest| rest.windows(2).position(|pair| pair == b"$$"));
        match end {
            Some(Some(end)) => {
                self.pass(end + 4);
                Ok(Kind::DollarText)
            }
            Some(None) => Err(Error::syntax(self.here(), "this string is not closed; end it with $$")),
            None => Err(Error::syntax(self.here(), "unexpected character '$'")),
        }
    }

    fn is_uuid(&self) -> bool {
        let rest = self.rest();
        rest.get(UUID_LENGTH).is_none_or(|byte| !byte.is_ascii_alphanumeric())
            && rest.get(8) == Some(&b'-')
            && rest.len() >= UUID_LENGTH
            && rest[..UUID_LENGTH].iter().enumerate().all(|(at, byte)| match at {
                8 | 13 | 18 | 23 => *byte == b'-',
                _ => byte.is_ascii_hexdigit(),
            })
    }

    fn is_iso_duration(&self) -> bool {
        let fits =
            |(byte, wanted): (&u8, &u8)| byte.eq_ignore_ascii_case(wanted) || *wanted == b'0' && byte.is_ascii_digit();
        self.rest().len() > ISO_DURATION.len() && self.rest()[1..].iter().zip(ISO_DURATION).all(fits)
    }

    /// Skips a unit of a duration, if one is next.
    fn skip_unit(&mut self) -> bool {
        const UNITS: [&str; 11] = ["mo", "ms", "us", "µs", "ns", "y", "w", "d", "h", "m", "s"];
        let is_next =
            |unit: &&str| self.rest().get(..unit.len()).is_some_and(|next| next.eq_ignore_ascii_case(unit.as_bytes()));
        UNITS.into_iter().find(is_next).inspect(|unit| self.position += unit.len()).is_some()
    }

    fn blob(&mut self) -> Result<Kind, Error> {
        self.position += 2;
        self.skip_while(|byte| byte.is_ascii_hexdigit());
        self.no_letter_follows(Kind::Blob)
    }

    fn number(&mut self) -> Result<Kind, Error> {
        self.position += 1;
        self.skip_while(|byte| byte.is_ascii_digit());
        let mut kind = Kind::Integer;
        while self.skip_unit() {
            kind = Kind::Duration;
            if !self.byte(0).is_some_and(|byte| byte.is_ascii_digit()) {
                break;
            }
            self.skip_while(|byte| byte.is_ascii_digit());
        }
        if kind == Kind::Duration {
            return self.no_letter_follows(kind);
        }
        if self.byte(0) == Some(b'.') && self.byte(1) != Some(b'.') {
            kind = Kind::Float;
            self.position += 1;
            self.skip_while(|byte| byte.is_ascii_digit());
        }
        if matches!(self.byte(0), Some(b'e' | b'E')) {
            let sign = usize::from(matches!(self.byte(1), Some(b'+' | b'-')));
            if self.byte(1 + sign).is_some_and(|byte| byte.is_ascii_digit()) {
                kind = Kind::Float;
                self.position += 1 + sign;
                self.skip_while(|byte| byte.is_ascii_digit());
            }
        }
        self.no_letter_follows(kind)
    }

    fn no_letter_follows(&self, kind: Kind) -> Result<Kind, Error> {
        match self.byte(0) {
            Some(byte) if byte.is_ascii_alphanumeric() || byte == b'_' => {
                let what = match kind {
                    Kind::Blob => "hexadecimal digit",
                    Kind::Duration => "unit of a duration",
                    _ => "decimal digit",
                };
                Err(Error::syntax(self.here(), format!("'{}' is not a {what}", char::from(byte))))
            }
            _ => Ok(kind),
        }
    }

    fn symbol(&mut self) -> Result<Kind, Error> {
        let rest = &self.text[self.position..];
        match Symbol::ALL.iter().find(|symbol| rest.starts_with(symbol.text())) {
            Some(symbol) => {
                self.position += symbol.text().len();
                Ok(Kind::Symbol(*symbol))
            }
            None => {
                let found = rest.chars().next().unwrap_or_default();
                let hint = if found == '#' { "; a comment starts with --" } else { "" };
                Err(Error::syntax(self.here(), format!("unexpected character {found:?}{hint}")))
            }
        }
    }
}

const BYTE_ORDER_MARK: char = '\u{feff}';
const UUID_LENGTH: usize = 36;
/// The form of a duration after its `P`. A zero stands for any digit.
const ISO_DURATION: &[u8] = b"0000-00-00T00:00:00";

#[cfg(test)]
mod tests {
    use super::*;
    use Kind::{Blob, DollarText, Float, Integer, QuotedName, Text, Uuid, Word};

    thread_local! {
        /// The number of tokens plus the number of bytes that this thread has read.
        pub(super) static STEPS: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
    }

    fn steps_of(text: &str) -> usize {
        STEPS.set(0);
        crate::parse(text).unwrap_or_else(|error| panic!("{error}"));
        STEPS.get()
    }

    /// A name, a function that wraps the repeated fragment in a statement, and the fragment.
    type Shape = (&'static str, fn(&str) -> String, &'static str);

    #[test]
    fn parsing_is_linear_in_the_text() {
        let times = |count: usize, text: &str| text.repeat(count);
        let shapes: [Shape; 7] = [
            (
                "a batch",
                |all| format!("BEGIN BATCH {all} APPLY BATCH"),
                "INSERT INTO t (p, v) VALUES (1, {'a': [2, 3]}); ",
            ),
            (
                "a transaction",
                |all| format!("BEGIN TRANSACTION {all} COMMIT TRANSACTION"),
                "UPDATE t SET v = v + 1, w = 'x', u.f = a.b WHERE p = 1 AND q IN (1, 2); ",
            ),
            (
                "LETs",
                |all| format!("BEGIN TRANSACTION {all} SELECT a.v; COMMIT TRANSACTION"),
                "LET a = (SELECT count(*), v FROM t WHERE p = 1 LIMIT 1); ",
            ),
            (
                "conditions",
                |all| {
                    format!(
                        "BEGIN TRANSACTION IF {all} 1 = a.b THEN DELETE FROM t WHERE p = 1; END IF COMMIT TRANSACTION"
                    )
                },
                "a.b IS NOT NULL AND ",
            ),
            ("a list", |all| format!("SELECT * FROM t WHERE p IN ({all} 1)"), "-5, "),
            ("a string", |all| format!("INSERT INTO t (p) VALUES ('{all}')"), "it''s "),
            ("comments", |all| format!("SELECT * FROM t {all}"), "/* x */ -- y\n "),
        ];
        for (name, whole, piece) in shapes {
            let [few, many] = [300, 3_000].map(|count| steps_of(&whole(&times(count, piece))));
            assert!(many <= 10 * few + 100, "{name}: {few} steps, then {many}");
        }
    }

    fn kinds(text: &str) -> Result<Vec<Kind>, Error> {
        let mut lexer = Lexer::new(text);
        let mut kinds = Vec::new();
        loop {
            match lexer.next_token()?.kind {
                Kind::End => return Ok(kinds),
                kind => kinds.push(kind),
            }
        }
    }

    #[test]
    fn a_minus_before_a_digit_belongs_to_the_number() {
        assert_eq!(kinds("x -3").unwrap(), [Word, Integer]);
        assert_eq!(kinds("x - 3").unwrap(), [Word, Kind::Symbol(Symbol::Minus), Integer]);
        assert_eq!(kinds("x -= 3").unwrap(), [Word, Kind::Symbol(Symbol::SubtractAssign), Integer]);
    }

    #[test]
    fn each_kind_of_constant_is_recognized() {
        let text = "'a''b' $$x'y$$ \"A \"\"b\" 0xCAFE 1.5e-3 2e4 7 123e4567-e89b-12d3-a456-426614174000";
        assert_eq!(kinds(text).unwrap(), [Text, DollarText, QuotedName, Blob, Float, Float, Integer, Uuid]);
    }

    #[test]
    fn comments_are_skipped_and_lines_are_counted() {
        let mut lexer = Lexer::new("-- one\n/* two\n */ // three\n  'a\nb' end");
        assert_eq!(lexer.next_token().unwrap().at, At { line: 4, column: 3 });
        assert_eq!(lexer.next_token().unwrap().at, At { line: 5, column: 4 });
    }

    #[test]
    fn a_byte_order_mark_is_skipped_and_a_carriage_return_ends_a_comment() {
        assert_eq!(kinds("\u{feff}-- one\ra // two\r1.").unwrap(), [Word, Float]);
    }

    #[test]
    fn malformed_tokens_are_errors_with_a_position() {
        for text in ["'open", "\"open", "$$open", "/* open", "12ab", "0xfg", "a \0 b", "$", "é"] {
            assert!(kinds(text).unwrap_err().line() == 1, "{text:?}");
        }
    }
}
