//! Runs the conformance cases against three nodes. See `tests/conformance/README.md`.
//!
//! `CONFORMANCE_FILES` names more files, separated by `:` or `,`, absolute or relative to the caller's directory.
//! `CONFORMANCE_CASE` selects cases by name, separated by `,`; a trailing `*` matches any suffix.

pub(crate) mod compare;
pub(crate) mod cql_type;
pub(crate) mod files;
pub(crate) mod format;
pub(crate) mod literal;
pub(crate) mod order;
pub(crate) mod report;
pub(crate) mod run;
pub(crate) mod value;

use crate::cluster::{TempDir, three_nodes};
use accordd::config::Config;
use report::Report;
use run::Runner;

#[tokio::test]
async fn conformance_cases_hold() {
    let dir = TempDir::new("conformance");
    let cluster = three_nodes(&dir, Config::default()).await;
    let mut report = Report::new(Vec::new());
    let runner = Runner::new(cluster.contacts());
    for file in files::case_files() {
        runner.run_file(&file, &mut report).await;
    }
    report.print();
    assert!(cluster.stop().expect("the cluster stops"), "shutdown timed out");
    assert!(report.is_good(), "cases failed, see the report above");
}
