//! The messages that no command store sees.

use super::*;

pub(super) fn samples() -> [Message; 3] {
    let member = DelegatedTxn { deadline_id: id(20), is_write: true, keys: vec![key(1), key(2)], body: txn().body };
    let applied = AppliedMember {
        txn_id: id(21),
        at: id(21).as_timestamp(),
        path: Path::Fast,
        waits: Waits { queue: Micros(3), dependencies: Micros(4) },
        result: txn().body,
    };
    let results = [Some(applied), None].map(|applied| DelegatedResult { deadline_id: id(20), applied }).into();
    [
        Message::InformTraced(traced()),
        Message::Delegate(Delegate { class: 7, end: Hlc(30), members: vec![member] }),
        Message::InformDelegated(InformDelegated { results }),
    ]
}

fn traced() -> TraceSession {
    let client = std::net::IpAddr::from([127, 0, 0, 1]);
    TraceSession {
        id: [7; 16],
        client,
        coordinator: (client, 9042).into(),
        started_us: 1_700_000_000_000_000,
        duration_us: 900,
        request: "SELECT".to_owned(),
        parameters: vec![("path".to_owned(), "fast".to_owned())],
        events: vec![TraceEvent { id: [8; 16], activity: "pre-accept".to_owned(), elapsed_us: 3 }],
    }
}
