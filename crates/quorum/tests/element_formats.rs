//! Pins the signed writes and the policy that cluster version 3 adds for range deletions and non-frozen columns.

use crate::hardened_formats::{NOW, admin, client_key, policy};
use auth::keygen::to_hex;
use protocol::message::ListKeys;
use protocol::{Entry, Epoch, Hlc, NodeId, Timestamp};
use quorum::hardened::envelope::envelopes;
use quorum::hardened::{Attestation, Draft, Policy, Refusal, Verifier};
use quorum::{Answer, Run, RunStep};
use std::sync::Arc;

const COLUMNS: &str = "(p int, c int, v int, s set<int>, l list<int>, u point, PRIMARY KEY (p, c))";

fn policy_with_elements() -> Policy {
    let mut draft = Draft::after(&policy());
    for (name, unit) in [("rows", "row"), ("columns", "column")] {
        let with = format!("hardened = true AND hardened_options = {{'sign': '{unit}'}}");
        draft.ddl(&format!("CREATE TABLE k.{name} {COLUMNS} WITH {with}")).unwrap();
    }
    draft.sign(&admin()).unwrap()
}

/// The signed writes of a statement on an empty partition.
fn signed(policy: Policy, text: &str) -> Result<Vec<Entry>, Refusal> {
    let schema = Arc::clone(policy.definitions());
    let prepared = cql_txn::prepare(&cql_txn::parse(text).unwrap(), &schema, None).unwrap();
    let bound = prepared.bind(&[], &schema).unwrap();
    let mut run = Run::new(bound.body, bound.keys, Timestamp::new(Epoch(0), Hlc(NOW.wall.0), 0, NodeId(9)), 10);
    let mut verifier = Verifier::new(&client_key(), Arc::new(policy)).unwrap();
    loop {
        match run.step().unwrap() {
            RunStep::Read(mut queries) => run.found(0, queries.remove(0).1, Answer::default()),
            RunStep::Done(mut executed) => {
                let unsigned = verifier.prepare(run.key(0), executed.changes.remove(&0).unwrap())?;
                return Ok(verifier.sign(&[unsigned], 64).remove(0));
            }
        }
    }
}

/// A listing as a proof holds it. Its responses have the encoding of those of a read.
fn unanswered_listing() -> Vec<u8> {
    let policy = Arc::new(policy());
    let table = policy.definitions().table("k", "pk").unwrap().id;
    let range = policy.shards_of(table).next().unwrap().range;
    let list = ListKeys { range, table, after: None, most: 6, index: None };
    let listing = Verifier::new(&client_key(), policy).unwrap().list(NOW, list, [0x4e; 16]).unwrap();
    let mut bytes = Vec::new();
    quorum::encode(&listing.into_proof(), &mut bytes);
    bytes
}

#[test]
fn bodies_and_the_policy_are_pinned() {
    let statements = [
        "DELETE FROM k.rows WHERE p = 1 AND c > 2",
        "DELETE FROM k.rows WHERE p = 1 AND c <= 2",
        "INSERT INTO k.rows (p, c, v, s) VALUES (1, 2, 3, {4}) USING TTL 60",
        "INSERT INTO k.columns (p, c, v, s) VALUES (1, 2, 3, {4, 5})",
        "UPDATE k.rows USING TIMESTAMP 0 SET s = {} WHERE p = 1 AND c = 2",
        "UPDATE k.rows SET s = s - {4}, l = l + [5], u.y = 6 WHERE p = 1 AND c = 2",
        "DELETE s FROM k.rows WHERE p = 1 AND c = 2",
    ];
    let mut lines = format!("digest of the policy: {}\n", to_hex(&Attestation::digest_of(&policy_with_elements()).0));
    for text in statements {
        lines += &format!("{text}\n");
        for (name, value) in signed(policy_with_elements(), text).unwrap() {
            for envelope in envelopes(&value) {
                lines += &format!("  0x{} {}\n", to_hex(&name), to_hex(envelope.body));
            }
        }
    }
    lines += &format!("unanswered listing: {}\n", to_hex(&unanswered_listing()));
    assert!(lines == include_str!("element_formats.txt"), "the bytes are now:\n{lines}");
}

#[test]
fn a_range_deletion_is_one_signed_entry() {
    let text = "DELETE FROM k.sym WHERE p = 'p' AND q = 1 AND c = 2";
    assert_eq!(signed(policy_with_elements(), text).map(|entries| entries.len()), Ok(1));
}
