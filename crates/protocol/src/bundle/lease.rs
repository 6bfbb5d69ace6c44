//! Leases: the members that a coordinator runs for other nodes. They need cluster version 6.

use crate::id::NodeId;
use crate::reader::Reader;
use crate::timestamp::{Hlc, Timestamp, TxnId};

/// Names a member that another node has delegated, and limits the time in which it can take effect.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Lease {
    origin: NodeId,
    /// A value that the origin's clock has issued only for this member.
    start: Hlc,
    /// In microseconds.
    length: u32,
}

impl Lease {
    /// The lease that its origin has named `id`. It ends at `end`, or earlier if that is over an hour away.
    pub fn new(id: TxnId, end: Hlc) -> Self {
        let length = u32::try_from(end.0.saturating_sub(id.hlc().0)).unwrap_or(u32::MAX);
        Self { origin: id.node(), start: id.hlc(), length }
    }

    /// Whether its origin has named it `id`.
    pub fn has_id(self, id: TxnId) -> bool {
        (self.origin, self.start) == (id.node(), id.hlc())
    }

    /// Whether the member takes effect in the bundle `id` that executes `at`. Both times must lie inside the lease, so
    /// that the origin knows where to search for that bundle.
    pub fn covers(self, id: TxnId, at: Timestamp) -> bool {
        id.hlc() > self.start && at.hlc().0 < self.start.0.saturating_add(self.length.into())
    }
}

pub(super) fn put(lease: Option<Lease>, out: &mut Vec<u8>) {
    out.push(u8::from(lease.is_some()));
    if let Some(lease) = lease {
        out.extend_from_slice(&lease.origin.0.to_be_bytes());
        out.extend_from_slice(&lease.start.0.to_be_bytes());
        out.extend_from_slice(&lease.length.to_be_bytes());
    }
}

/// Returns `None` if the bytes are malformed.
pub(super) fn take(from: &mut Reader<'_>) -> Option<Option<Lease>> {
    from.optional(|from| Some(Lease { origin: NodeId(from.u32()?), start: Hlc(from.u64()?), length: from.u32()? }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bundle::{Bundle, any_table, can_split, join_leased};
    use crate::{Blob, ClusterVersion, Epoch, Key, TableId, Token, TxnShape};

    fn id(hlc: u64) -> TxnId {
        TxnId::new(Epoch(1), Hlc(hlc), NodeId(2), TxnShape::default())
    }

    #[test]
    fn a_lease_excludes_its_start_and_its_end() {
        let lease = Lease::new(id(100), Hlc(200));
        let covers = |(bundle, at)| lease.covers(id(bundle), id(at).as_timestamp());
        assert_eq!([(100, 150), (101, 101), (101, 199), (101, 200)].map(covers), [false, true, true, false]);
    }

    #[test]
    fn a_bundle_finds_the_member_of_a_lease() {
        let keys = [7, 8].map(|table| [Key::with_token(3, Token(1), TableId(table), b"k")]);
        let member = Blob { kind: 1, version: 1, bytes: vec![9; 20].into() };
        let members = [(&keys[0][..], &member, None), (&keys[1][..], &member, Some(Lease::new(id(100), Hlc(200))))];
        let (_, body) = join_leased(ClusterVersion::V6, members.into_iter());
        let bundle = Bundle::open(&body).unwrap();
        assert!(body.version == 3 && can_split(&body) && bundle.bodies().eq([&member, &member]));
        assert_eq!([100, 101].map(|hlc| bundle.position_of_lease(id(hlc))), [Some(1), None]);
        assert!(any_table(&body, |_, _, table| table == TableId(8)));
        assert_eq!(join_leased(ClusterVersion::V6, members[..1].iter().copied()).1.version, 2);
    }
}
