//! What this node may take part in: nothing that its disk cannot keep, and nothing at all while an earlier life of it may have voted.

use super::metadata::{Facts, judge, witnesses};
use super::switch::Links;
use crate::clock::Clock;
use crate::node::storage::durability::{Durability, wait_for};
use crate::node::storage::log::NodeLog;
use auth::Party;
use command_store::actor::Position;
use cql_server::Reason;
use journal::{Lsn, Room};
use protocol::message::Verb;
use protocol::{Hlc, Micros, NodeId, TxnKind};
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use tokio::sync::watch;
use tracing::{info, warn};
use transport::{Endpoint, Introduction};

/// Time between two alarms of one shortage.
const ALARM_PERIOD: Micros = Micros(60_000_000);

/// Whether a request is taken while there is so much room. One that is not is as good as lost on the way: the others decide without this
/// node, and it learns of it later, as a node does that was away.
fn takes(room: Room, verb: &Verb) -> bool {
    match room {
        Room::Ample => true,
        Room::Scarce => !matches!(verb, Verb::PreAccept(_)),
        // they write nothing down, or a few bytes that help to make room
        Room::Exhausted => matches!(verb, Verb::CheckStatus(_)) || verb.is_about_shards(),
    }
}

fn place_of(data_dir: &Path) -> Option<(u64, u64)> {
    let found = std::fs::metadata(data_dir.join("journal")).ok()?;
    Some((found.dev(), found.ino()))
}

/// The node's own view of whether it can be relied on, and its memory of its peers.
pub(crate) struct Standing {
    data_dir: PathBuf,
    /// By which the journal's directory is known to the file system.
    place: Option<(u64, u64)>,
    log: Rc<RefCell<NodeLog>>,
    news: watch::Receiver<Durability>,
    facts: RefCell<Facts>,
    /// Where the facts were written down last.
    noted_at: Cell<Position>,
    peers: OnceCell<(Arc<Endpoint>, Links)>,
    /// The latest time that each peer has put its name to, and in which of its process lives.
    heard: RefCell<BTreeMap<NodeId, (u64, Hlc)>>,
    time: Clock,
    /// A node that is rebuilt is known by a time this much ahead at most: it could not be rebuilt again before that time has come.
    ahead_max: Micros,
}

impl Standing {
    pub(crate) fn new(
        data_dir: PathBuf,
        log: Rc<RefCell<NodeLog>>,
        news: watch::Receiver<Durability>,
        facts: Facts,
        (time, ahead_max): (Clock, Micros),
    ) -> Rc<Self> {
        let (facts, noted_at) = (RefCell::new(facts), Cell::default());
        let (peers, heard) = (OnceCell::new(), RefCell::default());
        let place = place_of(&data_dir);
        Rc::new(Self { data_dir, place, log, news, facts, noted_at, peers, heard, time, ahead_max })
    }

    /// From now on the node introduces itself to its peers by these links.
    pub(crate) fn introduce(&self, endpoint: Arc<Endpoint>, links: Links) {
        endpoint.introduce_as(self.facts.borrow().own.unwrap_or_default());
        // set once, at the start
        let _ = self.peers.set((endpoint, links));
    }

    /// Whether it may vote: its peers would have told it if an earlier life of it had.
    pub(crate) fn is_settled(&self) -> bool {
        let own = self.facts.borrow().own;
        own.is_some_and(|own| own.is_settled) || self.settle()
    }

    /// Settles if enough peers know this node. The note comes before every vote in the log, so it is there whenever one is.
    fn settle(&self) -> bool {
        let Some((endpoint, _)) = self.peers.get() else { return false };
        let (needed, known) = self.witnesses();
        if known < needed {
            return false;
        }
        let mut facts = self.facts.borrow().clone();
        let own = Introduction { is_settled: true, ..facts.own.unwrap_or_default() };
        facts.own = Some(own);
        if self.note(facts).is_err() {
            return false;
        }
        endpoint.introduce_as(own);
        info!("its peers know this node: it takes part from now on");
        true
    }

    /// Votes from now on with a journal that stands for all before it, since the peers settle everything before time `journal`.
    ///
    /// *Errors*: a log that has failed.
    pub(crate) fn begin_anew(&self, journal: u64) -> Result<(), String> {
        let own = Introduction { journal, is_settled: true, is_rebuilt: true, clock: 0 };
        let before = self.facts.borrow().clone();
        self.note(Facts { own: Some(own), ..before })
    }

    /// Writes down that the log will begin at `end` from now on, and everything else that was noted before; where that is durable.
    ///
    /// *Errors*: a log that has failed.
    pub(crate) fn give_up_below(&self, end: Lsn) -> Result<Position, String> {
        let before = self.facts.borrow().clone();
        self.note(Facts { begins_at: end, ..before })?;
        Ok(self.noted_at.get())
    }

    fn note(&self, facts: Facts) -> Result<(), String> {
        self.noted_at.set(self.log.borrow_mut().note(&facts)?);
        *self.facts.borrow_mut() = facts;
        Ok(())
    }

    /// `node` has begun something at `id`.
    pub(crate) fn heard(&self, node: NodeId, id: Hlc) {
        if let Some((_, latest)) = self.heard.borrow_mut().get_mut(&node) {
            *latest = id.max(*latest);
        }
    }

    /// Whether a peer has forgotten what it said in an earlier life of its process: its log has lost its end, or is an old copy.
    fn has_forgotten(&self, party: Party, comes: Introduction) -> bool {
        let mut heard = self.heard.borrow_mut();
        let (life, latest) = heard.entry(NodeId(party.node)).or_insert((party.incarnation, Hlc(0)));
        let is_older = *life != party.incarnation && !comes.is_rebuilt && comes.clock != 0 && comes.clock < latest.0;
        if !is_older {
            *life = party.incarnation;
        }
        is_older
    }

