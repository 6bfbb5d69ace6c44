//! Checks the changes of a table's views in real time. Execution times cannot show that order, because the
//! transactions may share no key.
//!
//! T-DROP: no transaction that relies on a view commits after a write that leaves the view out has begun.
//! T-IMAGE: no write without row images commits after the schema has confirmed that they are on.

use super::oracle::{Committed, Member, Verdict};
use super::{Attempt, BASES, KEYSPACE, Purpose, Told};
use cql_txn::{Build, Table};
use protocol::TableId;
use std::collections::BTreeMap;

impl Attempt {
    pub(super) fn has_key_in(&self, table: TableId) -> bool {
        self.keys.iter().any(|key| key.table == table)
    }
}

/// The clients' attempts whose results count.
fn statements<'c>(committed: &'c [Committed<'c>]) -> impl Iterator<Item = (&'c Committed<'c>, &'c Member<'c>)> {
    let members = committed.iter().flat_map(|txn| txn.members.iter().map(move |member| (txn, member)));
    members.filter(|(_, member)| {
        !matches!(member.attempt.purpose, Purpose::Build | Purpose::Scout) && Told::of(&member.result) != Told::Missed
    })
}

/// The bases that `member` has written, as its coordinator knew them.
pub(super) fn written<'c>(txn: &'c Committed<'_>, member: &'c Member<'_>) -> impl Iterator<Item = &'c Table> {
    let attempt = member.attempt;
    let commits = attempt.is_write && Told::of(&member.result).is_success();
    BASES.iter().filter_map(|name| attempt.followed.table(KEYSPACE, name)).filter(move |base| {
        commits
            && attempt.may_change(&base.name)
            && txn.outcome.writes.iter().any(|(key, _)| key.table == base.id && attempt.keys.contains(key))
    })
}

pub(super) fn check_drops(committed: &[Committed<'_>]) -> Verdict<()> {
    // The last user of each view, by the ids of its base and of itself.
    let mut users = BTreeMap::new();
    for (txn, Member { attempt, number, .. }) in statements(committed) {
        for (keyspace, table, view) in attempt.bound.views().chain(attempt.followed.views()) {
            let is_relied_on = || match table.build() {
                Build::Done => true,
                Build::Copying { .. } => view.is_unique(),
                Build::Announced | Build::Failed(_) => false,
            };
            if attempt.has_key_in(table.id) && is_relied_on() {
                let last = users.entry((keyspace.tables[view.base].id, table.id)).or_default();
                *last = (txn.position, *number).max(*last);
            }
        }
    }
    for (txn, writer) in statements(committed) {
        let attempt = writer.attempt;
        for (&(base, view), &(position, user)) in &users {
            if position >= attempt.commits_before
                && attempt.followed.has_dropped(view)
                && written(txn, writer).any(|table| table.id == base)
            {
                let what =
                    format!("op {user} has used {view:?} after op {}, {}, left it out", writer.number, attempt.text());
                return Err(("T-DROP", what));
            }
        }
    }
    Ok(())
}

pub(super) fn check_images(committed: &[Committed<'_>]) -> Verdict<()> {
    let schemas = Vec::from_iter(committed.iter().filter_map(|txn| Some((txn.position, txn.schema.as_ref()?))));
    for (txn, writer) in statements(committed) {
        let earlier = schemas.iter().filter(|(position, _)| *position < txn.position).map(|(_, schema)| schema);
        let Some(newest) = earlier.max_by_key(|schema| schema.version) else { continue };
        for base in written(txn, writer).filter(|base| !base.has_row_images()) {
            let promises = |now: &Table| now.id == base.id && now.has_row_images() && now.fence().is_none();
            if newest.table(KEYSPACE, &base.name).is_some_and(promises) {
                let what = format!(
                    "op {}, {}, has no images at schema {}",
                    writer.number,
                    writer.attempt.text(),
                    newest.version
                );
                return Err(("T-IMAGE", what));
            }
        }
    }
    Ok(())
}
