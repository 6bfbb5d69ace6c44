//! A replica lacks a row while others copy and read its shard, and an operator follows the advice of the checks.

use super::{Outage, Outcome, Scene, check, row_count, with_small_journals};
use crate::reshape::{CELLS, Founding, member};
use crate::script::Ruling;
use ::check::Report;
use cluster::{Change, Member, MovePhase, State};
use protocol::message::{Message, Request, Verb};
use protocol::{Hlc, Key, Mutant, NodeId, Range};

const INSERT: &str = "INSERT INTO lists.cells (k, c, v) VALUES (1, 1, 1)";

impl Scene {
    /// Node `damaged` has lost the only row of the cells.
    fn with_missing_row(founding: Founding, damaged: u32, mutant: Option<Mutant>) -> Result<Self, String> {
        let mut scene = Self::new(founding, mutant);
        scene.change_cells(1, INSERT)?;
        scene.run_for(1000)?;
        let key = scene.cell_key();
        let index = damaged as usize - 1;
        scene.until_world("a synced journal", |world| world.nodes[index].synced == world.nodes[index].log.len())?;
        let store = usize::from(scene.world.options.slices().store_of(key.routing).0);
        let node = &mut scene.world.nodes[index];
        node.write_rows();
        for name in node.stores[store].rows.partition(&key).0.into_keys() {
            node.stores[store].rows.rows.outdate(&key, &name, Hlc(u64::MAX));
        }
        node.write_rows();
        node.erased_after = node.log.len();
        assert_eq!(scene.holders().len(), 2);
        Ok(scene)
    }

    fn cell_key(&self) -> Key {
        let group = self.world.hosts[0].published.keyspaces["lists"].replication.group();
        Key::new(group, CELLS, &1i32.to_be_bytes())
    }

    /// The nodes that have the row.
    fn holders(&self) -> Vec<u32> {
        let nodes = 1..=self.world.nodes.len() as u32;
        nodes.filter(|node| row_count(&self.world, *node, &self.cell_key()) > 0).collect()
    }

    fn blamed(&self) -> Vec<u32> {
        let blamed = self.world.newest_cluster().topology.blames().within(Range::whole(self.cell_key().routing.group));
        blamed.iter().map(|node| node.0).collect()
    }

    fn check_replicas(&mut self) -> Result<Report, String> {
        let report = self.world.run_scripted_check(NodeId(2));
        self.run_for(200)?;
        assert!(report.gaps.is_empty(), "{report:?}");
        Ok(report)
    }

    /// Once the next rebuild has asked node 1 for the row, its requests to node 2 get lost.
    fn prefer_node_1_as_source(&mut self) {
        let routing = self.cell_key().routing;
        let mut has_asked = false;
        self.world.network.rule = Some(Box::new(move |_, to, message| {
            let Message::Request(Request { verb: Verb::FetchEntries(fetch), .. }) = message else {
                return Ruling::Pass;
            };
            has_asked |= to.0 == 1 && fetch.covers(routing);
            if has_asked && to.0 == 2 { Ruling::Drop } else { Ruling::Pass }
        }));
    }

    fn replace_disk(&mut self, node: u32) -> Outcome {
        self.world.wipe(NodeId(node));
        self.world.end_outage(NodeId(node));
        self.world.network.rule = None;
        self.run_for(1000)
    }

    /// Checks, and rebuilds the node that the report names, if any.
    fn follow_advice(&mut self) -> Result<Report, String> {
        let report = self.check_replicas()?;
        if let Some(node) = report.node_to_rebuild() {
            self.replace_disk(node)?;
        }
        if self.holders().is_empty() { Err("no node has the row".to_owned()) } else { Ok(report) }
    }

    fn finish_cured(mut self) -> Outcome {
        assert_eq!(self.check_replicas()?.differing_rows, 0);
        let trust = self.world.newest_cluster().metadata.map.trust.clone();
        assert!(trust.blames.is_empty() && trust.copies(&trust.rebuilds).is_empty(), "{trust:?}");
        self.finish()
    }
}

#[test]
fn a_rebuild_avoids_the_blamed_replica_and_the_advice_keeps_the_row() {
    let script = |mutant| {
        let mut scene = Scene::with_missing_row(Founding::new(3, 3), 1, mutant)?;
        assert_eq!(scene.check_replicas()?.node_to_rebuild(), Some(1));
        for node in [1, 2].map(NodeId) {
            scene.world.begin_outage(node, Outage::Dead);
            scene.world.end_outage(node);
        }
        scene.prefer_node_1_as_source();
        scene.replace_disk(3)?;
        if scene.holders() != [2, 3] {
            return Err("the rebuilt node lacks the row".to_owned());
        }
        assert_eq!(scene.blamed(), [1]);
        assert_eq!(scene.follow_advice()?.node_to_rebuild(), Some(1));
        assert_eq!((scene.holders(), scene.blamed()), (vec![1, 2, 3], vec![]));
        scene.finish_cured()
    };
    check(script, &[(Mutant::RebuildCopiesFromBlamed, "lacks the row")]);
}

