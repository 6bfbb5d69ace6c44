//! A cursor over tokens, for the statements that a node or the shell answers without a syntax tree.

use crate::lexer::{Kind, Lexer, Token};
use crate::parser::unquote;

/// A cursor over the text of a statement. Each method passes the next token only if that is of the wanted kind.
#[derive(Clone, Copy, Debug)]
pub struct Scanner<'a>(Lexer<'a>);

impl<'a> Scanner<'a> {
    /// Starts at the first token of `text`.
    pub fn of(text: &'a str) -> Self {
        Self(Lexer::new(text))
    }

    fn take<T>(&mut self, read: impl FnOnce(Kind, &'a str) -> Option<T>) -> Option<T> {
        let mut ahead = self.0;
        let token @ Token { kind, .. } = ahead.next_token().ok()?;
        let value = read(kind, ahead.slice(token))?;
        self.0 = ahead;
        Some(value)
    }

    /// Passes this keyword, in any case.
    pub fn word(&mut self, word: &str) -> bool {
        self.take(|kind, text| (kind == Kind::Word && text.eq_ignore_ascii_case(word)).then_some(())).is_some()
    }

    /// Passes this operator or punctuation.
    pub fn symbol(&mut self, symbol: &str) -> bool {
        self.take(|kind, text| (matches!(kind, Kind::Symbol(_)) && text == symbol).then_some(())).is_some()
    }

    /// An identifier, in lower case unless it has quotes. It may be a reserved word.
    pub fn name(&mut self) -> Option<String> {
        self.take(|kind, text| match kind {
            Kind::Word => Some(text.to_ascii_lowercase()),
            Kind::QuotedName => Some(unquote(text, '"')),
            _ => None,
        })
    }

    /// The content of a string in single quotes.
    pub fn text(&mut self) -> Option<String> {
        self.take(|kind, text| (kind == Kind::Text).then(|| unquote(text, '\'')))
    }

    /// A word or a number, as it is written.
    pub fn bare(&mut self) -> Option<&'a str> {
        self.take(|kind, text| {
            matches!(kind, Kind::Word | Kind::Integer | Kind::Float | Kind::Duration).then_some(text)
        })
    }

    /// Passes any token. Returns false at the end, and at a malformed token.
    pub fn skip(&mut self) -> bool {
        self.take(|kind, _| (kind != Kind::End).then_some(())).is_some()
    }

    /// Passes any semicolons, and tells whether the text ends there.
    pub fn ends(&mut self) -> bool {
        while self.symbol(";") {}
        self.take(|kind, _| (kind == Kind::End).then_some(())).is_some()
    }

    /// The text from the next token on, for a message.
    pub fn rest(&self) -> &'a str {
        self.0.unread()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_of_another_kind_stays() {
        let mut scanner = Scanner::of("Desc /* c */ Shop.\"It\"\"em\" 'it''s' -1 ;; -- end");
        assert!(!scanner.word("describe") && scanner.word("desc"));
        assert_eq!(scanner.rest(), "Shop.\"It\"\"em\" 'it''s' -1 ;; -- end");
        assert_eq!((scanner.text(), scanner.name().as_deref()), (None, Some("shop")));
        assert!(!scanner.ends() && scanner.symbol("."));
        assert_eq!([scanner.name(), scanner.text()], ["It\"em", "it's"].map(|text| Some(text.to_owned())));
        assert_eq!(scanner.bare(), Some("-1"));
        assert!(scanner.ends());
    }

    #[test]
    fn a_malformed_token_is_not_the_end() {
        for text in ["'open", "/* open", "é"] {
            assert!(!Scanner::of(text).ends(), "{text}");
            assert_eq!(Scanner::of(text).rest(), text);
        }
    }
}
