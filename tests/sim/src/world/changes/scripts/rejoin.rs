//! Scripted faults while a node that was fenced compares its rows.

use super::{Outage, Outcome, Scene, check, with_small_journals};
use crate::node::WALL_START;
use crate::options::TICK;
use crate::reshape::CELLS;
use crate::script::Ruling;
use protocol::message::{EntryPosition, FetchEntries, Message, ReadResolved, Reply, ReplyVerb, Request, Verb};
use protocol::{Hlc, Key, Mutant, NodeId, Range, Scope, TableId, Token, TxnKind};

const RETURNING: NodeId = NodeId(3);

impl Scene {
    /// Node 3 has `rows` rows in each of `partitions`. It is fenced while the others run and purge the `missed` statements.
    fn with_stale_rows(
        (partitions, rows): (u32, u32),
        missed: &[&str],
        mutant: Option<Mutant>,
    ) -> Result<Self, String> {
        let mut scene = Self::new(with_small_journals(3), mutant);
        for k in 0..partitions {
            let inserts = (0..rows).map(|c| format!("INSERT INTO lists.cells (k, c, v) VALUES ({k}, {c}, 1);"));
            scene.change_cells(1, &format!("BEGIN BATCH {} APPLY BATCH", String::from_iter(inserts)))?;
        }
        scene.run_for(1000)?;
        scene.fence(3, Outage::Dead, 1)?;
        for statement in missed {
            scene.change_cells(1, statement)?;
        }
        scene.run_for(2000)?;
        Ok(scene)
    }

    /// Starts node 3, and holds back the replies to it for which `is_held` holds, until there is one.
    fn return_until(&mut self, is_held: fn(&ReplyVerb) -> bool) -> Outcome {
        self.world.network.rule = Some(Box::new(move |_, _, message| match message {
            Message::Reply(reply) if is_held(&reply.verb) => Ruling::Hold,
            _ => Ruling::Pass,
        }));
        self.world.end_outage(RETURNING);
        self.until_world("the reply", |world| !world.network.held.is_empty())
    }

    fn finish_rejoin(&mut self) -> Outcome {
        self.world.network.rule = None;
        self.world.release_held(|_, _, _| true);
        self.until("the return", |cluster| cluster.state_of(RETURNING) == "normal")?;
        self.world.divergent_cell().map_or(Ok(()), Err)
    }
}

const EACH_KIND_OF_CHANGE: [&str; 6] = [
    "DELETE FROM lists.cells WHERE k = 0",
    "DELETE FROM lists.cells WHERE k = 1 AND c = 3",
    "DELETE FROM lists.cells WHERE k = 2 AND c > 4",
    "DELETE v FROM lists.cells WHERE k = 3 AND c = 7",
    "UPDATE lists.cells SET v = 2 WHERE k = 4 AND c = 0",
    "INSERT INTO lists.cells (k, c, v) VALUES (9, 0, 1)",
];

fn has_hashes_of_cells(reply: &ReplyVerb) -> bool {
    matches!(reply, ReplyVerb::EntriesHashed(page) if page.hashes.iter().any(|(at, _)| at.key.table == CELLS))
}

#[test]
fn a_returning_node_receives_only_the_changed_rows_and_drops_the_deleted_ones() {
    let script = |mutant| {
        let mut scene = Scene::with_stale_rows((5, 8), &EACH_KIND_OF_CHANGE, mutant)?;
        scene.world.end_outage(RETURNING);
        scene.finish_rejoin()?;
        let counters = &scene.world.counters;
        assert_eq!((counters.get("cells streamed"), counters.get("cells outdated")), (3, 8 + 1 + 3 + 1 + 1));
        assert_eq!((counters.get("stale rows erased"), counters.get("epoch with learners")), (0, 0));
        scene.finish()
    };
    check(script, &[(Mutant::StaleRowsKept, "its writes give")]);
}

