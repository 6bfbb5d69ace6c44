//! The requests of `accordd check` on the client port.

use crate::{Progress, Report};
use protocol::message::Service;
use serde::{Deserialize, Serialize};

/// The kind and version bytes that start a [`Request`], and a [`crate::Record`] on a peer link. MessagePack follows.
pub const PREFIX: [u8; 2] = Service::Check.prefix(1);

/// A request. A connection has at most one check.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Request {
    /// Starts a check.
    Start {
        /// Keyspaces and tables; all if it is empty.
        scopes: Vec<String>,
        /// See [`crate::Limits::rate`]. `None` is the node's setting.
        rate: Option<u64>,
        /// See [`crate::Limits::timeout`].
        timeout_ms: u32,
    },
    /// Asks for its state. The node cancels a check whose command has stopped asking.
    Poll,
}

/// The reply to either request.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Reply {
    /// The check goes on.
    Running(Progress),
    /// The check has ended.
    Done(Report),
    /// No node would serve the request.
    Refused(String),
    /// Another node may serve it, or this one later.
    Unavailable(String),
}
