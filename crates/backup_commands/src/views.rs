//! Waits for the views and unique indexes that a restore has the cluster build again.

use crate::Error;
use crate::nodes::Nodes;
use crate::text::{Reporter, listed, plain};
use cql_txn::{Build, Schema};
use protocol::{Micros, TableId};
use std::collections::BTreeSet;

const POLL_PERIOD: Micros = Micros::from_millis(200);

/// The tables of a restored `schema` that get their rows from a build.
pub(crate) fn unbuilt(schema: &Schema) -> impl Iterator<Item = TableId> {
    schema.tables().filter(|(_, table)| table.build().is_active()).map(|(_, table)| table.id)
}

/// Names the views of a restored `schema` that stay unusable.
pub(crate) fn warn_of_failed(nodes: &Nodes, schema: &Schema) {
    for (keyspace, _, view) in schema.views().filter(|(_, table, _)| matches!(table.build(), Build::Failed(_))) {
        let title = plain(view.title(&keyspace.name));
        nodes
            .env
            .log(&format!("warning: the build of {title} had failed before the backup, so its copy has no effect"));
    }
}

/// The roles of the backup end the command's login. Its password may be valid among them too.
async fn refresh(nodes: &mut Nodes) -> Result<(), Error> {
    if nodes.describe().await.is_ok() {
        return Ok(());
    }
    *nodes = Nodes::connect(&nodes.target).await.map_err(|error| {
        Error::Failed(format!(
            "the backup is restored, but this command cannot follow the builds, which go on; keep clients away \
             until accord.view_builds shows that they are done, and if the roles were restored, log in with a password \
             of the backup: {error}"
        ))
    })?;
    Ok(())
}

/// Call it once the tables have their names. Fails unless each of the `views` is built or dropped.
pub(crate) async fn await_builds(nodes: &mut Nodes, views: BTreeSet<TableId>) -> Result<(), Error> {
    if views.is_empty() {
        return Ok(());
    }
    // The schema is still the one from before the tables had their names.
    for view in
        nodes.schema.tables().filter(|(_, table)| views.contains(&table.id)).filter_map(|(_, table)| table.view())
    {
        let name = plain(view.name);
        let base = plain(view.base);
        nodes.env.log(&format!(
            "warning: {name} of table {base} is built again, because its rows in the backup may differ from the table's"
        ));
    }
    let mut reporter = Reporter::new(&nodes.env);

    loop {
        refresh(nodes).await?;
        let mut active = Vec::new();
        let mut failed = Vec::new();
        for (keyspace, table) in nodes.schema.tables().filter(|(_, table)| views.contains(&table.id)) {
            let Some(title) = table.view().map(|view| plain(view.title(&keyspace.name))) else { continue };
            match table.build().redacted() {
                Build::Done => {}
                Build::Failed(why) => failed.push(format!("{title}: {}", plain(why))),
                build => active.push(format!("{title} ({} %)", build.percent())),
            }
        }
        if active.is_empty() && failed.is_empty() {
            return Ok(());
        }
        if active.is_empty() {
            let failed = listed(failed, "\n  ");
            return Err(Error::Failed(format!(
                "the rows are restored, but these could not be built; correct the rows and create them again; \
                 accord.view_builds names any duplicates\n  {failed}"
            )));
        }
        reporter.report(|| format!("building {}", listed(active, ", ")));
        nodes.env.sleep(POLL_PERIOD).await;
    }
}
