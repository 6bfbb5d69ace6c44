//! Why a statement may see a view or unique index that differs from its base in the order of the execution times.
//!
//! Those times order only transactions with a common key. Each excuse names a transaction that the statement follows or
//! precedes in real time, although their execution times say the opposite. Without one, the result must be exact.

use super::oracle::{Committed, Member, second_of};
use super::{KEYSPACE, Purpose, fences};
use cql_txn::{Build, Table};
use protocol::TableId;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Excuse {
    /// A write from before the build had ended, and has a later execution time. The build has copied its effect.
    WriteBeforeBuild,
    /// The build has copied rows as of a later second, so without the values that expire until then.
    CopyOfLaterSecond,
    /// A write that leaves the dropped view out has begun later, and has an earlier execution time.
    WriteAfterDrop,
    /// The statement still knows a dropped column that could keep rows of the view alive.
    ColumnDropped,
}

/// The excuse of `user`, a member of `txn`, for the `view` of `base`.
pub(super) fn of_unwatched(
    committed: &[Committed<'_>],
    (txn, user): (&Committed<'_>, &Member<'_>),
    view: &Table,
    base: TableId,
) -> Option<Excuse> {
    for other in committed.iter().filter(|other| other.schema.is_none()) {
        let is_late = other.position < user.attempt.commits_before && other.at > txn.at;
        for member @ Member { attempt, .. } in &other.members {
            if attempt.purpose == Purpose::Build {
                if is_late && second_of(other.at) > second_of(txn.at) && attempt.has_key_in(base) {
                    return Some(Excuse::CopyOfLaterSecond);
                }
                continue;
            }
            if !fences::written(other, member).any(|table| table.id == base) {
                continue;
            }
            let known = attempt.followed.table(KEYSPACE, &view.name).filter(|known| known.id == view.id);
            if is_late && known.is_none_or(|known| known.build() == Build::Announced) {
                return Some(Excuse::WriteBeforeBuild);
            }
            let is_early = txn.position < attempt.commits_before && other.at < txn.at;
            if is_early && attempt.followed.has_dropped(view.id) {
                return Some(Excuse::WriteAfterDrop);
            }
        }
    }
    None
}
