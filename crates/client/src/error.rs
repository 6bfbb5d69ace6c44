//! Client errors, classified by whether the failed request may have been applied.

use std::fmt;
use std::time::Duration;

use crate::payload::Payload;

/// Ends the reason of a handshake that may succeed later. Released programs list all fields of [`Error::Handshake`], so it
/// cannot get one for that.
const INTERRUPTED: &str = "; retry in a few seconds";

/// Whether a failed request may have taken effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Class {
    /// The request was not applied and never will be. It is safe to resend.
    DefiniteNo,
    /// The request may have been applied, or may be applied later.
    Unknown,
}

/// An error of a connection or request.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The TCP connection failed or timed out.
    #[error("{address}: cannot connect: {reason}; check that the node is running and that this is its client port")]
    Connect {
        /// The node's address, as `host:port`.
        address: String,
        /// Why the connection failed.
        reason: String,
    },
    /// Credentials are missing or were rejected.
    #[error("{address}: authentication failed: {reason}")]
    Auth {
        /// The node's address, as `host:port`.
        address: String,
        /// Why the login failed.
        reason: String,
    },
    /// The handshake was interrupted or violated the protocol.
    #[error("{address}: handshake failed: {reason}")]
    Handshake {
        /// The node's address, as `host:port`.
        address: String,
        /// What went wrong in the handshake.
        reason: String,
    },
    /// The node belongs to a different cluster than the session's other nodes.
    #[error("{address}: belongs to cluster {got:?}, not {wanted:?}; check the contact points")]
    OtherCluster {
        /// The node's address, as `host:port`.
        address: String,
        /// The cluster name of the session's other nodes.
        wanted: String,
        /// The cluster name that this node reported.
        got: String,
    },
    /// No node of the session has a live connection.
    #[error("no live connection to any of {nodes} nodes; last failure: {last}")]
    NoConnection {
        /// The number of connections that the session tries to keep open.
        nodes: usize,
        /// The most recent failure of one of them.
        last: String,
    },
    /// The request was never written to the socket.
    #[error("request not sent: {reason}")]
    NotSent {
        /// What prevented the request from being sent.
        reason: String,
    },
    /// The connection closed after the request was written and before its response arrived.
    #[error("connection lost after the request was sent, outcome unknown: {reason}")]
    ConnectionLost {
        /// Why the connection closed.
        reason: String,
    },
    /// The request timed out on the client.
    #[error("no response within {after:?}, outcome unknown")]
    Timeout {
        /// The timeout that applied to the request.
        after: Duration,
    },
    /// The server answered with an error.
    #[error("{0}")]
    Server(Box<ServerError>),
    /// A response body is malformed.
    #[error("malformed response: {what} at byte {at} of the body")]
    Decode {
        /// The field that could not be read.
        what: &'static str,
        /// Its offset in the body, in bytes.
        at: usize,
    },
    /// A received envelope or segment is malformed; the connection is closed.
    #[error("malformed stream: {reason}")]
    Stream {
        /// What is wrong with the envelope or segment.
        reason: String,
    },
    /// A part of a request is longer than the protocol can carry.
    #[error("{what} of {length} bytes or items exceeds the protocol's limit of {max}")]
    TooLong {
        /// The part that is too long.
        what: &'static str,
        /// Its length, in bytes or items.
        length: usize,
        /// The protocol's limit, in the same unit.
        max: usize,
    },
    /// The response type does not match the request.
    #[error("unexpected response: expected {wanted}, got {got}")]
    Unexpected {
        /// The kind of response that the request calls for.
        wanted: &'static str,
        /// The kind that arrived.
        got: &'static str,
    },
    /// A value cannot be decoded as the requested type.
    #[error("cannot decode a value of {length} bytes as {wanted}")]
    Value {
        /// The requested CQL type.
        wanted: &'static str,
        /// The length of the value, in bytes.
        length: usize,
    },
    /// The number of bound values differs from the number of markers.
    #[error("statement has {wanted} markers but {got} values were bound")]
    ValueCount {
        /// The number of markers in the statement.
        wanted: usize,
        /// The number of bound values.
        got: usize,
    },
    /// A connection or session option is invalid.
    #[error("invalid session options: {reason}")]
    Options {
        /// Which option is invalid, and why.
        reason: String,
    },
    /// The TLS handshake failed, or the server refused the client certificate.
    #[error("{address}: TLS handshake failed: {reason}")]
    Tls {
        /// The node's address, as `host:port`.
        address: String,
        /// Why the handshake failed.
        reason: String,
    },
    /// A certificate, key or CA file is unusable.
    #[error("invalid TLS options: {reason}")]
    TlsOptions {
        /// Which file is unusable, and why.
        reason: String,
    },
    /// No quorum of a hardened table's replicas has confirmed the request.
    #[error("not confirmed by a quorum, so the outcome of a write is unknown: {reason}")]
    Unverified {
        /// Why the confirmation is missing.
        reason: String,
    },
    /// The client key, the policy or a proof is not valid.
    #[error("{reason}")]
    Key {
        /// Which of them is invalid, and why.
        reason: String,
    },
    /// The client has refused a statement of an interactive transaction.
    #[error("interactive transaction: {reason}")]
    Transaction {
        /// Why it was refused.
        reason: String,
    },
}

