//! Lets programs that keep guessing wrong, and interactive transactions that keep conflicting, run one after another.
//!
//! Such a request asks its node for a *claim* on the partitions that it reads. The node announces the claim to all nodes,
//! which then hold back their newer writes to those partitions. Each consents once its earlier claims and writes there
//! have ended. The request then reads rows that no longer change. The programs that wait behind it on its node run with
//! it, as a *claim group*.
//!
//! A claim only delays the start of transactions. No replica knows of it, and no result depends on it. Every wait has a
//! timeout, after which the worst outcome is another wrong guess or conflict.
//!
//! A node that does not consent delays a claim by 100 ms. Programs then skip that node until it consents again.
//!
//! If the program's transaction hangs, other writes wait 200 ms, or twice its longest earlier step. Its node then makes
//! no claim on those partitions for up to 1 s.
//!
//! A node has at most 64 claims, 4,096 queued requests and 4,096 held writes. Further requests and writes go on without
//! waiting. Claim groups stay short if their keys have different replicas, because such transactions share no bundle.

mod gate;
mod key_set;
mod message;
mod queue;
#[cfg(test)]
mod tests;

pub use gate::WriteId;
pub(super) use key_set::KeySet;
pub use key_set::Summary;
pub use message::{ClaimMessage, PREFIX};
pub(super) use queue::{Admission, Ask};

use gate::Writes;
use message::Verb;
use protocol::{Micros, NodeId, NodeSet, invariant};
use queue::{Members, Request};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::num::NonZeroU64;

/// The resolution of all timers.
const TICK: Micros = Micros::from_millis(10);
/// A node announces each of its claims this often. Its peers drop one that they have not heard of for `SILENCE_MAX`.
const RENEWAL: Micros = Micros::from_millis(40);
const SILENCE_MAX: Micros = Micros::from_millis(150);
/// How long a claim waits for consent once no earlier claim is left.
const CONSENT_WAIT: Micros = Micros::from_millis(100);
/// A granted claim lapses if its request shows no progress for at least this long.
pub(super) const HOLD_MIN: Micros = Micros::from_millis(200);
/// No write or claim waits longer for another claim, unless that has a longer [`Claim::hold`].
pub(super) const WAIT_MAX: Micros = Micros::from_secs(3);
/// A claim with a longer hold needs most of the time that writes wait. If it has itself waited for [`LATE`], it lets the
/// writes behind it go first, because they would start in the middle of its turn.
const LONG_HOLD: Micros = Micros::from_millis(1600);
const LATE: Micros = Micros::from_millis(500);
/// More than a peer's Lamport clock advances during one claim.
const CLOCK_LEAP: u64 = 1 << 24;
/// How long a lapsed claim keeps its own node from making the next. A node that cannot finish transactions would
/// otherwise delay the others once for each of its requests.
const LAPSED_WAIT: Micros = Micros::from_secs(1);
/// See [`Contention`].
const RECENT_TIME: Micros = Micros::from_secs(2);
const HOT_TIME: Micros = Micros::from_millis(500);

/// The most claims of one node, and the most partitions whose contention it remembers.
const CLAIMS_MAX: usize = 64;
const RECENT_MAX: usize = 1 << 16;

/// A one-shot statement, or an interactive transaction with all its requests.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Owner(NonZeroU64);

impl Owner {
    /// Marks a write that has [waited early](Claims::enter_early).
    pub const PASSED: Self = Self(NonZeroU64::MAX);

    /// The owner for the transaction with this random id.
    pub(super) fn of_transaction(id: [u8; 16]) -> Self {
        let id = u128::from_be_bytes(id);
        Self(NonZeroU64::MIN | (((id ^ (id >> 64)) as u64) << 1))
    }

    fn is_transaction(self) -> bool {
        self.0.get() & 1 == 1
    }
}

