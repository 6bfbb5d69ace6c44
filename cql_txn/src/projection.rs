//! Computes the result of a SELECT from the values that its plan returns: expressions, groups, order and JSON.
//!
//! This runs on the node that serves the client, after the rows are read. It is no part of any stored format.

use crate::Row;
use crate::expr::{Checks, Evaluator, Expr, Moment, cost};
use crate::grouping::{Grouping, Values};
use crate::nearest::{NEAREST_MAX, Ranking};
use crate::overflow::{OnOverflow, Warnings};
use crate::result::{Outcome, TxnResult, response_size};
use crate::scan::Running;
use crate::template::{LimitUse, Value};
use cql_syntax::ast::Function;
use cql_value::error::{At, Error};
use cql_value::{Similarity, Type, is_finite_vector, put_json_object};
use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The most bytes of computed rows that one result may hold, whatever the node's own limit.
const RESULT_BYTES_MAX: usize = 256 << 20;

/// The [work](cost) above which a projection should not run on a thread that serves other clients.
const COSTLY: u64 = 5_000_000;

/// A projection whose expressions and limits may have markers.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct Shape {
    pub(crate) form: Form,
    /// LIMIT, if it applies after grouping or sorting.
    pub(crate) limit: Option<LimitUse>,
    /// PER PARTITION LIMIT, if it counts groups.
    pub(crate) per_partition: Option<LimitUse>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Form {
    /// The inputs of all expressions. `None` is the next value of a row that the plan returns.
    pub(crate) inputs: Vec<Option<Aggregate>>,
    pub(crate) outputs: Vec<Expr>,
    /// The rule of the table, and the name of each output in the message of an overflow.
    pub(crate) on_overflow: OnOverflow,
    pub(crate) places: Arc<[String]>,
    /// The rule for the total of a `sum()`.
    pub(crate) sum_rule: OnOverflow,
    /// For SELECT JSON, the name and type of each output.
    pub(crate) json: Option<Vec<(String, Type)>>,
    /// For GROUP BY, the values that the rows of a group share, starting with the partition key.
    pub(crate) group_key: Vec<(Expr, Type)>,
    pub(crate) partition_count: usize,
    /// The values by which rows of several partitions are sorted, and whether each descends.
    pub(crate) order: Vec<(Expr, Type, bool)>,
    /// Whether that order is against the clustering order, which puts a partition with only static values last.
    pub(crate) is_reversed: bool,
    /// For a vector search, which has no other order.
    pub(crate) nearest: Option<Nearest>,
    /// Whether a row that equals an earlier one is left out.
    pub(crate) is_distinct: bool,
}

/// A [`Ranking`] whose vector may be a marker.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Nearest {
    pub(crate) position: usize,
    pub(crate) similarity: Similarity,
    pub(crate) vector: Expr,
    pub(crate) at: At,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Aggregate {
    pub(crate) function: Function,
    pub(crate) argument: Expr,
    pub(crate) ty: Type,
    /// The name of the argument in the message of an overflow.
    pub(crate) place: Arc<str>,
}

/// Turns the rows that a transaction returns into those that its client asked for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Projection {
    form: Form,
    evaluator: Evaluator,
    ranking: Option<Ranking>,
    pub(crate) grouping: Option<Grouping>,
    pub(crate) limit: Option<u32>,
    pub(crate) per_partition: Option<u32>,
    /// The page size, which a sorted result must not exceed.
    pub(crate) page_size: Option<u32>,
    /// Whether the statement also writes, so that it must not be reported as failed.
    pub(crate) writes: bool,
    group: Option<Group>,
    /// The rows of a result that is returned at once, each after its sort key.
    gathered: Vec<(Row, Row)>,
    gathered_bytes: usize,
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct Group {
    key: Row,
    first: Row,
    running: Vec<Running>,
}

