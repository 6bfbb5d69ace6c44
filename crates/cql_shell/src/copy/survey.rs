//! Lists the readings that a file may have. `choice` then tries them.

use cql_value::Type;

use super::dialect::{DELIMITERS, Escaping};
use super::header::Expected;
use super::input::{Contents, Input};
use super::nested::holds;
use super::options::{ISO_DATE, Options};
use super::reading::{Reading, Role};
use super::records::Record;

/// The header and the padding are looked for in this many records, or bytes.
pub(super) const SAMPLE_RECORDS: usize = 50;
const SAMPLE_BYTES: usize = 1 << 20;

pub(super) struct Survey<'a> {
    pub(super) input: &'a Input,
    pub(super) options: &'a Options,
    pub(super) expected: &'a Expected,
    /// The rows of the statement's earlier files, if SKIPROWS or MAXROWS needs their number.
    pub(super) rows_before: u64,
}

impl Survey<'_> {
    pub(super) fn readings(&self, contents: &Contents) -> Result<Vec<Reading>, String> {
        let given = self.options;
        let default = given.dialect().delimiter;
        let announced = self.sample(given).first().and_then(announced_delimiter);
        let mut delimiters = vec![given.delimiter.or(announced).unwrap_or(default)];
        if given.delimiter.or(announced).is_none() {
            delimiters.extend(DELIMITERS.iter().filter(|other| **other != default && contents.has(**other)));
        }
        // A header that names columns shows the delimiter.
        let named = |delimiter: u8| {
            let options = Options { delimiter: Some(delimiter), trim: Some(delimiter != b' '), ..given.clone() };
            self.sample(&options).iter().filter_map(|record| self.named_columns(record, options.dialect())).max()
        };
        let most = delimiters.iter().filter_map(|delimiter| named(*delimiter)).max();
        delimiters.retain(|delimiter| named(*delimiter) == most);
        if self.expected.slots.len() == 1 {
            delimiters.truncate(1);
        }
        let mut readings = Vec::new();
        let mut failure = None;
        for delimiter in delimiters {
            let mut found = Vec::new();
            for (options, role) in self.variants(delimiter, most.is_some(), contents) {
                let mut sample = self.sample(&options);
                let header_line = if announced.is_some() && !sample.is_empty() { sample.remove(0).line } else { 0 };
                let slots = self.expected.slots.clone();
                match self.find_header(Reading::new(options, header_line, slots, role), &sample) {
                    Ok(reading) => found.push(reading),
                    Err(reason) if role == Role::Loadable && (most.is_some() || given.header.is_none()) => {
                        return Err(reason);
                    }
                    Err(reason) => failure = failure.or(Some(reason)),
                }
            }
            let mut reordered = Vec::from_iter(found.iter().filter_map(|reading| self.in_declared_order(reading)));
            for group in [&mut found, &mut reordered] {
                self.find_spellings(group);
                readings.append(group);
            }
        }
        if let Some(reason) = failure.filter(|_| readings.iter().all(|reading| reading.role != Role::Loadable)) {
            return Err(reason);
        }
        readings.extend(self.reading_of_cqlsh(&readings, contents));
        Ok(readings)
    }

    /// Other databases export the columns in the order of CREATE TABLE, and cqlsh in that of their names.
    fn in_declared_order(&self, reading: &Reading) -> Option<Reading> {
        let slots = self.expected.declared.as_ref().filter(|_| !reading.has_header)?;
        Some(Reading { slots: slots.clone(), ..reading.clone() })
    }

    /// Every combination of the options that the statement leaves open, and that can matter for these contents.
    fn variants(&self, delimiter: u8, has_header: bool, contents: &Contents) -> Vec<(Options, Role)> {
        let given = self.options;
        let escaping = given.escaping.unwrap_or(Escaping::Doubled);
        let plain = Options { delimiter: Some(delimiter), escaping: Some(escaping), ..given.clone() };
        let is_padded = given.trim.is_none() && delimiter != b' ' && self.is_padded(&plain);
        let mut all = vec![(plain, Role::Loadable)];
        if given.escaping.is_none() && contents.has(b'\\') {
            let mut escapings = vec![
                (Escaping::Everywhere(b'\\'), Role::Loadable),
                (Escaping::Doubled, Role::Loadable),
                (Escaping::InQuotes, Role::Loadable),
                (Escaping::Twice, Role::Rival),
            ];
            if delimiter == b'\t' {
                let is_postgres = contents.has_postgres_null && given.null.is_none();
                escapings.insert(3, (Escaping::Postgres, if is_postgres { Role::Loadable } else { Role::Rival }));
            }
            all = vary(&all, &escapings, |options, escaping| options.escaping = Some(escaping));
        } else if given.escaping.is_none()
            && given.delimiter.is_none()
            && delimiter == b'\t'
            && !has_header
            && contents.has(given.quote)
        {
            // In the files of PostgreSQL, quotes are text.
            let escapings = [(Escaping::Doubled, Role::Loadable), (Escaping::Postgres, Role::Rival)];
            all = vary(&all, &escapings, |options, escaping| options.escaping = Some(escaping));
        }
        if is_padded {
            // Spaces before the names of a header can only be padding.
            let trims = [(false, Role::Loadable), (true, Role::Loadable)];
            all = vary(&all, &trims[usize::from(has_header)..], |options, trims| options.trim = Some(trims));
        }
        let has = |wanted: fn(&Type) -> bool| self.expected.columns().any(|column| wanted(&column.ty));
        if given.date_format.is_none() && given.datetime_format.is_some() && has(|ty| holds(ty, &Type::Date)) {
            // COPY TO and cqlsh apply DATETIMEFORMAT only to timestamps.
            let formats = [(Some(ISO_DATE), Role::Loadable), (None, Role::Loadable)];
            all = vary(&all, &formats, |options, format| options.date_format = format.map(str::to_owned));
        }
        let may_have_decimal_comma = delimiter != b',' && given.decimal_separator.is_none_or(|given| given == ',');
        if may_have_decimal_comma && given.thousands_separator.is_none() && has(cql_value::is_number) {
            // Semicolons are usual where the point separates thousands.
            let mut separators = vec![
                ((given.decimal_separator, None), Role::Loadable),
                ((Some(','), (delimiter == b';').then_some('.')), Role::Rival),
            ];
            // Without this rival, the comma would be the only delimiter that fits `desk;1 199,00`.
            if given.delimiter.is_none() && !has_header && contents.has(b',') {
                separators.push(((Some(','), Some(' ')), Role::Rival));
            }
            all = vary(&all, &separators, |options, pair| {
                (options.decimal_separator, options.thousands_separator) = pair
            });
        }
        all
    }

    /// The first records that are not blank. An error only ends them, because the load reports it.
    fn sample(&self, options: &Options) -> Vec<Record> {
        let mut sample = Vec::new();
        let Ok(mut records) = self.input.records(options) else { return sample };
        let mut bytes = 0;
        while sample.len() < SAMPLE_RECORDS
            && bytes < SAMPLE_BYTES
            && let Ok(Some(record)) = records.read()
        {
            if !record.is_blank() {
                bytes += record.text.len();
                sample.push(record);
            }
        }
        sample
    }

    /// Whether a space follows every delimiter, except perhaps before a quote.
    fn is_padded(&self, options: &Options) -> bool {
        let sample = self.sample(&Options { trim: Some(true), ..options.clone() });
        let fields = sample.iter().flat_map(|record| record.fields().zip(record.padding()).skip(1));
        let mut fields = fields.filter(|(raw, is_padded)| {
            *is_padded || !raw.is_empty() && !raw.contains('\\') && !options.dialect().is_quoted(raw)
        });
        fields.next().is_some_and(|(_, is_padded)| is_padded) && fields.all(|(_, is_padded)| is_padded)
    }
}

/// Combines each of `bases` with each value of one option.
fn vary<T: Copy>(bases: &[(Options, Role)], values: &[(T, Role)], set: fn(&mut Options, T)) -> Vec<(Options, Role)> {
    let mut all = Vec::new();
    for (base, base_role) in bases {
        for (value, role) in values {
            let mut options = base.clone();
            set(&mut options, *value);
            all.push((options, Role::max(*base_role, *role)));
        }
    }
    all
}

/// Excel takes the delimiter from a first line such as `sep=;`.
fn announced_delimiter(record: &Record) -> Option<u8> {
    match record.text.strip_prefix("sep=")?.as_bytes() {
        [delimiter] if DELIMITERS.contains(delimiter) => Some(*delimiter),
        _ => None,
    }
}
