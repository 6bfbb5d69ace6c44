//! Runs the migration on the files, before the row store starts its threads.

use super::Migration;
use crate::disk::compactor::merge_all;
use crate::disk::levels::merge_levels;
use crate::disk::store::Shared;
use crate::disk::tree::Version;
use crate::{Error, Summary};
use std::time::{Duration, Instant};
use tracing::info;

/// Bytes that one step of the migration converts, and the interval between its progress lines.
const MIGRATION_BYTES: usize = 32 << 20;
const MIGRATION_REPORT: Duration = Duration::from_secs(2);

impl Shared {
    /// Converts the partitions of the first release, if there are any.
    pub(crate) fn migrate(&self) -> Result<(), Error> {
        let mut migration = Migration::default();
        let mut reported = None::<Instant>;
        let legacy_bytes = self.tree.current().tables.size();
        loop {
            let Version { tables, summary, .. } = self.tree.current();
            let Some(changes) = migration.step(&*self.format, &*tables, Summary::clone(&summary), MIGRATION_BYTES)?
            else {
                break;
            };
            drop(tables);
            self.tree.write(changes.into_iter().map(Ok), None)?;
            if reported.is_none_or(|at| at.elapsed() > MIGRATION_REPORT) {
                let partitions = migration.partitions;
                let percent = (migration.bytes * 100 / legacy_bytes.max(1)).min(99);
                info!(
                    "migrating the rows to the new format: {partitions} partitions, at least {percent} %; it is safe to stop the node"
                );
                reported = Some(Instant::now());
            }
            while self.can_merge(legacy_bytes.min(self.tree.current().live_size())) && merge_levels(&self.tree)? {}
        }
        if migration.partitions > 0 {
            if self.can_merge(self.tree.current().live_size()) {
                merge_all(&self.tree)?;
            }
            info!("migrated {} partitions to the new row format", migration.partitions);
        }
        Ok(())
    }
}
