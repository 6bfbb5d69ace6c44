//! Turns values into text that `values` reads back exactly, and that cqlsh reads too.

use cql_value::{Type, quote_name, quote_text};
use jiff::fmt::strtime;
use jiff::tz::TimeZone;

use super::nested::is_nested;
use super::options::{MILLISECONDS, Options};
use crate::{calendar, csv};

/// Stands for a number, or a similar value, of zero bytes. CQL allows that, and it is not null.
pub(super) const ZERO_BYTES: &str = "0x";

/// Also holds for a formula after apostrophes, so that a load can always remove the first one.
pub(super) fn needs_apostrophe(text: &str) -> bool {
    csv::is_formula(text.trim_start_matches('\''))
}

/// The text of a whole field.
pub(super) fn field(ty: &Type, value: &[u8], options: &Options) -> Result<String, String> {
    let ty = ty.unfrozen();
    let text = text(ty, value, options)?;
    Ok(match ty {
        Type::Text | Type::Ascii if options.escapes_formulas && needs_apostrophe(&text) => format!("'{text}"),
        Type::Float | Type::Double | Type::Decimal if options.decimal_separator() != '.' => {
            text.replace('.', &options.decimal_separator().to_string())
        }
        _ => text,
    })
}

fn text(ty: &Type, value: &[u8], options: &Options) -> Result<String, String> {
    Ok(match ty {
        _ if value.is_empty() && ty.may_be_empty() => ZERO_BYTES.to_owned(),
        _ if is_nested(ty) => composite(ty, value, options)?,
        Type::Timestamp => timestamp(cql_value::integer(value), options)?,
        Type::Boolean => {
            let (yes, no) =
                options.booleans.as_ref().map_or(("True", "False"), |(yes, no)| (yes.as_str(), no.as_str()));
            String::from(if value == [0] { no } else { yes })
        }
        Type::Duration if value == [0; 3] => "0s".to_owned(),
        _ => ty.text_of(value),
    })
}

fn timestamp(milliseconds: i64, options: &Options) -> Result<String, String> {
    match (options.datetime_format.as_deref(), jiff::Timestamp::from_millisecond(milliseconds)) {
        (Some(MILLISECONDS), _) => Ok(milliseconds.to_string()),
        (Some(format), Ok(instant)) => strtime::format(format.replace("%f", "%3f"), &instant.to_zoned(TimeZone::UTC))
            .map_err(|error| format!("DATETIMEFORMAT: {error}")),
        _ => Ok(calendar::timestamp(milliseconds)),
    }
}

fn composite(ty: &Type, value: &[u8], options: &Options) -> Result<String, String> {
    let types = ty.components();
    let parts = match ty {
        Type::Tuple(_) | Type::User(_) => cql_value::components(value, types.len()),
        Type::Vector(of, dimension) => cql_value::vector_items(of, *dimension, value).map(all_present),
        _ => cql_value::entries(value, types.len()).map(all_present),
    };
    let parts = parts.ok_or_else(|| format!("the node sent no valid {}; was the type altered?", ty.cql_name()))?;
    let literals = types.iter().cycle().zip(&parts).map(|(ty, part)| literal(ty.unfrozen(), *part, options));
    let literals = literals.collect::<Result<Vec<_>, _>>()?;
    let in_braces = |items: Vec<String>| format!("{{{}}}", items.join(", "));
    Ok(match ty {
        Type::Tuple(_) => format!("({})", literals.join(", ")),
        Type::Set(_) => in_braces(literals),
        Type::Map(_) => in_braces(literals.chunks(2).map(|entry| entry.join(": ")).collect()),
        Type::User(user) => {
            // cqlsh would read the word null as text, and takes a missing field for null.
            let fields = user.fields.iter().zip(literals).zip(parts).filter(|(_, part)| part.is_some());
            in_braces(fields.map(|(((name, _), literal), _)| format!("{}: {literal}", field_name(name))).collect())
        }
        _ => format!("[{}]", literals.join(", ")),
    })
}

fn all_present(items: Vec<&[u8]>) -> Vec<Option<&[u8]>> {
    items.into_iter().map(Some).collect()
}

/// cqlsh removes only single quotes from a field's name.
fn field_name(name: &str) -> String {
    if quote_name(name) == name { name.to_owned() } else { quote_text(name) }
}

pub(super) fn literal(ty: &Type, value: Option<&[u8]>, options: &Options) -> Result<String, String> {
    let Some(value) = value else { return Ok("null".to_owned()) };
    let text = text(ty, value, options)?;
    let is_string = matches!(ty, Type::Text | Type::Ascii | Type::Inet | Type::Date | Type::Time | Type::Timestamp);
    Ok(if is_string { quote_text(&text) } else { text })
}
