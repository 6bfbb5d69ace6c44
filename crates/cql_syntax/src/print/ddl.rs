//! Prints DDL statements as CQL text.

use super::Printer;
use crate::ast::{
    AlterTable, AlterType, Alteration, ColumnAlteration, ColumnDefinition, Comment, CommentSubject, Constraint,
    ConstraintKind, CopyTable, CreateIndex, CreateTable, CreateType, Name, OptionValue, TableOption, Term,
    TypeAlteration, TypeName,
};
use std::fmt::{self, Write as _};

/// The text after CHECK.
pub struct Constraints<'c> {
    /// The constraints of one column.
    pub all: &'c [Constraint],
    /// Replaces the name of the column.
    pub column: Option<&'c str>,
}

impl fmt::Display for Constraints<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Printer { f, markers: &[] }.each(self.all, " AND ", |printer, constraint| {
            let (left, comparison, term) = match &constraint.kind {
                ConstraintKind::NotNull => return printer.text("NOT NULL"),
                ConstraintKind::Json => return printer.text("JSON"),
                ConstraintKind::Compare(name, comparison, term) => {
                    (super::quote_name(self.column.unwrap_or(&name.text)), comparison, term)
                }
                ConstraintKind::Function(name, comparison, term) => {
                    (format!("{}()", name.text.to_ascii_uppercase()), comparison, term)
                }
            };
            write!(printer.f, "{left} {} ", comparison.symbol())?;
            printer.term(term)
        })
    }
}

/// The text of a term without bind markers.
pub struct Value<'t>(pub &'t Term);

impl fmt::Display for Value<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Printer { f, markers: &[] }.term(self.0)
    }
}

impl Printer<'_, '_> {
    pub(super) fn type_name(&mut self, of: &TypeName) -> fmt::Result {
        if let Some(keyspace) = &of.keyspace {
            self.name(keyspace)?;
            self.text(".")?;
            return self.name(&of.name);
        }
        // `set` is a reserved word, but needs no quotes as a type name.
        if of.name.text == "set" {
            self.text("set")?
        } else {
            self.name(&of.name)?
        }
        let close = of.dimension.map_or_else(|| ">".to_owned(), |dimension| format!(", {dimension}>"));
        if of.arguments.is_empty() { Ok(()) } else { self.bracketed("<", &of.arguments, &close, Self::type_name) }
    }

    fn column_definition(&mut self, column: &ColumnDefinition) -> fmt::Result {
        self.name(&column.name)?;
        self.text(" ")?;
        self.type_name(&column.type_name)?;
        self.text(if column.is_static { " STATIC" } else { "" })?;
        if let Some(default) = &column.default {
            self.text(" DEFAULT ")?;
            self.term(default)?;
        }
        if !column.constraints.is_empty() {
            write!(self.f, " CHECK {}", Constraints { all: &column.constraints, column: None })?;
        }
        self.text(if column.is_primary_key { " PRIMARY KEY" } else { "" })
    }

    pub(super) fn create_type(&mut self, create: &CreateType) -> fmt::Result {
        self.text(if create.if_not_exists { "CREATE TYPE IF NOT EXISTS " } else { "CREATE TYPE " })?;
        self.table(&create.name)?;
        self.bracketed(" (", &create.fields, ")", |printer, (name, ty)| {
            printer.name(name)?;
            printer.text(" ")?;
            printer.type_name(ty)
        })
    }

    pub(super) fn alter_table(&mut self, alter: &AlterTable) -> fmt::Result {
        self.text(if alter.if_exists { "ALTER TABLE IF EXISTS " } else { "ALTER TABLE " })?;
        self.table(&alter.table)?;
        match &alter.change {
            Alteration::Add { if_not_exists, columns, skips_rows } => {
                self.text(if *if_not_exists { " ADD IF NOT EXISTS " } else { " ADD " })?;
                self.bracketed("(", columns, ")", Self::column_definition)?;
                self.not_valid(*skips_rows)
            }
            Alteration::Drop { if_exists, columns, timestamp } => {
                self.bracketed(if *if_exists { " DROP IF EXISTS (" } else { " DROP (" }, columns, ")", Self::name)?;
                timestamp.map_or(Ok(()), |micros| self.text(&format!(" USING TIMESTAMP {micros}")))
            }
            Alteration::Rename { if_exists, columns } => self.renamings(*if_exists, columns),
            Alteration::Check { if_exists, column, constraints, skips_rows } => {
                self.text(if *if_exists { " ALTER IF EXISTS " } else { " ALTER " })?;
                self.name(column)?;
                if constraints.is_empty() {
                    return self.text(" DROP CHECK");
                }
                write!(self.f, " CHECK {}", Constraints { all: constraints, column: None })?;
                self.not_valid(*skips_rows)
            }
            Alteration::Column(column, change) => self.alter_column(&super::quote_name(&column.text), change),
            Alteration::RenameTo(name) => write!(self.f, " RENAME TO {}", super::quote_name(&name.text)),
            Alteration::With(options) => self.options(" WITH ", options),
        }
    }

    fn alter_column(&mut self, column: &str, change: &ColumnAlteration) -> fmt::Result {
        let verb = if matches!(change, ColumnAlteration::Rename(_)) { "RENAME" } else { "ALTER" };
        write!(self.f, " {verb} COLUMN {column} ")?;
        match change {
            ColumnAlteration::Rename(name) => self.text("TO ").and_then(|()| self.name(name)),
            ColumnAlteration::Type(ty) => self.text("TYPE ").and_then(|()| self.type_name(ty)),
            ColumnAlteration::Default(Some(value)) => self.text("SET DEFAULT ").and_then(|()| self.term(value)),
            ColumnAlteration::Default(None) => self.text("DROP DEFAULT"),
            ColumnAlteration::SetNotNull { skips_rows } => {
                self.text("SET NOT NULL").and_then(|()| self.not_valid(*skips_rows))
            }
            ColumnAlteration::DropNotNull => self.text("DROP NOT NULL"),
        }
    }

