//! The sub-commands of the binary, one file each. Each returns the exit code of the process.

pub mod check_config;
pub mod config;
pub mod cql;
pub mod demo;
pub mod journal;
pub mod keygen;
pub mod probe_rows;
pub mod rebuild;
pub mod serve;
pub mod sim;
pub mod status;
pub mod workload;

use std::io::Write;

/// Exit code for success.
pub const OK: u8 = 0;
/// Exit code for a failed operation or check.
pub const FAILED: u8 = 1;

/// Writes to standard output. Errors such as a closed pipe are ignored, so they do not change the exit code.
pub(crate) fn say(text: &str) {
    let mut out = std::io::stdout().lock();
    let _ = out.write_all(text.as_bytes()).and_then(|()| out.flush());
}