impl Shape {
    /// `values` include the computed ones.
    pub(crate) fn bind(&self, values: &[Value<'_>], moment: Option<&Moment>) -> Result<Projection, Error> {
        let mut form = self.form.clone();
        let arguments = form.inputs.iter_mut().flatten().map(|aggregate| &mut aggregate.argument);
        for expr in arguments.chain(&mut form.outputs).chain(form.group_key.iter_mut().map(|(expr, _)| expr)) {
            *expr = expr.bind(values, At::NOWHERE)?;
        }
        let limit = LimitUse::fill_option(self.limit.as_ref(), values)?;
        Ok(Projection {
            ranking: form.nearest.as_ref().map(|nearest| nearest.bind(values, limit)).transpose()?,
            grouping: Grouping::of(&form),
            form,
            evaluator: Evaluator::new(moment),
            limit,
            per_partition: LimitUse::fill_option(self.per_partition.as_ref(), values)?,
            page_size: None,
            writes: false,
            group: None,
            gathered: Vec::new(),
            gathered_bytes: 0,
        })
    }
}

impl Nearest {
    fn bind(&self, values: &[Value<'_>], limit: Option<u32>) -> Result<Ranking, Error> {
        let invalid = |why: String| Error::invalid(self.at, why);
        let count = limit
            .filter(|limit| *limit <= NEAREST_MAX)
            .ok_or_else(|| invalid(format!("ANN OF needs a LIMIT of at most {NEAREST_MAX}")))?;
        let vector = self.vector.bind(values, self.at)?;
        let vector = Evaluator::new(None).value(&vector, &[]).map_err(invalid)?;
        let vector = vector
            .filter(|vector| is_finite_vector(vector))
            .ok_or_else(|| invalid("ANN OF needs a vector of finite numbers that is not null".to_owned()))?;
        self.similarity.check(&vector).map_err(invalid)?;
        let Self { position, similarity, .. } = *self;
        Ok(Ranking { position, similarity, vector: vector.into_owned(), count, floor: None, _may_miss: false })
    }
}

impl Form {
    /// Whether a row of the result stands for several that were read.
    pub(crate) fn combines(&self) -> bool {
        !self.group_key.is_empty() || self.inputs.iter().any(Option::is_some)
    }

    /// Whether it aggregates all rows into one, in the order in which they are read.
    pub(crate) fn is_one_group(&self) -> bool {
        self.combines() && self.group_key.is_empty() && self.order.is_empty()
    }

    /// The number of values in a row that the plan returns.
    fn width(&self) -> usize {
        self.inputs.iter().filter(|input| input.is_none()).count()
    }

    /// Whether no row of the result is known before the last has been read.
    pub(crate) fn needs_all_rows(&self) -> bool {
        !self.order.is_empty() || self.nearest.is_some() || self.combines() && self.group_key.is_empty()
    }

    fn inputs<'v>(&self, row: &[Option<&'v [u8]>], aggregates: &'v [Option<Vec<u8>>]) -> Vec<Option<&'v [u8]>> {
        let (mut row, mut aggregates) = (row.iter().copied(), aggregates.iter().map(Option::as_deref));
        self.inputs.iter().map(|input| if input.is_some() { aggregates.next() } else { row.next() }.flatten()).collect()
    }

    fn compare(&self, left: &Row, right: &Row) -> Ordering {
        if self.nearest.is_some() {
            return compare(&Type::Double, &right[0], &left[0]);
        }
        let each = self.order.iter().zip(left.iter().zip(right)).map(|((_, ty, descends), (left, right))| {
            let descends = if left.is_none() || right.is_none() { self.is_reversed } else { *descends };
            if descends { compare(ty, right, left) } else { compare(ty, left, right) }
        });
        each.fold(Ordering::Equal, Ordering::then)
    }

    /// How many leading values two group keys share.
    fn shared(&self, left: &Row, right: &Row) -> usize {
        self.group_key
            .iter()
            .zip(left.iter().zip(right))
            .take_while(|((_, ty), (left, right))| compare(ty, left, right).is_eq())
            .count()
    }
}

/// Null sorts first.
fn compare(ty: &Type, left: &Option<Vec<u8>>, right: &Option<Vec<u8>>) -> Ordering {
    match (left, right) {
        (Some(left), Some(right)) => ty.compare(left, right),
        _ => left.is_some().cmp(&right.is_some()),
    }
}

/// Evaluates the keys of a group or an order, which have no arithmetic.
fn evaluate<'e>(
    evaluator: &mut Evaluator,
    exprs: impl Iterator<Item = &'e Expr>,
    inputs: &[Option<&[u8]>],
) -> Result<Row, Error> {
    evaluate_checked(evaluator, OnOverflow::Wrap, exprs.map(|expr| (expr, "")), inputs)
}