    fn not_valid(&mut self, skips_rows: bool) -> fmt::Result {
        self.text(if skips_rows { " NOT VALID" } else { "" })
    }

    fn renamings(&mut self, if_exists: bool, names: &[(Name, Name)]) -> fmt::Result {
        self.text(if if_exists { " RENAME IF EXISTS " } else { " RENAME " })?;
        self.each(names, " AND ", |printer, (from, to)| {
            printer.name(from)?;
            printer.text(" TO ")?;
            printer.name(to)
        })
    }

    pub(super) fn alter_type(&mut self, alter: &AlterType) -> fmt::Result {
        self.text(if alter.if_exists { "ALTER TYPE IF EXISTS " } else { "ALTER TYPE " })?;
        self.table(&alter.name)?;
        match &alter.change {
            TypeAlteration::Add { if_not_exists, field: (name, ty) } => {
                self.text(if *if_not_exists { " ADD IF NOT EXISTS " } else { " ADD " })?;
                self.name(name)?;
                self.text(" ")?;
                self.type_name(ty)
            }
            TypeAlteration::Rename { if_exists, fields } => self.renamings(*if_exists, fields),
        }
    }

    pub(super) fn create_index(&mut self, create: &CreateIndex) -> fmt::Result {
        self.text(if create.if_not_exists { "CREATE INDEX IF NOT EXISTS " } else { "CREATE INDEX " })?;
        if let Some(name) = &create.name {
            self.name(name)?;
            self.text(" ")?;
        }
        self.text("ON ")?;
        self.table(&create.table)?;
        let column = super::quote_name(&create.column.text);
        match create.target {
            Some(target) => write!(self.f, " ({}({column}))", target.name())?,
            None => write!(self.f, " ({column})")?,
        }
        if let Some(class) = &create.class {
            self.text(" USING ")?;
            self.string(class)?;
        }
        if create.options.is_empty() {
            return Ok(());
        }
        write!(self.f, " WITH OPTIONS = {}", OptionValue::Map(create.options.clone()))
    }

    pub(super) fn create_table(&mut self, create: &CreateTable) -> fmt::Result {
        self.text(if create.if_not_exists { "CREATE TABLE IF NOT EXISTS " } else { "CREATE TABLE " })?;
        self.table(&create.table)?;
        self.text(" (")?;
        self.each(&create.columns, ", ", Self::column_definition)?;
        self.primary_key(",", create)?;
        self.text(")")?;
        self.table_options(create)
    }

    pub(super) fn primary_key(&mut self, before: &str, create: &CreateTable) -> fmt::Result {
        if let Some(key) = &create.primary_key {
            write!(self.f, "{before} PRIMARY KEY ((")?;
            self.each(&key.partition, ", ", Self::name)?;
            self.text(")")?;
            self.each(&key.clustering, "", |printer, column| {
                printer.text(", ")?;
                printer.name(column)
            })?;
            self.text(")")?;
        }
        Ok(())
    }

    pub(super) fn table_options(&mut self, create: &CreateTable) -> fmt::Result {
        if create.clustering_order.is_empty() {
            return self.options(" WITH ", &create.options);
        }
        self.text(" WITH CLUSTERING ORDER BY (")?;
        self.each(&create.clustering_order, ", ", Self::ordered)?;
        self.text(")")?;
        self.options(" AND ", &create.options)
    }

    pub(super) fn copy_table(&mut self, copy: &CopyTable) -> fmt::Result {
        self.text(if copy.if_not_exists { "CREATE TABLE IF NOT EXISTS " } else { "CREATE TABLE " })?;
        self.table(&copy.table)?;
        self.text(" LIKE ")?;
        self.table(&copy.source)?;
        let mut word = " WITH ";
        for (is_set, part) in [(copy.with_indexes, "INDEXES"), (copy.with_comments, "COMMENTS")] {
            if is_set {
                write!(self.f, "{word}{part}")?;
                word = " AND ";
            }
        }
        self.options(word, &copy.options)
    }

    pub(super) fn comment(&mut self, comment: &Comment) -> fmt::Result {
        let (kind, parent, name) = match &comment.subject {
            CommentSubject::Keyspace(name) => ("KEYSPACE", None, Some(name)),
            CommentSubject::Type(ty) => ("TYPE", Some(ty), None),
            CommentSubject::Field(ty, name) => ("FIELD", Some(ty), Some(name)),
            CommentSubject::Column(table, name) => ("COLUMN", Some(table), Some(name)),
        };
        write!(self.f, "COMMENT ON {kind} ")?;
        if let Some(parent) = parent {
            self.table(parent)?;
        }
        if let Some(name) = name {
            self.text(if parent.is_some() { "." } else { "" })?;
            self.name(name)?;
        }
        self.text(" IS ")?;
        match &comment.text {
            Some(text) => self.string(text),
            None => self.text("NULL"),
        }
    }

    pub(super) fn options(&mut self, first: &str, options: &[TableOption]) -> fmt::Result {
        let mut word = first;
        for option in options {
            self.text(word)?;
            self.name(&option.name)?;
            self.text(" = ")?;
            match &option.value {
                OptionValue::Scalar(text) => self.string(text)?,
                OptionValue::Map(entries) => {
                    self.f.write_char('{')?;
                    self.each(entries, ", ", |printer, (key, value)| {
                        printer.string(key)?;
                        printer.text(": ")?;
                        printer.string(value)
                    })?;
                    self.f.write_char('}')?;
                }
            }
            word = " AND ";
        }
        Ok(())
    }
}
