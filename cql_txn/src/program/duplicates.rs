//! The duplicates that have ended the build of a unique index.
//!
//! They are values of rows, so they are stored in a row of the index's own table. A backup then encrypts them, and they go
//! with the index. That row has no liveness marker, so no writer takes it for an entry of the index.

use crate::{Bound, Outcome, Value, decode_result};
use cql_schema::{Column, ColumnKind, Keyspace, Schema, Table};
use cql_value::Type;
use cql_value::error::Error;
use protocol::{Blob, ClusterVersion};
use std::collections::BTreeMap;

const PARTITION: &[u8] = b"duplicates";

/// Above the ids of the columns of any index.
const COLUMN: u16 = 1000;

/// Binds a statement on the table of `index`, which it knows as `t (k, reason)`.
fn bind(schema: &Schema, keyspace: &Keyspace, index: &Table, text: &str, values: &[Value<'_>]) -> Result<Bound, Error> {
    let column = |id, name: &str, ty, kind| Column { id, name: name.to_owned(), ty, kind, descending: false };
    let columns = vec![
        column(0, "k", Type::Blob, ColumnKind::PartitionKey),
        column(COLUMN, "reason", Type::Blob, ColumnKind::Regular),
    ];
    let table = Table { name: "t".to_owned(), columns, options: BTreeMap::new(), ..index.clone() };
    let mut schema = schema.clone();
    schema.keyspaces[&keyspace.name].tables.insert(table.name.clone(), table);
    // Every node can run such a plan.
    let version = ClusterVersion::FLOOR;
    crate::prepare_at(&crate::parse(text)?, &schema, Some(&keyspace.name), version)?
        .bind_at(values, None, &schema, version)
}

/// The transaction that stores the `reason` which quotes them.
pub(super) fn store(schema: &Schema, keyspace: &Keyspace, index: &Table, reason: &str) -> Result<Bound, Error> {
    let values = [reason.as_bytes(), PARTITION].map(Value::Bytes);
    bind(schema, keyspace, index, "UPDATE t SET reason = ? WHERE k = ?", &values)
}

/// The transaction that reads the whole reason of an `index` whose build [is redacted](crate::Build::is_redacted).
pub fn read_duplicates(schema: &Schema, keyspace: &Keyspace, index: &Table) -> Result<Bound, Error> {
    bind(schema, keyspace, index, "SELECT reason FROM t WHERE k = ?", &[Value::Bytes(PARTITION)])
}

/// The reason in the result of that transaction. An index that was restored or truncated has none.
pub fn duplicates_in(result: &Blob) -> Option<String> {
    let Outcome::Rows(mut rows) = decode_result(result).ok()?.outcome else { return None };
    String::from_utf8(rows.pop()?.pop()??).ok()
}
