//! A workload derived from TPC-C, revision 5.11. Comments cite the clauses of that specification, and
//! `docs/reference/workloads.md` lists the deviations from it.

mod args;
mod check;
mod conditions;
mod delivery;
mod draw;
mod init;
mod input;
mod new_order;
mod payment;
mod population;
mod queries;
mod report;
mod run;
mod schema;
mod terminal;

use crate::error::Error;
use crate::progress::Progress;
use crate::report::Report;

pub use args::{DatabaseArgs, TpccAction, TpccArgs, TpccInitArgs, TpccRunArgs};
pub use report::{Counts, TpccCheckReport, TpccInfo, TpccInitReport};
pub use schema::Scale;

/// Runs one sub-command.
pub(crate) async fn command(action: &TpccAction, progress: &mut dyn Progress) -> Result<Report, Error> {
    match action {
        TpccAction::Init(args) => init::init(args, progress).await.map(Report::TpccInit),
        TpccAction::Run(args) => run::run(args, progress).await.map(|report| Report::Run(Box::new(report))),
        TpccAction::Check(args) => check::check(args, progress).await.map(Report::TpccCheck),
    }
}
