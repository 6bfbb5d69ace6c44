//! The rules for statements on tables with counters. Inside BEGIN TRANSACTION, counters mix freely with other tables.

use super::Binder;
use cql_syntax::ast::{AssignmentOp, Batch, BatchKind, Mutation};
use cql_value::error::Error;

impl Binder<'_> {
    /// Checks a write to a table with counters.
    pub(super) fn check_counter_write(&self, mutation: &Mutation) -> Result<(), Error> {
        let (using, condition, at) = match mutation {
            Mutation::Insert(insert) => {
                return Err(Error::invalid(insert.at, "a table with counters takes no INSERT; use UPDATE"));
            }
            Mutation::Update(update) => {
                if let Some(of) = update.assignments.iter().find(|of| of.op == AssignmentOp::Set) {
                    let name = &of.column.text;
                    return Err(Error::invalid(
                        of.column.at,
                        format!("a counter cannot be set; write {name} = {name} + value"),
                    ));
                }
                (&update.using, &update.condition, update.at)
            }
            Mutation::Delete(delete) => (&delete.using, &delete.condition, delete.at),
        };
        if using.ttl.is_some() || using.timestamp.is_some() || self.batch_time.is_some() {
            return Err(Error::invalid(at, "a table with counters takes neither USING TTL nor USING TIMESTAMP"));
        }
        match condition {
            Some(condition) => {
                Err(Error::invalid(condition.at, "a write to counters cannot have an IF; use BEGIN TRANSACTION"))
            }
            None => Ok(()),
        }
    }

    /// Checks a batch after its statements are bound.
    pub(super) fn check_counter_batch(&self, batch: &Batch) -> Result<(), Error> {
        let counting = self.tables.iter().filter(|used| used.table.has_counters()).count();
        let problem = match batch.kind {
            BatchKind::Counter if counting < self.tables.len() => {
                "a counter batch can write only to tables with counters"
            }
            BatchKind::Logged if counting > 0 => "a logged batch cannot write counters; use BEGIN COUNTER BATCH",
            _ if (1..self.tables.len()).contains(&counting) => {
                "a batch cannot mix counters and other tables; use BEGIN TRANSACTION"
            }
            _ => return Ok(()),
        };
        Err(Error::invalid(batch.at, problem))
    }
}
