//! The keys and dependencies of version 3, which are most of what a bundle sends.
//!
//! ```text
//! key   0 | group 1 | token 8 | table 4 | bytes
//!       1 | bytes               it has the group and table of the last known key, and the Murmur3 token of its bytes
//!       n + 2                   the known key with the index n
//! dep   unstable 1 | id 20
//!       unstable + 2 | distance 4 | flags 1 | node 1      it has the base's epoch, and a signed distance from its time
//! ```
//!
//! A key that is written out becomes *known* if it is above all known ones, up to 254. The *base* is the last dependency
//! that was written out, and at first the message's own id.

use super::{Decoder, Field, Writer};
use crate::key::murmur3;
use crate::timestamp::HLC_MAX;
use crate::{Bytes, Dep, Hlc, Key, NodeId, RoutingKey, Timestamp, Token, TxnId};

const KNOWN_KEYS_MAX: usize = 254;

/// See [`super::DEPS_MAX`]. It is enough for a full bundle on busy keys.
pub(super) const DEPS_MAX: usize = 512;
pub(super) const DEP_BYTES_MIN: usize = 7;

const UNSTABLE: u8 = 1;
const NEAR: u8 = 2;

pub(super) struct Packing {
    base: TxnId,
    /// The known key after the last one that was named. Lists mostly name them in order.
    next_key: usize,
}

impl Packing {
    pub(super) fn of(id: TxnId) -> Self {
        Self { base: id, next_key: 0 }
    }
}

pub(super) fn put_key<'a>(key: &'a Key, to: &mut Writer<'a>) -> Option<()> {
    let packing = to.packing.as_mut()?;
    let Some(last) = to.keys.last().copied() else {
        to.keys.push(key);
        return to.whole_key(key);
    };
    let place = if to.keys[packing.next_key] == key {
        Ok(packing.next_key)
    } else if last < key {
        Err(to.keys.len())
    } else {
        to.keys.binary_search(&key)
    };
    match place {
        Ok(index) => {
            packing.next_key = if index + 1 < to.keys.len() { index + 1 } else { 0 };
            return to.raw([index as u8 + 2]);
        }
        Err(index) if index == to.keys.len() && index < KNOWN_KEYS_MAX => to.keys.push(key),
        Err(_) => {}
    }
    if key.table != last.table || key.routing != routing_beside(last, &key.partition) {
        return to.whole_key(key);
    }
    to.raw([1])?;
    key.partition.put(to)
}

pub(super) fn take_key(from: &mut Decoder<'_>) -> Option<Key> {
    let key = match u8::take(from)? {
        0 => from.whole_key()?,
        1 => {
            let partition = Bytes::take(from)?;
            let last = from.keys.last()?;
            Key { routing: routing_beside(last, &partition), table: last.table, partition }
        }
        known => return from.keys.get(usize::from(known - 2)).cloned(),
    };
    if from.keys.len() < KNOWN_KEYS_MAX && from.keys.last().is_none_or(|last| *last < key) {
        from.keys.push(key.clone());
    }
    Some(key)
}

fn routing_beside(last: &Key, partition: &[u8]) -> RoutingKey {
    RoutingKey { group: last.routing.group, token: Token(murmur3(partition)) }
}

pub(super) fn put_dep(dep: &Dep, to: &mut Writer<'_>) -> Option<()> {
    let packing = to.packing.as_mut()?;
    let base = packing.base;
    let id = dep.id;
    if id.epoch() == base.epoch()
        && let Ok(distance) = i32::try_from(id.hlc().0.wrapping_sub(base.hlc().0).cast_signed())
        && let Ok(node) = u8::try_from(id.node().0)
    {
        let [a, b, c, d] = distance.to_be_bytes();
        return to.raw([NEAR | u8::from(dep.unstable), a, b, c, d, id.as_timestamp().flags(), node]);
    }
    packing.base = id;
    to.raw([u8::from(dep.unstable)])?;
    to.raw(id.to_bytes())
}

pub(super) fn take_dep(from: &mut Decoder<'_>) -> Option<Dep> {
    let form = u8::take(from).filter(|form| *form <= NEAR | UNSTABLE)?;
    let unstable = form & UNSTABLE != 0;
    if form & NEAR == 0 {
        let id = from.whole_id()?;
        from.packing.as_mut()?.base = id;
        return Some(Dep { id, unstable });
    }
    let [a, b, c, d, flags, node] = *from.raw()?;
    let base = from.packing.as_ref()?.base;
    let hlc = base.hlc().0.checked_add_signed(i32::from_be_bytes([a, b, c, d]).into()).filter(|hlc| *hlc <= HLC_MAX)?;
    Some(Dep {
        id: TxnId::from_timestamp(Timestamp::new(base.epoch(), Hlc(hlc), flags, NodeId(node.into())))?,
        unstable,
    })
}
