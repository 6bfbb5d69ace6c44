//! The workload of programs: keys from references, views, unique indexes, row images and interactive transactions.

mod catalog;
mod domain;
mod draw;
mod excuses;
mod fences;
mod images;
mod model;
pub(crate) mod oracle;
pub(crate) mod stored;

pub(crate) use catalog::Catalog;

use super::oracle::Formatted;
use super::reference::Answer;
use cql_txn::{Build, Error, Outcome, Rejection, Schema, ast, decode_result, parse};
use protocol::{Blob, Key};
use std::fmt;
use std::rc::Rc;
use std::sync::Arc;

/// The operator of a run changes the replication of this keyspace.
pub(crate) const KEYSPACE: &str = "lists";
pub(crate) const BASES: [&str; 2] = ["items", "owners"];
const UNIQUE: &str = "u";

/// The column that the operator may drop. It is the last of `items`, and no view selects it.
const DROPPED: &str = "x";

/// A statement without bind markers.
pub(crate) struct Statement {
    pub(crate) text: String,
    pub(crate) parsed: ast::Statement,
}

/// What a client wants done.
pub(crate) struct Request {
    /// Only an interactive transaction has several.
    pub(crate) steps: Vec<Step>,
    pub(crate) is_interactive: bool,
    pub(crate) has_id: bool,
}

#[derive(Clone)]
pub(crate) struct Step {
    pub(crate) statement: Rc<Statement>,
    /// What an interactive client has been told.
    pub(crate) seen: Option<Told>,
    /// Whether the schema then lacked the column that the operator may drop.
    pub(crate) lacked_column: bool,
}

/// A result, as far as the reference predicts it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Told {
    /// With the branches taken.
    Answer(Answer, Vec<u32>),
    Conflict,
    Duplicate,
    Missed,
    Unexpected(String),
}

/// Why a node has started a transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Purpose {
    Scout,
    Build,
    Statement,
    /// It answers the last step of an interactive transaction.
    Trial,
    Commit,
}

/// One transaction of a request or of a build.
#[derive(Clone)]
pub(crate) struct Attempt {
    pub(crate) purpose: Purpose,
    pub(crate) steps: Vec<Step>,
    pub(crate) request_id: Option<u32>,
    pub(crate) keys: Vec<Key>,
    pub(crate) is_write: bool,
    /// Whether the nearest replicas may serve it without a quorum.
    pub(crate) is_near: bool,
    /// How many transactions had committed when it began.
    pub(crate) commits_before: usize,
    /// The schema in which its names are resolved.
    pub(crate) bound: Arc<Schema>,
    /// The schema whose views it maintains.
    pub(crate) followed: Arc<Schema>,
}

impl Told {
    pub(crate) fn of(result: &Blob) -> Self {
        let result = match decode_result(result) {
            Ok(result) => result,
            Err(error) => return Self::Unexpected(error.message),
        };
        let answer = match result.outcome {
            Outcome::Void => Answer::Void,
            Outcome::Rows(rows) => Answer::Rows(rows),
            Outcome::Rejected(error) => return Self::of_error(error),
            other => return Self::Unexpected(format!("{other:?}")),
        };
        Self::Answer(answer, result.branches.unwrap_or_default())
    }

    fn of_error(error: Error) -> Self {
        match Rejection::of(&error) {
            Some(Rejection::Conflict) => Self::Conflict,
            Some(Rejection::Duplicate) => Self::Duplicate,
            Some(Rejection::WrongGuess) => Self::Missed,
            None if error.message.starts_with("key column") || is_of_strict_table(&error) => {
                Self::Answer(Answer::Refused, Vec::new())
            }
            Some(Rejection::BuildDuplicates | Rejection::FailedCheck | Rejection::SnapshotLost) | None => {
                Self::Unexpected(error.message)
            }
        }
    }

    pub(crate) fn is_success(&self) -> bool {
        matches!(self, Self::Answer(Answer::Void | Answer::Rows(_), _))
    }
}

fn is_of_strict_table(error: &Error) -> bool {
    ["overflow in ", "arithmetic on null in "].iter().any(|start| error.message.starts_with(start))
}

