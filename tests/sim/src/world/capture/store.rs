//! The location of a backup, as a directory with locks or as a bucket, and its faults.

use super::process::{Delivery, Promise, promise};
use super::{CaptureEvent, World};
use crate::checker::Rng;
use backup_commands::Error;
use backup_commands::effects::{Condition, Exclusion, FileVersion, Listing, VersionedFile, Written};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::{Rc, Weak};

/// The most ticks after which a failed write to a bucket still takes effect.
const LATE_TICKS: u64 = 3000;

pub(in crate::world) enum Operation {
    Get(String, Promise<Result<Option<VersionedFile>, Error>>),
    Put(String, Vec<u8>, Condition, Promise<Result<Written, Error>>),
    Delete(String, Promise<Result<(), Error>>),
    List(String, Promise<Result<Listing, Error>>),
}

fn deliver<T: 'static>(promise: Promise<T>, result: T) -> Delivery {
    Box::new(move || promise.keep(result))
}

impl Operation {
    fn describe(&self) -> String {
        match self {
            Self::Get(path, _) => format!("GET {path}"),
            Self::Put(path, ..) => format!("PUT {path}"),
            Self::Delete(path, _) => format!("DELETE {path}"),
            Self::List(path, _) => format!("LIST {path}"),
        }
    }

    /// Returns the failure for the command, and the write that may still happen.
    fn fail(self, is_unconfirmed: bool) -> (Delivery, Option<Self>) {
        let error = Error::Unavailable(format!("{} has failed", self.describe()));
        match self {
            Self::Get(_, answer) => (deliver(answer, Err(error)), None),
            Self::List(_, answer) => (deliver(answer, Err(error)), None),
            Self::Delete(path, answer) => (deliver(answer, Err(error)), Some(Self::Delete(path, promise().0))),
            Self::Put(path, bytes, condition, answer) => {
                let is_unconfirmed = is_unconfirmed && condition != Condition::Always;
                let result = if is_unconfirmed { Ok(Written::Unconfirmed) } else { Err(error) };
                (deliver(answer, result), Some(Self::Put(path, bytes, condition, promise().0)))
            }
        }
    }
}

/// The locks of a directory, by folder. Each ends with its process.
#[derive(Clone, Default)]
pub(super) struct Locks(Rc<RefCell<BTreeMap<String, Weak<()>>>>);

impl Locks {
    pub(super) fn take(&self, folder: &str) -> Exclusion {
        let mut locks = self.0.borrow_mut();
        if locks.get(folder).is_some_and(|holder| holder.strong_count() > 0) {
            return Exclusion::Busy;
        }
        let holder = Rc::new(());
        locks.insert(folder.to_owned(), Rc::downgrade(&holder));
        Exclusion::Locked(Box::new(holder))
    }
}

/// The contents of the location, by path.
#[derive(Clone, Default)]
pub(super) struct Files(pub(super) BTreeMap<String, Vec<u8>>);

/// As in S3, equal contents have the same version.
fn version_of(bytes: &[u8]) -> FileVersion {
    FileVersion { tag: Some(protocol::murmur3(bytes).to_string()), id: None }
}

impl Files {
    pub(super) fn perform(&mut self, operation: Operation) -> Delivery {
        match operation {
            Operation::Get(path, answer) => {
                deliver(answer, Ok(self.0.get(&path).map(|bytes| (bytes.clone(), version_of(bytes)))))
            }
            Operation::Put(path, bytes, condition, answer) => deliver(answer, Ok(self.put(path, bytes, condition))),
            Operation::Delete(path, answer) => {
                self.0.remove(&path);
                deliver(answer, Ok(()))
            }
            Operation::List(folder, answer) => deliver(answer, Ok(self.list(&folder))),
        }
    }

    fn put(&mut self, path: String, bytes: Vec<u8>, condition: Condition) -> Written {
        let holds = match condition {
            Condition::Always => true,
            Condition::Missing => !self.0.contains_key(&path),
            Condition::Unchanged(version) => self.0.get(&path).is_some_and(|old| version_of(old) == version),
        };
        if !holds {
            return Written::Unconfirmed;
        }
        self.0.insert(path, bytes);
        Written::Stored
    }

    fn list(&self, folder: &str) -> Listing {
        let prefix = if folder.is_empty() { String::new() } else { format!("{folder}/") };
        let mut folders = BTreeSet::new();
        let mut files = Vec::new();
        for name in self.0.keys().filter_map(|path| path.strip_prefix(&prefix)) {
            if let Some((inner, _)) = name.split_once('/') {
                folders.insert(inner);
            } else {
                files.push(name.to_owned());
            }
        }
        Listing { folders: folders.into_iter().map(str::to_owned).collect(), files }
    }

    /// Removes, truncates or overwrites one file, and says what it has done. `None` if there is no file.
    pub(super) fn damage(&mut self, rng: &mut Rng) -> Option<String> {
        let mut any = || self.0.iter().nth(rng.index(self.0.len().max(1)));
        let path = any()?.0.clone();
        let other = any()?.1.clone();
        let mut bytes = self.0.remove(&path)?;
        match rng.below(4) {
            0 => bytes.truncate(rng.index(bytes.len().max(1))),
            1 => bytes = other,
            _ => return Some(format!("{path} is lost")),
        }
        self.0.insert(path.clone(), bytes);
        Some(format!("{path} is damaged"))
    }
}

#[derive(Default)]
pub(super) struct SimStore {
    pub(super) files: Files,
    /// `None` in a bucket.
    pub(super) locks: Option<Locks>,
    /// Every request fails until this time.
    pub(super) down_until: u64,
    /// Makes the next deletion fail.
    pub(super) refuses_deletion: bool,
}

impl World<'_> {
    /// A request of `process` reaches the store.
    pub(super) fn reach_store(&mut self, process: u64, operation: Operation) {
        let time = self.time;
        // Most requests are reads, whose failure leaves nothing behind.
        let weight = if matches!(operation, Operation::Put(..) | Operation::Delete(..)) { 5 } else { 1 };
        let is_hit = self.is_hit(|plan| weight * plan.store_failure_percent);
        let capture = self.capture();
        let is_bucket = capture.store.locks.is_none();
        // A directory has no requests in flight once the lock of their process has ended.
        if !is_bucket && !capture.processes.contains_key(&process) {
            return;
        }
        let is_deletion = matches!(operation, Operation::Delete(..));
        let is_refused =
            time < capture.store.down_until || (is_deletion && std::mem::take(&mut capture.store.refuses_deletion));
        let fails = is_hit || is_refused;
        self.trace.say(time, || format!("cc {process} {}{}", operation.describe(), if fails { " fails" } else { "" }));
        self.counters.add("capture: store request failed", fails.into());
        let capture = self.capture();
        if !fails {
            let delivery = capture.store.files.perform(operation);
            return self.send_to_process(process, delivery);
        }
        let (failure, write) = operation.fail(is_bucket && !is_refused && capture.rng.percent(50));
        match (write.filter(|_| !is_refused), capture.rng.below(3)) {
            (Some(write), 0) => drop(capture.store.files.perform(write)),
            (Some(write), 1) if is_bucket => {
                let delay = capture.rng.below(LATE_TICKS);
                self.counters.add("capture: late write", 1);
                self.capture_after(delay, CaptureEvent::Store(process, write));
            }
            _ => {}
        }
        self.send_to_process(process, failure);
    }
}
