//! The default seeds that run only quorum or hardened tables, with lying nodes.

use crate::hardened::{self, Check};
use crate::options::{Generator, Overrides};
use crate::report::{Counters, SeedReport, Violation};
use crate::world::stream;

/// Of a thousand default seeds that would draw a quorum table or a hardened one, how many run it. Signatures make a run
/// with a hardened table the most expensive of all.
const QUORUM_PERMILLE: u64 = 40;
const HARDENED_PERMILLE: u64 = 4;

impl Overrides {
    /// The options of `seed` if it runs quorum or hardened tables instead of transactions.
    pub fn quorum_options(&self, seed: u64) -> Option<hardened::Options> {
        let is_free = self.generator.is_none() && self.layout.is_none() && self.work.is_none();
        let is_asked_for = self.generator == Some(Generator::Quorum);
        let drawn = stream(seed, 94).below(1000);
        if !is_asked_for && (!is_free || drawn >= QUORUM_PERMILLE) {
            return None;
        }
        let options = hardened::Options { mutant: self.quorum_mutant, ..hardened::Options::of_seed(seed, None) };
        (is_asked_for || options.table.is_none() || drawn < HARDENED_PERMILLE).then_some(options)
    }
}

pub(crate) fn code_of(check: Check) -> &'static str {
    match check {
        Check::Authenticity => "Q-AUTH",
        Check::Freshness => "Q-FRESH",
        Check::Durability => "Q-DURABLE",
        Check::Seriality => "Q-SERIAL",
        Check::Accusation => "Q-ACCUSE",
        Check::Liveness => "Q-LIVE",
        Check::Convergence => "Q-CONV",
        Check::Cost => "Q-COST",
        Check::Cluster => "Q-CLUSTER",
    }
}

/// Adds the counts of the tables' `report`.
pub(crate) fn count(options: &hardened::Options, report: &hardened::Report, counters: &mut Counters) {
    let statements =
        if options.table.is_some() { "statements on hardened tables" } else { "statements that quorums served" };
    counters.add(statements, report.operations);
    counters.add("quorum: lies", report.acted.values().sum());
    for (name, count) in &report.counts {
        counters.add(&format!("quorum: {name}"), *count);
    }
}

/// Runs one seed. The events of the tables are not hashed, so the hash of their report stands for them.
pub(crate) fn run(options: &hardened::Options, print: Option<&mut dyn FnMut(&str)>) -> SeedReport {
    let report = hardened::run_traced(options, print);
    let mut counters = Counters::default();
    counters.add(if options.table.is_some() { "hardened seeds" } else { "quorum seeds" }, 1);
    count(options, &report, &mut counters);
    let hash = protocol::murmur3(format!("{report:?}").as_bytes()).cast_unsigned();
    let violation = report.violations.into_iter().next();
    SeedReport {
        seed: options.seed,
        events: 0,
        txns: 0,
        trace_hash: hash,
        shape_hash: hash,
        rest: None,
        counters,
        violation: violation.map(|found| Violation { checker: code_of(found.check), verdict: found.what }),
    }
}
