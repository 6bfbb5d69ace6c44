//! Lists the cells that a bound write changes, for its [`Stamp`].

use crate::Bound;
use crate::plan::{Assigned, Op, Part, Plan, PlanColumn, PlanWrite, Returning, Value, WriteKind};
use cql_schema::Schema;
use cql_value::Type;
use cql_value::entries;
use protocol::stamp::{Change, Extent, Stamp, Touch, partition_id};
use protocol::{Bytes, murmur3};

/// A plan with more writes, or an edit with more elements, is described as an unknown change. That bounds the stamp.
const WRITES_MAX: usize = 4096;
const ELEMENTS_MAX: usize = 64;

impl Bound {
    /// Completes the `stamp` of this write to transactional tables, before it gets a request id.
    ///
    /// The stamp has no partitions if only the execution finds the keys. Each attempt then needs [`Stamp::on_whole`].
    pub fn stamp(&self, mut stamp: Stamp, schema: &Schema) -> Stamp {
        let may_be_replaced = stamp.flags & Stamp::REPLACEABLE != 0;
        stamp.flags &= !Stamp::REPLACEABLE;
        let has_derived_keys = self.program.iter().flat_map(|of| of.work.statements()).any(|of| !of.derived.is_empty());
        let plan = Plan::decode(&self.body.bytes, self.body.version);
        let Some(plan) = plan.filter(|plan| !has_derived_keys && plan.steps.writes.len() <= WRITES_MAX) else {
            return stamp;
        };
        let steps = &plan.steps;
        let is_given = |write: &PlanWrite<'_>| write.shown.is_none() && write.assignments.iter().all(has_given_value);
        if steps.conditions.is_empty() && steps.logic.is_none() && steps.writes.iter().all(is_given) {
            stamp.flags |= Stamp::UNCONDITIONAL;
        }
        let mut writes: smallvec::SmallVec<&PlanWrite<'_>, 4> = steps.writes.iter().collect();
        writes.sort_by_key(|write| write.key);
        let mut encoded = Vec::with_capacity(32);
        for same_key in writes.chunk_by(|one, next| one.key == next.key) {
            encoded.clear();
            for write in same_key {
                put_touches(&plan, write, &mut encoded);
            }
            stamp.partitions.push((partition_id(&self.keys[same_key[0].key]), Bytes::copy_of(&encoded)));
        }
        stamp.partitions.sort_unstable_by_key(|(id, _)| *id);

        // A write that does not run must have no result, no check of a unique value, and no event for a feed's consumer.
        let is_single = matches!(&stamp.partitions[..], [(_, touches)] if Touch::all(touches).count() == 1);
        let mut views = self.program.iter().flat_map(|program| program.work.views_and_images.views());
        let is_silent = steps.returning == Returning::Nothing && !views.any(|(_, is_unique)| is_unique);
        let has_feed = || schema.tables().any(|(_, table)| table.id == self.keys[0].table && table.has_feed());
        let is_captured = self.body.version & crate::PLAN_CAPTURED != 0;
        if may_be_replaced && is_single && is_silent && !(is_captured && has_feed()) {
            stamp.flags |= Stamp::REPLACEABLE;
        }
        stamp
    }
}

fn has_given_value(assigned: &Assigned<'_>) -> bool {
    matches!(assigned.value, Value::Null | Value::Bytes(_))
}

fn put_touches(plan: &Plan<'_>, write: &PlanWrite<'_>, out: &mut Vec<u8>) {
    let table = &plan.tables[plan.steps.keys[write.key].table];
    // The client's own timestamp orders such a write, whenever it runs.
    let or_timed = |change| if write.shown.is_some() { Change::Adjusts } else { change };
    let deletion = |extent| Touch { change: or_timed(Change::Deletes), extent, ..Touch::UNKNOWN };
    match write.kind {
        WriteKind::DeletePartition if table.clustering_count == 0 => return deletion(Extent::Row(&[])).put(out),
        WriteKind::DeletePartition => return deletion(Extent::Range(&[], None)).put(out),
        WriteKind::DeleteRow => return deletion(Extent::Row(&write.clustering)).put(out),
        WriteKind::DeleteFound(read) => {
            for slice in plan.steps.reads[read].slices.iter() {
                let (start, end) = slice.deleted_range();
                Touch { extent: Extent::Range(&start, end.as_deref()), ..deletion(Extent::Row(&[])) }.put(out);
            }
            return;
        }
        WriteKind::Insert | WriteKind::Update => {}
    }

    let start = out.len();
    let touch = |change, is_static, columns, element| {
        let row = if is_static { &[][..] } else { &write.clustering };
        Touch { change: or_timed(change), extent: Extent::Row(row), columns, element }
    };
    let mut regular = 0;
    let mut statics = 0;
    for assigned in write.assignments.iter().filter(|assigned| assigned.op.is_explicit()) {
        let column = &table.columns[assigned.column];
        let bit = Touch::column(column.id);
        if has_given_value(assigned) && matches!(assigned.op, Op::Set | Op::Delete) && assigned.part == Part::Whole {
            *(if column.is_static { &mut statics } else { &mut regular }) |= bit;
            continue;
        }
        match elements_of(assigned, column) {
            Ok(elements) => {
                for element in elements {
                    touch(Change::Assigns, column.is_static, bit, Some(element)).put(out);
                }
            }
            Err(change) => touch(change, column.is_static, bit, None).put(out),
        }
    }
    if statics != 0 {
        touch(Change::Assigns, true, statics, None).put(out);
    }
    // A write without any cell still needs a touch, by which its repeat is found.
    if write.kind == WriteKind::Insert {
        touch(Change::Inserts, false, regular, None).put(out);
    } else if regular != 0 || out.len() == start {
        touch(Change::Assigns, false, regular, None).put(out);
    }
}

/// The hashes of the elements or fields that `assigned` sets or removes, or else what it does to the whole column.
fn elements_of(assigned: &Assigned<'_>, column: &PlanColumn<'_>) -> Result<Vec<u32>, Change> {
    let hash = |element: &[u8]| murmur3(element) as u32;
    let width = match (&assigned.value, &assigned.part, &column.ty) {
        (Value::Reference(_) | Value::Computed(_), ..) => return Err(Change::Adjusts),
        (_, Part::Element(key), _) => return Ok(vec![hash(key)]),
        (_, Part::Field(field), _) => return Ok(vec![u32::from(*field)]),
        (_, Part::Whole, Type::Map(_)) if assigned.op == Op::Add => 2,
        (_, Part::Whole, Type::Map(_) | Type::Set(_)) => 1,
        _ => return Err(Change::Adjusts),
    };
    let Value::Bytes(operand) = &assigned.value else { return Err(Change::Unknown) };
    let items = entries(operand, width).filter(|items| items.len() <= width * ELEMENTS_MAX).ok_or(Change::Unknown)?;
    Ok(items.iter().step_by(width).map(|item| hash(item)).collect())
}
