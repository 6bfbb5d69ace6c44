//! A revocation keeps every write that counted, and lets no other in.

use super::script::{Cluster, LIAR, OTHER, REVOKED, assert_only_the_mutant_fails};
use protocol::Micros;
use quorum::hardened::{Command, Mutant, Progress, Refusal};
use sim::hardened::Setup;

/// Node 3 misses an update, a deletion and the revocation, and is then among the only replicas that answer.
fn loses_writes(mutant: Option<Mutant>) -> bool {
    let mut cluster = Cluster::new(4, mutant);
    for partition in [1, 2] {
        assert_eq!(cluster.write(OTHER, partition, 9, Some(1)), Progress::Written);
    }
    cluster.run_only(&[0, 1, 2]);
    assert_eq!(cluster.write(REVOKED, 1, 5, Some(2)), Progress::Written);
    assert_eq!(cluster.write(REVOKED, 2, 5, None), Progress::Written);
    cluster.freeze();
    cluster.pass_seconds(70);
    let copied = cluster.roll_out(|_, _| None).unwrap();
    cluster.hints.clear();
    cluster.run_only(&[0, 1, 2, 3]);
    cluster.pass_seconds(2);
    cluster.repair(3);
    cluster.run_only(&[0, 2, 3]);
    (copied, cluster.read(1), cluster.read(2)) != (2, Ok(Some(2)), Ok(None))
}

#[test]
fn completed_writes_survive_a_slow_clock_and_a_late_publication() {
    assert_only_the_mutant_fails(Mutant::CountersignSkipped, loses_writes);
}

#[test]
fn a_liar_cannot_hide_a_partition_from_the_administrator() {
    assert_only_the_mutant_fails(Mutant::ListingTrustsOne, loses_writes);
}

#[test]
fn a_revoked_key_cannot_backdate_a_write() {
    let mut cluster = Cluster::new(4, None);
    assert_eq!(cluster.write(REVOKED, 1, 9, Some(1)), Progress::Written);
    cluster.gossips = false;
    cluster.run_only(&[0, 1, 2]);
    cluster.freeze();
    cluster.roll_out(|_, _| None).unwrap();
    assert_eq!(cluster.write(REVOKED, 1, 5, Some(2)), Progress::Refused(Refusal::Denied("write")));

    // Node 3 has not heard of the revocation, and takes the write.
    cluster.run_only(&[0, 1, 2, 3]);
    let backdated = cluster.signed(REVOKED, 1, 5, Some(2));
    let key = cluster.key(1);
    cluster.nodes[LIAR as usize].1 = Default::default();
    cluster.nodes[LIAR as usize].1.write(&key, &backdated);
    for node in 1..4 {
        cluster.relay(node, 1, &backdated);
    }
    cluster.gossips = true;
    cluster.pass_seconds(2);
    cluster.run_only(&[0, 2, 3]);
    assert_eq!(cluster.read(1), Ok(Some(1)));
}

#[test]
fn an_expired_key_can_backdate_a_write_only_until_its_grant_is_revoked() {
    for is_revoked in [false, true] {
        let mut cluster = Cluster::new(4, None);
        let period = (cluster.now.wall, cluster.now.wall + Micros::from_secs(60));
        cluster.sign(|draft| draft.grant(&format!("client{REVOKED}"), "h", true, period).unwrap());
        cluster.roll_out(|_, _| None).unwrap();
        assert_eq!(cluster.write(REVOKED, 1, 9, Some(1)), Progress::Written);
        let backdated = cluster.signed(REVOKED, 1, 5, Some(2));
        cluster.pass_seconds(120);
        if is_revoked {
            let now = cluster.now.wall;
            cluster.sign(|draft| draft.freeze_expired(now, Setup::admin()).unwrap());
            assert_eq!(cluster.roll_out(|_, _| None), Ok(1));
        }
        for node in 1..4 {
            cluster.relay(node, 1, &backdated);
        }
        assert_eq!(cluster.read(1), Ok(Some(if is_revoked { 1 } else { 2 })));
        assert_eq!(cluster.write(OTHER, 2, 1, Some(3)), Progress::Written);
    }
}

