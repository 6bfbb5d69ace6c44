//! Locates keys in the configuration text, so that errors can name the line and key.

use super::problem::Problem;
use super::reference;
use super::sections::RETIRED_KEYS;
use crate::Error;
use std::ops::Range;
use std::path::Path;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

/// Values in messages are truncated to this many characters.
const VALUE_SHOWN: usize = 60;

/// A file's name and text.
pub(crate) struct Source {
    name: String,
    text: String,
}

impl Source {
    pub(crate) fn new(name: &str, text: String) -> Self {
        Self { name: name.to_owned(), text }
    }

    pub(crate) fn read(path: &Path) -> Result<Self, Error> {
        let name = path.display();
        let text = super::read_text(path).map_err(|error| match error.kind() {
            std::io::ErrorKind::InvalidData => Error(format!("{name}: {error}")),
            _ => Error(format!("{name}: cannot be read: {error}; check the path")),
        })?;
        Ok(Self::new(&name.to_string(), text))
    }

    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    fn at(&self, offset: usize, text: &str) -> Error {
        let line = 1 + self.text.bytes().take(offset).filter(|byte| *byte == b'\n').count();
        Error(format!("{}:{line}: {text}", self.name))
    }

    /// Refuses unknown sections and keys, and suggests the closest known name.
    pub(crate) fn check_keys(&self) -> Result<(), Error> {
        let table = DeTable::parse(&self.text).map_err(|error| self.malformed(&error))?;
        for (section, value) in table.get_ref() {
            let known = reference::section_keys(section.get_ref());
            let (Some(known), DeValue::Table(keys)) = (known, value.get_ref()) else {
                return Err(self.at(section.span().start, &unknown_section(section.get_ref())));
            };
            for (key, value) in keys {
                let is_retired = RETIRED_KEYS.contains(&(section.get_ref().as_ref(), key.get_ref().as_ref()));
                if !known.contains(&key.get_ref().as_ref()) && !is_retired {
                    let text = unknown_key(section.get_ref(), key.get_ref(), &known);
                    return Err(self.at(key.span().start, &text));
                }
                if let ("cluster", "nodes", DeValue::Array(nodes)) =
                    (section.get_ref().as_ref(), key.get_ref().as_ref(), value.get_ref())
                {
                    nodes.iter().try_for_each(|node| self.check_entry(node))?;
                }
            }
        }
        Ok(())
    }

    fn check_entry(&self, node: &Spanned<DeValue<'_>>) -> Result<(), Error> {
        let DeValue::Table(keys) = node.get_ref() else { return Ok(()) };
        let known = reference::entry_keys();
        match keys.keys().find(|key| !known.contains(&key.get_ref().as_ref())) {
            Some(key) => Err(self.at(key.span().start, &unknown_key("cluster", key.get_ref(), known))),
            None => Ok(()),
        }
    }

    /// A syntax error. Text from a web page has characters that look right, and that the parser's message does not name.
    fn malformed(&self, error: &toml::de::Error) -> Error {
        let Some(offset) = error.span().map(|span| span.start) else { return self.refused(error) };
        let line_start = self.text.get(..offset).and_then(|before| before.rfind('\n')).map_or(0, |at| at + 1);
        let line = self.text[line_start..].lines().next().unwrap_or("");
        match look_alike(line) {
            Some(problem) => self.at(offset, &problem),
            None if error.message() == "duplicate key" && line.trim_start().starts_with('[') => {
                self.at(offset, &format!("the section {} appears twice; move its keys to the first one", line.trim()))
            }
            None => self.refused(error),
        }
    }

    /// Adds the line, key and value to an error of the TOML parser.
    pub(crate) fn refused(&self, error: &toml::de::Error) -> Error {
        let message = error.message().replace('\n', ", ");
        let message =
            message.replace("invalid socket address syntax", "needs an IP address and a port, as 127.0.0.1:7001");
        let whole_number =
            |message: String, name| message.replace(name, "expected a whole number that is not negative");
        let message = ["expected usize", "expected u64"].into_iter().fold(message, whole_number);
        let Some(span) = error.span() else {
            return Error(format!("{}: the file as a whole: {message}", self.name));
        };
        let found = DeTable::parse(&self.text).ok().and_then(|table| key_at(table.get_ref(), &span));
        match found {
            Some((section, key)) => {
                let value: String = self.text.get(span.clone()).unwrap_or("").chars().take(VALUE_SHOWN).collect();
                let remedy = reference::comment_of(&section, &key).map_or(String::new(), |text| format!(" ({text})"));
                let value = value.lines().next().unwrap_or("");
                self.at(span.start, &format!("[{section}] {key} = {value}: {message}{remedy}"))
            }
            None => self.at(span.start, &message),
        }
    }

