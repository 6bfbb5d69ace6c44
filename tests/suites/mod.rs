//! Runs the Python suites and the simulator's commands as tests, so that one runner schedules them beside the others.
//!
//! Set `ACCORDD_PYTHON` to the Python in `.venv`, which `tests/drivers/install python` creates.

use crate::e2e::cluster::processes::PROGRAM;
use crate::tidy::files;
use std::fs;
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

/// `name` is that of a module, a class or a method.
fn unittest(name: &str) -> Command {
    let mut command = python("unittest");
    command.args(["--verbose", name]);
    command
}

/// Declares a test for each Python module, class or method.
macro_rules! python_suites {
    ($runner:ident, $needs:literal: $($name:ident = $module:expr,)*) => {$(
        #[test]
        #[ignore = $needs]
        fn $name() {
            run(&mut $runner($module));
        }
    )*};
}

/// Declares a module with a test for each of these methods of a Python class. Their names lack the prefix `test_`.
macro_rules! python_tests {
    ($module:ident = $class:literal: $($name:ident,)*) => {
        mod $module {
            use super::*;

            python_suites! { unittest, "needs tests/drivers/install python":
                $($name = concat!($class, ".test_", stringify!($name)),)*
            }
        }
    };
}

// After the macros, which they use.
mod cassandra;
mod containers;
mod hardened;
mod operations;
mod simulator;
mod upgrade;

python_suites! { unittest, "needs tests/drivers/install python":
    hardened_serial = "tests.hardened.test_serial",
    placement_as_drivers_compute_it = "tests.topology.test_drivers",
    many_workers = "tests.topology.test_workers",
    repeated_backup = "tests.operations.test_backup_leftovers.LeftoverTest.test_a_repeated_backup_starts_over_unless_it_may_resume_and_has_its_snapshot",
}

python_tests! { hardened_language = "tests.hardened.test_language.LanguageTest":
    every_variant_gives_the_results_of_a_quorum_table,
    a_lying_node_hides_and_invents_nothing,
    a_node_that_goes_back_in_time_brings_nothing_back,
    the_rows_survive_a_repair_a_revocation_and_a_move,
    a_limit_refuses_further_writes_and_loses_none,
}

python_tests! { copysets = "tests.topology.test_copysets.CopysetTest":
    a_new_cluster_forms_the_sets_that_the_driver_computes,
    two_data_centres_form_the_sets_that_the_driver_computes,
    a_replica_receives_and_journals_a_large_value_once,
    an_existing_cluster_keeps_its_tokens_until_the_operator_asks,
    a_move_waits_for_nodes_that_were_added_together_but_not_for_ever,
    a_configured_number_of_tokens_is_kept,
}

/// Whether `declarations`, the text of this folder's files, names the method, its class or its module.
fn is_declared(declarations: &str, module: &str, class: &str, method: &str) -> bool {
    let class = format!("{module}.{class}");
    let names = [module.to_owned(), class.clone(), format!("{class}.test_{method}")];
    let is_named = |name: &String| [",", ")"].iter().any(|end| declarations.contains(&format!("\"{name}\"{end}")));
    let heading = format!("\"{class}\":");
    let mut lists = declarations.split(&heading).skip(1).filter_map(|rest| rest.split_once('}'));
    names.iter().any(is_named) || lists.any(|(methods, _)| methods.contains(&format!(" {method},")))
}

#[test]
fn every_python_test_is_run() {
    let read = |path| fs::read_to_string(path).expect("readable");
    let declarations = String::from_iter(files(format!("{ROOT}/tests/suites").as_ref(), ".rs").into_iter().map(read));
    for path in files(format!("{ROOT}/tests").as_ref(), ".py") {
        // `e2e::drivers` runs the modules in tests/drivers.
        if path.starts_with(format!("{ROOT}/tests/drivers")) {
            continue;
        }
        let module = path.strip_prefix(ROOT).expect("below the root").with_extension("");
        let module = module.to_string_lossy().replace('/', ".");
        let text = read(path);
        let mut class = "";
        for (head, _) in text.lines().filter_map(|line| line.split_once(['(', ':'])) {
            if let Some(name) = head.strip_prefix("class ") {
                class = name;
            } else if let Some((_, method)) = head.split_once(" def test_") {
                let is_run = is_declared(&declarations, &module, class, method);
                assert!(is_run, "tests/suites does not run {module}.{class}.test_{method}");
            }
        }
    }
}
