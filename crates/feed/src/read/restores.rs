//! Keeps a consumer from passing a restore of its tables, whose rows are not in the feed.

use crate::history::Version;
use crate::{Context, Cursor, Error, History, Selection};
use cql_txn::{Keyspace, quote_name};
use protocol::Hlc;

/// The name of a selected table whose restore ends with `version`.
fn restored_table(selection: &Selection, version: &Version) -> Option<String> {
    if version.were_staged.is_empty() {
        return None;
    }
    let (keyspace, table) = selection.tables(&version.schema).into_iter().find(|(keyspace, table)| {
        version.were_staged.contains(&table.id) && Keyspace::staged_by(&keyspace.name).is_none()
    })?;
    Some(format!("{}.{}", quote_name(&keyspace.name), quote_name(&table.name)))
}

/// The time of the last restore from `cursor` on.
pub(super) fn last(selection: &Selection, history: &History, cursor: Cursor) -> Option<Hlc> {
    let mut later = history.since(cursor.at).iter().filter(|version| version.at >= cursor.at);
    later.rfind(|version| restored_table(selection, version).is_some()).map(|version| version.at.hlc())
}

/// The time of the next restore, up to which the consumer may read. Fails if there is nothing left to read before it.
pub(super) fn next(selection: &Selection, history: &History, cursor: Cursor) -> Result<Option<Hlc>, Error> {
    let versions = history.since(cursor.at);
    for (index, version) in versions.iter().enumerate().filter(|(_, of)| Cursor::after(of.at, 0) > cursor) {
        let Some(table) = restored_table(selection, version) else { continue };
        let had_tables = versions[..index].iter().any(|earlier| !selection.tables(&earlier.schema).is_empty());
        let time = version.at.hlc();
        return if had_tables && cursor.at.hlc() < time { Ok(Some(time)) } else { Err(Error::Restored(table)) };
    }
    Ok(None)
}

/// Whether the history ends before `version` of the schema, and lacks a selected table that a restore may have added.
pub(super) fn may_be_unknown(selection: &Selection, context: &Context<'_>, version: u64) -> bool {
    let last = context.history.schemas().next();
    let is_known = |keyspace, name, id| last.and_then(|last| last.table(keyspace, name)).is_some_and(|of| of.id == id);
    last.is_none_or(|last| last.version < version)
        && !selection.tables(context.schema).iter().all(|(of, table)| is_known(&of.name, &table.name, table.id))
}
