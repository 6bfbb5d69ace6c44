//! Prints statements as one line of CQL, with upper-case keywords and names quoted only where necessary.

mod ddl;
mod job;
#[cfg(test)]
mod laws;
mod transaction;
mod undo;
mod view;

pub use ddl::{Constraints, Value};
pub use view::Where;

use crate::ast::{
    Assignment, AssignmentOp, Batch, BatchKind, Clauses, Control, Delete, Insert, Marker, Mutation, Name, Operand,
    Part, Reference, Relation, RelationTest, RowCondition, RowConditionKind, RowTest, RowTestKind, Select, Selection,
    Selector, Statement, StatementKind, TableName, Term, TermKind, TokenBound, TokenTest, Update, Using,
};
use cql_value::quote_name;
use std::fmt::{self, Display, Formatter};

/// Writes a text that parses to the same statement.
impl Display for Statement {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        Printer { f, markers: &self.markers }.statement(&self.kind)
    }
}

struct Printer<'p, 'f> {
    f: &'p mut Formatter<'f>,
    markers: &'p [Marker],
}

impl Printer<'_, '_> {
    fn text(&mut self, text: &str) -> fmt::Result {
        self.f.write_str(text)
    }

    /// Prints `items`, separated by `between`.
    fn each<T>(&mut self, items: &[T], between: &str, print: impl Fn(&mut Self, &T) -> fmt::Result) -> fmt::Result {
        for (position, item) in items.iter().enumerate() {
            if position > 0 {
                self.text(between)?;
            }
            print(self, item)?;
        }
        Ok(())
    }

    fn statement(&mut self, kind: &StatementKind) -> fmt::Result {
        match kind {
            StatementKind::Use(name) => {
                self.text("USE ")?;
                self.name(name)
            }
            StatementKind::CreateKeyspace(create) => {
                self.text(if create.if_not_exists { "CREATE KEYSPACE IF NOT EXISTS " } else { "CREATE KEYSPACE " })?;
                self.name(&create.name)?;
                self.options(" WITH ", &create.options)
            }
            StatementKind::AlterKeyspace(alter) => {
                self.text(if alter.if_exists { "ALTER KEYSPACE IF EXISTS " } else { "ALTER KEYSPACE " })?;
                self.name(&alter.name)?;
                self.options(" WITH ", &alter.options)
            }
            StatementKind::DropKeyspace(drop) => {
                self.text(if drop.if_exists { "DROP KEYSPACE IF EXISTS " } else { "DROP KEYSPACE " })?;
                self.name(&drop.name)
            }
            StatementKind::CreateTable(create) => self.create_table(create),
            StatementKind::CopyTable(copy) => self.copy_table(copy),
            StatementKind::Comment(comment) => self.comment(comment),
            StatementKind::DropTable(drop) => {
                self.text(if drop.if_exists { "DROP TABLE IF EXISTS " } else { "DROP TABLE " })?;
                self.table(&drop.table)
            }
            StatementKind::AlterTable(alter) => self.alter_table(alter),
            StatementKind::Truncate(table) => {
                self.text("TRUNCATE ")?;
                self.table(table)
            }
            StatementKind::CreateType(create) => self.create_type(create),
            StatementKind::DropType(drop) => {
                self.text(if drop.if_exists { "DROP TYPE IF EXISTS " } else { "DROP TYPE " })?;
                self.table(&drop.table)
            }
            StatementKind::AlterType(alter) => self.alter_type(alter),
            StatementKind::CreateIndex(create) => self.create_index(create),
            StatementKind::CreateUniqueIndex(create) => self.create_unique_index(create),
            StatementKind::View(statement) => self.view(statement),
            StatementKind::Job(statement) => self.job(statement),
            StatementKind::Undo(statement) => self.undo(statement),
            StatementKind::Control(Control::Start) => self.text("START TRANSACTION"),
            StatementKind::Control(Control::StartReadOnly) => self.text("START TRANSACTION READ ONLY"),
            StatementKind::Control(Control::Commit) => self.text("COMMIT"),
            StatementKind::Control(Control::Rollback) => self.text("ROLLBACK"),
            StatementKind::DropIndex(drop) => {
                self.text(if drop.if_exists { "DROP INDEX IF EXISTS " } else { "DROP INDEX " })?;
                self.table(&drop.table)
            }
            StatementKind::Batch(batch) => self.batch(batch),
            StatementKind::Select(select) => self.select(select),
            StatementKind::Mutation(mutation) => self.mutation(mutation),
            StatementKind::Transaction(transaction) => self.transaction(transaction),
        }
    }

