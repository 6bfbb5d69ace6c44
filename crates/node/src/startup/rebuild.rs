//! Restores a node's lost data directory from the other replicas, by performing the I/O for [`NodeRebuild`].

use super::base::store_cluster;
use super::base::{NodeBase, Unclaimed};
use super::import::Import;
use super::ports::{Peers, Port};
use crate::Boxed;
use crate::Error;
use crate::LANGUAGE;
use crate::health::Health;
use crate::links::{Dialler, Links};
use crate::peers::admission::Admission;
use crate::storage::durability::wait_for;
use crate::storage::log::StoreLog;
use crate::storage::recover::{failed, has_data};
use crate::topology::{newest, wait_for_cluster};
use crate::{NodeSetup, stop_process};
use auth::Verified;
use cluster::admission::{provisional_journal_id, rebuilt_journal_id};
use cluster::{Doubt, Loss, NodeRebuild, Register};
use command_store::actor::Log;
use coordinator::Rebuilt;
use journal::{DirLock, Journal};
use protocol::message::{Message, Request, Verb};
use protocol::{Effect, Effects, Epoch, NoHooks, NodeId, StoreId, Topology, codec};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio::task::spawn_local;
use tokio::time::{Instant, timeout};
use tracing::{info, warn};
use transport::{Batch, Candidate, Inbound, Refusal, RefusalKind};

/// Marker file that exists while a rebuild is incomplete.
const UNFINISHED: &str = "rebuilding";

/// The entries of a data directory that hold data.
const CONTENTS: [&str; 4] = ["journal", "metadata", "rows", "rows.marker"];

/// Capacity of the message queue. The request behind a dropped message is retried.
const MESSAGES_MAX: usize = 4096;

/// Maximum interval between steps of the state machine.
const STEP_PERIOD: Duration = Duration::from_millis(50);

/// Interval between progress log lines.
const REPORT_PERIOD: Duration = Duration::from_secs(5);

/// A peer's message, with the epoch in which it was sent.
type Received = (Epoch, NodeId, Message);

/// What a rebuild has achieved.
#[derive(Debug)]
pub struct RebuildReport {
    /// The number of partitions copied.
    pub partitions: u64,
    /// The rows that no other node had.
    pub loss: Option<Loss>,
    /// The writes that may be lost with the operator's consent.
    pub doubt: Option<Doubt>,
}

/// Fails unless the operator agrees to what may be lost.
type Ask = Box<dyn Fn(&Doubt) -> Result<(), Error>>;

/// The operator's consent to a possible loss.
struct Consent {
    ask: Ask,
    given: Option<Doubt>,
    /// Whether rows without another replica end the rebuild.
    refuses_loss: bool,
}

impl Consent {
    /// Call it before the rebuild takes a step in `topology`.
    fn obtain(&mut self, topology: &Topology, node: NodeId) -> Result<(), Error> {
        if let Some(doubt) = Doubt::of(topology, node).filter(|doubt| self.given.as_ref() != Some(doubt)) {
            (self.ask)(&doubt)?;
            warn!("the rebuild cannot restore {doubt}, if there are any");
            self.given = Some(doubt);
        }
        Ok(())
    }
}

/// Fills an empty data directory from the other replicas.
///
/// Waits while any of them is unreachable. An interrupted rebuild starts over. Must be called inside an actix system.
/// `ask` is called before the first step that may drop acknowledged writes which a fenced node still has.
///
/// # Errors
/// The directory is not empty or cannot be written, a peer refuses the rebuild, or `ask` fails. With `refuses_loss`,
/// some rows have no other replica.
pub fn rebuild(setup: NodeSetup, ask: Ask, refuses_loss: bool) -> Boxed<'static, Result<RebuildReport, Error>> {
    Box::pin(refill(setup, Consent { ask, given: None, refuses_loss }))
}

async fn refill(setup: NodeSetup, mut consent: Consent) -> Result<RebuildReport, Error> {
    let dir = setup.data_dir.clone();
    let lock = lock_unused(&setup)?;
    // A node that is no member has nothing to rebuild, and the marker would keep it from joining with `serve`.
    wait_for_cluster(&setup).await?;
    clear(&dir)?;
    // Startup acquires the lock again.
    drop(lock);
    let fatal = Rc::new(|why: String| stop_process(&why));
    let (base, unclaimed) = NodeBase::open(&setup, &[Port::Peer], Rc::new(Health::default()), fatal).await?;
    consent.obtain(&base.cluster.topology, base.id)?;
    let skew = base.config.max_clock_skew();
    base.admission.mark_rebuilt(provisional_journal_id(base.time.now().wall, skew)).map_err(Error::Failed)?;
    let Peers { listener, dialler, .. } = base.peers(&setup, Vec::new()).await?;
    let (messages, inbox) = channel(MESSAGES_MAX);
    let listening = spawn_local(listener.run(Handler { messages, admission: Arc::clone(&base.admission) }));
    let mut import = Import::new(Arc::clone(&base.rows), base.config.rows.memory().flush_at);
    let (rebuilt, loss) = fetch_state(&setup, &base, &mut import, &dialler, inbox, &mut consent).await?;
    let partitions = import.partitions;
    import.add(rebuilt.gaps.clone()).await?;
    listening.abort();
    for task in dialler.close() {
        task.abort();
    }
    base.admission.mark_rebuilt(rebuilt_journal_id(rebuilt.reserved, skew)).map_err(Error::Failed)?;
    begin_log(&base, unclaimed, &mut import, &rebuilt).await?;
    std::fs::remove_file(dir.join(UNFINISHED)).and_then(|()| sync(&dir)).map_err(|error| unusable(&dir, &error))?;
    Ok(RebuildReport { partitions, loss, doubt: consent.given })
}

