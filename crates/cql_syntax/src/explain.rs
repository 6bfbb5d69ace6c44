//! Recognizes `EXPLAIN [ANALYZE]` in front of another statement.

use crate::lexer::{Kind, Lexer, Token};

/// If `text` starts with EXPLAIN: whether ANALYZE follows, and the text of the statement. Spaces take the place of those
/// words, so that an error has its position in `text`.
pub fn explained(text: &str) -> Option<(bool, String)> {
    let mut lexer = Lexer::new(text);
    let mut next_word = |wanted: &[&str]| {
        let token = lexer.next_token().ok().filter(|token| token.kind == Kind::Word)?;
        wanted.iter().any(|word| lexer.slice(token).eq_ignore_ascii_case(word)).then_some(token)
    };
    let explain = next_word(&["explain"])?;
    let analyze = next_word(&["analyze", "analyse"]);
    let mut statement = text.to_owned();
    for Token { start, end, .. } in [explain].into_iter().chain(analyze) {
        statement.replace_range(start..end, &" ".repeat(end - start));
    }
    Some((analyze.is_some(), statement))
}

/// Whether `text` starts with EXPLAIN and a batch or transaction.
pub fn explains_block(text: &str) -> bool {
    explained(text).is_some_and(|(_, statement)| words(&statement).next().is_some_and(|word| word == "begin"))
}

/// Whether the last words of `text` end a batch or transaction.
pub fn ends_block(text: &str) -> bool {
    let (first, second) = words(text).fold(Default::default(), |(_, last): (String, String), word| (last, word));
    matches!((&*first, &*second), ("apply", "batch") | ("commit", "transaction"))
}

/// The keywords and unquoted names before the first error, in lower case.
fn words(text: &str) -> impl Iterator<Item = String> {
    let mut lexer = Lexer::new(text);
    let tokens = std::iter::from_fn(move || lexer.next_token().ok().filter(|token| token.kind != Kind::End));
    tokens.filter(|token| token.kind == Kind::Word).map(|token| text[token.start..token.end].to_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_words_count_and_the_rest_keeps_its_place() {
        assert_eq!(explained("explain SELECT analyze"), Some((false, "        SELECT analyze".to_owned())));
        assert_eq!(explained("/**/ EXPLAIN\nAnalyze x"), Some((true, "/**/        \n        x".to_owned())));
        for other in ["", "SELECT explain", "explained x", "\"explain\" x", "'"] {
            assert_eq!(explained(other), None);
        }
    }
}
