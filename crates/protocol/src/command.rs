//! A command, the record of one transaction at one command store, and the journal deltas that change it.

use crate::bundle::{self, Parts};
use crate::bytes::{Blob, Bytes};
use crate::deps::Deps;
use crate::excerpt::{self, Excerpt};
use crate::key::Key;
use crate::route::{Route, Scope};
use crate::semantics::Semantics;
use crate::shared_record::{IndexedDeps, Sharing};
use crate::status::{DepsKnown, Durability, Status};
use crate::timestamp::{Ballot, Timestamp, TxnId};
use crate::txn::Txn;
use crate::{invariant, paranoid};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The writes and the client's result of an executed transaction.
///
/// Writes are sorted by key. Every replica stores all of them, so recovery can finish every shard from one replica that
/// has the outcome.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Outcome {
    /// One opaque write per written key.
    pub writes: Vec<(Key, Bytes)>,
    /// The result blob.
    pub result: Blob,
}

impl Outcome {
    /// Size of the result and the writes in bytes, excluding keys.
    pub fn len_bytes(&self) -> usize {
        self.result.bytes.len() + self.writes.iter().map(|(_, write)| write.len()).sum::<usize>()
    }
}

/// What one command store knows of one transaction.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Command {
    status: Status,
    promised: Ballot,
    accepted: Ballot,
    scope: Option<Scope>,
    txn: Option<Txn>,
    execute_at: Option<Timestamp>,
    rejected: bool,
    privileged_vote: bool,
    deps_known: DepsKnown,
    deps: Deps,
    outcome: Option<Arc<Outcome>>,
    durability: Durability,
    parts: Option<Arc<Parts>>,
}

/// The changed fields of a [`Command`], as appended to the journal. `None` means unchanged.
///
/// Replay folds the deltas in append order and makes no decision again.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct CommandDiff {
    /// New status.
    pub status: Option<Status>,
    /// New promised ballot.
    pub promised: Option<Ballot>,
    /// Ballot of the Accept or Commit that the replica accepted.
    pub accepted: Option<Ballot>,
    /// The transaction's known keys. A full route replaces a partial key set.
    pub scope: Option<Scope>,
    /// The transaction's definition.
    pub txn: Option<Txn>,
    /// Witnessed, proposed or decided execution time.
    pub execute_at: Option<Timestamp>,
    /// Whether the replica's PreAccept vote rejected the transaction.
    pub rejected: Option<bool>,
    /// Whether this replica voted for the fast path after receiving the privileged coordinator's vote.
    pub privileged_vote: Option<bool>,
    /// Dependencies on this store's keys and the phase they come from. An empty `Unknown` set clears them.
    pub deps: Option<(DepsKnown, Deps)>,
    /// Writes and result.
    pub outcome: Option<Arc<Outcome>>,
    /// New durability level.
    pub durability: Option<Durability>,
    /// Other commands that reach `durability`. A delta that has them sets no other field.
    #[serde(skip)]
    pub also_durable: Option<Vec<TxnId>>,
    /// What to add to the parts of a split bundle.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parts: Option<Arc<Parts>>,
    /// The bytes of the body that the writes of `outcome` lack. Only a delta in the journal has any.
    #[serde(skip)]
    pub excerpts: Option<Arc<Vec<Excerpt>>>,
    /// Replaces `deps`, and only in the journal.
    #[serde(skip)]
    pub indexed_deps: Option<Arc<IndexedDeps>>,
    /// Set only in the journal, in a shared record and in a delta that refers to one.
    #[serde(skip)]
    pub sharing: Option<Sharing>,
}

impl CommandDiff {
    /// The delta that raises the durability.
    pub fn durable(durability: Durability) -> Self {
        Self { durability: Some(durability), ..Self::default() }
    }

    /// Whether nothing changes.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl Command {
    /// Coordination status.
    pub fn status(&self) -> Status {
        self.status
    }

