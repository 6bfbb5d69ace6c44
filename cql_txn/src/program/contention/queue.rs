//! Queues a node's requests for claims, and forms their claim groups.
//!
//! Only the first request for a partition has a claim. The nodes therefore take turns, and a write that is held back
//! waits for about one claim of each.

use super::{CLAIMS_MAX, ClaimEffect, Claims, Contention, KeySet, Own, Owner, Phase, WriteId};
use crate::program::Program;
use crate::program::fetch::Footprint;
use protocol::bundle::MEMBERS_MAX;
use protocol::{Micros, invariant};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Further requests go on without a claim.
const REQUESTS_MAX: usize = 4096;
/// The length of the first claim group on a partition. It doubles while all members guess right, and halves otherwise.
const FIRST_CLAIM_GROUP: usize = 8;
/// How long the writes of a claim group wait for those of its other members.
const GATHER_WAIT: Micros = Micros::from_millis(100);

/// A request for a claim.
#[derive(Clone, Debug)]
pub(in crate::program) struct Ask {
    pub(crate) keys: KeySet,
    /// The wrong guesses and conflicts of its owner so far.
    pub(crate) losses: u32,
    /// After how long without progress the claim lapses.
    pub(crate) hold: Micros,
    /// Whether it is for a read of an interactive transaction.
    pub(crate) is_dry_run: bool,
    /// Present if it may run in a claim group.
    pub(crate) program: Option<Arc<Program>>,
}

/// How a request goes on after its wait.
#[derive(Debug)]
pub(in crate::program) enum Admission {
    Alone,
    /// The request leads a claim group: it guesses for these programs, its own first, and calls [`Claims::share`].
    Lead(Vec<Arc<Program>>),
    /// The request follows its group's leader, and makes an attempt with this footprint.
    Follow(Footprint),
}

#[derive(Debug)]
enum State {
    Queued,
    /// Its claim waits.
    Claiming,
    /// The request waits for the guess of its claim group's leader.
    Enlisted,
    Admitted(Admission),
    Running,
}

/// A request for a claim. It keeps its place in the queue until it ends.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) owner: Owner,
    ask: Ask,
    state: State,
}

/// The requests of a claim group.
#[derive(Debug, Default)]
pub(super) struct Members {
    /// In the order of their guesses.
    all: Vec<Owner>,
    /// Those whose attempt has not ended.
    pending: Vec<Owner>,
    /// Their writes, which start together so that they execute in order.
    gathered: BTreeMap<Owner, (WriteId, KeySet)>,
    /// Present while writes are gathered.
    gather_until: Option<Micros>,
    misses: usize,
}

impl Claims {
    /// Whether the request of `owner` still waits for a [`ClaimEffect::Wake`].
    pub fn is_waiting(&self, owner: Owner) -> bool {
        let waits = |request: &Request| matches!(request.state, State::Queued | State::Claiming | State::Enlisted);
        self.requests.iter().any(|request| request.owner == owner && waits(request))
            || self.writes.iter().any(|writes| writes.holds(owner))
    }

    /// Whether the next write of `owner` starts together with others.
    pub fn is_in_claim_group(&self, owner: Option<Owner>) -> bool {
        owner.is_some_and(|owner| self.leader_of(owner).is_some())
    }

    fn request(&mut self, owner: Owner) -> Option<&mut Request> {
        self.requests.iter_mut().find(|request| request.owner == owner)
    }

    /// Adds a request, which must [leave](Self::leave) in the end. Returns false if the queue is full, or if the client
    /// has sent the same request twice.
    pub(in crate::program) fn join(&mut self, owner: Owner, ask: Ask) -> bool {
        if self.requests.len() >= REQUESTS_MAX || self.request(owner).is_some() {
            return false;
        }
        self.requests.push(Request { owner, ask: ask.clone(), state: State::Running });
        self.ask(owner, ask);
        true
    }

