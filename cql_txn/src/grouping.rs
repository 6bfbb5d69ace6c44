//! Groups and aggregates whose keys and arguments are plain columns, so that they need no evaluation of expressions.
//!
//! The replica of a range read computes such groups. It returns only whole groups, which it has aggregated in the order
//! of their rows, so the result is that of the coordinator. It leaves any other rows to the coordinator, including those
//! of a group whose sum fails or overflows. From cluster version 7 such a body is also the transaction that aggregates one
//! named partition; see `semantics/aggregate.rs`.
//!
//! ```text
//! body    length | grouping in MessagePack | kind of the inner body | inner body      kind 12, with the plan's version
//! group   clustering key of its last row | the values of its first row | its aggregates
//! ```

use crate::BodyKind;
use crate::bind::ColumnSpec;
use crate::expr::Expr;
use crate::overflow::{OnOverflow, Warnings};
use crate::projection::Form;
use crate::result::Portion;
use crate::scan::{Row, Running};
use crate::template::ItemUse;
use cql_schema::decode_exactly;
use cql_syntax::ast::Function;
use cql_value::Type;
use cql_value::encoding::{Reader, put_bytes, put_nullable};
use cql_value::error::Error;
use protocol::Blob;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

/// A replica adds no further group of a partition once those have this many bytes.
const GROUPS_BYTES_MAX: usize = 128 << 10;

/// The values of one row that a plan returns.
pub(crate) type Values<'v> = SmallVec<Option<&'v [u8]>, 8>;

/// How the rows that a plan returns form groups. It names their values by position.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Grouping {
    /// The values that the rows of a group share.
    key: Vec<(usize, Type)>,
    /// The function, the argument and the type of each aggregate. `count(*)` has no argument.
    aggregates: Vec<(Function, Option<usize>, Type)>,
    /// Whether a sum of integers wraps around in silence.
    wraps: bool,
    /// The most groups that the page can use.
    pub(crate) wanted: u32,
}

impl Grouping {
    /// `None` if the statement has neither groups nor aggregates, or computes their keys or arguments.
    pub(crate) fn of(form: &Form) -> Option<Self> {
        let position_of = |expr: &Expr| match expr {
            Expr::Input(index) if form.inputs[*index].is_none() => {
                Some(form.inputs[..*index].iter().filter(|input| input.is_none()).count())
            }
            _ => None,
        };
        let key = form.group_key.iter().map(|(expr, ty)| Some((position_of(expr)?, ty.clone())));
        let aggregates = form.inputs.iter().flatten().map(|aggregate| {
            let counts_rows =
                aggregate.function == Function::Count && matches!(aggregate.argument, Expr::Constant(Some(_)));
            let argument = if counts_rows { None } else { Some(position_of(&aggregate.argument)?) };
            Some((aggregate.function, argument, aggregate.ty.clone()))
        });
        form.combines().then_some(Self {
            key: key.collect::<Option<_>>()?,
            aggregates: aggregates.collect::<Option<_>>()?,
            wraps: form.sum_rule == OnOverflow::Wrap,
            wanted: u32::MAX,
        })
    }

    /// The aggregates among the `items` of a plan, whose results have these `specs`. All rows are one group.
    pub(crate) fn of_items(items: &[ItemUse], specs: &[ColumnSpec]) -> Self {
        let aggregates = items.iter().zip(specs).enumerate().filter_map(|(position, (item, spec))| {
            let function = item.function.filter(|function| function.is_aggregate())?;
            Some((function, item.column.map(|_| position), spec.ty.clone()))
        });
        Self { key: Vec::new(), aggregates: aggregates.collect(), wraps: false, wanted: 1 }
    }

    /// The aggregates of no rows.
    pub(crate) fn start(&self) -> Vec<Running> {
        self.aggregates.iter().map(|(function, _, ty)| Running::of(Some(*function), ty, false, self.rule())).collect()
    }

    /// The values of the aggregates; `None` if a sum does not fit its type.
    pub(crate) fn finish(&self, running: Vec<Running>) -> Option<Row> {
        let finish = |(running, (.., ty)): (Running, &(Function, Option<usize>, Type))| {
            running.check(ty, OnOverflow::Fail, "", &mut Warnings::default()).ok()?;
            Some(running.finish(ty))
        };
        running.into_iter().zip(&self.aggregates).map(finish).collect()
    }

    /// Whether `row` belongs to the group that starts with `first`.
    pub(crate) fn is_in_group(&self, first: &Row, row: &[Option<&[u8]>]) -> bool {
        self.key.iter().all(|(position, ty)| match (first.get(*position), row.get(*position)) {
            (Some(Some(known)), Some(Some(value))) => known == value || ty.compare(known, value).is_eq(),
            (known, value) => matches!((known, value), (Some(None), Some(None))),
        })
    }

