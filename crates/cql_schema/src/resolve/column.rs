//! Resolves the changes of one column that have the syntax of PostgreSQL.

use super::types::Resolver;
use super::{ConstraintText, bounded};
use crate::ddl::{ColumnChange, TableChange};
use crate::{Column, ColumnKind, Schema, Table};
use cql_syntax::ast::{ColumnAlteration, Constraint, ConstraintKind, Name, Term, TermKind};
use cql_syntax::print::Value;
use cql_value::Type;
use cql_value::error::Error;

/// The longest text of a default. Every write that may create a row carries its value.
const DEFAULT_TEXT_MAX: usize = 4096;

/// The text that the schema stores for the default of `column`. It is empty for none.
pub(super) fn default_text(column: &Column, default: Option<&Term>) -> Result<String, Error> {
    let Some(term) = default.filter(|term| term.kind != TermKind::Null) else { return Ok(String::new()) };
    let refuse =
        |why: &str| Err(Error::invalid(term.at, format!("column {} cannot have a DEFAULT, {why}", column.name)));
    let text = Value(term).to_string();
    match column.kind {
        ColumnKind::PartitionKey | ColumnKind::Clustering => refuse("because it is part of the primary key"),
        ColumnKind::Static => refuse("because it is static"),
        _ if column.ty == Type::Counter => refuse("because it is a counter"),
        _ if column.ty.is_open() => refuse("because its type is not frozen"),
        _ if text.len() > DEFAULT_TEXT_MAX => refuse(&format!("whose text is longer than {DEFAULT_TEXT_MAX} bytes")),
        ColumnKind::Regular => Ok(text),
    }
}

pub(super) fn change(
    (schema, keyspace, table): (&Schema, &str, &Table),
    name: &Name,
    alteration: &ColumnAlteration,
    stored_text: ConstraintText,
) -> Result<TableChange, Error> {
    let missing =
        || Error::missing(name.at, format!("unknown column {} in table {keyspace}.{}", name.text, table.name));
    let column = table.column(&name.text).ok_or_else(missing)?;
    let change = match alteration {
        ColumnAlteration::Rename(to) => {
            let renamed = Column { name: bounded(to)?, ..column.clone() };
            table.check_added_again(&renamed).map_err(|why| Error::invalid(to.at, why))?;
            ColumnChange::Rename(renamed.name)
        }
        ColumnAlteration::Type(ty) => {
            let ty = Resolver::new(schema, keyspace).resolve(ty)?;
            check_widening(column, &ty).map_err(|why| Error::invalid(name.at, why))?;
            ColumnChange::Widen(ty)
        }
        ColumnAlteration::Default(default) => ColumnChange::Default(default_text(column, default.as_ref())?),
        ColumnAlteration::SetNotNull { .. } | ColumnAlteration::DropNotNull => {
            let mut all = table.constraints(column)?;
            let is_wanted = *alteration != ColumnAlteration::DropNotNull;
            if !is_wanted {
                all.retain(|constraint| constraint.kind != ConstraintKind::NotNull);
            } else if !table.requires(column) {
                all.insert(0, Constraint { kind: ConstraintKind::NotNull, at: name.at });
            }
            for constraint in &mut all {
                // The stored text may have an earlier name of the column.
                if let ConstraintKind::Compare(named, ..) = &mut constraint.kind {
                    named.text.clone_from(&column.name);
                }
            }
            let text = stored_text(column, &all)?;
            let ty = Some(column.ty.clone());
            return Ok(TableChange::Check {
                if_exists: false,
                column: name.text.clone(),
                ty,
                text,
                checks_rows: false,
            });
        }
    };
    Ok(TableChange::Column { column: column.clone(), change })
}

fn check_widening(column: &Column, ty: &Type) -> Result<(), String> {
    let Column { name, ty: own, .. } = column;
    if column.kind < ColumnKind::Static {
        return Err(format!("the type of column {name} cannot be changed, because it is part of the primary key"));
    }
    if own == ty || own.widens_to(ty) {
        return Ok(());
    }
    Err(format!(
        "the type of column {name} cannot be changed from {} to {}; only an integer can become a larger one up to bigint, \
         float double, ascii text, and timeuuid uuid; add a new column, and fill it with a job",
        own.cql_name(),
        ty.cql_name()
    ))
}
