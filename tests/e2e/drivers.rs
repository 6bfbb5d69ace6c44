//! Runs the suites in `tests/drivers`, each against its own three processes.
//!
//! Run `tests/drivers/install` first, and set `ACCORDD_PYTHON` to the Python in `.venv`.

use std::path::Path;
use std::process::Command;
use std::sync::{Mutex, PoisonError};

fn run(script: &str, arguments: &[&str]) {
    // The drivers keep their short default timeouts, which several JVMs starting at once could exceed.
    static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());
    let _guard = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
    let python = std::env::var("ACCORDD_PYTHON").expect("set ACCORDD_PYTHON to a Python with cassandra-driver");
    let mut command = Command::new(python);
    command.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/drivers").join(script));
    let output = command.arg(env!("CARGO_BIN_EXE_accordd")).args(arguments).output().expect("Python starts");
    let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{out}\n{err}");
}

#[test]
#[ignore = "needs tests/drivers/install python"]
fn python_protocol_versions() {
    run("test_protocol_versions.py", &[]);
}

#[test]
#[ignore = "needs tests/drivers/install python"]
fn python_quorum_tables() {
    run("test_quorum_tables.py", &[]);
}

#[test]
#[ignore = "needs tests/drivers/install python"]
fn python_convergence_of_quorum_tables() {
    run("test_quorum_convergence.py", &[]);
}

#[test]
#[ignore = "needs tests/drivers/install python"]
fn python_mode_change() {
    run("test_mode_change.py", &[]);
}

#[test]
#[ignore = "needs tests/drivers/install python"]
fn python_schema_changes() {
    run("test_schema_changes.py", &[]);
}

#[test]
#[ignore = "needs tests/drivers/install python"]
fn python_quorum_conditions() {
    run("test_quorum_conditions.py", &[]);
}

#[test]
#[ignore = "needs tests/drivers/install python"]
fn python_default_retry_policy() {
    run("test_retries.py", &[]);
}

#[test]
#[ignore = "needs tests/drivers/install python, and --features mutants"]
fn python_ttls_after_stalls() {
    run("test_stalls.py", &[]);
}

#[test]
#[ignore = "needs tests/drivers/install python"]
fn python_driver_and_example() {
    run("run.py", &["python"]);
}

#[test]
#[ignore = "needs tests/drivers/install java"]
fn java_driver_and_example() {
    run("run.py", &["java"]);
}

#[test]
#[ignore = "needs tests/drivers/install java"]
fn java_request_ids_and_feed() {
    run("run.py", &["java-helpers"]);
}

#[test]
#[ignore = "needs tests/drivers/install python"]
fn python_package_knows_its_outcomes() {
    run("test_outcomes.py", &["python"]);
}

#[test]
#[ignore = "needs tests/drivers/install java"]
fn java_package_knows_its_outcomes() {
    run("test_outcomes.py", &["java"]);
}

#[test]
#[ignore = "needs tests/drivers/install node"]
fn node_driver_reaches_its_region() {
    run("test_outcomes.py", &["node"]);
}

#[test]
#[ignore = "needs tests/drivers/install go"]
fn gocql_package_knows_its_outcomes() {
    run("test_outcomes.py", &["go"]);
}

#[test]
#[ignore = "needs tests/drivers/install java"]
fn java_through_the_gateway() {
    run("gateway.py", &["java"]);
}

#[test]
#[ignore = "needs tests/drivers/install go"]
fn gocql_through_the_gateway() {
    run("gateway.py", &["gocql"]);
}

#[test]
#[ignore = "needs tests/drivers/install java"]
fn java_retries_beside_a_sick_node() {
    run("run.py", &["java-sick-node"]);
}

#[test]
#[ignore = "needs tests/drivers/install java"]
fn java_scans_by_token_ranges_on_one_node_and_after_a_removal() {
    run("token_ranges.py", &[]);
}

#[test]
#[ignore = "needs tests/drivers/install java"]
fn java_writes_and_reads_every_table_of_the_schema_files() {
    run("run.py", &["schemas"]);
}

#[test]
#[ignore = "needs tests/drivers/install go"]
fn gocql_driver_and_example() {
    run("run.py", &["gocql"]);
}

#[test]
#[ignore = "needs tests/drivers/install go"]
fn gocql_v2_driver() {
    run("run.py", &["gocql-v2"]);
}

#[test]
#[ignore = "needs tests/drivers/install node"]
fn node_driver_and_example() {
    run("run.py", &["node"]);
}

#[test]
#[ignore = "needs tests/drivers/install python"]
fn python_and_cqlsh_log_in_with_and_without_tls() {
    run("logins.py", &["python"]);
}

#[test]
#[ignore = "needs tests/drivers/install go"]
fn gocql_logs_in_with_and_without_tls() {
    run("logins.py", &["gocql"]);
}