/// Claims and writes wait only for lower ones, so they cannot deadlock.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
struct Position {
    /// Zero until the first grant, and then one more than the owner's losses. If two owners extend their claims into each
    /// other, the one that has lost more often goes first.
    seniority: Reverse<u32>,
    /// A Lamport time.
    time: u64,
    node: NodeId,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Claim {
    owner: Owner,
    /// Rises when the claim needs consent again.
    round: u64,
    position: Position,
    keys: KeySet,
    /// See [`Ask`].
    hold: Micros,
}

impl Claim {
    /// How long others wait for it.
    fn wait_max(&self) -> Micros {
        WAIT_MAX.max(self.hold)
    }

    fn blocks(&self, owner: Option<Owner>, position: Position, keys: &KeySet) -> bool {
        Some(self.owner) != owner && self.position < position && self.keys.meets(keys)
    }

    fn precedes(&self, other: &Self) -> bool {
        self.blocks(Some(other.owner), other.position, &other.keys)
    }
}

#[derive(Debug)]
enum Phase {
    Waiting {
        since: Micros,
        /// Since when no earlier claim is known.
        first_since: Option<Micros>,
        consents: NodeSet,
    },
    Granted,
    /// The other nodes no longer respect it.
    Lapsed,
}

/// A claim of this node.
#[derive(Debug)]
struct Own {
    claim: Claim,
    phase: Phase,
    /// See [`Ask`].
    losses: u32,
    /// When it lapses, or ends if it has lapsed.
    until: Option<Micros>,
    announced_at: Micros,
    claim_group: Option<Members>,
}

/// A claim of a peer.
#[derive(Debug)]
struct Remote {
    claim: Claim,
    until: Micros,
    has_consent: bool,
}

#[derive(Debug, Default)]
struct Recent {
    until: Micros,
    hot_until: Micros,
    /// The length of the next claim group, once one has run.
    claim_group_max: Option<usize>,
}

/// What a node has lately seen of some partitions.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Contention {
    None,
    /// Some node has claimed one, so one loss is reason enough for a claim.
    Recent,
    /// A request of this node has lost on one, so the next does not even try without a claim. Only losses prolong this,
    /// so that it ends with the contention.
    Hot,
}

/// What the node must do for its [`Claims`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ClaimEffect {
    /// The message may be lost.
    Send(NodeSet, ClaimMessage),
    /// Ends the [`super::DriverAction::Wait`] of this owner.
    Wake(Owner),
    /// Gives these writes to one coordinator, together and in this order.
    Start(Vec<WriteId>),
}

/// A handle to the [`Claims`] of a node.
pub trait SharedClaims {
    /// Runs `action` after a [`Claims::tick`], and sees to its effects.
    fn with<T>(&self, action: impl FnOnce(&mut Claims) -> T) -> T;

    /// A recent [`Claims::summary`]. Every program asks for it, so it must be cheap.
    fn summary(&self) -> Summary;

    /// Ends the claims of the interactive transaction with this id, on all nodes.
    fn finish_transaction(&self, id: [u8; 16]) {
        if self.summary() != Summary::default() {
            self.with(|claims| claims.finish_transaction(Owner::of_transaction(id)));
        }
    }
}

/// The state machine of one node. Nothing of it is stored.
#[derive(Debug, Default)]
pub struct Claims {
    node: NodeId,
    peers: NodeSet,
    /// The longest round trip to a peer.
    distance: Micros,
    /// The nodes, perhaps with this one, whose consent is not awaited until they give one again.
    silent: NodeSet,
    now: Micros,
    ticked_at: Micros,
    swept_at: Micros,
    /// The Lamport clock. It also numbers owners, rounds and writes.
    clock: u64,
    own: BTreeMap<Owner, Own>,
    remote: BTreeMap<(NodeId, Owner), Remote>,
    /// In the order of their arrival.
    requests: Vec<Request>,
    writes: Vec<Writes>,
    recent: BTreeMap<u32, Recent>,
    summary: Summary,
    effects: Vec<ClaimEffect>,
}

impl Claims {
    /// A node without claims or peers.
    pub fn new(node: NodeId) -> Self {
        Self { node, ..Self::default() }
    }

    /// Sets the other nodes that may coordinate transactions now.
    pub fn set_peers(&mut self, peers: NodeSet) {
        invariant!(!peers.contains(self.node), "a node is not its own peer");
        self.peers = peers;
    }

