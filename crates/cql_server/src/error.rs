//! The errors that the port returns to clients, and their native-protocol codes.

use crate::wire::{Put, truncate};
use cql_txn::Class;

/// Error messages are truncated to this many bytes, because they may quote client input.
const TEXT_MAX: usize = 1 << 10;

/// An error returned to a client.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// An internal error of the server.
    #[error("{0}")]
    Server(String),
    /// The request violates the native protocol.
    #[error("{0}")]
    Protocol(String),
    /// The login was refused.
    #[error("{0}")]
    BadCredentials(String),
    /// Not applied: no quorum could be reached.
    #[error("{message}")]
    Unavailable {
        /// The error message.
        message: String,
        /// Replicas needed.
        required: i32,
        /// Replicas believed alive.
        alive: i32,
    },
    /// Not applied: the node refuses new work.
    #[error("{0}")]
    Overloaded(String),
    /// Not applied: the node is stopping or hangs. It has the code Is_bootstrapping, on which the Java driver tries the next
    /// node. It hands Overloaded to the application, unless the statement is marked idempotent.
    #[error("{0}")]
    Stopping(String),
    /// The outcome of a write is unknown; the text names the transaction.
    #[error("{0}")]
    WriteTimeout(String),
    /// A read timed out.
    #[error("{0}")]
    ReadTimeout(String),
    /// Too few replicas of a quorum or hardened table are connected, or have answered.
    #[error("{message}")]
    TooFewReplicas {
        /// The error message.
        message: String,
        /// Decides the error code.
        kind: Shortfall,
        /// The number of the consistency level.
        consistency: u16,
        /// Replicas needed.
        required: i32,
        /// Replicas that are connected, or that have answered.
        found: i32,
    },
    /// Too few replicas of a quorum table have stored a write, or the replicas have objected to a write's stamp.
    #[error("{message}")]
    QuorumWriteTimeout {
        /// The error message.
        message: String,
        /// What was written.
        write_type: WriteType,
        /// The number of the consistency level.
        consistency: u16,
        /// Replicas needed.
        required: i32,
        /// Replicas that have answered.
        found: i32,
    },
    /// The statement is not valid CQL.
    #[error("{0}")]
    Syntax(String),
    /// The operation is not permitted.
    #[error("{0}")]
    Unauthorized(String),
    /// The statement parses, but is invalid or unsupported.
    #[error("{0}")]
    Invalid(String),
    /// The statement names an object that this node's schema lacks.
    #[error("{0}")]
    Missing(String),
    /// A DDL statement has an invalid option.
    #[error("{0}")]
    Config(String),
    /// The keyspace or table already exists.
    #[error("{message}")]
    AlreadyExists {
        /// The error message.
        message: String,
        /// The name of the keyspace.
        keyspace: String,
        /// The name of the table; empty if the error is about the keyspace.
        table: String,
    },
    /// An arithmetic operator has failed.
    #[error("{message}")]
    FunctionFailure {
        /// The error message.
        message: String,
        /// The name of the operator in the keyspace `system`.
        function: String,
        /// The types of its operands.
        arguments: Vec<String>,
    },
    /// The prepared statement is unknown to this node, or the client's metadata for it may be stale.
    #[error("the prepared statement is unknown to this node or its columns may have changed; prepare it again")]
    Unprepared(Vec<u8>),
}

/// The error code of [`Error::TooFewReplicas`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Shortfall {
    /// Nothing was sent.
    Unavailable = 0x1000,
    /// Some replicas may have the write.
    WriteTimeout = 0x1100,
    /// The read had no effect.
    ReadTimeout = 0x1200,
}

/// The write type of [`Error::QuorumWriteTimeout`], by which a driver decides whether to retry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WriteType {
    /// One partition.
    Simple,
    /// A logged batch, all of which will be applied.
    Batch,
    /// Several partitions, some of which may never be written.
    UnloggedBatch,
    /// The batch log.
    BatchLog,
    /// A write with IF.
    Cas {
        /// How often the statement has started again.
        contentions: u16,
    },
}

impl WriteType {
    fn put(self, out: &mut Vec<u8>, version: u8) {
        out.put_string(match self {
            Self::Simple => "SIMPLE",
            Self::Batch => "BATCH",
            Self::UnloggedBatch => "UNLOGGED_BATCH",
            Self::BatchLog => "BATCH_LOG",
            Self::Cas { .. } => "CAS",
        });
        if let Self::Cas { contentions } = self
            && version >= 5
        {
            out.put_u16(contentions);
        }
    }
}

pub(crate) const CONSISTENCY_SERIAL: u16 = 8;
pub(crate) const CONSISTENCY_LOCAL_SERIAL: u16 = 9;

impl Error {
    /// The code of the ERROR message.
    pub fn code(&self) -> i32 {
        match self {
            Self::Server(_) => 0x0000,
            Self::Protocol(_) => 0x000a,
            Self::BadCredentials(_) => 0x0100,
            Self::Unavailable { .. } => 0x1000,
            Self::Overloaded(_) => 0x1001,
            Self::Stopping(_) => 0x1002,
            Self::WriteTimeout(_) | Self::QuorumWriteTimeout { .. } => 0x1100,
            Self::ReadTimeout(_) => 0x1200,
            Self::TooFewReplicas { kind, .. } => *kind as i32,
            Self::FunctionFailure { .. } => 0x1400,
            Self::Syntax(_) => 0x2000,
            Self::Unauthorized(_) => 0x2100,
            Self::Invalid(_) | Self::Missing(_) => 0x2200,
            Self::Config(_) => 0x2300,
            Self::AlreadyExists { .. } => 0x2400,
            Self::Unprepared(_) => 0x2500,
        }
    }