    /// Highest ballot promised.
    pub fn promised(&self) -> Ballot {
        self.promised
    }

    /// Ballot of the last Accept or Commit that the replica accepted.
    pub fn accepted(&self) -> Ballot {
        self.accepted
    }

    /// The full route, once known.
    pub fn route(&self) -> Option<&Route> {
        self.scope.as_ref().and_then(Scope::route)
    }

    /// The transaction's known keys.
    pub fn scope(&self) -> Option<&Scope> {
        self.scope.as_ref()
    }

    /// The definition, once known.
    pub fn txn(&self) -> Option<&Txn> {
        self.txn.as_ref()
    }

    /// Witnessed, proposed or decided execution time, as the status says.
    pub fn execute_at(&self) -> Option<Timestamp> {
        self.execute_at
    }

    /// Whether the stored PreAccept vote rejected the transaction.
    pub fn rejected(&self) -> bool {
        self.rejected
    }

    /// Whether this replica voted for the fast path together with the privileged coordinator.
    pub fn privileged_vote(&self) -> bool {
        self.privileged_vote
    }

    /// The protocol phase that the dependencies come from.
    pub fn deps_known(&self) -> DepsKnown {
        self.deps_known
    }

    /// Dependencies on this store's keys.
    pub fn deps(&self) -> &Deps {
        &self.deps
    }

    /// Writes and result, once known.
    pub fn outcome(&self) -> Option<&Arc<Outcome>> {
        self.outcome.as_ref()
    }

    /// How widely the outcome is known to be persisted.
    pub fn durability(&self) -> Durability {
        self.durability
    }

    /// Whether the transaction is a bundle that may be split.
    #[inline]
    pub fn can_split(&self) -> bool {
        self.txn.as_ref().is_some_and(|txn| bundle::can_split(&txn.body))
    }

    /// What the store keeps of a split bundle.
    #[inline]
    pub fn parts(&self) -> Option<&Parts> {
        self.parts.as_deref()
    }

    /// Whether the store has applied this bundle at `key` before it could at all its keys.
    #[inline]
    pub fn is_applied_early(&self, key: &Key) -> bool {
        self.parts().is_some_and(|parts| parts.applied.binary_search(key).is_ok())
    }

    /// The writes of the outcome, or without one those of the stored parts. `language` must know the body's format.
    pub fn known_writes(&self, id: TxnId, language: &dyn Semantics) -> Vec<(Key, Bytes)> {
        if let Some(outcome) = &self.outcome {
            return outcome.writes.clone();
        }
        match (&self.txn, self.execute_at, self.route(), self.parts()) {
            (Some(txn), Some(at), Some(route), Some(parts)) => {
                bundle::execute_parts(language, &txn.body, (id, at), route.keys(), &parts.data).writes
            }
            _ => Vec::new(),
        }
    }

    /// Whether this replica's stored vote could be part of a fast-path quorum for `id`.
    pub fn accepts_fast_path(&self, id: TxnId) -> bool {
        if id.shape().fast_path.is_privileged() {
            self.privileged_vote
        } else {
            self.execute_at == Some(id.as_timestamp())
        }
    }

    /// Checks that `diff` is a legal transition from the current state.
    ///
    /// Fails on a status change that [`Status::may_move_to`] forbids, a lower promised ballot, or `accepted` above
    /// `promised`. Each is a bug in the state machine that would break agreement.
    pub fn allows(&self, diff: &CommandDiff) -> Result<(), String> {
        let promised = diff.promised.unwrap_or(self.promised);
        let accepted = diff.accepted.unwrap_or(self.accepted);
        if promised < self.promised {
            return Err(format!("promised ballot decreases from {:?} to {promised:?}", self.promised));
        }
        if accepted > promised {
            return Err(format!("accepted {accepted:?} is above promised {promised:?}"));
        }
        match diff.status {
            Some(next) if !self.status.may_move_to(next, self.accepted, diff.accepted.unwrap_or(promised)) => {
                Err(format!("{:?} may not become {next:?}", self.status))
            }
            _ => Ok(()),
        }
    }

