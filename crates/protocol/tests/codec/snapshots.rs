//! The messages of snapshots.

use super::*;

pub(super) fn request() -> UseSnapshot {
    let terms = SnapshotTerms { role: Some("r".to_owned()), count_max: 3, idle_max: 4, age_max: 5 };
    UseSnapshot { id: SnapshotId { number: 1, secret: 2 }, step: Box::new(SnapshotStep::Pin(terms)) }
}

pub(super) fn reply() -> SnapshotReply {
    SnapshotReply::Pinned(Hlc(7))
}

/// The types inside are pinned with the messages that first had them.
#[test]
fn every_step_and_reply_of_cluster_version_5_is_pinned() {
    let text = |bytes: Result<Vec<u8>, _>| bytes.expect("encodable").escape_ascii().to_string();
    let list = *listing();
    let listed = text(rmp_serde::to_vec(&list));
    let no_deps = text(rmp_serde::to_vec(&Deps::default()));
    let read = |read| SnapshotStep::Read(Hlc(7), Deps::default(), read);
    let of_read = |rest: &str| format!(r"\x81\xa4Read\x93\x07{no_deps}{rest}");
    let body = Blob { kind: 1, version: 2, bytes: Bytes::default() };
    for (step, pinned) in [
        (SnapshotStep::Fix(Hlc(7)), r"\x81\xa3Fix\x07".to_owned()),
        (
            SnapshotStep::Name(Hlc(7), SnapshotScope::Keys(Vec::new())),
            r"\x81\xa4Name\x92\x07\x81\xa4Keys\x90".to_owned(),
        ),
        (
            SnapshotStep::Name(Hlc(7), SnapshotScope::Range(list.clone())),
            format!(r"\x81\xa4Name\x92\x07\x81\xa5Range{listed}"),
        ),
        (read(SnapshotRead::Keys(Vec::new(), body)), of_read(r"\x81\xa4Keys\x92\x90\x93\x01\x02\xc4\x00")),
        (read(SnapshotRead::List(Vec::new(), list)), of_read(&format!(r"\x81\xa4List\x92\x90{listed}"))),
        (SnapshotStep::Renew, r"\xa5Renew".to_owned()),
        (SnapshotStep::Release, r"\xa7Release".to_owned()),
        (SnapshotStep::Cancel(Some("r".to_owned())), r"\x81\xa6Cancel\xa1r".to_owned()),
    ] {
        assert_eq!(text(rmp_serde::to_vec(&step)), pinned);
    }
    let named = RangeDeps { deps: Deps::default(), through: None };
    for (reply, pinned) in [
        (SnapshotReply::Fixed, r"\xa5Fixed"),
        (SnapshotReply::Named(named), &format!(r"\x81\xa5Named\x92{no_deps}\xc0")),
        (SnapshotReply::Data(Vec::new()), r"\x81\xa4Data\x90"),
        (SnapshotReply::Listed(KeysListed { keys: Vec::new(), is_all: true }), r"\x81\xa6Listed\x92\x90\xc3"),
        (SnapshotReply::Range(RangeRead { parts: Vec::new(), through: None }), r"\x81\xa5Range\x92\x90\xc0"),
        (SnapshotReply::Found(true), r"\x81\xa5Found\xc3"),
        (SnapshotReply::Behind, r"\xa6Behind"),
        (SnapshotReply::Full, r"\xa4Full"),
    ] {
        assert_eq!(text(rmp_serde::to_vec(&reply)), pinned);
    }
    for name in ["Unknown", "Moved", "Evicted", "Idle", "TooOld", "TableChanged", "Released", "Cancelled"] {
        let bytes = [&b"\x81\xa4Lost"[..], &[0xa0 + name.len() as u8], name.as_bytes()].concat();
        let reply: SnapshotReply = rmp_serde::from_slice(&bytes).expect(name);
        assert_eq!(format!("{reply:?}"), format!("Lost({name})"));
        assert_eq!(rmp_serde::to_vec(&reply).expect("encodable"), bytes);
    }
}
