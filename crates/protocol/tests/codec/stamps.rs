//! The forms of cluster version 7: a PreAccept with stamps, and the objections to it.

use super::*;
use protocol::stamp::{Objection, Stamp};

fn pre_accept(is_contended: bool) -> Message {
    let times = Stamp { sent_at: 8, sent_after: 4, sent_by: 10, ..Stamp::default() };
    let stamp = Stamp { client: 5, timestamp: -6, digest: 7, flags: 9, ..times };
    let stamps = vec![(0, stamp.on_whole(route().keys())), (2, stamp)];
    let verb = Verb::PreAccept(PreAccept { txn: txn(), is_contended, stamps, ..PreAccept::default() });
    Message::Request(Request { txn_id: id(20), scope: Scope::Full(route()), verb })
}

#[test]
fn stamps_and_objections_keep_their_bytes() {
    use Objection::*;
    let objections = [TooOld, Unfinished, Unconfirmed, Replaced, Overtaken, Repeated];
    let reply = |why| Message::Reply(Reply { txn_id: id(20), ballot: Ballot::ZERO, verb: ReplyVerb::Objection(why) });
    let mut lines = Vec::new();
    // A contended request has no compact form.
    for message in [pre_accept(false), pre_accept(true)].into_iter().chain(objections.map(reply)) {
        let mut bytes = Vec::new();
        encode_compact(&message, &mut bytes);
        assert!((0..bytes.len()).all(|length| decode(&bytes[..length]).is_err()), "{message:?}");
        lines.push(format!("{} {}", message.name(), hex::encode(&bytes)));
        assert_eq!(decode(&bytes), Ok(message));
    }
    assert!(lines.iter().eq(include_str!("../golden/stamps.txt").lines()), "the forms are now:\n{}", lines.join("\n"));
}
