//! Copies the rows. Each range reads a page, writes it, and only then moves its cursor and reads the next.

use crate::Error;
use crate::finish::check_unfinished;
use crate::output::say;
use crate::progress::{Counts, Cursor};
use crate::repair::Repairer;
use crate::rows::{self, Layout, Record};
use crate::run::Work;
use crate::scan::{IN_FLIGHT, Scan, find};
use futures_util::{StreamExt, TryStreamExt, stream};

/// The rows of one partition that share a request.
const ROWS_TOGETHER: usize = 32;

/// Copies the rest of the range with this `number`.
pub(crate) async fn copy_range(
    work: &Work<'_>,
    saver: &Repairer<'_>,
    layout: &Layout,
    number: usize,
    cursor: Cursor,
) -> Result<(), Error> {
    let mut scan = Scan::new(work.source, layout, &cursor, work.args.page_rows());
    while let Some(page) = scan.next().await? {
        if layout.has_counters() && !layout.is_new {
            saver.save_counters(layout, &page.records).await?;
        }
        if !page.records.is_empty() {
            check_unfinished(work.target, layout).await?;
        }
        let partitions = page.records.chunk_by(|one, next| one.key.partition == next.key.partition);
        let groups = partitions.flat_map(|partition| partition.chunks(ROWS_TOGETHER));
        let writes = stream::iter(groups).map(|group| write_group(work, layout, group, page.at));
        let refused: Vec<u64> = writes.buffer_unordered(IN_FLIGHT).try_collect().await?;
        let bare = page.records.iter().filter(|record| record.is_bare()).count() as u64;
        let counts = Counts { rows: page.rows, refused: refused.iter().sum(), bare };
        work.progress.borrow_mut().advance(&layout.name, number, scan.state.as_deref(), page.last_token(), counts);
    }
    Ok(())
}

/// Returns how many of the records the target has refused.
async fn write_group(work: &Work<'_>, layout: &Layout, group: &[Record], read_at: i64) -> Result<u64, Error> {
    if group.len() > 1 && write(work, layout, group, read_at).await?.is_none() {
        return Ok(0);
    }
    // One bad row must not keep the others of its batch out.
    let mut refused = 0;
    for record in group {
        if let Some(why) = write(work, layout, std::slice::from_ref(record), read_at).await? {
            refused += 1;
            if work.listing.admits() {
                say(&format!("not copied: {}: {why}", layout.place(&record.key)));
            }
        }
    }
    Ok(refused)
}

/// Returns the reason if the target refuses the records.
async fn write(work: &Work<'_>, layout: &Layout, records: &[Record], read_at: i64) -> Result<Option<String>, Error> {
    let mut statements = Vec::new();
    for record in records {
        let mut known = None;
        if !layout.is_new && rows::has_untimed_list(layout, record) {
            known = find(work.target, &layout.with_all_times(), &record.key).await?;
        }
        statements.extend(rows::copy(layout, record, known.as_ref(), read_at));
    }
    work.write(layout, statements).await
}
