//! The first byte of every message that is not one of Accord. Peer links and the client port's relay share these values.

use super::{DELEGATE, INFORM_DELEGATED, INFORM_DURABLE, INFORM_TRACED, ReplyVerb, Verb};

macro_rules! services {
    ($($(#[$meaning:meta])+ $variant:ident = $byte:literal,)*) => {
        /// The part of a node that takes a message. The compiler refuses two with the same byte.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        #[repr(u8)]
        pub enum Service {
            $($(#[$meaning])+ $variant = $byte,)*
        }

        impl Service {
            /// The service of `message`. `None` for a message of Accord, and for an unknown one.
            pub const fn of(message: &[u8]) -> Option<Self> {
                match message {
                    $([$byte, ..] => Some(Self::$variant),)*
                    _ => None,
                }
            }

            const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => stringify!($variant),)*
                }
            }
        }
    };
}

services! {
    /// Quorum and hardened tables.
    QuorumTables = 0xd0,
    /// The cluster's metadata, the nodes' statuses, and `accordd node`.
    Cluster = 0xd1,
    /// `accordd backup`.
    Backup = 0xd2,
    /// The cluster time.
    Time = 0xd3,
    /// `accordd check` and its results.
    Check = 0xd4,
    /// The probes of the failure detector.
    Detector = 0xd5,
    /// The claims of programs.
    Claims = 0xd8,
    /// A message that one node of a distant data centre passes on to the others.
    Forwarding = 0xd9,
    /// `accordd keys`.
    Identities = 0xdb,
    /// Orders about running requests.
    Requests = 0xdd,
    /// The reports for the console.
    Console = 0xde,
    /// Notices that a node takes no writes, or none to some rows.
    Notice = 0xdf,
}

impl Service {
    /// The two bytes that start a message of this service in `version`.
    pub const fn prefix(self, version: u8) -> [u8; 2] {
        [self as u8, version]
    }
}

/// The verb or the service of the messages that start with `byte`.
pub fn kind_name(byte: u8) -> Option<&'static str> {
    let notices = [
        (INFORM_DURABLE, "InformDurable"),
        (INFORM_TRACED, "InformTraced"),
        (DELEGATE, "Delegate"),
        (INFORM_DELEGATED, "InformDelegated"),
    ];
    let verb = Verb::KINDS.iter().chain(ReplyVerb::KINDS).chain(&notices).find(|(kind, _)| *kind == byte);
    verb.map(|(_, name)| *name).or(Service::of(&[byte]).map(Service::name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_service_has_the_byte_of_a_verb() {
        for byte in 0..=u8::MAX {
            if let Some(service) = Service::of(&[byte]) {
                assert_eq!((kind_name(byte), service.prefix(1)), (Some(service.name()), [byte, 1]));
            }
        }
    }
}
