//! Reads one page of whole entries from the rows of several slices of the ring.

use crate::fetch::{self, Buffered, PAGE_BYTES};
use crate::{Buffer, Error, RowsConfig, Snapshot};
use protocol::Hlc;
use protocol::message::{EntriesFetched, FetchEntries, Piece};
use std::sync::Arc;

/// The least that a stored key has besides its partition key and name, in bytes.
const KEY_OVERHEAD: usize = 12;

/// The state of one [`crate::Rows`], as far as a page needs it.
pub struct PageSource {
    pub(crate) config: Arc<RowsConfig>,
    pub(crate) snapshot: Arc<dyn Snapshot>,
    /// The buffer that is being flushed, unless `snapshot` contains it.
    pub(crate) sealed: Option<Arc<Buffer>>,
    pub(crate) active: Buffered,
}

/// The page for which the `sources` were captured, purged at `horizon`. Their tokens must ascend. It blocks on the disk,
/// and can run on any thread.
pub fn page_of(mut sources: Vec<PageSource>, fetch: &FetchEntries, horizon: Hlc) -> Result<EntriesFetched, Error> {
    // In a large table the slice in which the page starts fills it, and the others then have nothing to read.
    let start = fetch.from.as_ref().map(|from| from.key.routing.token);
    let first = sources.iter().position(|source| start.is_none_or(|token| source.config.tokens.contains(&token)));
    sources.rotate_left(first.unwrap_or(0));
    let mut page = EntriesFetched::default();
    for PageSource { config, snapshot, sealed, active } in sources {
        let sealed = sealed.map(|sealed| Buffered::of(&sealed, fetch)).unwrap_or_default();
        let end = page.next.take();
        let own = crate::turn::run(|| {
            fetch::page(&config, &*snapshot, &[sealed, active], fetch, end, (horizon, usize::MAX))
        })?;
        page.pieces.retain(|piece| own.next.as_ref().is_none_or(|next| piece.at < *next));
        page.pieces.extend(own.pieces);
        page.pieces.sort_by(|one, other| one.at.cmp(&other.at));
        page.next = own.next;
        if let Some(excess) = first_excess(&page.pieces) {
            page.next = Some(page.pieces[excess].at.clone());
            page.pieces.truncate(excess);
        }
    }
    Ok(page)
}

/// The index of the first piece that begins after the page is full.
fn first_excess(pieces: &[Piece]) -> Option<usize> {
    let mut bytes = 0;
    pieces.iter().position(|piece| {
        let is_full = bytes >= PAGE_BYTES.get();
        bytes += KEY_OVERHEAD + piece.at.key.partition.len() + piece.at.name.len() + piece.bytes.len();
        is_full
    })
}
