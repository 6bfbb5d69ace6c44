//! Fuzzes the CQL parser. Memory must be proportional to the text, and a printed statement must parse to the same
//! syntax tree.

use crate::{Outcome, Target, measure_memory};
use cql_txn::ast::Statement;
use cql_txn::roles::{self, RoleStatement};
use cql_txn::{parse, prepare};

use super::operations::schema;

/// The fuzz target described in the module documentation.
pub const TARGET: Target = Target { name: "cql", run, seeds, dictionary: DICTIONARY, input_max: 64 << 10 };

const DICTIONARY: &[&[u8]] = &[
    b"BEGIN TRANSACTION ",
    b" COMMIT TRANSACTION",
    b" APPLY TRANSACTION",
    b"LET a = (SELECT balance FROM accounts WHERE id = 1 AND kind = 'a');",
    b" IF ",
    b" THEN ",
    b" END IF ",
    b"SELECT ",
    b" FROM ",
    b" WHERE ",
    b" IS NOT NULL",
    b" IN (",
    b"UPDATE ",
    b" SET ",
    b" += ",
    b" -= ",
    b"INSERT INTO ",
    b" VALUES (",
    b"DELETE ",
    b"CREATE TABLE ",
    b"CREATE KEYSPACE ",
    b" WITH replication = {'class': 'SimpleStrategy'}",
    b" IF NOT EXISTS",
    b" IF EXISTS",
    b" USING TIMESTAMP ",
    b" PRIMARY KEY ((",
    b" LIMIT ",
    b"DROP ",
    b"USE ",
    b"DESCRIBE ",
    b"null",
    b"-1",
    b"9223372036854775808",
    b"1.5",
    b"''",
    b"'x'",
    b"\"Q\"\"q\"",
    b"$$",
    b"?",
    b":name",
    b"/*",
    b"*/",
    b"--",
    b"\n",
    b"((((",
    b"[{",
    b"frozen<",
    b"true",
    b"0x12",
    b"\xc3\xa9",
];

fn run(input: &[u8]) -> Outcome {
    let text = String::from_utf8_lossy(input);
    if let Some(parsed) = roles::parse(&text, Some("bank")) {
        return check_role_statement(parsed);
    }
    let (parsed, memory) = measure_memory(|| parse(&text));
    assert!(memory.total <= 1024 * text.len() + (64 << 10), "{} bytes for a text of {}", memory.total, text.len());
    let statement = match parsed {
        Ok(statement) => statement,
        Err(error) => {
            assert!(error.line() >= 1 && error.column() >= 1, "{error}");
            return Outcome::of(&format!("{:.48}", error.message));
        }
    };
    check_print_round_trip(&statement);
    match prepare(&statement, &schema(), Some("bank")) {
        Ok(prepared) => {
            let [markers, columns] =
                [prepared.variables().len(), prepared.result_columns().map_or(0, <[_]>::len)].map(Outcome::letter);
            Outcome::of(&format!("{} {markers} {columns}", kind_of(&statement)))
        }
        Err(error) => Outcome::of(&format!("{} not prepared: {:.40}", kind_of(&statement), error.message)),
    }
}

/// The audit log must describe exactly the change that was made.
fn check_role_statement(parsed: Result<RoleStatement, cql_txn::Error>) -> Outcome {
    if let Ok(RoleStatement::Change { change, .. }) = &parsed
        && let Some(Ok(RoleStatement::Change { change: again, .. })) = roles::parse(&change.to_string(), None)
    {
        assert_eq!(again, *change);
    }
    Outcome::of(&parsed.map_or_else(|error| format!("{:.24}", error.message), |_| "role statement".to_owned()))
}

fn check_print_round_trip(statement: &Statement) {
    let printed = statement.to_string();
    let again = parse(&printed).unwrap_or_else(|error| panic!("printed {printed:?}: {error}"));
    assert_eq!(again.to_string(), printed, "printing is not stable across a round trip");
    assert_eq!(without_positions(&again), without_positions(statement), "{printed:?}");
}