/// Whether a strict table has refused the transaction.
fn is_strict_failure(result: &Blob) -> bool {
    decode_result(result)
        .is_ok_and(|result| matches!(result.outcome, Outcome::Rejected(error) if is_of_strict_table(&error)))
}

impl fmt::Display for Told {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Answer(answer, branches) if branches.is_empty() => write!(f, "{}", Formatted(answer)),
            Self::Answer(answer, branches) => write!(f, "{} by the branches {branches:?}", Formatted(answer)),
            other => write!(f, "{other:?}"),
        }
    }
}

impl Statement {
    fn new(text: String) -> Self {
        Self { parsed: parse(&text).expect(&text), text }
    }

    /// The names in the schema of the views and unique indexes that it reads.
    fn views(&self) -> impl Iterator<Item = String> {
        self.text.match_indices(" WHERE ").filter_map(|(start, _)| {
            let (before, clause) = self.text.split_at(start);
            let table = before.rsplit(' ').find(|word| BASES.iter().any(|base| word.starts_with(base)))?;
            if !BASES.contains(&table) {
                return Some(table.to_owned());
            }
            (!clause.starts_with(" WHERE p ")).then(|| index_of(table))
        })
    }

    /// Whether `schema` has all its columns, and lets clients read all its views.
    pub(crate) fn can_run(&self, schema: &Schema) -> bool {
        let is_built = |name: String| schema.table(KEYSPACE, &name).is_some_and(|view| view.build() == Build::Done);
        let names_dropped = || self.text.split([' ', ',', '(']).any(|word| word == DROPPED);
        self.views().all(is_built) && !(lacks_column(schema) && names_dropped())
    }

    /// Whether it may assign values in `base`.
    fn writes(&self, base: &str) -> bool {
        ["INSERT INTO", "UPDATE"].iter().any(|verb| self.text.contains(&format!("{verb} {base} ")))
    }

    fn deletes(&self, base: &str) -> bool {
        let mut targets = self.text.split("DELETE ").skip(1).filter_map(|rest| rest.split_once("FROM "));
        targets.any(|(_, target)| target.starts_with(base))
    }

    /// Whether its result has all columns of `items`.
    fn returns_all_columns(&self) -> bool {
        self.text.split("; ").any(|part| part.starts_with("SELECT * FROM items "))
    }

    fn may_write(&self) -> bool {
        ["INSERT ", "UPDATE ", "DELETE "].iter().any(|verb| self.text.contains(verb))
    }
}

impl Request {
    /// Several statements make an interactive transaction.
    pub(crate) fn of(texts: impl IntoIterator<Item = String>, has_id: bool) -> Self {
        let steps = Vec::from_iter(texts.into_iter().map(|text| Step {
            statement: Rc::new(Statement::new(text)),
            seen: None,
            lacked_column: false,
        }));
        let is_interactive = steps.len() > 1;
        Self { steps, is_interactive, has_id: has_id || is_interactive }
    }
}

impl Attempt {
    /// An attempt without keys yet.
    pub(crate) fn new(purpose: Purpose, steps: &[Step], schema: &Arc<Schema>) -> Self {
        let bound = Arc::clone(schema);
        let followed = Arc::clone(schema);
        Self {
            purpose,
            steps: steps.to_vec(),
            request_id: None,
            keys: Vec::new(),
            is_write: false,
            is_near: false,
            commits_before: 0,
            bound,
            followed,
        }
    }

    /// Whether one of its statements may assign or delete anything in `base`.
    fn may_change(&self, base: &str) -> bool {
        self.steps.iter().any(|step| step.statement.writes(base) || step.statement.deletes(base))
    }

    pub(crate) fn text(&self) -> String {
        let texts = Vec::from_iter(self.steps.iter().map(|step| &*step.statement.text));
        format!("{:?} `{}` with schema {}", self.purpose, texts.join("`, `"), self.followed.version)
    }
}

/// The name in the schema of the unique index of `base`.
fn index_of(base: &str) -> String {
    format!("{base}_u.unique")
}

/// Whether `schema` does not have [`DROPPED`].
pub(crate) fn lacks_column(schema: &Schema) -> bool {
    schema.table(KEYSPACE, BASES[0]).is_none_or(|items| items.column(DROPPED).is_none())
}
