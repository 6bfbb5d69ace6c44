//! Mutants of the CQL semantics, which check that the simulator detects such bugs. Each alters the plan or its reads
//! before passing them to the real implementation.

use super::CqlSemantics;
use super::slots::Slots;
use crate::BodyKind;
use crate::once::REQUESTS_TABLE;
use crate::overflow::OnOverflow;
use crate::plan::{Op, Part, Plan, PlanTable, Test, Value, WriteKind};
use cql_syntax::ast::Comparison;
use protocol::bundle::{Bundle, Bundling};
use protocol::{
    Blob, Bytes, Execution, Key, MemoryPartition, Mutant, PartitionReader, Semantics, TableId, Timestamp, TxnId,
};

/// [`CqlSemantics`] with one injected bug.
#[derive(Clone, Copy, Debug)]
pub struct MutantSemantics(pub Mutant);

impl Semantics for MutantSemantics {
    fn read(&self, body: &Blob, key: &Key, rows: &mut dyn PartitionReader, at: Timestamp) -> Vec<u8> {
        if let Some(bundle) = Bundle::open(body) {
            return bundle.reader(self, at)(key, rows);
        }
        if self.0 == Mutant::RequestIdIgnored && key.table == REQUESTS_TABLE {
            return CqlSemantics.read(body, key, &mut &MemoryPartition::default(), at);
        }
        let mutated = self.mutated(body, |plan| {
            if self.0 == Mutant::StaticReadFromRow {
                let columns = plan.tables.iter_mut().flat_map(|table| &mut table.columns);
                columns.for_each(|column| column.is_static = false);
            }
        });
        CqlSemantics.read(mutated.as_ref().unwrap_or(body), key, rows, at)
    }

    fn has_taken_effect(&self, result: &Blob) -> bool {
        CqlSemantics.has_taken_effect(result)
    }

    fn is_bulk(&self, body: &Blob) -> bool {
        CqlSemantics.is_bulk(body)
    }

    fn is_blind(&self, body: &Blob) -> bool {
        CqlSemantics.is_blind(body)
    }

    fn size_limits(&self, body: &Blob) -> protocol::SizeLimits {
        CqlSemantics.size_limits(body)
    }

    fn execute(&self, body: &Blob, id: TxnId, at: Timestamp, data: &[(Key, Bytes)]) -> Execution {
        if let Some(bundle) = Bundle::open(body) {
            return bundle.execute(self, id, at, data);
        }
        if body.kind == BodyKind::Program.tag()
            && let Some(execution) = crate::program::mutants::execute(self.0, body, at, data)
        {
            return execution;
        }
        let mutated = self.mutated(body, |plan| self.mutate(plan, data, at));
        CqlSemantics.execute(mutated.as_ref().unwrap_or(body), id, at, data)
    }

    fn bundling(&self, body: &Blob) -> Bundling {
        if self.0 != Mutant::MemberReadsExpired {
            return CqlSemantics.bundling(body);
        }
        let without_expiries = self.mutated(body, |plan| {
            for write in &mut plan.steps.writes {
                write.ttl = None;
            }
        });
        CqlSemantics.bundling(without_expiries.as_ref().unwrap_or(body))
    }

    fn read_after(&self, body: &Blob, key: &Key, data: &[u8], write: &[u8]) -> Option<Vec<u8>> {
        if self.0 == Mutant::MemberMissesWrite {
            Some(data.to_vec())
        } else {
            CqlSemantics.read_after(body, key, data, write)
        }
    }

    fn compose(&self, body: &Blob, first: &[u8], second: &[u8]) -> Option<Vec<u8>> {
        if self.0 == Mutant::FirstMemberWins {
            CqlSemantics.compose(body, second, first)
        } else {
            CqlSemantics.compose(body, first, second)
        }
    }

    fn of_member(&self, table: TableId, write: Bytes, index: usize) -> Bytes {
        CqlSemantics.of_member(table, write, index)
    }

    fn evades_capture(&self, body: &Blob, keys: &[Key], is_captured: &dyn Fn(TableId) -> bool) -> bool {
        CqlSemantics.evades_capture(body, keys, is_captured)
    }

