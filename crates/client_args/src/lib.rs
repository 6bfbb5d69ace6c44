//! The address, login and TLS options of every sub-command that connects to a cluster.

mod args;
mod contact;
mod key;
mod password;
mod prompt;

pub use args::{Security, SecurityArgs};
pub use contact::parse_contact;
pub use key::read_key_file;
pub use password::{Password, read_password_file};
pub use prompt::prompt_password;

/// A password or certificate cannot be obtained. The message never contains a secret.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{0}")]
pub struct Error(String);
