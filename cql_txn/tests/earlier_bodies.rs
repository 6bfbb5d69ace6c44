//! Executes bodies that only clusters below the floor have sent. A journal may still hold one, which some replicas have
//! applied and others must recover to the same bytes.
//!
//! `golden/earlier_bodies.txt` is never rewritten. A line has the cluster version, the hash of what the body has read,
//! returned and written, and the time, the body and the stored rows in MessagePack.

use cql_txn::CqlSemantics;
use protocol::{Blob, Bytes, Epoch, Hlc, Key, MemoryPartition, NodeId, Semantics, Timestamp, TxnId, TxnShape, murmur3};
use std::collections::{BTreeMap, BTreeSet};

type Input = (u64, Blob, Vec<(Key, BTreeMap<Bytes, Bytes>)>);

#[test]
fn they_execute_to_the_same_bytes() {
    let mut versions = BTreeSet::new();
    for (number, line) in (1..).zip(include_str!("golden/earlier_bodies.txt").lines()) {
        let [version, hash, input] = Vec::from_iter(line.split(' '))[..] else { panic!("line {number}") };
        let (clock, body, rows): Input = rmp_serde::from_slice(&hex::decode(input).unwrap()).unwrap();
        let at = Timestamp::new(Epoch(1), Hlc(clock), 0, NodeId(1));
        let id = TxnId::new(Epoch(1), Hlc(clock), NodeId(1), TxnShape::default());
        let read = |(key, rows)| {
            let data = Bytes::from(CqlSemantics.read(&body, &key, &mut &MemoryPartition(rows), at));
            (key, data)
        };
        let data = Vec::from_iter(rows.into_iter().map(read));
        let execution = CqlSemantics.execute(&body, id, at, &data);
        let output = rmp_serde::to_vec(&(&data, &execution.result, &execution.writes)).unwrap();
        assert_eq!(format!("{:016x}", murmur3(&output)), hash, "line {number}: {execution:?}");
        versions.insert(version);
    }
    assert_eq!(Vec::from_iter(versions), ["1", "2", "3", "4", "5"]);
}
