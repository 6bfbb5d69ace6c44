//! Checks the constraints of a column against its type, and gives a plan those of the tables that it writes.

use super::UsedTable;
use super::literal::constant;
use crate::check::{Check, Rule, compile};
use cql_schema::{Column, ColumnKind, Table};
use cql_syntax::ast::{Comparison, Constraint, ConstraintKind, Name, Term, TermKind};
use cql_syntax::print::Constraints;
use cql_value::error::Error;
use cql_value::overflow::check_literal;
use cql_value::{Type, from_text, is_number};
use protocol::ClusterVersion;

/// The longest text of a column's constraints. Every write to the table carries it.
const TEXT_MAX: usize = 4096;

/// The text that the schema stores for the constraints in a DDL statement.
pub(super) fn stored_text(column: &Column, all: &[Constraint]) -> Result<String, Error> {
    let mut rules = Vec::new();
    for constraint in all {
        if let ConstraintKind::Compare(name, ..) = &constraint.kind
            && name.text != column.name
        {
            let message = format!("a constraint of column {} cannot name column {}", column.name, name.text);
            return Err(Error::invalid(name.at, message));
        }
        // Only a new constraint is held to the range of a float. A stored one must go on binding.
        if let ConstraintKind::Compare(_, _, term) = &constraint.kind
            && let Some(bound) = constant(&term.kind)
        {
            check_literal(&column.ty, bound)
                .map_err(|why| Error::invalid(term.at, format!("a constraint of column {}: {why}", column.name)))?;
        }
        let own = rule(column, constraint)?;
        if rules.iter().any(|earlier| exclude_each_other(&column.ty, earlier, &own)) {
            let message = format!("no value satisfies all constraints of column {}", column.name);
            return Err(Error::invalid(constraint.at, message));
        }
        rules.push(own);
    }
    let text = Constraints { all, column: None }.to_string();
    if text.len() > TEXT_MAX {
        let message = format!("the constraints of column {} are longer than {TEXT_MAX} bytes", column.name);
        return Err(Error::invalid(all[0].at, message));
    }
    Ok(text)
}

/// Whether two comparisons of the same quantity cannot both hold, even if there are values between their bounds.
fn exclude_each_other(ty: &Type, one: &Rule, other: &Rule) -> bool {
    let (one, other, bounds) = match (one, other) {
        (Rule::Compare(one, left), Rule::Compare(other, right)) => (one, other, ty.compare(left, right)),
        (Rule::Characters(one, left), Rule::Characters(other, right))
        | (Rule::Bytes(one, left), Rule::Bytes(other, right)) => (one, other, left.cmp(right)),
        _ => return false,
    };
    // Only the order matters, so small numbers stand for the bounds, and for the values at and around them.
    let left = 2 * bounds as i32;
    !(-3..=3).any(|value: i32| one.holds(value.cmp(&left)) && other.holds(value.cmp(&0)))
}