    /// Sets the longest round trip to a peer, by which consent and transactions take longer.
    pub fn set_distance(&mut self, distance: Micros) {
        self.distance = distance;
    }

    pub(super) fn distance(&self) -> Micros {
        self.distance
    }

    /// Covers all partitions that are or were lately claimed.
    pub fn summary(&self) -> Summary {
        self.summary
    }

    /// Takes the effects of the calls so far.
    pub fn take_effects(&mut self) -> Vec<ClaimEffect> {
        std::mem::take(&mut self.effects)
    }

    /// When [`Self::tick`] is due.
    pub fn next_wakeup(&self) -> Option<Micros> {
        if !self.own.is_empty() || !self.remote.is_empty() {
            return Some(self.ticked_at + TICK);
        }
        (self.summary != Summary::default()).then(|| (self.swept_at + RECENT_TIME).max(self.ticked_at + TICK))
    }

    /// Sets the monotonic time, and runs the timers.
    pub fn tick(&mut self, now: Micros) {
        self.now = now;
        if now < self.ticked_at + TICK {
            return;
        }
        self.ticked_at = now;
        self.remote.retain(|(node, _), remote| {
            if remote.until <= now {
                self.silent.insert(*node);
            }
            now < remote.until
        });
        for owner in Vec::from_iter(self.own.keys().copied()) {
            self.tick_own(owner);
        }
        if now >= self.swept_at + RECENT_TIME {
            self.swept_at = now;
            self.recent.retain(|_, recent| now < recent.until);
            let claimed = self.live().flat_map(|claim| claim.keys.iter());
            self.summary = Summary::default().with(claimed.chain(self.recent.keys().copied()));
        }
        self.advance();
    }

    fn tick_own(&mut self, owner: Owner) {
        self.dispatch_claim_group(owner);
        let own = self.own.get_mut(&owner).expect("a timer ends only its own claim");
        let is_due = own.until.is_some_and(|until| until <= self.now);
        match own.phase {
            // An absent client says nothing about the health of its node.
            _ if is_due && self.requests.iter().all(|request| request.owner != owner) => self.end(owner),
            Phase::Lapsed | Phase::Waiting { .. } if is_due => self.end(owner),
            Phase::Granted if is_due => {
                own.phase = Phase::Lapsed;
                own.until = Some(self.now + LAPSED_WAIT);
                self.send(self.peers.clone(), Verb::End(owner));
            }
            Phase::Waiting { .. } | Phase::Granted if own.announced_at + RENEWAL <= self.now => self.announce(owner),
            Phase::Waiting { .. } | Phase::Granted | Phase::Lapsed => {}
        }
    }

    /// Takes a message of a peer. It may be late or repeated.
    pub fn on_message(&mut self, from: NodeId, message: ClaimMessage) {
        match message.0 {
            Verb::Announce { claim, wants_consent } => {
                self.clock = self.clock.max(claim.position.time);
                let id = (from, claim.owner);
                match self.remote.get(&id) {
                    Some(known) if known.claim.round > claim.round => return,
                    Some(known) if known.claim.round == claim.round => {}
                    None if self.remote.keys().filter(|(node, _)| *node == from).count() >= CLAIMS_MAX => return,
                    _ => self.remember(&claim.keys, Contention::Recent),
                }
                self.remote.insert(id, Remote { claim, until: self.now + SILENCE_MAX, has_consent: !wants_consent });
            }
            Verb::Consent { owner, round } => {
                self.silent.remove(from);
                if let Some(Own { claim, phase: Phase::Waiting { consents, .. }, .. }) = self.own.get_mut(&owner)
                    && claim.round == round
                {
                    consents.insert(from);
                }
            }
            Verb::End(owner) => drop(self.remote.remove(&(from, owner))),
            Verb::Finish(owner) => self.end(owner),
        }
        self.advance();
    }

    fn finish_transaction(&mut self, owner: Owner) {
        let nodes = self.remote.keys().filter(|(_, other)| *other == owner).map(|(node, _)| *node).collect();
        self.send(nodes, Verb::Finish(owner));
        if self.own.contains_key(&owner) {
            self.end(owner);
            self.advance();
        }
    }

