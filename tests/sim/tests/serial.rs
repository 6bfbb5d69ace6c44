//! Serial tables: scripted interleavings of the clients' steps on one store, and runs against liars.

use cql_txn::{Outcome, decode_result};
use protocol::{Key, Micros, NodeId, Now};
use quorum::hardened::{self, Mutant, SerialRun, SerialStep, Verifier};
use quorum::message::{Message, Request, Status};
use quorum::{Answer, Effect, Input, Node, Run, RunStep};
use sim::hardened::{Check, Misbehaviour, Options, Report, Setup, Store, run};

const START: Micros = Micros(1_800_000_000_000_000);

/// The steps that a writer takes without contention, by the number that it has performed once it has done this.
const HAS_EVALUATED: usize = 3;
const HAS_PROMISED: usize = 4;
const HAS_CHECKED: usize = 5;
const HAS_ACCEPTED: usize = 6;
const HAS_CONFIRMED: usize = 7;
const HAS_COMMITTED: usize = 8;

const ALL_ROWS: &str = "SELECT c, a FROM t WHERE p = 1";

type Rows = Vec<Vec<i64>>;

/// A store that stands for a quorum.
struct Script {
    setup: Setup,
    verifier: Verifier,
    store: Store,
    now: Now,
    mutant: Option<Mutant>,
    statements: u64,
}

fn serial() -> hardened::Options {
    hardened::Options { is_serial: true, ..hardened::Options::default() }
}

/// Sets row 0 to `value` if it is `expected`, and then also sets the row of that number.
fn swap(expected: &str, value: u8) -> String {
    format!(
        "BEGIN BATCH UPDATE t SET a = {value} WHERE p = 1 AND c = 0 IF a = {expected}; \
         UPDATE t SET a = {value} WHERE p = 1 AND c = {value}; APPLY BATCH"
    )
}

fn is_applied(rows: &Rows) -> bool {
    rows[0][0] == 1
}

impl Script {
    fn new(mutant: Option<Mutant>) -> Self {
        let setup = Setup::new(4, 4, serial());
        let now = Now { mono: Micros(0), wall: START };
        Self { verifier: setup.verifier(1), setup, store: Store::default(), now, mutant, statements: 0 }
    }

    fn begin(&mut self, text: &str) -> SerialRun {
        let schema = self.setup.policy.definitions();
        let prepared = cql_txn::prepare(&cql_txn::parse(text).unwrap(), schema, Some("h")).unwrap();
        let bound = prepared.bind(&[], schema).unwrap();
        self.statements += 1;
        SerialRun::new(self.now, bound.body, bound.keys, self.statements, self.mutant).unwrap()
    }

    /// Performs one step. `edit` changes the answers to it.
    fn step_with(&mut self, run: &mut SerialRun, edit: impl Fn(&mut Answer)) -> Option<Rows> {
        let key = run.key(0).clone();
        let mut elapsed = Micros(100);
        match run.step(self.now).unwrap() {
            SerialStep::Read(queries) => {
                for (index, query) in queries {
                    let data = self.store.read(run.key(index), &query.encode(), self.now.wall);
                    let mut answer = Answer::decode(key.table, &query, &data).unwrap();
                    edit(&mut answer);
                    run.found(index, query, answer);
                }
            }
            SerialStep::Prepare(change) => run.prepared(self.verifier.prepare(&key, change).unwrap()),
            SerialStep::Write(bodies) => {
                let unsigned = self.verifier.adopt(&key, bodies).unwrap();
                self.store.write(&key, &self.verifier.sign(&[unsigned], usize::MAX).remove(0));
            }
            SerialStep::Pause(pause) => elapsed = pause,
            SerialStep::Done(result) => {
                let Outcome::Rows(rows) = decode_result(&result).unwrap().outcome else { return Some(Rows::new()) };
                let number = |value: Option<Vec<u8>>| {
                    value.into_iter().flatten().fold(0, |all, byte| all << 8 | i64::from(byte))
                };
                return Some(rows.into_iter().map(|row| row.into_iter().map(number).collect()).collect());
            }
        }
        self.pass(elapsed);
        None
    }

