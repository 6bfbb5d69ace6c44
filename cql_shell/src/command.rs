//! Recognises and parses the shell's own commands.

use client::Consistency;

/// The action that a statement requests.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Command {
    /// A statement that is sent to the server unchanged, including `USE`.
    Server,
    Help,
    Exit,
    Describe(Describe),
    /// Shows or sets the consistency level.
    Consistency(Option<Consistency>),
    Source(String),
    /// Shows whether rows are printed as blocks, or sets it.
    Expand(Option<bool>),
}

/// The forms of DESCRIBE.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Describe {
    Keyspaces,
    Tables,
    /// Any other DESCRIBE statement, which the server evaluates.
    Server(String),
}

/// Consistency levels by their CQL names.
pub(crate) const LEVELS: [(&str, Consistency); 11] = [
    ("ANY", Consistency::Any),
    ("ONE", Consistency::One),
    ("TWO", Consistency::Two),
    ("THREE", Consistency::Three),
    ("QUORUM", Consistency::Quorum),
    ("ALL", Consistency::All),
    ("LOCAL_QUORUM", Consistency::LocalQuorum),
    ("EACH_QUORUM", Consistency::EachQuorum),
    ("SERIAL", Consistency::Serial),
    ("LOCAL_SERIAL", Consistency::LocalSerial),
    ("LOCAL_ONE", Consistency::LocalOne),
];

/// Classifies a statement by its first words. Returns an error message for a malformed shell command.
pub(crate) fn parse(text: &str) -> Result<Command, String> {
    let words: Vec<&str> = text.split_whitespace().collect();
    let capitals: Vec<String> = words.iter().take(3).map(|word| word.to_ascii_uppercase()).collect();
    let capitals: Vec<&str> = capitals.iter().map(String::as_str).collect();
    match (capitals.as_slice(), words.len()) {
        (["HELP" | "EXIT" | "QUIT" | "EXPAND" | "CONSISTENCY" | "SOURCE" | "DESC" | "DESCRIBE", ..], _) => {}
        _ => return Ok(Command::Server),
    }
    match capitals.as_slice() {
        ["HELP", ..] => Ok(Command::Help),
        ["EXIT" | "QUIT"] => Ok(Command::Exit),
        ["EXPAND"] => Ok(Command::Expand(None)),
        ["EXPAND", "ON"] => Ok(Command::Expand(Some(true))),
        ["EXPAND", "OFF"] => Ok(Command::Expand(Some(false))),
        ["CONSISTENCY"] => Ok(Command::Consistency(None)),
        ["CONSISTENCY", level] if words.len() == 2 => consistency(level),
        ["SOURCE", ..] => file_name(text).map(Command::Source),
        ["DESC" | "DESCRIBE", "KEYSPACES"] => Ok(Command::Describe(Describe::Keyspaces)),
        ["DESC" | "DESCRIBE", "TABLES"] => Ok(Command::Describe(Describe::Tables)),
        ["DESC" | "DESCRIBE", ..] => Ok(Command::Describe(Describe::Server(text.to_owned()))),
        [first, ..] => Err(format!("invalid arguments for {first}; run HELP for its syntax")),
        [] => Ok(Command::Server),
    }
}

fn consistency(level: &str) -> Result<Command, String> {
    let found = LEVELS.iter().find(|(name, _)| *name == level);
    found.map(|(_, level)| Command::Consistency(Some(*level))).ok_or_else(|| {
        let names: Vec<&str> = LEVELS.iter().map(|(name, _)| *name).collect();
        format!("unknown consistency level {level}; expected one of {}", names.join(", "))
    })
}

/// Parses the argument of SOURCE, which may be quoted.
fn file_name(text: &str) -> Result<String, String> {
    let rest = text.split_once(char::is_whitespace).map_or("", |(_, rest)| rest.trim());
    let quoted = rest.strip_prefix('\'').and_then(|rest| rest.strip_suffix('\''));
    let name = quoted.map_or_else(|| rest.to_owned(), |name| name.replace("''", "'"));
    if name.is_empty() { Err("SOURCE requires a file name, as in SOURCE 'schema.cql'".to_owned()) } else { Ok(name) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn shell_commands_are_recognised() {
        for text in ["SELECT 1", "USE bank", "BEGIN TRANSACTION", "helper", "- 1"] {
            assert_eq!(parse(text), Ok(Command::Server), "{text}");
        }
        assert_eq!(parse("help me"), Ok(Command::Help));
        assert_eq!(parse("Quit"), Ok(Command::Exit));
        assert_eq!(parse("expand on"), Ok(Command::Expand(Some(true))));
        assert_eq!(parse("consistency local_one"), Ok(Command::Consistency(Some(Consistency::LocalOne))));
        assert_eq!(parse("SOURCE 'it''s a file.cql'"), Ok(Command::Source("it's a file.cql".to_owned())));
    }

    #[test]
    fn malformed_commands_are_rejected() {
        for text in ["exit now", "expand maybe", "consistency many", "source"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }

    proptest! {
        #[test]
        fn no_panic_on_arbitrary_text(rest: String) {
            for word in ["DESC TABLE ", "DESC KEYSPACE ", "SOURCE ", "CONSISTENCY ", ""] {
                let _ = parse(&format!("{word}{rest}"));
            }
        }
    }
}
