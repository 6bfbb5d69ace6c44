//! What the system tables of a cluster say about it. Names are not quoted.

use std::collections::{BTreeMap, BTreeSet};

/// A cluster's identity and nodes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Cluster {
    pub(crate) name: String,
    pub(crate) release: String,
    /// The class without its package.
    pub(crate) partitioner: String,
    pub(crate) tokens: BTreeSet<String>,
    /// The number of nodes in each data centre.
    pub(crate) data_centres: BTreeMap<String, usize>,
    /// The `[cluster] id` of accordd; empty for Cassandra.
    pub(crate) id: String,
}

impl Cluster {
    /// Many clusters have the default name.
    pub(crate) fn identity(&self) -> String {
        format!("{} ({})", self.name, self.id)
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Catalog {
    pub(crate) cluster: Cluster,
    pub(crate) is_accordd: bool,
    /// Includes the system keyspaces.
    pub(crate) keyspaces: BTreeMap<String, Keyspace>,
    /// The role that the import has logged in as.
    pub(crate) login: Option<String>,
    pub(crate) roles: BTreeMap<String, Role>,
    /// Why the roles cannot be read.
    pub(crate) roles_error: Option<String>,
    /// Whether `writetime()` and `ttl()` take a non-frozen collection or user type, as they do from Cassandra 5 on.
    pub(crate) has_element_times: bool,
    /// Whether they take a frozen collection, which early releases of Cassandra 3 and 4 refuse.
    pub(crate) has_frozen_times: bool,
    pub(crate) builds: Builds,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Keyspace {
    pub(crate) replication: BTreeMap<String, String>,
    pub(crate) durable_writes: bool,
    /// The name and type of each field.
    pub(crate) types: BTreeMap<String, Vec<(String, String)>>,
    pub(crate) tables: BTreeMap<String, Table>,
    pub(crate) views: BTreeMap<String, View>,
    pub(crate) unsupported: Vec<Unsupported>,
    /// The COMMENT ON and SECURITY LABEL statements of DESCRIBE.
    pub(crate) annotations: Vec<String>,
}

/// A materialized view.
#[derive(Clone, Debug, Default)]
pub(crate) struct View {
    pub(crate) base: String,
    /// The text after WHERE.
    pub(crate) filter: String,
    pub(crate) has_all_columns: bool,
    /// Its columns and options.
    pub(crate) table: Table,
}

/// The state of a view or unique index of accordd.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Build {
    Active,
    Failed(String),
    Done,
}

/// By kind and name, as in `unique index shop.by_email`.
pub(crate) type Builds = BTreeMap<String, Build>;

/// Whether the options are those of a unique index.
pub(crate) fn is_unique(index: &BTreeMap<String, String>) -> bool {
    index.get("unique").is_some_and(|value| value == "true")
}

/// A function, aggregate or trigger.
#[derive(Clone, Debug)]
pub(crate) struct Unsupported {
    pub(crate) kind: &'static str,
    pub(crate) name: String,
    /// The table that it belongs to, if any.
    pub(crate) table: Option<String>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Table {
    pub(crate) is_compact: bool,
    pub(crate) is_masked: bool,
    pub(crate) columns: Vec<Column>,
    /// Each value is a CQL literal.
    pub(crate) options: BTreeMap<String, String>,
    /// The options of each index, which include its `target` and `class_name`.
    pub(crate) indexes: BTreeMap<String, BTreeMap<String, String>>,
    /// The CREATE TABLE of DESCRIBE, which Cassandra has from version 4 on. Only it shows constraints and the mode.
    pub(crate) described: Option<String>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Column {
    pub(crate) name: String,
    pub(crate) ty: String,
    /// `partition_key`, `clustering`, `static` or `regular`.
    pub(crate) kind: String,
    pub(crate) position: i32,
    pub(crate) descending: bool,
}

/// A role in the catalog. Its hash never appears in `Debug` output.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Role {
    pub(crate) can_login: bool,
    pub(crate) is_superuser: bool,
    pub(crate) hash: Option<String>,
    pub(crate) member_of: BTreeSet<String>,
    /// The permissions on each resource, which is a path such as `data/shop/orders`.
    pub(crate) grants: BTreeMap<String, BTreeSet<String>>,
    /// Whether it may log in only in some data centres or from some networks.
    pub(crate) is_restricted: bool,
    /// Whether a client certificate stands for it.
    pub(crate) has_identity: bool,
}

impl std::fmt::Debug for Role {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Role").field("member_of", &self.member_of).finish_non_exhaustive()
    }
}

impl Catalog {
    pub(crate) fn table(&self, keyspace: &str, name: &str) -> Option<&Table> {
        self.keyspaces.get(keyspace)?.tables.get(name)
    }

    /// Whether the import certainly reads masked columns in clear.
    pub(crate) fn sees_masked_values(&self) -> bool {
        self.login.as_ref().is_none_or(|login| self.roles.get(login).is_some_and(|role| role.is_superuser))
    }
}

/// Whether Cassandra keeps its own data in `keyspace`. A keyspace named `accord` belongs to a user there.
pub(crate) fn is_system(keyspace: &str) -> bool {
    keyspace != "accord" && cql_txn::is_system_keyspace(keyspace)
        || ["system_accord", "system_cluster_metadata"].contains(&keyspace)
}

/// An identifier for a statement. It is always in quotes, because each release reserves other words.
pub(crate) fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// A map literal of texts.
pub(crate) fn map_literal<'e>(entries: impl IntoIterator<Item = (&'e String, &'e String)>) -> String {
    let entries = entries.into_iter().map(|(key, value)| (key.clone(), value.clone()));
    cql_txn::ast::OptionValue::Map(entries.collect()).to_string()
}

/// Splits `text` after its first statement.
pub(crate) fn first_statement(text: &str) -> (&str, &str) {
    split_unquoted(text, ";").map_or((text, ""), |(first, rest)| (first, rest.trim()))
}

/// Splits `text` at the first `separator` that is not in quotes.
pub(crate) fn split_unquoted<'t>(text: &'t str, separator: &str) -> Option<(&'t str, &'t str)> {
    let mut open_quote = None;
    for (at, character) in text.char_indices() {
        match (open_quote, character) {
            (None, _) if text[at..].starts_with(separator) => {
                return Some((&text[..at], &text[at + separator.len()..]));
            }
            (None, '\'' | '"') => open_quote = Some(character),
            // A doubled quote closes the text and opens it again.
            (Some(quote), _) if quote == character => open_quote = None,
            _ => {}
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_semicolon_in_quotes_ends_no_statement() {
        let create = r#"CREATE TABLE t ("a"";'" int) WITH comment = 'it''s; "'"#;
        assert_eq!(first_statement(&format!("{create};\nCOMMENT ON x;")), (create, "COMMENT ON x;"));
        assert_eq!(first_statement(create), (create, ""));
    }
}
