//! Keeps writes out of a store's rows until their signatures are verified, which the host does on another thread.
//!
//! In Full-Sym mode a replica journals and acknowledges a write on the strength of its MAC. A merge discards what the
//! write supersedes, and no other node can check that MAC, so only a verified write may be merged. An operation that must
//! see the write waits behind it, and the operations on one partition keep their order.
//!
//! The journal does not record the verdicts. After a restart, [`Replay`] reaches them again.
//!
//! With 2,048 signed writes in its backlog a worker delays its acknowledgements, and with 32,768 or 64 MiB it refuses
//! writes. Another thread also signs and verifies the answers in `pk` mode. A worker itself verifies only writes
//! without a valid MAC, such as hints, and answers that differ. The first worker also signs attestations and verifies
//! policies.

use protocol::{Bytes, Entry, Key, Token, invariant};
use quorum_protocol::hardened::envelope::envelopes;
use quorum_protocol::hardened::{Crypto, Mode, Mutant, Policy, Roots};
use rustc_hash::FxHashMap;
use std::collections::VecDeque;
use std::sync::Arc;

/// From this many waiting signed writes on, acknowledgements wait too, which slows the clients.
const WRITES_SLOW: usize = 2048;

/// From this many signed writes or bytes on, further writes are refused.
const WRITES_MAX: usize = 32_768;
const BYTES_MAX: usize = 64 << 20;

/// One [`Verification`] takes no further write once it has this many signed writes.
const BATCH_MAX: usize = 256;

/// Says that a write has a client's valid MAC, and that its signatures are yet to be verified.
#[derive(Clone, Debug)]
pub struct Sealed {
    /// The policy under which the MAC was checked.
    pub policy: Arc<Policy>,
    /// The id of the client that has sent the write.
    pub client: u32,
    /// Whether the host journals and acknowledges the write at once. Otherwise it waits for [`Ready::Write`].
    pub is_trusted: bool,
}

/// A write whose signature is wrong although its MAC is valid.
#[derive(Debug)]
pub struct Forgery {
    /// The ticket of the write.
    pub ticket: u64,
    /// The id of the client that has sent it.
    pub client: u32,
    /// The body whose signature is wrong.
    pub body: Bytes,
}

/// Something that the host must do now, in the order given.
#[derive(Debug)]
pub enum Ready<T> {
    /// Merge a write that is in the journal.
    Merge(Key, Vec<Entry>),
    /// Journal, merge and acknowledge the write with this ticket.
    Write(u64, Key, Vec<Entry>),
    /// Tell the node that a write is forged.
    Forged(Forgery),
    /// Start an operation that has waited.
    Start(T),
}

#[derive(Clone, Debug)]
struct Write {
    ticket: u64,
    key: Key,
    entries: Vec<Entry>,
}

impl Write {
    /// Its signed writes and its bytes.
    fn size(&self) -> (usize, usize) {
        let writes: usize = self.entries.iter().map(|(_, value)| envelopes(value).count()).sum();
        let bytes: usize = self.entries.iter().map(|(name, value)| name.len() + value.len()).sum();
        (writes.max(1), bytes + self.key.partition.len())
    }
}

enum Item<T> {
    Unverified(Write, Sealed),
    /// A verified write, which waits only for earlier operations on its partition.
    Verified(Write),
    Operation(Option<Token>, T),
}

/// The writes of one store that wait for a verification, and the operations of type `T` that wait for those.
pub struct Backlog<T> {
    /// Empty, or begins with an unverified write. The node limits the operations.
    queue: VecDeque<Item<T>>,
    /// The number of items for each partition.
    partitions: FxHashMap<Token, usize>,
    writes: usize,
    bytes: usize,
    /// `None` while a verification runs.
    crypto: Option<Box<Crypto>>,
    merges_forgeries: bool,
    reads_overtake: bool,
    /// The signatures that were verified before and after their writes were acknowledged.
    verifications: u64,
    background_verifications: u64,
}