#[test]
fn a_copy_from_before_the_first_check_does_not_outvote_the_right_replica() {
    let script = |mutant| {
        let mut scene = Scene::with_missing_row(Founding::new(3, 3), 1, mutant)?;
        scene.prefer_node_1_as_source();
        scene.replace_disk(3)?;
        assert_eq!(scene.holders(), [2]);
        assert!(scene.follow_advice()?.is_disputed);
        assert_eq!((scene.holders(), scene.blamed()), (vec![2], vec![]));
        scene.change_cells(2, INSERT)?;
        scene.finish_cured()
    };
    check(script, &[(Mutant::CopyCountsAsWitness, "no node has the row")]);
}

#[test]
fn a_blamed_replica_is_not_read_and_still_makes_a_quorum() -> Outcome {
    let mut scene = Scene::with_missing_row(Founding::new(3, 3), 1, None)?;
    scene.check_replicas()?;
    // Node 1 would find no row, and store this one.
    let conditional = format!("{INSERT} IF NOT EXISTS");
    scene.change_cells(1, &conditional)?;
    scene.world.begin_outage(NodeId(3), Outage::Dead);
    for _ in 0..3 {
        scene.change_cells(1, &conditional)?;
        scene.write(1)?;
    }
    assert_eq!(scene.holders(), [2, 3]);
    scene.change_cells(1, "UPDATE lists.cells SET v = 2 WHERE k = 1 AND c = 1 IF v = 1")?;
    assert_eq!(scene.holders(), [1, 2, 3]);
    scene.world.end_outage(NodeId(3));
    scene.change_cells(1, INSERT)?;
    scene.finish_cured()
}

#[test]
fn a_move_copies_around_a_blamed_replica_whichever_it_is() -> Outcome {
    for damaged in [1, 2] {
        let mut scene = Scene::with_missing_row(Founding::new(3, 3), damaged, None)?;
        scene.check_replicas()?;
        scene.change(1, Change::Add(NodeId(4), Member { state: State::Replacing(NodeId(3)), ..member(NodeId(4)) }));
        scene.until("the replacement", |cluster| cluster.state_of(NodeId(3)) == "left")?;
        assert!(scene.holders().contains(&4));
        assert_eq!(scene.follow_advice()?.node_to_rebuild(), Some(damaged));
        scene.finish_cured()?;
    }
    Ok(())
}

#[test]
fn a_lower_factor_waits_for_the_cure_of_the_replica_that_would_remain() -> Outcome {
    let mut waits = 0;
    for damaged in 1..=3 {
        let mut scene = Scene::with_missing_row(Founding::new(3, 3), damaged, None)?;
        scene.check_replicas()?;
        scene.alter(1, 1);
        scene.run_for(4000)?;
        assert!(!scene.holders().is_empty());
        if scene.waits_for(1).starts_with(&format!("the cure of node {damaged}")) {
            waits += 1;
            scene.change_cells(1, INSERT)?;
            scene.check_replicas()?;
            scene.settle()?;
        }
    }
    assert_eq!(waits, 1);
    Ok(())
}

/// Node 2 has the only right copy while it is fenced, so the rebuild of node 3 and its own rejoin have only wrong sources.
#[test]
fn the_last_copy_outlasts_a_rebuild_and_a_rejoin_from_blamed_sources() -> Outcome {
    let mut scene = Scene::with_missing_row(with_small_journals(3), 1, None)?;
    scene.check_replicas()?;
    scene.fence(2, Outage::Dead, 1)?;
    scene.until("the retirement", |cluster| cluster.phase() == MovePhase::Stable)?;
    scene.replace_disk(3)?;
    assert_eq!((scene.holders(), scene.blamed()), (vec![2], vec![1, 3]));
    scene.world.end_outage(NodeId(2));
    scene.until("the return", |cluster| cluster.state_of(NodeId(2)) == "normal")?;
    let report = scene.follow_advice()?;
    assert_eq!((report.node_to_rebuild(), report.damaged_nodes), (None, [1, 3].into()));
    assert_eq!((scene.holders(), scene.blamed()), (vec![2], vec![1, 3]));
    scene.change_cells(2, INSERT)?;
    scene.finish_cured()
}
