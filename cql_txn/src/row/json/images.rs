//! The objects of the feed that give whole rows before and after a transaction.

use super::{ChangeJson, cells};
use crate::row::image::{COPIED, merge_into};
use crate::row::{Header, Row, clustering_of, entries, seconds_of};
use protocol::{Entry, HEADER, MemoryPartition, Timestamp};

impl ChangeJson<'_> {
    /// Appends an object for each of the rows `before` that exists then, or after the `written` entries.
    pub(super) fn put_images(
        &self,
        out: &mut String,
        partition: &[u8],
        at: Timestamp,
        before: &[u8],
        written: &[Entry],
    ) -> Option<()> {
        let before = entries(before, COPIED)?;
        let mut after = MemoryPartition(before.iter().cloned().collect());
        merge_into(&mut after, written.to_vec())?;
        let header = Header::open(after.0.get(HEADER).map(|header| &**header))?;
        for (name, value) in &before {
            let old = Row::open(&Header::open(None)?, clustering_of(name)?, value, seconds_of(at))?;
            let new = Row::open(&header, old.clustering, after.0.get(name)?, seconds_of(at))?;
            let has_values = old.stored.deletions.plain.is_none();
            let images = [self.image(&old, has_values)?, self.image(&new, has_values)?];
            let existing = match images {
                [_, Some(_)] => new,
                [Some(_), None] => old,
                [None, None] => continue,
            };
            self.begin(out, "row");
            self.put_key(out, partition, &self.clustering(name, existing.stored)?);
            for (member, image) in [",\"before\":", ",\"after\":"].into_iter().zip(images) {
                out.extend([member, image.as_deref().unwrap_or("null")]);
            }
            if !has_values {
                out.push_str(",\"values_omitted\":true");
            }
            out.push('}');
        }
        Some(())
    }

    /// An object with the row's values. The inner `None` means that the row does not exist.
    fn image(&self, row: &Row<'_>, has_values: bool) -> Option<Option<String>> {
        if !has_values {
            return row.end(row.exists_without(&self.table.dropped_ids()).then(|| "{}".to_owned()));
        }
        let mut columns =
            cells::by_column(self.table, row.stored, |cell| cell.value.is_some() && row.is_visible(cell))?;
        columns.retain_mut(cells::ColumnCells::make_whole);
        let mut out = String::from("{");
        for column in &columns {
            column.put_whole(&mut out)?;
        }
        Some((row.liveness().is_some() || !columns.is_empty()).then(|| out + "}"))
    }
}
