//! Runs the conformance cases against three nodes. See `tests/conformance/README.md`.
//!
//! `CONFORMANCE_FILES` names more files, separated by `:` or `,`, absolute or relative to the caller's directory.
//! `CONFORMANCE_CASE` selects cases by name, separated by `,`; a trailing `*` matches any suffix.

mod compare;
mod cql_type;
mod files;
mod format;
mod literal;
mod order;
mod run;
pub(crate) mod value;

use crate::e2e::cluster::{TempDir, three_nodes};
use run::Runner;
use settings::Config;

#[tokio::test]
async fn conformance_cases_hold() {
    let dir = TempDir::new("conformance");
    let cluster = three_nodes(&dir, Config::default()).await;
    let runner = Runner::new(cluster.contacts());
    let mut results = Vec::new();
    for file in files::case_files() {
        results.extend(runner.run_file(&file).await);
    }
    assert!(cluster.stop().expect("the cluster stops"), "shutdown timed out");
    let total = results.len();
    let failures: Vec<String> = results.into_iter().filter_map(Result::err).collect();
    assert!(total > 0, "CONFORMANCE_CASE matches no case");
    assert!(failures.is_empty(), "{} of {total} cases failed:\n{}", failures.len(), failures.join("\n"));
}