/// The first unverified writes of a [`Backlog`].
pub struct Verification {
    crypto: Box<Crypto>,
    writes: Vec<(Write, Sealed)>,
}

/// The result of a [`Verification`].
pub struct Verified {
    crypto: Box<Crypto>,
    /// For each write: the body whose signature is wrong, and the signatures that were verified.
    verdicts: Vec<(Option<Bytes>, u64)>,
}

impl<T> Backlog<T> {
    /// An empty backlog.
    pub fn new(crypto: Crypto) -> Self {
        Self {
            queue: VecDeque::new(),
            partitions: FxHashMap::default(),
            writes: 0,
            bytes: 0,
            merges_forgeries: crypto.has(Mutant::ForgedWriteMerged),
            reads_overtake: crypto.has(Mutant::ReadOvertakesWrite),
            crypto: Some(Box::new(crypto)),
            verifications: 0,
            background_verifications: 0,
        }
    }

    /// Whether nothing waits.
    pub fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Whether the host must refuse writes.
    pub fn is_full(&self) -> bool {
        self.writes >= WRITES_MAX || self.bytes >= BYTES_MAX
    }

    /// Whether the host must hold its acknowledgements, because clients write faster than it can verify.
    pub fn is_behind(&self) -> bool {
        self.writes >= WRITES_SLOW || self.bytes >= BYTES_MAX / 4
    }

    /// Takes a write, or returns it if it need not wait. The host has journalled it, unless it is `sealed` and not trusted.
    #[must_use]
    pub fn write(&mut self, ticket: u64, key: Key, entries: Vec<Entry>, sealed: Option<Sealed>) -> Option<Ready<T>> {
        if sealed.is_none() && !self.partitions.contains_key(&key.routing.token) {
            return Some(Ready::Merge(key, entries));
        }
        *self.partitions.entry(key.routing.token).or_default() += 1;
        let write = Write { ticket, key, entries };
        let (writes, bytes) = write.size();
        self.writes += writes;
        self.bytes += bytes;
        self.queue.push_back(match sealed {
            Some(sealed) => Item::Unverified(write, sealed),
            None => Item::Verified(write),
        });
        None
    }

    /// Takes an operation that must see the earlier writes to a partition, or to all. Returns it if it need not wait.
    #[must_use]
    pub fn read(&mut self, partition: Option<Token>, operation: T) -> Option<Ready<T>> {
        let must_wait = partition.map_or(!self.queue.is_empty(), |token| self.partitions.contains_key(&token));
        if !must_wait || self.reads_overtake {
            return Some(Ready::Start(operation));
        }
        if let Some(token) = partition {
            *self.partitions.entry(token).or_default() += 1;
        }
        self.queue.push_back(Item::Operation(partition, operation));
        None
    }

    /// The next verification, unless one is running. Pass its result to [`Self::on_verified`].
    pub fn verification(&mut self) -> Option<Verification> {
        if self.queue.is_empty() {
            return None;
        }
        let crypto = self.crypto.take()?;
        let mut writes = Vec::new();
        let mut count = 0;
        for item in &self.queue {
            if let Item::Unverified(write, sealed) = item {
                count += write.size().0;
                writes.push((write.clone(), sealed.clone()));
            }
            if count >= BATCH_MAX {
                break;
            }
        }
        invariant!(!writes.is_empty(), "only an unverified write holds up a backlog");
        Some(Verification { crypto, writes })
    }

