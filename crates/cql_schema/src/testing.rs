//! A schema for this crate's unit tests.

use crate::Schema;
use crate::ddl::{Ddl, apply_ddl};

pub(crate) const ACCOUNTS: &str =
    "CREATE TABLE accounts (id bigint, kind text, balance bigint, PRIMARY KEY (id, kind))";

const EVENTS: &str = "CREATE TABLE events (p int, q text, r int, s int static, li list<int>, mp map<text, int>, \
     tp tuple<text, int>, PRIMARY KEY (p, q, r)) WITH CLUSTERING ORDER BY (q DESC, r ASC) AND transactional_mode = 'full'";

pub(crate) fn resolve(schema: &Schema, text: &str) -> Result<Ddl, cql_value::error::Error> {
    let statement = cql_syntax::parse(text)?;
    let ddl = crate::resolve::ddl(&statement.kind, schema, Some("bank"), |_, constraints| {
        assert!(constraints.is_empty(), "only the binder can check constraints");
        Ok(String::new())
    })?;
    Ok(ddl.expect("a DDL statement"))
}

pub(crate) fn ddl(schema: &Schema, text: &str) -> Ddl {
    resolve(schema, text).unwrap()
}

pub(crate) fn schema() -> Schema {
    let mut schema = Schema::new(3);
    for text in [
        "CREATE KEYSPACE bank WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3}",
        ACCOUNTS,
        EVENTS,
    ] {
        schema = apply_ddl(&schema, &ddl(&schema, text)).unwrap().0;
    }
    schema
}
