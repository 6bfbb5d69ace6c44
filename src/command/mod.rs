//! The sub-commands of the binary, one file each. Each returns the exit code of the process.

pub mod backup;
pub mod check_config;
pub mod config;
pub mod cql;
pub mod demo;
pub mod dev;
pub mod gateway;
pub mod hardened;
pub mod init;
pub mod journal;
pub mod keygen;
pub mod manual;
pub mod node;
pub mod probe_hints;
pub mod probe_rows;
pub mod rebuild;
pub mod repair;
pub mod serve;
pub mod sim;
pub mod status;
pub mod verify_proof;
pub mod workload;

use crate::Error;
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

/// A runtime on the calling thread.
pub(crate) fn runtime() -> Result<tokio::runtime::Runtime, Error> {
    let built = tokio::runtime::Builder::new_current_thread().enable_all().build();
    built.map_err(|error| Error::Failed(format!("cannot start a runtime: {error}")))
}
