//! Parses DDL statements on keyspaces, tables and user types.

use super::{Parser, unquote};
use crate::ast::{
    AlterType, ColumnDefinition, CopyTable, CreateKeyspace, CreateTable, CreateType, DropKeyspace, DropTable, Name,
    OptionValue, PrimaryKey, StatementKind, TableName, TableOption, TypeAlteration, TypeName, ViewStatement,
};
use crate::lexer::{Kind, Symbol};
use cql_value::error::Error;
use cql_value::keyword;

/// Parses the stored text of an option whose value is a map.
pub fn parse_option_map(text: &str) -> Option<Vec<(String, String)>> {
    let mut parser = Parser::new(text).ok()?;
    parser.option_map().ok().filter(|_| parser.token.kind == Kind::End)
}

impl Parser<'_> {
    /// Parses the rest of a statement that starts with CREATE.
    pub(super) fn create(&mut self) -> Result<StatementKind, Error> {
        if self.accept_word("keyspace")? || self.accept_word("schema")? {
            return self.create_keyspace().map(StatementKind::CreateKeyspace);
        }
        if self.accept_word("table")? || self.accept_word("columnfamily")? {
            let if_not_exists = self.if_not_exists()?;
            let table = self.table_name()?;
            if self.accept_word("like")? {
                return self.copy_table(table, if_not_exists).map(StatementKind::CopyTable);
            }
            return self.create_table(table, if_not_exists).map(StatementKind::CreateTable);
        }
        if self.accept_word("type")? {
            return self.create_type().map(StatementKind::CreateType);
        }
        if self.accept_word("materialized")? {
            return self.create_view().map(StatementKind::View);
        }
        if self.accept_word("unique")? {
            return self.create_unique_index().map(StatementKind::CreateUniqueIndex);
        }
        if self.is_word("index") || self.is_word("custom") {
            return self.create_index().map(StatementKind::CreateIndex);
        }
        Err(self.unsupported_object("KEYSPACE, TABLE, TYPE, INDEX, MATERIALIZED VIEW or ROLE"))
    }

    /// Parses the rest of a statement that starts with DROP.
    pub(super) fn drop(&mut self) -> Result<StatementKind, Error> {
        if self.accept_word("keyspace")? || self.accept_word("schema")? {
            let if_exists = self.if_exists()?;
            return Ok(StatementKind::DropKeyspace(DropKeyspace { name: self.name("a keyspace")?, if_exists }));
        }
        if self.accept_word("table")? || self.accept_word("columnfamily")? {
            let if_exists = self.if_exists()?;
            return Ok(StatementKind::DropTable(DropTable { table: self.table_name()?, if_exists }));
        }
        if self.accept_word("type")? {
            let if_exists = self.if_exists()?;
            return Ok(StatementKind::DropType(DropTable { table: self.table_name()?, if_exists }));
        }
        if self.accept_word("materialized")? {
            return Ok(StatementKind::View(ViewStatement::Drop(self.existing_view()?)));
        }
        if self.accept_word("index")? {
            let if_exists = self.if_exists()?;
            return Ok(StatementKind::DropIndex(DropTable { table: self.table_name()?, if_exists }));
        }
        Err(self.unsupported_object("KEYSPACE, TABLE, TYPE, INDEX, MATERIALIZED VIEW or ROLE"))
    }

    /// Parses the rest of a statement that starts with ALTER.
    pub(super) fn alter(&mut self) -> Result<StatementKind, Error> {
        if self.accept_word("keyspace")? || self.accept_word("schema")? {
            let (if_exists, name) = (self.if_exists()?, self.name("a keyspace")?);
            if !self.is_word("with") {
                return Err(self.unexpected("WITH"));
            }
            let options = self.with_options()?;
            return Ok(StatementKind::AlterKeyspace(crate::ast::AlterKeyspace { name, if_exists, options }));
        }
        if !self.accept_word("table")? && !self.accept_word("columnfamily")? {
            return match () {
                () if self.accept_word("type")? => self.alter_type().map(StatementKind::AlterType),
                () if self.accept_word("materialized")? => self.alter_view().map(StatementKind::View),
                () if self.is_word("keyspace") => Err(self.unsupported("this statement")),
                () => Err(self.unsupported_object("TABLE, TYPE or ROLE")),
            };
        }
        self.alter_table().map(StatementKind::AlterTable)
    }

    /// Consumes the commas after a column or field, and returns whether another follows. Spare commas are allowed.
    fn has_next_definition(&mut self) -> Result<bool, Error> {
        let has_comma = self.is(Symbol::Comma);
        while self.accept(Symbol::Comma)? {}
        Ok(has_comma && !self.is(Symbol::Close))
    }

    pub(super) fn renamings(&mut self) -> Result<Vec<(Name, Name)>, Error> {
        let mut renamings = Vec::new();
        loop {
            self.check_list_limit(renamings.len())?;
            let from = self.name("a column")?;
            self.expect_word("to")?;
            renamings.push((from, self.name("a column")?));
            if !self.accept_word("and")? {
                return Ok(renamings);
            }
        }
    }

    fn alter_type(&mut self) -> Result<AlterType, Error> {
        let if_exists = self.if_exists()?;
        let name = self.table_name()?;
        let change = if self.accept_word("add")? {
            TypeAlteration::Add {
                if_not_exists: self.if_not_exists()?,
                field: (self.name("a field")?, self.type_name()?),
            }
        } else if self.accept_word("rename")? {
            TypeAlteration::Rename { if_exists: self.if_exists()?, fields: self.renamings()? }
        } else if self.is_word("alter") {
            return Err(Error::invalid(self.token.at, "the type of a field cannot be changed; add a new field"));
        } else {
            return Err(self.unexpected("ADD or RENAME"));
        };
        Ok(AlterType { name, if_exists, change })
    }

    fn create_type(&mut self) -> Result<CreateType, Error> {
        let if_not_exists = self.if_not_exists()?;
        let name = self.table_name()?;
        self.expect(Symbol::Open)?;
        let mut fields = Vec::new();
        while fields.is_empty() || self.has_next_definition()? {
            self.check_list_limit(fields.len())?;
            fields.push((self.name("a field")?, self.type_name()?));
        }
        self.expect(Symbol::Close)?;
        Ok(CreateType { name, if_not_exists, fields })
    }

    pub(super) fn type_name(&mut self) -> Result<TypeName, Error> {
        if matches!(self.token.kind, Kind::Text | Kind::DollarText) {
            return self.quoted_class();
        }
        let name = match self.is_word("set") {
            true => Name { text: "set".to_owned(), at: self.advance()?.at },
            false => self.name("a type")?,
        };
        let mut ty = TypeName { keyspace: None, name, arguments: Vec::new(), dimension: None };
        if self.accept(Symbol::Dot)? {
            return Ok(TypeName { keyspace: Some(ty.name), name: self.name("a type")?, ..ty });
        }
        if !self.accept(Symbol::Lt)? {
            return Ok(ty);
        }
        if ty.name.text == "vector" {
            ty.arguments.push(self.nested("types", Self::type_name)?);
            if !self.accept(Symbol::Comma)? || self.token.kind != Kind::Integer {
                return Err(self.unexpected("the dimension of the vector, as in vector<float, 3>,"));
            }
            ty.dimension = Some(self.slice().parse().unwrap_or(0));
            self.advance()?;
        } else {
            ty.arguments = self.nested("types", |parser| parser.list(Self::type_name))?;
        }
        self.expect(Symbol::Gt).map(|()| ty)
    }

    fn unsupported_object(&self, wanted: &str) -> Error {
        match () {
            () if self.is_word("trigger") => self.refused("triggers"),
            () if ["function", "aggregate", "or"].iter().any(|word| self.is_word(word)) => {
                self.refused("user-defined functions and aggregates")
            }
            () => self.unexpected(wanted),
        }
    }

    pub(super) fn if_exists(&mut self) -> Result<bool, Error> {
        if !self.accept_word("if")? {
            return Ok(false);
        }
        self.expect_word("exists").map(|()| true)
    }

    pub(super) fn if_not_exists(&mut self) -> Result<bool, Error> {
        if !self.accept_word("if")? {
            return Ok(false);
        }
        self.expect_word("not")?;
        self.expect_word("exists").map(|()| true)
    }

    fn create_keyspace(&mut self) -> Result<CreateKeyspace, Error> {
        let if_not_exists = self.if_not_exists()?;
        let name = self.name("a keyspace")?;
        Ok(CreateKeyspace { name, if_not_exists, options: self.with_options()? })
    }

    pub(super) fn with_options(&mut self) -> Result<Vec<TableOption>, Error> {
        let mut options = Vec::new();
        if self.accept_word("with")? {
            options.push(self.option()?);
            while self.accept_word("and")? {
                self.check_list_limit(options.len())?;
                options.push(self.option()?);
            }
        }
        Ok(options)
    }

    /// Parses all that follows LIKE.
    fn copy_table(&mut self, table: TableName, if_not_exists: bool) -> Result<CopyTable, Error> {
        let source = self.table_name()?;
        let mut copy =
            CopyTable { table, if_not_exists, source, with_indexes: false, with_comments: false, options: Vec::new() };
        let mut has_next = self.accept_word("with")?;
        while has_next {
            if self.accept_word("indexes")? {
                copy.with_indexes = true;
            } else if self.accept_word("comments")? {
                copy.with_comments = true;
            } else if self.accept_word("security")? {
                // No table has any to copy.
                self.expect_word("labels")?;
            } else {
                self.check_list_limit(copy.options.len())?;
                copy.options.push(self.option()?);
            }
            has_next = self.accept_word("and")?;
        }
        Ok(copy)
    }

    fn create_table(&mut self, table: TableName, if_not_exists: bool) -> Result<CreateTable, Error> {
        let (mut columns, mut primary_key) = (Vec::new(), None);
        self.expect(Symbol::Open)?;
        loop {
            self.check_list_limit(columns.len())?;
            if self.is_word("primary") {
                let clause = self.primary_key()?;
                if primary_key.replace(clause).is_some() {
                    return Err(Error::invalid(self.token.at, "PRIMARY KEY is given twice"));
                }
            } else {
                columns.push(self.column_definition()?);
            }
            if !self.has_next_definition()? {
                break;
            }
        }
        self.expect(Symbol::Close)?;
        let mut create =
            CreateTable { table, if_not_exists, columns, primary_key, clustering_order: vec![], options: vec![] };
        self.table_options(&mut create)?;
        Ok(create)
    }

    pub(super) fn table_options(&mut self, create: &mut CreateTable) -> Result<(), Error> {
        if self.accept_word("with")? {
            self.table_option(create)?;
            while self.accept_word("and")? {
                self.check_list_limit(create.options.len())?;
                self.table_option(create)?;
            }
        }
        Ok(())
    }

    pub(super) fn column_definition(&mut self) -> Result<ColumnDefinition, Error> {
        self.refuse_table_constraint()?;
        let name = self.name("a column")?;
        let type_name = self.type_name()?;
        let is_static = self.accept_word("static")?;
        if self.is_word("masked") {
            return Err(self.refused("masked columns (dynamic data masking)"));
        }
        // As in SQL, the default may come before the constraints, after them or after NOT NULL.
        let mut constraints = self.column_constraints()?;
        let default = if self.accept_word("default")? { Some(self.term()?) } else { None };
        if default.is_some() {
            constraints.extend(self.column_constraints()?);
        }
        let is_primary_key = self.accept_word("primary")?;
        if is_primary_key {
            self.expect_word("key")?;
            if constraints.is_empty() {
                constraints = self.column_constraints()?;
            }
        }
        Ok(ColumnDefinition { name, type_name, is_static, is_primary_key, constraints, default })
    }

    pub(super) fn primary_key(&mut self) -> Result<PrimaryKey, Error> {
        self.expect_word("primary")?;
        self.expect_word("key")?;
        self.expect(Symbol::Open)?;
        let column = |parser: &mut Self| parser.name("a column");
        let partition = if self.accept(Symbol::Open)? {
            let partition = self.list(column)?;
            self.expect(Symbol::Close)?;
            partition
        } else {
            vec![self.name("a column")?]
        };
        let clustering = if self.accept(Symbol::Comma)? { self.list(column)? } else { Vec::new() };
        self.expect(Symbol::Close)?;
        Ok(PrimaryKey { partition, clustering })
    }

    fn table_option(&mut self, create: &mut CreateTable) -> Result<(), Error> {
        if self.is_word("clustering") && self.second().1.eq_ignore_ascii_case("order") {
            self.advance()?;
            self.advance()?;
            self.expect_word("by")?;
            self.expect(Symbol::Open)?;
            let order = self.list(|parser| Ok((parser.name("a column")?, parser.descends()?)))?;
            create.clustering_order.extend(order);
            return self.expect(Symbol::Close);
        }
        if self.is_word("compact") {
            return Err(self.unsupported("COMPACT STORAGE"));
        }
        create.options.push(self.option()?);
        Ok(())
    }

    pub(super) fn descends(&mut self) -> Result<bool, Error> {
        let descends = self.accept_word("desc")?;
        if !descends {
            self.accept_word("asc")?;
        }
        Ok(descends)
    }

    fn option(&mut self) -> Result<TableOption, Error> {
        let name: Name = self.name("an option")?;
        self.expect(Symbol::Eq)?;
        let value = match self.is(Symbol::OpenCurly) {
            true => OptionValue::Map(self.option_map()?),
            false => OptionValue::Scalar(self.option_constant()?),
        };
        Ok(TableOption { name, value })
    }

    pub(super) fn option_map(&mut self) -> Result<Vec<(String, String)>, Error> {
        self.expect(Symbol::OpenCurly)?;
        let mut entries = Vec::new();
        while !self.is(Symbol::CloseCurly) {
            self.check_list_limit(entries.len())?;
            let key = self.option_constant()?;
            self.expect(Symbol::Colon)?;
            entries.push((key, self.option_constant()?));
            if !self.accept(Symbol::Comma)? {
                break;
            }
        }
        self.expect(Symbol::CloseCurly)?;
        Ok(entries)
    }

    pub(super) fn option_constant(&mut self) -> Result<String, Error> {
        let text = match self.token.kind {
            Kind::Text => unquote(self.slice(), '\''),
            Kind::DollarText => self.slice()[2..self.slice().len() - 2].to_owned(),
            Kind::Integer | Kind::Float | Kind::Blob | Kind::Uuid => self.slice().to_owned(),
            Kind::Word if keyword::is_keyword(self.slice()) && !keyword::is_reserved(self.slice()) => {
                self.slice().to_owned()
            }
            Kind::Word if self.is_word("true") || self.is_word("false") => self.slice().to_ascii_lowercase(),
            Kind::Duration => return Err(self.unexpected("a constant in quotes")),
            _ => return Err(self.unexpected("a constant")),
        };
        self.advance()?;
        Ok(text)
    }
}