/// Each expression comes with its name.
fn evaluate_checked<'e>(
    evaluator: &mut Evaluator,
    rule: OnOverflow,
    exprs: impl Iterator<Item = (&'e Expr, &'e str)>,
    inputs: &[Option<&[u8]>],
) -> Result<Row, Error> {
    evaluator.next_row();
    let value = |(expr, place): (_, &str)| {
        let value = evaluator.checked(expr, inputs, Checks { rule, needs_operands: false }, || place.to_owned())?;
        evaluator.charge(if let Some(Cow::Borrowed(value)) = value { value.len() } else { 0 })?;
        Ok(value.map(Cow::into_owned))
    };
    let row = exprs.map(value).collect::<Result<_, String>>();
    row.map_err(|why| evaluator.error(At::NOWHERE, why))
}

pub(crate) fn size_of(row: &Row) -> usize {
    row.iter().map(|value| response_size(value.as_deref())).sum()
}

fn borrowed(row: &Row) -> Values<'_> {
    row.iter().map(Option::as_deref).collect()
}

impl Projection {
    /// Whether [`Self::apply`] may take more than a few milliseconds.
    pub fn is_costly(&self, result: &TxnResult) -> bool {
        matches!(&result.outcome, Outcome::Rows(rows) if self.is_costly_for(rows.iter().map(size_of)))
    }

    /// The estimate assumes that every function gets the largest of the rows, which have these sizes.
    pub(crate) fn is_costly_for(&self, sizes: impl Iterator<Item = usize>) -> bool {
        let (count, largest) = sizes.fold((0, 0), |(count, largest), size| (count + 1, largest.max(size as u64)));
        let Form { inputs, outputs, json, group_key, .. } = &self.form;
        let arguments = inputs.iter().flatten().map(|aggregate| &aggregate.argument);
        let exprs = arguments.chain(outputs).chain(group_key.iter().map(|(expr, _)| expr));
        let printing = json.iter().flatten().map(|(_, ty)| cost::of_text(ty, largest));
        let row_work = exprs.map(|expr| expr.cost(largest)).chain(printing).fold(largest, u64::saturating_add);
        row_work.saturating_mul(count) > COSTLY
    }

    /// Returns what ends its further computations.
    pub fn interrupt(&mut self) -> crate::Interrupt {
        self.evaluator.interrupt.insert(crate::Interrupt::default()).clone()
    }

    /// Starts on the rows of another read, which get their own allowance of work.
    pub(crate) fn next_read(&mut self) {
        self.evaluator.next_read();
    }

    /// Projects the rows of `result`, if it has any.
    pub fn apply(mut self, mut result: TxnResult) -> TxnResult {
        let (Outcome::Rows(rows), writes) = (&result.outcome, self.writes) else { return result };
        result.outcome = match self.all(rows) {
            Ok(rows) => Outcome::Rows(rows),
            Err(error) if writes => {
                result.warnings.push(format!("the transaction has committed, but its SELECT failed: {error}"));
                Outcome::Rows(Vec::new())
            }
            Err(error) => Outcome::Rejected(error),
        };
        result.warnings.extend(self.take_warnings().0);
        result
    }

    pub(crate) fn take_warnings(&mut self) -> Warnings {
        std::mem::take(&mut self.evaluator.warnings)
    }