    fn name(&mut self, name: &Name) -> fmt::Result {
        self.text(&quote_name(&name.text))
    }

    fn table(&mut self, table: &TableName) -> fmt::Result {
        if let Some(keyspace) = &table.keyspace {
            self.name(keyspace)?;
            self.text(".")?;
        }
        self.name(&table.name)
    }

    fn string(&mut self, text: &str) -> fmt::Result {
        write!(self.f, "'{}'", text.replace('\'', "''"))
    }

    fn term(&mut self, term: &Term) -> fmt::Result {
        match &term.kind {
            TermKind::Null => self.text("null"),
            TermKind::Integer(digits)
            | TermKind::Float(digits)
            | TermKind::Uuid(digits)
            | TermKind::Duration(digits) => self.text(digits),
            TermKind::Blob(bytes) => {
                self.text("0x")?;
                bytes.iter().try_for_each(|byte| write!(self.f, "{byte:02x}"))
            }
            TermKind::List(terms) => self.bracketed("[", terms, "]", Self::term),
            TermKind::Set(terms) => self.bracketed("{", terms, "}", Self::term),
            TermKind::Tuple(terms) => self.bracketed("(", terms, ")", Self::term),
            TermKind::Map(entries) => self.bracketed("{", entries, "}", |printer, (key, value)| {
                printer.term(key)?;
                printer.text(": ")?;
                printer.term(value)
            }),
            TermKind::Fields(fields) => self.bracketed("{", fields, "}", |printer, (name, value)| {
                printer.name(name)?;
                printer.text(": ")?;
                printer.term(value)
            }),
            TermKind::Call(name, arguments) => {
                if name.text == "token" {
                    self.text("token")?
                } else {
                    self.name(name)?
                }
                self.bracketed("(", arguments, ")", Self::term)
            }
            TermKind::Cast(ty, inner) => {
                self.text("(")?;
                self.type_name(ty)?;
                self.text(") ")?;
                self.term(inner)
            }
            TermKind::Convert(inner, ty) => {
                self.text("CAST(")?;
                self.term(inner)?;
                write!(self.f, " AS {})", quote_name(&ty.text))
            }
            // The tree keeps the brackets of its text, as tuples of one term.
            TermKind::Arithmetic(left, operator, right) => {
                self.term(left)?;
                write!(self.f, " {} ", operator.symbol())?;
                self.term(right)
            }
            TermKind::Negate(inner) => self.text("- ").and_then(|()| self.term(inner)),
            TermKind::Column(name) => self.name(name),
            TermKind::Field(inner, name) => {
                self.term(inner)?;
                // A dot directly after a number would become part of it.
                self.text(if inner.reads_rows() { "." } else { " ." })?;
                self.name(name)
            }
            TermKind::Element(inner, key) => {
                self.term(inner).and_then(|()| self.bracketed("[", std::slice::from_ref(&**key), "]", Self::term))
            }
            TermKind::Slice(inner, low, high) => {
                self.term(inner)?;
                self.text("[")?;
                self.each(&[low, high], " .. ", |printer, bound| {
                    bound.as_ref().map_or(Ok(()), |term| printer.term(term))
                })?;
                self.text("]")
            }
            TermKind::CountRows => self.text("count(*)"),
            TermKind::Text(text) => self.string(text),
            TermKind::Boolean(value) => write!(self.f, "{value}"),
            TermKind::Marker(index) => match self.markers.get(*index).and_then(|marker| marker.name.clone()) {
                Some(text) => {
                    self.text(":")?;
                    self.name(&Name { text, at: term.at })
                }
                None => self.text("?"),
            },
        }
    }

    fn bracketed<T>(
        &mut self,
        open: &str,
        items: &[T],
        close: &str,
        print: impl Fn(&mut Self, &T) -> fmt::Result,
    ) -> fmt::Result {
        self.text(open)?;
        self.each(items, ", ", print)?;
        self.text(close)
    }

    fn reference(&mut self, reference: &Reference) -> fmt::Result {
        self.name(&reference.name)?;
        let Some(column) = &reference.column else { return Ok(()) };
        self.text(".")?;
        self.name(column)?;
        self.part(reference.part.as_ref())
    }

    fn part(&mut self, part: Option<&Part>) -> fmt::Result {
        match part {
            None => Ok(()),
            Some(Part::Element(term)) => {
                self.text("[")?;
                self.term(term)?;
                self.text("]")
            }
            Some(Part::Field(name)) => {
                self.text(".")?;
                self.name(name)
            }
        }
    }

