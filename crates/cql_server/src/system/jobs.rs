//! The table `accord.jobs`. The schema stores the progress of each job, so every node reports the same.

use super::tables::{SystemColumn, clustering, partition, regular};
use crate::wire_type::{Cell, WireType, bigint, int, text};
use cql_txn::{Job, JobState, JobWork, Table, quote_name};

const T: WireType = WireType::TEXT;

pub(super) const COLUMNS: &[SystemColumn] = &[
    partition("keyspace_name", T),
    clustering("name", T),
    regular("detail", T),
    regular("percent", WireType::INT),
    regular("role", T),
    regular("rows_changed", WireType::BIGINT),
    regular("rows_per_second", WireType::BIGINT),
    regular("rows_read", WireType::BIGINT),
    regular("state", T),
    regular("statement", T),
    regular("table_name", T),
];

/// The row of a job. `detail` says why it has failed.
pub(crate) fn row(keyspace: &str, table: &Table, name: &str, job: &Job, detail: Option<String>) -> Vec<Cell> {
    let statement = match &job.work {
        JobWork::Statement(statement) => statement.shown.clone(),
        JobWork::Check { column, .. } => {
            let column = table.columns.iter().find(|known| known.id == *column).map_or("", |known| &known.name);
            format!("check the constraints of column {}", quote_name(column))
        }
        JobWork::Erase(_) => "erase the values of the dropped columns".to_owned(),
    };
    let percent = if job.state == JobState::Done { 100 } else { job.progress.as_build().percent() };
    vec![
        text(keyspace),
        text(name),
        detail.and_then(text),
        int(percent.into()),
        job.statement().and_then(|statement| text(&statement.owner.as_ref()?.0)),
        bigint(job.progress.changed.cast_signed()),
        job.rate.and_then(|rate| bigint(rate.get().into())),
        bigint(job.progress.read.cast_signed()),
        text(job.state.name()),
        text(statement),
        text(&table.name),
    ]
}