    /// Adds the file name and line to a validation error.
    pub(crate) fn problem(&self, problem: &Problem) -> Error {
        let place = DeTable::parse(&self.text).ok().and_then(|table| offset_of(table.get_ref(), problem));
        place.map_or_else(|| Error(format!("{}: {problem}", self.name)), |offset| self.at(offset, &problem.to_string()))
    }
}

/// Describes the first character outside strings and comments that only looks like a space, a quote or nothing.
fn look_alike(line: &str) -> Option<String> {
    let mut quote = None;
    for (column, c) in (1..).zip(line.chars()) {
        let (what, remedy) = match c {
            _ if quote.is_some() => {
                quote = quote.filter(|quote| *quote != c);
                continue;
            }
            '"' | '\'' => {
                quote = Some(c);
                continue;
            }
            '#' => return None,
            '\u{2018}'..='\u{201f}' => ("a typographic quote", "replace it with \""),
            '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}' => ("an invisible character", "delete it"),
            _ if c.is_whitespace() && !c.is_ascii() => {
                ("a no-break or other special space", "replace it with a plain one")
            }
            _ => continue,
        };
        return Some(format!("column {column} has {what} (U+{:04X}); {remedy}", u32::from(c)));
    }
    None
}

fn unknown_section(name: &str) -> String {
    let sections = reference::sections();
    if let Some(home) = reference::section_of(name) {
        return format!("key {name:?} is outside any section; it belongs to [{home}]");
    }
    if sections.contains(&name) {
        return format!("{name} is a section; write [{name}] on a line of its own");
    }
    let shown: String = name.chars().take(VALUE_SHOWN).collect();
    match nearest(name, &sections) {
        Some(near) => format!("unknown section [{shown}]; did you mean [{near}]?"),
        None => format!("unknown section [{shown}]; expected one of {}", sections.join(", ")),
    }
}

fn unknown_key(section: &str, name: &str, known: &[&str]) -> String {
    let shown: String = name.chars().take(VALUE_SHOWN).collect();
    match (reference::section_of(name), nearest(name, known)) {
        (Some(home), Some(near)) => {
            format!("[{section}] unknown key {shown:?}; did you mean {near:?}? If not, it belongs to [{home}]")
        }
        (None, Some(near)) => format!("[{section}] unknown key {shown:?}; did you mean {near:?}?"),
        (Some(home), None) => format!("[{section}] unknown key {shown:?}; it belongs to [{home}]"),
        (None, None) => format!("[{section}] unknown key {shown:?}; expected one of {}", known.join(", ")),
    }
}

/// The closest name in `known`, if its edit distance is at most a third of its length.
fn nearest<'a>(name: &str, known: &[&'a str]) -> Option<&'a str> {
    let name: String = name.chars().take(VALUE_SHOWN).collect();
    let near = known.iter().map(|key| (strsim::levenshtein(&name, key), *key)).min()?;
    (near.0 <= near.1.len().div_ceil(3)).then_some(near.1)
}

/// Section and key whose value covers `span`.
fn key_at(table: &DeTable<'_>, span: &Range<usize>) -> Option<(String, String)> {
    let covers = |outer: Range<usize>| outer.start <= span.start && span.end <= outer.end;
    for (section, value) in table {
        let DeValue::Table(keys) = value.get_ref() else { continue };
        if let Some((key, _)) = keys.iter().find(|(_, value)| covers(value.span())) {
            return Some((section.get_ref().to_string(), key.get_ref().to_string()));
        }
    }
    None
}

/// Byte offset of the key that `problem` concerns, or of its entry or section if the key is absent.
fn offset_of(table: &DeTable<'_>, problem: &Problem) -> Option<usize> {
    let (section, value) = table.iter().find(|(name, _)| name.get_ref() == problem.section)?;
    let DeValue::Table(keys) = value.get_ref() else { return None };
    let Some((name, value)) = keys.iter().find(|(name, _)| name.get_ref() == problem.key) else {
        return Some(section.span().start);
    };
    let entry = match (problem.entry, value.get_ref()) {
        (Some((at, key)), DeValue::Array(nodes)) => nodes.get(at).map(|node| offset_in_entry(node, key)),
        _ => None,
    };
    Some(entry.unwrap_or(name.span().start))
}

fn offset_in_entry(node: &Spanned<DeValue<'_>>, key: &str) -> usize {
    let DeValue::Table(keys) = node.get_ref() else { return node.span().start };
    let found = keys.keys().find(|name| name.get_ref() == key);
    found.map_or(node.span().start, |name| name.span().start)
}
