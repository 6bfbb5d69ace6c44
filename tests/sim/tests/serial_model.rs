//! Checks the protocol of serial tables in all its interleavings, for two writers and a reader.
//!
//! The model has registers instead of replicas, with what a hardened table promises although f replicas and any proxy lie:
//! a read returns, of each register on its own, any signed value that is not below what had been written or read when the
//! read began. The simulator checks that promise, and runs the implementation on it. A client that crashes is one that
//! takes no further step.
//!
//! Writer `w` adds one to a counter. Its write sets row `w`, so a snapshot must show exactly the first commits.

use stateright::{Checker, Model, Property};

const WRITERS: usize = 2;

/// The indexes of the registers. The rows follow.
const PROMISED: usize = 0;
const ACCEPTED: usize = 1;
const COMMITTED: usize = 2;
const ROWS: usize = 3;
const REGISTERS: usize = ROWS + WRITERS;

/// A value of any register. Values are ordered as the registers merge them. The default is an unwritten register.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
struct Value {
    /// The number and its writer.
    ballot: (u8, u8),
    proposal: Proposal,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
struct Proposal {
    /// The commits count from 1.
    slot: u8,
    writer: u8,
    /// One bit for each writer that has won this slot or an earlier one.
    winners: u8,
}

type Values = [Value; REGISTERS];

/// The request that a client has in flight.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Phase {
    Survey,
    ReadRows,
    Promise,
    Check,
    Accept,
    Confirm,
    Commit,
    Apply,
    Done,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Client {
    phase: Phase,
    /// For a read, the lowest value that it can return of each register.
    floors: Values,
    committed: Proposal,
    ballot: (u8, u8),
    proposed: Proposal,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct State {
    /// The values of each register that are signed, in order.
    signed: [Vec<Value>; REGISTERS],
    /// Those that are on a quorum.
    stable: Values,
    /// The writers, then the reader.
    clients: [Client; WRITERS + 1],
    has_adopted: bool,
    has_wrong_snapshot: bool,
}

/// A deliberate bug, or a fault beyond the bound.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Flaw {
    TooManyLiars,
    PendingIgnored,
    ConfirmationSkipped,
    EarlierRowsSkipped,
    OverlaySkipped,
    NewerRowsTaken,
    OutcomeUnchecked,
}

struct Protocol {
    ballots_max: u8,
    flaw: Option<Flaw>,
}

fn row(proposal: Proposal) -> (usize, Value) {
    (ROWS + usize::from(proposal.writer), Value { proposal, ..Value::default() })
}

impl Protocol {
    fn has(&self, flaw: Flaw) -> bool {
        self.flaw == Some(flaw)
    }

    fn reads(phase: Phase, is_writer: bool) -> std::ops::Range<usize> {
        match phase {
            Phase::Survey if !is_writer => COMMITTED..ROWS,
            Phase::Survey | Phase::Check => PROMISED..ROWS,
            Phase::ReadRows => ROWS..REGISTERS,
            Phase::Confirm => PROMISED..ACCEPTED,
            _ => 0..0,
        }
    }

    fn writes(&self, client: &Client) -> Vec<(usize, Value)> {
        let Client { ballot, proposed: proposal, committed, .. } = *client;
        match client.phase {
            Phase::Promise => vec![(PROMISED, Value { ballot, ..Value::default() })],
            Phase::Accept if committed.slot == 0 || self.has(Flaw::EarlierRowsSkipped) => {
                vec![(ACCEPTED, Value { ballot, proposal })]
            }
            Phase::Accept => vec![(ACCEPTED, Value { ballot, proposal }), row(committed)],
            Phase::Commit => vec![(COMMITTED, Value { proposal, ..Value::default() })],
            Phase::Apply => vec![row(proposal)],
            _ => Vec::new(),
        }
    }

    /// What a client does after its request has ended, having read `seen`.
    fn decide(&self, state: &mut State, id: usize, seen: Values) -> Phase {
        let client = &mut state.clients[id];
        let bit = 1 << id;
        let committed = seen[COMMITTED].proposal;
        match client.phase {
            Phase::Survey if committed.winners & bit != 0 && !self.has(Flaw::OutcomeUnchecked) => Phase::Done,
            Phase::Survey => {
                client.committed = committed;
                client.ballot = (seen[PROMISED].ballot.0.max(seen[ACCEPTED].ballot.0) + 1, id as u8);
                Phase::ReadRows
            }
            Phase::ReadRows => {
                let rows = || seen[ROWS..].iter().map(|value| value.proposal).filter(|row| row.slot > 0);
                if rows().any(|row| row.slot > client.committed.slot) && !self.has(Flaw::NewerRowsTaken) {
                    return Phase::Survey;
                }
                let overlay = Some(client.committed).filter(|last| last.slot > 0 && !self.has(Flaw::OverlaySkipped));
                let shown = rows().chain(overlay).fold(0, |shown, row| shown | 1 << row.writer);
                state.has_wrong_snapshot |= shown != client.committed.winners;
                if id < WRITERS { Phase::Promise } else { Phase::Done }
            }
            Phase::Promise => Phase::Check,
            Phase::Check | Phase::Confirm if seen[PROMISED].ballot != client.ballot => Phase::Survey,
            Phase::Check if seen[ACCEPTED].ballot > client.ballot => Phase::Survey,
            Phase::Check if seen[ACCEPTED].proposal.slot > committed.slot + 1 => Phase::Check,
            Phase::Check => {
                if seen[ACCEPTED].proposal.slot == committed.slot + 1 && !self.has(Flaw::PendingIgnored) {
                    client.proposed = seen[ACCEPTED].proposal;
                    state.has_adopted |= usize::from(client.proposed.writer) != id;
                } else if committed == client.committed {
                    client.proposed =
                        Proposal { slot: committed.slot + 1, writer: id as u8, winners: committed.winners | bit };
                } else {
                    return Phase::Survey;
                }
                client.committed = committed;
                Phase::Accept
            }
            Phase::Accept if self.has(Flaw::ConfirmationSkipped) => Phase::Commit,
            Phase::Accept => Phase::Confirm,
            Phase::Confirm => Phase::Commit,
            Phase::Commit => Phase::Apply,
            Phase::Apply if usize::from(client.proposed.writer) == id => Phase::Done,
            Phase::Apply => Phase::Survey,
            Phase::Done => unreachable!("a client that is done has no request"),
        }
    }