    fn pass(&mut self, time: Micros) {
        self.now = Now { mono: self.now.mono + time, wall: self.now.wall + time };
    }

    fn advance(&mut self, run: &mut SerialRun, steps: usize) {
        for _ in 0..steps {
            assert_eq!(self.step_with(run, |_| {}), None);
        }
    }

    /// Begins a statement that stalls after `steps`, for so long that others do not wait for it.
    fn stalled(&mut self, text: &str, steps: usize) -> SerialRun {
        let mut run = self.begin(text);
        self.advance(&mut run, steps);
        self.pass(Micros::from_secs(1));
        run
    }

    fn finish(&mut self, mut run: SerialRun) -> Rows {
        (0..1000).find_map(|_| self.step_with(&mut run, |_| {})).expect("the statement ends")
    }

    fn run(&mut self, text: &str) -> Rows {
        let run = self.begin(text);
        self.finish(run)
    }
}

fn assert_only_the_mutant_fails(mutant: Mutant, fails: fn(Script) -> bool) {
    assert!(fails(Script::new(Some(mutant))), "the script does not expose {mutant:?}");
    assert!(!fails(Script::new(None)), "the script fails without {mutant:?}");
}

#[test]
fn one_of_two_writers_wins_wherever_the_first_stalls() {
    for steps in 0..=HAS_COMMITTED + 1 {
        let mut script = Script::new(None);
        let first = script.stalled(&swap("null", 1), steps);
        let second = is_applied(&script.run(&swap("null", 2)));
        assert_eq!(second, steps < HAS_ACCEPTED, "after {steps} steps");
        assert_eq!(is_applied(&script.finish(first)), !second, "after {steps} steps");
        let winner = if second { 2 } else { 1 };
        assert_eq!(script.run(ALL_ROWS), [[0, winner], [winner, winner]], "after {steps} steps");
    }
}

#[test]
fn a_failed_condition_writes_nothing() {
    let mut script = Script::new(None);
    let mut run = script.begin(&swap("7", 1));
    script.advance(&mut run, 2);
    assert_eq!(script.step_with(&mut run, |_| {}), Some(vec![vec![0]]));
    assert_eq!(script.verifier.crypto.signatures, 0);
}

#[test]
fn a_deletion_of_the_partition_spares_the_registers() {
    let mut script = Script::new(None);
    let late = script.stalled(&swap("null", 3), HAS_ACCEPTED);
    script.run("DELETE FROM t WHERE p = 1");
    assert_eq!(script.run(ALL_ROWS), Rows::new());
    assert!(is_applied(&script.finish(late)), "the deletion has committed the proposal first");
    assert_eq!(script.run(ALL_ROWS), Rows::new());
    assert!(is_applied(&script.run(&swap("null", 1))));
}

#[test]
fn the_writes_of_a_batch_with_a_condition_survive_its_deletion_of_the_partition_or_a_range() {
    let inserted: &[[i64; 2]] = &[[1, 7]];
    for (deletion, condition, expected) in [
        ("", "IF a = 1", inserted),
        ("AND c >= 0", "IF a = 1", inserted),
        ("AND c = 1", "IF a = 1", &[]),
        ("", "", &[]),
        ("AND c >= 0", "", &[]),
    ] {
        // With a slow clock, the batch gets the lowest timestamp that may follow the last commit.
        for lag in [0, 60].map(Micros::from_secs) {
            let mut script = Script::new(None);
            script.run(&swap("null", 1));
            script.now.wall = script.now.wall - lag;
            script.run(&format!(
                "BEGIN BATCH DELETE a FROM t WHERE p = 1 AND c = 0 {condition}; DELETE FROM t WHERE p = 1 {deletion}; \
                 INSERT INTO t (p, c, a) VALUES (1, 1, 7); APPLY BATCH"
            ));
            assert_eq!(script.run(ALL_ROWS), expected, "{deletion} {condition}");
            assert!(is_applied(&script.run(&swap("null", 2))));
        }
    }
}

