//! Runs the Python suites and the simulator's commands as tests, so that one runner schedules them beside the others.
//!
//! Set `ACCORDD_PYTHON` to the Python in `.venv`, which `tests/drivers/install python` creates.

use crate::e2e::cluster::processes::PROGRAM;
use std::process::Command;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

/// Runs `command` in the repository's root, prints its output and returns the standard output.
fn run(command: &mut Command) -> String {
    let output = command.current_dir(ROOT).output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    print!("{printed}{}", String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{command:?}: {}", output.status);
    printed
}

fn python(module: &str) -> Command {
    let program = std::env::var("ACCORDD_PYTHON").expect("set ACCORDD_PYTHON to a Python with cassandra-driver");
    let mut command = Command::new(program);
    command.env("ACCORDD_BINARY", PROGRAM).args(["-m", module]);
    command
}

fn unittest(module: &str) -> Command {
    let mut command = python("unittest");
    command.args(["--verbose", module]);
    command
}

/// Declares a test for each Python module.
macro_rules! python_suites {
    ($runner:ident, $needs:literal: $($name:ident = $module:literal,)*) => {$(
        #[test]
        #[ignore = $needs]
        fn $name() {
            run(&mut $runner($module));
        }
    )*};
}

// After the macro, which it uses.
mod upgrade;

python_suites! { unittest, "needs tests/drivers/install python":
    differential_tester = "tests.differential.test_differential",
    hardened_language = "tests.hardened.test_language",
    hardened_tables = "tests.hardened.test_hardened",
    hardened_serial = "tests.hardened.test_serial",
    hardened_trust = "tests.hardened.test_trust",
    placement_as_drivers_compute_it = "tests.topology.test_drivers",
    backup = "tests.operations.test_backup",
    backup_faults = "tests.operations.test_backup_faults",
    continuous_backup = "tests.operations.test_continuous_backup",
    feed = "tests.operations.test_feed",
    commands = "tests.operations.test_commands",
    console = "tests.operations.test_console",
    failures = "tests.operations.test_failures",
    health = "tests.operations.test_health",
    import = "tests.operations.test_import",
    monitoring = "tests.operations.test_monitoring",
    package = "tests.operations.test_package",
    setup = "tests.operations.test_setup",
    statistics = "tests.operations.test_statistics",
}

#[test]
fn every_python_suite_is_run() {
    let declared = [include_str!("mod.rs"), include_str!("upgrade.rs")].concat();
    // `e2e::drivers` runs the modules in tests/drivers.
    let suites = crate::tidy::files(format!("{ROOT}/tests").as_ref(), ".py").into_iter().filter(|path| {
        path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("test_"))
            && !path.starts_with(format!("{ROOT}/tests/drivers"))
    });
    for path in suites {
        let module = path.strip_prefix(ROOT).expect("below the root").with_extension("");
        let module = module.to_string_lossy().replace('/', ".");
        assert!(declared.contains(&format!("\"{module}")), "tests/suites does not run {module}");
    }
}

#[test]
#[ignore = "needs tests/drivers/install python"]
fn permissions_of_every_statement() {
    run(python("tests.differential.permissions").args(["--binary", PROGRAM]));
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

#[test]
#[ignore = "needs Python, Java 17 and Maven"]
fn migration_from_cassandra() {
    let features = "materialized_views_enabled: true\ndynamic_data_masking_enabled: true";
    let cassandra = Cassandra::start("13", &[("LOGINS", "true"), ("EXTRA", features)]);
    run(unittest("tests.migration.test_import")
        .arg("tests.migration.test_move")
        .env("ACCORDD_CASSANDRA", &cassandra.host));
}

#[test]
#[ignore = "needs Python, Java 17 and Maven"]
fn comparison_of_permissions_with_cassandra() {
    let cassandra = Cassandra::start("14", &[("LOGINS", "true")]);
    run(python("tests.differential.permissions").args(["--binary", PROGRAM, "--cassandra", &cassandra.host]));
}

#[test]
#[ignore = "needs Python, Java 17 and Maven"]
fn comparison_with_cassandra() {
    // With logins, Cassandra would read its role tables for each statement.
    let cassandra = Cassandra::start("9", &[]);
    let both = ["--binary", PROGRAM, "--cassandra", &cassandra.host];
    run(python("tests.differential").args(both).args(["--seed", "1", "--statements", "10000"]));
    run(python("tests.differential").args(both).args(["--seed", "1", "--statements", "6000", "--mode", "off"]));
}

mod simulator {
    use super::*;

    fn sim(arguments: &[&str]) {
        run(Command::new(PROGRAM).arg("sim").args(arguments));
    }

    #[test]
    #[ignore = "needs an optimised build"]
    fn fixed_seeds() {
        let seeds = std::env::var("SIM_SEEDS").unwrap_or_else(|_| "2000".to_owned());
        sim(&["run", "--from", "1", "--seeds", &seeds]);
    }

    #[test]
    #[ignore = "needs an optimised build"]
    fn regression_seeds() {
        sim(&["run", "--file", "tests/sim/seeds/regressions.txt"]);
    }

    #[test]
    #[ignore = "needs an optimised build"]
    fn a_crash_at_every_protocol_step() {
        sim(&["exhaustive", "--seed", "1"]);
    }

    #[test]
    #[ignore = "needs an optimised build"]
    fn determinism() {
        sim(&["determinism", "--from", "1", "--seeds", "50"]);
    }

    #[test]
    #[ignore = "needs an optimised build"]
    fn checkers_against_brute_force() {
        sim(&["selftest", "--seed", "1", "--histories", "20000"]);
    }
}
