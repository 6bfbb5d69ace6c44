//! Prints lines that contain names and values from a cluster. A closed pipe does not stop the import.

use std::cell::Cell;
use std::io::Write;

/// Limits the lines about single rows.
pub(crate) struct Listing {
    lines: Cell<u64>,
    lines_max: u64,
}

impl Listing {
    pub(crate) fn new(lines_max: u64) -> Self {
        Self { lines: Cell::new(0), lines_max }
    }

    /// Counts a line, and returns whether to print it.
    pub(crate) fn admits(&self) -> bool {
        let listed = self.lines.replace(self.lines.get() + 1);
        if listed == self.lines_max {
            say("Further rows are only counted; see --list-max.");
        }
        listed < self.lines_max
    }

    pub(crate) fn reset(&self) {
        self.lines.set(0);
    }
}

/// Escapes control characters, so that a name can neither forge a line nor steer the terminal.
pub(crate) fn printable(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for character in text.chars() {
        if character.is_control() {
            out.extend(character.escape_default());
        } else {
            out.push(character);
        }
    }
    out
}

/// Prints a line of the report or the result.
pub(crate) fn say(line: &str) {
    let _ = writeln!(std::io::stdout(), "{}", printable(line));
}

/// Prints a line of progress.
pub(crate) fn log(line: &str) {
    let _ = writeln!(std::io::stderr(), "{}", printable(line));
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_control_characters_are_escaped() {
        assert_eq!(super::printable("é \"a\"\n\u{1b}[2J"), "é \"a\"\\n\\u{1b}[2J");
    }
}
