//! A node misses a change of the schema that the others acknowledge without it.

use super::{Outage, Outcome, Scene, check};
use crate::faults::FaultClass;
use crate::links::{LinkFault, LinkPeriod};
use crate::node::Stall;
use crate::options::TICK;
use crate::reshape::Founding;
use cluster::Change;
use protocol::{Mutant, NodeId};

const THIRD: NodeId = NodeId(3);

impl Scene {
    fn with_leases(mutant: Option<Mutant>) -> Result<Self, String> {
        let mut scene = Self::new(Founding::new(3, 3), mutant);
        scene.run_for(1000)?;
        assert!((1..=3).all(|node| scene.world.trusts_schema(NodeId(node))));
        Ok(scene)
    }

    /// Changes a default TTL through node 1, and returns the ticks until that is acknowledged.
    fn change_default_ttl(&mut self, seconds: u32) -> Result<u64, String> {
        let began = self.world.time;
        let before = self.world.changes.leased_version;
        self.world.run_ddl(NodeId(1), &format!("ALTER TABLE lists.cells WITH default_time_to_live = {seconds}"));
        self.until_world("the acknowledgement", |world| world.changes.leased_version > before)?;
        Ok((self.world.time - began) / TICK)
    }

    fn cut_third_node_from(&mut self, peer: u32) {
        let links = [(THIRD, NodeId(peer)), (NodeId(peer), THIRD)].into();
        let cut = LinkPeriod { from: 0, until: u64::MAX, fault: LinkFault::Cut, links, class: FaultClass::Partition };
        self.world.options.storm.links.push(cut);
    }

    fn finish_once_third_node_trusts(mut self) -> Outcome {
        self.until_world("the new lease", |world| world.trusts_schema(THIRD))?;
        assert_eq!(self.world.hosts[2].published.version, self.world.changes.leased_version);
        self.finish()
    }
}

#[test]
fn a_thawed_node_does_not_trust_its_schema_for_the_heartbeats_that_waited_for_it() {
    let script = |mutant| -> Outcome {
        let mut scene = Scene::with_leases(mutant)?;
        scene.world.nodes[2].stall = Stall { until: scene.world.time + 2000 * TICK, step: None };
        scene.run_for(200)?;
        scene.change_default_ttl(7)?;
        assert!(scene.world.nodes[2].stall.until > scene.world.time);
        scene.finish_once_third_node_trusts()
    };
    check(script, &[(Mutant::LeaseCountsFromReceipt, "T-SCHEMA")]);
}

/// Node 1 has long taken node 3 to be down, but node 2 has just granted it a lease.
#[test]
fn a_change_waits_for_the_lease_of_a_node_that_only_another_has_heard() {
    let script = |mutant| -> Outcome {
        let mut scene = Scene::with_leases(mutant)?;
        scene.cut_third_node_from(1);
        scene.run_for(1000)?;
        assert!(scene.world.trusts_schema(THIRD));
        scene.cut_third_node_from(2);
        scene.change_default_ttl(7)?;
        assert!(!scene.world.trusts_schema(THIRD));
        scene.world.options.storm.links.clear();
        scene.finish_once_third_node_trusts()
    };
    check(script, &[(Mutant::LeasesNotAwaited, "T-SCHEMA")]);
}

#[test]
fn only_the_first_change_after_a_failure_waits_and_the_other_nodes_keep_their_leases() -> Outcome {
    let mut scene = Scene::with_leases(None)?;
    let healthy = scene.change_default_ttl(1)?;
    scene.world.begin_outage(THIRD, Outage::Dead);
    let first = scene.change_default_ttl(2)?;
    for seconds in 3..30 {
        let later = scene.change_default_ttl(seconds)?;
        assert!(2 * healthy.max(later) < first, "{healthy}, {first}, {later}");
        assert!(scene.world.trusts_schema(NodeId(1)) && scene.world.trusts_schema(NodeId(2)));
    }
    scene.world.end_outage(THIRD);
    scene.finish_once_third_node_trusts()
}

#[test]
fn a_node_that_cannot_store_the_schema_uses_it_before_it_is_acknowledged() -> Outcome {
    let mut scene = Scene::with_leases(None)?;
    scene.world.begin_outage(THIRD, Outage::FailingFiles);
    let before = scene.world.hosts[2].published.version;
    scene.world.run_ddl(NodeId(1), "ALTER TABLE lists.cells WITH default_time_to_live = 7");
    scene.run_for(1000)?;
    assert!(scene.world.hosts[2].published.version > before && scene.world.trusts_schema(THIRD));
    scene.world.end_outage(THIRD);
    scene.finish()
}

#[test]
fn a_change_waits_for_the_lease_of_a_node_that_has_just_left() -> Outcome {
    let fourth = NodeId(4);
    let mut scene = Scene::new(Founding::new(4, 3), None);
    scene.run_for(1000)?;
    scene.change(1, Change::Remove(fourth));
    scene.until("the departure", |cluster| cluster.state_of(fourth) == "left")?;
    assert!(scene.world.trusts_schema(fourth));
    scene.world.nodes[3].stall = Stall { until: scene.world.time + 1000 * TICK, step: None };
    scene.change_default_ttl(7)?;
    assert!(!scene.world.trusts_schema(fourth));
    scene.run_for(1000)?;
    scene.finish()
}
