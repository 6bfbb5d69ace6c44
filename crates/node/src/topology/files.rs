//! This node's copies of the cluster's metadata and of the schema, and its progress as a new replica.
//!
//! ```text
//! metadata/cluster, metadata/schema    value | XXH3-64 of the value, big-endian
//! metadata/schema-VERSION              the same, with the changes to the schema that end at that version
//! metadata/progress, metadata/restore  format=1 | MessagePack | XXH3-64
//! metadata/capture                     the same, with the last report of a continuous backup
//! metadata/checks                      the same, with the results of `accordd check`
//! metadata/drops                       the same, with the drops that DDL statements wait for
//! metadata/logins                      an empty value; it exists while the cluster has roles, or may have them
//! ```

use crate::Error;
use crate::health::capture::CaptureRecord;
use backup::wire::Mark;
use cluster::{Cluster, PendingDrops, Progress, Register};
use cql_txn::{Schema, SchemaLog};
use std::collections::BTreeSet;
use std::fmt::Display;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use xxhash_rust::xxh3::xxh3_64;

const REMEDY: &str = "No file was changed. Move the data directory away and run `accordd rebuild`";
const CAPTURE: &str = "capture";
const CHANGES: &str = "schema-";
const CHECKS: &str = "checks";
const DROPS: &str = "drops";
const LOGINS: &str = "logins";
const PROGRESS: &str = "progress";
const RESTORE: &str = "restore";
const PROGRESS_FORMAT: [u8; 1] = [1];

fn name_of(register: Register) -> &'static str {
    match register {
        Register::Metadata => "cluster",
        Register::Schema => "schema",
    }
}

/// The directory `metadata`.
#[derive(Clone)]
pub(crate) struct Files {
    dir: PathBuf,
}

impl Files {
    pub(crate) fn new(data_dir: &Path) -> Self {
        Self { dir: data_dir.join("metadata") }
    }

    pub(crate) fn cluster(&self) -> Result<Option<Cluster>, Error> {
        self.read(name_of(Register::Metadata), |value| Cluster::decode(value).ok())
    }

    pub(crate) fn schema(&self) -> Result<Option<Schema>, Error> {
        let mut schema = self.read(name_of(Register::Schema), |value| Schema::decode(value).ok())?;
        let failed = |why: &dyn Display| Error::Failed(format!("{}: {why}", self.dir.display()));
        for version in self.schema_changes().map_err(|error| failed(&error))? {
            let advance = |value: &[u8]| Schema::newest(schema.as_ref(), value).ok();
            schema = self.read(&format!("{CHANGES}{version}"), advance)?.flatten();
            if schema.as_ref().is_none_or(|schema| schema.version < version) {
                return Err(failed(&format_args!("a file before {CHANGES}{version} is missing. {REMEDY}")));
            }
        }
        Ok(schema)
    }

    /// The versions that have a file of changes, in order.
    fn schema_changes(&self) -> io::Result<BTreeSet<u64>> {
        let mut versions = BTreeSet::new();
        if !self.dir.is_dir() {
            return Ok(versions);
        }
        for entry in fs::read_dir(&self.dir)? {
            let name = entry?.file_name();
            versions.extend(name.to_str().and_then(|name| name.strip_prefix(CHANGES)?.parse::<u64>().ok()));
        }
        Ok(versions)
    }

    /// `None` if the node has never received rows.
    pub(crate) fn progress(&self) -> Result<Option<Progress>, Error> {
        self.read(PROGRESS, |value| cluster::decode(value.strip_prefix(&PROGRESS_FORMAT)?))
    }

    /// `None` until a table is dropped or an index is created.
    pub(crate) fn drops(&self) -> Result<Option<PendingDrops>, Error> {
        self.read(DROPS, |value| cluster::decode(value.strip_prefix(&PROGRESS_FORMAT)?))
    }

    pub(super) fn write_drops(&self, drops: &PendingDrops) -> io::Result<()> {
        self.write(DROPS, &cluster::encode(&PROGRESS_FORMAT, drops))
    }

