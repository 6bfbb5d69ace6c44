//! The sub-commands of the binary, one file each. Each returns the exit code of the process.

mod backup;
mod check;
mod check_config;
mod config;
mod cql;
mod demo;
mod dev;
mod feed;
mod gateway;
mod hardened;
mod health;
mod help;
mod http;
mod import;
mod init;
mod journal;
mod keygen;
mod keys;
mod kubernetes;
mod line;
pub mod links;
mod manual;
mod members;
mod probe_hints;
mod probe_rows;
mod rebuild;
mod repair;
mod serve;
mod status;
mod verify_proof;
mod workload;

pub use line::main;

use node::Error;
use operator::say;
use std::path::PathBuf;
use tokio::signal::unix::{SignalKind, signal};

/// Exit code for success.
const OK: u8 = 0;
/// Exit code for a failed operation or check.
const FAILED: u8 = 1;

/// A runtime on the calling thread.
fn runtime() -> Result<tokio::runtime::Runtime, Error> {
    let built = tokio::runtime::Builder::new_current_thread().enable_all().build();
    built.map_err(|error| Error::Failed(format!("cannot start a runtime: {error}")))
}

/// Runs `work`. Returns `None` if SIGTERM or SIGINT comes first, which process 1 of a container would otherwise ignore.
async fn until_signal<T>(work: impl Future<Output = T>) -> Result<Option<T>, Error> {
    let listen = |kind| signal(kind).map_err(|error| Error::Failed(format!("cannot listen for signals: {error}")));
    let mut terminate = listen(SignalKind::terminate())?;
    let mut interrupt = listen(SignalKind::interrupt())?;
    tokio::select! {
        result = work => Ok(Some(result)),
        _ = terminate.recv() => Ok(None),
        _ = interrupt.recv() => Ok(None),
    }
}

/// The path of this program.
fn program() -> Result<PathBuf, Error> {
    std::env::current_exe().map_err(|error| Error::Failed(format!("cannot find the path of accordd: {error}")))
}

/// The error of a workload that failed without producing a report.
fn workload_error(error: ::workload::Error) -> Error {
    let message = format!("workload: {error}");
    match error {
        ::workload::Error::Usage(_) => Error::Config(message),
        _ => Error::Failed(message),
    }
}
