//! The reports of the TPC-C commands.

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;

use super::schema::Scale;
use crate::report::CheckLine;

/// Every report has this label.
pub(super) const NOTICE: &str = "derived from TPC-C; not an audited result, and not comparable with published ones";

/// The report of `tpcc init`.
#[derive(Debug, Clone, Serialize)]
pub struct TpccInitReport {
    pub notice: &'static str,
    pub keyspace: String,
    #[serde(flatten)]
    pub scale: Scale,
    pub rows: u64,
    pub total_s: f64,
}

/// The report of `tpcc check`.
#[derive(Debug, Clone, Serialize)]
pub struct TpccCheckReport {
    pub notice: &'static str,
    pub keyspace: String,
    #[serde(flatten)]
    pub scale: Scale,
    /// The rows read, by table.
    pub rows: BTreeMap<&'static str, u64>,
    /// 2 if the first pass over the rows found a violation.
    pub passes: u32,
    pub checks: Vec<CheckLine>,
}

/// The part of a run's report that is specific to TPC-C.
#[derive(Debug, Clone, Serialize)]
pub struct TpccInfo {
    pub notice: &'static str,
    pub keyspace: String,
    #[serde(flatten)]
    pub population: Scale,
    pub seed: u64,
    /// New-Orders per minute, including those that were meant to roll back.
    pub tpmc: f64,
    pub counts: Counts,
}

/// The events of a run, including its warm-up.
#[derive(Debug, Clone, Copy, Default, Serialize)]
pub struct Counts {
    pub transactions: u64,
    /// Payments of customers with bad credit.
    pub interactive: u64,
    /// Interactive transactions that a client began again.
    pub client_retries: u64,
    /// Attempts that a coordinator repeated because their keys had changed. Those of failed transactions are unknown.
    pub wrong_guesses: u64,
    /// New-Orders with an unused item.
    pub rollbacks: u64,
    /// Districts in which a Delivery found no new order.
    pub skipped_districts: u64,
}

impl fmt::Display for Scale {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} warehouse{}", self.warehouses, if self.warehouses == 1 { "" } else { "s" })?;
        if self.is_scaled_down() {
            write!(f, ", scaled down to {} customers per district and {} items", self.customers, self.items)?;
        }
        Ok(())
    }
}

impl TpccInitReport {
    pub(crate) fn text(&self) -> String {
        let Self { notice, keyspace, scale, rows, total_s } = self;
        format!("{keyspace}: {scale}; {rows} rows loaded in {total_s:.1} s\nnote: {notice}\n")
    }
}

impl TpccCheckReport {
    /// Whether every condition holds.
    pub fn is_ok(&self) -> bool {
        self.checks.iter().all(|check| check.ok)
    }

    /// The lines before those of the checks.
    pub(crate) fn heading(&self) -> String {
        let Self { notice, keyspace, scale, rows, passes, .. } = self;
        format!("{keyspace}: {scale}; {} rows read, passes {passes}\nnote: {notice}\n", rows.values().sum::<u64>())
    }
}

impl TpccInfo {
    pub(crate) fn result_lines(&self) -> [String; 2] {
        let Counts { transactions, interactive, client_retries, wrong_guesses, rollbacks, skipped_districts } =
            self.counts;
        [
            format!("tpmC: {:.0} ({})", self.tpmc, self.notice),
            format!(
                "with the warm-up: {transactions} transactions, {interactive} interactive, {client_retries} client retries, \
                 {wrong_guesses} wrong guesses, {rollbacks} rollbacks, {skipped_districts} skipped districts"
            ),
        ]
    }
}

impl fmt::Display for TpccInfo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "tpcc without think times, {}, seed {}", self.population, self.seed)
    }
}