/// The constraints of the tables that a statement writes.
pub(super) fn of_writes(tables: &[UsedTable<'_>], version: ClusterVersion) -> Result<Vec<Check>, Error> {
    let mut checks = Vec::new();
    for (index, used) in tables.iter().enumerate().filter(|(_, used)| used.is_written && used.table.has_checks()) {
        for column in &used.table.columns {
            checks.extend(of_column(index, used.table, column, version)?);
        }
    }
    Ok(checks)
}

/// The constraints of one column of `table`, which has this `index` in its plan.
pub(crate) fn of_column(
    index: usize,
    table: &Table,
    column: &Column,
    version: ClusterVersion,
) -> Result<Vec<Check>, Error> {
    let mut checks = Vec::new();
    for constraint in table.constraints(column)? {
        let check = Check {
            table: index,
            column: column.id,
            is_static: column.kind == ColumnKind::Static,
            name: column.name.clone(),
            rule: rule(column, &constraint)?,
            allows_null: version >= ClusterVersion::V7 && constraint.kind != ConstraintKind::NotNull,
            text: Constraints { all: &[constraint], column: Some(&column.name) }.to_string(),
        };
        for rule in excluding_nan(&column.ty, &check.rule) {
            checks.push(Check { rule, ..check.clone() });
        }
        checks.push(check);
    }
    Ok(checks)
}

/// The further rules that keep NaN from passing a bound, or `!= NaN` from passing a NaN with other bits.
///
/// A plan compares floats by their total order, in which a NaN lies beyond the infinity of its sign. Bounds at the
/// infinities therefore exclude it, and nodes of every release enforce those alike.
fn excluding_nan(ty: &Type, rule: &Rule) -> Vec<Rule> {
    let (least, greatest) = match ty {
        Type::Float => (f32::NEG_INFINITY.to_be_bytes().to_vec(), f32::INFINITY.to_be_bytes().to_vec()),
        Type::Double => (f64::NEG_INFINITY.to_be_bytes().to_vec(), f64::INFINITY.to_be_bytes().to_vec()),
        _ => return Vec::new(),
    };
    match rule {
        Rule::Compare(Comparison::Gt | Comparison::Ge, _) => vec![Rule::Compare(Comparison::Le, greatest)],
        Rule::Compare(Comparison::Lt | Comparison::Le, _) => vec![Rule::Compare(Comparison::Ge, least)],
        Rule::Compare(Comparison::Ne, bound) if ty.compare(bound, &greatest).is_gt() => {
            vec![Rule::Compare(Comparison::Ge, least), Rule::Compare(Comparison::Le, greatest)]
        }
        _ => Vec::new(),
    }
}

fn rule(column: &Column, constraint: &Constraint) -> Result<Rule, Error> {
    let ty = &column.ty;
    let invalid = |why: String| Error::invalid(constraint.at, format!("a constraint of column {}: {why}", column.name));
    let unfit = |what: &str| Err(invalid(format!("{what} is not possible for type {}", ty.cql_name())));
    match &constraint.kind {
        _ if ty.is_open() => unfit("without frozen<>, CHECK"),
        ConstraintKind::NotNull if matches!(column.kind, ColumnKind::PartitionKey | ColumnKind::Clustering) => {
            Err(invalid("a primary key column is never null; remove NOT NULL".to_owned()))
        }
        ConstraintKind::NotNull => Ok(Rule::NotNull),
        ConstraintKind::Json if is_text(ty) => Ok(Rule::Json),
        ConstraintKind::Json => unfit("JSON"),
        ConstraintKind::Compare(_, comparison, term) => {
            if !is_number(ty) && !matches!(ty, Type::Date | Type::Time | Type::Timestamp) {
                return unfit("a comparison");
            }
            let bound = constant(&term.kind).ok_or_else(|| invalid("compare it with a literal".to_owned()))?;
            Ok(Rule::Compare(*comparison, from_text(ty, bound).map_err(invalid)?))
        }
        ConstraintKind::Function(name, comparison, term) => function(ty, name, *comparison, term).map_err(invalid),
    }
}

fn function(ty: &Type, name: &Name, comparison: Comparison, term: &Term) -> Result<Rule, String> {
    let length = || {
        let TermKind::Integer(digits) = &term.kind else { return None };
        digits.parse::<i32>().ok()?.try_into().ok()
    };
    let length = || length().ok_or_else(|| "a length must be an int that is not negative".to_owned());
    let shown = name.text.to_ascii_uppercase();
    match (&*name.text, &term.kind) {
        ("length", _) if is_text(ty) => Ok(Rule::Characters(comparison, length()?)),
        ("length" | "octet_length", _) if is_text(ty) || *ty == Type::Blob => Ok(Rule::Bytes(comparison, length()?)),
        ("regexp", TermKind::Text(pattern)) if is_text(ty) && matches!(comparison, Comparison::Eq | Comparison::Ne) => {
            compile(pattern).map_err(|why| format!("the pattern is not supported: {why}"))?;
            Ok(Rule::Matches(pattern.clone(), comparison == Comparison::Eq))
        }
        ("regexp", _) if is_text(ty) => Err("REGEXP() takes '=' or '!=' and a pattern in quotes".to_owned()),
        ("length" | "octet_length" | "regexp", _) => {
            Err(format!("{shown}() is not possible for type {}", ty.cql_name()))
        }
        _ => Err(format!("unknown function {shown}(); use LENGTH(), OCTET_LENGTH() or REGEXP()")),
    }
}

fn is_text(ty: &Type) -> bool {
    matches!(ty, Type::Text | Type::Ascii)
}
