//! Recognises and parses the shell's own commands.

use client::Consistency;
use client_args::Password;

/// The action that a statement requests.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Command {
    /// A statement that is sent to the server unchanged, including `USE`.
    Server,
    Help,
    HelpRoles,
    HelpCopy,
    HelpChanges,
    Copy,
    /// Reconnects as another user. Prompts if there is no password.
    Login {
        user: String,
        password: Option<Password>,
    },
    Exit,
    Describe(Describe),
    /// Shows or sets the consistency level.
    Consistency(Option<Consistency>),
    Source(String),
    /// Shows whether rows are printed as blocks, or sets it.
    Expand(Option<bool>),
    /// Shows whether each result is followed by its trace, or sets it.
    Tracing(Option<bool>),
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
        (["HELP" | "EXIT" | "QUIT" | "EXPAND" | "CONSISTENCY" | "SOURCE" | "TRACING" | "DESC" | "DESCRIBE", ..], _) => {
        }
        (["COPY", ..], _) => return Ok(Command::Copy),
        (["LOGIN", ..], _) => return login(text).ok_or_else(|| "expected LOGIN user ['password']".to_owned()),
        _ => return Ok(Command::Server),
    }
    match capitals.as_slice() {
        ["HELP", "ROLES" | "USERS" | "PERMISSIONS" | "GRANT" | "REVOKE" | "LIST", ..]
        | ["HELP", _, "ROLE" | "USER"] => Ok(Command::HelpRoles),
        ["HELP", "COPY", ..] => Ok(Command::HelpCopy),
        ["HELP", "CHANGES" | "JOB" | "JOBS" | "UNDROP" | "PURGE" | "RENAME" | "DEFAULT", ..]
        | ["HELP", _, "JOB"]
        | ["HELP", "ALTER", "TABLE"] => Ok(Command::HelpChanges),
        ["HELP", ..] => Ok(Command::Help),
        ["EXIT" | "QUIT"] => Ok(Command::Exit),
        ["EXPAND"] => Ok(Command::Expand(None)),
        ["EXPAND", "ON"] => Ok(Command::Expand(Some(true))),
        ["EXPAND", "OFF"] => Ok(Command::Expand(Some(false))),
        ["TRACING"] => Ok(Command::Tracing(None)),
        ["TRACING", "ON"] => Ok(Command::Tracing(Some(true))),
        ["TRACING", "OFF"] => Ok(Command::Tracing(Some(false))),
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

/// Parses LOGIN. As in cqlsh, the user name keeps its case even without quotes.
fn login(text: &str) -> Option<Command> {
    let rest = text.split_once(char::is_whitespace)?.1.trim();
    let (user, rest) = unquote(rest).unwrap_or_else(|| {
        let (user, rest) = rest.split_at(rest.find([' ', '\t', '\'', '"', '$']).unwrap_or(rest.len()));
        (user.to_owned(), rest)
    });
    let password = match rest.trim_start() {
        "" => None,
        rest => Some(Password(unquote(rest).filter(|(_, rest)| rest.is_empty())?.0)),
    };
    Some(Command::Login { user, password })
}

/// Returns the value of a leading string or quoted name, and the text after it.
pub(crate) fn unquote(text: &str) -> Option<(String, &str)> {
    if let Some(rest) = text.strip_prefix("$$") {
        return rest.split_once("$$").map(|(value, rest)| (value.to_owned(), rest));
    }
    let quote = ["'", "\""].into_iter().find(|quote| text.starts_with(quote))?;
    let (mut parts, mut rest) = (Vec::new(), text);
    while let Some(inside) = rest.strip_prefix(quote) {
        let (part, after) = inside.split_once(quote)?;
        parts.push(part);
        rest = after;
    }
    Some((parts.join(quote), rest))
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
        assert_eq!(parse("help create job"), Ok(Command::HelpChanges));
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

    #[test]
    fn login_takes_a_user_and_an_optional_quoted_password() {
        for (text, user, password) in [
            ("login Alice", "Alice", None),
            ("LOGIN alice  'it''s me'", "alice", Some("it's me")),
            ("LOGIN \"a b\" $$x'y$$", "a b", Some("x'y")),
            ("LOGIN 'a@b' ''", "a@b", Some("")),
        ] {
            let password = password.map(|text| Password(text.to_owned()));
            assert_eq!(parse(text), Ok(Command::Login { user: user.to_owned(), password }));
        }
        for text in ["LOGIN", "LOGIN alice sesame", "LOGIN alice 'open' sesame", "LOGIN alice 'sesame"] {
            assert_eq!(parse(text).unwrap_err(), "expected LOGIN user ['password']");
        }
    }

    proptest! {
        #[test]
        fn no_panic_on_arbitrary_text(rest: String) {
            for word in ["DESC TABLE ", "DESC KEYSPACE ", "SOURCE ", "LOGIN ", "CONSISTENCY ", ""] {
                let _ = parse(&format!("{word}{rest}"));
            }
        }
    }
}
