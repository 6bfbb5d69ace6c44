//! The manifest, which describes a complete backup. It is JSON with a format number and a checksum.

use base64::prelude::{BASE64_STANDARD, Engine};
use protocol::{Bytes, TableId};
use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::fmt;

const FORMAT: u32 = 1;

/// The format of a manifest that has [`Manifest::salvage`]. An older build must not restore it without that check.
const SALVAGE_FORMAT: u32 = 2;

/// The format of a manifest with batch logs, views, row images, omitted tables or encryption.
const V4_FORMAT: u32 = 3;

/// The format of a manifest whose schema has a view that needs the rules of version 5 DDL.
const V5_FORMAT: u32 = 4;

/// The format of a manifest whose schema has a strict table.
const STRICT_FORMAT: u32 = 5;

/// The format of a manifest whose schema needs cluster version 7.
const LATEST_FORMAT: u32 = 6;

/// A random number that tells the files and snapshots of different backups apart.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct BackupId(pub u64);

impl fmt::Display for BackupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl From<BackupId> for String {
    fn from(id: BackupId) -> Self {
        id.to_string()
    }
}

impl TryFrom<String> for BackupId {
    type Error = std::num::ParseIntError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        u64::from_str_radix(&text, 16).map(Self)
    }
}

/// The kinds of table, in the order in which they are copied.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    /// Transactional tables and request ids.
    Transactional,
    /// Quorum tables.
    Quorum,
    /// Hardened tables.
    Hardened,
    /// Not a kind of table, but the logged batches that a restore may have to complete. They are copied first.
    Batches,
}

impl Stage {
    /// All, in order.
    pub const ALL: [Self; 4] = [Self::Transactional, Self::Quorum, Self::Hardened, Self::Batches];

    /// Those that have the rows of tables.
    pub const OF_TABLES: [Self; 3] = [Self::Transactional, Self::Quorum, Self::Hardened];

    /// What it holds, for messages.
    pub fn contents(self) -> &'static str {
        ["transactional tables", "quorum tables", "hardened tables", "logged batches"][self as usize]
    }

    /// The name of the folder with its parts.
    pub fn name(self) -> &'static str {
        ["transactional", "quorum", "hardened", "batches"][self as usize]
    }

    /// Whether the stage has rows of `table`. Two have while it changes its mode.
    pub fn has(self, table: &cql_txn::Table) -> bool {
        self == Self::of(table) || self == Self::Transactional && table.mode_change().is_some()
    }

    /// The stage of a table.
    pub fn of(table: &cql_txn::Table) -> Self {
        match table.storage() {
            cql_txn::Storage::Accord => Self::Transactional,
            cql_txn::Storage::Quorum => Self::Quorum,
            cql_txn::Storage::Hardened => Self::Hardened,
        }
    }
}

/// The parts of one stage. Its size does not grow with their number.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Section {
    /// The number of parts.
    pub parts: u64,
    /// The rows and partition headers in them.
    pub entries: u64,
    /// Their size.
    pub bytes: u64,
    /// A chain over their checksums, in hexadecimal digits.
    pub sha256: String,
}

impl Section {
    /// Adds the next part, which has this many entries.
    pub fn add(&mut self, part: &[u8], entries: usize) {
        self.sha256 = hex_digest(&[self.sha256.as_bytes(), &part[part.len().saturating_sub(32)..]].concat());
        self.parts += 1;
        self.entries += entries as u64;
        self.bytes += part.len() as u64;
    }
}

