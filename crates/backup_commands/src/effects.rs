//! All that a command needs from outside: time, randomness, a terminal, files and nodes.

use crate::{Error, Mutant};
use protocol::{Micros, Now, Topology};
use std::any::Any;
use std::pin::Pin;
use std::rc::Rc;

/// The result of an effect. A command may drop it, and the effect may then still happen.
pub type Pending<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// The process that runs a command.
pub trait Effects {
    /// Its clocks. The wall clock may be wrong.
    fn now(&self) -> Now;

    /// Ends after `time`.
    fn sleep(&self, time: Micros) -> Pending<'_, ()>;

    /// Fills `bytes` unpredictably.
    fn random(&self, bytes: &mut [u8]) -> Result<(), Error>;

    /// Prints a result, which ends with a line break.
    fn say(&self, text: &str);

    /// Prints one line of progress, or a warning.
    fn log(&self, line: &str);

    /// A part ends once its entries take this many bytes of memory.
    fn part_bytes(&self) -> usize {
        8 << 20
    }

    /// Whether this bug is injected.
    fn mutant(&self, _mutant: Mutant) -> bool {
        false
    }
}

/// Reaches the client ports of a cluster.
pub trait Network {
    /// Connects and logs in. Fails with [`Error::Unavailable`] if a later attempt may succeed.
    fn connect(&self, address: &str) -> Pending<'_, Result<Rc<dyn Link>, Error>>;
}

/// A connection to one node. Every request fails once that node has restarted.
pub trait Link {
    /// Sends a request of `backup::wire` or `quorum::message`, and waits at most `timeout` for the answer.
    fn relay(&self, request: Vec<u8>, timeout: Micros) -> Pending<'_, Result<Vec<u8>, String>>;

    /// Sends a request without waiting for the answer.
    fn notify(&self, request: Vec<u8>);
}

/// Identifies the contents of a file, for a conditional write.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct FileVersion {
    /// The entity tag.
    pub tag: Option<String>,
    /// The id of the version, if the store keeps several.
    pub id: Option<String>,
}

/// The contents of a file, and their version.
pub type VersionedFile = (Vec<u8>, FileVersion);

/// When a write takes effect.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Condition {
    /// In any case.
    Always,
    /// If there is no such file.
    Missing,
    /// If the file has this version.
    Unchanged(FileVersion),
}

/// The answer to a write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Written {
    /// The file is durable.
    Stored,
    /// The condition did not hold, or the answer was lost.
    Unconfirmed,
    /// The store takes no conditions.
    Unsupported,
}

/// The names in a folder.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Listing {
    /// Its folders.
    pub folders: Vec<String>,
    /// Its files.
    pub files: Vec<String>,
}

/// How a folder is kept from other commands.
pub enum Exclusion {
    /// The folder is locked until this value is dropped.
    Locked(Box<dyn Any>),
    /// Another command has locked it.
    Busy,
    /// Why it cannot be locked.
    Unprotected(String),
    /// The store has no locks of its own, so the command writes and renews one.
    NeedsBucketLock,
}

/// A directory, or a prefix in a bucket. Paths are relative to it, and the empty path is the location itself.
///
/// Each file appears whole and durable, or not at all. A request that has failed may still take effect, even later.
/// An outage is [`Error::Unavailable`].
pub trait Store {
    /// The location, for messages.
    fn name(&self) -> &str;

    /// `None` if the file does not exist.
    fn get(&self, path: String) -> Pending<'_, Result<Option<VersionedFile>, Error>>;

    /// `None` if the file does not exist.
    fn head(&self, path: String) -> Pending<'_, Result<Option<FileVersion>, Error>>;

    /// Creates or replaces a file.
    fn put(&self, path: String, bytes: Vec<u8>, condition: Condition) -> Pending<'_, Result<Written, Error>>;

    /// Removes a file, if it exists.
    fn delete(&self, path: String) -> Pending<'_, Result<(), Error>>;

    /// A folder that does not exist is empty.
    fn list(&self, folder: String) -> Pending<'_, Result<Listing, Error>>;

    /// Creates the folder if the store has any, and tries to lock it.
    fn lock(&self, folder: &str) -> Result<Exclusion, Error>;

    /// Removes what interrupted writes have left in a folder, and the folder if it is then empty. No command may be
    /// writing to it.
    fn tidy(&self, _folder: &str) {}

    /// The folder that contains the location, and the name of the location in it.
    fn parent(&self) -> Option<(Rc<dyn Store>, String)> {
        None
    }
}

/// The administrator of hardened tables, who signs their policy for a new cluster.
pub trait Administrator {
    /// Derives the new policy from that of the backup, and returns its topology. Changes nothing.
    fn prepare(&mut self, backed_up: Vec<u8>) -> Pending<'_, Result<Topology, Error>>;

    /// Fails unless every node has the prepared policy afterwards.
    fn publish(&self) -> Pending<'_, Result<(), Error>>;
}
