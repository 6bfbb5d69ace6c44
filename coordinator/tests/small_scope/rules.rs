//! The states and transitions of a model with up to three conflicting transactions.

use protocol::FastPathKind;
use protocol::quorum::{fast_quorum, fast_rejects_max, slow_quorum};
use smallvec::SmallVec;

const TXNS: usize = 3;
const REPLICAS_MAX: usize = 5;

/// A timestamp. Ids are multiples of 64 in transaction order, and slow-path times are unique values between them.
type Time = u8;

const fn id(txn: usize) -> Time {
    txn as Time * 64
}

const fn after(time: Time, txn: usize) -> Time {
    (time / 8 + 1) * 8 + txn as Time + 1
}

/// A set of transactions.
type Txns = u8;

const fn has(txns: Txns, txn: usize) -> bool {
    txns >> txn & 1 == 1
}

/// A set of replicas.
type Replicas = u8;

fn members(set: Replicas) -> impl Iterator<Item = usize> + Clone {
    (0..REPLICAS_MAX).filter(move |replica| set >> replica & 1 == 1)
}

/// A protocol rule that is deliberately broken.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Flaw {
    /// The fast path takes one vote fewer.
    FastQuorumMinusOne,
    /// A privileged coordinator commits though its own replica has promised a recovery.
    NoInterlock,
    /// Recovery ignores that the privileged coordinator has promised.
    CoordinatorIgnored,
    /// A privileged coordinator that was not reached counts as a vote against.
    AbsentCoordinatorRejects,
    /// Recovery ignores later transactions whose deps omit the recovered one.
    WitnessesIgnored,
    /// Recovery ignores votes against the fast path.
    VotesIgnored,
    /// Recovery ignores later coordinators whose deps omit the recovered transaction.
    LaterCoordinatorsUnheeded,
}

impl Flaw {
    pub(crate) const ALL: [Self; 7] = [
        Self::FastQuorumMinusOne,
        Self::NoInterlock,
        Self::CoordinatorIgnored,
        Self::AbsentCoordinatorRejects,
        Self::WitnessesIgnored,
        Self::VotesIgnored,
        Self::LaterCoordinatorsUnheeded,
    ];
}

/// What one replica knows of one transaction.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
struct Record {
    witnessed: Option<Time>,
    deps: Txns,
    holds_coordinator_vote: bool,
    /// The deps sent with the coordinator's vote, in the variant that sends them.
    coordinator_deps: Txns,
    promised: bool,
    knows_decision: bool,
}