    /// Adds `row` to the aggregates of its group.
    pub(crate) fn add(&self, running: &mut [Running], row: &[Option<&[u8]>]) -> Result<(), Error> {
        for (running, (_, argument, ty)) in running.iter_mut().zip(&self.aggregates) {
            let value = argument.map_or(Some(&[][..]), |position| row.get(position).copied().flatten());
            running.take(ty, value, false)?;
        }
        Ok(())
    }

    fn rule(&self) -> OnOverflow {
        if self.wraps { OnOverflow::Wrap } else { OnOverflow::Fail }
    }

    pub(crate) fn attach(&self, inner: &Blob) -> Blob {
        let mut bytes = Vec::new();
        put_bytes(&mut bytes, &rmp_serde::to_vec(self).expect("encoding into a vector cannot fail"));
        bytes.push(inner.kind);
        bytes.extend_from_slice(&inner.bytes);
        Blob { kind: BodyKind::Grouped.tag(), version: inner.version, bytes: bytes.into() }
    }

    /// Splits the bytes of a body of [`Self::attach`] into the grouping, and the kind and bytes of the inner body.
    pub(crate) fn open(bytes: &[u8]) -> Option<(Self, u8, &[u8])> {
        let mut from = Reader(bytes);
        Some((decode_exactly(from.bytes()?)?, from.u8()?, from.0))
    }
}

/// The groups of one partition at a replica.
pub(crate) struct Groups<'g> {
    grouping: &'g Grouping,
    /// The whole groups. Its `resume` is the clustering key at which they end.
    whole: Portion,
    wanted: usize,
    /// The first row and the aggregates of the open group.
    open: Option<(Row, Vec<Running>)>,
    /// The clustering key of its last row.
    last: Vec<u8>,
    /// Whether the coordinator must go on after the whole groups.
    has_stopped: bool,
}

impl<'g> Groups<'g> {
    /// The rows have this many `columns`.
    pub(crate) fn new(grouping: &'g Grouping, columns: usize, wanted: usize) -> Self {
        let whole = Portion { columns: columns + grouping.aggregates.len(), rows: Vec::new(), resume: None };
        Self { grouping, whole, wanted, open: None, last: Vec::new(), has_stopped: false }
    }

    /// Adds the next row, unless the coordinator must go on after the whole groups. Returns whether it has.
    pub(crate) fn add(&mut self, clustering: &[u8], values: &[Option<&[u8]>]) -> bool {
        let grouping = self.grouping;
        if self.open.as_ref().is_some_and(|(first, _)| !grouping.is_in_group(first, values)) {
            self.close();
            self.has_stopped |= self.wanted == 0 || self.whole.rows.len() >= GROUPS_BYTES_MAX;
        }
        self.has_stopped |=
            self.open.is_none() && values.iter().flatten().map(|value| value.len()).sum::<usize>() > GROUPS_BYTES_MAX;
        if self.has_stopped {
            return false;
        }
        let (_, running) = self
            .open
            .get_or_insert_with(|| (values.iter().map(|value| value.map(Vec::from)).collect(), grouping.start()));
        self.has_stopped = grouping.add(running, values).is_err();
        self.last.clear();
        self.last.extend_from_slice(clustering);
        !self.has_stopped
    }

    fn close(&mut self) {
        let Some((first, running)) = self.open.take().filter(|_| !self.has_stopped) else { return };
        let Some(aggregates) = self.grouping.finish(running) else {
            self.has_stopped = true;
            return;
        };
        put_bytes(&mut self.whole.rows, &self.last);
        for value in first.into_iter().chain(aggregates) {
            put_nullable(&mut self.whole.rows, value.as_deref());
        }
        self.whole.resume = Some(self.last.clone());
        self.wanted = self.wanted.saturating_sub(1);
    }

    /// The whole groups, given whether all rows of the partition were added. `None` if the coordinator must read it from
    /// its start.
    pub(crate) fn finish(mut self, has_all_rows: bool) -> Option<Portion> {
        if has_all_rows {
            self.close();
        }
        if has_all_rows && !self.has_stopped {
            return Some(Portion { resume: None, ..self.whole });
        }
        self.whole.resume.is_some().then_some(self.whole)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::Bytes;

    #[test]
    fn a_grouped_body_is_pinned() {
        let aggregates = vec![(Function::Max, Some(1), Type::Int)];
        let grouping = Grouping { key: vec![(0, Type::Int)], aggregates, wraps: true, wanted: 7 };
        let body = grouping.attach(&Blob { kind: 1, version: 2, bytes: Bytes::copy_of(b"plan") });
        assert_eq!((body.kind, body.version), (12, 2));
        assert_eq!(&*body.bytes, b"\x15\x94\x91\x92\0\xa3Int\x91\x93\xa3Max\x01\xa3Int\xc3\x07\x01plan");
        assert_eq!(Grouping::open(&body.bytes), Some((grouping, 1, &b"plan"[..])));
    }
}