    /// Returns all that no longer waits.
    pub fn on_verified(&mut self, Verified { crypto, verdicts }: Verified) -> Vec<Ready<T>> {
        invariant!(self.crypto.is_none(), "a backlog runs one verification at a time");
        self.crypto = Some(crypto);
        let mut verdicts = verdicts.into_iter();
        let mut ready = Vec::new();
        while let Some(item) = self.queue.pop_front() {
            match item {
                Item::Unverified(write, sealed) => {
                    let Some((forged, verifications)) = verdicts.next() else {
                        self.queue.push_front(Item::Unverified(write, sealed));
                        break;
                    };
                    self.remove_write(&write);
                    if sealed.is_trusted {
                        self.background_verifications += verifications;
                    } else {
                        self.verifications += verifications;
                    }
                    let Write { ticket, key, entries } = write;
                    ready.push(match forged.filter(|_| !self.merges_forgeries) {
                        Some(body) => Ready::Forged(Forgery { ticket, client: sealed.client, body }),
                        None if sealed.is_trusted => Ready::Merge(key, entries),
                        None => Ready::Write(ticket, key, entries),
                    });
                }
                Item::Verified(write) => {
                    self.remove_write(&write);
                    ready.push(Ready::Merge(write.key, write.entries));
                }
                Item::Operation(partition, operation) => {
                    if let Some(token) = partition {
                        self.remove_item(token);
                    }
                    ready.push(Ready::Start(operation));
                }
            }
        }
        invariant!(verdicts.next().is_none(), "each verdict is for a write of the backlog");
        ready
    }

    fn remove_write(&mut self, write: &Write) {
        let (writes, bytes) = write.size();
        self.writes -= writes;
        self.bytes -= bytes;
        self.remove_item(write.key.routing.token);
    }

    fn remove_item(&mut self, token: Token) {
        let count = self.partitions.get_mut(&token).expect("each item is counted for its partition");
        *count -= 1;
        if *count == 0 {
            self.partitions.remove(&token);
        }
    }

    /// The number of signatures that were verified.
    pub fn verifications(&self) -> u64 {
        self.verifications
    }

    /// The number of those that were verified after their write was acknowledged.
    pub fn background_verifications(&self) -> u64 {
        self.background_verifications
    }
}

impl Verification {
    /// Verifies the signatures. It can run on any thread.
    pub fn run(self) -> Verified {
        let Self { mut crypto, writes } = self;
        let mut verdicts = Vec::with_capacity(writes.len());
        for (write, sealed) in &writes {
            let before = crypto.verifications;
            let forged = forged_body(&mut crypto, &sealed.policy, &write.key, &write.entries);
            verdicts.push((forged, crypto.verifications - before));
        }
        Verified { crypto, verdicts }
    }
}

/// The first body whose signature is wrong. Grants and timestamps were checked when the replica took the write.
fn forged_body(crypto: &mut Crypto, policy: &Policy, key: &Key, entries: &[Entry]) -> Option<Bytes> {
    let rules = policy.rules(key.table)?;
    for (name, value) in entries {
        for envelope in envelopes(value) {
            let signer = envelope.open().map(|body| body.client);
            if !signer.is_some_and(|client| crypto.is_authentic((policy, rules), (key, name), client, envelope)) {
                return Some(Bytes::copy_of(envelope.body));
            }
        }
    }
    None
}

/// Decides which records of a journal are merged after a restart.
///
/// It checks only signatures, so a write that an earlier policy allowed stays. A client's key never leaves the policy.
pub struct Replay {
    crypto: Crypto,
}

impl Replay {
    /// For the cluster of `policy`.
    pub fn new(policy: &Policy, roots: Option<Arc<dyn Roots>>) -> Self {
        let mut crypto = Crypto::new(policy.cluster(), None);
        crypto.share_roots(roots);
        Self { crypto }
    }

    /// Whether the write was verified before it was journalled, or proves valid now.
    pub fn keeps(&mut self, policy: &Policy, key: &Key, entries: &[Entry]) -> bool {
        let was_trusted = policy.rules(key.table).is_some_and(|rules| rules.options.mode == Mode::FullSym);
        !was_trusted || forged_body(&mut self.crypto, policy, key, entries).is_none()
    }
}
