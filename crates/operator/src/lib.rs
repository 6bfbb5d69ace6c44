//! What the operator's commands share: confirmations, connection settings and the administrator of hardened tables.
#![deny(missing_docs)]

mod administrator;
mod confirm;
mod connection;
mod current;
mod identities;
mod links;
mod saved_policy;
mod takeover;

pub use administrator::Administrator;
pub use confirm::Confirm;
pub use connection::{ask, contacts, with_tls_defaults};
pub use current::Current;
pub use identities::{IdentityAnswer, IdentitySurvey};
pub use saved_policy::{admin_secret_path, administrator_of, read_saved, save_policy};
pub use takeover::Takeover;

use std::io::Write;

/// Writes to standard output. Errors such as a closed pipe are ignored, so they do not change the exit code.
pub fn say(text: &str) {
    let mut out = std::io::stdout().lock();
    let _ = out.write_all(text.as_bytes()).and_then(|()| out.flush());
}
