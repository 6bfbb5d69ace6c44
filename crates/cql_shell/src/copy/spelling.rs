//! Finds how a file writes its numbers and dates, if that is not as CQL does.
//!
//! A form is used only if it fits every value that any form fits, and all such forms give the same values. Otherwise the
//! values are refused one by one, with the option that decides.

use std::hash::{DefaultHasher, Hash, Hasher};

use client::Value;
use cql_value::Type;

use super::options::{ISO_DATE, Options};
use super::reading::Reading;
use super::survey::{SAMPLE_RECORDS, Survey};
use super::values;

/// The separators of decimals and of thousands.
const SEPARATORS: [(char, char); 5] = [('.', ','), (',', '.'), (',', ' '), ('.', ' '), ('.', '\'')];
const DAYS: [&str; 12] = [
    "%Y/%m/%d",
    "%Y.%m.%d",
    "%d.%m.%Y",
    "%d/%m/%Y",
    "%m/%d/%Y",
    "%d-%m-%Y",
    "%m-%d-%Y",
    "%d %b %Y",
    "%d %B %Y",
    "%d-%b-%Y",
    "%b %d, %Y",
    "%B %d, %Y",
];
const TIMES_OF_DAY: [&str; 4] = ["%H:%M:%S%.f", "%H:%M", "%I:%M:%S %p", "%I:%M %p"];

/// The values whose form one option describes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Number,
    Date,
    Timestamp,
}

impl Kind {
    fn of(ty: &Type) -> Option<Self> {
        match ty {
            Type::Date => Some(Self::Date),
            Type::Timestamp => Some(Self::Timestamp),
            _ => cql_value::is_number(ty).then_some(Self::Number),
        }
    }

    /// The options that the statement leaves open for this kind, with each of their usual values.
    fn forms(self, given: &Options) -> Vec<Options> {
        let mut forms = Vec::new();
        match self {
            Self::Number if given.decimal_separator.is_none() && given.thousands_separator.is_none() => {
                for (decimal, thousands) in SEPARATORS {
                    let (decimal_separator, thousands_separator) = (Some(decimal), Some(thousands));
                    forms.push(Options { decimal_separator, thousands_separator, ..given.clone() });
                }
            }
            Self::Date if given.date_format().is_none() => {
                forms.extend(DAYS.map(|day| Options { date_format: Some(day.to_owned()), ..given.clone() }));
            }
            Self::Timestamp if given.datetime_format.is_none() => {
                for day in DAYS {
                    let form = |time| Options { datetime_format: Some(format!("{day} {time}")), ..given.clone() };
                    forms.extend(TIMES_OF_DAY.map(form));
                }
            }
            _ => {}
        }
        forms
    }

    /// Copies the options of this kind from `form`.
    fn adopt(self, form: &Options, options: &mut Options) {
        match self {
            Self::Number => {
                options.decimal_separator = form.decimal_separator;
                options.thousands_separator = form.thousands_separator;
            }
            Self::Date => options.date_format.clone_from(&form.date_format),
            Self::Timestamp => {
                options.datetime_format.clone_from(&form.datetime_format);
                options.date_format.get_or_insert_with(|| ISO_DATE.to_owned());
            }
        }
    }
}

impl Survey<'_> {
    /// Gives all `readings` the forms that the first of them finds. They must agree on the delimiter and the columns.
    pub(super) fn find_spellings(&self, readings: &mut [Reading]) {
        let Some(first) = readings.first().cloned() else { return };
        for (kind, forms) in self.unusual_kinds(&first) {
            let Some(form) = self.only_form(&first, kind, &forms) else { continue };
            for reading in readings.iter_mut().filter(|reading| !kind.forms(&reading.options).is_empty()) {
                kind.adopt(form, &mut reading.options);
            }
        }
    }

    /// The kinds with a value that fits only another form than CQL's. For most files this is the only pass.
    fn unusual_kinds(&self, reading: &Reading) -> Vec<(Kind, Vec<Options>)> {
        let has = |kind| reading.columns().any(|column| Kind::of(&column.ty) == Some(kind));
        let kinds = [Kind::Number, Kind::Date, Kind::Timestamp].into_iter().filter(|kind| has(*kind));
        let mut open = Vec::from_iter(kinds.map(|kind| (kind, kind.forms(&reading.options))));
        open.retain(|(_, forms)| !forms.is_empty());
        let mut unusual = Vec::new();
        self.visit_values(reading, |kind, ty, text| {
            if let Some(at) = open.iter().position(|(of, _)| *of == kind)
                && convert(ty, text, &reading.options).is_none()
                && !may_be_misplaced_fraction(&values::with_plain_signs(text.trim()))
                && open[at].1.iter().any(|form| convert(ty, text, form).is_some())
            {
                unusual.push(open.remove(at));
            }
            !open.is_empty()
        });
        unusual
    }

    fn only_form<'f>(&self, reading: &Reading, wanted: Kind, forms: &'f [Options]) -> Option<&'f Options> {
        let mut fitting = Vec::from_iter(forms.iter().map(|form| (form, DefaultHasher::new())));
        self.visit_values(reading, |kind, ty, text| {
            let fits = |form: &Options| convert(ty, text, form).is_some();
            // A value that no form fits is a mistake in one row, and says nothing about the others.
            if kind == wanted && (fitting.iter().any(|(form, _)| fits(form)) || forms.iter().any(fits)) {
                fitting.retain_mut(|(form, digest)| convert(ty, text, form).map(|value| value.hash(digest)).is_some());
            }
            !fitting.is_empty()
        });
        let (form, digest) = fitting.first()?;
        fitting.iter().all(|(_, other)| other.finish() == digest.finish()).then_some(form)
    }

    /// Calls `visit` with each number, date and timestamp until it returns false. The load reports any error.
    fn visit_values(&self, reading: &Reading, mut visit: impl FnMut(Kind, &Type, &str) -> bool) {
        let Ok(mut rows) = reading.rows(self.input, self.rows_before) else { return };
        let dialect = reading.options.dialect();
        let mut has_rows = false;
        let mut short_records = 0;
        while let Ok(Some(record)) = rows.read() {
            if record.fields().len() < reading.slots.len() {
                short_records += usize::from(!record.is_blank());
                // The delimiter is wrong, so the rest of the file is of no use.
                if !has_rows && short_records == SAMPLE_RECORDS {
                    return;
                }
                continue;
            }
            has_rows = true;
            for (raw, slot) in record.fields().zip(&reading.slots) {
                if let Some(column) = slot.column()
                    && let Some(kind) = Kind::of(&column.ty)
                    && let Ok(text) = dialect.read(raw)
                    && !visit(kind, &column.ty, &text)
                {
                    return;
                }
            }
        }
    }
}

fn convert(ty: &Type, text: &str, form: &Options) -> Option<Value> {
    values::field(ty, text, false, form).ok()
}

/// In a column of whole numbers, `1.250` may be a fraction in the wrong column, and `1,000` may be one with three zeros.
fn may_be_misplaced_fraction(text: &str) -> bool {
    let mut separators = text.match_indices(['.', ',']);
    match (separators.next(), separators.next()) {
        (Some((at, ".")), None) => text[..at].bytes().all(|byte| byte.is_ascii_digit() || byte == b'-'),
        (Some((at, _)), None) => &text[at..] == ",000",
        _ => false,
    }
}
