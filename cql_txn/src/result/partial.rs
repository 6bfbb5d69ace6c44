//! The result of a paged read that does not answer its whole statement.
//!
//! ```text
//! partial   budget for another attempt, or 0 | columns | portion*
//! portion   length | row* | 0, or length + 1 and the clustering key to continue after
//! row       clustering key, empty for an aggregate | value*
//! ```

use cql_value::encoding::{Reader, put_bytes, put_count, put_nullable};

/// Rows of a paged SELECT, with their positions. Only a [`crate::Scan`] can use them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Partial {
    /// Set if the whole result may fit one page: the byte budget with which to repeat the transaction.
    pub(crate) retry_budget: Option<u32>,
    /// One for each of the first reads of the plan. Only the last may be incomplete.
    pub(crate) portions: Vec<Portion>,
}

impl Partial {
    /// The size of its rows.
    pub fn bytes(&self) -> usize {
        self.portions.iter().map(|portion| portion.rows.len()).sum()
    }
}

/// Consecutive rows of one partition. For an aggregate, they hold the arguments of its functions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Portion {
    pub(crate) columns: usize,
    /// The encoded rows.
    pub(crate) rows: Vec<u8>,
    /// If the partition may have further rows, the clustering key that they follow.
    pub(crate) resume: Option<Vec<u8>>,
}

/// One row of a [`Portion`].
#[derive(Clone, Copy)]
pub(crate) struct PortionRow<'a> {
    pub(crate) clustering: &'a [u8],
    values: &'a [u8],
}

impl Partial {
    pub(super) fn put(&self, out: &mut Vec<u8>) {
        put_count(out, self.retry_budget.unwrap_or_default() as usize);
        put_count(out, self.portions.first().map_or(0, |portion| portion.columns));
        put_count(out, self.portions.len());
        for portion in &self.portions {
            portion.put(out);
        }
    }

    pub(super) fn take(from: &mut Reader<'_>) -> Option<Self> {
        let retry_budget = Some(from.count()? as u32).filter(|budget| *budget > 0);
        let (columns, count) = (from.count()?, from.count_of(2)?);
        Some(Self { retry_budget, portions: (0..count).map(|_| Portion::take(from, columns)).collect::<Option<_>>()? })
    }
}

impl Portion {
    pub(super) fn put(&self, out: &mut Vec<u8>) {
        put_bytes(out, &self.rows);
        put_nullable(out, self.resume.as_deref());
    }

    pub(super) fn take(from: &mut Reader<'_>, columns: usize) -> Option<Self> {
        let rows = from.bytes()?;
        let mut rest = Reader(rows);
        while !rest.is_empty() {
            take_row(&mut rest, columns)?;
        }
        Some(Self { columns, rows: rows.to_vec(), resume: from.nullable()?.map(<[u8]>::to_vec) })
    }

    pub(crate) fn rows(&self) -> impl Iterator<Item = PortionRow<'_>> {
        let mut rest = Reader(&self.rows);
        std::iter::from_fn(move || take_row(&mut rest, self.columns))
    }

    pub(crate) fn retain(&mut self, mut is_kept: impl FnMut(PortionRow<'_>) -> bool) {
        let mut kept = Vec::new();
        for row in self.rows().filter(|row| is_kept(*row)) {
            put_bytes(&mut kept, row.clustering);
            kept.extend_from_slice(row.values);
        }
        self.rows = kept;
    }
}

impl<'a> PortionRow<'a> {
    /// The row's values; `None` is null.
    pub(crate) fn values(self) -> impl Iterator<Item = Option<&'a [u8]>> {
        let mut rest = Reader(self.values);
        std::iter::from_fn(move || rest.nullable())
    }
}

fn take_row<'a>(from: &mut Reader<'a>, columns: usize) -> Option<PortionRow<'a>> {
    let clustering = from.bytes()?;
    let values = from.0;
    for _ in 0..columns {
        from.nullable()?;
    }
    Some(PortionRow { clustering, values: &values[..values.len() - from.0.len()] })
}