    /// An owner for a one-shot statement.
    pub(super) fn new_owner(&mut self) -> Owner {
        let number = u64::from(self.node.0).reverse_bits() ^ (self.next_time() << 1);
        Owner(NonZeroU64::new(number).unwrap_or(NonZeroU64::MIN))
    }

    /// Restarts the timeout of a granted claim, because its program has made a step.
    pub(super) fn prolong(&mut self, owner: Owner) {
        if let Some(own) = self.own.get_mut(&owner).filter(|own| matches!(own.phase, Phase::Granted)) {
            own.until = Some(self.now + own.claim.hold);
        }
    }

    pub(super) fn is_claimed(&self, keys: &KeySet) -> bool {
        self.live().any(|claim| claim.keys.meets(keys))
    }

    pub(super) fn contention(&self, keys: &KeySet) -> Contention {
        let known = keys.iter().filter_map(|key| self.recent.get(&key)).filter(|recent| self.now < recent.until);
        let levels = known.map(|recent| if self.now < recent.hot_until { Contention::Hot } else { Contention::Recent });
        levels.max().unwrap_or(Contention::None)
    }

    fn remember(&mut self, keys: &KeySet, contention: Contention) {
        self.summary = self.summary.with(keys.iter());
        for key in keys.iter() {
            if self.recent.len() < RECENT_MAX || self.recent.contains_key(&key) {
                let recent = self.recent.entry(key).or_default();
                recent.until = self.now + RECENT_TIME;
                if contention == Contention::Hot {
                    recent.hot_until = self.now + HOT_TIME;
                }
            }
        }
    }

    fn next_time(&mut self) -> u64 {
        self.clock = self.clock.wrapping_add(1);
        self.clock
    }

    /// The position after all that this node knows.
    fn last_position(&mut self) -> Position {
        Position { seniority: Reverse(0), time: self.next_time(), node: self.node }
    }

    fn live_own(&self) -> impl Iterator<Item = &Claim> {
        self.own.values().filter(|own| !matches!(own.phase, Phase::Lapsed)).map(|own| &own.claim)
    }

    /// The claims that hold others back.
    fn live(&self) -> impl Iterator<Item = &Claim> {
        self.live_own().chain(self.remote.values().map(|remote| &remote.claim))
    }

    fn position_of(&self, owner: Owner) -> Option<Position> {
        self.live().filter(|claim| claim.owner == owner).map(|claim| claim.position).min()
    }

    fn send(&mut self, to: NodeSet, verb: Verb) {
        if !to.is_empty() {
            self.effects.push(ClaimEffect::Send(to, ClaimMessage(verb)));
        }
    }

    fn announce(&mut self, owner: Owner) {
        let own = self.own.get_mut(&owner).expect("a node announces only its own claims");
        own.announced_at = self.now;
        // A late consent shows that a node is no longer silent.
        let wants_consent = matches!(own.phase, Phase::Waiting { .. }) || self.silent.count_in(&self.peers) > 0;
        let claim = own.claim.clone();
        self.send(self.peers.clone(), Verb::Announce { claim, wants_consent });
    }

    /// Makes a claim, or extends the one that `owner` has on this node.
    fn open(&mut self, owner: Owner, ask: &Ask, position: Position) {
        let mut own = Own {
            claim: Claim { owner, round: self.next_time(), position, keys: ask.keys.clone(), hold: ask.hold },
            phase: Phase::Waiting { since: self.now, first_since: None, consents: NodeSet::new() },
            losses: ask.losses,
            until: None,
            announced_at: self.now,
            claim_group: None,
        };
        if let Some(earlier) = self.own.remove(&owner) {
            own.claim.keys = own.claim.keys.union(&earlier.claim.keys);
            own.claim_group = earlier.claim_group;
            // A client cannot keep a claim by reading more and more.
            own.until = earlier.until.filter(|_| ask.is_dry_run);
        }
        self.remember(&ask.keys, Contention::Recent);
        self.own.insert(owner, own);
        invariant!(self.own.len() <= CLAIMS_MAX, "the claims of a node are limited");
        self.announce(owner);
    }

