//! Pins what cluster version 3 adds for the administrator. Stored writes depend on the derived keys and the frozen policy.

use crate::hardened_formats::{CLUSTER, admin, policy};
use auth::keygen::to_hex;
use protocol::message::ListKeys;
use protocol::{Bytes, Micros, NodeId, Range, TableId};
use quorum::hardened::{Attestation, Crypto, Draft, Order};
use quorum::message::{Auth, Digest, Reply, Request};

fn encoded(value: &impl serde::Serialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    quorum::encode(value, &mut bytes);
    bytes
}

#[test]
fn keys_policies_and_requests_are_pinned() {
    let mut draft = Draft::after(&policy());
    draft.freeze("app", Some("k.sym"), &admin()).unwrap();
    let frozen = draft.sign(&admin()).unwrap();
    assert!(frozen.has_frozen());
    assert_eq!(Vec::from_iter(frozen.frozen_clients()), ["app"]);
    let nonce = Bytes::copy_of(b"nonce");
    let attestation = Attestation { epoch: 1, digest: Digest([2; 32]), received: 3, wall: 4, version: 5 };
    let list = ListKeys { range: Range::whole(4), table: TableId(1 << 31), after: None, most: 6, index: None };
    let auth = Auth { client: 7, version: 8, seals: Vec::new() };
    let pins = [
        ("derived keys", admin().client_secrets(CLUSTER).public_keys().encode().to_vec()),
        ("digest of a frozen policy", Attestation::digest_of(&frozen).0.to_vec()),
        ("attestation", attestation.message(CLUSTER, NodeId(9), &nonce)),
        ("digest of a listing", Crypto::new(CLUSTER, None).list_digest(&list, &nonce, &auth).0.to_vec()),
        ("List", encoded(&Request::List { list, nonce: nonce.clone(), auth })),
        ("Attest", encoded(&Request::Attest { nonce: nonce.clone(), above: 1, offered: None })),
        ("Attested", encoded(&Reply::Attested { attestation, signature: nonce, policy: None })),
        ("Order", encoded(&Request::Order(Order::new(&admin(), (CLUSTER, NodeId(9)), Micros(10), b"request")))),
    ];
    let lines = String::from_iter(pins.iter().map(|(name, bytes)| format!("{name}: {}\n", to_hex(bytes))));
    assert!(lines == include_str!("administration_formats.txt"), "the bytes are now:\n{lines}");
}
