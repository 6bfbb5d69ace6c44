//! The history of a list-append run and its JSON file format.

use std::collections::BTreeMap;
use std::io::{BufWriter, Write};
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::error::Error;

/// All operations of a finished run. `accordd-sim check` verifies the saved file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct History {
    pub ops: Vec<Op>,
    /// Final contents of each list, by key. A missing key means an empty list.
    pub finals: BTreeMap<u32, Vec<u32>>,
}

/// One transaction of one client.
///
/// `id` is unique and is the value that the transaction appends. `reads` holds the lists as they were before that
/// append, and is empty unless the transaction was applied. `appends` has no duplicate keys. Times are nanoseconds on
/// one monotonic clock; equal times count as concurrent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Op {
    pub id: u32,
    pub client: u32,
    /// Position of the node among the contacts. An interactive transaction uses them all, and has their number.
    pub node: u32,
    pub invoke: u64,
    pub complete: u64,
    pub outcome: Outcome,
    pub reads: Vec<(u32, Vec<u32>)>,
    pub appends: Vec<u32>,
    /// The error, if the transaction was not applied or its outcome is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// The outcome of a transaction as observed by its client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    Applied,
    NotApplied,
    Unknown,
}

impl History {
    /// Writes the history as one object of JSON.
    ///
    /// *Errors*: [`Error::History`].
    pub fn save(&self, path: &Path) -> Result<(), Error> {
        let write = || {
            let mut file = BufWriter::new(std::fs::File::create(path)?);
            serde_json::to_writer(&mut file, self)?;
            file.flush()
        };
        write().map_err(|error| Error::History { path: path.to_owned(), reason: error.to_string() })
    }

    /// Reads a history written by [`History::save`].
    ///
    /// *Errors*: [`Error::History`], with the line and column of a parse error.
    pub fn load(path: &Path) -> Result<Self, Error> {
        let fail = |reason: String| Error::History { path: path.to_owned(), reason };
        let text = files::read_text(path).map_err(|error| fail(error.to_string()))?;
        serde_json::from_str(&text).map_err(|error| fail(error.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn history_round_trips_and_a_corrupt_file_is_rejected() {
        let op = Op {
            id: 7,
            client: 1,
            node: 2,
            invoke: 10,
            complete: 20,
            outcome: Outcome::Applied,
            reads: vec![(3, vec![5, 6])],
            appends: vec![3],
            error: None,
        };
        let history = History { ops: vec![op], finals: BTreeMap::from([(3, vec![5, 6, 7])]) };
        let path = std::env::temp_dir().join(format!("history-{}", std::process::id()));
        history.save(&path).expect("write the output");
        assert_eq!(History::load(&path).expect("read"), history);
        std::fs::write(&path, r#"{"ops": [], "finals": {"x": []}}"#).expect("write the output");
        let refused = History::load(&path).expect_err("damaged").to_string();
        assert!(refused.contains("line 1"), "{refused}");
        std::fs::remove_file(&path).expect("remove test files");
    }
}