    /// Makes a request wait again, after a miss or for more partitions. An owner that has a claim keeps its position.
    pub(in crate::program) fn ask(&mut self, owner: Owner, ask: Ask) {
        self.remember(&ask.keys, if ask.losses > 0 { Contention::Hot } else { Contention::Recent });
        self.quit_claim_group(owner, true);
        if self.own.get(&owner).is_some_and(|own| matches!(own.phase, Phase::Lapsed)) {
            self.end(owner);
        }
        let is_covered =
            ask.is_dry_run && self.live().any(|claim| claim.owner == owner && claim.keys.covers(&ask.keys));
        let is_full = self.own.len() >= CLAIMS_MAX && !self.own.contains_key(&owner);
        let state = match self.position_of(owner) {
            None => State::Queued,
            Some(_) if is_covered || is_full => State::Admitted(Admission::Alone),
            Some(position) => {
                self.open(owner, &ask, position);
                State::Claiming
            }
        };
        let request = self.request(owner).expect("a request joins before it asks");
        invariant!(matches!(request.state, State::Running), "a request waits for one thing at a time");
        *request = Request { owner, ask, state };
        self.advance();
    }

    /// `None` while the request waits.
    pub(in crate::program) fn take_admission(&mut self, owner: Owner) -> Option<Admission> {
        let request = self.request(owner)?;
        match std::mem::replace(&mut request.state, State::Running) {
            State::Admitted(admission) => Some(admission),
            state => {
                request.state = state;
                None
            }
        }
    }

    /// Ends a request. The granted claim of an interactive transaction stays for its next one.
    pub(in crate::program) fn leave(&mut self, owner: Owner) {
        self.requests.retain(|request| request.owner != owner);
        // A leader may fail before it has a guess.
        self.requeue_enlisted(owner);
        self.quit_claim_group(owner, false);
        self.end_if_unused(owner);
        self.advance();
    }

    fn end_if_unused(&mut self, owner: Owner) {
        let Some(own) = self.own.get(&owner) else { return };
        let has_members = own.claim_group.as_ref().is_some_and(|claim_group| !claim_group.pending.is_empty());
        let is_used = match own.phase {
            Phase::Waiting { .. } => false,
            Phase::Granted => has_members || owner.is_transaction(),
            Phase::Lapsed => has_members,
        };
        if !is_used && self.request(owner).is_none() {
            self.end(owner);
        }
    }

    pub(super) fn open_queued(&mut self) {
        let mut ahead = Vec::from_iter(self.own.values().map(|own| &own.claim.keys));
        let mut first = Vec::new();
        for (index, request) in self.requests.iter().enumerate() {
            if matches!(request.state, State::Queued) && self.own.len() + first.len() < CLAIMS_MAX {
                if !ahead.iter().any(|keys| keys.meets(&request.ask.keys)) {
                    first.push(index);
                }
                // Small requests must not keep overtaking a large one.
                ahead.push(&request.ask.keys);
            }
        }
        for index in first {
            self.requests[index].state = State::Claiming;
            let ask = self.requests[index].ask.clone();
            let position = self.last_position();
            self.open(self.requests[index].owner, &ask, position);
        }
    }

    pub(super) fn admit(&mut self, owner: Owner, admission: Admission) {
        if let Some(request) = self.request(owner) {
            invariant!(matches!(request.state, State::Claiming | State::Enlisted), "a wait ends once");
            request.state = State::Admitted(admission);
            self.effects.push(ClaimEffect::Wake(owner));
        }
    }

    fn claim_group_max(&self, keys: &KeySet) -> usize {
        keys.iter().filter_map(|key| self.recent.get(&key)?.claim_group_max).min().unwrap_or(FIRST_CLAIM_GROUP)
    }

    /// Admits the request whose claim was granted. A claim has at most one claim group, so that it ends.
    pub(super) fn admit_with_claim_group(&mut self, leader: Owner) {
        let program = self.request(leader).and_then(|request| request.ask.program.clone());
        let most = self.claim_group_max(&self.own[&leader].claim.keys);
        let (Some(program), Some(Own { claim, claim_group: claim_group @ None, .. })) =
            (program, self.own.get_mut(&leader))
        else {
            return self.admit(leader, Admission::Alone);
        };
        let kind = program.kind();
        let mut all = vec![leader];
        let mut programs = vec![program];
        for request in &mut self.requests {
            if let (State::Queued, Some(program)) = (&request.state, &request.ask.program)
                && all.len() < most
                && program.kind() == kind
                && request.ask.keys.meets(&claim.keys)
            {
                all.push(request.owner);
                programs.push(Arc::clone(program));
                request.state = State::Enlisted;
            }
        }
        if all.len() == 1 {
            return self.admit(leader, Admission::Alone);
        }
        *claim_group = Some(Members { pending: all.clone(), all, ..Members::default() });
        self.admit(leader, Admission::Lead(programs));
    }

