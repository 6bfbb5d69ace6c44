//! Computes the aggregates of one named partition at the replica that reads it, so that no row is copied.
//!
//! ```text
//! data    2 | the result of the transaction
//! ```
//!
//! The body is a [`Grouping`] around the plan of a first page. A replica that cannot compute the whole result returns the
//! plan's ordinary data. That includes a sum that fails or overflows, whose message then comes from the usual place.

use super::collect::Counter;
use super::direct::{Direct, End, LiveRows, Pass};
use crate::grouping::Grouping;
use crate::plan::{Plan, Returning};
use crate::row::seconds_of;
use crate::{BodyKind, Row, result};
use cql_syntax::ast::Function;
use protocol::{Blob, Bytes, Execution, Key, PartitionReader, Timestamp};

/// Ordinary data start with [`super::slots::READ`].
const AGGREGATED: u8 = 2;

/// A larger result might exceed the smallest [`crate::Allowance`].
const RESULT_BYTES_MAX: usize = 32 << 10;

/// The data of `key`; `None` if the plan must read it in the ordinary way.
pub(super) fn read(body: &Blob, key: &Key, rows: &mut dyn PartitionReader, at: Timestamp) -> Option<Vec<u8>> {
    let (grouping, _, bytes) = Grouping::open(&body.bytes).filter(|(_, kind, _)| *kind == BodyKind::Plan.tag())?;
    let plan = Plan::decode(bytes, body.version)?;
    let direct = Direct::of(&plan)?;
    let Returning::Rows { items, .. } = &plan.steps.returning else { return None };
    let live = LiveRows::within(plan.steps.reads[0].budget? as usize);
    let visited = Counter::default();
    let pass = Pass { plan: &plan, terms: None, key, now: seconds_of(at), visited: &visited, live: Some(&live) };
    let mut first: Option<Row> = None;
    let mut running = grouping.start();
    let end = direct.select(&pass, rows, |_, values| {
        first.get_or_insert_with(|| values.iter().map(|value| value.map(Vec::from)).collect());
        grouping.add(&mut running, values).is_ok()
    });
    if !matches!(end, End::Complete) {
        return None;
    }
    let mut aggregates = grouping.finish(running)?.into_iter();
    let mut row = first.unwrap_or_else(|| vec![None; items.len()]);
    // The aggregates of the plan take the places of their arguments. Those of a projection follow the first row.
    for (value, item) in row.iter_mut().zip(items) {
        if item.function.is_some_and(Function::is_aggregate) {
            *value = aggregates.next()?;
        }
    }
    row.extend(aggregates);

    let mut out = vec![AGGREGATED];
    out.extend(result::begin(&[]));
    result::put_rows_read(&mut out, Some(live.count()));
    result::put_rows_head(&mut out, row.len(), 1);
    for value in &row {
        result::put_value(&mut out, value.as_deref());
    }
    (out.len() <= RESULT_BYTES_MAX).then_some(out)
}

/// The execution, if the replica has computed it.
pub(super) fn execute(data: &[(Key, Bytes)]) -> Option<Execution> {
    let [(_, data)] = data else { return None };
    let result = data.strip_prefix(&[AGGREGATED])?;
    Some(Execution { writes: Vec::new(), result: result::blob(result.to_vec()) })
}
