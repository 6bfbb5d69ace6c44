//! Reads the pages that the feed asks for: changes, or the entries of a snapshot.

use crate::changes::{self, BufferedChanges, Wanted};
use crate::fetch::{self, Buffered};
use crate::{Buffer, Error, RowsConfig, Snapshot};
use protocol::message::{EntriesFetched, EntryPosition, FetchEntries, ReadResolved, ResolvedPage};
use protocol::{ChangeLog, Hlc};

/// What a page needs of one buffer.
#[derive(Default)]
pub(crate) struct BufferedPage {
    changes: BufferedChanges,
    gaps: BufferedChanges,
    entries: Buffered,
}

fn wanted(read: &ReadResolved) -> Option<Wanted<'_>> {
    let from = read.fetch.from.as_ref().filter(|from| from.change().is_some())?;
    let bytes = read.bytes.max(1) as usize;
    Some(Wanted { fetch: &read.fetch, from, until: Some(&read.until), tables: &read.tables, bytes })
}

/// Where the gaps start that concern a page of changes to rows.
fn first_gap(read: &ReadResolved) -> Option<EntryPosition> {
    let (log, at) = ChangeLog::of(read.fetch.from.as_ref()?)?;
    (log == ChangeLog::Rows).then(|| ChangeLog::Gaps.position(at))
}

fn wanted_gaps<'a>(read: &'a ReadResolved, from: &'a EntryPosition) -> Wanted<'a> {
    // A rebuild adds one short key for each shard that it has lost.
    Wanted { fetch: &read.fetch, from, until: None, tables: &[], bytes: usize::MAX }
}

impl BufferedPage {
    pub(crate) fn of(buffer: &Buffer, read: &ReadResolved) -> Self {
        match wanted(read) {
            Some(wanted) => {
                let gaps = first_gap(read).map(|from| BufferedChanges::of(buffer, wanted_gaps(read, &from)));
                Self { changes: BufferedChanges::of(buffer, wanted), gaps: gaps.unwrap_or_default(), ..Self::default() }
            }
            None if read.fetch.from.is_none() => Self::default(),
            None => Self { entries: Buffered::of(buffer, &read.fetch), ..Self::default() },
        }
    }
}

/// Adds the rows' part to the `state` of the store. `buffers` are the sealed and the active one.
pub(crate) fn page(
    config: &RowsConfig,
    snapshot: &dyn Snapshot,
    mut buffers: [BufferedPage; 2],
    read: &ReadResolved,
    horizon: Hlc,
    mut state: ResolvedPage,
) -> Result<ResolvedPage, Error> {
    if let Some(from) = first_gap(read) {
        let buffered = buffers.each_mut().map(|buffer| std::mem::take(&mut buffer.gaps));
        let gaps = changes::page(config, snapshot, buffered, wanted_gaps(read, &from), usize::MAX)?;
        if let Some(last) = gaps.pieces.last() {
            state.gap_end = changes::decode(&last.at.key.partition)?.at.hlc();
        }
    }
    Ok(ResolvedPage { entries: entries(config, snapshot, buffers, read, horizon)?, ..state })
}

fn entries(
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
