//! Formats the error of a failed statement.

use client::{Class, Error, ErrorCode, TXN_ID_KEY, TransactionControl};

use crate::caret::{explain, explain_syntax_error};
use crate::escape::clean;
use crate::splitter::Statement;

/// Formats the error code, message and source position. For an unknown outcome, adds the query that resolves it.
pub(crate) fn describe(statement: &Statement, source: Option<&str>, error: &Error) -> String {
    let is_read =
        only_reads(&statement.text) || error.server().is_some_and(|server| server.code == ErrorCode::ReadTimeout);
    format_error(statement, source, error, is_read)
}

/// Like [`describe`], for a statement of an open transaction, which writes nothing before COMMIT.
pub(crate) fn describe_unapplied(statement: &Statement, source: Option<&str>, error: &Error) -> String {
    format_error(statement, source, error, true)
}

fn format_error(statement: &Statement, source: Option<&str>, error: &Error, is_read: bool) -> String {
    let mut out = match error.server() {
        Some(server) => {
            let explain = if server.code == ErrorCode::SyntaxError { explain_syntax_error } else { explain };
            let message = explain(statement, source, &server.message);
            format!("{:?} (0x{:04x}): {message}", server.code, server.code.number())
        }
        None if is_read => format!("error: {}\n", clean(&without_outcome(error))),
        None => format!("error: {}\n", clean(&error.to_string())),
    };
    // A failed function, such as a division by zero, aborts its statement.
    let is_aborted = error.server().is_some_and(|server| server.code == ErrorCode::FunctionFailure);
    if error.class() == Class::Unknown && !is_read && !is_aborted {
        out.push_str("The outcome is unknown: the statement may have been applied, or may be applied later.\n");
        // A COMMIT was sent several times, so the outcome of one attempt would mislead.
        if TransactionControl::of(&statement.text).is_none()
            && let Some(id) = error.server().and_then(|server| server.payload.text(TXN_ID_KEY))
        {
            let id = cql_value::quote_text(&clean(id));
            out.push_str(&format!("To check, run: SELECT outcome FROM accord.outcomes WHERE txn_id = {id};\n"));
        }
    }
    out
}

/// Whether the statement certainly changes nothing. A transaction with a write's keyword in a string counts as a write.
pub(crate) fn only_reads(text: &str) -> bool {
    let mut words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    let is_one_of = |word: &str, all: &[&str]| all.iter().any(|known| word.eq_ignore_ascii_case(known));
    let first = words.next().unwrap_or_default();
    is_one_of(first, &["SELECT", "LIST", "USE", "DESC", "DESCRIBE", "EXPLAIN"])
        || is_one_of(first, &["BEGIN"]) && !words.any(|word| is_one_of(word, &["INSERT", "UPDATE", "DELETE"]))
}

/// The client's messages speak of an unknown outcome, because it cannot tell a read from a write.
fn without_outcome(error: &Error) -> String {
    match error {
        Error::Timeout { after } => format!("no response within {after:?}; --timeout sets that limit"),
        Error::ConnectionLost { reason } => format!("connection lost: {reason}"),
        Error::Unverified { reason } => format!("not confirmed by a quorum: {reason}"),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::splitter::Position;
    use client::{Detail, Payload, ServerError};

    fn statement() -> Statement {
        Statement { text: "SELEC 1".to_owned(), start: Position { line: 3, column: 1 } }
    }

    fn server(code: ErrorCode, message: &str, payload: Payload) -> Error {
        let (message, warnings) = (message.to_owned(), Vec::new());
        Error::Server(Box::new(ServerError { code, message, detail: Detail::None, payload, warnings }))
    }

    #[test]
    fn syntax_error_shows_code_and_caret() {
        let error = server(ErrorCode::SyntaxError, "[1:1] no such statement", Payload::default());
        let wanted = "SyntaxError (0x2000): a.cql:3:1: no such statement\n 3 | SELEC 1\n   | ^\n";
        assert_eq!(describe(&statement(), Some("a.cql"), &error), wanted);
    }

    #[test]
    fn a_failed_function_leaves_no_doubt_about_the_outcome() {
        let text = describe(&statement(), None, &server(ErrorCode::FunctionFailure, "/ by zero", Payload::default()));
        assert_eq!(text, "FunctionFailure (0x1400): / by zero\n");
    }

    #[test]
    fn write_timeout_is_reported_as_unknown_outcome() {
        let payload = Payload::default().with(TXN_ID_KEY, b"[1,2,3]".to_vec());
        let text = describe(&statement(), None, &server(ErrorCode::WriteTimeout, "late", payload));
        assert!(text.starts_with("WriteTimeout (0x1100): late\nThe outcome is unknown"), "{text}");
        assert!(text.ends_with("WHERE txn_id = '[1,2,3]';\n"), "{text}");
    }

    #[test]
    fn read_timeout_has_applied_nothing() {
        let text = describe(&statement(), None, &server(ErrorCode::ReadTimeout, "late", Payload::default()));
        assert_eq!(text, "ReadTimeout (0x1200): late\n");
    }

    #[test]
    fn a_read_without_a_response_has_applied_nothing() {
        let errors = [
            Error::Timeout { after: std::time::Duration::from_secs(1) },
            Error::ConnectionLost { reason: "reset".to_owned() },
            Error::Unverified { reason: "none".to_owned() },
        ];
        for (text, is_read) in [
            ("select* FROM k.t", true),
            ("LIST ROLES", true),
            ("BEGIN TRANSACTION SELECT last_update FROM k.t WHERE p = 1; COMMIT TRANSACTION", true),
            ("BEGIN TRANSACTION SELECT v FROM k.t WHERE p = 1;delete FROM k.t WHERE p = 1; COMMIT TRANSACTION", false),
            ("TRUNCATE k.t", false),
        ] {
            for error in &errors {
                let message = describe(&Statement { text: text.to_owned(), ..statement() }, None, error);
                assert_eq!(message.contains("unknown"), !is_read, "{text}: {message}");
            }
        }
    }

    #[test]
    fn unsent_request_has_a_known_outcome() {
        let error = Error::NotSent { reason: "gone\u{1b}".to_owned() };
        assert_eq!(describe(&statement(), None, &error), "error: request not sent: gone\u{fffd}\n");
    }
}