impl Error {
    pub(crate) fn misuse(reason: &str) -> Self {
        Self::Transaction { reason: reason.to_owned() }
    }

    /// Whether an interactive transaction has failed because another one changed what it had read. It wrote nothing, and
    /// may run again from its start.
    pub fn is_conflict(&self) -> bool {
        self.rejection() == Some(cql_txn::Rejection::Conflict)
    }

    /// Whether a snapshot cannot go on, for example because it has expired. Its reads must start again with a new one.
    pub fn is_snapshot_lost(&self) -> bool {
        self.rejection() == Some(cql_txn::Rejection::SnapshotLost)
    }

    /// Whether a write has failed because another row has its value in a unique index. Nothing was written.
    pub fn is_duplicate(&self) -> bool {
        self.rejection() == Some(cql_txn::Rejection::Duplicate)
    }

    /// Whether the CHECK of a column has refused a write. Nothing was written.
    pub fn is_failed_check(&self) -> bool {
        self.rejection() == Some(cql_txn::Rejection::FailedCheck)
    }

    fn rejection(&self) -> Option<cql_txn::Rejection> {
        let error = self.server().filter(|error| error.code == ErrorCode::Invalid)?;
        cql_txn::Rejection::of_invalid(&error.message)
    }

    /// Whether the failed request may have been applied.
    pub fn class(&self) -> Class {
        match self {
            Self::Server(error) => error.code.class(),
            // The missing or unreadable response may have reported success.
            Self::ConnectionLost { .. }
            | Self::Timeout { .. }
            | Self::Decode { .. }
            | Self::Stream { .. }
            | Self::Unexpected { .. }
            | Self::Unverified { .. }
            | Self::Value { .. } => Class::Unknown,
            Self::Connect { .. }
            | Self::Auth { .. }
            | Self::Handshake { .. }
            | Self::OtherCluster { .. }
            | Self::NoConnection { .. }
            | Self::NotSent { .. }
            | Self::TooLong { .. }
            | Self::ValueCount { .. }
            | Self::Tls { .. }
            | Self::TlsOptions { .. }
            | Self::Key { .. }
            | Self::Transaction { .. }
            | Self::Options { .. } => Class::DefiniteNo,
        }
    }

    pub(crate) fn interrupted_handshake(address: &str, reason: &str) -> Self {
        let reason = reason.trim_end_matches(INTERRUPTED);
        Self::Handshake { address: address.to_owned(), reason: format!("{reason}{INTERRUPTED}") }
    }

    /// Whether a handshake has failed because the connection broke or the node was busy, and not for its protocol.
    pub fn is_interrupted_handshake(&self) -> bool {
        matches!(self, Self::Handshake { reason, .. } if reason.ends_with(INTERRUPTED))
    }

    /// Returns the ERROR response, if the server sent one.
    pub fn server(&self) -> Option<&ServerError> {
        match self {
            Self::Server(error) => Some(error),
            _ => None,
        }
    }
}

/// An ERROR response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerError {
    /// The protocol error code.
    pub code: ErrorCode,
    /// The server's error message.
    pub message: String,
    /// The fields specific to the error code.
    pub detail: Detail,
    /// Custom payload that came with the error, e.g. the transaction id of an unknown outcome.
    pub payload: Payload,
    /// Warnings that came with the error.
    pub warnings: Vec<String>,
}

impl fmt::Display for ServerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} (0x{:04x}): {}", self.code, self.code.number(), self.message)
    }
}

/// The code-specific fields of an ERROR response.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Detail {
    /// The code has no extra fields, or they were malformed.
    None,
    /// Replicas needed and replicas known to be alive.
    Unavailable {
        /// The number of replicas that the request needs.
        required: i32,
        /// The number that the coordinator knows to be alive.
        alive: i32,
    },
    /// Replica responses received and required before the timeout. The write type is empty for reads.
    Timeout {
        /// The number of replicas that answered in time.
        received: i32,
        /// The number of answers that the request needs.
        required: i32,
        /// The kind of write, such as `SIMPLE`, `BATCH` or `CAS`.
        write_type: String,
    },
    /// The statement id the server does not know.
    Unprepared {
        /// The id that the request gave.
        id: Vec<u8>,
    },
    /// The existing keyspace or table. `table` is empty for a keyspace.
    AlreadyExists {
        /// The name of the keyspace.
        keyspace: String,
        /// The name of the table.
        table: String,
    },
}

