//! Counts what has run on each path, and names what never did.

use super::path::Path;
use super::rules::Rule;
use super::statement::Kind;
use super::types::DOMAINS;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// Evidence that a path was really taken.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Proof {
    /// Two writes to one partition have the id of the same bundle.
    KeySharedInBundle,
    LoggedBatch,
    UnloggedBatch,
    CounterBatch,
    ConditionalBatch,
    WriteInTransaction,
    /// The quorum table has the writes of a run's batches.
    BatchWroteQuorumTable,
    SeveralPages,
    SerialRead,
    ReadInTransaction,
    Scan,
    TableScan,
    IndexRead,
    /// A write without a transaction id was answered before the cluster last reported the event as active.
    QuorumWriteDuringEvent,
    TransactionDuringEvent,
    TransactionAfterEvent,
    CopiedFromSnapshot,
    CopiedFromChange,
    Restored,
    /// A view had rows, and they were those of its base.
    ViewEqualsBase,
    UniqueLookup,
    WriteByUniqueValue,
    ReadThroughReferences,
    WriteThroughReferences,
    ReadAfterUncommittedWrite,
    RowImage,
    WriteHiddenFromSnapshot,
    /// A strict table has refused a statement. These are due on every path with a transactional table.
    StrictOverflow,
    StrictNull,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fact {
    /// A statement has succeeded, and is compared.
    Success,
    /// A statement has failed, and the class of its error is compared.
    Error,
    Ran(Kind),
    /// A rule has excepted a statement of this kind.
    Excepted(Kind),
    Rule(Rule),
    Proof(Proof),
}

#[derive(Default)]
pub(super) struct Coverage {
    /// By the name of the path.
    facts: BTreeMap<&'static str, BTreeMap<Fact, usize>>,
    /// The types of the key columns, and of the columns that cases have written.
    pub(super) key_types: BTreeSet<&'static str>,
    pub(super) value_types: BTreeSet<&'static str>,
    /// What the nodes' metrics have failed to show.
    pub(super) unproven: BTreeSet<&'static str>,
    /// Why runs were repeated.
    pub(super) obstacles: Vec<String>,
}

impl Coverage {
    pub(super) fn count(&mut self, path: &'static Path, facts: impl IntoIterator<Item = Fact>) {
        let counts = self.facts.entry(path.name).or_default();
        for fact in facts {
            *counts.entry(fact).or_default() += 1;
        }
    }

    fn of(&self, path: &str, fact: Fact) -> usize {
        self.facts.get(path).and_then(|counts| counts.get(&fact)).copied().unwrap_or(0)
    }

    /// What should have run on these paths and has not.
    pub(super) fn gaps(&self, paths: &[&'static Path]) -> Vec<String> {
        let mut gaps = Vec::from_iter(self.unproven.iter().map(|claim| format!("no metric shows that {claim}")));
        for Path { name, table, proofs, one_in, .. } in paths {
            let strict = [Proof::StrictOverflow, Proof::StrictNull].iter().filter(|_| table.is_transactional());
            let unproven = proofs.iter().chain(strict).filter(|proof| self.of(name, Fact::Proof(**proof)) == 0);
            gaps.extend(unproven.map(|proof| format!("{name}: nothing proves {proof:?}")));
            // A path that takes few cases may miss a rare kind.
            let is_missing =
                |kind: &&Kind| self.of(name, Fact::Ran(**kind)) + self.of(name, Fact::Excepted(**kind)) == 0;
            let missing = Kind::ALL.iter().filter(is_missing).filter(|_| one_in[0] == 1);
            gaps.extend(missing.map(|kind| format!("{name}: no statement with {kind:?} has succeeded")));
            if self.of(name, Fact::Success) <= 5 * self.of(name, Fact::Error) {
                gaps.push(format!("{name}: too few statements have succeeded"));
            }
        }
        for domain in DOMAINS.iter() {
            if domain.is_ordered() && !self.key_types.contains(domain.name.as_str()) {
                gaps.push(format!("no key has the type {}", domain.name));
            }
            if !self.value_types.contains(domain.name.as_str()) {
                gaps.push(format!("no value has the type {}", domain.name));
            }
        }
        gaps
    }
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (path, counts) in &self.facts {
            writeln!(
                f,
                "{path}: {} results and {} errors compared",
                self.of(path, Fact::Success),
                self.of(path, Fact::Error)
            )?;
            let mut proofs = Vec::new();
            let mut rules = Vec::new();
            for (fact, count) in counts {
                match fact {
                    Fact::Proof(proof) => proofs.push(format!("{proof:?} {count}")),
                    Fact::Rule(rule) => rules.push(format!("{rule:?} {count}")),
                    _ => {}
                }
            }
            writeln!(f, "    proofs: {}", proofs.join(", "))?;
            if !rules.is_empty() {
                writeln!(f, "    exceptions: {}", rules.join(", "))?;
            }
        }
        writeln!(f, "{} runs were repeated", self.obstacles.len())?;
        self.obstacles.iter().take(5).try_for_each(|obstacle| writeln!(f, "    after {obstacle}"))
    }
}