    fn evades_views(&self, body: &Blob, keys: &[Key], generation: &dyn Fn(TableId) -> Option<u32>) -> bool {
        self.0 != Mutant::StaleWriterAdmitted && CqlSemantics.evades_views(body, keys, generation)
    }

    fn refuse(&self, why: &str) -> Execution {
        CqlSemantics.refuse(why)
    }
}

impl MutantSemantics {
    /// The body with `change` applied to its plan; `None` if the body is not a plan.
    pub(crate) fn mutated(&self, body: &Blob, change: impl FnOnce(&mut Plan<'_>)) -> Option<Blob> {
        let encoded = super::plan_bytes(body)?;
        let prefix = &body.bytes[..body.bytes.len() - encoded.len()];
        let mut plan = Plan::decode(encoded, body.version)?;
        change(&mut plan);
        let mut tables = Vec::new();
        cql_value::encoding::put_count(&mut tables, plan.tables.len());
        plan.tables.iter().for_each(|table: &PlanTable<'_>| table.put(&mut tables));
        Some(Blob { bytes: [prefix, &plan.steps.encode(&tables)[..]].concat().into(), ..body.clone() })
    }

    fn mutate(&self, plan: &mut Plan<'_>, data: &[(Key, Bytes)], at: Timestamp) {
        match self.0 {
            Mutant::ConditionDropped => drop(plan.steps.conditions.pop()),
            Mutant::SeesOwnWrite => see_own_writes(plan),
            Mutant::NullCountsAsZero => treat_null_as_zero(plan, data, at),
            Mutant::NullComparesTrue => {
                let seen = plan.clone();
                let Ok(slots) = Slots::open(&seen, data, at) else { return };
                let is_compared = |test: &Test<'_>| matches!(test, Test::Compare(of, _) if *of != Comparison::Ne);
                plan.steps.conditions.retain(|(at, test)| !is_compared(test) || slots.value(at).is_some());
            }
            Mutant::InsertWithoutLiveness => {
                let inserts = plan.steps.writes.iter_mut().filter(|write| write.kind == WriteKind::Insert);
                inserts.for_each(|write| write.kind = WriteKind::Update);
            }
            Mutant::StrictTableWraps => relax(plan),
            Mutant::LastStatementLost if plan.steps.writes.len() > 1 => drop(plan.steps.writes.pop()),
            _ => {}
        }
    }
}

/// Treats the strict tables of a plan as ordinary ones.
pub(crate) fn relax(plan: &mut Plan<'_>) {
    for table in plan.tables.iter_mut() {
        table.on_overflow = table.on_overflow.min(OnOverflow::Warn);
    }
}

fn see_own_writes(plan: &mut Plan<'_>) {
    let writes = plan.steps.writes.clone();
    for (nth, write) in plan.steps.writes.iter_mut().enumerate() {
        for assigned in &mut write.assignments {
            let Value::Reference(at) = &assigned.value else { continue };
            let read = &plan.steps.reads[at.read];
            let is_read = |slice: &crate::plan::Slice<'_>, clustering: &[u8]| *slice.start() == *clustering;
            let earlier = writes[..nth].iter().filter(|earlier| {
                earlier.key == read.key && read.slices.iter().any(|slice| is_read(slice, &earlier.clustering))
            });
            let own = earlier
                .flat_map(|earlier| &earlier.assignments)
                .find(|own| Some(own.column) == at.column && own.op == Op::Set && at.part == Part::Whole);
            if let Some(own) = own {
                assigned.value = own.value.clone();
            }
        }
    }
}

fn treat_null_as_zero(plan: &mut Plan<'_>, data: &[(Key, Bytes)], at: Timestamp) {
    let seen = plan.clone();
    let Ok(slots) = Slots::open(&seen, data, at) else { return };
    for write in &mut plan.steps.writes {
        let table = &plan.tables[plan.steps.keys[write.key].table];
        for assigned in &mut write.assignments {
            let Some(read) = assigned.read.filter(|_| !table.columns[assigned.column].ty.is_open()) else { continue };
            let at = crate::plan::ColumnRef { read, column: Some(assigned.column), part: Part::Whole };
            if slots.value(&at).is_none() && assigned.op == Op::Add {
                (assigned.op, assigned.read) = (Op::Set, None);
            }
        }
    }
}