    fn operand(&mut self, operand: &Operand) -> fmt::Result {
        match operand {
            Operand::Term(term) | Operand::Computed(term) => self.term(term),
            Operand::Reference(reference) => self.reference(reference),
        }
    }

    fn select(&mut self, select: &Select) -> fmt::Result {
        self.text(if select.clauses.json { "SELECT JSON " } else { "SELECT " })?;
        self.text(if select.clauses.distinct { "DISTINCT " } else { "" })?;
        match &select.selection {
            Selection::All => self.text("*")?,
            Selection::Columns(columns) => self.each(columns, ", ", Self::selector)?,
        }
        self.text(" FROM ")?;
        self.table(&select.table)?;
        self.relations(&select.relations)?;
        self.clauses(&select.clauses)?;
        let allowed = if select.clauses.allow_filtering { " ALLOW FILTERING" } else { "" };
        self.limit(select.limit.as_ref())?;
        self.text(allowed)?;
        self.text(if select.clauses.snapshot { " USING SNAPSHOT" } else { "" })?;
        match select.clauses.within {
            Some(millis) => self.text(&format!(" WITHIN {millis}ms")),
            None => Ok(()),
        }
    }

    fn clauses(&mut self, clauses: &Clauses) -> fmt::Result {
        if !clauses.group_by.is_empty() {
            self.text(" GROUP BY ")?;
            self.each(&clauses.group_by, ", ", Self::term)?;
        }
        if !clauses.order_by.is_empty() {
            self.text(" ORDER BY ")?;
            self.each(&clauses.order_by, ", ", Self::ordered)?;
        }
        if let Some((column, vector)) = clauses.nearest.as_deref() {
            self.text(" ORDER BY ")?;
            self.name(column)?;
            self.text(" ANN OF ")?;
            self.term(vector)?;
        }
        if let Some(limit) = &clauses.per_partition {
            self.text(" PER PARTITION")?;
            self.limit(Some(limit))?;
        }
        Ok(())
    }

    fn ordered(&mut self, (column, descends): &(Name, bool)) -> fmt::Result {
        self.name(column)?;
        self.text(if *descends { " DESC" } else { " ASC" })
    }

    fn limit(&mut self, limit: Option<&Term>) -> fmt::Result {
        let Some(limit) = limit else { return Ok(()) };
        self.text(" LIMIT ")?;
        self.term(limit)
    }

    fn selector(&mut self, selector: &Selector) -> fmt::Result {
        self.term(&selector.term)?;
        let Some(alias) = &selector.alias else { return Ok(()) };
        self.text(" AS ")?;
        self.name(alias)
    }

    fn token_test(&mut self, test: &TokenTest) -> fmt::Result {
        self.text("token(")?;
        self.each(&test.columns, ", ", Self::name)?;
        write!(self.f, ") {} ", test.comparison.symbol())?;
        match &test.bound {
            TokenBound::Value(term) => self.term(term),
            TokenBound::Of(terms) => {
                self.text("token(")?;
                self.each(terms, ", ", Self::term)?;
                self.text(")")
            }
        }
    }

    fn relations(&mut self, relations: &[Relation]) -> fmt::Result {
        if relations.is_empty() {
            return Ok(());
        }
        self.text(" WHERE ")?;
        self.conjunction(relations)
    }

    fn conjunction(&mut self, relations: &[Relation]) -> fmt::Result {
        self.each(relations, " AND ", |printer, Relation { column, test }| {
            if !matches!(test, RelationTest::Token(_) | RelationTest::Tuple(..)) {
                printer.name(column)?;
            }
            printer.relation_test(test)
        })
    }

    fn relation_test(&mut self, test: &RelationTest) -> fmt::Result {
        let (words, term) = match test {
            RelationTest::Token(test) => return self.token_test(test),
            RelationTest::Tuple(columns, test) => {
                self.bracketed("(", columns, ")", Self::name)?;
                return self.relation_test(test);
            }
            RelationTest::In(terms) => return self.bracketed(" IN (", terms, ")", Self::term),
            RelationTest::NotIn(terms) => return self.bracketed(" NOT IN (", terms, ")", Self::term),
            RelationTest::Compare(comparison, term) => (comparison.symbol(), term),
            RelationTest::InList(term) => ("IN", term),
            RelationTest::NotInList(term) => ("NOT IN", term),
            RelationTest::NotNull => return self.text(" IS NOT NULL"),
            RelationTest::IsNull => return self.text(" IS NULL"),
            RelationTest::Like(term) => ("LIKE", term),
            RelationTest::Contains { is_key, is_negated, term } => {
                self.text(if *is_negated { " NOT" } else { "" })?;
                (if *is_key { "CONTAINS KEY" } else { "CONTAINS" }, term)
            }
            RelationTest::Entry(key, comparison, term) => {
                self.bracketed("[", std::slice::from_ref(key), "]", Self::term)?;
                (comparison.symbol(), term)
            }
        };
        write!(self.f, " {words} ")?;
        self.term(term)
    }