    /// Whether a peer is the node it was before; what is learnt of it is durable before the answer.
    pub(crate) async fn knows(&self, party: Party, comes: Introduction) -> bool {
        let node = NodeId(party.node);
        if comes.is_rebuilt && comes.journal > self.time.now().wall.0 + self.ahead_max.0 {
            warn!(%node, "a rebuilt node has a clock that is far ahead of this one's: set it right, then rebuild it once more");
            return false;
        }
        if self.has_forgotten(party, comes) {
            return false;
        }
        let known = self.facts.borrow().peers.get(&node).copied();
        let Some(remembered) = judge(known, comes) else { return false };
        if known != Some(remembered) {
            let mut facts = self.facts.borrow().clone();
            facts.peers.insert(node, remembered);
            if self.note(facts).is_err() {
                return false;
            }
        }
        wait_for(&mut self.news.clone(), self.noted_at.get()).await.is_ok()
    }

    /// Why this node must not go on: a peer has met it with another journal.
    pub(crate) fn disowned(&self) -> Option<String> {
        let (_, links) = self.peers.get()?;
        let (peer, _) = links.iter().find(|(_, link)| link.is_disowned())?;
        Some(format!(
            "{peer} has met this node with another journal than the one in {}: this directory is new, an older copy, or another one than \
             before, and a node that has forgotten its votes must not vote. Put the node's own data directory back; if its disk is lost, \
             move this one away and get the state back from the other nodes with `accordd rebuild`; and see that its clock is right",
            self.data_dir.display()
        ))
    }

    /// Why this node must not go on: what it writes goes into files that nobody will find again.
    pub(crate) fn uprooted(&self) -> Option<String> {
        (place_of(&self.data_dir) != self.place).then(|| {
            format!(
                "{} was removed, or replaced, while this node ran; put it back, or get the state back from the other nodes with `accordd \
                 rebuild`",
                self.data_dir.display()
            )
        })
    }

    /// Why a replica's part in `verb` is refused; `None` if it is not.
    pub(crate) fn refuses(&self, verb: &Verb) -> Option<&'static str> {
        if !self.is_settled() {
            return Some("it is new, and too few of its peers know it yet");
        }
        (!takes(self.log.borrow().room(), verb)).then_some("there is no room for its log")
    }

    /// Why a transaction of this kind cannot be begun here; `None` if it can. Reads need no room here: the other replicas serve them.
    pub(crate) fn refuses_client(&self, kind: TxnKind) -> Option<(Reason, String)> {
        let needs_room = !matches!(kind, TxnKind::Read | TxnKind::EphemeralRead);
        if let Some(why) = self.newness() {
            let (needed, known) = self.witnesses();
            return Some((Reason::Unavailable { required: needed as u32 + 1, alive: known as u32 + 1 }, why));
        }
        self.shortage().filter(|_| needs_room).map(|why| (Reason::Overloaded, why))
    }

    /// How many peers must know this node, and how many do.
    fn witnesses(&self) -> (usize, usize) {
        let links = self.peers.get().map(|(_, links)| links);
        let known = links.map_or(0, |links| links.values().filter(|link| link.is_known()).count());
        (witnesses(links.map_or(0, |links| links.len())), known)
    }

    /// Why clients had better go elsewhere.
    pub(crate) fn objection(&self) -> Option<String> {
        self.newness().or_else(|| self.shortage())
    }

    fn newness(&self) -> Option<String> {
        if self.is_settled() {
            return None;
        }
        let (needed, known) = self.witnesses();
        Some(format!("this node is new and takes part once {needed} of its peers know it, {known} do: start them"))
    }

    fn shortage(&self) -> Option<String> {
        let shortage = self.log.borrow().shortage();
        shortage.map(|why| format!("this node takes no writes: {why}"))
    }
}

/// Says that the node is short of room, at most once a minute, and when that is over.
#[derive(Debug, Default)]
pub(crate) struct Alarm {
    told_at: Option<Micros>,
}

impl Alarm {
    /// To be called often.
    pub(crate) fn look(&mut self, standing: &Standing, now: Micros) {
        match (standing.shortage(), self.told_at) {
            (Some(_), Some(told_at)) if now < told_at + ALARM_PERIOD => {}
            (Some(why), _) => {
                warn!("{why}");
                self.told_at = Some(now);
            }
            (None, Some(_)) => {
                info!("there is room for the journal again: this node takes writes");
                self.told_at = None;
            }
            (None, None) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::node::takes;
    use journal::Room;
    use protocol::message::{CheckStatus, CommitInvalidate, PreAccept, Verb};
    use protocol::{Ballot, Blob, Txn};

    #[test]
    fn less_room_takes_less_and_questions_are_always_answered() {
        let begin = Verb::PreAccept(PreAccept {
            txn: Txn { body: Blob::default() },
            coordinator_vote: false,
            coordinator_deps: None,
        });
        let finish = Verb::CommitInvalidate(CommitInvalidate {});
        let ask = Verb::CheckStatus(CheckStatus { ballot: Ballot::ZERO });
        let taken = |room| [&begin, &finish, &ask].map(|verb| takes(room, verb));
        assert_eq!(taken(Room::Ample), [true, true, true]);
        assert_eq!(taken(Room::Scarce), [false, true, true]);
        assert_eq!(taken(Room::Exhausted), [false, false, true]);
    }
}
