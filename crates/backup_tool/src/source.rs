//! What a restore reads: a backup, or a full backup and the segments up to a time.

use super::archive::Archive;
use super::verify::{check, parts_of, read_manifest, read_part};
use super::{Location, Reporter, date};
use backup::part::PartId;
use backup::storage::Storage;
use backup::{Manifest, Moment, Span, Stage, TableName};
use node::Error;
use protocol::{Entry, Hlc, Key};
use std::time::UNIX_EPOCH;

/// One file to load.
#[derive(Clone, Copy)]
pub(super) enum Piece {
    Part(PartId),
    Segment(Span),
}

impl Piece {
    pub(super) fn stage(self) -> Stage {
        if let Self::Part(id) = self { id.stage } else { Stage::Transactional }
    }
}

pub(super) struct Source {
    /// That of the state to restore.
    pub(super) manifest: Manifest,
    /// That of the full backup.
    pub(super) full: Manifest,
    storage: Storage,
    archive: Option<(Archive, Vec<Span>)>,
    moment: Moment,
}

/// Reads an inclusive time, and returns the first one after it.
pub(super) fn parse_until(text: &str) -> Result<Hlc, String> {
    let since_1970 =
        |time: std::time::SystemTime| u64::try_from(time.duration_since(UNIX_EPOCH).ok()?.as_micros()).ok();
    // A shorter number is a mistake, such as seconds.
    let micros = text.parse::<u64>().ok().filter(|_| text.len() >= 16);
    let text = text.trim_end_matches("+0000").trim_end_matches("+00:00");
    let micros = micros.or_else(|| since_1970(humantime::parse_rfc3339_weak(text).ok()?));
    micros.map(|micros| Hlc(micros.saturating_add(1))).ok_or_else(|| {
        "give a time in UTC, such as 2026-03-01T12:30:00Z, or the microseconds since 1970 that the feed prints"
            .to_owned()
    })
}

/// Reads `KEYSPACE.TABLE` as CQL does.
pub(super) fn parse_table(text: &str) -> Result<TableName, String> {
    let name = |name: &str| match name.strip_prefix('"').and_then(|name| name.strip_suffix('"')) {
        Some(quoted) => quoted.to_owned(),
        None => name.to_ascii_lowercase(),
    };
    text.split_once('.').map(|(keyspace, table)| (name(keyspace), name(table))).ok_or("give KEYSPACE.TABLE".to_owned())
}

impl Source {
    /// Reads and checks the segments, but not yet the parts.
    pub(super) async fn open(location: &Location, until: Option<Hlc>, tables: &[TableName]) -> Result<Self, Error> {
        let (storage, full, until, archive) = match Archive::find(location).await? {
            Some(archive) => {
                let until = until.or(archive.chain.windows().last().map(|(_, end)| *end));
                let Some((until, route)) = until.and_then(|until| Some((until, archive.chain.route(until)?))) else {
                    let asked = until.map_or("anything".to_owned(), |until| date(until.0 - 1));
                    let windows = archive.windows_text();
                    return Err(Error::Failed(format!("the backup cannot restore {asked}; it {}", windows.trim_end())));
                };
                let (folder, full) = archive.fulls[route.full].clone();
                (location.join(&folder).open(false)?, full, until, Some((archive, route.segments)))
            }
            None => {
                let storage = location.open(false)?;
                let full = read_manifest(&storage).await?;
                let point = Hlc(full.point_us);
                if until.is_some() {
                    let why = format!("--until needs a continuous backup; this one has only {}", date(point.0));
                    return Err(Error::Config(why));
                }
                (storage, full, point, None)
            }
        };
        let mut moment = Moment::new(&full, until).map_err(Error::Failed)?;
        let mut reporter = Reporter::new();
        if let Some((archive, spans)) = &archive {
            for (done, span) in spans.iter().enumerate() {
                let failed = |why| Error::Failed(format!("{}: {why}", archive.storage.name(&span.file())));
                moment.follow(&archive.segment(*span).await?).map_err(failed)?;
                reporter.report(|| format!("verified {done} of {} segments", spans.len()));
            }
        }
        let manifest = moment.choose(tables).map_err(|why| Error::Failed(format!("nothing was changed: {why}")))?;
        Ok(Self { manifest, full, storage, archive, moment })
    }

    /// Checks every part of the full backup.
    pub(super) async fn check(&self) -> Result<(), Error> {
        check(&self.storage, &self.full).await.map(drop)
    }

    /// The files in the order in which they must be loaded.
    pub(super) fn pieces(&self) -> impl Iterator<Item = Piece> {
        let segments = self.archive.iter().flat_map(|(_, spans)| spans).copied().map(Piece::Segment);
        parts_of(&self.full).map(Piece::Part).chain(segments)
    }

    pub(super) async fn entries(&self, piece: Piece) -> Result<Vec<(Key, Entry)>, Error> {
        match (piece, &self.archive) {
            (Piece::Part(id), _) => {
                let mut entries = read_part(&self.storage, id).await?.1;
                self.moment.filter(id.stage, &mut entries);
                Ok(entries)
            }
            (Piece::Segment(span), Some((archive, _))) => {
                self.moment.entries(&archive.segment(span).await?).map_err(Error::Failed)
            }
            (Piece::Segment(_), None) => Ok(Vec::new()),
        }
    }

    /// A line with the time of the state, if changes lead to it.
    pub(super) fn moment_text(&self) -> String {
        let until = date(self.manifest.point_us.saturating_sub(1));
        let point = date(self.full.point_us);
        let text = format!("with the changes to transactional tables up to {until}; any others are as of {point}\n");
        if self.archive.is_some() { text } else { String::new() }
    }
}
