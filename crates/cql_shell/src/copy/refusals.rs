//! The file of the rows that a load has refused.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};

use super::progress::say;
use super::records::Record;
use crate::csv;

/// This many refusals also go to standard error.
const SHOWN_MAX: u64 = 5;

pub(super) struct Refusals {
    /// `None` in a dry run.
    pub(super) path: Option<PathBuf>,
    pub(super) count: u64,
    /// Created at the first refusal.
    file: Option<File>,
}

impl Refusals {
    pub(super) fn new(path: Option<PathBuf>) -> Self {
        Self { path, count: 0, file: None }
    }

    pub(super) fn add(&mut self, source: &Path, record: &Record, reason: &str) -> Result<(), String> {
        let source = source.display().to_string();
        // A stray quote makes one record of many rows, which the count of refused rows would hide.
        let reason = &match record.text.lines().count() {
            0 | 1 => reason.to_owned(),
            lines => format!("{reason}; the refused row spans {lines} lines"),
        };
        if self.count < SHOWN_MAX {
            say(&format!("{source}, line {}: {reason}", record.line));
        }
        self.count += 1;
        let Some(path) = &self.path else { return Ok(()) };
        let fields: [&str; 4] = [&source, &record.line.to_string(), reason, &record.text];
        let line = csv::line(fields.into_iter().map(|text| csv::field(Some(text))));
        let written = match &mut self.file {
            Some(file) => file.write_all(line.as_bytes()),
            None => File::create(path).and_then(|file| write!(self.file.insert(file), "file,line,reason,row\n{line}")),
        };
        written.map_err(|error| format!("cannot write {}: {error}; set ERRFILE", path.display()))
    }
}
