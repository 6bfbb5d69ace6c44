//! Fixed statements and faults, on which a check of the simulator must find a mutant and nothing else.

use super::administrator::CLOCK_ERROR;
use super::clocks::SHIFTED_CLIENT;
use super::statement::{ROWS, Statement};
use super::tables::{MILLISECOND, PARTITIONS, SECOND};
use super::{Check, Convergence, Misbehaviour, Options, Tables};
use crate::world::World;
use protocol::{Bytes, Key, Micros, NodeId, TableId};
use quorum::hardened::Mutant;
use quorum::hardened::envelope::{Envelope, entry};

const INSERT: Statement = Statement::Insert { row: 3, value: 7 };
const WHOLE_TABLE: Statement = Statement::Scan { after: i64::MIN, last: i64::MAX, page_size: 2 };

/// A cluster without a workload, faults or lies of its own.
fn calm(mutant: Option<Mutant>) -> Options {
    Options {
        seed: 0,
        replicas: 4,
        table: Some(quorum::hardened::Options::default()),
        liars: 0,
        misbehaviours: Vec::new(),
        has_faults: false,
        disk_losses: 0,
        moves: 0,
        has_agents: false,
        schema_changes: 0,
        has_shifted_clock: false,
        mutant,
        convergence: Convergence::Repair,
        operations: 0,
        serial_operations: 0,
    }
}

fn started(options: Options) -> World<'static> {
    let mut world = World::of_tables(Tables::new(options), None);
    world.with_tables(|tables| {
        tables.hint_window = Micros(0);
        tables.start();
        tables.adversary.intensity = 100;
    });
    world
}

impl World<'_> {
    fn perform_as(&mut self, client: usize, partition: i32, statement: Statement) {
        self.with_tables(|tables| {
            let session = tables.add_session();
            tables.sessions[session].client = client;
            tables.begin(session, (partition, statement), None);
        });
        self.finish_statements();
        // The next timestamp is higher, also that of another client.
        self.run_tables_until(20 * MILLISECOND, |_| false);
    }

    fn perform_all(&mut self, statements: &[Statement]) {
        for statement in statements {
            self.perform_as(0, 0, *statement);
        }
    }

    /// Runs `work` while `node` is down. It gets no hints.
    fn without(&mut self, node: NodeId, work: impl FnOnce(&mut Self)) {
        self.with_tables(|tables| {
            tables.stop(node);
            tables.announce_links();
        });
        work(self);
        self.with_tables(|tables| tables.restart(node));
    }
}

fn assert_found(mutant: Mutant, check: Check, script: impl Fn(Options) -> World<'static>) {
    let checks = |mutant| {
        Vec::from_iter(script(calm(mutant)).tables().report.violations.iter().map(|of| (of.check, of.what.clone())))
    };
    assert_eq!(checks(None), []);
    assert_eq!(checks(Some(mutant)).first().map(|(check, _)| *check), Some(check), "{mutant:?}");
}

fn statements(all: &[Statement]) -> impl Fn(Options) -> World<'static> {
    |options| {
        let mut world = started(options);
        world.perform_all(all);
        world
    }
}

#[test]
fn a_range_deletion_ends_at_its_bound() {
    let script = [INSERT, Statement::DeleteRange { first: 0, last: 2 }, Statement::ALL_ROWS];
    assert_found(Mutant::RangeEndDropped, Check::Freshness, statements(&script));
}

#[test]
fn a_range_deletion_spares_the_static_columns() {
    let deletion = Statement::DeleteRange { first: 0, last: ROWS - 1 };
    let script = [Statement::SetStatic { column: 0, value: 7 }, deletion, Statement::Static { column: 0 }];
    assert_found(Mutant::RangeDeletesStatics, Check::Freshness, statements(&script));
}

#[test]
fn an_assignment_replaces_the_elements() {
    let assign = |key| Statement::Assign { row: 3, key, value: 7 };
    assert_found(Mutant::ClearingDropped, Check::Freshness, statements(&[assign(0), assign(1), Statement::ALL_ROWS]));
}

