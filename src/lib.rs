//! Assembles the workspace's crates into the `accordd` program. It contains no protocol logic.
//!
//! - [`config`]: the configuration file.
//! - [`node`]: a running node.
//! - [`command`]: one module per sub-command.

pub mod clock;
pub mod command;
pub mod config;
pub mod entropy;
mod error;
mod lock;
mod logging;
pub mod memory;
pub mod node;

pub use error::Error;
pub use logging::LogFormat;
