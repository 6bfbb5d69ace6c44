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

use crate::e2e::cluster::processes::QUORUM_TIMEOUT;
use crate::e2e::cluster::{TempDir, three_nodes};
use format::CaseFile;
use run::Runner;
use settings::Config;
use std::path::Path;

fn has_wanted_case(path: &Path) -> bool {
    let file = std::fs::read_to_string(path).ok().and_then(|text| CaseFile::parse(&text).ok());
    // The run reports a file that cannot be read.
    file.is_none_or(|file| file.cases.iter().any(|case| files::is_wanted(&case.name)))
}

/// A test that ran all files would exceed its time limit on busy cores.
async fn check_third_of_files(index: usize) {
    assert!(files::case_files().iter().any(|file| has_wanted_case(file)), "CONFORMANCE_CASE matches no case");
    let dir = TempDir::new("conformance");
    let mut config = Config::default();
    config.quorum.timeout = QUORUM_TIMEOUT;
    let cluster = three_nodes(&dir, config).await;
    let runner = Runner::new(cluster.contacts());
    let mut results = Vec::new();
    for file in files::case_files().into_iter().skip(index).step_by(3) {
        results.extend(runner.run_file(&file).await);
    }
    assert!(cluster.stop().expect("the cluster stops"), "shutdown timed out");
    let total = results.len();
    let failures: Vec<String> = results.into_iter().filter_map(Result::err).collect();
    assert!(failures.is_empty(), "{} of {total} cases failed:\n{}", failures.len(), failures.join("\n"));
}

#[tokio::test]
async fn the_first_third_of_the_cases_holds() {
    check_third_of_files(0).await;
}

#[tokio::test]
async fn the_second_third_of_the_cases_holds() {
    check_third_of_files(1).await;
}

#[tokio::test]
async fn the_last_third_of_the_cases_holds() {
    check_third_of_files(2).await;
}
