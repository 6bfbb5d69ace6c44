//! `accordd backup verify`: reads every file of a backup and checks it against the manifest.

use super::create::PROGRESS_FILE;
use super::{Reporter, counted, counted_entries, date, mebibytes, plain};
use backup::part::PartId;
use backup::storage::Storage;
use backup::{Manifest, Section};
use cql_txn::Schema;
use cql_txn::roles::Catalog;
use node::Error;
use operator::say;
use protocol::{Entry, Key, TableId};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;

pub(super) async fn run(storage: &Storage) -> Result<(), Error> {
    let manifest = read_manifest(storage).await?;
    let entries = check(storage, &manifest).await?;
    let mut text = summary(&manifest);
    for (keyspace, table) in Schema::decode(&manifest.schema).iter().flat_map(Schema::tables) {
        let count = entries.get(&table.id).copied().unwrap_or(0);
        text += &format!("  {}: {}\n", plain(format!("{}.{}", keyspace.name, table.name)), counted_entries(count));
    }
    say(&(text + "the backup is intact\n"));
    Ok(())
}

pub(super) async fn read_sealed<T: Serialize + DeserializeOwned>(
    storage: &Storage,
    file: &str,
) -> Result<Option<T>, Error> {
    let bytes = storage.get(file).await.map_err(Error::Failed)?;
    bytes
        .map(|bytes| Manifest::open(&bytes))
        .transpose()
        .map_err(|why| Error::Failed(format!("{}: {why}", storage.name(file))))
}

/// Fails unless the backup was completed, and this build can read its schema and roles.
pub(super) async fn read_manifest(storage: &Storage) -> Result<Manifest, Error> {
    let name = storage.name(Manifest::FILE);
    let Some(manifest) = read_sealed::<Manifest>(storage, Manifest::FILE).await? else {
        let why = match storage.get(PROGRESS_FILE).await.map_err(Error::Failed)? {
            Some(_) => "the backup is incomplete; `accordd backup create` continues it",
            None => "there is no backup",
        };
        return Err(Error::Failed(format!("{name} is missing: {why}")));
    };
    let roles = if manifest.roles.is_empty() { Ok(()) } else { Catalog::decode(&manifest.roles).map(drop) };
    let unreadable = |error| Error::Failed(format!("{name}: {error}; use the accordd that wrote it, or a later one"));
    Schema::decode(&manifest.schema).and(roles).map_err(unreadable)?;
    Ok(manifest)
}

/// The parts of all stages in order.
pub(super) fn parts_of(manifest: &Manifest) -> impl Iterator<Item = PartId> {
    let backup = manifest.id;
    manifest
        .sections
        .iter()
        .flat_map(move |(&stage, section)| (0..section.parts).map(move |number| PartId { backup, stage, number }))
}

/// The stored form and the entries of an intact part.
pub(super) async fn read_part(storage: &Storage, id: PartId) -> Result<(Vec<u8>, Vec<(Key, Entry)>), Error> {
    let failed = |why: &str| Error::Failed(format!("{}: {why}", storage.name(&id.file())));
    let bytes = storage.get(&id.file()).await.map_err(Error::Failed)?.ok_or_else(|| failed("the file is missing"))?;
    let entries = id.decode(&bytes).map_err(failed)?;
    Ok((bytes, entries))
}

/// Checks every part. Returns the number of entries of each table.
pub(super) async fn check(storage: &Storage, manifest: &Manifest) -> Result<BTreeMap<TableId, u64>, Error> {
    let (mut sections, mut rows, mut reporter) = (BTreeMap::<_, Section>::new(), BTreeMap::new(), Reporter::new());
    let total = manifest.sections.values().fold(0, |sum, section| section.parts.saturating_add(sum));
    for (id, done) in parts_of(manifest).zip(1u64..) {
        let (bytes, entries) = read_part(storage, id).await?;
        sections.entry(id.stage).or_default().add(&bytes, entries.len());
        entries.iter().for_each(|(key, _)| *rows.entry(key.table).or_default() += 1);
        reporter.report(|| format!("verified {done} of {total} parts"));
    }
    if sections != manifest.sections {
        return Err(Error::Failed(format!("{}: the parts are not those that it lists", storage.name(Manifest::FILE))));
    }
    Ok(rows)
}

pub(super) fn summary(manifest: &Manifest) -> String {
    let Manifest { id, cluster_name, cluster_id, .. } = manifest;
    let roles = Catalog::decode(&manifest.roles).map_or(0, |catalog| catalog.roles().len());
    let mut text = format!("backup {id} of cluster {}\n", plain(format!("{cluster_name} ({cluster_id})")));
    text += &format!("begun at {}, with {}\n", date(manifest.started_at_us), counted(roles as u64, "role"));
    for (stage, Section { parts, entries, bytes, .. }) in &manifest.sections {
        let entries = counted_entries(*entries);
        let parts = counted(*parts, "part");
        text += &format!("{} tables: {entries}, {} in {parts}\n", stage.name(), mebibytes(*bytes));
    }
    if !manifest.sections.is_empty() {
        text += "entries include deletions and static columns, so there may be fewer rows\n";
    }
    if let Some(salvage) = &manifest.salvage {
        text += "it was salvaged from stopped nodes, and may lack acknowledged writes:\n";
        for line in &salvage.losses {
            text += &format!("  {}\n", plain(line));
        }
    }
    text
}
