//! Turns INSERT, UPDATE and DELETE statements into timestamped [`Changes`].

use super::changes::{Changes, ColumnChanges, Stamp};
use super::stored::{CellId, Stored};
use super::strict::{Rule, number};
use super::{Run, Stop, clauses};
use crate::cql::table::{Column, Role};
use crate::cql::value::{Given, Type, Value, value_of};
use cql_txn::ast::{
    Assignment, AssignmentOp, Insert, Mutation, Operand, Part, Relation, RelationTest, Term, TermKind, Using,
};
use std::collections::BTreeMap;

/// The key columns of an INSERT as a WHERE clause, and the values that it assigns to the other columns.
pub(super) type Inserted = (Vec<Relation>, Vec<(usize, Given)>);

/// What a statement does to one column.
pub(super) enum Operation {
    Whole(AssignmentOp, Given),
    /// Sets or removes the element with this index or key.
    Element(Value, Given),
    Delete,
}

impl Run<'_> {
    /// Applies all mutations to the same state. Returns the new state and the number of increments of null.
    pub(super) fn mutations(&self, mutations: &[Mutation], time: Option<&Term>) -> Result<(Stored, usize), Stop> {
        let (mut changes, mut dropped) = (Changes::default(), 0);
        // The exact new values of counters.
        let mut totals = BTreeMap::new();
        let is_conditional = mutations.iter().any(|mutation| clauses(mutation).1.is_some());
        for (statement, mutation) in mutations.iter().enumerate() {
            let shown = self.shown_time(clauses(mutation).0.timestamp.as_ref().or(time))?.filter(|_| !is_conditional);
            let expires = self.expires(clauses(mutation).0)?;
            let stamp = Stamp {
                time: shown.unwrap_or(self.time),
                is_explicit: shown.is_some(),
                expires,
                second: self.time / 1_000_000,
            };
            let (table, of) = self.target(mutation)?;
            // Without a row, nothing is calculated that could overflow.
            if !self.tables[table].is_strict && self.updates_unmatched_row(table, mutation)? {
                continue;
            }
            let (rows, operations) = (of.rows(&self.tables[table]), self.operations(table, mutation)?);
            if self.calculates_unmatched_row(table, mutation, &operations)? {
                return Err(Stop::Strict);
            }
            for key in &of.partitions {
                let partition = (table, key.clone());
                if matches!(mutation, Mutation::Insert(_)) {
                    changes.inserts.extend(rows.iter().flatten().map(|row| (partition.clone(), row.clone(), stamp)));
                }
                for (column, operation) in &operations {
                    let is_static = self.tables[table].columns[*column].role == Role::Static;
                    // As in Cassandra, a static counter is incremented once for each row that the statement names.
                    let times = rows.as_ref().filter(|_| self.tables[table].has_counters).map_or(1, Vec::len);
                    let rows = if is_static { vec![Vec::new(); times] } else { rows.clone().unwrap_or_default() };
                    for row in rows {
                        let cell = CellId { partition: partition.clone(), row, column: *column };
                        let column = changes.columns.entry(cell.clone()).or_insert_with(|| self.changes_of(&cell));
                        column.begin(statement, stamp);
                        dropped += self.apply(&cell, operation, column, &mut totals)?;
                    }
                }
            }
            if matches!(mutation, Mutation::Delete(_)) && operations.is_empty() {
                // Assignments survive every deletion in BEGIN TRANSACTION, and all but row deletions in a batch with IF.
                let covers_writes = self.is_batch && (!is_conditional || rows.is_some() && !of.is_bare());
                changes.of_own.0.push((table, of.clone(), if covers_writes { stamp.time } else { i64::MIN }));
                changes.of_stored.0.push((table, of, stamp.reach()));
            }
        }
        for (cell, total) in totals {
            self.fitted(total, &Type::BigInt, Rule::of(&self.tables[cell.partition.0]))?;
        }
        Ok((changes.applied_to(self.history, self.tables, self.time), dropped))
    }

    /// Whether an UPDATE of a strict table calculates a number or text of the row with a unique value that no row has.
    fn calculates_unmatched_row(
        &self,
        table: usize,
        mutation: &Mutation,
        operations: &[(usize, Operation)],
    ) -> Result<bool, Stop> {
        let Mutation::Update(update) = mutation else { return Ok(false) };
        let is_increment = |(column, operation): &(usize, Operation)| {
            matches!(operation, Operation::Whole(AssignmentOp::Add | AssignmentOp::Subtract, _))
                && !self.tables[table].columns[*column].ty.is_collection()
        };
        let is_calculated = |assignment: &Assignment| matches!(&assignment.operand, Operand::Computed(term) if matches!(term.kind, TermKind::Arithmetic(..)));
        Ok(self.tables[table].is_strict
            && (operations.iter().any(is_increment) || update.assignments.iter().any(is_calculated))
            && self.updates_unmatched_row(table, mutation)?)
    }

    /// Whether `mutation` is an UPDATE by a unique value that no row has.
    fn updates_unmatched_row(&self, table: usize, mutation: &Mutation) -> Result<bool, Stop> {
        let Mutation::Update(update) = mutation else { return Ok(false) };
        Ok(self.look_up(table, &update.relations)?.is_some_and(|rows| rows.is_empty()))
    }

    fn changes_of(&self, cell: &CellId) -> ColumnChanges {
        let deleted = self.history.deletions.latest(&cell.partition, cell.clustering(self.tables));
        ColumnChanges::new(
            self.history.columns.get(cell).map(|column| column.at(self.time)).unwrap_or_default(),
            deleted,
        )
    }

    /// When the values of a statement expire. That is always at the start of a second.
    fn expires(&self, using: &Using) -> Result<Option<i64>, Stop> {
        const SECOND: i64 = 1_000_000;
        match using.ttl.as_ref().map(|term| value_of(term, &Type::BigInt, self.binds)) {
            None => Ok(None),
            Some(Some(Value::Integer(second @ 1..))) if using.is_expiry => Ok(Some(second * SECOND)),
            Some(Some(Value::Integer(ttl @ 1..))) => Ok(Some((self.time / SECOND + ttl) * SECOND)),
            Some(_) => Err(Stop::Unsupported("this TTL")),
        }
    }

    fn shown_time(&self, term: Option<&Term>) -> Result<Option<i64>, Stop> {
        match term.map(|term| value_of(term, &Type::BigInt, self.binds)) {
            None => Ok(None),
            Some(Some(Value::Integer(time))) => Ok(Some(time)),
            Some(_) => Err(Stop::Unsupported("this time")),
        }
    }

    pub(super) fn inserted(&self, table: usize, insert: &Insert) -> Result<Inserted, Stop> {
        if insert.json.is_some() {
            return Err(Stop::Unsupported("this INSERT"));
        }
        let (mut relations, mut assigned) = (Vec::new(), Vec::new());
        for (name, operand) in &insert.values {
            let number = self.column(table, &name.text)?;
            let column = &self.tables[table].columns[number];
            match (column.role, operand) {
                (Role::Partition | Role::Clustering, Operand::Term(term)) => {
                    let test = RelationTest::In(vec![term.clone()]);
                    relations.push(Relation { column: name.clone(), test });
                }
                (Role::Partition | Role::Clustering, _) => {
                    let Given::Value(value) = self.operand(table, operand, &column.ty)? else {
                        return Err(Stop::NullKey);
                    };
                    // An edge value is found by the printed term, and an integer is printed as it is written.
                    let kind = if let Value::Text(text) = value {
                        TermKind::Text(text)
                    } else {
                        TermKind::Integer(value.literal())
                    };
                    let term = Term { kind, at: name.at };
                    relations.push(Relation { column: name.clone(), test: RelationTest::In(vec![term]) });
                }
                _ => assigned.push((number, self.operand(table, operand, &column.ty)?)),
            }
        }
        Ok((relations, assigned))
    }

    /// The columns that a statement writes, each with its operation.
    pub(super) fn operations(&self, table: usize, mutation: &Mutation) -> Result<Vec<(usize, Operation)>, Stop> {
        match mutation {
            Mutation::Insert(insert) => {
                let assigned = self.inserted(table, insert)?.1.into_iter();
                Ok(assigned.map(|(column, given)| (column, Operation::Whole(AssignmentOp::Set, given))).collect())
            }
            Mutation::Update(update) => update.assignments.iter().map(|of| self.assignment(table, of)).collect(),
            Mutation::Delete(delete) => {
                let mut operations = Vec::new();
                for (name, part) in &delete.columns {
                    let column = self.column(table, &name.text)?;
                    let key =
                        part.as_ref().map(|part| self.key(&self.tables[table].columns[column].ty, part)).transpose()?;
                    operations
                        .push((column, key.map_or(Operation::Delete, |key| Operation::Element(key, Given::Null))));
                }
                Ok(operations)
            }
        }
    }

    fn assignment(&self, table: usize, of: &Assignment) -> Result<(usize, Operation), Stop> {
        let column = self.column(table, &of.column.text)?;
        let ty = &self.tables[table].columns[column].ty;
        let operation = match (&of.part, ty.element()) {
            (Some(part), Some((element, _))) => {
                Operation::Element(self.key(ty, part)?, self.operand(table, &of.operand, element)?)
            }
            _ if of.op == AssignmentOp::Subtract => {
                Operation::Whole(of.op, self.operand(table, &of.operand, &ty.subtracted())?)
            }
            _ => Operation::Whole(of.op, self.operand(table, &of.operand, ty)?),
        };
        Ok((column, operation))
    }

    fn key(&self, ty: &Type, part: &Part) -> Result<Value, Stop> {
        let (Part::Element(term), Some((_, key))) = (part, ty.element()) else {
            return Err(Stop::Unsupported("a field"));
        };
        value_of(term, key, self.binds).ok_or(Stop::Unsupported("a null index"))
    }

    pub(super) fn column(&self, table: usize, name: &str) -> Result<usize, Stop> {
        self.tables[table].column(name).ok_or(Stop::Unsupported("an unknown column"))
    }

    fn column_of_cell(&self, cell: &CellId) -> &Column {
        &self.tables[cell.partition.0].columns[cell.column]
    }

    fn old(&self, cell: &CellId) -> Option<&Value> {
        self.before().get(&cell.partition)?.value(self.column_of_cell(cell).role, &cell.row, cell.column)
    }

    /// Records one operation in `changes`. Returns 1 for an increment of null, which writes nothing, and otherwise 0.
    fn apply(
        &self,
        cell: &CellId,
        operation: &Operation,
        changes: &mut ColumnChanges,
        totals: &mut BTreeMap<CellId, i128>,
    ) -> Result<usize, Stop> {
        let table = &self.tables[cell.partition.0];
        let is_collection = self.column_of_cell(cell).ty.is_collection();
        let is_list = matches!(self.column_of_cell(cell).ty, Type::List(_));
        match operation {
            Operation::Whole(_, Given::NotSet) | Operation::Element(_, Given::NotSet) => {}
            Operation::Delete if is_collection => changes.delete(),
            Operation::Element(key, given) => {
                let key = if is_list { changes.list_position(key).ok_or(Stop::Refused)? } else { key.clone() };
                changes.write(key, if let Given::Value(value) = given { Some(value.clone()) } else { None });
            }
            Operation::Whole(AssignmentOp::Set, Given::Value(value)) if is_collection => changes.overwrite(Some(value)),
            Operation::Whole(AssignmentOp::Set, Given::Value(value)) => changes.assign(Some(value.clone())),
            Operation::Whole(AssignmentOp::Set, Given::Null) if is_collection => changes.overwrite(None),
            Operation::Whole(AssignmentOp::Set, Given::Null) | Operation::Delete => changes.assign(None),
            Operation::Whole(_, Given::Null) if is_collection => {}
            Operation::Whole(AssignmentOp::Subtract, Given::Value(value)) if is_collection => changes.remove(value),
            Operation::Whole(op, Given::Value(value)) if is_collection => {
                changes.add(value, *op == AssignmentOp::Prepend)
            }
            Operation::Whole(op, operand) if table.has_counters => {
                let total = totals.entry(cell.clone()).or_insert(self.old(cell).map_or(Ok(0), number)?);
                *total += signed(*op, operand)?;
                changes.take_value();
                changes.assign(Some(Value::Integer(*total as i64)));
            }
            Operation::Whole(op, operand) => match (self.old(cell), operand) {
                (Some(Value::Text(old)), Given::Value(Value::Text(tail))) => {
                    changes.assign(Some(Value::Text(format!("{old}{tail}"))))
                }
                (Some(old), _) => {
                    let change = signed(*op, operand)?;
                    let exact = number(old)? + change;
                    changes.assign(Some(self.fitted(exact, &self.column_of_cell(cell).ty, Rule::of(table))?));
                }
                (None, _) if table.is_strict => return Err(Stop::Strict),
                (None, _) => return Ok(1),
            },
        }
        Ok(0)
    }
}

/// What `+=` or `-=` adds.
fn signed(op: AssignmentOp, operand: &Given) -> Result<i128, Stop> {
    let Given::Value(operand) = operand else { return Err(Stop::Refused) };
    number(operand).map(|number| if op == AssignmentOp::Subtract { -number } else { number })
}
