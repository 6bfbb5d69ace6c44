//! `accordd backup verify`: reads every file of a backup, and fails if it holds less than it once did.

use crate::parts::schema_of;
use crate::text::{self, Reporter, counted, counted_entries, date, mebibytes, plain};
use crate::{Archive, Error, Location, list};
use backup::part::PartId;
use backup::{Full, Manifest, Omission, Section};
use cql_txn::roles::Catalog;
use protocol::TableId;
use std::collections::BTreeMap;

/// The number of entries of each table.
pub(crate) type EntryCounts = BTreeMap<TableId, u64>;

/// Checks a single or a continuous backup.
pub async fn run(location: &Location) -> Result<(), Error> {
    let mut archive = Archive::open(location).await?;
    archive.read_all(true).await?;
    let env = &location.env;
    let inventory = archive.inventory();
    if archive.is_continuous {
        env.say(&(list::offers(&inventory) + &list::uncaptured(&archive, &inventory) + &list::doubts(&archive)));
    }
    archive.warn_without_ledger();
    if let Some(why) = archive.refounding() {
        return Err(Error::Failed(why));
    }
    let damage = archive.damage();
    if !damage.is_empty() {
        return Err(Error::Damaged(format!("the backup is damaged\n  {}", text::listed(damage, "\n  "))));
    }
    let last = archive.files.fulls.last().ok_or_else(|| Error::Failed("no full backup is complete yet".to_owned()))?;
    let is_readable = location.check_readable(last.manifest.encrypted_for.as_ref()).is_ok();
    if !archive.is_continuous {
        let counts = archive.entry_counts.values().next().filter(|_| is_readable);
        env.say(&(summary(&last.manifest) + &tables(last, counts)));
    }
    if inventory.whole().is_empty() {
        return Err(Error::Failed("the files are intact, but no full backup has all tables".to_owned()));
    }
    if !is_readable {
        env.say("only the checksums were checked; pass --secret-key to check that your key decrypts the files\n");
    }
    if archive.is_continuous {
        let fulls = counted(archive.files.fulls.len() as u64, "full backup");
        env.say(&format!("{fulls} and {} are intact\n", counted(archive.files.segments.len() as u64, "segment")));
    } else {
        env.say("the backup is intact\n");
    }
    Ok(())
}

fn tables(full: &Full, counts: Option<&EntryCounts>) -> String {
    let mut out = String::new();
    for (keyspace, table) in full.schema.tables() {
        let contents = match (full.manifest.omission(Some(table.id)), counts) {
            (Some(why), _) => format!("LEFT OUT: {}", plain(why)),
            (None, Some(counts)) => counted_entries(counts.get(&table.id).copied().unwrap_or(0)),
            (None, None) => "encrypted".to_owned(),
        };
        let name =
            table.view().map_or_else(|| format!("{}.{}", keyspace.name, table.name), |view| view.title(&keyspace.name));
        out += &format!("  {}: {contents}\n", plain(name));
    }
    out
}

/// The parts of all stages in order.
pub(crate) fn parts_of(manifest: &Manifest) -> impl Iterator<Item = PartId> {
    let backup = manifest.id;
    manifest
        .sections
        .iter()
        .flat_map(move |(&stage, section)| (0..section.parts).map(move |number| PartId { backup, stage, number }))
}

/// Checks every part against the manifest.
pub(crate) async fn check_parts(location: &Location, manifest: &Manifest) -> Result<EntryCounts, Error> {
    let mut sections = BTreeMap::<_, Section>::new();
    let mut counts = EntryCounts::new();
    let mut reporter = Reporter::new(&location.env);
    let total = manifest.sections.values().fold(0, |sum, section| section.parts.saturating_add(sum));
    for (id, done) in parts_of(manifest).zip(1u64..) {
        let part = location.part(id).await?;
        let section = sections.entry(id.stage).or_default();
        section.add(&part.stored, part.contents.as_ref().map_or(0, Vec::len));
        if part.contents.is_none() {
            // The chain of checksums covers the entries that cannot be counted.
            section.entries = manifest.sections[&id.stage].entries;
        }
        for (key, _) in part.contents.iter().flatten() {
            *counts.entry(key.table).or_default() += 1;
        }
        reporter.report(|| format!("verified {done} of {total} parts"));
    }
    if sections != manifest.sections {
        return Err(location.damaged(Manifest::FILE, "the parts are not those that it lists"));
    }
    Ok(counts)
}

/// Describes a backup in a few lines.
pub fn summary(manifest: &Manifest) -> String {
    let Manifest { id, cluster_name, cluster_id, .. } = manifest;
    let roles = Catalog::decode(&manifest.roles).map_or(0, |catalog| catalog.roles().len());
    let mut text = format!("backup {id} of cluster {}\n", plain(format!("{cluster_name} ({cluster_id})")));
    let detail = match &manifest.encrypted_for {
        Some(key) => format!("encrypted for {}", plain(key)),
        None => format!("with {}", counted(roles as u64, "role")),
    };
    text += &format!("begun at {}, {detail}\n", date(manifest.started_at_us));
    for (stage, Section { parts, entries, bytes, .. }) in &manifest.sections {
        let entries = counted_entries(*entries);
        let parts = counted(*parts, "part");
        text += &format!("{}: {entries}, {} in {parts}\n", stage.contents(), mebibytes(*bytes));
    }
    if !manifest.sections.is_empty() {
        text += "entries include deletions and static columns, so there may be fewer rows\n";
    }
    let schema = schema_of(manifest).ok();
    for Omission { table, why } in &manifest.omitted {
        let found = schema.iter().flat_map(|schema| schema.tables()).find(|(_, of)| Some(of.id) == *table);
        let name = found.map(|(keyspace, table)| format!("table {}.{}", keyspace.name, table.name));
        text += &format!("left out: {}: {}\n", plain(name.as_deref().unwrap_or("hardened tables")), plain(why));
    }
    if let Some(doubt) = manifest.doubt_about_batches() {
        text += &format!("{doubt}; a restore needs --accept-loss\n");
    }
    if let Some(salvage) = &manifest.salvage {
        text += "it was salvaged from stopped nodes, and may lack acknowledged writes:\n";
        for line in &salvage.losses {
            text += &format!("  {}\n", plain(line));
        }
    }
    text
}