    /// The result for all rows of the statement.
    pub(crate) fn all(&mut self, rows: &[Row]) -> Result<Vec<Row>, Error> {
        // A replica that has computed the aggregates returns them after the values of the first row.
        if let [group] = rows
            && self.form.is_one_group()
            && group.len() > self.form.width()
        {
            return Ok(vec![self.output_of_group(&borrowed(group))?]);
        }
        let mut left = self.per_partition;
        for row in rows.iter().map(borrowed) {
            if !self.form.combines() {
                let row = self.output(&row, &[])?;
                self.gather(row)?;
                continue;
            }
            if self.extend_group(&row)? {
                continue;
            }
            let key = self.key_of(&row)?;
            if self.starts_group(&key) {
                let is_new_partition =
                    self.group.as_ref().is_none_or(|of| self.form.shared(&of.key, &key) < self.form.partition_count);
                left = if is_new_partition { self.per_partition } else { left };
                if left == Some(0) {
                    continue;
                }
                left = left.map(|left| left - 1);
                self.close_group()?.into_iter().try_for_each(|row| self.gather(row))?;
            }
            self.add(key, &row)?;
        }
        self.finish()
    }

    pub(crate) fn form(&self) -> &Form {
        &self.form
    }

    /// The sort key and the result for one row that was read, or for the first of a group.
    pub(crate) fn output(
        &mut self,
        row: &[Option<&[u8]>],
        aggregates: &[Option<Vec<u8>>],
    ) -> Result<(Row, Row), Error> {
        let inputs = self.form.inputs(row, aggregates);
        let key = match self.ranking.as_ref().map(|ranking| ranking.rank(row.iter().copied())) {
            Some(Some(rank)) => vec![Some(rank.to_be_bytes().to_vec())],
            // The selectors of a row that no search finds must not fail the statement.
            Some(None) => return Ok((vec![None], Vec::new())),
            None => evaluate(&mut self.evaluator, self.form.order.iter().map(|(expr, ..)| expr), &inputs)?,
        };
        let outputs = self.form.outputs.iter().zip(self.form.places.iter().map(String::as_str));
        let row = evaluate_checked(&mut self.evaluator, self.form.on_overflow, outputs, &inputs)?;
        let Some(columns) = &self.form.json else { return Ok((key, row)) };
        let work =
            columns.iter().zip(&row).map(|((_, ty), value)| cost::of_text(ty, response_size(value.as_deref()) as u64));
        self.evaluator.spend(work.sum()).map_err(|why| Error::invalid(At::NOWHERE, why))?;
        let mut text = String::new();
        put_json_object(&mut text, columns.iter().zip(&row).map(|((name, ty), value)| (&**name, ty, value.as_deref())));
        Ok((key, vec![Some(text.into_bytes())]))
    }

    pub(crate) fn key_of(&mut self, row: &[Option<&[u8]>]) -> Result<Row, Error> {
        evaluate(&mut self.evaluator, self.form.group_key.iter().map(|(expr, _)| expr), &self.form.inputs(row, &[]))
    }

    /// Whether a row with this key does not belong to the open group.
    pub(crate) fn starts_group(&self, key: &Row) -> bool {
        self.group.as_ref().is_none_or(|group| self.form.shared(&group.key, key) < key.len())
    }

    fn new_group(form: &Form, key: Row, first: &[Option<&[u8]>]) -> Group {
        let start = |of: &Aggregate| Running::of(Some(of.function), &of.ty, false, form.sum_rule);
        let running = form.inputs.iter().flatten().map(start).collect();
        Group { key, first: first.iter().map(|value| value.map(Vec::from)).collect(), running }
    }

    /// Adds a row to the open group, if it belongs there and that takes no evaluation. Returns whether it has.
    pub(crate) fn extend_group(&mut self, row: &[Option<&[u8]>]) -> Result<bool, Error> {
        match (&self.grouping, &mut self.group) {
            (Some(grouping), Some(group)) if grouping.is_in_group(&group.first, row) => {
                grouping.add(&mut group.running, row).map(|()| true)
            }
            _ => Ok(false),
        }
    }

    /// The result for a group that a replica has computed: the values of its first row, and then its aggregates.
    pub(crate) fn output_of_group(&mut self, values: &[Option<&[u8]>]) -> Result<Row, Error> {
        let (first, aggregates) = values.split_at(self.form.width().min(values.len()));
        let aggregates = Row::from_iter(aggregates.iter().map(|value| value.map(Vec::from)));
        self.output(first, &aggregates).map(|(_, row)| row)
    }

