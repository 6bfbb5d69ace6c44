//! Records that the application has switched to the target, which ends all copies and repairs.
//!
//! The record is a table option. It therefore holds for an import on any machine and with any role, is part of a backup,
//! and ends with its table.

use crate::catalog::quoted;
use crate::output::say;
use crate::plan::{self, IMPORT_FINISHED};
use crate::rows::{Layout, Statement};
use crate::side::Side;
use crate::{Args, Error, Outcome, survey};

/// Runs `--finish`. With a `source`, it takes only the tables that both clusters have.
pub(crate) async fn finish(args: &Args, source: Option<&Side>, target: &Side) -> Result<Outcome, Error> {
    let target_catalog = survey::target_catalog(target).await?;
    let source_catalog = match source {
        Some(source) => Some(survey::source_catalog(source).await?),
        None => None,
    };
    let wishes = args.wishes();
    let origin = source_catalog.as_ref().unwrap_or(&target_catalog);
    wishes.check_names(source.unwrap_or(target).name, origin).map_err(Error::Usage)?;
    let tables = plan::imported_tables(origin, &target_catalog, &wishes);
    if tables.is_empty() {
        return Err(Error::Usage("the target has none of the tables to finish; check --contact".to_owned()));
    }
    // Even a table that seems finished is altered, because the node that described it may have a stale schema.
    for table in &tables {
        let name = format!("{}.{}", table.keyspace, table.name);
        let text =
            format!("ALTER TABLE {}.{} WITH {IMPORT_FINISHED} = true", quoted(table.keyspace), quoted(table.name));
        let altered = target.write(&[Statement { text, values: Vec::new() }]).await;
        altered.map_err(|error| error.during(&format!("finishing {name}")))?;
        say(&format!("finished {name}"));
    }
    say(&format!("Tables finished: {}. Copies and repairs of them are refused from now on.", tables.len()));
    if args.state.exists() {
        let state = args.state.display();
        say(&format!("note: {state} belongs to a copy that has not ended; --verify shows what the target lacks"));
    }
    Ok(Outcome::Complete)
}

/// Stops a copy or repair that was already running at the switch. Call it before each batch of writes.
pub(crate) async fn check_unfinished(target: &Side, layout: &Layout) -> Result<(), Error> {
    let described = survey::described(target, &layout.keyspace, &layout.table).await;
    let described = described.map_err(|error| error.during(&format!("reading the options of {}", layout.name)))?;
    if plan::is_finished(&described) {
        return Err(Error::Finished(layout.name.clone()));
    }
    Ok(())
}
