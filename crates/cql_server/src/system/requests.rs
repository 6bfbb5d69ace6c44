//! The table `accord.requests`, and the statements that stop a request or close a connection.

use super::tables::{NODE_KEYSPACE, SystemColumn, partition, regular};
use crate::error::Error;
use crate::requests::order::{Action, RequestInfo};
use crate::response::{ColumnSpec, Columns};
use crate::wire_type::{Cell, WireType, bigint, int, text};
use cql_txn::Scanner;
use protocol::NodeId;
use std::net::SocketAddr;

const T: WireType = WireType::TEXT;
const L: WireType = WireType::BIGINT;

pub(super) const COLUMNS: &[SystemColumn] = &[
    partition("id", T),
    regular("age_us", L),
    regular("client", T),
    regular("keyspace_name", T),
    regular("node", WireType::INT),
    regular("role", T),
    regular("state", T),
    regular("statement", T),
    regular("steps", L),
    regular("work_bytes", L),
];

pub(crate) fn row(node: NodeId, request: &RequestInfo) -> Vec<Cell> {
    vec![
        text(&request.id),
        bigint(request.age_us.cast_signed()),
        text(request.client.to_string()),
        request.keyspace.as_ref().and_then(text),
        int(node.0.cast_signed()),
        text(&request.role),
        text(&request.state),
        text(&request.statement),
        bigint(request.steps.cast_signed()),
        bigint(request.work_bytes.cast_signed()),
    ]
}

/// `CANCEL REQUEST 'id'` or `CLOSE CONNECTION 'address:port'`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Stop {
    pub(crate) action: Action,
    /// The node of a request. A connection may be on any.
    pub(crate) node: Option<NodeId>,
}

impl Stop {
    /// `None` if `statement` is of another kind.
    pub(crate) fn parse(statement: &str) -> Option<Result<Self, Error>> {
        let mut scan = Scanner::of(statement);
        let (stop, usage) = if scan.word("cancel") {
            if scan.word("job") {
                return None;
            }
            let stop = argument(scan, "request").and_then(|id| Self::of_request(&id));
            (stop, "CANCEL REQUEST 'id', with an id from accord.requests")
        } else if scan.word("close") {
            let stop = argument(scan, "connection").and_then(|client| Self::of_connection(&client));
            (stop, "CLOSE CONNECTION 'address:port', with a client from accord.requests or system_views.clients")
        } else {
            return None;
        };
        Some(stop.ok_or_else(|| Error::Syntax(format!("expected {usage}"))))
    }

    fn of_request(id: &str) -> Option<Self> {
        let (node, number) = id.split_once('-')?;
        let action = Action::Cancel(u64::from_str_radix(number, 16).ok()?);
        Some(Self { action, node: Some(NodeId(node.parse().ok()?)) })
    }

    fn of_connection(client: &str) -> Option<Self> {
        let client: SocketAddr = client.parse().ok()?;
        Some(Self { action: Action::Close(SocketAddr::new(client.ip().to_canonical(), client.port())), node: None })
    }

    pub(crate) fn columns() -> Columns {
        let column =
            |name, ty: WireType| ColumnSpec { keyspace: NODE_KEYSPACE, table: "requests", name, ty: ty.into() };
        Columns::new(&[column("node", WireType::INT), column("outcome", T)])
    }
}

/// Parses `NOUN 'text'` and the end of the statement.
fn argument(mut scan: Scanner<'_>, noun: &str) -> Option<String> {
    if !scan.word(noun) {
        return None;
    }
    scan.text().filter(|_| scan.ends())
}
