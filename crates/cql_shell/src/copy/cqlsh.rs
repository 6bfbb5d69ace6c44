//! What cqlsh would do with a statement and its file.
//!
//! Its reading of delimiters, headers and escapes is one that the file's writer may have meant, so a difference is a
//! reason to refuse the file. It also damages some values that have only one meaning: it keeps doubled quotes, drops
//! the time after a `T`, and takes `yes` for false. The loader stores those as they are meant, and warns.

use cql_value::Type;

use super::dialect::Escaping;
use super::format;
use super::input::{Contents, Input};
use super::options::{ISO_DATE, Options};
use super::progress::note;
use super::reading::{Reading, Role};
use super::records::Record;
use super::survey::Survey;
use super::values;
use crate::literal::is_nested;

impl Survey<'_> {
    /// `None` if cqlsh rejects the statement, or if one of `others` is certain to give the same rows.
    pub(super) fn reading_of_cqlsh(&self, others: &[Reading], contents: &Contents) -> Option<Reading> {
        let given = self.options;
        let escape = given.dialect().escape().filter(|escape| contents.has(*escape));
        let unescaped = given.escaping.unwrap_or(Escaping::Doubled);
        let options = Options {
            escaping: Some(escape.map_or(unescaped, Escaping::Lenient)),
            is_quoted_null: Some(contents.has_quoted_null),
            date_format: Some(ISO_DATE.to_owned()),
            ..given.clone()
        };
        let has_header = given.header == Some(true);
        let slots = self.expected.slots.clone();
        let header_line = u64::from(has_header);
        let reading = Reading { has_header, ..Reading::new(options, header_line, slots, Role::Cqlsh) };
        let is_known = escape.is_none()
            && given.skipped_rows == 0
            && others.iter().any(|other| other.header_line == header_line && other.settings() == reading.settings());
        // No writer means the names of all columns as a row.
        let loads_header = !has_header && given.skipped_rows == 0 && others.iter().any(|other| other.has_header);
        (!given.is_unknown_to_cqlsh && !is_known && !loads_header).then_some(reading)
    }
}

/// Warns of the first row of a file that cqlsh may damage.
pub(super) struct Watch<'a> {
    input: &'a Input,
    reading: &'a Reading,
    given: &'a Options,
    /// False if cqlsh cannot load the file, and after the warning.
    is_active: bool,
}

impl<'a> Watch<'a> {
    pub(super) fn new(input: &'a Input, reading: &'a Reading, given: &'a Options) -> Self {
        let has_same_delimiter = reading.options.dialect().delimiter == given.dialect().delimiter;
        let has_same_format = reading.options.datetime_format == given.datetime_format;
        let is_active = has_same_delimiter && has_same_format && !given.is_unknown_to_cqlsh;
        let mut watch = Self { input, reading, given, is_active };
        if reading.header_line > given.skipped_rows && given.header != Some(true) {
            // cqlsh finds a value of these types in a column's name. Any other type makes it fail.
            if reading
                .columns()
                .all(|column| matches!(column.ty, Type::Text | Type::Ascii | Type::Boolean | Type::Blob))
            {
                watch.warn(reading.header_line, "this header as a row");
            }
            watch.is_active = false;
        } else if given.header != Some(true) && given.skipped_rows == 0 && input.has_utf8_mark() {
            watch.warn(1, "the byte-order mark as text");
        }
        watch
    }

    /// `record` has valid values.
    pub(super) fn check(&mut self, record: &Record) {
        if self.is_active && record.is_blank() {
            self.warn(record.line, "this blank line as a row");
        } else if self.is_active
            && let Some(raw) = damaged_field(record, self.reading, self.given)
        {
            self.warn(record.line, &format!("another value for {raw:.60}"));
        }
    }

    fn warn(&mut self, line: u64, what: &str) {
        if std::mem::take(&mut self.is_active) {
            note(&format!("{}: line {line}: unlike this shell, cqlsh may store {what}", self.input.path.display()));
        }
    }
}

fn damaged_field<'a>(record: &'a Record, reading: &Reading, given: &Options) -> Option<&'a str> {
    let options = &reading.options;
    let dialect = options.dialect();
    let is_damaged = |raw: &str, ty: &Type| {
        let text = || dialect.read(raw).unwrap_or_default();
        let has_escapes = raw.contains('\\') || raw.matches(char::from(dialect.quote)).count() > 2;
        if has_escapes && dialect.escaping != given.dialect().escaping && given.dialect().read(raw) != Ok(text()) {
            return true;
        }
        if !matches!(ty, Type::Boolean | Type::Blob | Type::Timestamp | Type::Counter) && !is_nested(ty) {
            return false;
        }
        let text = text();
        let Ok(Some(value)) = values::field(ty, &text, dialect.is_quoted(raw), options) else {
            return text != options.null() && matches!(ty, Type::Boolean | Type::Blob);
        };
        // cqlsh reads what COPY TO writes, with the exceptions below.
        let exported = format::field(ty, &value, options).unwrap_or_default();
        match (ty, options.datetime_format.as_deref()) {
            (Type::Counter, _) => true,
            (Type::Boolean, _) => value == [1] && (dialect.trims || !text.eq_ignore_ascii_case(&exported)),
            (Type::Timestamp, None) => !exported.starts_with(text.trim_end_matches("+0000")),
            (_, Some(format)) if format.contains("%f") || format.contains("%s") => true,
            _ if is_nested(ty) => {
                let has_null = text.contains("null") || text.contains(&format!("'{}'", options.null()));
                has_null
                    || options.thousands_separator.is_some()
                    || text.replace(", ", ",") != exported.replace(", ", ",")
            }
            _ => !text.eq_ignore_ascii_case(&exported),
        }
    };
    let mut fields = record.fields().zip(&reading.slots);
    let found = fields.find(|(raw, slot)| slot.column().is_some_and(|column| is_damaged(raw, column.ty.unfrozen())));
    found.map(|(raw, _)| raw)
}
