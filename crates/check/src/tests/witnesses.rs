//! Which replicas a check blames, and when it allows a rebuild.

use super::found;
use super::replicas::Replicas;
use protocol::{NodeId, Range, Topology};

const INSERT: &str = "INSERT INTO t (p, c) VALUES (1, 1)";

/// Checks, and takes over the blames.
fn blame(cluster: &mut Replicas) {
    cluster.check();
    let mut map = cluster.topology.map().clone();
    map.trust.blames = cluster.judgement.take().unwrap().blames;
    cluster.topology = Topology::new(map).unwrap();
}

#[test]
fn a_copy_adds_no_weight_to_a_majority() {
    for (lacking, wanted) in [(&[1, 3][..], "Disputed [1, 2, 3]"), (&[3], "Missing [3]"), (&[1, 2], "Extra [3]")] {
        let mut cluster = Replicas::new(3, 3);
        cluster.run_without(lacking, INSERT);
        cluster.rebuilds.insert(NodeId(3), 1);
        let report = cluster.check();
        assert_eq!(found(&report), [format!("k.t p = 1; c = 1: {wanted}")]);
        assert_eq!(report.node_to_rebuild().is_none(), report.is_disputed);
        assert_eq!(cluster.judgement.is_none(), report.is_disputed);
    }
}

#[test]
fn an_earlier_blame_decides_only_its_own_rows() {
    let mut cluster = Replicas::new(3, 3);
    cluster.run_without(&[1], INSERT);
    blame(&mut cluster);
    cluster.rebuilds.insert(NodeId(3), 1);
    assert_eq!(cluster.check().node_to_rebuild(), Some(1));
    assert_eq!(cluster.judgement.take().unwrap().decided.len(), 1);

    cluster.run_without(&[2, 3], "INSERT INTO t (p, c) VALUES (1, 2)");
    let report = cluster.check();
    assert_eq!(found(&report), ["k.t p = 1; c = 1: Missing [1]", "k.t p = 1; c = 2: Disputed [1, 2, 3]"]);
    assert_eq!(report.node_to_rebuild(), None);
    let judgement = cluster.judgement.unwrap();
    assert!(judgement.decided.is_empty() && judgement.blames.within(Range::whole(3)).iter().eq([NodeId(1)]));
}

#[test]
fn only_a_whole_check_without_a_difference_verifies_a_copy() {
    let mut cluster = Replicas::new(3, 3);
    cluster.run(INSERT);
    cluster.check();
    assert_eq!(cluster.judgement, None);
    cluster.rebuilds.insert(NodeId(3), 1);
    cluster.check_with(&["k.t".to_owned()], |_, _| {});
    assert_eq!(cluster.judgement, None);
    cluster.check_with(&[], |cluster, _| cluster.rebuilds.extend([(NodeId(2), 1)]));
    assert_eq!(cluster.judgement, None);
    cluster.check();
    assert!(cluster.judgement.unwrap().is_all_equal);
}

#[test]
fn a_node_with_the_only_replica_of_a_keyspace_is_not_rebuilt() {
    let mut cluster = Replicas::new(3, 3);
    let replication = "{'class': 'SimpleStrategy', 'replication_factor': 1}";
    cluster.run_old_ddl(&format!("CREATE KEYSPACE solo WITH replication = {replication}"), 1);
    cluster.run("CREATE TABLE solo.t (p int PRIMARY KEY)");
    cluster.run_without(&[1], INSERT);
    let report = cluster.check();
    assert_eq!((report.node_to_rebuild(), report.damaged_nodes), (None, [1].into()));
    assert!(report.notes.iter().any(|note| note.ends_with("only replica of a part of keyspace solo")));
}
