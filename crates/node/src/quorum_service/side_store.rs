//! Hints and evidence, in sled, on a thread of their own. Both may be lost, so no failure here stops the node.
//!
//! ```text
//! tree "hints"      node u32 | number u64   →  a hint, as the `quorum` crate encodes it, or a reference to its file
//! tree "evidence"   culprit | time u64      →  an `Evidence` in MessagePack
//! ```
//!
//! sled can panic or abort on damaged files. `serve` therefore reads the directory in a child process first, and a panic
//! on one of these threads only parks that thread.

use super::QuorumSetup;
use super::hint_files::{self, HintFiles};
use super::inbox::{Inboxes, Job};
use protocol::{Bytes, NodeId};
use quorum::{Evidence, Input};
use std::panic::PanicHookInfo;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::Duration;
use tracing::warn;

const THREAD: &str = "hints";

/// The newest records against each party that are kept.
pub(super) const EVIDENCE_PER_CULPRIT: usize = 100;

/// The most hints and bytes that are delivered at once, and the most bytes that wait for the thread.
const BATCH_HINTS: usize = 512;
const BATCH_BYTES: usize = 1 << 20;
const QUEUED_MAX: u64 = 64 << 20;

const CACHE_BYTES: u64 = 16 << 20;

/// How long a stopping node waits for the last hints to be written.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

enum Request {
    SaveHint { to: NodeId, hint: Vec<u8>, needs_file: bool },
    LoadHints(NodeId),
    DropHints(NodeId, Vec<u64>),
    SaveEvidence(Evidence),
}

/// What the thread needs.
#[derive(Clone)]
struct SideThread {
    dir: PathBuf,
    probe: Option<PathBuf>,
    hints_max: u64,
    inboxes: Arc<Inboxes>,
    stored_bytes: Arc<AtomicU64>,
    queued_bytes: Arc<AtomicU64>,
    /// The hints and records of evidence for which there was no space.
    dropped: Arc<AtomicU64>,
}

pub(super) struct SideStore {
    side_thread: SideThread,
    /// The queue of the thread, and a channel that closes when it ends. It starts once there is something to store.
    thread: Option<(Sender<Request>, Receiver<()>)>,
}

impl SideStore {
    pub(super) fn new(setup: &QuorumSetup, inboxes: Arc<Inboxes>) -> Self {
        let dir = setup.data_dir.join("hints");
        let probe = setup.probe.clone();
        let hints_max = setup.config.quorum.hints_max;
        let (stored_bytes, queued_bytes, dropped) = Default::default();
        let mut store = Self {
            side_thread: SideThread { dir, probe, hints_max, inboxes, stored_bytes, queued_bytes, dropped },
            thread: None,
        };
        if store.side_thread.dir.exists() {
            store.started();
        }
        store
    }

    fn started(&mut self) -> &Sender<Request> {
        let start = || {
            let (requests, inbox) = mpsc::channel();
            let (alive, ended) = mpsc::channel();
            let side_thread = self.side_thread.clone();
            let run = move || {
                side_thread.run(&inbox);
                drop::<Sender<()>>(alive);
            };
            if let Err(error) = std::thread::Builder::new().name(THREAD.to_owned()).spawn(run) {
                warn!("hints and evidence are not stored: cannot start a thread: {error}");
            }
            (requests, ended)
        };
        &self.thread.get_or_insert_with(start).0
    }

    /// Queues a request of this size, or drops it if the thread is too far behind.
    fn save(&mut self, bytes: usize, request: Request) {
        if self.side_thread.queued_bytes.load(Relaxed) < QUEUED_MAX {
            self.side_thread.queued_bytes.fetch_add(bytes as u64, Relaxed);
            let _ = self.started().send(request);
        } else {
            self.side_thread.note_dropped("the disk does not keep up");
        }
    }

    pub(super) fn save_hint(&mut self, to: NodeId, hint: Vec<u8>, needs_file: bool) {
        self.save(hint.len(), Request::SaveHint { to, hint, needs_file });
    }

    pub(super) fn save_evidence(&mut self, evidence: Evidence) {
        self.save(BATCH_HINTS + evidence.sample.len(), Request::SaveEvidence(evidence));
    }

