//! Says which pages must show whole transactions, although their statement has asked for no snapshot.

use super::{Access, Scan, Scanned};

/// When the separate reads of a page must be those of one snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Isolation {
    /// A further page of rows, or the rows that an index finds.
    Never,
    /// A statement with `LIMIT 1`. One row comes from one read, but only a snapshot shows that there is none.
    UnlessOneRow,
    /// A first page, which may turn out to be the whole result.
    UnlessPaged,
    /// An aggregate, or a result that cannot have a further page.
    Always,
}

impl Isolation {
    /// Whether the client may get `page` although it was read without a snapshot.
    pub fn admits(self, page: &Scanned) -> bool {
        match self {
            Self::Never => true,
            Self::UnlessOneRow => !page.rows.is_empty(),
            Self::UnlessPaged => page.next.is_some(),
            Self::Always => false,
        }
    }
}

impl Scan {
    /// What the page needs. Call it before the scan has accepted any result.
    pub fn isolation(&self) -> Isolation {
        let form = self.projection.as_ref().map(|projection| projection.form());
        let uses_index = !matches!(self.access(), Access::Partitions | Access::TokenRange)
            || form.is_some_and(|form| form.nearest.is_some());
        if self.combined.is_some() || form.is_some_and(|form| form.combines()) {
            Isolation::Always
        } else if uses_index || self.position.is_some() {
            Isolation::Never
        } else if self.left == Some(1) && !self.gathers() {
            Isolation::UnlessOneRow
        } else if self.page_size.is_some() {
            Isolation::UnlessPaged
        } else {
            Isolation::Always
        }
    }
}
