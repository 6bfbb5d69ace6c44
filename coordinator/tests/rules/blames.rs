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
    assert!(matches!(stage.data(1, &[key(1)]).answer(), Some(ClientOutcome::Applied { .. })));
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
        };
        assert_eq!(readers(&stage.turn(vec![begin])), nodes(reader..=reader));
    }
}