/// Runs `attack` and reads between the countersigning and the last policy. Returns whether a value was read that is gone
/// afterwards.
fn read_value_vanishes(mutant: Option<Mutant>, attack: fn(&mut Cluster)) -> bool {
    let mut cluster = Cluster::new(4, mutant);
    assert_eq!(cluster.write(REVOKED, 1, 9, Some(1)), Progress::Written);
    cluster.freeze();
    let mut meanwhile = None;
    let hook = |cluster: &mut Cluster, command: &Command| {
        if matches!(command, Command::Save(policy) if !policy.has_frozen()) {
            attack(cluster);
            meanwhile = Some(cluster.read(1));
            cluster.run_only(&[0, 1, 2, 3]);
        }
        None
    };
    cluster.roll_out(hook).unwrap();
    assert_eq!(cluster.read(1), Ok(Some(1)));
    meanwhile.unwrap() == Ok(Some(2))
}

#[test]
fn frozen_replicas_take_no_write_from_a_peer() {
    assert_only_the_mutant_fails(Mutant::FrozenWriteRelayed, |mutant| {
        read_value_vanishes(mutant, |cluster| {
            let late = cluster.signed(REVOKED, 1, 5, Some(2));
            for node in 1..4 {
                cluster.relay(node, 1, &late);
            }
        })
    });
}

#[test]
fn a_frozen_write_of_one_replica_is_not_read() {
    assert_only_the_mutant_fails(Mutant::FrozenWriteCounts, |mutant| {
        read_value_vanishes(mutant, |cluster| {
            let late = cluster.signed(REVOKED, 1, 5, Some(2));
            let key = cluster.key(1);
            cluster.nodes[LIAR as usize].1.write(&key, &late);
            cluster.run_only(&[0, 1, 2]);
        })
    });
}

/// Node 3 has a write that is never countersigned, and then acknowledges one with a lower timestamp.
#[test]
fn a_write_that_becomes_void_displaces_no_later_one() {
    for doomed in [Some(2), None] {
        let mut cluster = Cluster::new(4, None);
        cluster.relay(3, 1, &cluster.signed(REVOKED, 1, 5, doomed));
        cluster.run_only(&[0, 1, 2]);
        cluster.freeze();
        let hook = |cluster: &mut Cluster, command: &Command| {
            if matches!(command, Command::Save(policy) if !policy.has_frozen()) {
                cluster.run_only(&[0, 2, 3]);
                cluster.pass_seconds(2);
                assert_eq!(cluster.write(OTHER, 1, 9, Some(1)), Progress::Written);
                cluster.hints.clear();
                cluster.run_only(&[0, 1, 3]);
            }
            None
        };
        assert_eq!(cluster.roll_out(hook), Ok(0));
        assert_eq!(cluster.read(1), Ok(Some(1)));
    }
}

#[test]
fn a_revocation_without_a_quorum_stays_frozen_and_can_be_finished() {
    let mut cluster = Cluster::new(4, None);
    assert_eq!(cluster.write(REVOKED, 1, 9, Some(1)), Progress::Written);
    cluster.freeze();
    let stop_two = |cluster: &mut Cluster, command: &Command| {
        if matches!(command, Command::Published { .. }) {
            cluster.run_only(&[1, 2]);
        }
        None
    };
    assert!(cluster.roll_out(stop_two).unwrap_err().contains("revocation has not ended"));
    cluster.run_only(&[0, 1, 2, 3]);
    assert_eq!(cluster.write(REVOKED, 1, 5, Some(2)), Progress::Refused(Refusal::Denied("write")));
    assert_eq!(cluster.read(1), Ok(Some(1)));
    assert_eq!(cluster.roll_out(|_, _| None), Ok(1));
    assert!(!cluster.policy.has_frozen());
}
