//! The client behind a relayed request, and the audit of what it asks of the node.

use super::Security;
use crate::clients::Client;
use crate::wire::truncate;
use access::{Event, Record};
use std::net::IpAddr;
use std::sync::Arc;

/// The sender of a request to [`crate::Relay::relay`].
#[derive(Clone, Debug)]
pub struct Caller {
    /// Whether the client is a superuser, or needs no login.
    pub is_operator: bool,
    /// No other connection of this process has this number.
    pub connection: u64,
    /// The role, if the client has logged in.
    pub role: Option<String>,
    /// The client's address.
    pub address: IpAddr,
    pub(crate) client: Arc<Client>,
}

impl Caller {
    /// The `DRIVER_NAME` that the client gave in STARTUP.
    pub fn driver_name(&self) -> Option<String> {
        self.client.info().driver_name
    }
}

impl Security {
    /// Records a backup, restore, repair or change of the nodes, or its refusal.
    pub fn audit_operation(&self, caller: &Caller, operation: &str, error: Option<&str>) {
        let event = if caller.is_operator || error.is_none() { Event::Operation } else { Event::Denied };
        self.record(&Record {
            statement: Some(truncate(operation, super::AUDIT_TEXT_MAX)),
            error: error.map(|error| truncate(error, super::AUDIT_TEXT_MAX)),
            ..Record::new(event, caller.role.as_deref(), Some(caller.address))
        });
    }
}