/// Fails if the directory holds an incomplete rebuild.
pub(crate) fn is_whole(dir: &Path) -> Result<(), Error> {
    if !is_being_rebuilt(dir) {
        return Ok(());
    }
    let dir = dir.display();
    Err(Error::Failed(format!("{dir}: the rebuild of this node is incomplete; run `accordd rebuild` again")))
}

/// Whether a rebuild of the data directory has begun and not ended.
pub fn is_being_rebuilt(dir: &Path) -> bool {
    dir.join(UNFINISHED).exists()
}

/// Locks the directory. Fails if it has more than the files of an interrupted rebuild or a refused start.
fn lock_unused(setup: &NodeSetup) -> Result<DirLock, Error> {
    let dir = &setup.data_dir;
    files::create_private_dir(dir).map_err(|error| unusable(dir, &error))?;
    let lock = DirLock::acquire(dir).map_err(|error| Error::Failed(error.to_string()))?;
    if !is_being_rebuilt(dir) && has_data(setup) {
        return Err(Error::Failed(format!(
            "{}: this node still has data, and a rebuild needs an empty data directory; start the node with \
             `accordd serve` or, if its files are damaged, move them away first",
            dir.display()
        )));
    }
    Ok(lock)
}

/// Marks the locked directory as being rebuilt, and deletes its files.
fn clear(dir: &Path) -> Result<(), Error> {
    let bad = |error: std::io::Error| unusable(dir, &error);
    // The marker comes first, because the rest of an interrupted deletion could look like data.
    let marker = std::fs::File::create(dir.join(UNFINISHED));
    marker.and_then(|file| file.sync_all()).and_then(|()| sync(dir)).map_err(bad)?;
    for path in CONTENTS.map(|name| dir.join(name)).into_iter().filter(|path| path.exists()) {
        if path.is_dir() { std::fs::remove_dir_all(&path) } else { std::fs::remove_file(&path) }.map_err(bad)?;
    }
    sync(dir).map_err(bad)
}

fn sync(dir: &Path) -> std::io::Result<()> {
    std::fs::File::open(dir)?.sync_all()
}

fn unusable(dir: &Path, error: &std::io::Error) -> Error {
    Error::Failed(format!("{}: cannot prepare the data directory: {error}", dir.display()))
}

/// Runs the rebuild state machine to completion, sending rows to the row store as they arrive.
async fn fetch_state(
    setup: &NodeSetup,
    base: &NodeBase,
    import: &mut Import,
    dialler: &Dialler,
    mut inbox: Receiver<Received>,
    consent: &mut Consent,
) -> Result<(Rebuilt, Option<Loss>), Error> {
    let config = base.config.coordinator_config(base.id, Arc::clone(&base.cluster.topology));
    let schema = Register::Schema.key(base.cluster.metadata.group);
    let nonce = crate::entropy::number()? as u32;
    let mut rebuild = NodeRebuild::new(config, Arc::new(LANGUAGE), NoHooks, Some(schema), nonce);
    let mut loss = None;
    let mut logged_at = Instant::now();
    info!(node = base.id.0, "asking the other nodes which transactions this node may have voted on");
    loop {
        let mut messages = Vec::new();
        // Step even without messages, so that the state machine's timers fire.
        let _ = timeout(STEP_PERIOD, inbox.recv_many(&mut messages, MESSAGES_MAX)).await;
        if messages.iter().any(|(sent_in, ..)| *sent_in > rebuild.epoch())
            && let Some(cluster) = newest(setup).await
            && cluster.epoch() > rebuild.epoch()
        {
            consent.obtain(&cluster.topology, base.id)?;
            store_cluster(&setup.data_dir, &cluster)?;
            base.admission.adopt(&cluster).map_err(Error::Failed)?;
            dialler.follow(&cluster, &protocol::NodeSet::new());
            rebuild.adopt(cluster.topology);
        }
        for (peer, link) in dialler.links.all().iter() {
            if link.state().admitted_by.is_some() {
                rebuild.on_admitted(*peer);
            }
        }
        let mut effects = Effects::default();
        let now = base.time.now();
        rebuild.step(now, messages, &mut effects);
        perform(&dialler.links, effects)?;
        if rebuild.loss() != loss.as_ref() {
            loss = rebuild.loss().cloned();
            if let Some(loss) = &loss {
                if consent.refuses_loss {
                    return Err(Error::Config(format!("the rebuild cannot restore {loss}, and stays incomplete")));
                }
                warn!("the rebuild cannot restore {loss}; it continues with the other rows");
            }
        }
        import.add(rebuild.take_copied()).await?;
        if let Some(rebuilt) = rebuild.result() {
            return Ok((rebuilt, loss));
        }
        if let Some((peer, refusal)) = base.admission.permanent_refusal() {
            return Err(refused(peer, &refusal));
        }
        if logged_at.elapsed() > REPORT_PERIOD {
            let partitions = import.partitions;
            let mebibytes = import.bytes >> 20;
            info!(partitions, mebibytes, "rebuild in progress: {}", rebuild.waiting(now.mono));
            logged_at = Instant::now();
        }
    }
}

