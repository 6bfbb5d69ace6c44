//! `accordd backup list`: shows what a backup holds, and which tables and times it can restore.

use crate::text::{self, counted, date, mebibytes, plain};
use crate::{Archive, Error, Location};
use backup::{Full, Inventory, Span, Subject, Times};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// How to list.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    /// Whether to print one JSON object.
    pub json: bool,
    /// Whether to trust that the parts of the full backups are intact if they exist.
    pub quick: bool,
}

/// Prints the listing, and returns what it offers.
pub async fn run(location: &Location, options: Options) -> Result<Inventory, Error> {
    let mut archive = Archive::open(location).await?;
    archive.read_all(!options.quick).await?;
    let inventory = archive.inventory();
    location.env.say(&if options.json { as_json(&archive, &inventory) } else { as_text(&archive, &inventory) });
    Ok(inventory)
}

fn size(full: &Full) -> u64 {
    full.manifest.sections.values().map(|section| section.bytes).sum()
}

fn as_json(archive: &Archive, inventory: &Inventory) -> String {
    let full = |full: &Full| {
        json!({
            "folder": full.folder,
            "id": full.manifest.id,
            "point": date(full.manifest.point_us),
            "bytes": size(full),
            "whole": full.is_whole(),
            "unread_batch_logs": full.manifest.unread_batch_logs,
        })
    };
    let window = |span: &Span| json!({"from": text::until(span.from), "to": text::until(span.last())});
    let windows = |moments: &Times| Value::from_iter(moments.spans().iter().map(window));
    let copied_at = inventory.copied_at();
    let table = |(subject, moments): (Subject, Times)| {
        let writes_until = copied_at.get(&subject).copied().or(moments.last()).map(text::until);
        let mut entry = match subject {
            Subject::Table((keyspace, table)) => {
                json!({"keyspace": keyspace, "table": table, "restorable": windows(&moments)})
            }
            Subject::Hardened => json!({"hardened": true, "restorable": windows(&moments)}),
        };
        entry["writes_until"] = writes_until.into();
        entry
    };
    let listing = json!({
        "full": Value::from_iter(archive.files.fulls.iter().map(full)),
        "unfinished": archive.unfinished(),
        "segments": archive.files.segments.len(),
        "restorable": windows(&inventory.whole()),
        "tables": Value::from_iter(inventory.tables().into_iter().map(table)),
        "damage": archive.damage(),
        "refounding": archive.refounding(),
    });
    format!("{listing}\n")
}

fn as_text(archive: &Archive, inventory: &Inventory) -> String {
    let mut out = String::new();
    for full in &archive.files.fulls {
        let remark = match &full.damage {
            Some(_) => ", damaged",
            None if full.is_whole() => "",
            None => ", without some tables",
        };
        let folder = if full.folder.is_empty() { "." } else { &full.folder };
        out += &format!("{}: point {}, {}{remark}\n", plain(folder), date(full.point().0), mebibytes(size(full)));
    }
    for folder in archive.unfinished() {
        out += &format!("{}: unfinished\n", plain(folder));
    }
    if archive.is_continuous {
        out += &format!("{} of changes\n", counted(archive.files.segments.len() as u64, "segment"));
    }
    for line in archive.damage() {
        out += &format!("DAMAGED: {line}\n");
    }
    if let Some(line) = archive.refounding() {
        out += &format!("WARNING: {line}\n");
    }
    out + &offers(inventory) + &uncaptured(archive, inventory) + &doubts(archive)
}

/// Lines for the writes that were never stored: those of a gap, and the last ones of tables that have no changes.
pub(crate) fn uncaptured(archive: &Archive, inventory: &Inventory) -> String {
    let mut out = String::new();
    for gap in archive.files.gaps().spans() {
        out += &format!(
            "gap: no changes were captured after {} and up to {}\n",
            text::until(gap.from),
            text::until(gap.until)
        );
    }
    let mut by_point = BTreeMap::<_, Vec<String>>::new();
    for (subject, point) in inventory.copied_at() {
        by_point.entry(point).or_default().push(text::name(subject));
    }
    for (point, names) in by_point {
        let names = text::listed(names, ", ");
        out += &format!("only in full backups, and so without the writes after {}: {names}\n", text::until(point));
    }
    out
}

/// A line for each full backup that may have a logged batch in part.
pub(crate) fn doubts(archive: &Archive) -> String {
    let line = |full: &Full| {
        let doubt = full.manifest.doubt_about_batches()?;
        Some(format!("a restore from {} needs --accept-loss: {doubt}\n", plain(&full.folder)))
    };
    archive.files.fulls.iter().filter_map(line).collect()
}

/// The moments that restore whole, and those that lack some tables.
pub(crate) fn offers(inventory: &Inventory) -> String {
    let whole = inventory.whole();
    let mut out = text::windows(&whole);
    for partial in inventory.moments(&|_| false).without(&whole).spans() {
        let lacking = text::listed(inventory.lacking(*partial).into_iter().map(text::name), ", ");
        out += &format!("can restore all but {lacking} {}\n", text::window(*partial));
    }
    out
}