/// The header arrives with the first page, and hides the rows of the later pages from the comparison.
#[test]
fn rows_of_many_pages_stay_deleted_when_the_retention_of_their_deletion_ends() {
    for (rows, is_killed) in [("k = 0", false), ("k = 0 AND c > 2 AND c < 28", false), ("k = 0", true)] {
        let script = |mutant| {
            let deletion = format!("DELETE FROM lists.cells USING TIMESTAMP {} WHERE {rows}", 2 * WALL_START);
            let mut scene = Scene::with_stale_rows((1, 30), &[&deletion], mutant)?;
            scene.world.end_outage(RETURNING);
            if is_killed {
                scene.until_world("the header", |world| world.counters.get("cells streamed") > 0)?;
                while !scene.world.node(RETURNING).write_rows() {
                    scene.run_for(1)?;
                }
                scene.world.begin_outage(RETURNING, Outage::Dead);
                scene.world.end_outage(RETURNING);
            }
            scene.finish_rejoin()?;
            scene.run_for(3000)?;
            if mutant.is_none() {
                let key = Key::new(scene.world.options.group(), CELLS, &0i32.to_be_bytes());
                let store =
                    &scene.world.nodes[2].stores[usize::from(scene.world.options.slices().store_of(key.routing).0)];
                let stored = store.rows.rows.partition(&store.rows.files, &key).expect("a known format");
                assert_eq!(stored.0.len(), 1 + store.rows.partition(&key).0.len(), "only the header waits for its end");
            }
            scene.finish()
        };
        check(script, &[(Mutant::ForeignSweepTrusted, "after every TTL and retention")]);
    }
}

#[test]
fn a_comparison_resumes_after_a_kill_of_either_side_and_says_how_far_it_is() {
    for killed in [1, 2, 3].map(NodeId) {
        let script = |mutant| {
            let missed =
                ["UPDATE lists.cells SET v = 2 WHERE k IN (0, 1, 2) AND c IN (0, 2, 4, 6, 8, 10, 12, 14, 16, 18)"];
            let mut scene = Scene::with_stale_rows((3, 20), &missed, mutant)?;
            scene.world.end_outage(RETURNING);
            let saved = |world: &super::World<'_>| world.hosts[2].stored.progress.partial.clone();
            scene.until_world("a saved page", |world| saved(world).is_some_and(|(_, key)| key.table == CELLS))?;
            let reason = scene.waits_for(3);
            assert!(reason.starts_with("node 3, which has compared ") && reason.ends_with(" s left"), "{reason}");
            assert!(scene.world.counters.get("cells streamed") < 30, "the kill interrupts the comparison");
            let epoch = scene.world.newest_cluster().move_stage();
            scene.world.begin_outage(killed, Outage::Dead);
            scene.run_for(100)?;
            scene.world.end_outage(killed);
            scene.finish_rejoin()?;
            assert_eq!(scene.world.hosts[2].stored.progress.since, epoch, "the same move goes on");
            assert!(scene.world.counters.get("cells streamed") < 36, "only the rows that were not flushed come again");
            scene.finish()
        };
        check(script, &[]);
    }
}

#[test]
fn an_outdated_row_keeps_a_write_that_is_newer_than_the_sources_page() {
    let script = |mutant| {
        let mut scene =
            Scene::with_stale_rows((1, 1), &["UPDATE lists.cells SET v = 2 WHERE k = 0 AND c = 0"], mutant)?;
        scene.return_until(|reply| {
            matches!(reply, ReplyVerb::EntriesCompared(page) if page.missing.pieces.iter().any(|of| of.at.key.table == CELLS))
        })?;
        scene.change_cells(1, "UPDATE lists.cells SET v = 3 WHERE k = 0 AND c = 0")?;
        while !scene.world.node(RETURNING).write_rows() {
            scene.run_for(1)?;
        }
        scene.finish_rejoin()?;
        scene.finish()
    };
    check(script, &[(Mutant::OutdatedEntryLosesNewWrites, "its writes give")]);
}

#[test]
fn a_returning_node_is_back_before_garbage_collection_has_passed_its_rows() {
    let script = |mutant| {
        let mut scene = Scene::with_stale_rows((5, 8), &EACH_KIND_OF_CHANGE, mutant)?;
        scene.return_until(has_hashes_of_cells)?;
        scene.world.run_on_cells(NodeId(1), "UPDATE lists.cells SET v = 3 WHERE k = 1 AND c = 0");
        scene.run_for(30)?;
        let written = scene.world.nodes[0].now(scene.world.time).wall.0 - 30 * TICK;
        scene.world.network.rule = Some(Box::new(move |_, _, message| match message {
            Message::Request(Request { verb: Verb::Forget(forget), .. }) if forget.bound.0 > written => Ruling::Hold,
            _ => Ruling::Pass,
        }));
        scene.world.release_held(|_, _, _| true);
        scene.until("the return", |cluster| cluster.state_of(RETURNING) == "normal")?;
        let host = &scene.world.hosts[2];
        let status = host.agent.statuses(scene.world.nodes[2].now(scene.world.time))[&RETURNING];
        assert!(status.stores.gc_before <= Some(host.stored.progress.latest));
        scene.finish_rejoin()?;
        scene.finish()
    };
    check(script, &[]);
}