    /// Folds one delta into the state: the only way it changes, live and on replay alike.
    pub fn fold(&mut self, diff: &CommandDiff) {
        if diff.is_dangling() {
            *self = Self::default();
            return;
        }
        if let Some(promised) = diff.promised {
            self.promised = promised;
        }
        if let Some(status) = diff.status {
            self.status = status;
        }
        if let Some(accepted) = diff.accepted {
            self.accepted = accepted;
        }
        self.fold_fields(diff);
        if self.status == Status::Invalidated {
            self.execute_at = None;
            self.deps_known = DepsKnown::Unknown;
            self.deps = Deps::NONE;
            self.outcome = None;
        }
    }

    fn fold_fields(&mut self, diff: &CommandDiff) {
        if let Some(scope) = &diff.scope {
            self.scope = Some(scope.clone());
        }
        if let Some(txn) = &diff.txn {
            self.txn = Some(txn.clone());
        }
        if let Some(at) = diff.execute_at {
            self.execute_at = Some(at);
        }
        if let Some(rejected) = diff.rejected {
            self.rejected = rejected;
        }
        if let Some(vote) = diff.privileged_vote {
            self.privileged_vote = vote;
        }
        if let Some((known, deps)) = &diff.deps {
            self.deps_known = *known;
            self.deps = deps.clone();
        }
        // If the route was in a deleted segment, the command is garbage-collected, or a later delta has all of it.
        if let Some(indexed) = &diff.indexed_deps
            && let Some(Scope::Full(route)) = &self.scope
        {
            self.deps_known = indexed.known;
            self.deps = indexed.restore(route.keys());
        }
        match (&diff.outcome, &diff.excerpts, &self.txn) {
            (Some(outcome), None, _) => self.outcome = Some(outcome.clone()),
            (Some(outcome), Some(excerpts), Some(txn)) => {
                self.outcome = excerpt::restore(outcome, excerpts, &txn.body.bytes).map(Arc::new);
                invariant!(self.outcome.is_some(), "the excerpts of an outcome lie within its transaction's body");
            }
            // If the body was in a deleted segment, the command is garbage-collected, or a later delta has all of it.
            _ => {}
        }
        if let Some(durability) = diff.durability {
            self.durability = self.durability.max(durability);
        }
        if let Some(added) = &diff.parts {
            Arc::make_mut(self.parts.get_or_insert_default()).merge(added);
        }
        // No read is served once the outcome is known, and both together may not fit into one record.
        if let Some(parts) = self.parts.as_mut().filter(|_| self.outcome.is_some()) {
            Arc::make_mut(parts).data = Vec::new();
        }
    }

    /// The whole state as a single delta, which journal compaction copies forward.
    pub fn to_diff(&self) -> CommandDiff {
        let diff = CommandDiff {
            status: (self.status != Status::NotDefined).then_some(self.status),
            promised: (!self.promised.is_zero()).then_some(self.promised),
            accepted: (!self.accepted.is_zero()).then_some(self.accepted),
            scope: self.scope.clone(),
            txn: self.txn.clone(),
            execute_at: self.execute_at,
            rejected: self.rejected.then_some(true),
            privileged_vote: self.privileged_vote.then_some(true),
            deps: (self.deps_known != DepsKnown::Unknown).then(|| (self.deps_known, self.deps.clone())),
            outcome: self.outcome.clone(),
            durability: (self.durability != Durability::NotDurable).then_some(self.durability),
            also_durable: None,
            parts: self.parts.clone(),
            excerpts: None,
            indexed_deps: None,
            sharing: None,
        };
        paranoid!(Self::replayed(&diff) == *self, "compaction copies the whole state of a command");
        diff
    }

    fn replayed(diff: &CommandDiff) -> Self {
        let mut command = Self::default();
        command.fold(diff);
        command
    }
}
