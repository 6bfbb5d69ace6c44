//! A node whose disk is lost gets a new one: before it serves again, it takes its state from the others. The shell around
//! [`coordinator::Rebuild`].

use super::checkpoint::{vouch, write_rows};
use super::durability::wait_for;
use super::log::NodeLog;
use crate::Error;
use crate::node::observability::health::Health;
use crate::node::peers::admission::Standing;
use crate::node::peers::switch::Links;
use crate::node::startup::ports::Port;
use crate::node::startup::start::{Found, Groundwork, LEAD_MAX, Peers};
use crate::node::{NodeSetup, stop_process};
use auth::Verified;
use command_store::actor::Log;
use coordinator::{Rebuild, Restored};
use cql_txn::CqlSemantics;
use journal::{DirLock, Journal, Lsn};
use protocol::message::{Message, Reply};
use protocol::{Bytes, Effect, Effects, Epoch, Hlc, Key, NoHooks, NodeClock, NodeId, StoreId, codec};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio::task::spawn_local;
use tokio::time::{Instant, timeout};
use tracing::info;
use transport::{Batch, Candidate, Inbound, Refusal};

/// File in a data directory that is not whole yet.
const UNFINISHED: &str = "rebuilding";

/// What lies in a data directory beside it.
const CONTENTS: [&str; 3] = ["journal", "rows", "rows.marker"];

/// Answers that wait; one that is lost is asked for again.
const HEARD_MAX: usize = 1024;

/// Longest pause between two turns.
const TURN: Duration = Duration::from_millis(50);

/// Time between two lines about how far it is.
const REPORT_PERIOD: Duration = Duration::from_secs(5);

/// Fills an empty data directory with what the other replicas have; the number of rows it got.
///
/// Waits for as long as a replica is missing. Stopped half-way, it begins anew the next time. Must be called on an actix arbiter.
///
/// *Errors*: a directory that is not empty, or cannot be used; the text says what to do.
pub async fn rebuild(setup: NodeSetup) -> Result<u64, Error> {
    let dir = setup.data_dir.clone();
    clear(&dir)?;
    let fatal = Rc::new(|why: String| stop_process(&why));
    let (ground, found, ring) = Groundwork::lay(setup, &[Port::Peer], Rc::new(Health::default()), fatal).await?;
    // its clock was never further ahead, and it voted for nobody's time that was
    let bound = Hlc(ground.time.now().wall.0 + ground.config.max_clock_skew().0 + LEAD_MAX.0);
    ground.standing.begin_anew(bound.0).map_err(Error::Failed)?;
    let Peers { listener, links, tasks, .. } = ground.peers(ring).await?;
    let (heard, answers) = channel(HEARD_MAX);
    let listening = spawn_local(listener.run(AnswerDoor { heard, standing: Rc::clone(&ground.standing) }));
    let (restored, last, count) = ask(&ground, &found, bound, &links, answers).await?;
    listening.abort();
    tasks.iter().for_each(tokio::task::JoinHandle::abort);
    begin_log(&ground, found, &restored, last).await?;
    std::fs::remove_file(dir.join(UNFINISHED)).and_then(|()| sync(&dir)).map_err(|error| unusable(&dir, &error))?;
    Ok(count)
}

/// Refuses a data directory that a rebuild has begun and not finished.
pub(crate) fn is_whole(dir: &Path) -> Result<(), Error> {
    if !dir.join(UNFINISHED).exists() {
        return Ok(());
    }
    let dir = dir.display();
    Err(Error::Failed(format!("{dir}: a rebuild of this node has not come to its end; run `accordd rebuild` again")))
}

/// Makes sure that nothing is lost here, and that the directory is known as unfinished from now on.
fn clear(dir: &Path) -> Result<(), Error> {
    let bad = |error: std::io::Error| unusable(dir, &error);
    std::fs::create_dir_all(dir).map_err(bad)?;
    // given back at once: whoever lays the groundwork takes it again
    let _lock = DirLock::acquire(dir).map_err(|error| Error::Failed(error.to_string()))?;
    let is_unfinished = dir.join(UNFINISHED).exists();
    for path in CONTENTS.map(|name| dir.join(name)).into_iter().filter(|path| path.exists()) {
        if !is_unfinished {
            return Err(Error::Failed(format!(
                "{}: this node still has data; a rebuild is for a disk that is lost. Start it with `accordd serve`, or, if its files are \
                 damaged beyond use, move them away first",
                path.display()
            )));
        }
        if path.is_dir() { std::fs::remove_dir_all(&path) } else { std::fs::remove_file(&path) }.map_err(bad)?;
    }
    std::fs::File::create(dir.join(UNFINISHED)).and_then(|file| file.sync_all()).and_then(|()| sync(dir)).map_err(bad)
}

