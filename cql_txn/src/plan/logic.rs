//! The branches and expressions of a transaction. They decide which writes apply, and compute their values.

use super::{Item, PlanWrite, Value};
use crate::expr::Expr;
use serde::{Deserialize, Serialize};

/// The deepest nesting of a MessagePack value that the parser's limits on expressions and types allow.
const DEPTH_MAX: usize = 400;

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Logic {
    /// The inputs of all expressions, each from the first row of a read. Without a column, it is null if there is no row.
    pub(crate) inputs: Vec<(usize, Item<'static>)>,
    pub(crate) values: Vec<Expr>,
    /// In text order.
    pub(crate) branches: Vec<Branch>,
    pub(crate) statements: Vec<StatementLogic>,
    /// If there are any, the values that make up the result's only row.
    pub(crate) returned: Vec<usize>,
}

/// A branch is taken if its parent is, no earlier branch of its block is, and its condition holds.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Branch {
    pub(crate) parent: Option<usize>,
    /// The first branch of the same IF.
    pub(crate) block: usize,
    /// An index into the values; `None` for ELSE.
    pub(crate) condition: Option<usize>,
}

/// The consecutive writes that one statement makes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct StatementLogic {
    pub(crate) writes: u32,
    /// The innermost branch around the statement.
    pub(crate) branch: Option<usize>,
    /// The value that gives the TTL, if it is computed.
    pub(crate) ttl: Option<usize>,
}

impl Logic {
    pub(super) fn put(&self, out: &mut Vec<u8>) {
        rmp_serde::encode::write(out, self).expect("bound expressions can be encoded into a vector");
    }

    /// Decodes all of `bytes`. `columns` returns how many columns the table of a read has.
    pub(super) fn decode(
        mut bytes: &[u8],
        writes: &[PlanWrite<'_>],
        columns: impl Fn(usize) -> Option<usize>,
    ) -> Option<Self> {
        let mut from = rmp_serde::Deserializer::new(&mut bytes);
        from.set_max_depth(DEPTH_MAX);
        let logic = Self::deserialize(&mut from).ok()?;
        let is_below = |index: Option<usize>, bound: usize| index.is_none_or(|index| index < bound);
        let (values, mut assignments) = (logic.values.len(), writes.iter().flat_map(|write| &write.assignments));
        let fits = logic
            .inputs
            .iter()
            .all(|(read, item)| columns(*read).is_some_and(|bound| is_below(item.column, bound)))
            && (0..)
                .zip(&logic.branches)
                .all(|(own, of)| is_below(of.parent, own) && of.block <= own && is_below(of.condition, values))
            && logic.statements.iter().all(|of| is_below(of.branch, logic.branches.len()) && is_below(of.ttl, values))
            && logic.statements.iter().map(|of| of.writes as usize).sum::<usize>() == writes.len()
            && logic.returned.iter().all(|value| *value < values)
            && assignments.all(|of| !matches!(of.value, Value::Computed(value) if value >= values));
        (fits && bytes.is_empty()).then_some(logic)
    }

    /// Whether the two statements lie in different branches of one IF.
    pub(crate) fn are_exclusive(&self, one: usize, other: usize) -> bool {
        let around = |statement: usize| {
            std::iter::successors(self.statements[statement].branch, |inner| self.branches[*inner].parent)
        };
        around(one).any(|one| {
            around(other).any(|other| one != other && self.branches[one].block == self.branches[other].block)
        })
    }
}
