//! `--undo`: puts back what repairs have deleted or overwritten. It needs no source, and can be repeated.

use crate::output::{Listing, say};
use crate::rows::{self, Layout, SavedRow};
use crate::scan::{IN_FLIGHT, find};
use crate::side::Side;
use crate::undo_file::UndoReader;
use crate::{Args, Error, Outcome, plan, survey};
use futures_util::future::try_join_all;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io;
use std::path::Path;

/// The size of the lines whose rows are in work at once, unless one is larger.
const BATCH_BYTES_MAX: usize = 4 << 20;

pub(crate) async fn undo(args: &Args, target: &Side) -> Result<Outcome, Error> {
    let files = open_all(args, target)?;
    let layouts = plan::target_layouts(&survey::target_catalog(target).await?);
    let listing = Listing::new(args.list_max);
    let mut restored = 0u64;
    let mut failed = 0;
    for (path, mut reader) in files {
        let unreadable = |error| Error::Failed(format!("undo file {}: {error}", path.display()));
        while let Some(batch) = next_batch(&mut reader).map_err(unreadable)? {
            let outcomes = try_join_all(batch.iter().map(|saved| put_back(target, &layouts, saved))).await;
            let outcomes = outcomes.map_err(|error| Error::Failed(format!("{error}; run the same command again")))?;
            for (saved, obstacles) in batch.iter().zip(outcomes) {
                if obstacles.is_empty() {
                    restored += 1;
                } else {
                    failed += 1;
                }
                for why in obstacles.iter().take_while(|_| listing.admits()) {
                    say(&format!("not put back: {}: {why}", saved.row));
                }
            }
        }
        if reader.rows_left > 0 {
            say(&format!("not put back: {} rows of {} are damaged or missing", reader.rows_left, path.display()));
            failed += reader.rows_left;
        }
    }
    say(&format!("Rows put back: {restored}. Not put back, or only in part: {failed}."));
    Ok(if failed == 0 { Outcome::Complete } else { Outcome::Incomplete })
}

/// Checks every file before anything is written. The latest repair comes first.
fn open_all<'a>(args: &'a Args, target: &Side) -> Result<Vec<(&'a Path, UndoReader)>, Error> {
    let mut files = Vec::new();
    for path in &args.undo {
        let unusable = |why: String| Error::Usage(format!("undo file {}: {why}", path.display()));
        let reader = UndoReader::open(path).map_err(|error| unusable(error.to_string()))?;
        let named = target.cluster.identity();
        if reader.cluster != named {
            return Err(unusable(format!("it is from cluster {:?}, and --contact names {named:?}", reader.cluster)));
        }
        files.push((path.as_path(), reader));
    }
    files.sort_by_key(|(_, reader)| Reverse(reader.began));
    Ok(files)
}

fn next_batch(reader: &mut UndoReader) -> io::Result<Option<Vec<SavedRow>>> {
    let mut batch = Vec::new();
    let mut bytes = 0;
    while batch.len() < IN_FLIGHT
        && bytes < BATCH_BYTES_MAX
        && let Some((row, row_bytes)) = reader.next_row()?
    {
        batch.push(row);
        bytes += row_bytes;
    }
    Ok((!batch.is_empty()).then_some(batch))
}

/// Returns the reasons why the row, or a part of it, is not back.
async fn put_back(target: &Side, layouts: &BTreeMap<String, Layout>, saved: &SavedRow) -> Result<Vec<String>, Error> {
    let Some(layout) = layouts.get(&saved.table) else {
        return Ok(vec!["the target has no such table".to_owned()]);
    };
    let Some(key) = saved.key(layout) else {
        return Ok(vec!["the table has another primary key now".to_owned()]);
    };
    let before = saved.put_back(layout, &key, find(target, layout, &key).await?.as_ref(), target.now());
    if before.statements.is_empty() {
        return Ok(before.conflicts);
    }
    match target.write(&rows::requests(layout, before.statements)).await {
        Ok(_) => {}
        Err(Error::Refused(why)) => return Ok(vec![why]),
        Err(error) => return Err(error.during(&format!("writing {}", layout.name))),
    }
    // CQL does not show deletions, so only a second read tells whether the statements have lost to one.
    let mut after = saved.put_back(layout, &key, find(target, layout, &key).await?.as_ref(), target.now());
    if !after.statements.is_empty() {
        after.conflicts.push("the row or a value was deleted after the repair".to_owned());
    }
    Ok(after.conflicts)
}
