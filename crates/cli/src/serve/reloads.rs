//! Tells when a node should read its configuration file again.

use node::Error;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

/// How often a watched file is compared with its last contents.
const WATCH_PERIOD: Duration = Duration::from_secs(2);

/// Listens for SIGHUP, which then no longer ends the process. A signal is kept until the stream is polled, on any runtime.
pub(super) fn hangups() -> Result<Signal, Error> {
    let runtime = crate::runtime()?;
    let _entered = runtime.enter();
    signal(SignalKind::hangup()).map_err(|error| Error::Failed(format!("cannot listen for signals: {error}")))
}

/// The requests for a reload: SIGHUP, and each change of a watched file.
pub(super) struct Reloads {
    hangups: Signal,
    /// The watched file, and its last contents if it was readable.
    watched: Option<(PathBuf, Option<Vec<u8>>)>,
}

impl Reloads {
    /// Call this before the file is first read, so that no request is missed.
    pub(super) fn listen(watched: Option<&Path>) -> Result<Self, Error> {
        let hangups = hangups()?;
        Ok(Self { hangups, watched: watched.map(|path| (path.to_owned(), std::fs::read(path).ok())) })
    }

    /// Waits for the next request.
    pub(super) async fn next(&mut self) {
        loop {
            tokio::select! {
                Some(()) = self.hangups.recv() => return,
                () = sleep(WATCH_PERIOD) => {}
            }
            let Some((path, known)) = &mut self.watched else { continue };
            let path = path.clone();
            let contents = spawn_blocking(move || std::fs::read(path).ok()).await.ok().flatten();
            if contents != *known {
                *known = contents;
                return;
            }
        }
    }
}
