//! Reads the members that a coordinator of release 0.6.0 has bundled for other nodes.

use crate::id::NodeId;
use crate::reader::Reader;
use crate::timestamp::{Hlc, Timestamp, TxnId};

/// Names a delegated member, and limits the time in which it can take effect.
#[derive(Clone, Copy)]
pub(super) struct Window {
    origin: NodeId,
    /// A value that the origin's clock has issued only for this member.
    start: Hlc,
    /// In microseconds.
    length: u32,
}

impl Window {
    /// Returns `None` if the bytes are malformed.
    pub(super) fn take(from: &mut Reader<'_>) -> Option<Option<Self>> {
        from.optional(|from| Some(Self { origin: NodeId(from.u32()?), start: Hlc(from.u64()?), length: from.u32()? }))
    }

    /// Whether its origin has named it `id`.
    pub(super) fn has_id(self, id: TxnId) -> bool {
        (self.origin, self.start) == (id.node(), id.hlc())
    }

    /// Whether the member takes effect in the bundle `id` that executes `at`. Both times must lie inside the window, so
    /// that the origin knows where to search for that bundle.
    pub(super) fn covers(self, id: TxnId, at: Timestamp) -> bool {
        id.hlc() > self.start && at.hlc().0 < self.start.0.saturating_add(self.length.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bundle::{Bundle, KIND, any_table, can_split};
    use crate::{Blob, Epoch, TableId, TxnShape};

    fn id(hlc: u64) -> TxnId {
        TxnId::new(Epoch(1), Hlc(hlc), NodeId(2), TxnShape::default())
    }

    #[test]
    fn a_delegated_member_is_found_and_takes_effect_only_inside_its_window() {
        let key = [0, 0, 0, 0, 0, 0, 0, 5, 0, 0, 0, 9];
        let window = [1, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0, 100, 0, 0, 0, 100];
        let bodies = b"\0\0\0\x0c\xc0\0\0\0\x02ab\0\0\0\x02ab";
        let bytes = [&[1][..], &key, &[2, 1, 0, 1, 2, 0, 1, 0, 1, 2], &window, bodies].concat();
        let body = Blob { kind: KIND, version: 3, bytes: bytes.into() };
        let bundle = Bundle::open(&body).unwrap();
        assert!(can_split(&body) && bundle.bodies().all(|member| *member.bytes == *b"ab"));
        assert!(any_table(&body, |_, _, table| table == TableId(9)));
        assert_eq!([100, 101].map(|hlc| bundle.position_of_delegated(id(hlc))), [Some(1), None]);
        let covers = |(txn, at)| bundle.members[1].window.unwrap().covers(id(txn), id(at).as_timestamp());
        assert_eq!([(100, 150), (101, 101), (101, 199), (101, 200)].map(covers), [false, true, true, false]);
    }
}