/// Returns the statement's debug representation without source positions.
fn without_positions(statement: &Statement) -> String {
    let shown = format!("{statement:?}");
    let mut parts = shown.split("At { line: ");
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |text, part| text + part.find('}').map_or(part, |end| &part[end + 1..]))
}

fn kind_of(statement: &Statement) -> String {
    let shown = format!("{:?}", statement.kind);
    shown.split('(').next().unwrap_or_default().to_owned()
}

fn seeds() -> Vec<Vec<u8>> {
    [
        "CREATE ROLE IF NOT EXISTS 'a b' WITH PASSWORD = $$p$$ AND LOGIN = true AND ACCESS TO ALL DATACENTERS",
        "GRANT SELECT, MODIFY PERMISSION ON ALL TABLES IN KEYSPACE bank TO \"R\"",
        "LIST ALL PERMISSIONS ON accounts OF r NORECURSIVE",
        "SELECT id, kind, balance FROM bank.accounts WHERE id = 1 AND kind IN ('a', 'b') LIMIT 3",
        "SELECT * FROM accounts WHERE id = ?",
        "INSERT INTO accounts (id, kind, balance) VALUES (1, 'a', -5) IF NOT EXISTS USING TIMESTAMP 7",
        "INSERT INTO accounts (id, kind, balance) VALUES (:id, $$it's$$, null)",
        "UPDATE accounts SET balance = 3 WHERE id = 1 AND kind = 'a' IF balance > 2 AND kind = 'a'",
        "UPDATE accounts SET balance += ? WHERE id IN (1, 2) AND kind = 'a'",
        "DELETE balance FROM accounts WHERE id = 1 AND kind = 'a' IF EXISTS",
        "CREATE KEYSPACE IF NOT EXISTS k WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3}",
        "CREATE TABLE k.\"T\" (a int, b text, c boolean STATIC, d bigint, PRIMARY KEY ((a, b), d)) \
         WITH CLUSTERING ORDER BY (d DESC) AND transactional_mode = 'full' AND comment = 'x'",
        "CREATE TABLE t (a int PRIMARY KEY, b text)",
        "DROP TABLE IF EXISTS k.t",
        "DROP KEYSPACE k",
        "START TRANSACTION",
        "ROLLBACK TRANSACTION",
        "CREATE UNIQUE INDEX IF NOT EXISTS i ON accounts (balance)",
        "CREATE MATERIALIZED VIEW v AS SELECT * FROM accounts WHERE id IS NOT NULL AND kind > 'a' \
         PRIMARY KEY (kind, id) WITH CLUSTERING ORDER BY (id DESC)",
        "ALTER MATERIALIZED VIEW v WITH comment = 'x'",
        "DROP MATERIALIZED VIEW IF EXISTS k.v",
        "BEGIN TRANSACTION LET a = (SELECT * FROM accounts WHERE id = 1 LIMIT 1); \
         DELETE FROM accounts WHERE id = a.balance + 1 AND kind > a.kind; COMMIT TRANSACTION",
        "USE \"K\"",
        "BEGIN TRANSACTION LET a = (SELECT * FROM accounts WHERE id = 1 AND kind = 'a'); \
         LET b = (SELECT balance FROM accounts WHERE id = 2 LIMIT 1); SELECT a.balance, b.balance; \
         IF a.balance >= 5 AND b IS NOT NULL AND 3 != b.balance THEN \
         UPDATE accounts SET balance -= 5 WHERE id = 1 AND kind = 'a'; \
         UPDATE accounts SET balance = b.balance WHERE id = 2 AND kind = 'a'; \
         INSERT INTO accounts (id, kind, balance) VALUES (3, 'c', a.balance); \
         DELETE FROM accounts WHERE id = 4; END IF COMMIT TRANSACTION",
        "BEGIN TRANSACTION SELECT * FROM accounts WHERE id = 1; UPDATE accounts SET balance = ? \
         WHERE id = :id AND kind = 'x'; APPLY TRANSACTION",
        "/* a */ SELECT json -- b\n FROM t WHERE p = $$x$$ ; ; // c",
    ]
    .map(|text| text.as_bytes().to_vec())
    .into()
}