    /// Whether the cluster has roles, or may have them.
    pub(crate) fn expects_roles(&self) -> bool {
        self.dir.join(LOGINS).exists()
    }

    pub(crate) fn set_expects_roles(&self, expects_roles: bool) -> io::Result<()> {
        match (self.expects_roles(), expects_roles) {
            (false, true) => self.write(LOGINS, &[]),
            (true, false) => fs::remove_file(self.dir.join(LOGINS)),
            _ => Ok(()),
        }
    }

    /// `None` unless a backup was restored into the node.
    pub(crate) fn restore_mark(&self) -> Result<Option<Mark>, Error> {
        self.read(RESTORE, |value| cluster::decode(value.strip_prefix(&PROGRESS_FORMAT)?))
    }

    pub(crate) fn write_restore_mark(&self, mark: &Mark) -> io::Result<()> {
        self.write(RESTORE, &cluster::encode(&PROGRESS_FORMAT, mark))
    }

    /// `None` while the capture of a continuous backup is off.
    pub(crate) fn capture_record(&self) -> Result<Option<CaptureRecord>, Error> {
        self.read(CAPTURE, |value| cluster::decode(value.strip_prefix(&PROGRESS_FORMAT)?)).map(Option::flatten)
    }

    pub(crate) fn write_capture_record(&self, record: Option<&CaptureRecord>) -> io::Result<()> {
        self.write(CAPTURE, &cluster::encode(&PROGRESS_FORMAT, &record))
    }

    /// `None` until a check has run or is scheduled.
    pub(crate) fn check_record(&self) -> Result<Option<check::Record>, Error> {
        self.read(CHECKS, |value| cluster::decode(value.strip_prefix(&PROGRESS_FORMAT)?))
    }

    pub(crate) fn write_check_record(&self, record: &check::Record) -> io::Result<()> {
        self.write(CHECKS, &cluster::encode(&PROGRESS_FORMAT, record))
    }

    fn read<T>(&self, name: &str, decode: impl FnOnce(&[u8]) -> Option<T>) -> Result<Option<T>, Error> {
        let path = self.dir.join(name);
        let failed = |why: &str| Error::Failed(format!("{}: {why}", path.display()));
        let bytes = match fs::read(&path) {
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
                return Ok(None);
            }
            read => read.map_err(|error| failed(&error.to_string()))?,
        };
        let intact = bytes.split_last_chunk().filter(|(value, sum)| xxh3_64(value) == u64::from_be_bytes(**sum));
        let (value, _) = intact.ok_or_else(|| failed(&format!("the file is damaged. {REMEDY}")))?;
        decode(value).map(Some).ok_or_else(|| failed("this build cannot read the file; start a newer accordd"))
    }

    pub(crate) fn write_register(&self, register: Register, value: &[u8]) -> io::Result<()> {
        if register == Register::Metadata {
            return self.write(name_of(register), value);
        }
        if SchemaLog::open(value).is_some_and(|log| log.snapshot_version().is_none()) {
            return self.write(&format!("{CHANGES}{}", Register::version_of(value)), value);
        }
        self.write(name_of(register), value)?;
        // A start skips the changes that a crash has left here, because the snapshot covers them.
        for version in self.schema_changes()?.range(..=Register::version_of(value)) {
            fs::remove_file(self.dir.join(format!("{CHANGES}{version}")))?;
        }
        Ok(())
    }

    pub(super) fn write_progress(&self, progress: &Progress) -> io::Result<()> {
        self.write(PROGRESS, &cluster::encode(&PROGRESS_FORMAT, progress))
    }

    /// Replaces a file atomically and durably.
    fn write(&self, name: &str, value: &[u8]) -> io::Result<()> {
        let path = self.dir.join(name);
        let is_first = !path.exists();
        fs::create_dir_all(&self.dir)?;
        files::replace(&path, |file| file.write_all(&[value, &xxh3_64(value).to_be_bytes()].concat()))?;
        if is_first && let Some(data_dir) = self.dir.parent() {
            File::open(data_dir)?.sync_all()?;
        }
        Ok(())
    }
}
