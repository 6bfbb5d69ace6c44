//! Turns values into text that `values` reads back exactly, and that cqlsh reads too.

use cql_value::{Type, quote_name, quote_text};
use jiff::fmt::strtime;
use jiff::tz::TimeZone;

use super::options::{MILLISECONDS, Options};
use crate::csv;
use crate::literal::{Shown, Spelling, text};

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

impl Spelling for Options {
    fn scalar(&self, ty: &Type, value: &[u8]) -> Result<String, String> {
        match ty {
            _ if value.is_empty() && ty.may_be_empty() => Ok(ZERO_BYTES.to_owned()),
            Type::Timestamp => timestamp(value, self),
            Type::Boolean => {
                let (yes, no) =
                    self.booleans.as_ref().map_or(("True", "False"), |(yes, no)| (yes.as_str(), no.as_str()));
                Ok(String::from(if value == [0] { no } else { yes }))
            }
            Type::Duration => Shown.scalar(ty, value),
            _ => Ok(ty.text_of(value)),
        }
    }

    /// cqlsh would read the word null as text, and takes a missing field for null. It removes only single quotes from a name.
    fn field(&self, name: &str, literal: Option<String>) -> Option<String> {
        let name = if quote_name(name) == name { name.to_owned() } else { quote_text(name) };
        Some(format!("{name}: {}", literal?))
    }
}

fn timestamp(value: &[u8], options: &Options) -> Result<String, String> {
    let milliseconds = cql_value::integer(value);
    match (options.datetime_format.as_deref(), jiff::Timestamp::from_millisecond(milliseconds)) {
        (Some(MILLISECONDS), _) => Ok(milliseconds.to_string()),
        (Some(format), Ok(instant)) => {
            strtime::format(format.replace("%f", "%3f"), &instant.to_zoned_datetime(TimeZone::UTC))
                .map_err(|error| format!("DATETIMEFORMAT: {error}"))
        }
        _ => Shown.scalar(&Type::Timestamp, value),
    }
}