/// Error code of the native protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ErrorCode {
    /// An internal error of the node.
    ServerError,
    /// The request violates the native protocol.
    ProtocolError,
    /// The login was refused.
    BadCredentials,
    /// Too few replicas are reachable. Retry after a pause.
    Unavailable,
    /// The node has no capacity for the request. Retry after a pause.
    Overloaded,
    /// The node is not serving requests, for example because it is stopping. Use another.
    IsBootstrapping,
    /// A TRUNCATE failed.
    TruncateError,
    /// A write did not finish in time, and may still be applied.
    WriteTimeout,
    /// A read did not finish in time.
    ReadTimeout,
    /// Replicas failed to serve a read.
    ReadFailure,
    /// A function in the statement failed.
    FunctionFailure,
    /// Some replicas failed to store a write. Others may have stored it.
    WriteFailure,
    /// Cassandra could not write to its change data capture log.
    CdcWriteFailure,
    /// A conditional write may or may not have been applied.
    CasWriteUnknown,
    /// The statement cannot be parsed.
    SyntaxError,
    /// The role lacks a permission, which the message names.
    Unauthorized,
    /// The statement parses but is not valid, for example because it names an unknown column.
    Invalid,
    /// The options of a keyspace or table are invalid.
    ConfigError,
    /// The keyspace or table to be created exists.
    AlreadyExists,
    /// The node does not know the statement id. A [`crate::Session`] prepares the statement again by itself.
    Unprepared,
    /// A code this client does not know.
    Other(i32),
}

const CODES: [(i32, ErrorCode); 20] = [
    (0x0000, ErrorCode::ServerError),
    (0x000a, ErrorCode::ProtocolError),
    (0x0100, ErrorCode::BadCredentials),
    (0x1000, ErrorCode::Unavailable),
    (0x1001, ErrorCode::Overloaded),
    (0x1002, ErrorCode::IsBootstrapping),
    (0x1003, ErrorCode::TruncateError),
    (0x1100, ErrorCode::WriteTimeout),
    (0x1200, ErrorCode::ReadTimeout),
    (0x1300, ErrorCode::ReadFailure),
    (0x1400, ErrorCode::FunctionFailure),
    (0x1500, ErrorCode::WriteFailure),
    (0x1600, ErrorCode::CdcWriteFailure),
    (0x1700, ErrorCode::CasWriteUnknown),
    (0x2000, ErrorCode::SyntaxError),
    (0x2100, ErrorCode::Unauthorized),
    (0x2200, ErrorCode::Invalid),
    (0x2300, ErrorCode::ConfigError),
    (0x2400, ErrorCode::AlreadyExists),
    (0x2500, ErrorCode::Unprepared),
];

impl ErrorCode {
    /// Decodes a numeric error code.
    pub fn from_number(number: i32) -> Self {
        CODES.iter().find(|(known, _)| *known == number).map_or(Self::Other(number), |(_, code)| *code)
    }

    /// The numeric error code.
    pub fn number(self) -> i32 {
        match self {
            Self::Other(number) => number,
            known => CODES.iter().find(|(_, code)| *code == known).map_or(0, |(number, _)| *number),
        }
    }

    /// Whether a request that failed with this code may have been applied. Unrecognised codes count as unknown.
    pub fn class(self) -> Class {
        match self {
            Self::ProtocolError
            | Self::BadCredentials
            | Self::Unavailable
            | Self::Overloaded
            | Self::IsBootstrapping
            | Self::SyntaxError
            | Self::Unauthorized
            | Self::Invalid
            | Self::ConfigError
            | Self::AlreadyExists
            | Self::Unprepared => Class::DefiniteNo,
            Self::ServerError
            | Self::TruncateError
            | Self::WriteTimeout
            | Self::ReadTimeout
            | Self::ReadFailure
            | Self::FunctionFailure
            | Self::WriteFailure
            | Self::CdcWriteFailure
            | Self::CasWriteUnknown
            | Self::Other(_) => Class::Unknown,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_code_keeps_its_number() {
        for (number, code) in CODES {
            assert_eq!(ErrorCode::from_number(number), code);
            assert_eq!(code.number(), number);
        }
        assert_eq!(ErrorCode::from_number(0x4242).number(), 0x4242);
    }

    #[test]
    fn only_rejections_before_execution_are_definite_failures() {
        for code in [ErrorCode::Overloaded, ErrorCode::Unavailable, ErrorCode::Invalid, ErrorCode::Unauthorized] {
            assert_eq!(code.class(), Class::DefiniteNo);
        }
        for code in [ErrorCode::WriteTimeout, ErrorCode::CasWriteUnknown, ErrorCode::ServerError, ErrorCode::Other(7)] {
            assert_eq!(code.class(), Class::Unknown);
        }
    }
}