fn sync(dir: &Path) -> std::io::Result<()> {
    std::fs::File::open(dir)?.sync_all()
}

fn unusable(dir: &Path, error: &std::io::Error) -> Error {
    Error::Failed(format!("{}: cannot prepare the data directory: {error}", dir.display()))
}

/// Talks to the others until everything is here. Rows go to the checkpoint as they come.
async fn ask(
    ground: &Groundwork,
    found: &Found,
    bound: Hlc,
    links: &Links,
    mut answers: Receiver<(NodeId, Reply)>,
) -> Result<(Vec<Restored>, Hlc, u64), Error> {
    let config = ground.config.coordinator_config(ground.id, Arc::clone(&ground.topology));
    let mut rebuild = Rebuild::new(config, Arc::new(CqlSemantics), NoHooks, bound);
    let clock = NodeClock::new(ground.id, Epoch(1), bound);
    // what it issues are questions; the node's clock goes on above the last of them
    clock.reserved(Hlc(u64::MAX / 4));
    let (mut count, mut told_at) = (0, Instant::now());
    info!(node = ground.id.0, "the other replicas settle what this node may have voted for");
    loop {
        let mut replies = Vec::new();
        // a turn without news is one that looks at the time
        let _ = timeout(TURN, answers.recv_many(&mut replies, HEARD_MAX)).await;
        let mut effects = Effects::default();
        rebuild.turn(ground.time.now(), &clock, replies, &mut effects);
        send(links, effects);
        let rows: Vec<(Key, Option<Bytes>)> =
            rebuild.take_rows().into_iter().map(|(key, rows)| (key, Some(rows))).collect();
        count += rows.len() as u64;
        write_rows(&found.checkpoint, &rows).await?;
        if let Some(restored) = rebuild.restored() {
            return Ok((restored, clock.last(), count));
        }
        if let Some(why) = ground.standing.disowned() {
            return Err(Error::Failed(why));
        }
        if told_at.elapsed() > REPORT_PERIOD {
            let missing: Vec<u32> =
                links.iter().filter(|(_, link)| link.connected_to().is_none()).map(|(id, _)| id.0).collect();
            info!(rows = count, ?missing, "rebuilding; it needs all other replicas");
            told_at = Instant::now();
        }
    }
}

fn send(links: &Links, mut effects: Effects) {
    let mut buffer = Vec::new();
    for effect in effects.drain() {
        let Effect::Send { to, message } = effect else { continue };
        buffer.clear();
        codec::encode(&message, &mut buffer);
        for link in to.iter().filter_map(|peer| links.get(&peer)) {
            // what a link cannot take is asked for again
            let _ = link.send(&buffer);
        }
    }
}

/// Writes what the stores begin with, and closes everything in order.
async fn begin_log(ground: &Groundwork, mut found: Found, restored: &[Restored], last: Hlc) -> Result<(), Error> {
    let position = {
        let mut log = ground.log.borrow_mut();
        for store in 0..ground.config.node.stores {
            push_bounds(&mut log, StoreId(store), ground.id, restored).map_err(Error::Failed)?;
        }
        log.commit().and_then(|_| log.reserve(last.0)).map_err(Error::Failed)?
    };
    wait_for(&mut found.news, position).await.map_err(Error::Failed)?;
    let failed = |error: journal::Error| Error::Failed(error.to_string());
    let journal = ground.log.borrow_mut().take();
    journal.map_or(Ok(()), Journal::close).map_err(failed)?;
    // nothing in the log can replace these rows, so they are held to a place in it that only they have reached
    vouch(&found.checkpoint, Lsn(position.0)).await.map_err(|error| Error::Failed(error.to_string()))?;
    found.checkpoint.close().map_err(failed)
}

fn push_bounds(log: &mut NodeLog, store: StoreId, node: NodeId, restored: &[Restored]) -> Result<(), String> {
    for part in restored {
        for (id, diff) in command_store::rebuilt(node, &part.ranges, part.settled, part.latest) {
            log.push(store, id, &diff)?;
        }
    }
    Ok(())
}

/// Takes answers and nothing else: this node has no vote yet.
struct AnswerDoor {
    heard: Sender<(NodeId, Reply)>,
    standing: Rc<Standing>,
}

impl Inbound for AnswerDoor {
    fn deliver(&self, from: u32, batch: Verified<Batch<'_>>) {
        for bytes in batch.into_inner() {
            if let Ok(Message::Reply(reply)) = codec::decode(bytes) {
                // one too many is asked for again
                let _ = self.heard.try_send((NodeId(from), reply));
            }
        }
    }

    async fn admit(&self, candidate: Candidate) -> Result<(), Refusal> {
        self.standing.admit(candidate).await
    }
}
