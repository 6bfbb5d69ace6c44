//! Parses the statements on jobs.

use super::{Names, Parser};
use crate::ast::{BulkChange, JobAction, JobStatement, StatementKind};
use crate::lexer::Symbol;
use cql_value::error::Error;

/// Parses the stored statement of a job.
pub fn parse_bulk_change(text: &str) -> Result<BulkChange, Error> {
    let mut parser = Parser::new(text)?;
    let change = parser.bulk_change()?;
    parser.expect_end().map(|()| change)
}

impl Parser<'_> {
    /// Parses a statement whose second word is JOB; `None` if its first word is not one of theirs.
    pub(super) fn job_statement(&mut self) -> Result<Option<StatementKind>, Error> {
        let verbs = ["create", "alter", "cancel", "resume", "drop"];
        let Some(verb) = verbs.into_iter().find(|verb| self.is_word(verb)) else { return Ok(None) };
        if !self.second().1.eq_ignore_ascii_case("job") {
            return Ok(None);
        }
        self.advance()?;
        self.advance()?;
        let is_conditional = match verb {
            "create" => self.if_not_exists()?,
            "drop" => self.if_exists()?,
            _ => false,
        };
        if verb == "create" && self.is_word("as") && !self.second().1.eq_ignore_ascii_case("as") {
            return Err(Error::syntax(self.token.at, "a job needs a name; write CREATE JOB name AS and the statement"));
        }
        let name = self.table_name()?;
        let action = match verb {
            "create" => {
                let options = self.with_options()?;
                self.expect_word("as")?;
                JobAction::Create { if_not_exists: is_conditional, options, change: Box::new(self.bulk_change()?) }
            }
            "alter" if !self.is_word("with") => return Err(self.unexpected("WITH")),
            "alter" => JobAction::Alter(self.with_options()?),
            "cancel" => JobAction::Cancel,
            "resume" => JobAction::Resume,
            _ => JobAction::Drop { if_exists: is_conditional },
        };
        Ok(Some(StatementKind::Job(JobStatement { name, action })))
    }

    fn bulk_change(&mut self) -> Result<BulkChange, Error> {
        self.in_job = true;
        let change = match () {
            () if self.is_word("update") => BulkChange::Update(self.update()?),
            () if self.is_word("delete") => BulkChange::Delete(self.delete()?),
            () if self.is_word("insert") => self.insert_select()?,
            () => return Err(self.unexpected("UPDATE, DELETE or INSERT")),
        };
        // A job always filters, but its WHERE clause is often copied from a SELECT.
        if self.accept_word("allow")? {
            self.expect_word("filtering")?;
        }
        Ok(change)
    }

    fn insert_select(&mut self) -> Result<BulkChange, Error> {
        self.expect_word("insert")?;
        self.expect_word("into")?;
        let table = self.table_name()?;
        let mut columns = Vec::new();
        if self.accept(Symbol::Open)? {
            columns = self.list(|parser| parser.name("a column"))?;
            self.expect(Symbol::Close)?;
        }
        let at = self.token.at;
        self.expect_word("select")?;
        let (clauses, selection) = self.selection()?;
        let select = self.with_names(Names::None, |parser| parser.select_rest(clauses, selection, at))?;
        let if_not_exists = self.if_not_exists()?;
        Ok(BulkChange::Insert { table, columns, select: Box::new(select), if_not_exists, using: self.using()? })
    }
}
