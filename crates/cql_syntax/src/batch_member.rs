//! Makes the text of a statement fit between `BEGIN BATCH` and `APPLY BATCH`.

use crate::ast::{Mutation, StatementKind};
use crate::lexer::{Kind, Lexer, Symbol, Token};
use cql_value::error::At;
use cql_value::quote_name;
use std::borrow::Cow;

/// `text` without the semicolons at its end. With a `keyspace`, the name of its table is qualified, unless it already is.
///
/// The result may end in a comment, so a newline must follow it.
pub fn batch_member<'t>(text: &'t str, keyspace: Option<&str>) -> Cow<'t, str> {
    let mut text = text.trim_end_matches(|end: char| end == ';' || end.is_whitespace());
    // A further semicolon is in a string or a comment, or a comment follows it.
    if text.contains(';')
        && let Some(last) = tokens(text).filter(|token| token.kind != Kind::Symbol(Symbol::Semicolon)).last()
    {
        text = &text[..last.end];
    }
    let Some(keyspace) = keyspace else { return text.into() };
    match unqualified_table(text).and_then(|at| tokens(text).find(|token| token.at == at)) {
        Some(name) => format!("{} {}.{}", &text[..name.start], quote_name(keyspace), &text[name.start..]).into(),
        None => text.into(),
    }
}

fn tokens(text: &str) -> impl Iterator<Item = Token> {
    let mut lexer = Lexer::new(text);
    std::iter::from_fn(move || lexer.next_token().ok().filter(|token| token.kind != Kind::End))
}

fn unqualified_table(text: &str) -> Option<At> {
    let StatementKind::Mutation(mutation) = crate::parse(text).ok()?.kind else { return None };
    let table = match &mutation {
        Mutation::Insert(insert) => &insert.table,
        Mutation::Update(update) => &update.table,
        Mutation::Delete(delete) => &delete.table,
    };
    table.keyspace.is_none().then_some(table.name.at)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_semicolons_at_the_end_go() {
        let bare = "UPDATE t SET v = ';' /* ; */ WHERE p = 1";
        for end in ["", ";", " ; ; ", "; -- note", "; /* a; */ // b;", ";\n-- note;\n"] {
            assert_eq!(batch_member(&format!("{bare}{end}"), None), bare, "{end}");
        }
    }

    #[test]
    fn an_unqualified_table_gets_the_keyspace() {
        for (text, qualified) in [
            ("DELETE t FROM\n t WHERE t = 1;", "DELETE t FROM\n  \"Ks\".t WHERE t = 1"),
            ("INSERT INTO\"T\" (p) VALUES (1)", "INSERT INTO \"Ks\".\"T\" (p) VALUES (1)"),
            ("UPDATE k.t SET v = 1 WHERE p = 1", "UPDATE k.t SET v = 1 WHERE p = 1"),
        ] {
            assert_eq!(batch_member(text, Some("Ks")), qualified);
        }
    }
}
