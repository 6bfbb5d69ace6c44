//! Tab completion of keywords and schema names.

/// Maximum number of names loaded per kind: keyspaces, tables, columns or roles.
pub(crate) const NAMES_MAX: usize = 10_000;
/// Maximum number of completion candidates.
const CANDIDATES_MAX: usize = 200;

const KEYWORDS: [&str; 100] = [
    "ALL",
    "ALTER",
    "AND",
    "APPLY",
    "ASC",
    "AUTHORIZE",
    "BATCH",
    "BEGIN",
    "BETWEEN",
    "BY",
    "CANCEL",
    "CLUSTERING",
    "COLUMN",
    "COMMIT",
    "CONSISTENCY",
    "CONTAINS",
    "COPY",
    "CREATE",
    "DEFAULT",
    "DELETE",
    "DESC",
    "DESCRIBE",
    "DROP",
    "END",
    "EXISTS",
    "EXIT",
    "EXPAND",
    "EXPLAIN",
    "FROM",
    "FULL",
    "GRANT",
    "HASHED",
    "HELP",
    "IF",
    "IN",
    "INDEX",
    "INSERT",
    "INTO",
    "IS",
    "JOB",
    "JSON",
    "KEY",
    "KEYSPACE",
    "KEYSPACES",
    "LET",
    "LIMIT",
    "LIST",
    "LOGIN",
    "MATERIALIZED",
    "MODIFY",
    "NORECURSIVE",
    "NOSUPERUSER",
    "NOT",
    "NULL",
    "OF",
    "OFF",
    "ON",
    "ORDER",
    "PASSWORD",
    "PERMISSION",
    "PERMISSIONS",
    "PRIMARY",
    "PURGE",
    "QUIT",
    "RENAME",
    "REPLICATION",
    "RESUME",
    "REVOKE",
    "ROLE",
    "ROLES",
    "ROLLBACK",
    "SELECT",
    "SET",
    "SOURCE",
    "START",
    "STATIC",
    "SUPERUSER",
    "TABLE",
    "TABLES",
    "THEN",
    "TIMESTAMP",
    "TO",
    "TOKEN",
    "TRACING",
    "TRANSACTION",
    "TRANSACTIONAL_MODE",
    "TRUNCATE",
    "TTL",
    "UNDROP",
    "UNIQUE",
    "UNLOGGED",
    "UPDATE",
    "USE",
    "USER",
    "USERS",
    "USING",
    "VALUES",
    "VIEW",
    "WHERE",
    "WITH",
];

/// Keywords that precede a table name.
const BEFORE_TABLES: [&str; 6] = ["FROM", "INTO", "UPDATE", "TABLE", "TRUNCATE", "VIEW"];

/// Schema identifiers, quoted where CQL requires it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Names {
    pub(crate) keyspaces: Vec<String>,
    /// Keyspace and table.
    pub(crate) tables: Vec<(String, String)>,
    pub(crate) columns: Vec<String>,
    pub(crate) roles: Vec<String>,
    /// The current keyspace.
    pub(crate) used: Option<String>,
}

impl Names {
    /// Returns the start offset of the word before `position`, and its completions.
    pub(crate) fn complete(&self, line: &str, position: usize) -> (usize, Vec<String>) {
        let before = line.get(..position).unwrap_or(line);
        let start = before
            .rfind(|c: char| !is_word(c))
            .map_or(0, |at| at + before[at..].chars().next().map_or(1, char::len_utf8));
        let (before, word) = before.split_at(start);
        let mut found = self.candidates(before, word);
        found.sort_unstable();
        found.dedup();
        found.truncate(CANDIDATES_MAX);
        (start, found)
    }

