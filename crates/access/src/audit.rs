//! The audit log: one JSON object per line for each login, denial, role change, schema change and operation.
//!
//! A thread writes the file, so a slow disk never delays a request. Records that exceed a limit are counted, and the
//! log states their number.

use crate::audit_file::RotatingFile;
use crate::counter::Counter;
use crate::rate::Bucket;
use serde::Serialize;
use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// Maximum records that wait for the disk.
const QUEUE_MAX: usize = 8192;
/// Failed logins and denials are each limited to a burst and then one record per interval. Without a limit, a client
/// with no permissions could quickly rotate older records away.
const REFUSAL_BURST: u32 = 1000;
const REFUSAL_INTERVAL: Duration = Duration::from_millis(100);
/// Minimum interval between the records that count dropped records.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// What a record is about.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Event {
    /// A client logged in.
    Login,
    /// A login was refused.
    LoginFailed,
    /// A request was refused for lack of permission.
    Denied,
    /// A role statement ran.
    RoleChange,
    /// A schema statement ran.
    SchemaChange,
    /// A backup, restore, repair or change of the nodes was requested.
    Operation,
}

/// One record. No field may contain a password, a hash or a row's values.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Record<'a> {
    /// What happened.
    pub event: Event,
    /// The client's role, if it is known.
    pub role: Option<&'a str>,
    /// The client's address; `None` for a change that the node made itself.
    pub client: Option<IpAddr>,
    /// The keyspace of the statement's unqualified names.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keyspace: Option<&'a str>,
    /// The role or schema statement, or the operation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub statement: Option<&'a str>,
    /// The error that the client received.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<&'a str>,
}

impl<'a> Record<'a> {
    /// A record without a statement or an error.
    pub fn new(event: Event, role: Option<&'a str>, client: Option<IpAddr>) -> Self {
        Self { event, role, client, keyspace: None, statement: None, error: None }
    }
}

/// An open audit log. Dropping it waits until the queued records are written.
pub struct AuditLog {
    node: u32,
    /// `None` asks the writer to exit.
    lines: SyncSender<Option<String>>,
    writer: Option<JoinHandle<()>>,
    dropped: Arc<Counter>,
    started: Instant,
    failed_logins: Mutex<Bucket>,
    denials: Mutex<Bucket>,
}

impl AuditLog {
    /// Opens `path` for appending. The file and its rotated predecessors together stay below `max_bytes`.
    pub fn open(path: &Path, max_bytes: u64, node: u32) -> io::Result<Self> {
        let file = RotatingFile::open(path, max_bytes)?;
        let (lines, queued) = sync_channel(QUEUE_MAX);
        let dropped = Arc::new(Counter::default());
        let counter = Arc::clone(&dropped);
        let thread = std::thread::Builder::new().name(format!("node-{node}-audit"));
        let writer = Some(thread.spawn(move || write_lines(file, &queued, &counter, node))?);
        let (failed_logins, denials) = Default::default();
        Ok(Self { node, lines, writer, dropped, started: Instant::now(), failed_logins, denials })
    }

    /// Queues a record without blocking.
    pub fn record(&self, record: &Record<'_>) {
        if !self.admit(record.event) || self.lines.try_send(Some(line(self.node, record))).is_err() {
            self.dropped.increment();
        }
    }

    /// The number of records that were not written.
    pub fn dropped(&self) -> u64 {
        self.dropped.get()
    }

    fn admit(&self, event: Event) -> bool {
        let bucket = match event {
            Event::LoginFailed => &self.failed_logins,
            Event::Denied => &self.denials,
            Event::Login | Event::RoleChange | Event::SchemaChange | Event::Operation => return true,
        };
        let (mut bucket, now) = (bucket.lock().unwrap_or_else(PoisonError::into_inner), self.started.elapsed());
        let is_full = bucket.is_full(now, REFUSAL_INTERVAL, REFUSAL_BURST);
        if !is_full {
            bucket.charge(now, REFUSAL_INTERVAL);
        }
        !is_full
    }
}

impl Drop for AuditLog {
    fn drop(&mut self) {
        // Both calls fail only after a panic of the writer, which the panic hook has reported.
        let _ = self.lines.send(None);
        let _ = self.writer.take().map(JoinHandle::join);
    }
}

fn line(node: u32, fields: &impl Serialize) -> String {
    #[derive(Serialize)]
    struct Line<T> {
        time: String,
        node: u32,
        #[serde(flatten)]
        fields: T,
    }
    let line = Line { time: format!("{:.3}", jiff::Timestamp::now()), node, fields };
    serde_json::to_string(&line).expect("a record contains only strings and numbers") + "\n"
}

fn write_lines(mut file: RotatingFile, queued: &Receiver<Option<String>>, dropped: &Counter, node: u32) {
    let (mut reported, mut reported_at, mut is_open) = (0, Instant::now(), true);
    while is_open {
        match queued.recv_timeout(REPORT_INTERVAL) {
            Ok(Some(line)) if !file.append(&line) => dropped.increment(),
            Ok(Some(_)) | Err(RecvTimeoutError::Timeout) => {}
            Ok(None) | Err(RecvTimeoutError::Disconnected) => is_open = false,
        }
        let count = dropped.get() - reported;
        if count > 0 && (!is_open || reported_at.elapsed() >= REPORT_INTERVAL) {
            reported_at = Instant::now();
            if file.append(&line(node, &serde_json::json!({ "event": "records_dropped", "count": count }))) {
                reported += count;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;

    #[test]
    fn a_flood_of_denials_is_counted_and_text_cannot_forge_a_line() {
        let path = std::env::temp_dir().join(format!("accordd-audit-{}.jsonl", std::process::id()));
        let log = AuditLog::open(&path, 1 << 30, 7).unwrap();
        let name = "eve\"}\n{\"event\":\"login\"}";
        (0..5000).for_each(|_| log.record(&Record::new(Event::Denied, Some(name), None)));
        log.record(&Record::new(Event::RoleChange, Some(name), None));
        drop(log);
        let text = std::fs::read_to_string(&path).unwrap();
        std::fs::remove_file(path).unwrap();
        let records: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        let count = |event: &str| records.iter().filter(|record| record["event"] == event).count() as u64;
        let dropped: u64 = records.iter().filter_map(|record| record["count"].as_u64()).sum();
        assert_eq!((count("denied") + dropped, count("role_change"), count("login")), (5000, 1, 0));
        assert!(dropped > 0 && records[0]["role"] == name && records[0]["node"] == 7);
    }
}
