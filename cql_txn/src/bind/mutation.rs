//! Binds INSERT, UPDATE and DELETE.

use super::names::{Given, GivenValues, Restricted};

use super::part::Usage;
use super::{Binder, ColumnSpec};
use crate::caveat::Caveat;
use crate::overflow::OnOverflow;
use crate::plan::{Op, StatementLogic, TIME_TO_LIVE, WriteKind};
use crate::template::{
    AssignmentUse, ConditionUse, OperandUse, PartUse, ReadUse, ReferenceUse, Source, TestUse, Times, WriteUse,
};
use cql_schema::{ColumnKind, Storage};
use cql_syntax::ast::{
    Assignment, AssignmentOp, Delete, Insert, Mutation, Name, Operand, Part, Relation, RowCondition, RowConditionKind,
    Term, TermKind, Update, Using,
};
use cql_value::error::{At, Error};
use cql_value::{Type, is_number};
use std::collections::{BTreeMap, BTreeSet};

impl Binder<'_> {
    /// An UPDATE that overwrites a column or field may not change it again. This is a syntax error, so it is checked
    /// before any name is resolved.
    pub(super) fn check_overwrites(&mut self, mutation: &Mutation) -> Result<(), Error> {
        let Mutation::Update(update) = mutation else { return Ok(()) };
        let (mut columns, mut fields) = (BTreeMap::new(), BTreeSet::new());
        for Assignment { column, part, op, .. } in &update.assignments {
            let twice = || Error::syntax(column.at, format!("column {} is assigned twice", column.text));
            let overwrites = *op == AssignmentOp::Set && part.is_none();
            if columns.insert(&column.text, overwrites).is_some_and(|earlier| earlier || overwrites) {
                return Err(twice());
            }
            if let Some(Part::Field(field)) = part
                && !fields.insert((&column.text, &field.text))
            {
                self.refuse_alone(twice());
            }
        }
        Ok(())
    }

    pub(super) fn mutation(&mut self, mutation: &Mutation) -> Result<(), Error> {
        let table = self.written(match mutation {
            Mutation::Insert(Insert { table, .. })
            | Mutation::Update(Update { table, .. })
            | Mutation::Delete(Delete { table, .. }) => table,
        })?;
        if self.tables[table].table.has_counters() {
            self.check_counter_write(mutation)?;
        }
        self.template.logic.plan.statements.push(StatementLogic { branch: self.branch, ..StatementLogic::default() });
        match mutation {
            Mutation::Insert(insert) => self.insert(table, insert),
            Mutation::Update(update) => self.update(table, update),
            Mutation::Delete(delete) => self.delete(table, delete),
        }
    }

    fn insert(&mut self, table: usize, insert: &Insert) -> Result<(), Error> {
        let (mut keys, mut assignments, mut seen): (Vec<Given<'_>>, Vec<AssignmentUse>, Vec<usize>) =
            Default::default();
        let mut references = Vec::new();
        let from_json;
        let values = match &insert.json {
            Some(json) => {
                from_json = self.json_values(table, json)?;
                &from_json
            }
            None => &insert.values,
        };
        for (name, operand) in values {
            let column = self.column(table, name)?;
            if seen.contains(&column) {
                return Err(Error::invalid(name.at, format!("column {} is given twice", name.text)));
            }
            seen.push(column);
            match operand {
                Operand::Term(term) | Operand::Computed(term) if self.tables[table].is_key(column) => {
                    keys.push(Given { column, tuple: None, values: GivenValues::One(term) })
                }
                Operand::Reference(reference) if self.tables[table].is_key(column) => {
                    references.push((column, reference.to_term()))
                }
                operand => {
                    let operand = self.operand(table, column, operand)?;
                    assignments.push(self.set(table, column, operand, name.at));
                }
            }
        }
        keys.extend(references.iter().map(|(column, term)| Given {
            column: *column,
            tuple: None,
            values: GivenValues::One(term),
        }));
        let restricted = self.restricted(table, &keys, &[], insert.at)?;
        let is_static_only = restricted.is_bare() && !assignments.is_empty() && assignments.iter().all(|a| a.is_static);
        if !restricted.is_every_row && !is_static_only {
            return Err(Error::invalid(insert.at, "INSERT needs a value for every column of the primary key"));
        }
        let kind = if restricted.is_every_row { WriteKind::Insert } else { WriteKind::Update };
        self.own_condition(table, &restricted, insert.condition.as_ref(), &insert.using)?;
        let times = self.times(table, &insert.using)?;
        self.complete_rows(table, &restricted, &mut assignments, true, insert.at)?;
        self.keep_key(table, &restricted, &mut assignments, insert.at);
        self.write(kind, restricted, times, assignments, insert.at);
        Ok(())
    }

    /// Binds the WHERE clause of an UPDATE or DELETE. Also returns whether it looks up its row in a unique index.
    fn written_rows(&mut self, table: usize, relations: &[Relation], at: At) -> Result<(Restricted, bool), Error> {
        let of = self.tables[table].table;
        let is_regular = |name: &Name| of.column(&name.text).is_some_and(|column| column.kind == ColumnKind::Regular);
        let is_restricted = |name: &str| relations.iter().any(|relation| relation.column.text == name);
        let may_be_lookup = of.has_views_or_images()
            && (relations.iter().any(|relation| is_regular(&relation.column))
                || !of.partition_key().iter().all(|column| is_restricted(&column.name)));
        let found = if may_be_lookup { self.unique_row(table, relations)? } else { None };
        let Some(row) = found else {
            let restricted = match self.restrict(table, relations, at) {
                Err(error) if may_be_lookup => return Err(self.with_index_advice(table, relations, error)),
                restricted => restricted?,
            };
            self.check_relations(relations);
            return Ok((restricted, false));
        };
        if self.is_conditional && self.template.is_batch {
            return Err(Error::invalid(at, "a batch with IF cannot write by a unique value; use BEGIN TRANSACTION"));
        }
        // The execution skips the write unless the first read of its key finds the row.
        let read = self.found(table, &row);
        if self.is_conditional {
            // Without a row nothing is written, even if the statement's own condition holds for null.
            let column = ReferenceUse { read, column: None, part: PartUse::Whole, at };
            self.template.conditions.push(ConditionUse { column, test: TestUse::NotNull, at });
        }
        Ok((row, true))
    }

    fn update(&mut self, table: usize, update: &Update) -> Result<(), Error> {
        let (restricted, is_lookup) = self.written_rows(table, &update.relations, update.at)?;
        let mut assignments: Vec<AssignmentUse> = Vec::with_capacity(update.assignments.len());
        let mut is_static_only = restricted.is_bare();
        for assignment in &update.assignments {
            let column = self.assignable(table, &assignment.column)?;
            is_static_only &= self.tables[table].is_static(column);
        }
        if !restricted.is_every_row && !is_static_only {
            return Err(Error::invalid(update.at, "UPDATE needs every column of the primary key in its WHERE"));
        }
        for assignment in &update.assignments {
            let assigned = self.assignment(table, &restricted, assignment)?;
            self.check_repeated(table, &assignments, &assigned)?;
            assignments.push(assigned);
        }
        self.own_condition(table, &restricted, update.condition.as_ref(), &update.using)?;
        if !is_lookup {
            self.check_static_write(table, &restricted, &assignments, update.condition.as_ref());
        }
        let times = self.times(table, &update.using)?;
        self.check_ttl_of_parts(table, &update.using, &assignments);
        self.complete_rows(table, &restricted, &mut assignments, false, update.at)?;
        self.keep_key(table, &restricted, &mut assignments, update.at);
        self.write(WriteKind::Update, restricted, times, assignments, update.at);
        Ok(())
    }

    fn delete(&mut self, table: usize, delete: &Delete) -> Result<(), Error> {
        let (restricted, is_lookup) = self.written_rows(table, &delete.relations, delete.at)?;
        let mut assignments: Vec<AssignmentUse> = Vec::with_capacity(delete.columns.len());
        for (name, part) in &delete.columns {
            let column = self.assignable(table, name)?;
            let null = OperandUse::Value(Source::Null);
            if part.is_some() {
                let spec = self.tables[table].spec(self.column_at(table, column));
                let (part, _) = self.part_of(&spec, part.as_ref(), Usage::Assignment)?;
                let operand = if matches!(spec.ty, Type::List(_)) { OperandUse::ListRemoval } else { null };
                assignments.push(self.part_assignment(table, &restricted, (column, name, part), operand)?);
            } else if assignments.iter().all(|known| known.column != column || known.op != Op::Delete) {
                assignments.push(AssignmentUse { op: Op::Delete, ..self.set(table, column, null, name.at) });
            }
        }
        if let Some(condition) = delete.condition.as_ref().filter(|_| !restricted.is_one_row) {
            let error = Error::invalid(delete.at, "a DELETE with IF must restrict every primary key column with '='");
            let deletes_rows = assignments.is_empty();
            if !assignments.iter().all(|a| a.is_static) || deletes_rows && condition.kind == RowConditionKind::Exists {
                return Err(error);
            } else if deletes_rows {
                self.refuse_alone(error);
            }
        }
        self.own_condition(table, &restricted, delete.condition.as_ref(), &delete.using)?;
        if !is_lookup {
            self.check_static_write(table, &restricted, &assignments, delete.condition.as_ref());
        }
        let times = self.times(table, &delete.using)?;
        let is_static_only = restricted.is_bare() && assignments.iter().all(|a| a.is_static);
        let kind = match (restricted.is_every_row, delete.columns.is_empty()) {
            (true, true) => WriteKind::DeleteRow,
            (true, false) => WriteKind::Update,
            (false, true) if restricted.is_bare() => WriteKind::DeletePartition,
            (false, true) => WriteKind::DeleteFound(self.found(table, &restricted)),
            (false, false) if is_static_only => WriteKind::Update,
            (false, false) => {
                let message = "deleting columns needs every column of the primary key in its WHERE";
                return Err(Error::invalid(delete.at, message));
            }
        };
        self.write(kind, restricted, times, assignments, delete.at);
        Ok(())
    }

    /// Checks that `new` can be combined with the `earlier` assignments of its UPDATE.
    fn check_repeated(&mut self, table: usize, earlier: &[AssignmentUse], new: &AssignmentUse) -> Result<(), Error> {
        let column = self.column_at(table, new.column);
        let Some(first) = earlier.iter().find(|known| known.column == new.column) else { return Ok(()) };
        if column.ty == Type::Counter {
            return Ok(());
        }
        if !column.ty.is_open() {
            return Err(Error::syntax(new.at, format!("column {} is assigned twice", column.name)));
        }
        if first.op != Op::Put || new.op != Op::Put {
            self.prefers_v2 = true;
        }
        Ok(())
    }

    /// An UPDATE or DELETE that writes and tests only static columns may not restrict clustering columns.
    fn check_static_write(
        &mut self,
        table: usize,
        restricted: &Restricted,
        assignments: &[AssignmentUse],
        condition: Option<&RowCondition>,
    ) {
        let Some(part) = restricted.rows.prefix.first() else { return };
        let is_regular =
            |name: &Name| self.tables[table].table.column(&name.text).is_some_and(|of| of.kind == ColumnKind::Regular);
        let tests_row = match condition.map(|condition| &condition.kind) {
            Some(RowConditionKind::Columns(tests)) => tests.iter().any(|test| is_regular(&test.column)),
            _ => false,
        };
        if !tests_row && !assignments.is_empty() && assignments.iter().all(|of| of.is_static) {
            let message = format!("cannot restrict clustering column {} when changing only static columns", part.name);
            self.refuse_alone(Error::invalid(part.at, message));
        }
    }

    /// Adds the assignments that store clustering values as written, where the ordered key loses their form.
    fn keep_key(&mut self, table: usize, restricted: &Restricted, assignments: &mut Vec<AssignmentUse>, at: At) {
        let first = self.tables[table].table.partition_key().len();
        for position in 0..restricted.rows.width() {
            let column = first + position;
            if self.tables[table].is_kept_as_written(column) {
                // Where timestamps order the writes, each write stores the existing value again.
                let fetched: &[usize] =
                    if self.tables[table].table.storage() == Storage::Accord { &[] } else { &[column] };
                let read = Some(self.read_each_row(table, restricted, fetched));
                let assignment = self.set(table, column, OperandUse::Clustering(position), at);
                assignments.push(AssignmentUse { op: Op::KeepKey, read, ..assignment });
            }
        }
    }

    /// Adds the read that finds which of the rows exist.
    fn found(&mut self, table: usize, restricted: &Restricted) -> usize {
        self.add_read(ReadUse::of_rows(restricted.partition, restricted.rows.clone(), self.fetched(table, &[])))
    }

    fn read_each_row(&mut self, table: usize, restricted: &Restricted, columns: &[usize]) -> usize {
        let read = ReadUse::of_rows(restricted.partition, restricted.rows.clone(), self.fetched(table, columns));
        self.add_read(ReadUse { by_row: true, ..read })
    }

    pub(super) fn add_read(&mut self, read: ReadUse) -> usize {
        self.template.reads.push(read);
        self.template.reads.len() - 1
    }

    fn written(&mut self, name: &cql_syntax::ast::TableName) -> Result<usize, Error> {
        if let Some(keyspace) = name.keyspace.as_ref().map(|keyspace| &*keyspace.text).or(self.keyspace) {
            cql_schema::resolve::refuse_system(keyspace, name.name.at)?;
        }
        let table = self.table(name)?;
        if let Some(view) = self.tables[table].table.view() {
            let message =
                format!("{} is a materialized view and cannot be written; write to table {}", view.name, view.base);
            return Err(Error::invalid(name.name.at, message));
        }
        self.tables[table].is_written = true;
        Ok(table)
    }

    fn write(
        &mut self,
        kind: WriteKind,
        restricted: Restricted,
        times: Times,
        assignments: Vec<AssignmentUse>,
        at: At,
    ) {
        let is_range = matches!(kind, WriteKind::DeleteFound(_));
        let has_in = !restricted.is_one_partition || !is_range && restricted.rows.prefix.iter().any(|of| !of.is_one());
        if self.is_conditional && has_in {
            self.refuse_alone(Error::invalid(at, "a batch with IF cannot use IN; write one statement per row"));
        }
        let Restricted { partition, rows, .. } = restricted;
        let table = self.template.partitions[partition].table;
        // Version 2 compares timestamps, writes range tombstones and element cells, and stores a user type without any
        // field as null.
        self.prefers_v2 |= is_range || times.timestamp.is_some();
        self.prefers_v2 |= assignments.iter().any(|of| match &self.column_at(table, of.column).ty {
            Type::User(_) => true,
            ty => ty.is_open() && of.op.reads_old_value(),
        });
        if rows.prefix.iter().any(|part| !part.is_one()) {
            for assignment in &assignments {
                if let Some(caveat) = self.caveat_with_in(table, assignment) {
                    self.template.caveats.add(caveat);
                }
            }
        }
        let counts = self.tables[table].table.has_counters();
        self.template.writes.push(WriteUse { partition, kind, rows, times, counts, assignments, at });
    }

    /// How Cassandra differs for an assignment in a statement with IN on a clustering column.
    fn caveat_with_in(&self, table: usize, assignment: &AssignmentUse) -> Option<Caveat> {
        let ty = &self.column_at(table, assignment.column).ty;
        let needs_old_value = match (ty, assignment.op) {
            (Type::List(_), op) if assignment.is_static && op != Op::Delete => return Some(Caveat::StaticListWithIn),
            (Type::List(_), op) => matches!(op, Op::Put | Op::Subtract),
            (ty, op) => !ty.is_open() && matches!(op, Op::Add | Op::Subtract),
        };
        (self.in_transaction && needs_old_value && !assignment.is_static).then_some(Caveat::EditWithIn)
    }

    /// Resolves a column to be written. Fails for a primary key column.
    fn assignable(&mut self, table: usize, name: &Name) -> Result<usize, Error> {
        let column = self.column(table, name)?;
        if !self.tables[table].is_key(column) {
            return Ok(column);
        }
        let message = format!("column {} is part of the primary key and cannot be changed", name.text);
        Err(Error::invalid(name.at, message))
    }

    pub(super) fn set(&self, table: usize, column: usize, operand: OperandUse, at: At) -> AssignmentUse {
        let is_static = self.tables[table].is_static(column);
        AssignmentUse {
            column,
            op: Op::Set,
            operand,
            read: None,
            is_static,
            needs_operand: false,
            part: PartUse::Whole,
            at,
        }
    }

    fn assignment(&mut self, table: usize, restricted: &Restricted, of: &Assignment) -> Result<AssignmentUse, Error> {
        let column = self.assignable(table, &of.column)?;
        let (ty, at, name) = (self.column_at(table, column).ty.clone(), of.column.at, &of.column.text);
        if let Some(part) = &of.part {
            let spec = self.tables[table].spec(self.column_at(table, column));
            let (part, spec) = self.part_of(&spec, Some(part), Usage::Assignment)?;
            if matches!(ty, Type::Set(_)) {
                self.refuse_alone(Error::invalid(at, format!("cannot assign to an element of set {name}; use + or -")));
            }
            let operand = self.operand_of(spec, &of.operand)?;
            return self.part_assignment(table, restricted, (column, &of.column, part), operand);
        }
        if of.op == AssignmentOp::Set {
            let operand = self.operand(table, column, &of.operand)?;
            return Ok(self.set(table, column, operand, at));
        }
        let is_supported = match (&ty, of.op) {
            (Type::List(_), _) => true,
            (_, AssignmentOp::Prepend) => {
                return Err(Error::invalid(
                    at,
                    format!("cannot prepend to column {name}, which is not a list; write {name} = {name} + value"),
                ));
            }
            (Type::Set(_) | Type::Map(_), _) => true,
            (Type::Text | Type::Ascii, op) => op == AssignmentOp::Add,
            (ty, _) => is_number(ty),
        };
        if !is_supported {
            let sign = if of.op == AssignmentOp::Add { '+' } else { '-' };
            return Err(Error::invalid(
                at,
                format!("column {name} of type {} does not support '{sign}'", ty.cql_name()),
            ));
        }
        if !self.in_transaction && !self.is_conditional && !ty.is_multi_cell_collection() && ty != Type::Counter {
            let message = format!("arithmetic on column {name} requires an IF condition or BEGIN TRANSACTION");
            // PREPARE does not tell whether the statement is meant for an interactive transaction.
            let may_be_interactive = !self.template.is_batch && self.tables[table].table.storage() == Storage::Accord;
            if !may_be_interactive {
                return Err(Error::invalid(at, message));
            }
            self.template.error_alone.get_or_insert(Error::invalid(at, message));
        }
        let mut spec = self.tables[table].spec(self.column_at(table, column));
        if let (Type::Map(of), AssignmentOp::Subtract) = (&ty, of.op) {
            spec.ty = Type::Set(Box::new(of.0.clone()));
        }
        // On a quorum table a null operand changes nothing, as in Cassandra.
        let skips_null = ty.is_multi_cell_collection() || self.tables[table].table.storage() == Storage::Quorum;
        let operand = match self.operand_of(spec, &of.operand)? {
            OperandUse::Value(source) if skips_null => OperandUse::Elements(source),
            operand => operand,
        };
        if operand == OperandUse::Value(Source::Null) {
            return Err(Error::invalid(at, format!("null cannot be added to or subtracted from column {name}")));
        }
        let op = match of.op {
            AssignmentOp::Subtract => Op::Subtract,
            AssignmentOp::Prepend => Op::Prepend,
            AssignmentOp::Add | AssignmentOp::Set => Op::Add,
        };
        let read = Some(self.old_value(table, restricted, column));
        let is_static = self.tables[table].is_static(column);
        // Cassandra skips the unset increment of a counter, and programs rely on that.
        let needs_operand = is_number(&ty) && ty != Type::Counter && self.rule_of(table) == OnOverflow::Fail;
        Ok(AssignmentUse { column, op, operand, read, is_static, needs_operand, part: PartUse::Whole, at })
    }

    /// Assigns an element or field, or removes it if `operand` is null.
    fn part_assignment(
        &mut self,
        table: usize,
        restricted: &Restricted,
        (column, name, part): (usize, &Name, PartUse),
        operand: OperandUse,
    ) -> Result<AssignmentUse, Error> {
        let spec = self.tables[table].spec(self.column_at(table, column));
        let is_removal = operand == OperandUse::Value(Source::Null);
        let is_fitting = spec.ty.is_open() && (is_removal || !matches!(spec.ty, Type::Set(_)));
        if !is_fitting {
            let message =
                format!("cannot assign an element or field of column {} of type {}", name.text, spec.ty.cql_name());
            return Err(Error::invalid(name.at, message));
        }

        let read = Some(self.old_value(table, restricted, column));
        let is_static = self.tables[table].is_static(column);
        Ok(AssignmentUse { column, op: Op::Put, operand, read, is_static, needs_operand: false, part, at: name.at })
    }

    /// Adds the read of the column's old value, and returns its index.
    pub(super) fn old_value(&mut self, table: usize, restricted: &Restricted, column: usize) -> usize {
        // This read needs no SELECT permission, because the client never sees the value.
        let ty = &self.column_at(table, column).ty;
        let with_ttl = [column, column | usize::from(TIME_TO_LIVE)];
        let columns = if ty.is_open() { &with_ttl[..] } else { &with_ttl[..1] };
        if self.tables[table].is_static(column) {
            self.add_read(ReadUse::of_statics(restricted.partition, self.fetched(table, columns)))
        } else {
            self.read_each_row(table, restricted, columns)
        }
    }

    fn operand(&mut self, table: usize, column: usize, operand: &Operand) -> Result<OperandUse, Error> {
        let spec = self.tables[table].spec(self.column_at(table, column));
        self.operand_of(spec, operand)
    }

    fn operand_of(&mut self, wanted: ColumnSpec, operand: &Operand) -> Result<OperandUse, Error> {
        let reference = match operand {
            Operand::Term(term) => return self.source_of(wanted, term).map(OperandUse::Value),
            Operand::Computed(term) => return self.logic_value_for(&wanted, term).map(OperandUse::Computed),
            Operand::Reference(reference) if self.is_plain(reference) => reference,
            Operand::Reference(reference) => {
                return self.logic_value_for(&wanted, &reference.to_term()).map(OperandUse::Computed);
            }
        };
        let (at, spec) = self.column_reference(reference, "an assignment")?;
        if !wanted.ty.accepts(&spec.ty) {
            let (from, to) = (spec.ty.cql_name(), wanted.ty.cql_name());
            let advice = if [&spec.ty, &wanted.ty].into_iter().all(is_number) { "; convert it with CAST" } else { "" };
            let message = format!(
                "{} is of type {from} and cannot be assigned to column {} of type {to}{advice}",
                spec.name, wanted.name
            );
            return Err(Error::invalid(reference.name.at, message));
        }
        Ok(OperandUse::Reference(at))
    }

    fn own_condition(
        &mut self,
        table: usize,
        restricted: &Restricted,
        of: Option<&RowCondition>,
        using: &Using,
    ) -> Result<(), Error> {
        let Some(condition) = of else { return Ok(()) };
        if self.in_transaction {
            let message = "a statement inside a transaction cannot have its own IF; use IF … THEN … END IF";
            return Err(Error::invalid(condition.at, message));
        }
        if let Some(at) = using.timestamp.as_ref().or(self.batch_time.as_deref()).map(|term| term.at) {
            self.refuse_alone(Error::invalid(at, "USING TIMESTAMP cannot be combined with IF; remove the timestamp"));
        }
        self.row_condition(table, restricted, condition)
    }

    /// A version 1 plan stores a collection as one cell with one expiry.
    fn check_ttl_of_parts(&mut self, table: usize, using: &Using, assignments: &[AssignmentUse]) {
        let is_part = |of: &AssignmentUse| of.op != Op::Set && self.column_at(table, of.column).ty.is_open();
        self.prefers_v2 |= using.ttl.is_some() && assignments.iter().any(is_part);
    }

    /// Binds the USING clause of a statement.
    fn times(&mut self, table: usize, using: &Using) -> Result<Times, Error> {
        let key = self.tables[table].spec(self.column_at(table, 0));
        let spec = |name: &str, ty| ColumnSpec { name: name.to_owned(), ty, ..key.clone() };
        let batch_time = self.batch_time.clone();
        let timestamp = using.timestamp.as_ref().or(batch_time.as_deref());
        if let Some(term) = timestamp.filter(|_| self.in_transaction) {
            return Err(Error::invalid(term.at, "USING TIMESTAMP is not allowed inside a transaction; remove it"));
        }
        if let (Some(own), Some(_)) = (&using.timestamp, &batch_time) {
            self.refuse_alone(Error::invalid(
                own.at,
                "set USING TIMESTAMP on the batch or on its statements, not on both",
            ));
        }
        let default_ttl = self.tables[table].table.default_ttl();
        let is_expiry = using.is_expiry;
        let mut times =
            Times { timestamp: None, ttl: None, is_expiry, default_ttl, is_conditional: self.is_conditional };
        if let Some(term) = using.ttl.as_ref().filter(|_| is_expiry) {
            if !matches!(term.kind, TermKind::Integer(_) | TermKind::Marker(_)) {
                return Err(Error::syntax(term.at, "USING EXPIRY requires an integer or a bind marker"));
            }
            self.prefers_v2 = true;
            times.ttl = Some(self.source_of(spec("[expiry]", Type::BigInt), term)?);
            times.ttl(&[], term.at)?;
        } else if let Some(term) = using.ttl.as_ref().filter(|term| term.reads_rows()) {
            let ttl = Some(self.logic_value_for(&spec("[ttl]", Type::Int), term)?);
            self.template.logic.plan.statements.last_mut().into_iter().for_each(|statement| statement.ttl = ttl);
        } else if let Some(term) = &using.ttl {
            self.prefers_v2 |= self.in_transaction;
            times.ttl = Some(self.using_value(spec("[ttl]", Type::Int), term)?);
            // Checks a constant now. A marker counts as unset here and is checked when it is bound.
            times.ttl(&[], term.at)?;
        }
        let Some(timestamp) = timestamp else { return Ok(times) };
        let is_shared = using.timestamp.is_none() && !matches!(timestamp.kind, TermKind::Marker(_));
        times.timestamp = Some(match self.batch_time_source.clone().filter(|_| is_shared) {
            Some(source) => source,
            None => self.using_value(spec("[timestamp]", Type::BigInt), timestamp)?,
        });
        if is_shared {
            self.batch_time_source.clone_from(&times.timestamp);
        }
        Ok(times)
    }

    pub(super) fn using_value(&mut self, spec: ColumnSpec, term: &Term) -> Result<Source, Error> {
        if matches!(term.kind, TermKind::Integer(_) | TermKind::Marker(_)) {
            return self.source_of(spec, term);
        }
        let error = Error::syntax(term.at, "USING TTL and USING TIMESTAMP require an integer or a bind marker");
        self.refuse_alone(error.clone());
        self.source_of(spec, term).map_err(|_| error)
    }
}
