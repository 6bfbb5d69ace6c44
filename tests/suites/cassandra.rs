//! The tests that compare accordd with Cassandra, or import from it.

use super::{PROGRAM, ROOT, python, run, unittest};
use std::process::Command;

/// The options of the differential runs whose answers are recorded.
const FULL: [&str; 4] = ["--mode", "full", "--statements", "10000"];
const OFF: [&str; 4] = ["--mode", "off", "--statements", "6000"];
const VIEWS: [&str; 3] = ["--views", "--statements", "2000"];

python_suites! { unittest, "needs tests/drivers/install python":
    differential_tester = "tests.differential.test_differential",
    differential_recorder = "tests.differential.test_recording",
}

/// A Cassandra node. Dropping it kills the node.
struct Cassandra {
    /// A fixed place, where `./test` finds the node if the test is interrupted.
    dir: String,
    host: String,
}

impl Cassandra {
    /// `net` is the third byte of its address, and `settings` are environment variables of `tests/tools/cassandra`.
    fn start(net: &str, settings: &[(&str, &str)]) -> Self {
        let dir = format!("{}/cassandra-{net}", env!("CARGO_TARGET_TMPDIR"));
        let this = Self { dir, host: format!("127.0.{net}.1") };
        this.remove();
        // The node shares the cores with other tests, and is slowest while it loads its classes.
        let shared = [("HEAP", "2g"), ("REQUEST_TIMEOUT", "60s"), ("JIT_LEVEL", "1")];
        run(this.tool("up").args([net, "1"]).envs(shared).envs(settings.iter().copied()));
        this
    }

    fn remove(&self) {
        let _ = self.tool("down").status();
        let _ = std::fs::remove_dir_all(&self.dir);
    }

    fn tool(&self, action: &str) -> Command {
        let mut command = Command::new(format!("{ROOT}/tests/tools/cassandra"));
        command.args([action, &self.dir]);
        command
    }
}

impl Drop for Cassandra {
    fn drop(&mut self) {
        self.remove();
    }
}

fn differential(options: &[&str], seed: &str) -> Command {
    let mut command = python("tests.differential");
    command.args(["--binary", PROGRAM, "--seed", seed]).args(options);
    command
}

fn replay(options: &[&str], name: &str) {
    run(differential(options, "1").args(["--replay", &format!("tests/differential/answers/{name}.json.xz")]));
}

#[test]
#[ignore = "needs tests/drivers/install python"]
fn recorded_answers_on_transactional_tables() {
    replay(&FULL, "full");
}

#[test]
#[ignore = "needs tests/drivers/install python"]
fn recorded_answers_on_quorum_tables() {
    replay(&OFF, "off");
}

#[test]
#[ignore = "needs tests/drivers/install python"]
fn recorded_answers_on_views() {
    replay(&VIEWS, "views");
}

#[test]
#[ignore = "needs tests/drivers/install python"]
fn permissions_of_every_statement() {
    run(python("tests.differential.permissions").args(["--binary", PROGRAM]));
}

fn migrate(net: &str, test: &str) {
    let features = "materialized_views_enabled: true\ndynamic_data_masking_enabled: true";
    let cassandra = Cassandra::start(net, &[("LOGINS", "true"), ("EXTRA", features)]);
    run(unittest(test).env("ACCORDD_CASSANDRA", &cassandra.host));
}

fn import_from_release(net: &str, version: &str, own_features: &str) {
    let features = format!(
        "network_authorizer: CassandraNetworkAuthorizer\nuser_defined_functions_enabled: true\n\
         tombstone_failure_threshold: 2000\n{own_features}"
    );
    let cassandra = Cassandra::start(net, &[("CASSANDRA_VERSION", version), ("LOGINS", "true"), ("EXTRA", &features)]);
    run(unittest("tests.migration.test_releases").env("ACCORDD_CASSANDRA", &cassandra.host));
}

mod exhaustive {
    use super::*;
    use std::time::{SystemTime, UNIX_EPOCH};

    #[test]
    #[ignore = "needs Python, Maven and micromamba"]
    fn live_move_of_an_application() {
        migrate("15", "tests.migration.test_move");
    }

    #[test]
    #[ignore = "needs Python, Maven and micromamba"]
    fn live_comparison_of_permissions() {
        let cassandra = Cassandra::start("14", &[("LOGINS", "true")]);
        run(python("tests.differential.permissions").args(["--binary", PROGRAM, "--cassandra", &cassandra.host]));
    }

    #[test]
    #[ignore = "needs Python, Maven and micromamba"]
    fn live_comparison_of_statements() {
        // With logins, Cassandra would read its role tables for each statement.
        let cassandra = Cassandra::start("9", &[("EXTRA", "materialized_views_enabled: true")]);
        let fresh = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_secs().to_string();
        for seed in ["1", &fresh] {
            println!("seed {seed}");
            for options in [&FULL[..], &OFF, &VIEWS] {
                run(differential(options, seed).args(["--cassandra", &cassandra.host]));
            }
        }
    }

    #[test]
    #[ignore = "needs Python, Maven and micromamba"]
    fn live_import() {
        migrate("13", "tests.migration.test_import");
    }

    #[test]
    #[ignore = "needs Python, Maven and micromamba"]
    fn live_import_from_4_1() {
        import_from_release("16", "4.1.10", "");
    }

    #[test]
    #[ignore = "needs Python, Maven and micromamba"]
    fn live_import_from_5_0() {
        import_from_release("17", "5.0.6", "cidr_authorizer: {class_name: CassandraCIDRAuthorizer}");
    }
}
