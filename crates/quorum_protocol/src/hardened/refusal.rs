//! Why a client cannot run an operation on a hardened table.

/// Why an operation cannot succeed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Refusal {
    /// The table is not in the client's policy.
    #[error("the hardened table was dropped or truncated")]
    UnknownTable,
    /// The policy gives the client no such access.
    #[error(
        "this client key may not {0} the table: its grant has ended, or does not cover the table. A grant on a keyspace \
         covers only the tables that existed then. Unless the key was revoked, run `accordd hardened grant`"
    )]
    Denied(&'static str),
    /// A correct replica refuses the timestamp.
    #[error("the timestamp is too far ahead of the replicas' clocks; check this machine's clock")]
    Future,
    /// A correct replica refuses the request as malformed, or the client cannot sign it.
    #[error("{0}")]
    Invalid(&'static str),
}