/// Everything in a backup but its rows.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Manifest {
    /// The backup.
    pub id: BackupId,
    /// The id of the cluster that it was taken from.
    pub cluster_id: String,
    /// That cluster's name.
    pub cluster_name: String,
    /// When the backup began, in microseconds since 1970.
    pub started_at_us: u64,
    /// The backup's point, in microseconds since 1970. The backup holds the transactions that executed before it.
    pub point_us: u64,
    /// The parts.
    pub sections: BTreeMap<Stage, Section>,
    /// The encoded schema at the point.
    #[serde(with = "base64_text")]
    pub schema: Bytes,
    /// The encoded roles at the point; empty if there were none.
    #[serde(with = "base64_text")]
    pub roles: Bytes,
    /// The signed policy of the hardened tables; empty without them.
    #[serde(with = "base64_text")]
    pub policy: Bytes,
    /// Present if the backup was read from stopped nodes, and may lack acknowledged writes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub salvage: Option<SalvageRecord>,
    /// What a continuous backup could not copy.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub omitted: Vec<Omission>,
    /// The public key for which the parts and the roles are encrypted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encrypted_for: Option<String>,
    /// The nodes whose batch logs are missing, if a batch may have been in no other.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unread_batch_logs: Vec<u32>,
}

/// A table that is in the schema of a backup, but whose rows are not.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Omission {
    /// The table; `None` stands for all hardened tables.
    pub table: Option<TableId>,
    /// The cause.
    pub why: String,
}

/// What a salvaged backup remembers of its cluster.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SalvageRecord {
    /// What may be lost, one statement a line.
    pub losses: Vec<String>,
    /// The encoded metadata, with the identities of the nodes that a new cluster must not admit.
    #[serde(with = "base64_text")]
    pub metadata: Bytes,
}

#[derive(Serialize, Deserialize)]
struct Sealed<T> {
    format: u32,
    /// Of the compact JSON of `contents`.
    sha256: String,
    contents: T,
    /// Makes equal contents from two commands differ, so that a conditional write tells them apart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    writer: Option<BackupId>,
}

fn seal(format: u32, contents: &impl Serialize, writer: Option<BackupId>) -> Vec<u8> {
    let sha256 = hex_digest(&serde_json::to_vec(contents).unwrap_or_default());
    let mut text = serde_json::to_vec_pretty(&Sealed { format, sha256, contents, writer }).unwrap_or_default();
    text.push(b'\n');
    text
}

fn hex_digest(bytes: &[u8]) -> String {
    hex::encode(Sha256::digest(bytes))
}

impl Manifest {
    /// The name of its file.
    pub const FILE: &str = "manifest.json";

    /// The stored form.
    pub fn encode(&self) -> Vec<u8> {
        let has_batches = self.sections.contains_key(&Stage::Batches) || !self.unread_batch_logs.is_empty();
        // An earlier build would restore a view as a table that nothing maintains.
        let schema = cql_txn::Schema::decode(&self.schema);
        let tables = || schema.iter().flat_map(cql_txn::Schema::tables).map(|(_, table)| table);
        let has_views_or_images = tables().any(cql_txn::Table::is_followed);
        let format = if schema.as_ref().is_ok_and(cql_txn::Schema::needs_v7) {
            LATEST_FORMAT
        } else if tables().any(cql_txn::Table::says_strict) {
            STRICT_FORMAT
        } else if tables().any(cql_txn::Table::is_view_of_v5) {
            V5_FORMAT
        } else if has_batches || has_views_or_images || !self.omitted.is_empty() || self.encrypted_for.is_some() {
            V4_FORMAT
        } else if self.salvage.is_some() {
            SALVAGE_FORMAT
        } else {
            FORMAT
        };
        seal(format, self, None)
    }

    /// Why a restore may leave a logged batch in part, if it may.
    pub fn doubt_about_batches(&self) -> Option<String> {
        let Self { id, unread_batch_logs: nodes, .. } = self;
        (!nodes.is_empty()).then(|| {
            format!("backup {id} lacks the batch logs of the nodes {nodes:?}, so it may have a logged batch in part")
        })
    }

    /// Why the backup lacks this [`Omission::table`], if it does.
    pub fn omission(&self, table: Option<TableId>) -> Option<&str> {
        self.omitted.iter().find(|omission| omission.table == table).map(|omission| &*omission.why)
    }

    /// The stored form of another record of a backup, as the command `writer` stores it.
    pub fn seal(contents: &impl Serialize, writer: BackupId) -> Vec<u8> {
        seal(FORMAT, contents, Some(writer))
    }

