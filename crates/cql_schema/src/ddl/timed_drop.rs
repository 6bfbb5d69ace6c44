//! The steps of `ALTER TABLE … DROP column USING TIMESTAMP`.
//!
//! The coordinator *closes* the column, waits until the nodes know that, and looks for a newer value. No node acknowledges
//! a value for a column that it knows to be closed, so the scan sees every acknowledged one. A column stays closed once it
//! is dropped, for the writes that are still in flight.

use super::{Ddl, TableChange, invalid};
use crate::Table;
use cql_value::error::Error;
use serde::{Deserialize, Serialize};

/// The id of a column follows. The value is the version of the schema since which it is closed.
const OPTION_PREFIX: &str = "closed:";

/// What happens to the columns of a [`TableChange::TimedDrop`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum DropStep {
    /// The columns take no further values.
    Close,
    /// The columns take values again.
    Reopen,
    /// The columns are dropped.
    Finish {
        /// The version of the schema that the nodes had before the scan. The columns must have been closed ever since.
        scanned: u64,
        /// The time to record.
        micros: i64,
    },
}

fn option(column: u16) -> String {
    format!("{OPTION_PREFIX}{column}")
}

impl Ddl {
    /// If the statement drops columns, this step for them.
    pub fn drop_step(&self, step: DropStep) -> Option<Self> {
        let mut ddl = self.clone();
        let Self::AlterTable { change, .. } = &mut ddl else { return None };
        let if_exists = matches!(change, TableChange::DropIfExists(_));
        let (TableChange::Drop(names) | TableChange::DropIfExists(names)) = change else { return None };
        *change = TableChange::TimedDrop { if_exists, names: std::mem::take(names), step };
        Some(ddl)
    }
}

impl Table {
    /// The ids of the columns that `DROP … USING TIMESTAMP` is dropping or has dropped.
    pub fn closed_columns(&self) -> impl Iterator<Item = u16> {
        self.options.keys().filter_map(|name| name.strip_prefix(OPTION_PREFIX)?.parse().ok())
    }

    /// Whether some of them are not dropped yet.
    pub fn is_dropping_columns(&self) -> bool {
        self.closed_columns().any(|id| self.columns.iter().any(|column| column.id == id))
    }

    /// For a restored table, whose DROP no coordinator will finish.
    pub fn reopen_columns(&mut self) {
        self.options.retain(|name, _| !name.starts_with(OPTION_PREFIX));
    }

    pub(super) fn take_drop_step(
        &mut self,
        if_exists: bool,
        names: &[String],
        step: DropStep,
        version: u64,
    ) -> Result<(), Error> {
        for name in names {
            let Some(option) = self.column(name).map(|column| option(column.id)) else { continue };
            let closed_since = self.options.get(&option).and_then(|text| text.parse::<u64>().ok());
            match step {
                DropStep::Close => drop(self.options.insert(option, closed_since.unwrap_or(version).to_string())),
                DropStep::Reopen => drop(self.options.remove(&option)),
                DropStep::Finish { scanned, .. } if closed_since.is_some_and(|since| since <= scanned) => {}
                DropStep::Finish { .. } => {
                    return Err(invalid(format!("column {name} was changed by a concurrent statement; try again")));
                }
            }
        }
        let DropStep::Finish { micros, .. } = step else { return Ok(()) };
        self.change(&TableChange::DropRecorded { if_exists, names: names.to_vec(), micros }, version)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ddl::{apply_body, apply_ddl};
    use crate::{Schema, testing};

    fn run(schema: &Schema, text: &str) -> Schema {
        apply_ddl(schema, &testing::ddl(schema, text)).unwrap().0
    }

    fn open() -> Schema {
        run(&testing::schema(), "CREATE TABLE t (k int PRIMARY KEY, x int)")
    }

    fn ddl(step: DropStep) -> Ddl {
        testing::ddl(&open(), "ALTER TABLE t DROP x").drop_step(step).unwrap()
    }

    fn take(schema: &Schema, step: DropStep) -> Result<Schema, Error> {
        Ok(apply_body(schema, &ddl(step).encode(schema)?)?.0)
    }

    #[test]
    fn a_drop_finishes_only_if_its_column_has_been_closed_since_the_scan() {
        let closed = take(&open(), DropStep::Close).unwrap();
        let finish = DropStep::Finish { scanned: closed.version, micros: 5 };
        assert_eq!(take(&closed, DropStep::Close).unwrap(), closed, "two statements do not hinder each other");
        let reopened = take(&closed, DropStep::Reopen).unwrap();
        let dropped = take(&closed, finish).unwrap();
        let table = dropped.table("bank", "t").unwrap();
        assert_eq!((table.column("x"), table.is_dropping_columns()), (None, false));
        assert_eq!(table.options["closed:1"], closed.version.to_string());
        for changed in [take(&reopened, DropStep::Close).unwrap(), reopened, run(&dropped, "ALTER TABLE t ADD x int")] {
            assert!(take(&changed, finish).unwrap_err().message.contains("concurrent statement"));
        }
    }

    #[test]
    fn a_column_that_cannot_be_dropped_is_not_closed() {
        assert!(take(&run(&open(), "CREATE INDEX ON t (x)"), DropStep::Close).unwrap_err().message.contains("index"));
    }

    #[test]
    fn the_steps_are_pinned() {
        let finish = DropStep::Finish { scanned: 3, micros: 5 };
        for (step, end) in [
            (DropStep::Close, &b"\xa5Close"[..]),
            (DropStep::Reopen, b"\xa6Reopen"),
            (finish, b"\x81\xa6Finish\x92\x03\x05"),
        ] {
            let body = ddl(step).encode(&open()).unwrap();
            let start = b"\x81\xaaAlterTable\x94\xa4bank\xa1t\xc2\x81\xa9TimedDrop\x93\xc2\x91\xa1x";
            assert_eq!((body.version, body.bytes.to_vec()), (5, [start, end].concat()));
        }
    }
}
