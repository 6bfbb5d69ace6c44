//! Resolves the statements on a job that exists. Only the binder of statements can resolve CREATE JOB.

use super::{check_distinct, check_name, keyspace_of};
use crate::Schema;
use crate::ddl::{Ddl, JobChange};
use cql_syntax::ast::{JobAction, JobStatement, Name, TableOption};
use cql_value::error::{Class, Error};
use std::num::NonZeroU32;

const NAME_MAX: usize = 128;

/// Checks the name of a new job.
pub fn check_job_name(name: &Name) -> Result<(), Error> {
    check_name(name, "job", NAME_MAX, Class::Invalid)?;
    match name.text.split_once('_') {
        Some(("check" | "erase", rest)) if rest.starts_with(|next: char| next.is_ascii_digit()) => {
            Err(Error::invalid(name.at, "such names are reserved for the jobs of ALTER TABLE; choose another"))
        }
        _ => Ok(()),
    }
}

/// The [`crate::Job::rate`] that the WITH clause of a job sets.
pub fn job_rate(options: &[TableOption]) -> Result<Option<NonZeroU32>, Error> {
    check_distinct(options)?;
    let mut rate = None;
    for TableOption { name, value } in options {
        if name.text != "rows_per_second" {
            return Err(Error::syntax(name.at, format!("unknown job option {}; use rows_per_second", name.text)));
        }
        let wrong =
            |_| Error::config(name.at, format!("rows_per_second must be a count, or 0 for no limit, not {value}"));
        rate = NonZeroU32::new(value.to_string().parse().map_err(wrong)?);
    }
    Ok(rate)
}

pub(super) fn existing(statement: &JobStatement, schema: &Schema, current: Option<&str>) -> Result<Ddl, Error> {
    let keyspace = keyspace_of(&statement.name, current)?;
    let Name { text: name, at } = statement.name.name.clone();
    let change = match &statement.action {
        JobAction::Create { .. } => return Err(Error::server("internal error: CREATE JOB was not bound")),
        JobAction::Alter(options) => JobChange::Pace(job_rate(options)?),
        JobAction::Cancel => JobChange::Cancel,
        JobAction::Resume => JobChange::Resume,
        JobAction::Drop { if_exists } => JobChange::Drop { if_exists: *if_exists },
    };
    let Some((table, job)) = schema.keyspaces.get(&keyspace).and_then(|of| of.job(&name)) else {
        if change == (JobChange::Drop { if_exists: true }) {
            return Ok(Ddl::Job { keyspace, name, id: 0, written: None, change });
        }
        return Err(Error::missing(at, format!("job {keyspace}.{name} does not exist; accord.jobs lists the jobs")));
    };
    let written = match job.statement().and_then(|statement| statement.tables.last()) {
        Some(target) => (target.keyspace.clone(), target.name.clone()),
        None => (keyspace.clone(), table.name.clone()),
    };
    Ok(Ddl::Job { keyspace, name, id: job.id, written: Some(written), change })
}
