//! What a client asks about running requests, and the messages that carry it between nodes.

use cql_txn::roles::Actor;
use protocol::message::Service;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::net::SocketAddr;

/// The kind and version bytes that start the messages between client ports on a peer link. MessagePack follows.
pub const PORT_PREFIX: [u8; 2] = Service::Requests.prefix(1);

/// The most requests that a node lists, and the most bytes of their statements and roles.
pub(super) const LISTED_MAX: usize = 1000;
const LISTED_BYTES_MAX: usize = 256 << 10;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Action {
    List,
    /// Stops the request with this number.
    Cancel(u64),
    /// Closes the connections from this address.
    Close(SocketAddr),
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Order {
    pub(crate) action: Action,
    /// The client's role; `None` if its node has no logins.
    pub(crate) by: Option<Actor>,
    /// Whether the order also covers the requests and connections of other roles.
    pub(crate) covers_all: bool,
}

impl Order {
    pub(super) fn covers(&self, owner: Option<&Actor>) -> bool {
        self.covers_all || owner == self.by.as_ref()
    }
}

/// A running request. The manual describes the fields as the columns of `accord.requests`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RequestInfo {
    pub id: String,
    pub role: String,
    pub client: SocketAddr,
    pub statement: String,
    pub keyspace: Option<String>,
    pub state: String,
    pub age_us: u64,
    pub steps: u64,
    pub work_bytes: u64,
}

/// The result of an order on one thread or node.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct RequestReport {
    /// The number of requests or connections that the order has covered.
    pub found: usize,
    /// The oldest of the listed requests, oldest first.
    pub requests: Vec<RequestInfo>,
    /// Whether a stopped request may still take effect.
    pub(crate) may_take_effect: bool,
}

impl RequestReport {
    pub(super) fn merge(&mut self, other: Self) {
        self.found += other.found;
        self.may_take_effect |= other.may_take_effect;
        self.requests.extend(other.requests);
        self.requests.sort_by_key(|request| Reverse(request.age_us));
        self.requests.truncate(LISTED_MAX);
        let mut bytes = 0;
        self.requests.retain(|request| {
            bytes += request.statement.len() + request.role.len();
            bytes <= LISTED_BYTES_MAX
        });
    }
}

/// A report, or why the node has given none.
pub(crate) type Reported = Result<RequestReport, String>;

/// A report repeats the number of its order.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum Message {
    Order(u64, Order),
    Report(u64, Reported),
}

impl Message {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut bytes = PORT_PREFIX.to_vec();
        rmp_serde::encode::write(&mut bytes, self).expect("encoding into a vector cannot fail");
        bytes
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        rmp_serde::from_slice(bytes.strip_prefix(&PORT_PREFIX)?).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(count: usize, statement: &str) -> RequestReport {
        let request = |age_us| RequestInfo {
            id: "i".into(),
            role: "r".into(),
            client: ([1, 2, 3, 4], 5).into(),
            statement: statement.into(),
            keyspace: None,
            state: "w".into(),
            age_us,
            steps: 6,
            work_bytes: 7,
        };
        RequestReport { found: count, requests: (0..count as u64).map(request).collect(), may_take_effect: false }
    }

    #[test]
    fn the_bytes_are_pinned_and_shorter_ones_are_refused() {
        let order = |action, by| Message::Order(9, Order { action, by, covers_all: true });
        let pins: [(Message, &[u8]); 5] = [
            (order(Action::List, None), b"\xdd\x01\x81\xa5Order\x92\x09\x93\xa4List\xc0\xc3"),
            (
                order(Action::Cancel(3), Some(Actor { name: "r".into(), id: 2 })),
                b"\xdd\x01\x81\xa5Order\x92\x09\x93\x81\xa6Cancel\x03\x92\xa1r\x02\xc3",
            ),
            (
                order(Action::Close(([1, 2, 3, 4], 5).into()), None),
                b"\xdd\x01\x81\xa5Order\x92\x09\x93\x81\xa5Close\x81\xa2V4\x92\x94\x01\x02\x03\x04\x05\xc0\xc3",
            ),
            (
                Message::Report(9, Ok(report(1, "s"))),
                b"\xdd\x01\x81\xa6Report\x92\x09\x81\xa2Ok\x93\x01\x91\x99\xa1i\xa1r\
                  \x81\xa2V4\x92\x94\x01\x02\x03\x04\x05\xa1s\xc0\xa1w\x00\x06\x07\xc2",
            ),
            (Message::Report(9, Err("x".into())), b"\xdd\x01\x81\xa6Report\x92\x09\x81\xa3Err\xa1x"),
        ];
        for (message, pinned) in pins {
            assert_eq!(message.encode(), pinned);
            assert_eq!(Message::decode(pinned), Some(message));
            assert!((0..pinned.len()).all(|end| Message::decode(&pinned[..end]).is_none()));
        }
    }

    #[test]
    fn a_long_report_keeps_the_oldest_requests_and_counts_all() {
        for (statement, kept) in [("s".to_owned(), LISTED_MAX), ("s".repeat(1023), 256)] {
            let mut merged = report(600, &statement);
            merged.merge(report(700, &statement));
            assert_eq!((merged.found, merged.requests.len(), merged.requests[0].age_us), (1300, kept, 699));
        }
    }
}
