//! A backup of hardened tables accepts only the pages that their replicas have signed.

use backup::wire::{Reply, page_message};
use backup_commands::trust::SignedRound;
use protocol::message::{EntriesFetched, EntryPosition, FetchEntries, Piece};
use protocol::{Bytes, Key, NodeId, Range, TableId};
use sim::hardened::Setup;

#[test]
fn a_page_counts_only_whole_and_for_its_node_request_and_nonce() {
    let policy = Setup::new(4, 4, Default::default()).policy;
    let round = SignedRound { policy: &policy, nonce: [1; 16] };
    let at = EntryPosition::start_of(Key::new(4, TableId(1 << 31), b"key"));
    let fetch = FetchEntries { ranges: vec![Range::whole(4)], from: None };
    let piece = Piece { at: at.clone(), bytes: Bytes::copy_of(b"row"), whole: None };
    let page = EntriesFetched { pieces: vec![piece], next: Some(at.clone()), ..EntriesFetched::default() };
    let node = NodeId(1);
    let message = page_message(&policy.cluster().0, node, (&fetch, &round.nonce), &page);
    let reply = |page| Reply::SignedPage(page, Bytes::copy_of(&Setup::node_secrets(node).sign(&message)));
    assert_eq!(round.open(node, &fetch, reply(page.clone())), Ok(page.clone()));

    assert!(round.open(node, &fetch, reply(EntriesFetched { pieces: Vec::new(), ..page.clone() })).is_err());
    assert!(round.open(node, &fetch, reply(EntriesFetched { next: None, ..page.clone() })).is_err());
    assert!(round.open(NodeId(2), &fetch, reply(page.clone())).is_err());
    assert!(round.open(node, &FetchEntries { from: Some(at), ..fetch.clone() }, reply(page.clone())).is_err());
    assert!(SignedRound { nonce: [2; 16], ..round }.open(node, &fetch, reply(page.clone())).is_err());
    assert!(round.open(node, &fetch, Reply::Page(page)).is_err());
}