    fn claim_group(&mut self, leader: Owner) -> Option<&mut Members> {
        self.own.get_mut(&leader)?.claim_group.as_mut()
    }

    fn leader_of(&self, member: Owner) -> Option<Owner> {
        let has_it =
            |own: &&Own| own.claim_group.as_ref().is_some_and(|claim_group| claim_group.pending.contains(&member));
        self.own.values().find(has_it).map(|own| own.claim.owner)
    }

    /// Gives the members after the leader their footprints. Those that get none are queued again.
    pub(in crate::program) fn share(&mut self, leader: Owner, footprints: Vec<Footprint>) {
        let until = self.now + GATHER_WAIT;
        let Some(claim_group) = self.claim_group(leader) else { return };
        claim_group.gather_until = Some(until);
        for (member, footprint) in claim_group.all.clone().into_iter().skip(1).zip(footprints) {
            self.admit(member, Admission::Follow(footprint));
        }
        self.requeue_enlisted(leader);
    }

    fn requeue_enlisted(&mut self, leader: Owner) {
        let Some(claim_group) = self.own.get_mut(&leader).and_then(|own| own.claim_group.as_mut()) else { return };
        for request in &mut self.requests {
            if matches!(request.state, State::Enlisted) && claim_group.pending.contains(&request.owner) {
                request.state = State::Queued;
                claim_group.pending.retain(|member| *member != request.owner);
                claim_group.misses += 1;
            }
        }
    }

    /// Keeps the write of `member` for its claim group. Returns false if no claim group waits for it.
    pub(super) fn gather(&mut self, member: Owner, id: WriteId, keys: &KeySet) -> bool {
        let Some(leader) = self.leader_of(member) else { return false };
        let claim_group = self.claim_group(leader).expect("a leader has a claim group");
        if claim_group.gather_until.is_none() {
            // It is late, but must not wait for the claim that waits for it.
            self.hold(vec![id], Some(leader), keys.clone(), None);
            return true;
        }
        let earlier = claim_group.gathered.insert(member, (id, keys.clone()));
        invariant!(earlier.is_none(), "a program has one transaction in flight at a time");
        self.dispatch_claim_group(leader);
        true
    }

    /// Passes on the gathered writes, if they are complete or have waited long enough.
    pub(super) fn dispatch_claim_group(&mut self, leader: Owner) {
        let now = self.now;
        let Some(claim_group) = self.claim_group(leader) else { return };
        let is_complete = claim_group.pending.iter().all(|member| claim_group.gathered.contains_key(member));
        if claim_group.gather_until.take_if(|until| is_complete || *until <= now).is_none()
            || claim_group.gathered.is_empty()
        {
            return;
        }
        let keys = Vec::from_iter(claim_group.gathered.values().flat_map(|(_, keys)| keys.iter()));
        let ids =
            claim_group.all.iter().filter_map(|member| claim_group.gathered.remove(member)).map(|(id, _)| id).collect();
        self.hold(ids, Some(leader), keys.into(), None);
    }

    fn quit_claim_group(&mut self, member: Owner, has_missed: bool) {
        let Some(leader) = self.leader_of(member) else { return };
        let claim_group = self.claim_group(leader).expect("a leader has a claim group");
        claim_group.pending.retain(|other| *other != member);
        claim_group.misses += usize::from(has_missed);
        self.dispatch_claim_group(leader);
        self.end_if_unused(leader);
    }

    /// Releases the members of a claim that ends, and chooses the length of the next claim group.
    pub(super) fn dissolve_claim_group(&mut self, leader: Owner) {
        self.requeue_enlisted(leader);
        let Some(claim_group) = self.claim_group(leader) else { return };
        claim_group.pending.clear();
        let length = claim_group.all.len();
        let misses = claim_group.misses;
        self.dispatch_claim_group(leader);
        let keys = &self.own[&leader].claim.keys;
        let next =
            if misses == 0 { self.claim_group_max(keys).max(2 * length) } else { (length / 2).max(length - misses) };
        for key in keys.iter() {
            if let Some(recent) = self.recent.get_mut(&key) {
                recent.claim_group_max = Some(next.clamp(2, MEMBERS_MAX));
            }
        }
    }
}