#[test]
fn ordinary_seeds_notice_a_deletion_that_hides_the_writes_of_its_batch() {
    let drawn = (0..40).map(|seed| Options::of_seed(seed, None));
    let serial = drawn.filter(|options| options.table.is_some() && options.serial_operations > 0);
    let mut violations = serial
        .flat_map(|options| run(&Options { mutant: Some(Mutant::SerialDeletionHidesInsert), ..options }).violations);
    assert!(violations.any(|violation| violation.what.contains("partition -10")));
}

#[test]
fn a_writer_with_a_slow_clock_still_replaces_the_last_write() {
    let mut script = Script::new(None);
    script.run(&swap("null", 1));
    script.now.wall = START - Micros::from_secs(60);
    script.run("UPDATE t SET a = 0 WHERE p = 1 AND c = 1");
    assert_eq!(script.run(ALL_ROWS), [[0, 1], [1, 0]]);
}

#[test]
fn a_chosen_proposal_must_be_adopted() {
    assert_only_the_mutant_fails(Mutant::PendingProposalIgnored, |mut script| {
        let first = script.stalled(&swap("null", 1), HAS_CONFIRMED);
        is_applied(&script.run(&swap("null", 2))) && is_applied(&script.finish(first))
    });
}

#[test]
fn a_preempted_writer_must_not_commit() {
    assert_only_the_mutant_fails(Mutant::ChoiceUnconfirmed, |mut script| {
        let first = script.stalled(&swap("null", 1), HAS_CHECKED);
        is_applied(&script.run(&swap("null", 2))) && is_applied(&script.finish(first))
    });
}

#[test]
fn a_proposal_for_a_later_place_shows_that_the_commit_is_outdated() {
    assert_only_the_mutant_fails(Mutant::LaterProposalIgnored, |mut script| {
        let first = script.stalled(&swap("null", 1), HAS_CONFIRMED);
        let mut second = script.stalled(&swap("null", 2), HAS_EVALUATED);
        script.finish(first);
        script.stalled(&swap("1", 3), HAS_ACCEPTED);
        script.advance(&mut second, HAS_PROMISED - HAS_EVALUATED);
        // A liar supplies the newest proposal, but the correct replicas have answered before the first commit.
        script.step_with(&mut second, |answer| answer.entries.retain(|(name, _)| **name != [0, 2]));
        is_applied(&script.finish(second))
    });
}

#[test]
fn a_writer_must_notice_that_another_has_committed_its_proposal() {
    assert_only_the_mutant_fails(Mutant::OutcomeUnchecked, |mut script| {
        let first = script.stalled(&swap("null", 1), HAS_ACCEPTED);
        script.run("UPDATE t SET a = 9 WHERE p = 1 AND c = 0");
        !is_applied(&script.finish(first))
    });
}

#[test]
fn the_rows_of_a_commit_outlive_it() {
    assert_only_the_mutant_fails(Mutant::EarlierRowsSkipped, |mut script| {
        script.stalled(&swap("null", 1), HAS_COMMITTED);
        script.run(&swap("1", 2));
        script.run(ALL_ROWS) != [[0, 2], [1, 1], [2, 2]]
    });
}

#[test]
fn a_reader_sees_a_commit_whose_rows_are_not_written_yet() {
    assert_only_the_mutant_fails(Mutant::CommitNotOverlaid, |mut script| {
        script.stalled(&swap("null", 1), HAS_COMMITTED);
        script.run(ALL_ROWS) != [[0, 1], [1, 1]]
    });
}

#[test]
fn a_reader_starts_again_if_it_meets_part_of_a_later_write() {
    assert_only_the_mutant_fails(Mutant::NewerRowsTaken, |mut script| {
        let mut reader = script.stalled(ALL_ROWS, 1);
        script.run(&swap("null", 1));
        // A liar supplies one of the new rows.
        script.step_with(&mut reader, |answer| answer.entries.truncate(1));
        script.finish(reader) != [[0, 1], [1, 1]]
    });
}