    /// Returns false if there are none, so that no answer will come.
    pub(super) fn load_hints(&self, to: NodeId) -> bool {
        self.thread.as_ref().is_some_and(|(requests, _)| requests.send(Request::LoadHints(to)).is_ok())
    }

    pub(super) fn drop_hints(&mut self, to: NodeId, numbers: Vec<u64>) {
        let _ = self.started().send(Request::DropHints(to, numbers));
    }

    pub(super) fn hint_bytes(&self) -> u64 {
        self.side_thread.stored_bytes.load(Relaxed)
    }

    pub(super) fn close(&mut self) {
        if let Some((requests, ended)) = self.thread.take() {
            drop(requests);
            let _ = ended.recv_timeout(CLOSE_TIMEOUT);
        }
    }
}

impl Drop for SideStore {
    fn drop(&mut self) {
        self.close();
    }
}

struct Trees {
    db: sled::Db,
    hints: sled::Tree,
    evidence: sled::Tree,
    files: HintFiles,
}

impl Trees {
    fn open(dir: &Path) -> sled::Result<Self> {
        let db = sled::Config::new().path(dir).cache_capacity(CACHE_BYTES).open()?;
        Ok(Self {
            hints: db.open_tree("hints")?,
            evidence: db.open_tree("evidence")?,
            db,
            files: HintFiles::within(dir),
        })
    }

    /// Reads everything. Returns the size of the hints, and the evidence.
    fn contents(&self) -> sled::Result<(u64, Vec<Evidence>)> {
        let bytes = self.hints.iter().values().map(|hint| Ok(hint_files::size(&hint?))).sum::<sled::Result<u64>>()?;
        let evidence: Vec<sled::IVec> = self.evidence.iter().values().collect::<sled::Result<_>>()?;
        Ok((bytes, evidence.iter().filter_map(|record| quorum::decode(record)).collect()))
    }
}

/// Reads all of a hints directory.
pub fn probe_hints(dir: &Path) -> Result<(), String> {
    Trees::open(dir).and_then(|trees| trees.contents()).map(drop).map_err(|error| error.to_string())
}

/// If this is a thread of sled or of the hints, logs its panic and never returns.
pub(crate) fn contain_panic(panic: &PanicHookInfo<'_>) {
    let thread = std::thread::current();
    if thread.name().is_some_and(|name| name == THREAD || name == "log flusher" || name.starts_with("sled")) {
        warn!("hints and evidence are not stored until the node restarts: {panic}");
        loop {
            std::thread::park();
        }
    }
}

fn hint_key(to: NodeId, number: u64) -> Vec<u8> {
    [&to.0.to_be_bytes()[..], &number.to_be_bytes()].concat()
}

impl SideThread {
    fn run(&self, inbox: &Receiver<Request>) {
        let mut trees = self.open().or_else(|why| self.start_again(&why)).ok();
        for request in inbox {
            let hints_for = if let Request::LoadHints(to) = &request { Some(*to) } else { None };
            let size = match &request {
                Request::SaveHint { hint, .. } => hint.len(),
                Request::SaveEvidence(evidence) => BATCH_HINTS + evidence.sample.len(),
                _ => 0,
            };
            self.queued_bytes.fetch_sub(size as u64, Relaxed);
            let served = trees.as_ref().map_or(Ok(Vec::new()), |trees| self.serve(trees, request));
            let hints = served.unwrap_or_else(|error| {
                drop(trees.take());
                trees = self.start_again(&error.to_string()).ok();
                Vec::new()
            });
            if let Some(to) = hints_for {
                self.tell(Job::Input(Input::Hints(to, hints)));
            }
        }
        if let Some(trees) = &trees {
            let _ = trees.db.flush();
        }
    }

    /// Logs only at powers of two, because every write to a node that is down may come here.
    fn note_dropped(&self, why: &str) {
        let count = self.dropped.fetch_add(1, Relaxed) + 1;
        if count.is_power_of_two() {
            warn!(count, "a hint is not stored, because {why}; `accordd repair` makes up for lost hints");
        }
    }

    fn tell(&self, job: Job) {
        self.inboxes.push(0, job);
    }

