//! CQL keywords. LET, THEN, END, COMMIT and TRANSACTION are not reserved.

/// Keywords that must be quoted to be identifiers. Sorted.
#[rustfmt::skip]
const RESERVED: [&str; 57] = [
    "add", "allow", "alter", "and", "apply", "asc", "authorize", "batch", "begin", "by", "columnfamily", "create",
    "delete", "desc", "describe", "drop", "entries", "execute", "from", "full", "grant", "if", "in", "index",
    "infinity", "insert", "into", "is", "keyspace", "limit", "materialized", "modify", "nan", "norecursive", "not",
    "null", "of", "on", "or", "order", "primary", "rename", "revoke", "schema", "select", "set", "table", "to",
    "token", "truncate", "unlogged", "update", "use", "using", "view", "where", "with",
];

/// Keywords that may be identifiers, except as the name of a LET. Sorted.
#[rustfmt::skip]
const UNRESERVED: [&str; 93] = [
    "access", "aggregate", "aggregates", "all", "as", "ascii", "between", "bigint", "blob", "boolean", "called",
    "cast", "clustering", "commit", "compact", "contains", "count", "counter", "custom", "datacenters", "date",
    "decimal", "default", "distinct", "double", "duration", "end", "exists", "filtering", "finalfunc", "float",
    "frozen", "function", "functions", "group", "hashed", "inet", "initcond", "input", "int", "json", "key", "keys",
    "keyspaces", "language", "let", "like", "list", "login", "map", "masked", "mbean", "mbeans", "nologin",
    "nosuperuser", "options", "partition", "password", "per", "permission", "permissions", "replace", "returns",
    "role", "roles", "select_masked", "sfunc", "smallint", "static", "storage", "stype", "superuser", "text", "then",
    "time", "timestamp", "timeuuid", "tinyint", "transaction", "trigger", "ttl", "tuple", "type", "unmask", "unset",
    "user", "users", "uuid", "values", "varchar", "varint", "vector", "writetime",
];

const LONGEST: usize = 13;

/// Whether `word` is a reserved keyword, ignoring case.
pub fn is_reserved(word: &str) -> bool {
    listed(&RESERVED, word)
}

/// Whether `word` is a keyword, reserved or not, ignoring case.
pub fn is_keyword(word: &str) -> bool {
    is_reserved(word) || listed(&UNRESERVED, word)
}

fn listed(list: &[&str], word: &str) -> bool {
    let mut lower = [0; LONGEST];
    let Some(lower) = lower.get_mut(..word.len()) else { return false };
    lower.copy_from_slice(word.as_bytes());
    lower.make_ascii_lowercase();
    list.binary_search_by(|known| known.as_bytes().cmp(lower)).is_ok()
}

/// Whether the client port answers the reads of `keyspace` itself.
pub fn is_system_keyspace(keyspace: &str) -> bool {
    const SUFFIXES: [&str; 7] = ["", "_auth", "_distributed", "_schema", "_traces", "_views", "_virtual_schema"];
    keyspace == "accord" || keyspace.strip_prefix("system").is_some_and(|suffix| SUFFIXES.contains(&suffix))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_are_sorted_and_fit_the_longest_word() {
        for list in [&RESERVED[..], &UNRESERVED[..]] {
            assert!(list.is_sorted() && list.iter().all(|word| word.len() <= LONGEST));
        }
    }

    #[test]
    fn keywords_ignore_case_and_transaction_words_are_not_reserved() {
        assert!(is_reserved("SeLeCt") && is_keyword("User") && !is_reserved("user"));
        assert!(
            !is_reserved("let") && !is_reserved("commit") && !is_keyword("balance") && !is_keyword("a_very_long_name")
        );
    }
}