    /// Adds a row to the open group, or opens one.
    pub(crate) fn add(&mut self, key: Row, row: &[Option<&[u8]>]) -> Result<(), Error> {
        let aggregates = || self.form.inputs.iter().flatten();
        let arguments = aggregates().map(|of| (&of.argument, &*of.place));
        let arguments =
            evaluate_checked(&mut self.evaluator, self.form.on_overflow, arguments, &self.form.inputs(row, &[]))?;
        let group = self.group.get_or_insert_with(|| Self::new_group(&self.form, key, row));
        let mut all = group.running.iter_mut().zip(aggregates()).zip(arguments);
        all.try_for_each(|((running, of), value)| running.take(&of.ty, value.as_deref(), false))
    }

    /// The [output](Self::output) of the open group, if there is one.
    pub(crate) fn close_group(&mut self) -> Result<Option<(Row, Row)>, Error> {
        let Some(Group { first, running, .. }) = self.group.take() else { return Ok(None) };
        let mut aggregates = Row::new();
        for (running, of) in running.into_iter().zip(self.form.inputs.iter().flatten()) {
            running.check(&of.ty, self.form.sum_rule, &of.place, &mut self.evaluator.warnings)?;
            aggregates.push(running.finish(&of.ty));
        }
        self.output(&borrowed(&first), &aggregates).map(Some)
    }

    /// Keeps an [output](Self::output) for [`Self::finish`].
    pub(crate) fn gather(&mut self, row: (Row, Row)) -> Result<(), Error> {
        if self.ranking.is_some() && row.0 == [None] {
            return Ok(());
        }
        self.gathered_bytes += size_of(&row.1);
        self.gathered.push(row);
        if self.limit.is_some_and(|limit| self.gathered.len() > 2 * limit as usize) {
            self.trim();
        }
        if self.gathered_bytes > RESULT_BYTES_MAX {
            return Err(Error::invalid(
                At::NOWHERE,
                format!("the result has more than {RESULT_BYTES_MAX} bytes: read fewer rows"),
            ));
        }
        Ok(())
    }

    /// The ranking of a vector search, with the score that a further row must beat.
    pub(crate) fn ranking(&mut self) -> Option<Ranking> {
        let ranking = self.ranking.clone()?;
        self.trim();
        let last = self.gathered.get(ranking.count as usize - 1).and_then(|(key, _)| key[0].as_deref());
        Some(match last.and_then(|rank| rank.try_into().ok()) {
            Some(rank) => ranking.above(f64::from_be_bytes(rank)),
            None => ranking,
        })
    }

    pub(crate) fn gathered_bytes(&self) -> usize {
        self.gathered_bytes
    }

    fn trim(&mut self) {
        self.gathered.sort_by(|(left, _), (right, _)| self.form.compare(left, right));
        if self.form.is_distinct {
            let mut seen = BTreeSet::new();
            self.gathered.retain(|(_, row)| seen.insert(row.clone()));
        }
        self.gathered.truncate(self.limit.map_or(usize::MAX, |limit| limit as usize));
        self.gathered_bytes = self.gathered.iter().map(|(_, row)| size_of(row)).sum();
    }

    /// Returns the gathered rows once all have been read. Aggregates without GROUP BY give a row even for no rows.
    pub(crate) fn finish(&mut self) -> Result<Vec<Row>, Error> {
        if self.form.combines() && self.form.group_key.is_empty() && self.group.is_none() {
            self.group = Some(Self::new_group(&self.form, Vec::new(), &[]));
        }
        self.close_group()?.into_iter().try_for_each(|row| self.gather(row))?;
        self.trim();
        if self.page_size.is_some_and(|size| self.gathered.len() > size as usize) {
            let message = "ORDER BY over several partitions cannot be paged, and the result exceeds the page size; \
                add a LIMIT, raise the page size or turn paging off";
            return Err(Error::invalid(At::NOWHERE, message));
        }
        Ok(std::mem::take(&mut self.gathered).into_iter().map(|(_, row)| row).collect())
    }
}