    fn open(&self) -> Result<Trees, String> {
        if let Some(program) = &self.probe
            && self.dir.exists()
        {
            let mut probe = Command::new(program);
            let ended = probe.arg("probe-hints").arg(&self.dir).stdin(Stdio::null()).stderr(Stdio::null()).status();
            if let Some(status) = ended.ok().filter(|status| !status.success()) {
                return Err(format!("it cannot be read ({status})"));
            }
        }
        let trees = Trees::open(&self.dir).map_err(|error| error.to_string())?;
        let (bytes, evidence) = trees.contents().map_err(|error| error.to_string())?;
        let with_files = trees.hints.iter().map_while(Result::ok).filter(|(_, value)| hint_files::has_file(value));
        trees.files.retain(with_files.map(|(key, _)| key));
        self.stored_bytes.store(bytes, Relaxed);
        self.tell(Job::Evidence(evidence));
        Ok(trees)
    }

    /// Sets the directory aside, in place of the last one that was, and creates a new one.
    fn start_again(&self, why: &str) -> Result<Trees, String> {
        let aside = self.dir.with_extension("damaged");
        let _ = std::fs::remove_dir_all(&aside).or_else(|_| std::fs::remove_file(&aside));
        warn!(
            "{}: {why}; it is set aside as {}; `accordd repair` makes up for lost hints",
            self.dir.display(),
            aside.display()
        );
        self.stored_bytes.store(0, Relaxed);
        let opened = std::fs::rename(&self.dir, aside).map_err(|error| error.to_string()).and_then(|()| self.open());
        opened.inspect_err(|why| warn!("hints and evidence are not stored until the node restarts: {why}"))
    }

    /// Returns the hints that the request asks for.
    fn serve(&self, Trees { db, hints, evidence, files }: &Trees, request: Request) -> sled::Result<Vec<(u64, Bytes)>> {
        let mut loaded = Vec::new();
        match request {
            Request::SaveHint { hint, .. } if self.stored_bytes.load(Relaxed) + hint.len() as u64 > self.hints_max => {
                self.note_dropped("the hints have reached [quorum] hints_max");
            }
            Request::SaveHint { to, hint, needs_file } => {
                let key = hint_key(to, db.generate_id()?);
                let value = if needs_file { files.write(&key, &hint) } else { Ok(hint) };
                match value {
                    Ok(value) => {
                        self.stored_bytes.fetch_add(hint_files::size(&value), Relaxed);
                        hints.insert(key, value)?;
                    }
                    Err(error) => self.note_dropped(&format!("its file cannot be written ({error})")),
                }
            }
            Request::LoadHints(to) => {
                let mut stored = hints.scan_prefix(to.0.to_be_bytes()).take(BATCH_HINTS);
                let mut bytes = 0;
                while bytes < BATCH_BYTES
                    && let Some((key, value)) = stored.next().transpose()?
                {
                    // The state machine deletes a hint that it cannot decode.
                    let hint = files.read(&key, &value).unwrap_or_else(|error| {
                        self.note_dropped(&format!("its file cannot be read ({error})"));
                        Vec::new()
                    });
                    bytes += hint.len();
                    loaded.extend(key.last_chunk().map(|number| (u64::from_be_bytes(*number), Bytes::from(hint))));
                }
            }
            Request::DropHints(to, numbers) => {
                for number in numbers {
                    let key = hint_key(to, number);
                    let Some(value) = hints.remove(&key)? else { continue };
                    self.stored_bytes.fetch_sub(hint_files::size(&value), Relaxed);
                    if hint_files::has_file(&value) {
                        files.remove(&key);
                    }
                }
            }
            Request::SaveEvidence(record) => {
                let mut prefix = Vec::new();
                let mut value = Vec::new();
                quorum::encode(&record.culprit, &mut prefix);
                quorum::encode(&record, &mut value);
                evidence.insert([&prefix[..], &record.at.to_be_bytes()].concat(), value)?;
                for old in evidence.scan_prefix(prefix).keys().rev().skip(EVIDENCE_PER_CULPRIT) {
                    evidence.remove(old?)?;
                }
            }
        }
        Ok(loaded)
    }
}
