//! The choice of readers while a check has blamed some replicas.

use crate::rules::stage::*;
use coordinator::{CoordinatorConfig, CoordinatorInput, Privileged};
use protocol::message::*;
use protocol::*;
use std::sync::Arc;

/// Blames `nodes` for key 1.
fn blame(config: &mut CoordinatorConfig, nodes: &NodeSet) {
    let mut map = config.topology.map().clone();
    let Key { routing, table, .. } = key(1);
    for node in nodes.iter() {
        let rows = Some([(routing.token, 0)].into());
        map.trust.blames.add(node, table, Blame { group: routing.group, rows, since: Epoch(1) });
    }
    config.topology = Arc::new(Topology::new(map).expect("the topology is valid"));
}

/// The nodes that `done` asks for data.
fn readers(done: &Done) -> NodeSet {
    let reads = done.sent().into_iter().flat_map(|(to, request)| {
        to.iter().filter(|node| match &request.verb {
            Verb::Stable(stable) => stable.readers.contains(*node),
            Verb::GetEphemeralReadDeps(get) => get.reader == *node,
            verb => matches!(verb, Verb::ReadEphemeral(_)),
        })
    });
    reads.collect()
}

#[test]
fn a_blamed_replica_reads_only_after_the_others_have_timed_out_four_times() {
    let mut stage = Stage::write_tuned(3, |config| blame(config, &nodes(1..=1)));
    stage.vote(1, Deps::NONE);
    stage.vote(2, Deps::NONE);
    let first = readers(&stage.vote(3, Deps::NONE));
    assert!(first.len() == 1 && !first.contains(NodeId(1)), "{first:?}");
    let timeout = stage.config.rpc_timeout.0;
    let asked = [1, 1, 2, 3].map(|count| readers(&stage.wait(Micros(count * timeout))));
    assert_eq!(asked, [nodes(2..=3), nodes(2..=3), nodes(2..=3), nodes(1..=3)]);
    assert_eq!(stage.data(1, &[key(1)]).answer(), None);
    assert_eq!(readers(&stage.wait(Micros(4 * timeout))), nodes(1..=3));
    assert!(matches!(stage.data(1, &[key(1)]).answer(), Some(ClientOutcome::Applied { .. })));
}

/// Begins a read of key 1 with node 1 blamed.
fn begin_read(suspicions: Suspicions) -> (Stage, Done) {
    let mut stage = Stage::write_tuned(3, |config| blame(config, &nodes(1..=1)));
    stage.turn(vec![CoordinatorInput::Suspicions(Arc::new(suspicions))]);
    let request = RequestId(8);
    let kind = TxnKind::EphemeralRead;
    let done = stage.turn(vec![CoordinatorInput::Begin {
        request,
        kind,
        keys: vec![key(1)],
        body: body(),
        is_traced: false,
        stamp: None,
    }]);
    stage.id = done.sent()[0].1.txn_id;
    (stage, done)
}

fn wait_until_all_are_asked(stage: &mut Stage) {
    let timeout = stage.config.rpc_timeout.0;
    for count in [1, 1, 2, 3, 4, 4] {
        stage.wait(Micros(count * timeout));
    }
}

#[test]
fn a_blamed_replica_does_not_win_the_race_after_a_long_wait_for_a_dependency() {
    let mut write = Stage::write_tuned(3, |config| blame(config, &nodes(1..=1)));
    for node in 1..=3 {
        write.vote(node, Deps::NONE);
    }
    let (mut read, _) = begin_read(Suspicions::default());
    for node in [2, 3] {
        let named = EphemeralReadDeps { deps: deps(&[id(1)]), data: None, gc_before: Some(Hlc(0)) };
        read.reply(node, ReplyVerb::EphemeralReadDeps(named));
    }
    for mut stage in [write, read] {
        wait_until_all_are_asked(&mut stage);
        assert_eq!(stage.data(1, &[key(1)]).answer(), None);
        assert!(matches!(stage.data(2, &[key(1)]).answer(), Some(ClientOutcome::Applied { .. })));
    }
}

#[test]
fn a_blamed_replica_completes_the_quorum_of_a_read_instead_of_a_suspect() {
    let frozen = nodes(3..=3);
    let (_, done) =
        begin_read(Suspicions { slow_readers: frozen.clone(), unreachable: frozen, ..Suspicions::default() });
    let asked: NodeSet = done.sent().into_iter().flat_map(|(to, _)| to.iter()).collect();
    assert_eq!((asked, readers(&done)), (nodes(1..=2), nodes(2..=2)));
}

#[test]
fn the_data_of_a_blamed_privileged_coordinator_are_read_again_elsewhere() {
    let mut stage = Stage::write_tuned(3, |config| {
        config.privileged = Privileged::Always;
        blame(config, &nodes(1..=1));
    });
    stage.vote(1, Deps::NONE);
    stage.vote(2, Deps::NONE);
    let done = stage.data(1, &[key(1)]);
    assert_eq!((done.answer(), readers(&done)), (None, nodes(2..=2)));
    assert!(matches!(stage.data(2, &[key(1)]).answer(), Some(ClientOutcome::Applied { .. })));
}

#[test]
fn a_blamed_replica_reads_its_other_keys_and_those_for_which_all_are_blamed() {
    for (blamed, read, reader) in [(1..=2, 1, 3), (1..=2, 2, 1), (1..=3, 1, 1)] {
        let mut stage = Stage::write_tuned(3, |config| blame(config, &nodes(blamed)));
        let kind = TxnKind::EphemeralRead;
        let begin = CoordinatorInput::Begin {
            request: RequestId(8),
            kind,
            keys: vec![key(read)],
            body: body(),
            is_traced: false,
            stamp: None,
        };
        assert_eq!(readers(&stage.turn(vec![begin])), nodes(reader..=reader));
    }
}