    /// Appends the body of an ERROR message: the code, the text and the code's additional fields.
    pub(crate) fn put(&self, out: &mut Vec<u8>, version: u8) {
        out.put_i32(self.code());
        let text = self.to_string();
        match truncate(&text, TEXT_MAX) {
            whole if whole.len() == text.len() => out.put_string(whole),
            cut => out.put_string(&format!("{cut}…")),
        }
        match self {
            Self::Unavailable { required, alive, .. } => {
                out.put_u16(CONSISTENCY_SERIAL);
                out.put_i32(*required);
                out.put_i32(*alive);
            }
            // No default retry policy repeats a write of the type CAS, which could apply it twice.
            Self::WriteTimeout(_) => {
                out.put_u16(CONSISTENCY_SERIAL);
                out.put_i32(0);
                out.put_i32(1);
                WriteType::Cas { contentions: 0 }.put(out, version);
            }
            Self::QuorumWriteTimeout { write_type, consistency, required, found, .. } => {
                out.put_u16(*consistency);
                out.put_i32(*found);
                out.put_i32(*required);
                write_type.put(out, version);
            }
            // Default retry policies repeat a read once if enough replicas have answered, but none with the data.
            Self::ReadTimeout(_) => {
                out.put_u16(CONSISTENCY_SERIAL);
                out.put_i32(1);
                out.put_i32(1);
                out.push(0);
            }
            Self::TooFewReplicas { kind, consistency, required, found, .. } => {
                out.put_u16(*consistency);
                let counts = if *kind == Shortfall::Unavailable { [required, found] } else { [found, required] };
                counts.into_iter().for_each(|count| out.put_i32(*count));
                match kind {
                    Shortfall::Unavailable => {}
                    Shortfall::WriteTimeout => WriteType::Simple.put(out, version),
                    Shortfall::ReadTimeout => out.push(0),
                }
            }
            Self::AlreadyExists { keyspace, table, .. } => {
                out.put_string(keyspace);
                out.put_string(table);
            }
            Self::FunctionFailure { function, arguments, .. } => {
                out.put_string("system");
                out.put_string(function);
                out.put_string_list(arguments.iter().map(String::as_str));
            }
            Self::Unprepared(id) => out.put_short_bytes(id),
            _ => {}
        }
    }
}

impl From<cql_txn::Error> for Error {
    fn from(error: cql_txn::Error) -> Self {
        let message = error.to_string();
        match error.class {
            Class::Syntax => Self::Syntax(message),
            Class::Unauthorized => Self::Unauthorized(message),
            Class::Invalid | Class::PlanTooLarge => Self::Invalid(message),
            Class::Missing => Self::Missing(message),
            Class::Config => Self::Config(message),
            Class::AlreadyExists { keyspace, table } => Self::AlreadyExists { message, keyspace, table },
            Class::FunctionFailure { function, arguments } => Self::FunctionFailure { message, function, arguments },
            _ => Self::Server(message),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn body(error: &Error, version: u8) -> Vec<u8> {
        let mut out = Vec::new();
        error.put(&mut out, version);
        out
    }

    #[test]
    fn each_code_has_its_additional_fields() {
        assert_eq!(body(&Error::Invalid("x".into()), 4), [0, 0, 0x22, 0, 0, 1, b'x']);
        let exists = Error::AlreadyExists { message: "x".into(), keyspace: "k".into(), table: "t".into() };
        assert_eq!(body(&exists, 4), [0, 0, 0x24, 0, 0, 1, b'x', 0, 1, b'k', 0, 1, b't']);
        let failure = Error::FunctionFailure { message: "x".into(), function: "f".into(), arguments: vec!["t".into()] };
        assert_eq!(body(&failure, 4), b"\0\0\x14\0\0\x01x\0\x06system\0\x01f\0\x01\0\x01t");
        let unprepared = body(&Error::Unprepared(vec![7; 16]), 5);
        assert_eq!(unprepared[unprepared.len() - 18..], [&[0, 16][..], &[7; 16]].concat());
        let timeout = Error::WriteTimeout("x".into());
        let four = [&[0, 0, 0x11, 0, 0, 1, b'x', 0, 8][..], &[0, 0, 0, 0, 0, 0, 0, 1, 0, 3], b"CAS"].concat();
        assert_eq!(body(&timeout, 4), four);
        assert_eq!(body(&timeout, 5), [&four[..], &[0, 0]].concat());
    }

    #[test]
    fn read_timeout_has_enough_answers_and_no_data() {
        let fields = [&[0, 0, 0x12, 0, 0, 1, b'x', 0, 8][..], &[0, 0, 0, 1, 0, 0, 0, 1, 0]].concat();
        assert_eq!(body(&Error::ReadTimeout("x".into()), 4), fields);
    }

    #[test]
    fn cql_errors_keep_their_class() {
        let error = cql_txn::parse("SELEC").expect_err("a syntax error");
        assert_eq!(Error::from(error).code(), 0x2000);
    }
}
