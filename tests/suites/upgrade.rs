//! The suites in `tests/upgrade`.

use super::{ROOT, run, unittest};
use std::process::Command;

/// Declares a module with the upgrade tests from a released commit.
macro_rules! upgrade {
    ($from:ident, $commit:literal: $($name:ident = $module:literal,)*) => {
        mod $from {
            use super::*;

            fn with_release(module: &str) -> Command {
                let binary = run(Command::new(format!("{ROOT}/tests/tools/build-release")).arg($commit));
                let mut command = unittest(module);
                command.env("ACCORDD_RELEASE", $commit).env("ACCORDD_RELEASE_BINARY", binary.trim_end());
                command
            }

            python_suites! { with_release, "needs Python and the git history": $($name = $module,)* }
        }
    };
}

upgrade! { upgrade_from_0_1, "c63537e":
    commands = "tests.upgrade.test_commands",
    data = "tests.upgrade.test_data_v1",
    interfaces = "tests.upgrade.test_interfaces",
    rebuild = "tests.upgrade.test_rebuild",
    rolling = "tests.upgrade.test_rolling_v1",
}

upgrade! { upgrade_from_0_2, "554b340":
    commands = "tests.upgrade.test_commands",
    data = "tests.upgrade.test_data_v2",
    interfaces = "tests.upgrade.test_interfaces",
    rebuild = "tests.upgrade.test_rebuild",
    rolling = "tests.upgrade.test_rolling_v2",
}
