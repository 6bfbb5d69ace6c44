//! Progress checks end.

use crate::kit::*;
use protocol::message::{AwaitUntil, Message, RecoverAwait, Request, Verb};
use protocol::{Epoch, Hlc, Status, TxnId};
use sim::{Script, Setting};

/// Node 1 hears of an invalidated transaction only through `RecoverAwait`, and the GC watermark passes the transaction
/// before node 1 learns its outcome. From then on all replicas report it as truncated.
#[test]
fn progress_check_ends_when_the_awaited_transaction_is_truncated() {
    let mut script = Script::new(Setting { progress: 5000, ..quiet() });
    rule(&mut script, |seen| drop_if(seen.to == 1 || (seen.is(&["PreAccept"]) && seen.to == 3)));
    let lost = script.begin(2, 0, 0b1);
    script.run_for(2000);
    assert_eq!(command(&script, 2, lost).status(), Status::Invalidated);

    script.release();
    let awaited = id_of(&script, lost);
    let txn_id = TxnId::new(Epoch(1), Hlc(awaited.hlc().0 + 1), awaited.node(), awaited.shape());
    let verb = Verb::RecoverAwait(RecoverAwait { ballot: ballot(1), awaited, until: AwaitUntil::HasStableDeps });
    let scope = pre_accept_of(&script, awaited).0.scope;
    script.deliver(3, 1, Message::Request(Request { txn_id, scope, verb }));
    script.run_for(5);
    assert_eq!(script.watched_count(1), 1);

    script.sync_point(1);
    script.run_for(100);
    assert!(script.commands(2, lost).is_empty(), "the transaction was not garbage-collected");
    script.run_for(60_000);
    assert_eq!(script.watched_count(1), 0);
    script.finish();
}