    /// Reads what [`Self::encode`] or [`Self::seal`] has written.
    pub fn open<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
        let damaged = |error: serde_json::Error| {
            format!("the file is damaged at line {}, or is not from an accordd backup", error.line())
        };
        let Sealed { format, .. } = serde_json::from_slice::<Sealed<serde::de::IgnoredAny>>(bytes).map_err(damaged)?;
        if !(FORMAT..=LATEST_FORMAT).contains(&format) {
            return Err(format!("the file has format {format}; use the accordd that wrote it, or a later one"));
        }
        let Sealed { sha256, contents, .. } = serde_json::from_slice::<Sealed<T>>(bytes).map_err(damaged)?;
        if sha256 != hex_digest(&serde_json::to_vec(&contents).unwrap_or_default()) {
            return Err("the file is damaged: its checksum is wrong".to_owned());
        }
        Ok(contents)
    }
}

mod base64_text {
    use super::{BASE64_STANDARD, Bytes, Deserialize, Deserializer, Engine, Error, Serializer};

    pub(super) fn serialize<S: Serializer>(bytes: &Bytes, out: S) -> Result<S::Ok, S::Error> {
        out.serialize_str(&BASE64_STANDARD.encode(&bytes[..]))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Bytes, D::Error> {
        BASE64_STANDARD.decode(String::deserialize(from)?).map(Bytes::from).map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PINNED: &[u8] = include_bytes!("../tests/golden/manifest.json");

    fn sample() -> Manifest {
        let mut section = Section::default();
        section.add(b"a part", 2);
        Manifest {
            id: BackupId(0xabc),
            cluster_id: "00ff".to_owned(),
            cluster_name: "bank \"é\"".to_owned(),
            started_at_us: 5,
            point_us: 4,
            sections: [(Stage::Transactional, section), (Stage::Quorum, Section::default())].into(),
            schema: Bytes::copy_of(b"schema"),
            roles: Bytes::copy_of(b"roles"),
            policy: Bytes::default(),
            salvage: None,
            omitted: Vec::new(),
            encrypted_for: None,
            unread_batch_logs: Vec::new(),
        }
    }

    #[test]
    fn format_1_is_pinned() {
        assert_eq!(String::from_utf8_lossy(&sample().encode()), String::from_utf8_lossy(PINNED));
        assert_eq!(Manifest::open(PINNED), Ok(sample()));
        let later = String::from_utf8_lossy(PINNED).replace("\"format\": 1", "\"format\": 7");
        assert!(Manifest::open::<Manifest>(later.as_bytes()).unwrap_err().contains("format 7"));
    }

    #[test]
    fn format_2_is_pinned() {
        let record = SalvageRecord { losses: vec!["a loss".to_owned()], metadata: Bytes::copy_of(b"metadata") };
        let manifest = Manifest { salvage: Some(record), ..sample() };
        let text = String::from_utf8_lossy(&manifest.encode()).replace([' ', '\n'], "");
        assert!(text.starts_with(r#"{"format":2,"#), "{text}");
        assert!(text.ends_with(r#""policy":"","salvage":{"losses":["aloss"],"metadata":"bWV0YWRhdGE="}}}"#), "{text}");
        assert_eq!(Manifest::open(&manifest.encode()), Ok(manifest));
    }

    #[test]
    fn format_3_is_pinned() {
        let omitted = vec![Omission { table: Some(TableId(64)), why: "down".to_owned() }];
        let manifest = Manifest { omitted, encrypted_for: Some("key".to_owned()), ..sample() };
        let text = String::from_utf8_lossy(&manifest.encode()).replace([' ', '\n'], "");
        assert!(text.starts_with(r#"{"format":3,"#), "{text}");
        assert!(text.ends_with(r#""omitted":[{"table":64,"why":"down"}],"encrypted_for":"key"}}"#), "{text}");
        assert_eq!(Manifest::open(&manifest.encode()), Ok(manifest));
    }

    #[test]
    fn no_flipped_bit_changes_the_contents_unnoticed() {
        for bit in 0..PINNED.len() * 8 {
            let mut bytes = PINNED.to_vec();
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(Manifest::open::<Manifest>(&bytes).ok().is_none_or(|read| read == sample()), "bit {bit}");
        }
    }
}