fn refused(peer: NodeId, refusal: &Refusal) -> Error {
    let remedy = match refusal.kind {
        RefusalKind::Duplicate => "Check --node and [node] id, or stop the other process first",
        _ => {
            "That node runs an earlier release, which orders rebuilds by their clocks. Correct the clocks of both \
             machines, and run `accordd rebuild` again"
        }
    };
    Error::Failed(format!("refused by node {}: {refusal}. {remedy}", peer.0))
}

fn perform(links: &Links, mut effects: Effects) -> Result<(), Error> {
    let mut buffer = Vec::new();
    for effect in effects.drain() {
        let (to, message) = match effect {
            Effect::Send { to, message } => (to, message),
            Effect::Fatal { why } => return Err(Error::Failed(why)),
            _ => continue,
        };
        buffer.clear();
        codec::encode(&message, &mut buffer);
        for peer in to.iter() {
            // The state machine retries a request that the link drops.
            links.with(peer, |link| link.send(&buffer));
        }
    }
    Ok(())
}

/// Appends the stores' initial watermarks, closes the journal and takes the first row checkpoint.
async fn begin_log(
    base: &NodeBase,
    mut unclaimed: Unclaimed,
    import: &mut Import,
    rebuilt: &Rebuilt,
) -> Result<(), Error> {
    for store in (0..base.layout.slices().count()).map(StoreId) {
        let mut log = StoreLog::new(&base.log, base.layout.tags_of(store));
        if let Some(bound) = rebuilt.lost_before {
            let (id, diff) = command_store::lost(base.id, &rebuilt.lost, bound);
            log.push(store, id, &diff, &[]).map_err(Error::Failed)?;
        }
        push_bounds(&mut log, store, base.id, rebuilt).and_then(|()| log.commit(true)).map_err(Error::Failed)?;
    }
    let position = base.log.reserve(rebuilt.reserved.0).map_err(Error::Failed)?;
    wait_for(&mut unclaimed.durable_rx, position).await.map_err(Error::Failed)?;
    let journal = base.log.take();
    journal.map_or(Ok(()), Journal::close).map_err(failed)?;
    // The journal cannot restore these rows. A checkpoint at a nonzero position lets startup detect their loss.
    import.flush(position.0).await
}

fn push_bounds(log: &mut StoreLog, store: StoreId, node: NodeId, rebuilt: &Rebuilt) -> Result<(), String> {
    for part in &rebuilt.restored {
        let records = command_store::rebuilt(node, &part.ranges, part.gc_before, part.latest);
        let rejecting = command_store::rejecting(node, &part.ranges, rebuilt.reject_before);
        for (id, diff) in records.into_iter().chain([rejecting]) {
            log.push(store, id, &diff, &[])?;
        }
    }
    Ok(())
}

/// Passes on replies and status checks. It answers no request, because a rebuilding node must not vote.
struct Handler {
    messages: Sender<Received>,
    admission: Arc<Admission>,
}

impl Inbound for Handler {
    fn deliver(&self, from: u32, batch: Verified<Batch<'_>>) {
        let epoch = Epoch(batch.epoch());
        for bytes in batch.into_inner() {
            let Ok(message) = codec::decode(bytes) else { continue };
            if matches!(message, Message::Reply(_) | Message::Request(Request { verb: Verb::CheckStatus(_), .. })) {
                // If the queue is full, the message is dropped like a lost packet.
                let _ = self.messages.try_send((epoch, NodeId(from), message));
            }
        }
    }

    async fn admit(&self, candidate: Candidate) -> Result<(), Refusal> {
        self.admission.admit(candidate).await
    }
}