#[test]
fn a_returning_node_serves_no_read_before_it_has_applied_the_writes_in_its_received_rows() {
    let script = |mutant| {
        let mut scene = Scene::with_stale_rows((1, 1), &[], mutant)?;
        scene.return_until(has_hashes_of_cells)?;
        let hashes = std::mem::take(&mut scene.world.network.held);
        scene.world.network.rule = Some(Box::new(|_, to, message| match message {
            Message::Request(Request { txn_id, .. }) | Message::Reply(Reply { txn_id, .. })
                if to == RETURNING && txn_id.kind() == TxnKind::Write =>
            {
                Ruling::Hold
            }
            _ => Ruling::Pass,
        }));
        scene.world.run_on_cells(NodeId(1), "UPDATE lists.cells SET v = 2 WHERE k = 0 AND c = 0");
        scene.run_for(100)?;
        for (from, to, message) in hashes {
            scene.world.deliver_soon(from, to, message);
        }
        scene.until_world("the new row", |world| world.counters.get("cells streamed") > 0)?;
        scene.run_for(1000)?;
        if scene.world.newest_cluster().state_of(RETURNING) == "normal" {
            return Err("the node may read a write that it has not applied".to_owned());
        }
        scene.finish_rejoin()?;
        scene.finish()
    };
    check(script, &[(Mutant::RejoinsBeforeApplying, "has not applied")]);
}

/// The row differs only because of a write after it was hashed, so it would match in the second attempt.
#[test]
fn a_row_that_was_marked_as_outdated_is_fetched_again_if_its_page_is_lost() {
    let script = |mutant| {
        let mut scene = Scene::with_stale_rows((1, 1), &[], mutant)?;
        scene.return_until(has_hashes_of_cells)?;
        scene.change_cells(1, "UPDATE lists.cells SET v = 2 WHERE k = 0 AND c = 0")?;
        scene.world.options.compact_percent = 0;
        scene.world.host(RETURNING).loses_page_of_cells = true;
        scene.finish_rejoin()?;
        assert!(!scene.world.host(RETURNING).loses_page_of_cells, "a page was lost");
        scene.finish()
    };
    check(script, &[(Mutant::ComparedBeforeFlush, "its writes give")]);
}

#[test]
fn a_node_that_is_fenced_again_during_its_comparison_drops_what_was_deleted_meanwhile() {
    let script = |mutant| {
        let mut scene = Scene::with_stale_rows((5, 8), &EACH_KIND_OF_CHANGE, mutant)?;
        scene.world.end_outage(RETURNING);
        scene.until_world("the first rows", |world| world.counters.get("cells outdated") > 2)?;
        scene.fence(3, Outage::Dead, 1)?;
        scene.change_cells(1, "DELETE FROM lists.cells WHERE k IN (1, 2, 3, 4, 9) AND c = 0")?;
        scene.run_for(2000)?;
        scene.world.end_outage(RETURNING);
        // This move also has learners.
        scene.add(4);
        scene.settle()?;
        scene.finish()
    };
    check(script, &[]);
}

#[test]
fn a_snapshot_of_the_feed_gets_no_stale_row_from_a_returning_node() {
    let script = |mutant| {
        let mut scene = Scene::with_stale_rows((1, 1), &["DELETE FROM lists.cells WHERE k = 0"], mutant)?;
        scene.return_until(|reply| has_hashes_of_cells(reply) || matches!(reply, ReplyVerb::ResolvedPage(_)))?;
        let group = scene.world.options.group();
        let start = |table| EntryPosition::start_of(Key::with_token(group, Token(i64::MIN), table, &[]));
        let fetch = FetchEntries { ranges: vec![Range::whole(group)], from: Some(start(CELLS)) };
        let until = start(TableId(CELLS.0 + 1));
        let verb = Verb::ReadResolved(ReadResolved { fetch, until, tables: Vec::new(), bytes: 1000, close: Hlc(0) });
        let asker = &scene.world.nodes[0];
        let id = asker.clock.txn_id(asker.now(scene.world.time), ReadResolved::shape()).expect("a running clock");
        let request = Request { txn_id: id.in_epoch(asker.topology.epoch()), scope: Scope::nowhere(), verb };
        scene.world.deliver_soon(NodeId(1), RETURNING, Message::Request(request));
        scene.run_for(50)?;
        let Some((_, _, Message::Reply(reply))) = scene.world.network.held.pop() else { panic!("no reply") };
        let ReplyVerb::ResolvedPage(page) = reply.verb else { panic!("no page: {reply:?}") };
        if !page.entries.pieces.is_empty() {
            return Err("the deleted row is in the snapshot".to_owned());
        }
        scene.finish_rejoin()
    };
    check(script, &[(Mutant::SnapshotReadsStaleRows, "the deleted row")]);
}
