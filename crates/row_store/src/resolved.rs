//! Reads the pages that the feed asks for: changes, or the entries of a snapshot.

use crate::changes::{self, BufferedChanges, Wanted};
use crate::fetch::{self, Buffered};
use crate::{Buffer, Error, RowsConfig, Snapshot};
use protocol::Hlc;
use protocol::message::{EntriesFetched, EntryPosition, FetchEntries, ReadResolved};

/// What a page needs of one buffer.
#[derive(Default)]
pub(crate) struct BufferedPage {
    changes: BufferedChanges,
    entries: Buffered,
}

fn wanted(read: &ReadResolved) -> Option<Wanted<'_>> {
    let from = read.fetch.from.as_ref().filter(|from| from.change().is_some())?;
    let bytes = read.bytes.max(1) as usize;
    Some(Wanted { fetch: &read.fetch, from, until: Some(&read.until), tables: &read.tables, bytes })
}

impl BufferedPage {
    pub(crate) fn of(buffer: &Buffer, read: &ReadResolved) -> Self {
        match wanted(read) {
            Some(wanted) => Self { changes: BufferedChanges::of(buffer, wanted), ..Self::default() },
            None if read.fetch.from.is_none() => Self::default(),
            None => Self { entries: Buffered::of(buffer, &read.fetch), ..Self::default() },
        }
    }
}

/// `buffers` are the sealed and the active one.
pub(crate) fn page(
    config: &RowsConfig,
    snapshot: &dyn Snapshot,
    buffers: [BufferedPage; 2],
    read: &ReadResolved,
    horizon: Hlc,
) -> Result<EntriesFetched, Error> {
    if let Some(wanted) = wanted(read) {
        return changes::page(config, snapshot, buffers.map(|buffer| buffer.changes), wanted, usize::MAX);
    }
    let Some(from) = &read.fetch.from else { return Ok(EntriesFetched::default()) };
    let buffers = buffers.map(|buffer| buffer.entries);
    let bounds = (horizon, usize::MAX);
    let mut page = fetch::page(config, snapshot, &buffers, &read.fetch, Some(read.until.clone()), bounds)?;
    page.next.take_if(|next| *next >= read.until);
    if !from.name.is_empty() {
        // The reader merges the rows of several replicas, and needs the deletions of each of them.
        let start = EntryPosition::start_of(from.key.clone());
        let after = EntryPosition { name: vec![0].into(), ..start.clone() };
        let header = FetchEntries { ranges: read.fetch.ranges.clone(), from: Some(start) };
        let header = fetch::page(config, snapshot, &buffers, &header, Some(after), bounds)?;
        page.pieces.splice(..0, header.pieces);
    }
    Ok(page)
}
