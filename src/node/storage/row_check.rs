//! The row checkpoint at start: believed, probed, or set aside.

use crate::Error;
use journal::{Disk, Lsn, RowCheckpoint, RowOptions, set_aside};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tracing::warn;

/// Longest time a probe may take.
const PROBE_MAX: Duration = Duration::from_secs(120);

/// Pause between two looks at a running probe.
const PROBE_PAUSE: Duration = Duration::from_millis(5);

/// How the rows of a node that was stopped hard are examined.
#[derive(Clone, Debug)]
pub enum Prober {
    /// By this program, run with `probe-rows DIR`: what is damaged may end a process.
    Child(PathBuf),
    /// In this process; only where damage cannot be, in a demonstration or a test.
    Here,
}

impl Prober {
    /// The running program itself.
    ///
    /// *Errors*: the system does not tell which one it is.
    pub fn own_program() -> Result<Self, Error> {
        let program = std::env::current_exe();
        program.map(Self::Child).map_err(|error| Error::Failed(format!("cannot tell which program runs: {error}")))
    }

    fn is_sound(&self, dir: &Path) -> bool {
        match self {
            Self::Here => journal::probe(dir).is_ok(),
            Self::Child(program) => runs_well(program, dir).unwrap_or_else(|error| {
                warn!(program = %program.display(), "cannot run the probe of the rows: {error}");
                false
            }),
        }
    }
}

fn runs_well(program: &Path, dir: &Path) -> std::io::Result<bool> {
    let mut child = Command::new(program);
    // it holds the rows: a node that is killed takes it along
    child
        .arg("probe-rows")
        .arg("--attached")
        .arg(dir)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    let mut child = child.spawn()?;
    let deadline = Instant::now() + PROBE_MAX;
    loop {
        if let Some(status) = child.try_wait()? {
            return Ok(status.success());
        }
        if Instant::now() >= deadline {
            child.kill()?;
            child.wait()?;
            return Ok(false);
        }
        std::thread::sleep(PROBE_PAUSE);
    }
}

/// What is known of a journal before it is replayed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Kept {
    /// Where it begins.
    pub(crate) first: Lsn,
    /// Where it ends.
    pub(crate) end: Lsn,
    /// What was once told to be durable is.
    pub(crate) is_synced: bool,
}

/// Opens the row checkpoint beside a journal; rows that cannot be trusted are set aside, and must come from the journal instead. True if
/// they are there.
///
/// *Errors*: a journal that has lost its end; rows that must be set aside while the journal does not reach back to its beginning; or a disk
/// that refuses.
pub(crate) fn open_rows(
    options: &RowOptions,
    prober: &Prober,
    kept: Kept,
    disk: Arc<dyn Disk>,
) -> Result<(RowCheckpoint, bool), Error> {
    let failed = |error: journal::Error| Error::Failed(error.to_string());
    let found = match RowCheckpoint::marker(options, &*disk) {
        Err(journal::Error::Marker { path, reason }) => {
            let what = format!("{}: checkpoint marker: {reason}", path.display());
            put_away(options, &*disk, kept, &what)?;
            None
        }
        found => found.map_err(failed)?,
    };
    let dir = options.rows_dir();
    let is_sound = match dir.exists() {
        // a marker without its rows vouches for nothing
        false => found.is_none(),
        true => prober.is_sound(&dir),
    };
    if let Some(marker) = found.filter(|marker| *marker > kept.end && kept.is_synced) {
        return Err(Error::Failed(format!(
            "{}: the journal ends at {}, and the rows stand for it up to {marker}: it has lost its end, and this node may have forgotten its \
             votes; move the data directory away and get the state back from the other nodes with `accordd rebuild`",
            options.dir.display(),
            kept.end
        )));
    }
    let marker = found.filter(|marker| is_sound && *marker <= kept.end);
    if let Some(marker) = marker {
        let checkpoint = RowCheckpoint::open(options, Arc::clone(&disk)).map_err(failed)?;
        if checkpoint.reaches(marker).map_err(failed)? && kept.first <= marker {
            return Ok((checkpoint, true));
        }
    }
    // without a marker they may be of any time, the replay writes them anew
    if !is_sound || found.is_some() {
        put_away(options, &*disk, kept, "the rows cannot be trusted")?;
    }
    if kept.first > Lsn::ZERO {
        return Err(irreplaceable(options, kept, "the rows are gone"));
    }
    Ok((RowCheckpoint::open(options, disk).map_err(failed)?, false))
}

/// Sets rows aside that the journal holds as well. All others stay where they are: what is wrong with them may pass, or an older program know them.
fn put_away(options: &RowOptions, disk: &dyn Disk, kept: Kept, why: &str) -> Result<(), Error> {
    if kept.first > Lsn::ZERO {
        return Err(irreplaceable(options, kept, why));
    }
    let place = set_aside(options, disk).map_err(|error| Error::Failed(error.to_string()))?;
    let place =
        place.map_or_else(String::new, |place| format!(" set aside as {}, which can be removed,", place.display()));
    warn!("{why}:{place} rebuilding them from the journal");
    Ok(())
}

fn irreplaceable(options: &RowOptions, kept: Kept, why: &str) -> Error {
    Error::Failed(format!(
        "{}: {why}, and the journal begins at {}, so it cannot replace them. Nothing was changed. Move the data directory away and get the state \
         back from the other nodes with `accordd rebuild`, one node at a time while the others run (after an upgrade: with the accordd they had before)",
        options.dir.display(),
        kept.first
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use journal::RealDisk;

    #[test]
    fn rows_that_the_journal_cannot_replace_stay_where_they_are() {
        let dir = std::env::temp_dir().join(format!("accordd-row-check-{}", std::process::id()));
        let options = RowOptions::new(&dir, [1; 32]);
        drop(RowCheckpoint::open(&options, Arc::new(RealDisk)).expect("new rows"));
        let marker = dir.join("rows.marker");
        std::fs::write(&marker, b"of another format").expect("written");
        let open = |first| {
            let kept = Kept { first: Lsn(first), end: Lsn(90), is_synced: true };
            open_rows(&options, &Prober::Here, kept, Arc::new(RealDisk)).map(|(_, are_there)| are_there)
        };
        let refused = open(40).expect_err("the journal begins too late").to_string();
        assert!(refused.contains("accordd rebuild") && refused.contains("marker"), "{refused}");
        assert!(marker.exists() && options.rows_dir().exists());
        assert!(!open(0).expect("the journal has everything"));
        assert!(!marker.exists() && dir.join("rows.damaged.1").exists());
        std::fs::remove_dir_all(&dir).expect("removed");
    }
}
