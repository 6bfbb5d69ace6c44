//! The file of the rows that a load has refused.

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use super::progress::say;
use super::records::Record;
use crate::csv;

/// This many refusals also go to standard error.
const SHOWN_MAX: u64 = 5;

pub(super) struct Refusals {
    pub(super) path: PathBuf,
    pub(super) count: u64,
    /// Created at the first refusal.
    file: Option<File>,
}

impl Refusals {
    pub(super) fn new(path: PathBuf) -> Self {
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
        let fields: [&str; 4] = [&source, &record.line.to_string(), reason, &record.text];
        let written = self.append(&csv::line(fields.into_iter().map(|text| csv::field(Some(text)))));
        written.map_err(|error| format!("cannot write {}: {error}; set ERRFILE", self.path.display()))?;
        self.count += 1;
        Ok(())
    }

    fn append(&mut self, line: &str) -> io::Result<()> {
        match &mut self.file {
            Some(file) => file.write_all(line.as_bytes()),
            None => write!(self.file.insert(File::create(&self.path)?), "file,line,reason,row\n{line}"),
        }
    }
}
