//! Parses SELECT.

use super::{Names, Parser};
use crate::ast::{Clauses, Name, Returning, Select, Selection, Selector, Term};
use crate::lexer::{Kind, Symbol};
use cql_value::error::{At, Error};

impl Parser<'_> {
    pub(super) fn select_statement(&mut self) -> Result<Select, Error> {
        let at = self.token.at;
        self.expect_word("select")?;
        let (clauses, selection) = self.selection()?;
        let mut select = self.select_rest(clauses, selection, at)?;
        if self.accept_word("using")? {
            self.expect_word("snapshot")?;
            if self.accept_word("within")? {
                let Some(millis) = cql_value::Duration::parse_staleness(self.slice()) else {
                    let message = format!(
                        "WITHIN needs a time from 1ms to 1h, such as 5s without quotes, but got {}",
                        self.found()
                    );
                    return Err(Error::syntax(self.token.at, message));
                };
                self.advance()?;
                select.clauses.within = Some(millis);
            }
            if ["where", "group", "order", "per", "limit", "allow"].iter().any(|word| self.is_word(word)) {
                let message = format!("USING SNAPSHOT must be the last clause, but {} follows it", self.found());
                return Err(Error::syntax(self.token.at, message));
            }
            select.clauses.snapshot = true;
        }
        Ok(select)
    }

    /// Parses the SELECT of a LET. It requires WHERE and allows LIMIT, but no modifiers or other clauses.
    pub(super) fn let_select(&mut self) -> Result<Select, Error> {
        let at = self.token.at;
        self.expect_word("select")?;
        let selection =
            if self.accept(Symbol::Star)? { Selection::All } else { Selection::Columns(self.list(Self::selector)?) };
        self.expect_word("from")?;
        let table = self.table_name()?;
        if !self.accept_word("where")? {
            return Err(self.unexpected("WHERE"));
        }
        let relations = self.relations()?;
        let limit = if self.is_word("limit") { Some(self.limit()?) } else { None };
        Ok(Select { selection, table, relations, clauses: Clauses::default(), limit, at })
    }

    /// Parses the SELECT of a transaction. It reads a table if FROM follows the list, and otherwise returns references.
    pub(super) fn returning(&mut self) -> Result<Returning, Error> {
        let at = self.token.at;
        self.expect_word("select")?;
        match self.selection()? {
            (clauses, Selection::Columns(selectors)) if self.is(Symbol::Semicolon) && clauses == Clauses::default() => {
                Ok(Returning::References(selectors, at))
            }
            (clauses, selection) => {
                self.select_rest(clauses, selection, at).map(|select| Returning::Select(Box::new(select)))
            }
        }
    }

    /// Consumes the modifier JSON or DISTINCT, unless it is a column of that name.
    fn modifier(&mut self, modifier: &str) -> Result<bool, Error> {
        let starts_selector = match self.second() {
            (Kind::Word, word) => !word.eq_ignore_ascii_case("from") && !word.eq_ignore_ascii_case("as"),
            (Kind::Symbol(symbol), _) => {
                matches!(symbol, Symbol::Star | Symbol::Minus | Symbol::Open | Symbol::OpenCurly)
            }
            (kind, _) => kind != Kind::End,
        };
        Ok(starts_selector && self.accept_word(modifier)?)
    }

    /// The select list, and clauses that hold only its modifiers.
    pub(super) fn selection(&mut self) -> Result<(Clauses, Selection), Error> {
        let clauses =
            Clauses { json: self.modifier("json")?, distinct: self.modifier("distinct")?, ..Clauses::default() };
        let selection =
            if self.accept(Symbol::Star)? { Selection::All } else { Selection::Columns(self.list(Self::selector)?) };
        Ok((clauses, selection))
    }

    pub(super) fn selector(&mut self) -> Result<Selector, Error> {
        Ok(Selector { term: self.selected_term()?, alias: self.alias()? })
    }

    fn selected_term(&mut self) -> Result<Term, Error> {
        self.with_names(Names::Columns, Self::expression)
    }

    fn alias(&mut self) -> Result<Option<Name>, Error> {
        if self.accept_word("as")? { self.name("a result column").map(Some) } else { Ok(None) }
    }

    pub(super) fn select_rest(&mut self, mut clauses: Clauses, selection: Selection, at: At) -> Result<Select, Error> {
        self.expect_word("from")?;
        let table = self.table_name()?;
        let relations = if self.accept_word("where")? { self.relations()? } else { Vec::new() };
        if self.accept_word("group")? {
            self.expect_word("by")?;
            clauses.group_by = self.list(Self::selected_term)?;
        }
        if self.accept_word("order")? {
            self.expect_word("by")?;
            self.order_by(&mut clauses)?;
        }
        if self.accept_word("per")? {
            self.expect_word("partition")?;
            clauses.per_partition = Some(self.limit()?);
        }
        let limit = if self.is_word("limit") { Some(self.limit()?) } else { None };
        if self.accept_word("allow")? {
            self.expect_word("filtering")?;
            clauses.allow_filtering = true;
        }
        Ok(Select { selection, table, relations, clauses, limit, at })
    }

    fn order_by(&mut self, clauses: &mut Clauses) -> Result<(), Error> {
        let mut orders = self.list(|parser| {
            if parser.at_call() {
                let message = "ORDER BY takes clustering columns, and no functions; to get the most similar vectors, \
                               write ORDER BY column ANN OF vector LIMIT n";
                return Err(Error::syntax(parser.token.at, message));
            }
            let column = parser.name("a column")?;
            let mut vector = None;
            if parser.accept_word("ann")? {
                parser.expect_word("of")?;
                vector = Some(parser.with_names(Names::None, Self::expression)?);
            }
            Ok((column, vector, parser.descends()?))
        })?;
        let Some(position) = orders.iter().position(|(_, vector, _)| vector.is_some()) else {
            clauses.order_by = orders.into_iter().map(|(column, _, descends)| (column, descends)).collect();
            return Ok(());
        };
        let (column, vector, descends) = orders.swap_remove(position);
        if descends || !orders.is_empty() {
            return Err(Error::invalid(column.at, "ANN OF cannot be combined with DESC or another order"));
        }
        clauses.nearest = vector.map(|vector| Box::new((column, vector)));
        Ok(())
    }

    fn limit(&mut self) -> Result<Term, Error> {
        self.expect_word("limit")?;
        match self.token.kind {
            Kind::Integer | Kind::Symbol(Symbol::Question | Symbol::Colon) => self.primary(),
            _ => Err(self.unexpected("a number or a bind marker after LIMIT")),
        }
    }
}