    fn candidates(&self, before: &str, word: &str) -> Vec<String> {
        if let Some(owner) = before.strip_suffix('.') {
            let owner = owner.rsplit(|c: char| !is_word(c)).next().unwrap_or("");
            let tables = self.tables.iter().filter(|(keyspace, _)| keyspace == owner).map(|(_, table)| table);
            let found = starting(tables, word);
            // If no table matches, the qualifier may be a LET variable, so offer columns.
            return if found.is_empty() { starting(self.columns.iter(), word) } else { found };
        }
        let last = before.trim_end().rsplit(|c: char| !is_word(c)).next().unwrap_or("").to_ascii_uppercase();
        if last == "USE" || last == "KEYSPACE" {
            return starting(self.keyspaces.iter(), word);
        }
        let first = before.rsplit(';').next().and_then(|statement| statement.split_whitespace().next());
        let roles = starting(self.roles.iter(), word);
        let roles = match (first.unwrap_or("").to_ascii_uppercase().as_str(), last.as_str()) {
            ("GRANT", "TO") | ("REVOKE", "FROM") | ("LIST", "OF") | ("LOGIN", "LOGIN") => return roles,
            ("ALTER" | "DROP" | "GRANT" | "REVOKE" | "LIST", "ROLE" | "USER") if !roles.is_empty() => return roles,
            (_, "GRANT" | "REVOKE") => roles,
            _ => Vec::new(),
        };
        let used = |keyspace: &String| self.used.as_ref() == Some(keyspace);
        let tables = self.tables.iter().filter(|(keyspace, _)| used(keyspace)).map(|(_, table)| table);
        if BEFORE_TABLES.contains(&last.as_str()) {
            return starting(tables.chain(&self.keyspaces), word);
        }
        if word.is_empty() {
            return Vec::new();
        }
        let mut found = starting(self.columns.iter().chain(tables).chain(&self.keyspaces), word);
        found.extend(roles);
        let (capitals, is_lower) = (word.to_ascii_uppercase(), word.chars().all(|c| !c.is_ascii_uppercase()));
        let keywords = KEYWORDS.iter().filter(|keyword| keyword.starts_with(&capitals));
        found.extend(keywords.map(|keyword| if is_lower { keyword.to_lowercase() } else { (*keyword).to_owned() }));
        found
    }
}

fn starting<'a>(names: impl Iterator<Item = &'a String>, word: &str) -> Vec<String> {
    names.filter(|name| name.starts_with(word)).cloned().collect()
}

fn is_word(c: char) -> bool {
    c.is_alphanumeric() || c == '_' || c == '"'
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn names() -> Names {
        Names {
            keyspaces: vec!["bank".to_owned(), "shop".to_owned()],
            tables: vec![("bank".to_owned(), "accounts".to_owned()), ("shop".to_owned(), "baskets".to_owned())],
            columns: vec!["balance".to_owned(), "owner".to_owned()],
            roles: vec!["admin".to_owned(), "sales".to_owned()],
            used: Some("bank".to_owned()),
        }
    }

    fn offered(line: &str) -> Vec<String> {
        names().complete(line, line.len()).1
    }

    #[test]
    fn tables_follow_from_and_keyspaces_follow_use() {
        assert_eq!(offered("SELECT * FROM "), ["accounts", "bank", "shop"]);
        assert_eq!(offered("SELECT * FROM shop.b"), ["baskets"]);
        assert_eq!(offered("use s"), ["shop"]);
    }

    #[test]
    fn keywords_keep_the_case_of_what_was_typed() {
        assert_eq!(offered("sel"), ["select"]);
        assert_eq!(offered("star"), ["start"]);
        assert_eq!(offered("ROLL"), ["ROLLBACK"]);
        assert_eq!(offered("CREATE MAT"), ["MATERIALIZED"]);
        assert_eq!(offered("SEL"), ["SELECT"]);
        assert_eq!(offered("SELECT ba"), ["balance", "bank", "batch"]);
        assert_eq!(offered("SELECT a.ow"), ["owner"]);
        assert!(offered("SELECT ").is_empty());
    }

    #[test]
    fn word_starts_after_the_last_punctuation() {
        assert_eq!(names().complete("SELECT é(bal", "SELECT é(bal".len()), (10, vec!["balance".to_owned()]));
    }

    #[test]
    fn role_statements_complete_roles_and_keywords() {
        for line in ["GRANT SELECT ON t TO ", "USE k; revoke a from ", "LIST ROLES OF ", "DROP ROLE ", "LOGIN "] {
            assert_eq!(offered(line), ["admin", "sales"], "{line}");
        }
        assert_eq!(offered("GRANT sa"), ["sales"]);
        assert_eq!(offered("GRANT MOD"), ["MODIFY"]);
    }

    proptest! {
        #[test]
        fn no_panic_on_arbitrary_line(line: String, position: usize) {
            let (start, _) = names().complete(&line, position % (line.len() + 2));
            prop_assert!(line.is_char_boundary(start));
        }
    }
}
