//! Samples of the messages between an origin and its delegate.

use super::*;

pub(super) fn samples() -> [Message; 2] {
    let member = DelegatedTxn { lease: id(20), is_write: true, keys: vec![key(1), key(2)], body: txn().body };
    let applied = AppliedMember {
        txn_id: id(21),
        at: id(21).as_timestamp(),
        path: Path::Fast,
        waits: Waits { queue: Micros(3), dependencies: Micros(4) },
        result: txn().body,
    };
    let results = [Some(applied), None].map(|applied| DelegatedResult { lease: id(20), applied }).into();
    [
        Message::Delegate(Delegate { class: 7, end: Hlc(30), members: vec![member] }),
        Message::InformDelegated(InformDelegated { results }),
    ]
}