    fn mutation(&mut self, mutation: &Mutation) -> fmt::Result {
        match mutation {
            Mutation::Insert(insert) => self.insert(insert),
            Mutation::Update(update) => self.update(update),
            Mutation::Delete(delete) => self.delete(delete),
        }
    }

    fn insert(&mut self, insert: &Insert) -> fmt::Result {
        self.text("INSERT INTO ")?;
        self.table(&insert.table)?;
        if let Some(json) = &insert.json {
            self.text(" JSON ")?;
            self.term(&json.text)?;
            self.text(if json.keeps_others { " DEFAULT UNSET" } else { "" })?;
            self.row_condition(insert.condition.as_ref())?;
            return self.using(&insert.using);
        }
        self.text(" (")?;
        self.each(&insert.values, ", ", |printer, (name, _)| printer.name(name))?;
        self.text(") VALUES (")?;
        self.each(&insert.values, ", ", |printer, (_, value)| printer.operand(value))?;
        self.text(")")?;
        self.row_condition(insert.condition.as_ref())?;
        self.using(&insert.using)
    }

    fn update(&mut self, update: &Update) -> fmt::Result {
        self.text("UPDATE ")?;
        self.table(&update.table)?;
        self.using(&update.using)?;
        self.text(" SET ")?;
        self.each(&update.assignments, ", ", Self::assignment)?;
        self.relations(&update.relations)?;
        self.row_condition(update.condition.as_ref())
    }

    fn assignment(&mut self, of: &Assignment) -> fmt::Result {
        self.name(&of.column)?;
        self.part(of.part.as_ref())?;
        self.text(match of.op {
            AssignmentOp::Add => " += ",
            AssignmentOp::Subtract => " -= ",
            AssignmentOp::Set | AssignmentOp::Prepend => " = ",
        })?;
        self.operand(&of.operand)?;
        if of.op != AssignmentOp::Prepend {
            return Ok(());
        }
        self.text(" + ")?;
        self.name(&of.column)
    }

    fn delete(&mut self, delete: &Delete) -> fmt::Result {
        self.text("DELETE ")?;
        self.each(&delete.columns, ", ", |printer, (name, part)| {
            printer.name(name)?;
            printer.part(part.as_ref())
        })?;
        self.text(if delete.columns.is_empty() { "FROM " } else { " FROM " })?;
        self.table(&delete.table)?;
        self.using(&delete.using)?;
        self.relations(&delete.relations)?;
        self.row_condition(delete.condition.as_ref())
    }

    fn using(&mut self, using: &Using) -> fmt::Result {
        let mut word = " USING ";
        let lifetime = if using.is_expiry { "EXPIRY " } else { "TTL " };
        for (name, term) in [("TIMESTAMP ", &using.timestamp), (lifetime, &using.ttl)] {
            let Some(term) = term else { continue };
            self.text(word)?;
            self.text(name)?;
            self.term(term)?;
            word = " AND ";
        }
        Ok(())
    }

    fn row_condition(&mut self, condition: Option<&RowCondition>) -> fmt::Result {
        match condition.map(|condition| &condition.kind) {
            None => Ok(()),
            Some(RowConditionKind::NotExists) => self.text(" IF NOT EXISTS"),
            Some(RowConditionKind::Exists) => self.text(" IF EXISTS"),
            Some(RowConditionKind::Columns(tests)) => {
                self.text(" IF ")?;
                self.each(tests, " AND ", Self::row_test)
            }
        }
    }

    fn row_test(&mut self, test: &RowTest) -> fmt::Result {
        self.name(&test.column)?;
        self.part(test.part.as_ref())?;
        let (word, term) = match &test.kind {
            RowTestKind::In(terms) => return self.bracketed(" IN (", terms, ")", Self::term),
            RowTestKind::Compare(comparison, term) => (comparison.symbol(), term),
            RowTestKind::InList(term) => ("IN", term),
            RowTestKind::Contains(term) => ("CONTAINS", term),
            RowTestKind::ContainsKey(term) => ("CONTAINS KEY", term),
        };
        write!(self.f, " {word} ")?;
        self.term(term)
    }

