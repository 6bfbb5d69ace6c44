//! How a file quotes and escapes the text of one field.

use std::borrow::Cow;

/// The delimiters that a load tries, in the order of preference.
pub(super) const DELIMITERS: [u8; 4] = *b",;\t|";

/// The line that ends the rows in the files of PostgreSQL.
pub(super) const END_MARKER: &str = "\\.";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Escaping {
    /// RFC 4180 and spreadsheets: a quote is doubled, and a backslash is text. COPY TO writes this by default.
    Doubled,
    /// The character precedes each quote and itself. cqlsh reads this, and a load also takes it before an apostrophe.
    Everywhere(u8),
    /// How cqlsh loads: it drops the character before any other, and takes each line for a row.
    Lenient(u8),
    /// dsbulk: a backslash is an escape between quotes, and text elsewhere.
    InQuotes,
    /// cqlsh's exports: text is first escaped as on its screen, with `\n` and `\\`, and then again for CSV.
    Twice,
    /// The text format of PostgreSQL's COPY, which has escapes such as `\n`, and no quotes.
    Postgres,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Dialect {
    pub(super) delimiter: u8,
    pub(super) quote: u8,
    pub(super) escaping: Escaping,
    /// Whether the spaces around a field are padding.
    pub(super) trims: bool,
}

impl Dialect {
    pub(super) fn escape(self) -> Option<u8> {
        match self.escaping {
            Escaping::Doubled => None,
            Escaping::Everywhere(escape) | Escaping::Lenient(escape) => Some(escape),
            Escaping::InQuotes | Escaping::Twice | Escaping::Postgres => Some(b'\\'),
        }
    }

    pub(super) fn escape_in(self, is_quoted: bool) -> Option<u8> {
        self.escape().filter(|_| is_quoted || self.escaping != Escaping::InQuotes)
    }

    pub(super) fn is_quote(self, byte: u8) -> bool {
        byte == self.quote && self.escaping != Escaping::Postgres
    }

    pub(super) fn is_quoted(self, raw: &str) -> bool {
        raw.bytes().next().is_some_and(|byte| self.is_quote(byte))
    }

    /// Appends a field that is not null. It has quotes wherever a reader could take it for something else.
    pub(super) fn write(self, out: &mut String, text: &str, null: &str) {
        let quote = char::from(self.quote);
        let escape = self.escape().map_or(quote, char::from);
        let is_special = |c: char| {
            matches!(c, ',' | ';' | '|' | '\u{feff}' | ..' ')
                || c == quote
                || c == escape
                || c == char::from(self.delimiter)
        };
        if !["", null, END_MARKER].contains(&text) && text.trim() == text && !text.contains(is_special) {
            return out.push_str(text);
        }
        self.write_quoted(out, text);
    }

    pub(super) fn write_quoted(self, out: &mut String, text: &str) {
        let quote = char::from(self.quote);
        let escape = self.escape().map_or(quote, char::from);
        out.push(quote);
        for c in text.chars() {
            if c == quote || c == escape {
                out.push(escape);
            }
            out.push(c);
        }
        out.push(quote);
    }

    /// The text of a field. The splitter accepts any input, so this is where a field of another dialect is noticed.
    pub(super) fn read(self, raw: &str) -> Result<Cow<'_, str>, &'static str> {
        let quote = char::from(self.quote);
        let is_quoted = self.is_quoted(raw);
        let escape = self.escape_in(is_quoted).map(char::from);
        if !is_quoted && escape.is_none_or(|escape| !raw.contains(escape)) {
            return Ok(Cow::Borrowed(raw));
        }
        let mut text = String::with_capacity(raw.len());
        let mut rest = raw[usize::from(is_quoted)..].chars();
        loop {
            match rest.next() {
                None if is_quoted => return Err("its opening quote is never closed"),
                None => break,
                Some(c) if Some(c) == escape => {
                    let escaped = rest.next().and_then(|next| match self.escaping {
                        Escaping::Lenient(_) => Some(next),
                        _ if next == c || !is_quoted && next == char::from(self.delimiter) => Some(next),
                        Escaping::Postgres => control_character(next),
                        Escaping::Everywhere(_) if next == '\'' => Some(next),
                        _ => (next == quote).then_some(next),
                    });
                    text.push(escaped.ok_or("an escape character escapes nothing; if it is text, set ESCAPE = '\"'")?);
                }
                Some(c) if !is_quoted || c != quote => text.push(c),
                Some(_) if rest.as_str().trim_start_matches(' ').is_empty() => break,
                Some(_) => {
                    let may_double = matches!(self.escaping, Escaping::Doubled | Escaping::Lenient(_));
                    let doubled = rest.next().filter(|next| *next == quote && may_double);
                    text.push(
                        doubled.ok_or("text follows its closing quote; check the quotes, and the option ESCAPE")?,
                    );
                }
            }
        }
        if self.escaping == Escaping::Twice {
            text = undo_screen_escapes(&text).ok_or("a backslash is not escaped as cqlsh does it; set ESCAPE")?;
        }
        Ok(Cow::Owned(text))
    }
}

fn control_character(letter: char) -> Option<char> {
    "bfnrtv".find(letter).map(|at| char::from(b"\x08\x0c\n\r\t\x0b"[at]))
}

fn undo_screen_escapes(mut text: &str) -> Option<String> {
    let mut out = String::with_capacity(text.len());
    while let Some((before, after)) = text.split_once('\\') {
        out.push_str(before);
        let (c, length) = match after.bytes().next()? {
            b'\\' => ('\\', 1),
            letter @ (b'n' | b'r' | b't') => (control_character(letter.into())?, 1),
            b'x' => (char::from(u8::from_str_radix(after.get(1..3)?, 16).ok()?), 3),
            _ => return None,
        };
        out.push(c);
        text = &after[length..];
    }
    Some(out + text)
}
