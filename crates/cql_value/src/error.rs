//! Statement errors: class, message and position.

use serde::{Deserialize, Serialize};

/// A position in a statement's text.
///
/// Line zero means that there is no position, as for an error about a bound value or the state of the schema.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct At {
    /// The line, starting at 1; zero if there is no position.
    pub line: u32,
    /// The column in bytes, starting at 1.
    pub column: u32,
}

impl At {
    /// No position.
    pub const NOWHERE: Self = Self { line: 0, column: 0 };
}

/// The class of an error, which determines its native protocol error code.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Class {
    /// The text does not follow the grammar (0x2000).
    Syntax,
    /// The operation is not permitted (0x2100).
    Unauthorized,
    /// The statement is well formed but not valid (0x2200).
    Invalid,
    /// The statement names an object that this schema lacks; a newer schema may have it (0x2200).
    Missing,
    /// A keyspace or table option has an invalid value (0x2300).
    Config,
    /// The keyspace or table exists (0x2400); `table` is empty for a keyspace.
    AlreadyExists {
        /// The keyspace.
        keyspace: String,
        /// The table; empty if the keyspace is meant.
        table: String,
    },
    /// An internal error, such as data that this build cannot decode (0x0000).
    Server,
    /// An arithmetic operator or `fromJson` has failed (0x1400). The outcome of a transaction has [`Self::Invalid`] instead.
    FunctionFailure {
        /// Cassandra's name of the operator or function.
        function: String,
        /// The names of its operands' types.
        arguments: Vec<String>,
    },
    /// The plan would exceed the size that the caller of the binder has allowed (0x2200).
    PlanTooLarge,
}

/// Why a statement was refused.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error, Serialize, Deserialize)]
#[error("{}{message}", self.place())]
pub struct Error {
    /// The error class.
    pub class: Class,
    /// A plain sentence: what is wrong and what to do.
    pub message: String,
    /// The position in the statement's text.
    pub at: At,
}

impl Error {
    /// An error of `class` at `at`.
    pub fn new(class: Class, at: At, message: impl Into<String>) -> Self {
        Self { class, message: message.into(), at }
    }

    /// The line of the error, starting at 1; zero if it has no position.
    pub fn line(&self) -> u32 {
        self.at.line
    }

    /// The column of the error in bytes, starting at 1; zero if it has no position.
    pub fn column(&self) -> u32 {
        self.at.column
    }

    /// An error of class [`Class::Syntax`].
    pub fn syntax(at: At, message: impl Into<String>) -> Self {
        Self::new(Class::Syntax, at, message)
    }

    /// An error of class [`Class::Invalid`].
    pub fn invalid(at: At, message: impl Into<String>) -> Self {
        Self::new(Class::Invalid, at, message)
    }

    /// An error of class [`Class::Missing`].
    pub fn missing(at: At, message: impl Into<String>) -> Self {
        Self::new(Class::Missing, at, message)
    }

    /// An error of class [`Class::Config`].
    pub fn config(at: At, message: impl Into<String>) -> Self {
        Self::new(Class::Config, at, message)
    }

    /// An error of class [`Class::Server`], without a position.
    pub fn server(message: impl Into<String>) -> Self {
        Self::new(Class::Server, At::NOWHERE, message)
    }

    fn place(&self) -> String {
        match self.at {
            At { line: 0, .. } => String::new(),
            At { line, column } => format!("[{line}:{column}] "),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_prints_its_position_only_if_it_has_one() {
        assert_eq!(Error::syntax(At { line: 2, column: 7 }, "no").to_string(), "[2:7] no");
        assert_eq!(Error::server("no").to_string(), "no");
    }
}
