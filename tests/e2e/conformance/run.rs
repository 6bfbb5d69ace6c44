//! Runs each case in a new keyspace on its own connection, rotating over the nodes.

use super::compare::{check_names, check_response};
use super::cql_type;
use super::files::is_wanted;
use super::format::{Binds, Case, CaseFile, Expected};
use super::value::{encode, encode_unannounced};
use client::{Bind, ConnectOptions, Connection, Error, Prepared, RequestOptions, Response, ServerError};
use std::path::Path;
use std::time::Duration;
use toml::Value;

/// Generous, because a schema change waits for every node.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs cases against a cluster.
#[derive(Debug)]
pub(crate) struct Runner {
    contacts: Vec<String>,
    options: ConnectOptions,
}

impl Runner {
    /// Creates a runner for the nodes at `contacts`.
    pub(crate) fn new(contacts: Vec<String>) -> Self {
        Self { contacts, options: ConnectOptions { request_timeout: REQUEST_TIMEOUT, ..ConnectOptions::default() } }
    }

    /// Runs the selected cases of a file and returns the result of each.
    pub(crate) async fn run_file(&self, path: &Path) -> Vec<Result<(), String>> {
        let text = std::fs::read_to_string(path).map_err(|error| error.to_string());
        let file = match text.and_then(|text| CaseFile::parse(&text)) {
            Ok(file) => file,
            Err(problem) => return vec![Err(format!("{}: {problem}", path.display()))],
        };
        let mut results = Vec::new();
        for (nth, case) in file.cases.iter().enumerate().filter(|(_, case)| is_wanted(&case.name)) {
            let result = self.run_case(nth, &file, case).await;
            results.push(result.map_err(|why| format!("{}: {}\n    {why}", case.name, case.what)));
        }
        results
    }

    async fn run_case(&self, nth: usize, file: &CaseFile, case: &Case) -> Result<(), String> {
        let contact = &self.contacts[nth % self.contacts.len()];
        let connection = Connection::connect(contact, &self.options).await;
        let connection = connection.map_err(|error| error.to_string())?;
        let keyspace = &file.keyspace;
        let replication = format!("{{'class': 'SimpleStrategy', 'replication_factor': {}}}", self.contacts.len());
        let fresh = [
            format!("DROP KEYSPACE IF EXISTS {keyspace}"),
            format!("CREATE KEYSPACE {keyspace} WITH replication = {replication}"),
            format!("USE {keyspace}"),
        ];
        let schema = file.schema.iter().filter(|statement| is_needed(statement, case));
        for statement in fresh.iter().chain(schema).chain(&case.setup) {
            let outcome = connection.query(statement, &[], &RequestOptions::default()).await;
            outcome.map_err(|error| format!("setup {statement}: {error}"))?;
        }
        for (statement, expected) in &case.run {
            if let Some(delay) = expected.delay_ms {
                tokio::time::sleep(Duration::from_millis(delay)).await;
            }
            run_statement(&connection, statement, expected).await.map_err(|why| format!("{statement}: {why}"))?;
        }
        Ok(())
    }
}

/// Whether the case needs this schema statement. Skipping the tables that it does not mention saves most of the run
/// time.
fn is_needed(statement: &str, case: &Case) -> bool {
    let words = |text: &str| {
        let words = text.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|word| !word.is_empty());
        words.map(str::to_lowercase).collect::<Vec<_>>()
    };
    let named = words(statement);
    let [create, table, name, ..] = named.as_slice() else { return true };
    if create != "create" || table != "table" {
        return true;
    }
    let mut texts = case.setup.iter().chain(case.run.iter().map(|(statement, _)| statement));
    texts.any(|text| words(text).contains(name))
}

async fn run_statement(connection: &Connection, statement: &str, expected: &Expected) -> Result<(), String> {
    let options = RequestOptions::default();
    if !expected.prepare && expected.binds.is_empty() {
        let answer = connection.query(statement, &[], &options).await;
        return check_response(expected, &server_result(answer)?, None);
    }
    // PREPARE supplies the marker types, which are also needed to encode the values of a QUERY.
    let prepared = match server_result(connection.prepare(statement).await)? {
        Ok(prepared) => prepared,
        Err(error) => return check_response(expected, &Err(error), None),
    };
    if let Some(names) = &expected.bind_names {
        check_names("marker names", names, &prepared.parameters)?;
    }
    if let Some(types) = &expected.bind_types {
        cql_type::check("marker types", types, &prepared.parameters)?;
    }
    let answer = if expected.prepare {
        let values = in_order(&expected.binds, &prepared)?;
        connection.execute_bound(&prepared, client::Binds::InOrder(&values), &options).await
    } else {
        query(connection, statement, expected, &prepared).await?
    };
    check_response(expected, &server_result(answer)?, expected.prepare.then_some(&prepared))
}

async fn query(
    connection: &Connection,
    statement: &str,
    expected: &Expected,
    prepared: &Prepared,
) -> Result<Result<Response, Error>, String> {
    let options = RequestOptions::default();
    Ok(match &expected.binds {
        Binds::InOrder(_) => {
            let values = in_order(&expected.binds, prepared)?;
            connection.query_bound(statement, client::Binds::InOrder(&values), &options).await
        }
        Binds::ByName(_) => {
            let values = by_name(&expected.binds, prepared)?;
            connection.query_bound(statement, client::Binds::ByName(&values), &options).await
        }
    })
}

/// Separates server errors, which a case may expect, from connection failures.
fn server_result<T>(answer: Result<T, Error>) -> Result<Result<T, ServerError>, String> {
    match answer {
        Ok(good) => Ok(Ok(good)),
        Err(Error::Server(error)) => Ok(Err(*error)),
        Err(other) => Err(other.to_string()),
    }
}

/// Values in text order; those given by name go to every marker of that name.
fn in_order(binds: &Binds, prepared: &Prepared) -> Result<Vec<Bind>, String> {
    let markers = &prepared.parameters;
    match binds {
        Binds::InOrder(values) => {
            let value = |(at, value): (usize, &Value)| match markers.get(at) {
                Some(marker) => encode(value, &marker.kind),
                None => encode_unannounced(value),
            };
            values.iter().enumerate().map(value).collect()
        }
        Binds::ByName(values) => {
            let given = markers.iter().filter_map(|marker| Some((marker, values.get(&marker.name)?)));
            given.map(|(marker, value)| encode(value, &marker.kind)).collect()
        }
    }
}

fn by_name(binds: &Binds, prepared: &Prepared) -> Result<Vec<(String, Bind)>, String> {
    let Binds::ByName(values) = binds else { return Ok(Vec::new()) };
    let value = |(name, value): (&String, &Value)| {
        let marker = prepared.parameters.iter().find(|marker| marker.name == *name);
        let value = marker.map_or_else(|| encode_unannounced(value), |marker| encode(value, &marker.kind))?;
        Ok((name.clone(), value))
    };
    values.iter().map(value).collect()
}