    /// Sends the next request. A read that begins early can return whatever a later one could.
    fn begin(&self, state: &mut State, id: usize, phase: Phase) {
        let client = &mut state.clients[id];
        client.phase = phase;
        client.floors = Values::default();
        if !self.has(Flaw::TooManyLiars) {
            for register in Self::reads(phase, id < WRITERS) {
                client.floors[register] = state.stable[register];
            }
        }
        if matches!(phase, Phase::Survey | Phase::Done) {
            *client = Client { floors: client.floors, phase, ..Client::new() };
        }
        for (register, value) in self.writes(client) {
            if let Err(place) = state.signed[register].binary_search(&value) {
                state.signed[register].insert(place, value);
            }
        }
    }
}

impl Client {
    fn new() -> Self {
        let none = Proposal::default();
        Self { phase: Phase::Survey, floors: Values::default(), committed: none, ballot: (0, 0), proposed: none }
    }
}

impl State {
    fn commits(&self) -> impl Iterator<Item = Proposal> + Clone {
        self.signed[COMMITTED].iter().skip(1).map(|value| value.proposal)
    }

    fn is_done(&self, writer: usize) -> bool {
        self.clients[writer].phase == Phase::Done
    }
}

impl Model for Protocol {
    type State = State;
    /// The request of a client ends, and has read these values.
    type Action = (usize, Values);

    fn init_states(&self) -> Vec<State> {
        vec![State {
            signed: std::array::from_fn(|_| vec![Value::default()]),
            stable: Values::default(),
            clients: std::array::from_fn(|_| Client::new()),
            has_adopted: false,
            has_wrong_snapshot: false,
        }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Self::Action>) {
        for (id, client) in state.clients.iter().enumerate().filter(|(_, client)| client.phase != Phase::Done) {
            let mut answers = vec![Values::default()];
            for register in Self::reads(client.phase, id < WRITERS) {
                for partial in std::mem::take(&mut answers) {
                    for value in state.signed[register].iter().filter(|value| **value >= client.floors[register]) {
                        let mut answer = partial;
                        answer[register] = *value;
                        answers.push(answer);
                    }
                }
            }
            actions.extend(answers.into_iter().map(|answer| (id, answer)));
        }
    }

    fn next_state(&self, last: &State, (id, seen): Self::Action) -> Option<State> {
        let mut state = last.clone();
        // A read writes back what it returns.
        for (register, value) in seen.into_iter().enumerate().chain(self.writes(&last.clients[id])) {
            state.stable[register] = state.stable[register].max(value);
        }
        let phase = self.decide(&mut state, id, seen);
        self.begin(&mut state, id, phase);
        Some(state)
    }

    fn within_boundary(&self, state: &State) -> bool {
        state.clients[..WRITERS].iter().all(|writer| writer.ballot.0 <= self.ballots_max)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("one winner of each slot", |_, state: &State| {
                state.commits().zip(1..).all(|(commit, slot)| commit.slot == slot)
            }),
            Property::always("no write applies twice", |_, state: &State| {
                state.commits().all(|commit| commit.winners.count_ones() == u32::from(commit.slot))
            }),
            Property::always("later reads see an acknowledged write", |_, state: &State| {
                let winners = state.stable[COMMITTED].proposal.winners;
                (0..WRITERS).all(|writer| !state.is_done(writer) || winners & 1 << writer != 0)
            }),
            Property::always("a read is a snapshot", |_, state: &State| !state.has_wrong_snapshot),
            Property::sometimes("all writers succeed after an adoption", |_, state: &State| {
                state.has_adopted && (0..WRITERS).all(|writer| state.is_done(writer))
            }),
        ]
    }
}

#[test]
fn every_interleaving_is_linearizable() {
    let checker = Protocol { ballots_max: 4, flaw: None }.checker().spawn_dfs().join();
    checker.assert_properties();
    println!("{} states", checker.unique_state_count());
}

#[test]
fn each_rule_is_needed() {
    for (flaw, property) in [
        (Flaw::TooManyLiars, "one winner of each slot"),
        (Flaw::PendingIgnored, "one winner of each slot"),
        (Flaw::ConfirmationSkipped, "one winner of each slot"),
        (Flaw::EarlierRowsSkipped, "a read is a snapshot"),
        (Flaw::OverlaySkipped, "a read is a snapshot"),
        (Flaw::NewerRowsTaken, "a read is a snapshot"),
        (Flaw::OutcomeUnchecked, "no write applies twice"),
    ] {
        let until = stateright::HasDiscoveries::AllOf([property].into());
        let checker = Protocol { ballots_max: 3, flaw: Some(flaw) }.checker().finish_when(until).spawn_bfs().join();
        assert!(checker.discovery(property).is_some(), "{flaw:?} does not violate: {property}");
    }
}
