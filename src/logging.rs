//! Logging to standard error, filtered by `RUST_LOG`.

use std::io::IsTerminal;
use tracing_subscriber::EnvFilter;

/// Installs the logger. `level` applies unless `RUST_LOG` is set.
pub(crate) fn start(level: &str) {
    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new(level));
    let lines = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr);
    // Keep a logger that is already installed, for example by a test.
    let _ = lines.with_target(false).with_ansi(std::io::stderr().is_terminal()).try_init();
}