impl Record {
    const fn is_known(self) -> bool {
        self.witnessed.is_some() || self.knows_decision
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Decision {
    /// The transaction executes at this time, with at least these deps.
    At(Time, Txns),
    Never,
}

impl Decision {
    /// Whether this decision rules out the fast path of `txn`, by executing later without depending on it.
    fn rejects(self, txn: usize) -> bool {
        matches!(self, Self::At(at, deps) if at > id(txn) && !has(deps, txn))
    }
}

/// The global state of the model.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug)]
pub(crate) struct State {
    records: [[Record; TXNS]; REPLICAS_MAX],
    decided: [Option<Decision>; TXNS],
    /// Whether each transaction's coordinator has chosen a path.
    is_chosen: [bool; TXNS],
}

impl State {
    /// Clears fields that no longer affect any transition, to shrink the state space.
    fn forget(&mut self) {
        for record in self.records.iter_mut() {
            for (txn, record) in record.iter_mut().enumerate() {
                if record.knows_decision && self.is_chosen[txn] {
                    // A voted time still affects later votes after its transaction is invalidated.
                    let witnessed = record.witnessed.filter(|_| self.decided[txn] == Some(Decision::Never));
                    *record = Record { knows_decision: true, witnessed, ..Record::default() };
                }
            }
        }
    }
}

/// The parameters of the model.
#[derive(Clone, Debug)]
pub(crate) struct World {
    pub(crate) replicas: usize,
    pub(crate) txns: usize,
    pub(crate) coordinators: [usize; TXNS],
    pub(crate) kinds: [FastPathKind; TXNS],
    pub(crate) flaw: Option<Flaw>,
}

/// What a recovery concludes from a quorum of promises.
enum Judgement {
    Never,
    AtId(Txns),
    /// A conflicting transaction must be decided first.
    Later,
}

impl World {
    fn is_flawed(&self, flaw: Flaw) -> bool {
        self.flaw == Some(flaw)
    }

    /// All sets of `size` replicas.
    fn sets(&self, size: usize) -> impl Iterator<Item = Replicas> + Clone + use<> {
        (0..1 << self.replicas).filter(move |set: &Replicas| set.count_ones() as usize == size)
    }

    /// Symmetry reduction: sorts the replicas that are not privileged coordinators, since they are interchangeable.
    pub(crate) fn normalise(&self, state: &mut State) {
        let is_special = |replica: &usize| {
            (0..self.txns).any(|txn| self.kinds[txn].is_privileged() && self.coordinators[txn] == *replica)
        };
        let alike: SmallVec<usize, REPLICAS_MAX> = (0..self.replicas).filter(|replica| !is_special(replica)).collect();
        let mut records: SmallVec<_, REPLICAS_MAX> = alike.iter().map(|replica| state.records[*replica]).collect();
        records.sort_unstable();
        alike.iter().zip(records).for_each(|(replica, records)| state.records[*replica] = records);
    }

    /// Returns all successor states, or a description of the first violation.
    pub(crate) fn steps(&self, state: &State) -> Result<Vec<State>, String> {
        let mut next = Vec::new();
        for txn in 0..self.txns {
            self.votes(state, txn, &mut next);
            self.fast(state, txn, &mut next)?;
            self.slow(state, txn, &mut next)?;
            self.recoveries(state, txn, &mut next)?;
            if state.decided[txn].is_some() {
                for replica in 0..self.replicas {
                    let mut learned = state.clone();
                    learned.records[replica][txn].knows_decision = true;
                    next.push(learned);
                }
            }
        }
        next.iter_mut().for_each(State::forget);
        next.retain(|other| other != state);
        Ok(next)
    }

    /// Checks that every transaction is decided in a state without successors.
    pub(crate) fn check_end(&self, state: &State) -> Result<(), String> {
        match state.decided[..self.txns].iter().position(Option::is_none) {
            Some(txn) => Err(format!("{txn} is never decided: {state:?}")),
            None => Ok(()),
        }
    }

    fn votes(&self, state: &State, txn: usize, next: &mut Vec<State>) {
        let coordinator = state.records[self.coordinators[txn]][txn];
        let is_privileged = self.kinds[txn].is_privileged();
        for replica in 0..self.replicas {
            let record = state.records[replica][txn];
            let is_asked = !is_privileged || replica == self.coordinators[txn] || coordinator.witnessed.is_some();
            if record.promised || record.is_known() || !is_asked {
                continue;
            }
            let mut voted = state.clone();
            let witnessed = vote(state, replica, txn, true);
            let is_own = replica == self.coordinators[txn];
            let is_told = is_own || coordinator.witnessed == Some(id(txn));
            let deps = known_before(state, replica, txn, id(txn));
            let holds_coordinator_vote = is_privileged && witnessed == id(txn) && is_told;
            let counts_deps = holds_coordinator_vote && self.kinds[txn] == FastPathKind::PrivilegedWithDeps;
            let told = if is_own { deps } else { coordinator.deps };
            voted.records[replica][txn] = Record {
                witnessed: Some(witnessed),
                deps,
                holds_coordinator_vote,
                coordinator_deps: if counts_deps { told } else { 0 },
                ..record
            };
            next.push(voted);
        }
    }

    fn fast(&self, state: &State, txn: usize, next: &mut Vec<State>) -> Result<(), String> {
        let (own, is_privileged) = (self.coordinators[txn], self.kinds[txn].is_privileged());
        let is_barred = is_privileged && state.records[own][txn].promised && !self.is_flawed(Flaw::NoInterlock);
        if state.is_chosen[txn] || is_barred {
            return Ok(());
        }
        let spared = usize::from(self.is_flawed(Flaw::FastQuorumMinusOne));
        for voters in self.sets(fast_quorum(self.replicas, self.replicas, self.kinds[txn]) - spared) {
            let is_for_id = |replica: usize| state.records[replica][txn].witnessed == Some(id(txn));
            if members(voters).all(is_for_id) && (!is_privileged || voters >> own & 1 == 1) {
                let deps = members(voters).fold(0, |all, replica| all | state.records[replica][txn].deps);
                let mut decided = state.clone();
                decided.is_chosen[txn] = true;
                decided.records[own][txn].knows_decision |= is_privileged;
                next.push(decide(decided, txn, Decision::At(id(txn), deps))?);
            }
        }
        Ok(())
    }

    /// Runs the medium or slow path to its decision in one step.
    fn slow(&self, state: &State, txn: usize, next: &mut Vec<State>) -> Result<(), String> {
        let quorums = self.sets(slow_quorum(self.replicas));
        if state.is_chosen[txn] {
            return Ok(());
        }
        for voters in quorums.clone() {
            let mut witnessed = members(voters).map(|replica| state.records[replica][txn].witnessed);
            let latest = witnessed.try_fold(0, |latest: Time, time| time.map(|time| latest.max(time)));
            let Some(at) = latest else { continue };
            let deps = members(voters).fold(0, |all, replica| all | state.records[replica][txn].deps);
            for acceptors in quorums.clone() {
                if members(acceptors).any(|replica| state.records[replica][txn].promised) {
                    continue;
                }
                let mut decided = state.clone();
                decided.is_chosen[txn] = true;
                let deps = members(acceptors).fold(deps, |all, replica| all | known_before(state, replica, txn, at));
                members(acceptors).for_each(|replica| decided.records[replica][txn].knows_decision = true);
                next.push(decide(decided, txn, Decision::At(at, deps))?);
            }
        }
        Ok(())
    }

    fn recoveries(&self, state: &State, txn: usize, next: &mut Vec<State>) -> Result<(), String> {
        for quorum in self.sets(slow_quorum(self.replicas)) {
            let is_known = members(quorum).any(|replica| state.records[replica][txn].witnessed.is_some());
            // If a member knows the decision, recovery only distributes it.
            if !is_known || members(quorum).any(|replica| state.records[replica][txn].knows_decision) {
                continue;
            }
            let mut after = state.clone();
            for replica in members(quorum) {
                let witnessed = vote(state, replica, txn, false);
                let record = &mut after.records[replica][txn];
                record.promised = true;
                record.witnessed.get_or_insert(witnessed);
            }
            let decision = match self.judge(&after, txn, quorum) {
                Judgement::Never => Decision::Never,
                Judgement::AtId(deps) => Decision::At(id(txn), deps),
                Judgement::Later => {
                    next.push(after);
                    continue;
                }
            };
            members(quorum).for_each(|replica| after.records[replica][txn].knows_decision = true);
            next.push(decide(after, txn, decision)?);
        }
        Ok(())
    }

    fn judge(&self, state: &State, txn: usize, quorum: Replicas) -> Judgement {
        let is_privileged = self.kinds[txn].is_privileged();
        let has_coordinator = quorum >> self.coordinators[txn] & 1 == 1;
        if is_privileged && has_coordinator && !self.is_flawed(Flaw::CoordinatorIgnored) {
            return Judgement::Never;
        }
        let (against, max) = (self.against(state, txn, quorum), self.rejects_max(txn));
        if against > max && !self.is_flawed(Flaw::VotesIgnored) {
            return Judgement::Never;
        }
        let is_heeded = !self.is_flawed(Flaw::WitnessesIgnored);
        let mut waits = 0;
        for other in (0..TXNS).filter(|other| *other != txn) {
            for replica in members(quorum) {
                let record = state.records[replica][other];
                match state.decided[other].filter(|_| record.knows_decision) {
                    Some(decision) if is_heeded && decision.rejects(txn) => return Judgement::Never,
                    Some(_) => {}
                    None if other < txn && record.is_known() => {
                        waits |= Txns::from(is_privileged || self.kinds[other].is_privileged()) << other;
                    }
                    None => {}
                }
            }
        }
        if against >= max && !self.is_flawed(Flaw::LaterCoordinatorsUnheeded) {
            // The fast path would have needed the votes of the later coordinators in this quorum.
            let is_here = |other: &usize| quorum >> self.coordinators[*other] & 1 == 1;
            let is_open = |other: &usize| !state.records[self.coordinators[*other]][*other].promised;
            waits |= self
                .passing_over(state, txn, quorum)
                .filter(is_here)
                .filter(is_open)
                .fold(0, |all, other| all | 1 << other);
        }
        for other in (0..TXNS).filter(|other| has(waits, *other)) {
            match state.decided[other] {
                None => return Judgement::Later,
                Some(decision) if decision.rejects(txn) => return Judgement::Never,
                Some(_) => {}
            }
        }
        Judgement::AtId(members(quorum).fold(0, |all, replica| all | known_before(state, replica, txn, id(txn))))
    }

    fn rejects_max(&self, txn: usize) -> usize {
        fast_rejects_max(self.replicas, self.replicas, self.kinds[txn])
    }

    /// Later transactions whose coordinators did not know of `txn` when they began, as far as `quorum` can tell.
    fn passing_over(&self, state: &State, txn: usize, quorum: Replicas) -> impl Iterator<Item = usize> {
        let counts = move |other: &usize| self.kinds[*other] == FastPathKind::PrivilegedWithDeps;
        let is_passed = move |other: &usize| {
            let records = members(quorum).map(|replica| state.records[replica][*other]);
            let mut open = records.filter(|record| record.holds_coordinator_vote && !record.knows_decision);
            open.any(|record| !has(record.coordinator_deps, txn))
        };
        (txn + 1..self.txns).filter(counts).filter(is_passed)
    }

    /// Replicas that have not voted for `txn` at its id, as far as `quorum` can tell.
    fn against(&self, state: &State, txn: usize, quorum: Replicas) -> usize {
        let kind = self.kinds[txn];
        let records = || members(quorum).map(|replica| state.records[replica][txn]);
        let accepts = |record: &Record| match kind.is_privileged() {
            true => record.holds_coordinator_vote,
            false => record.witnessed == Some(id(txn)),
        };
        let against = records().filter(|record| !accepts(record)).count();
        let is_silent = kind.is_privileged() && !records().any(|record| record.holds_coordinator_vote);
        let is_silent = is_silent || (kind.is_privileged() && self.is_flawed(Flaw::AbsentCoordinatorRejects));
        let is_away = |other: usize| quorum >> self.coordinators[other] & 1 == 0;
        let is_passed_over =
            !self.is_flawed(Flaw::LaterCoordinatorsUnheeded) && self.passing_over(state, txn, quorum).any(is_away);
        against + usize::from(is_silent) + usize::from(is_passed_over)
    }
}

/// The vote of `replica` for `txn`: its id, unless a known transaction executes later.
fn vote(state: &State, replica: usize, txn: usize, permit_fast: bool) -> Time {
    let seen = |other| time_at(state, replica, other).or(state.records[replica][other].witnessed);
    let times = (0..TXNS).filter(|other| *other != txn).filter_map(seen);
    match times.max() {
        Some(highest) if highest > id(txn) => after(highest, txn),
        _ if permit_fast => id(txn),
        _ => after(id(txn), txn),
    }
}

fn time_at(state: &State, replica: usize, txn: usize) -> Option<Time> {
    let record = state.records[replica][txn];
    match state.decided[txn].filter(|_| record.knows_decision) {
        Some(Decision::At(at, _)) => Some(at),
        Some(Decision::Never) => None,
        None => record.witnessed,
    }
}

/// The transactions with an id below `bound` that `replica` knows and that may execute.
fn known_before(state: &State, replica: usize, txn: usize, bound: Time) -> Txns {
    let is_known = |other: &usize| *other != txn && id(*other) < bound && time_at(state, replica, *other).is_some();
    (0..TXNS).filter(is_known).fold(0, |all, other| all | 1 << other)
}

/// Records a decision and checks it against all other decisions.
fn decide(mut state: State, txn: usize, decision: Decision) -> Result<State, String> {
    let merged = match (state.decided[txn], decision) {
        (None, new) => new,
        (Some(Decision::Never), Decision::Never) => Decision::Never,
        // A replica may execute with either set, so only their intersection is guaranteed.
        (Some(Decision::At(at, deps)), Decision::At(again, others)) if at == again => Decision::At(at, deps & others),
        (Some(before), _) => return Err(format!("{txn} is {before:?} and {decision:?}: {state:?}")),
    };
    state.decided[txn] = Some(merged);
    for earlier in 0..TXNS {
        for later in 0..TXNS {
            if let (Some(Decision::At(first, _)), Some(Decision::At(second, deps))) =
                (state.decided[earlier], state.decided[later])
                && first < second
                && !has(deps, earlier)
            {
                return Err(format!("{later} executes after {earlier} and does not wait for it: {state:?}"));
            }
        }
    }
    Ok(state)
}
