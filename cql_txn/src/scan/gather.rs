//! Takes the rows of a statement that groups, aggregates or sorts them through its projection.

use super::page::{Inside, Position};
use super::{Row, Scan};
use crate::grouping::Values;
use crate::projection::{Projection, size_of};
use crate::result::Portion;
use cql_value::error::Error;
use protocol::Key;

impl Scan {
    /// Whether the rows that are read do not map one to one, and in order, to the rows of the page.
    pub(super) fn gathers(&self) -> bool {
        self.projection.as_ref().is_some_and(|of| of.form().combines() || of.form().needs_all_rows())
    }

    /// Like [`Self::take`]. A page ends only between groups, and a group ends with its partition.
    pub(super) fn gather(&mut self, projection: &mut Projection, key: &Key, portion: &Portion) -> Result<(), Error> {
        if self.wanted() == 0 {
            return Ok(());
        }
        let is_grouped = !projection.form().group_key.is_empty();
        // PER PARTITION LIMIT counts either groups or rows.
        let counts_groups = projection.per_partition.is_some();
        let limit = projection.per_partition.or(self.per_partition);
        let mut left = limit.map(|limit| self.inside().map_or(limit, |inside| limit.min(inside.left)));
        let (mut last, mut resume) = (None, portion.resume.as_deref());
        for row in portion.rows() {
            let values: Values<'_> = row.values().collect();
            let mut is_counted = !counts_groups;
            if !projection.form().combines() {
                let row = projection.output(&values, &[])?;
                projection.gather(row)?;
            } else if !projection.extend_group(&values)? {
                let group = projection.key_of(&values)?;
                if projection.starts_group(&group) {
                    self.close_group(projection)?;
                    if left == Some(0) {
                        resume = None;
                        break;
                    }
                    if self.wanted() == 0 {
                        let Some(last) = last else { return Ok(()) };
                        resume = Some(last);
                        break;
                    }
                    is_counted = true;
                }
                projection.add(group, &values)?;
            }
            (last, left) = (Some(row.clustering), left.map(|left| left.saturating_sub(is_counted.into())));
        }
        let resume = resume.filter(|_| counts_groups || left != Some(0));
        if resume.is_none() && is_grouped {
            self.close_group(projection)?;
        }
        let inside = |clustering: &[u8]| Inside { clustering: clustering.to_vec(), left: left.unwrap_or(u32::MAX) };
        self.position = Some(Position { key: key.clone(), inside: resume.map(inside) });
        Ok(())
    }

    fn close_group(&mut self, projection: &mut Projection) -> Result<(), Error> {
        match projection.close_group()? {
            Some(row) if projection.form().needs_all_rows() => projection.gather(row)?,
            Some((_, row)) => self.push_group(row),
            None => {}
        }
        Ok(())
    }

    /// Takes the groups that a replica has computed, as far as they fit the page. The page must want at least one.
    pub(super) fn take_groups(&mut self, key: Key, groups: &Portion) -> Result<(), Error> {
        let mut resume = groups.resume.as_deref();
        let mut last = None;
        for group in groups.rows() {
            if self.wanted() == 0 {
                resume = last;
                break;
            }
            let projection = self.projection.as_mut().ok_or_else(super::unexpected)?;
            if last.replace(group.clustering).is_none() {
                projection.next_read();
            }
            let row = projection.output_of_group(&group.values().collect::<Values<'_>>())?;
            self.push_group(row);
        }
        let inside = resume.map(|clustering| Inside { clustering: clustering.to_vec(), left: u32::MAX });
        self.position = Some(Position { key, inside });
        Ok(())
    }

    fn push_group(&mut self, row: Row) {
        // The next group cannot be read ahead of the page, so it is taken to be as large as this one.
        self.is_byte_bound |= self.page_bytes.is_some_and(|max| self.rows.encoded().len() + 2 * size_of(&row) > max);
        self.push(row);
    }

    pub(super) fn push(&mut self, row: Row) {
        self.left = self.left.map(|left| left - 1);
        self.rows.push(row.iter().map(Option::as_deref), None);
    }

    /// Moves the rows that were held back to the page, once all have been read.
    pub(super) fn flush(&mut self) -> Result<(), Error> {
        if let Some(mut projection) = self.projection.take_if(|of| of.form().needs_all_rows()) {
            for row in projection.finish()? {
                self.push(row);
            }
            self.warnings.extend(projection.take_warnings());
        }
        if let Some(projection) = &mut self.projection {
            self.warnings.extend(projection.take_warnings());
        }
        if let Some(combined) = self.combined.take() {
            let row = combined.finish(&mut self.warnings)?;
            self.push(row);
        }
        Ok(())
    }
}