#[test]
#[ignore = "needs tests/drivers/install node"]
fn node_logs_in_with_and_without_tls() {
    run("logins.py", &["node"]);
}

#[test]
#[ignore = "needs tests/drivers/install python"]
fn python_cqlengine_syncs_models_and_queries_by_index() {
    run("run.py", &["cqlengine"]);
}

#[test]
#[ignore = "needs tests/drivers/install python"]
fn python_package_installs_from_a_wheel_and_from_git() {
    run("packages.py", &["python"]);
}

#[test]
#[ignore = "needs tests/drivers/install java"]
fn java_package_runs_from_its_jar() {
    run("packages.py", &["java"]);
}

#[test]
#[ignore = "needs tests/drivers/install go"]
fn gocql_package_installs_from_an_archive_and_from_git() {
    run("packages.py", &["go"]);
}

#[test]
#[ignore = "needs tests/drivers/install python"]
fn python_requests_in_a_frozen_or_killed_node() {
    run("test_resends.py", &["python", "FrozenNode", "KilledCoordinator"]);
}

#[test]
#[ignore = "needs tests/drivers/install java"]
fn java_requests_in_a_frozen_node() {
    run("test_resends.py", &["java", "FrozenNode"]);
}

#[test]
#[ignore = "needs tests/drivers/install python"]
fn python_wrong_clocks_lose_no_write() {
    run("test_write_order.py", &["python", "Clocks"]);
}

#[test]
#[ignore = "needs tests/drivers/install python"]
fn python_writes_beside_faults() {
    run("test_resends.py", &["python", "ShortRun"]);
}

#[test]
#[ignore = "needs tests/drivers/install java"]
fn java_writes_beside_faults() {
    run("test_resends.py", &["java", "ShortRun"]);
}

#[test]
#[ignore = "needs tests/drivers/install go"]
fn gocql_writes_beside_faults() {
    run("test_resends.py", &["gocql", "ShortRun"]);
}

#[test]
#[ignore = "needs tests/drivers/install node"]
fn node_writes_beside_faults() {
    run("test_resends.py", &["node", "ShortRun"]);
}

#[test]
#[ignore = "needs tests/drivers/install python"]
fn python_loads_without_faults() {
    run("test_write_order.py", &["python", "Loads"]);
}

#[test]
#[ignore = "needs tests/drivers/install java"]
fn java_loads_without_faults() {
    run("test_write_order.py", &["java", "Loads"]);
}

#[test]
#[ignore = "needs tests/drivers/install go"]
fn gocql_loads_without_faults() {
    run("test_write_order.py", &["gocql", "Loads"]);
}

#[test]
#[ignore = "needs tests/drivers/install node"]
fn node_loads_without_faults() {
    run("test_write_order.py", &["node", "Loads"]);
}

/// Frameworks on top of the drivers, long runs, and what takes long to build or to start.
mod exhaustive {
    use super::run;

    #[test]
    #[ignore = "needs tests/drivers/install python"]
    fn python_writes_beside_many_faults() {
        run("test_resends.py", &["python", "LongRun"]);
    }

    #[test]
    #[ignore = "needs tests/drivers/install java"]
    fn java_writes_beside_many_faults() {
        run("test_resends.py", &["java", "LongRun"]);
    }

    #[test]
    #[ignore = "needs tests/drivers/install go"]
    fn gocql_writes_beside_many_faults() {
        run("test_resends.py", &["gocql", "LongRun"]);
    }

    #[test]
    #[ignore = "needs tests/drivers/install node"]
    fn node_writes_beside_many_faults() {
        run("test_resends.py", &["node", "LongRun"]);
    }

    #[test]
    #[ignore = "needs tests/drivers/install go"]
    fn gocql_v2_writes_beside_many_faults() {
        run("test_resends.py", &["gocql-v2", "LongRun"]);
    }

    #[test]
    #[ignore = "needs tests/drivers/install java"]
    fn java_pekko_persistence_tck() {
        run("run.py", &["pekko"]);
    }

    #[test]
    #[ignore = "needs tests/drivers/install java"]
    fn java_flyway_applies_migrations() {
        run("run.py", &["flyway"]);
    }

    #[test]
    #[ignore = "needs tests/drivers/install java"]
    fn java_package_installs_with_maven() {
        run("packages.py", &["maven"]);
    }

    #[test]
    #[ignore = "needs tests/drivers/install rust"]
    fn rust_scylla_driver_runs_a_bank() {
        run("run.py", &["scylla"]);
    }

    #[test]
    #[ignore = "needs tests/drivers/install java"]
    fn java_logs_in_with_and_without_tls() {
        run("logins.py", &["java"]);
    }
}