    fn end(&mut self, owner: Owner) {
        self.dissolve_claim_group(owner);
        let Some(own) = self.own.remove(&owner) else { return };
        match own.phase {
            Phase::Lapsed => return,
            Phase::Waiting { .. } => self.admit(owner, Admission::Alone),
            // A one-shot statement would reach its deadline behind several slow transactions.
            Phase::Granted if owner.is_transaction() && own.claim.hold > HOLD_MIN => {
                self.requests.sort_by_key(|request| request.owner.is_transaction());
            }
            Phase::Granted => {}
        }
        self.send(self.peers.clone(), Verb::End(owner));
    }

    /// Lets everything go on that need not wait any more.
    fn advance(&mut self) {
        self.start_writes();
        self.open_queued();
        for owner in Vec::from_iter(self.own.keys().copied()) {
            self.try_to_grant(owner);
        }
        let due = self.remote.iter().filter(|(_, remote)| !remote.has_consent && self.may_consent(&remote.claim));
        for (node, owner) in Vec::from_iter(due.map(|(id, _)| *id)) {
            let remote = self.remote.get_mut(&(node, owner)).expect("it was just found");
            remote.has_consent = true;
            let round = remote.claim.round;
            self.send(NodeSet::from_iter([node]), Verb::Consent { owner, round });
        }
    }

    fn may_consent(&self, claim: &Claim) -> bool {
        !self.live_own().any(|own| own.precedes(claim)) && !self.writes.iter().any(|writes| writes.precede(claim))
    }

    /// Puts a waiting claim behind the writes and claims of all nodes. It may be granted from the next tick on.
    fn move_to_end(&mut self, owner: Owner) {
        self.clock = self.clock.wrapping_add(CLOCK_LEAP);
        let position = self.last_position();
        let own = self.own.get_mut(&owner).expect("a node moves only its own claims");
        own.claim.position = position;
        own.claim.round = position.time;
        own.phase = Phase::Waiting { since: self.now, first_since: None, consents: NodeSet::new() };
        self.announce(owner);
    }

    fn try_to_grant(&mut self, owner: Owner) {
        let Own { claim, phase: Phase::Waiting { since, first_since, .. }, .. } = &self.own[&owner] else { return };
        let wait_max = self.live().filter(|other| other.precedes(claim)).map(Claim::wait_max).max();
        let is_first = wait_max.is_none();
        let is_long = owner.is_transaction() && claim.hold > LONG_HOLD && claim.position.seniority == Reverse(0);
        if is_long && is_first && first_since.is_none() && self.now >= *since + LATE {
            return self.move_to_end(owner);
        }
        let mut awaited = self.peers.clone();
        if self.may_consent(claim) {
            self.silent.remove(self.node);
        } else {
            awaited.insert(self.node);
        }
        let own = self.own.get_mut(&owner).expect("it was just found");
        let Phase::Waiting { since, first_since, consents } = &mut own.phase else { return };
        *first_since = is_first.then(|| first_since.unwrap_or(self.now));
        let awaited = awaited.without(consents);
        // A program that starts too early keeps its claim for the next guess. A transaction loses it, so one that has
        // lost often waits longer.
        let timeout = if owner.is_transaction() && own.claim.hold > HOLD_MIN && !awaited.is_empty() {
            Micros(own.claim.hold.min(LONG_HOLD).0 / 2) + self.distance
        } else if awaited.without(&self.silent).is_empty() {
            Micros(0)
        } else {
            CONSENT_WAIT + self.distance
        };
        // A long turn is of no use beside another. Its request gives up by itself.
        let is_blocked = is_long && !is_first;
        if is_blocked || self.now < first_since.map_or(*since + wait_max.unwrap_or(WAIT_MAX), |first| first + timeout) {
            return;
        }
        self.silent = self.silent.union(&awaited);
        own.phase = Phase::Granted;
        own.until.get_or_insert(self.now + own.claim.hold);
        own.claim.position.seniority = Reverse(own.losses.saturating_add(1));
        self.announce(owner);
        self.admit_with_claim_group(owner);
    }
}