/// A signed INSERT of a client that ignores the protocol.
fn plain_write(script: &mut Script) -> (Key, Vec<protocol::Entry>) {
    let schema = script.setup.policy.definitions();
    let parsed = cql_txn::parse("INSERT INTO t (p, c, a) VALUES (1, 5, 5)").unwrap();
    let bound = cql_txn::prepare(&parsed, schema, Some("h")).unwrap().bind(&[], schema).unwrap();
    let key = bound.keys[0].clone();
    let step = Run::new(bound.body, bound.keys, protocol::Timestamp::default(), script.now.wall.0.cast_signed()).step();
    let Ok(RunStep::Done(mut executed)) = step else { panic!("{step:?}") };
    let unsigned = script.verifier.prepare(&key, executed.changes.remove(&0).unwrap()).unwrap();
    (key, script.verifier.sign(&[unsigned], 1).remove(0))
}

#[test]
fn rows_that_belong_to_no_commit_block_no_statement() {
    let mut script = Script::new(None);
    script.run(&swap("null", 1));
    let (key, entries) = plain_write(&mut script);
    script.store.write(&key, &entries);
    assert_eq!(script.run(ALL_ROWS), [[0, 1], [1, 1], [5, 5]]);
    assert!(is_applied(&script.run("DELETE FROM t WHERE p = 1 AND c = 5 IF a = 5")));
}

#[test]
fn a_replica_refuses_a_write_without_a_register() {
    let mut script = Script::new(None);
    let (key, entries) = plain_write(&mut script);
    let mut operation = script.verifier.write(script.now, &key, entries).unwrap();
    let request = quorum::decode(&script.verifier.attempt(script.now, &mut operation).request);
    let Some(Request::Write { write, .. }) = request else { panic!("{request:?}") };
    let mut node = Node::new(script.setup.config(NodeId(0)), Some(script.setup.policy.signed())).unwrap();
    let mut effects = Vec::new();
    node.step(script.now, Input::Message(NodeId(1), Message::Write { id: 1, write }), &mut effects);
    let Some(Effect::Send(_, Message::Response { response, .. })) = effects.last() else { panic!("{effects:?}") };
    assert_eq!(response.statement.status, Status::Invalid);
}

/// A run in which the other clients do little.
fn contended(seed: u64, replicas: usize, misbehaviours: &[Misbehaviour]) -> Options {
    Options {
        table: Some(hardened::Options::default()),
        misbehaviours: misbehaviours.to_vec(),
        has_faults: true,
        disk_losses: 0,
        moves: 0,
        convergence: sim::hardened::Convergence::Repair,
        operations: 100,
        serial_operations: 80,
        ..Options::of_seed(seed, Some(replicas))
    }
}

#[test]
fn conditions_hold_against_all_misbehaviours() {
    let mut sum = Report::default();
    for (seed, replicas) in (0..).zip([4, 4, 4, 4, 7, 7]) {
        let lies = if seed % 2 == 0 { Misbehaviour::ALL } else { &[Misbehaviour::StaleCollusion] };
        sum.merge(run(&contended(seed, replicas, lies)));
    }
    assert_eq!(sum.violations, []);
    for path in [
        "conditions that held",
        "conditions that failed",
        "serial batches that deleted a range",
        "serial batches that deleted the partition",
        "serial reads",
        "serial pauses",
        "serial statements abandoned",
    ] {
        assert!(sum.count(path) > 0, "{path}: {sum}");
    }
}

#[test]
fn one_more_liar_than_tolerated_breaks_them() {
    let violations = (0..20).flat_map(|seed| {
        let options =
            Options { operations: 1, has_faults: false, ..contended(seed, 4, &[Misbehaviour::StaleCollusion]) };
        run(&Options { liars: 2, ..options }).violations
    });
    let mut checks = violations.filter(|violation| violation.what.contains("partition -10")).map(|of| of.check);
    assert!(checks.any(|check| matches!(check, Check::Seriality | Check::Freshness)));
}