#[test]
fn a_value_expires() {
    assert_found(Mutant::ExpiryDropped, Check::Authenticity, |options| {
        let mut world = started(options);
        let expiry = world.tables().now(0).wall.0 / SECOND + 1;
        world.perform_all(&[Statement::Expiring { row: 3, value: 7, expiry }, Statement::ALL_ROWS]);
        world.run_tables_until(2 * SECOND, |_| false);
        world.perform_all(&[Statement::ALL_ROWS]);
        world
    });
}

#[test]
fn a_scan_finds_the_partitions_that_the_first_replica_lacks() {
    assert_found(Mutant::ListingTrustsOne, Check::Freshness, |options| {
        let mut world = started(options);
        world.without(NodeId(0), |world| {
            for partition in 0..PARTITIONS {
                world.perform_as(0, partition, INSERT);
            }
        });
        // Only the replica that has missed the writes answers at first.
        world.with_tables(|tables| {
            for node in tables.nodes().skip(1) {
                tables.stop(node);
                tables.schedule(SECOND, super::Event::Restart(node));
            }
        });
        world.perform_all(&[WHOLE_TABLE]);
        world
    });
}

#[test]
fn a_move_waits_for_its_new_replica() {
    assert_found(Mutant::MoveEndsUnfilled, Check::Durability, |options| {
        let mut world = started(Options { moves: 1, ..options });
        let replicas = world.tables().policy.replicas(&world.tables().key(0), Micros(0));
        world.without(replicas[0], |world| world.perform_all(&[INSERT]));
        world.with_tables(|tables| {
            tables.isolated = tables.nodes().find(|node| !replicas.contains(node));
            tables.begin_move(None, Some(replicas[1]));
        });
        world.run_tables_until(SECOND, |_| false);
        world.with_tables(|tables| tables.isolated = None);
        world.finish_disruptions();
        world.perform_all(&[Statement::ALL_ROWS]);
        world
    });
}

#[test]
fn a_liar_cannot_set_the_clock_of_a_client() {
    assert_found(Mutant::LatestClockTrusted, Check::Liveness, |options| {
        let mut world = started(Options { liars: 1, misbehaviours: vec![Misbehaviour::StaleValue], ..options });
        // The liar's time is ahead at even times.
        assert_eq!(world.time, 0);
        world.with_tables(|tables| {
            tables.clients[SHIFTED_CLIENT].clock_shift = -CLOCK_ERROR;
            assert!(tables.check_clock(SHIFTED_CLIENT));
        });
        world.perform_as(SHIFTED_CLIENT, 0, INSERT);
        world.perform_all(&[Statement::ALL_ROWS]);
        world
    });
}

#[test]
fn a_schema_change_waits_for_a_quorum_of_signed_answers() {
    assert_found(Mutant::PublishedAtOnce, Check::Authenticity, |options| {
        let mut world = started(options);
        world.without(NodeId(0), |world| {
            world.without(NodeId(1), |world| {
                world.with_tables(Tables::change_schema);
                world.run_tables_until(2 * SECOND, |_| false);
            });
        });
        world.finish_revocation();
        world
    });
}

#[test]
fn a_column_that_is_dropped_and_added_again_is_empty() {
    let mut world = started(calm(None));
    for change in 0..4 {
        world.with_tables(Tables::change_schema);
        world.finish_revocation();
        if change == 0 {
            world.perform_all(&[Statement::SetStatic { column: 1, value: 7 }, Statement::Static { column: 1 }]);
        }
    }
    world.perform_all(&[Statement::Static { column: 2 }]);
    let report = &world.tables().report;
    assert_eq!(report.violations, []);
    assert_eq!((report.count("schema changes"), report.operations), (4, 3));
}

/// A liar may flip the bit of a table's id that marks it as hardened.
#[test]
fn only_a_hardened_table_must_have_signed_writes() {
    let forged = entry([Envelope { body: b"body", proof: b"proof" }].into_iter()).unwrap();
    let entries = [(Bytes::default(), forged)];
    for (table, expected) in [(64, None), (64 + (1 << 31), Some(Check::Authenticity))] {
        let mut tables = Tables::new(calm(None));
        tables.check_stored(NodeId(1), &Key::new(4, TableId(table), &[1]), &entries);
        assert_eq!(tables.report.violations.first().map(|found| found.check), expected);
    }
}