    fn batch(&mut self, of: &Batch) -> fmt::Result {
        self.text(match of.kind {
            BatchKind::Logged => "BEGIN BATCH",
            BatchKind::Unlogged => "BEGIN UNLOGGED BATCH",
            BatchKind::Counter => "BEGIN COUNTER BATCH",
        })?;
        self.using(&of.using)?;
        for mutation in &of.mutations {
            self.text(" ")?;
            self.mutation(mutation)?;
            self.text(";")?;
        }
        self.text(" APPLY BATCH")
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_printed_statement_parses_to_the_same_statement() {
        for text in [
            "use \"Mixed \"\"Case\"",
            "create keyspace if not exists k with replication = {'class': 'SimpleStrategy', 'it''s': 3} and durable_writes = true",
            "drop keyspace if exists k",
            "create table if not exists k.t (a int, b text static, c int, primary key ((a, b), c)) \
             with clustering order by (c desc) and comment = 'x' and compaction = {'class': 'y'}",
            "create table t (a int primary key)",
            "create table t (a int primary key, b set<frozen<list<text>>>, c map<text, tuple<int, person>>)",
            "create type if not exists k.person (height int, \"Age\" frozen<set<int>>)",
            "drop type if exists person",
            "alter table t add (x int, y list<int>)",
            "alter table if exists k.t drop x",
            "alter table t rename a to b and c to d",
            "alter table t with comment = 'x' and transactional_mode = 'full'",
            "truncate table t",
            "insert into t (a, b, c, d, e) values (1.5e3, 0xCAFE, 5b6962dd-3f90-4c93-8f61-eabfa4a803e2, -nan, infinity)",
            "insert into t (a, b, c, d, e, f) values ([1, [?]], {1, 2}, {'a': {x: 1}}, ('a', null), {}, {height: :h})",
            "insert into t json :row default unset",
            "insert into t json '{\"a\": 1}' default unset if not exists",
            "select count(*), count(a), min(b) as m, writetime(c), ttl(c), token(a, b), mp['x'], u.f from t where p = 1 \
             group by q order by q desc, r limit 3 allow filtering",
            "select a from t where token(a) > token(5)",
            "update t set li[0] = 1, u.f = 2, st += {1}, mp -= {'a'} where p = 1",
            "delete mp['a'], u.f, li[:i] from t where p = 1 and q > 2 and q <= 3",
            "begin unlogged batch using timestamp 5 insert into t (p) values (1) delete from t where p = 2; apply batch",
            "begin transaction let a = (select u, mp from t where p = 1); select a.u.f, a.mp[?]; if a.mp['x'] = 1 \
             and a.u.f is null then update t set w = a.mp['x'] where p = 1; end if commit transaction",
            "drop table t",
            "select * from t",
            "select a as b, \"select\" from k.t where p in :ps and q in (1, :x) and r >= 'it''s' limit ?",
            "insert into t (a, b, \"True\") values (1, null, true) if not exists using timestamp 5 and ttl ?",
            "update t using timestamp ? set a = 1, b = b + 2, c = c -2, d = 3 + d where p = 1 if a = 1 and b != null",
            "insert into t (a, b, c) values (now(), toTimestamp(now()), (frozen<set<int>>) {(int) ?})",
            "update t set a = 1 where p = 1 if li[0] = 1 and u.f != ? and b in (1, null) and c in :c and d in () \
             and li contains 5 and mp contains key 'k'",
            "delete a, b from t using timestamp 4 where p = -1 if exists",
            "delete from t where p = $$a'b$$",
            "begin transaction let a = (select * from t where p = :\"P q\" limit 1); select a.w, a.\"Z\"; \
             if a is not null and 3 < a.w and a.w is null then update t set w += a.w where p = 1; \
             insert into t (p, w) values (1, a.w); delete from t where p = 2; end if apply transaction",
            "begin transaction select w as v from t where p = 1; commit transaction;",
        ] {
            let statement = crate::parse(text).unwrap_or_else(|error| panic!("{text}: {error}"));
            let printed = statement.to_string();
            let again = crate::parse(&printed).unwrap_or_else(|error| panic!("{printed}: {error}"));
            assert_eq!(again.to_string(), printed);
            assert_eq!(without_positions(&again), without_positions(&statement));
        }
    }

    /// The debug form of the syntax tree without source positions.
    pub(super) fn without_positions(statement: &crate::ast::Statement) -> String {
        let tree = format!("{statement:?}");
        let mut pieces = tree.split("At {");
        let first = pieces.next().unwrap_or_default().to_owned();
        pieces.fold(first, |tree, piece| tree + piece.split_once('}').map_or(piece, |(_, rest)| rest))
    }
}
