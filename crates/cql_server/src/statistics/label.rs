//! The name under which the calls of a statement are counted.

use crate::wire::truncate;
use crate::wire_type::digest;
use std::collections::BTreeSet;

/// A longer text is cut off. The id still covers all of it.
const TEXT_MAX_BYTES: usize = 2 << 10;

/// A statement without its values.
#[derive(Debug)]
pub struct Label {
    pub(super) id: u64,
    /// See [`cql_txn::normalize`].
    pub text: String,
    /// The keyspace of its unqualified names, if it has any.
    pub keyspace: Option<String>,
}

impl Label {
    /// `text` must be a valid statement without a password.
    pub(crate) fn of(text: &str, keyspace: Option<&str>) -> Self {
        #[cfg(test)]
        NORMALIZED.set(NORMALIZED.get() + 1);
        let normalized = cql_txn::normalize(text);
        let id = digest("normalized statement", &[keyspace.unwrap_or_default().as_bytes(), normalized.key.as_bytes()]);
        Self::new(id, &normalized.text, keyspace)
    }

    /// The COMMIT of an interactive transaction that has run these statements, in any order and number.
    pub(crate) fn of_commit<'l>(statements: impl Iterator<Item = &'l Self>) -> Self {
        let mut statements = Vec::from_iter(statements);
        let mut ids = BTreeSet::new();
        statements.retain(|statement| ids.insert(statement.id));
        let ids = Vec::from_iter(ids.into_iter().flat_map(u64::to_be_bytes));
        let mut text = "COMMIT after".to_owned();
        for statement in &statements {
            if text.len() <= TEXT_MAX_BYTES {
                text += &format!(" {};", statement.text.trim_end_matches(';'));
            }
        }
        let keyspace = statements.iter().find_map(|statement| statement.keyspace.as_deref());
        Self::new(digest("statements of a transaction", &[&ids]), &text, keyspace)
    }

    fn new(id: [u8; 16], text: &str, keyspace: Option<&str>) -> Self {
        let text = match truncate(text, TEXT_MAX_BYTES) {
            start if start.len() < text.len() => format!("{start}…"),
            // The buffer may have held a long list.
            whole => whole.to_owned(),
        };
        Self { id: (u128::from_be_bytes(id) >> 64) as u64, text, keyspace: keyspace.map(str::to_owned) }
    }

    /// The same on every node, for any values, case and spacing.
    pub fn id(&self) -> String {
        format!("{:016x}", self.id)
    }

    /// The number of texts that this thread has normalized.
    #[cfg(test)]
    pub(crate) fn normalized_count() -> usize {
        NORMALIZED.get()
    }
}

#[cfg(test)]
thread_local! {
    static NORMALIZED: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_id_covers_the_keyspace_and_what_is_cut_off() {
        let long = |table: &str| Label::of(&format!("SELECT \"{}\" FROM {table}", "é".repeat(5000)), None);
        assert!(long("a").text == long("b").text && long("a").text.len() <= TEXT_MAX_BYTES + '…'.len_utf8());
        assert_ne!(long("a").id, long("b").id);
        assert_ne!(Label::of("SELECT v FROM t", Some("a")).id, Label::of("SELECT v FROM t", Some("b")).id);
    }
}
