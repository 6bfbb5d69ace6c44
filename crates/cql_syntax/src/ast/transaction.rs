//! The syntax tree of BEGIN TRANSACTION.

use super::{Comparison, Mutation, Name, Select, Selector, Term};
use cql_value::error::At;

/// `BEGIN TRANSACTION … COMMIT TRANSACTION`
#[derive(Clone, PartialEq, Debug)]
pub struct Transaction {
    /// The LETs in order.
    pub lets: Vec<Let>,
    /// The SELECT.
    pub returning: Option<Returning>,
    /// The writes and the IF blocks around them.
    pub body: Vec<BodyStatement>,
    /// The position of the first token.
    pub at: At,
}

/// The start or the end of an interactive transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Control {
    /// `START TRANSACTION`
    Start,
    /// `START TRANSACTION READ ONLY`
    StartReadOnly,
    /// `COMMIT`
    Commit,
    /// `ROLLBACK`
    Rollback,
}

/// `LET name = (SELECT …)`
#[derive(Clone, PartialEq, Debug)]
pub struct Let {
    /// The name.
    pub name: Name,
    /// The read.
    pub select: Select,
}

/// The SELECT of a transaction.
#[derive(Clone, PartialEq, Debug)]
pub enum Returning {
    /// The rows of a SELECT.
    Select(Box<Select>),
    /// One row of references, or of expressions on them.
    References(Vec<Selector>, At),
}

/// One statement of a transaction's body.
#[derive(Clone, PartialEq, Debug)]
pub enum BodyStatement {
    /// INSERT, UPDATE or DELETE
    Mutation(Box<Mutation>),
    /// `IF … END IF`. The first branch whose condition holds is taken.
    If(Vec<Branch>),
}

/// `IF … THEN …`, `ELSE IF … THEN …` or `ELSE …`
#[derive(Clone, PartialEq, Debug)]
pub struct Branch {
    /// `None` for ELSE.
    pub condition: Option<Condition>,
    /// The statements of the branch.
    pub body: Vec<BodyStatement>,
}

/// The condition of a branch.
#[derive(Clone, PartialEq, Debug)]
#[expect(clippy::large_enum_variant, reason = "most conditions are tests")]
pub enum Condition {
    /// Two or more conditions joined by AND.
    All(Vec<Self>),
    /// Two or more conditions joined by OR.
    Any(Vec<Self>),
    /// `NOT condition`
    Not(Box<Self>),
    /// A test of one value or row.
    Test(Term, ConditionTest),
}

/// Kinds of test.
#[derive(Clone, PartialEq, Debug)]
pub enum ConditionTest {
    /// `IS NULL`
    Null,
    /// `IS NOT NULL`
    NotNull,
    /// `op term`
    Compare(Comparison, Term),
    /// `IN (terms)`
    In(Vec<Term>),
    /// `CONTAINS term`
    Contains(Term),
    /// `CONTAINS KEY term`
    ContainsKey(Term),
}

impl BodyStatement {
    /// The mutations of `steps` and of all their branches, in text order.
    pub fn mutations(steps: &[Self]) -> Vec<&Mutation> {
        let mut all = Vec::new();
        for step in steps {
            match step {
                Self::Mutation(mutation) => all.push(&**mutation),
                Self::If(branches) => all.extend(branches.iter().flat_map(|branch| Self::mutations(&branch.body))),
            }
        }
        all
    }
}
