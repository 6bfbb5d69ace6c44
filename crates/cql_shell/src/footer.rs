//! The footer below a result: row count or schema change, consensus path, latency and branches.

use std::time::Duration;

use client::{Answer, PATH_KEY, Response};

use crate::escape::escape;

/// Only the response to a local read has this key.
const SNAPSHOT_AGE_KEY: &str = "accord.snapshot_age_ms";

/// Formats a footer such as `(2 rows) fast path, 1.234 ms`. `earlier` counts the rows of previous pages.
pub(crate) fn line(response: &Response, earlier: usize, took: Duration) -> String {
    let path = response.payload.text(PATH_KEY).filter(|path| !path.is_empty());
    let path = match (response.payload.text(SNAPSHOT_AGE_KEY), path) {
        (Some(age), _) => format!("local read, {} ms old, ", escape(age)),
        (None, Some(path)) => format!("{} path, ", escape(path)),
        (None, None) => String::new(),
    };
    let branches = response.branches();
    let what = match (&response.answer, branches.as_deref()) {
        (Answer::Void, Some([])) => "condition not met".to_owned(),
        (answer, _) => what(answer, earlier),
    };
    let ran = match branches.as_deref() {
        None => String::new(),
        Some([]) => "; no branch ran".to_owned(),
        Some([only]) => format!("; branch {only} ran"),
        Some(several) => format!("; branches {} ran", Vec::from_iter(several.iter().map(u32::to_string)).join(", ")),
    };
    format!("{what}  {path}{:.3} ms{ran}\n", took.as_secs_f64() * 1000.0)
}

/// The protocol reports a change of a view as one of a table, so only the statement tells them apart.
pub(crate) fn name_view(answer: &mut Answer, statement: &str) {
    if let Answer::SchemaChange(change) = answer
        && statement.split_whitespace().nth(1).is_some_and(|word| word.eq_ignore_ascii_case("materialized"))
    {
        "VIEW".clone_into(&mut change.target);
    }
}

fn what(answer: &Answer, earlier: usize) -> String {
    match answer {
        Answer::Rows(rows) if earlier + rows.len() == 1 => "(1 row)".to_owned(),
        Answer::Rows(rows) => format!("({} rows)", earlier + rows.len()),
        Answer::SetKeyspace(keyspace) => format!("using keyspace {}", escape(keyspace)),
        Answer::SchemaChange(change) => {
            let dot = if change.name.is_empty() { "" } else { "." };
            let (what, target) = (change.change.to_lowercase(), change.target.to_lowercase());
            escape(&format!("{what} {target} {}{dot}{}", change.keyspace, change.name)).into_owned()
        }
        _ => "ok".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use client::{Payload, SchemaChange};

    #[test]
    fn footer_shows_path_and_latency() {
        let payload = Payload::default().with(PATH_KEY, b"fast".to_vec());
        let response = Response { answer: Answer::Void, payload, warnings: Vec::new() };
        assert_eq!(line(&response, 0, Duration::from_micros(1500)), "ok  fast path, 1.500 ms\n");
    }

    #[test]
    fn footer_shows_the_age_of_a_local_read() {
        let payload = Payload::default().with(PATH_KEY, b"ephemeral".to_vec()).with(SNAPSHOT_AGE_KEY, b"120".to_vec());
        let response = Response { answer: Answer::Void, payload, warnings: Vec::new() };
        assert_eq!(line(&response, 0, Duration::ZERO), "ok  local read, 120 ms old, 0.000 ms\n");
    }

    #[test]
    fn footer_omits_a_missing_path() {
        let change = |target: &str, name: &str| SchemaChange {
            change: "CREATED".to_owned(),
            target: target.to_owned(),
            keyspace: "k".to_owned(),
            name: name.to_owned(),
        };
        assert_eq!(what(&Answer::SchemaChange(change("TABLE", "t")), 0), "created table k.t");
        let answer = Answer::SchemaChange(change("KEYSPACE", ""));
        let response = Response { answer, payload: Payload::default(), warnings: Vec::new() };
        assert_eq!(line(&response, 0, Duration::ZERO), "created keyspace k  0.000 ms\n");
    }
}
