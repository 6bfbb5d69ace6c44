//! Tries the readings of a file on all of its rows, and accepts one only if no other that fits gives other rows.
//!
//! A reading fits unless another one refuses less of the file. Rows are compared by a digest, so memory does not grow
//! with the file. There are two exceptions to the rule: a file that COPY TO could have written is read as an export, and
//! one with PostgreSQL's marker for null as PostgreSQL's.

use std::hash::{DefaultHasher, Hash, Hasher};

use super::dialect::{Dialect, Escaping};
use super::options::Options;
use super::reading::{COLUMNS, Reading, Role, Rows};
use super::records::Record;
use super::rows;
use super::survey::{SAMPLE_RECORDS, Survey};

/// What a reading makes of a file.
#[derive(Default)]
struct Trial {
    /// The refused lines. Those with broken quotes or escapes, or the wrong number of fields, count twice.
    misfit: u64,
    has_rows: bool,
    /// The digests of the accepted rows, and of their columns and line numbers alone.
    values: DefaultHasher,
    places: DefaultHasher,
    /// Whether COPY TO would write the rows in another way: by default, and with the statement's ESCAPE or a backslash.
    is_unlike_default_export: bool,
    is_unlike_escaped_export: bool,
    has_needless_quotes: bool,
}

impl Survey<'_> {
    pub(super) fn choose(&self) -> Result<Reading, String> {
        let contents = self.input.contents(self.options)?;
        let mut readings = self.plausible(self.readings(&contents)?);
        let may_differ_in_null = contents.has_quoted_null && self.options.is_quoted_null.is_none();
        if readings.len() == 1 && !may_differ_in_null {
            return Ok(readings.remove(0));
        }
        let mut least = u64::MAX;
        let mut fitting = Vec::new();
        for reading in readings {
            let limit = if reading.role == Role::Cqlsh { 0 } else { least };
            let trial = self.try_reading(&reading, usize::MAX, limit);
            if reading.role == Role::Loadable && trial.misfit < least {
                least = trial.misfit;
                fitting.clear();
            }
            if trial.misfit <= limit {
                fitting.push((reading, trial));
            }
        }
        let is_export =
            |(reading, trial): &(Reading, Trial)| reading.has_quoted_header && !trial.is_unlike_default_export;
        let is_postgres = |reading: &Reading| reading.role == Role::Loadable && escaping(reading) == Escaping::Postgres;
        if let Some(at) = fitting.iter().position(is_export) {
            fitting[..=at].rotate_right(1);
        } else if fitting.iter().any(|(reading, _)| is_postgres(reading)) {
            fitting.retain(|(reading, _)| escaping(reading) == Escaping::Postgres || reading.role == Role::Cqlsh);
        }
        let (mut chosen, trial) = fitting.remove(0);
        // A program that quotes more than it must may also quote null.
        if may_differ_in_null && trial.has_needless_quotes {
            let options = Options { is_quoted_null: Some(true), ..chosen.options.clone() };
            let rival = Reading { options, role: Role::Rival, ..chosen.clone() };
            let rival_trial = self.try_reading(&rival, usize::MAX, least);
            fitting.extend((rival_trial.misfit <= least).then_some((rival, rival_trial)));
        }
        let mut digests = vec![trial.values.finish()];
        let mut conflict = Difference::default();
        let mut overruled = Difference::default();
        for (rival, rival_trial) in &fitting {
            if digests.contains(&rival_trial.values.finish()) {
                continue;
            }
            digests.push(rival_trial.values.finish());
            let has_same_escapes = escaping(&chosen) == escaping(rival);
            // Without its header, a default export can look like one with backslashes.
            let is_default_export = !trial.is_unlike_default_export && (chosen.has_quoted_header || has_same_escapes);
            let is_escaped_export =
                !trial.is_unlike_escaped_export && (rival_trial.is_unlike_default_export || has_same_escapes);
            let is_export = (is_default_export || is_escaped_export)
                && trial.places.finish() == rival_trial.places.finish()
                && chosen.options.dialect().delimiter == rival.options.dialect().delimiter
                && (self.options.delimiter.is_some()
                    || rival.options.decimal_separator == self.options.decimal_separator);
            // If no option tells the two apart, the statement has already settled the reading.
            let is_settled = is_export || chosen.settings() == rival.settings();
            self.compare(&chosen, rival, if is_settled { &mut overruled } else { &mut conflict })?;
        }
        if !conflict.lines.is_empty() {
            let (options, lines) = (conflict.options.join(" and "), conflict.lines.join("\n"));
            return Err(format!("the file has several readings; set {options} to choose one\n{lines}"));
        }
        // Only a file without the header of an export leaves a doubt.
        if !overruled.lines.is_empty() && !chosen.has_quoted_header {
            chosen.notes.push(format!("the first of these readings is used\n{}", overruled.lines.join("\n")));
        }
        Ok(chosen)
    }

    /// Drops the readings that the first rows rule out, so that an ordinary file needs no trial. The loadable ones that
    /// fit those rows best come first.
    fn plausible(&self, readings: Vec<Reading>) -> Vec<Reading> {
        let mut tried: Vec<_> = readings
            .into_iter()
            .map(|reading| (self.try_reading(&reading, SAMPLE_RECORDS, u64::MAX), reading))
            .collect();
        let has_rows = tried.iter().any(|(trial, reading)| trial.has_rows && reading.role == Role::Loadable);
        tried.retain(|(trial, reading)| match reading.role {
            Role::Cqlsh => trial.misfit == 0,
            Role::Loadable | Role::Rival => trial.has_rows || !has_rows,
        });
        tried.sort_by_key(|(trial, reading)| (reading.role, trial.misfit));
        tried.into_iter().map(|(_, reading)| reading).collect()
    }

    /// Stops after `records_max` records, or when the misfit exceeds `limit`.
    fn try_reading(&self, reading: &Reading, records_max: usize, limit: u64) -> Trial {
        let unreadable = Trial { misfit: u64::MAX, ..Trial::default() };
        let Ok(mut rows) = reading.rows(self.input, self.rows_before) else { return unreadable };
        let dialect = reading.options.dialect();
        let escaped = Dialect { delimiter: dialect.delimiter, ..self.options.dialect() };
        let standard = Dialect { escaping: Escaping::Doubled, ..escaped };
        let mut trial = Trial {
            is_unlike_default_export: dialect.escaping != Escaping::Doubled,
            is_unlike_escaped_export: reading.has_quoted_header || dialect.escaping == Escaping::Postgres,
            ..Trial::default()
        };
        reading.settings()[0].hash(&mut trial.values);
        reading.settings()[0].hash(&mut trial.places);
        let mut exported = String::new();
        for _ in 0..records_max {
            let record = match next_row(&mut rows, reading) {
                Ok(Some(record)) if trial.misfit <= limit => record,
                Ok(_) => break,
                Err(_) => return unreadable,
            };
            match rows::convert(&record, reading) {
                Ok(values) => {
                    trial.has_rows = true;
                    values.hash(&mut trial.values);
                    record.line.hash(&mut trial.places);
                }
                Err(_) => {
                    let is_well_formed = record.fields().all(|raw| dialect.read(raw).is_ok());
                    let weight = if is_well_formed && record.fields().len() == reading.slots.len() { 1 } else { 2 };
                    trial.misfit += weight * record.height();
                }
            }
            trial.is_unlike_default_export |= record.ends_with_cr;
            trial.is_unlike_escaped_export |= record.ends_with_cr;
            for raw in record.fields().filter(|raw| *raw != reading.options.null()) {
                let text = dialect.read(raw).unwrap_or_default();
                let forms =
                    [(standard, &mut trial.is_unlike_default_export), (escaped, &mut trial.is_unlike_escaped_export)];
                for (form, is_unlike) in forms {
                    exported.clear();
                    form.write(&mut exported, &text, reading.options.null());
                    *is_unlike |= exported != raw;
                }
                trial.has_needless_quotes |= dialect.is_quoted(raw) && !dialect.is_quoted(&exported);
            }
        }
        trial
    }

    /// Adds the first row in which two readings differ.
    fn compare(&self, chosen: &Reading, rival: &Reading, difference: &mut Difference) -> Result<(), String> {
        let mut ours = chosen.rows(self.input, self.rows_before)?;
        let mut theirs = rival.rows(self.input, self.rows_before)?;
        let (line, outcomes) = loop {
            let records = [(next_row(&mut ours, chosen)?, chosen), (next_row(&mut theirs, rival)?, rival)];
            let Some(line) = records.iter().filter_map(|(record, _)| Some(record.as_ref()?.line)).min() else {
                return Ok(());
            };
            let outcomes = records.map(|(record, reading)| match record.filter(|record| record.line == line) {
                Some(record) => {
                    rows::convert(&record, reading).map(|values| rows::describe(reading.columns(), &values))
                }
                None => Err("no row starts there".to_owned()),
            });
            if outcomes[0].as_ref().ok() != outcomes[1].as_ref().ok() {
                break (line, outcomes);
            }
        };
        let pairs = chosen.settings().into_iter().zip(rival.settings());
        let settings: (Vec<_>, Vec<_>) = pairs.filter(|(ours, theirs)| ours != theirs).unzip();
        // Without a header, neither order of the columns is the likelier one.
        let is_order_open = chosen.header_line == 0 && rival.role == Role::Loadable;
        for (name, value) in &settings.0 {
            push_new(
                &mut difference.options,
                if *name == COLUMNS && !is_order_open { format!("{name} {value}") } else { (*name).to_owned() },
            );
        }
        for ((role, settings), outcome) in
            [(chosen.role, settings.0), (rival.role, settings.1)].into_iter().zip(outcomes)
        {
            let label = match role {
                Role::Cqlsh => "in cqlsh".to_owned(),
                _ if settings.is_empty() => "here".to_owned(),
                _ => format!("with {}", clauses(&settings)),
            };
            let outcome = outcome.unwrap_or_else(|reason| format!("not loaded: {reason}"));
            push_new(&mut difference.lines, format!("  line {line} {label}: {outcome:.400}"));
        }
        Ok(())
    }
}

/// The options that tell readings apart, and a row as each of them reads it.
#[derive(Default)]
struct Difference {
    options: Vec<String>,
    lines: Vec<String>,
}

fn escaping(reading: &Reading) -> Escaping {
    reading.options.dialect().escaping
}

fn push_new(list: &mut Vec<String>, item: String) {
    if !list.contains(&item) {
        list.push(item);
    }
}

/// cqlsh does not skip blank rows.
fn next_row(rows: &mut Rows<'_>, reading: &Reading) -> Result<Option<Record>, String> {
    loop {
        match rows.read()? {
            Some(record) if record.is_blank() && reading.role != Role::Cqlsh => {}
            record => return Ok(record),
        }
    }
}

/// Writes settings as in a statement.
pub(super) fn clauses(settings: &[(&str, String)]) -> String {
    let clause = |(name, value): &(&str, String)| match *name {
        COLUMNS => format!("columns {value}"),
        _ => format!("{name} = {value}"),
    };
    settings.iter().map(clause).collect::<Vec<_>>().join(", ")
}
