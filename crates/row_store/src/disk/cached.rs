//! Reads a version of the tree from the block cache alone, so that a small query needs no other thread.

use super::blocks::{Budget, Newest};
use super::tables::{Tables, is_unusual};
use crate::{Error, Scan, Snapshot, Summary, VectorCodes, key};
use protocol::{Bytes, Span, TableId, VectorQuery};
use std::sync::Arc;

/// See [`Snapshot::cached`].
pub(super) struct CachedTables<'a> {
    tables: &'a Tables,
    summary: Arc<Summary>,
    budget: Budget,
}

impl<'a> CachedTables<'a> {
    pub(super) fn new(tables: &'a Tables, summary: Arc<Summary>) -> Self {
        Self { tables, summary, budget: Budget::new() }
    }

    fn newest_in(&self, span: &Span) -> Result<Newest<'_>, Error> {
        self.tables.newest_in(span, Some(&self.budget))?.ok_or(Error::NotCached)
    }
}

/// Passes the further entries of `newest` to `visit`, until it returns false.
fn visit_rest(newest: &mut Newest<'_>, mut visit: impl FnMut(&[u8], &[u8]) -> bool) -> Result<(), Error> {
    while let Some((stored, value)) = newest.next()? {
        if is_unusual(stored, value) {
            return Err(Error::NotCached);
        }
        if value.is_some_and(|value| !visit(stored, value)) {
            break;
        }
    }
    Ok(())
}

fn next_copy(newest: &mut Newest<'_>) -> Result<Option<(Bytes, Bytes)>, Error> {
    let mut entry = None;
    visit_rest(newest, |stored, value| {
        entry = Some((Bytes::copy_of(stored), Bytes::copy_of(value)));
        false
    })?;
    Ok(entry)
}

impl Snapshot for CachedTables<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        let span = Span { start: Bytes::copy_of(key), end: Some(key::successor(key)) };
        Ok(next_copy(&mut self.newest_in(&span)?)?.map(|(_, value)| value))
    }

    fn scan(&self, span: &Span, backwards: bool) -> Scan<'_> {
        if span.is_empty() {
            return Box::new(std::iter::empty());
        }
        let mut rest = Some(if backwards { Err(Error::NotCached) } else { self.newest_in(span) });
        // It ends with its first error, because further entries would follow a gap.
        Box::new(std::iter::from_fn(move || {
            let mut newest = match rest.take()? {
                Ok(newest) => newest,
                Err(error) => return Some(Err(error)),
            };
            let entry = next_copy(&mut newest).transpose()?;
            rest = entry.is_ok().then_some(Ok(newest));
            Some(entry)
        }))
    }

    fn visit(&self, span: &Span, visit: &mut dyn FnMut(&[u8], &[u8]) -> bool) -> Result<(), Error> {
        if span.is_empty() { Ok(()) } else { visit_rest(&mut self.newest_in(span)?, visit) }
    }

    fn vector_codes(&self, _: TableId, _: &Span, _: &VectorQuery) -> Result<Option<Vec<Arc<VectorCodes>>>, Error> {
        Err(Error::NotCached)
    }

    fn summary(&self) -> Result<Arc<Summary>, Error> {
        Ok(Arc::clone(&self.summary))
    }

    fn checkpoint(&self) -> u64 {
        self.tables.checkpoint()
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use crate::disk::testing::{TestTree, noise, reads_of};
    use crate::{Error, Snapshot, key};
    use protocol::Span;

    #[test]
    fn it_has_the_newest_entries_once_their_blocks_are_cached_and_reads_no_file() {
        let test = TestTree::new("cached", 64 << 20);
        test.write((0..4000).map(|row| (row, Some(row))));
        test.write([(20, None), (21, Some(7))].into_iter());
        let tables = test.tree.current().tables;
        let span = Span { start: TestTree::key(19), end: Some(TestTree::key(23)) };
        let scan = |span: &Span| tables.cached().unwrap().scan(span, false).collect::<Result<Vec<_>, _>>();
        let idle = reads_of(|| ());
        assert_eq!(reads_of(|| assert!(matches!(scan(&span), Err(Error::NotCached)))), idle);
        tables.visit(&span, &mut |_, _| true).unwrap();
        let expected = [(19, 19), (21, 7), (22, 22)].map(|(row, value)| (TestTree::key(row), noise(value)));
        assert_eq!(reads_of(|| assert_eq!(scan(&span).unwrap(), expected)), idle);
        assert_eq!(
            [20, 21].map(|row| tables.cached().unwrap().get(&TestTree::key(row)).unwrap()),
            [None, Some(noise(7))]
        );
        assert!(matches!(scan(&key::all_entries()), Err(Error::NotCached)));
    }
}
