//! Sends a large message once to each distant data centre, where one of its recipients passes it on to the others.
//!
//! ```text
//! 0xd9 1 | origin u32 | count u8 | (recipient u32 | MAC)* | epoch u64 | message
//! ```
//!
//! Each MAC covers the epoch and the message, under a key of the origin and that recipient. Replies return directly. A
//! forwarder that fails loses the message as a link would, and the sender repeats it to single nodes.

use crate::links::Links;
use auth::KeyRing;
use auth::frame::{MAC_LEN, Tag};
use cluster::Metadata;
use protocol::message::Service;
use protocol::{Epoch, Micros, NodeId, NodeSet, Reader, Suspicions};
use std::collections::BTreeMap;
use std::sync::Arc;
use transport::Endpoint;

pub(crate) const PREFIX: [u8; 2] = Service::Forwarding.prefix(1);

/// A smaller message saves too little, and a larger one could fill the forwarder's queues.
const SIZES: std::ops::RangeInclusive<usize> = 512..=1 << 20;

const RECIPIENT_BYTES: usize = 4 + MAC_LEN;

/// The data centres to which this node forwards at present.
pub(crate) struct Forwarding {
    endpoint: Arc<Endpoint>,
    /// The distant nodes of each that are well.
    regions: Vec<NodeSet>,
}

impl Forwarding {
    /// `None` if no distant data centre has two nodes that are well.
    pub(crate) fn new(endpoint: &Arc<Endpoint>, metadata: &Metadata, suspicions: &Suspicions) -> Option<Self> {
        let own = &metadata.members.get(&NodeId(endpoint.own()))?.site.data_centre;
        let mut regions: BTreeMap<&String, NodeSet> = BTreeMap::new();
        for node in suspicions.distances.beyond(Micros(0)).without(&suspicions.slow_readers).iter() {
            if let Some(member) = metadata.members.get(&node).filter(|member| member.site.data_centre != *own) {
                regions.entry(&member.site.data_centre).or_default().insert(node);
            }
        }
        let regions = Vec::from_iter(regions.into_values().filter(|nodes| nodes.len() > 1));
        (!regions.is_empty()).then(|| Self { endpoint: Arc::clone(endpoint), regions })
    }

    /// Returns those of the `recipients` to which `message` is on its way.
    pub(crate) fn send(&self, links: &Links, recipients: &NodeSet, message: &[u8]) -> NodeSet {
        let mut served = NodeSet::new();
        if !SIZES.contains(&message.len()) {
            return served;
        }
        let origin = self.endpoint.own();
        for region in &self.regions {
            let nodes: NodeSet = recipients.iter().filter(|node| region.contains(*node)).collect();
            // One origin keeps its forwarder, so that its large messages stay in order.
            let Some(forwarder) = nodes.iter().nth(origin as usize % nodes.len().max(1)) else { continue };
            let others = nodes.without(&NodeSet::from_iter([forwarder]));
            if !others.is_empty()
                && let Some(envelope) =
                    seal(self.endpoint.ring(), origin, &others, Epoch(self.endpoint.epoch()), message)
                && links.with(forwarder, |link| link.try_send(&envelope).is_ok()) == Some(true)
            {
                served = served.union(&nodes);
            }
        }
        served
    }
}

fn seal(ring: &KeyRing, origin: u32, recipients: &NodeSet, epoch: Epoch, message: &[u8]) -> Option<Vec<u8>> {
    let covered = [&epoch.0.to_be_bytes(), message].concat();
    let mut envelope = [&PREFIX[..], &origin.to_be_bytes(), &[recipients.len() as u8]].concat();
    for node in recipients.iter() {
        envelope.extend_from_slice(&node.0.to_be_bytes());
        envelope.extend_from_slice(&ring.origin_mac(node.0, &covered).ok()?);
    }
    envelope.extend_from_slice(&covered);
    Some(envelope)
}

/// A message that is to be forwarded, or has been.
pub(crate) struct Envelope<'a> {
    pub(crate) origin: NodeId,
    pub(crate) epoch: Epoch,
    pub(crate) message: &'a [u8],
    recipients: &'a [[u8; RECIPIENT_BYTES]],
    covered: &'a [u8],
}

impl<'a> Envelope<'a> {
    pub(crate) fn decode(bytes: &'a [u8]) -> Option<Self> {
        let mut from = Reader(bytes.strip_prefix(&PREFIX)?);
        let origin = NodeId(from.u32()?);
        let count = usize::from(from.u8()?);
        let recipients = from.take(count * RECIPIENT_BYTES)?.as_chunks().0;
        let covered = from.0;
        let (epoch, message) = covered.split_first_chunk()?;
        Some(Self { origin, epoch: Epoch(u64::from_be_bytes(*epoch)), message, recipients, covered })
    }

    /// The nodes to which the forwarder passes it on, with their MACs.
    pub(crate) fn recipients(&self) -> impl Iterator<Item = (NodeId, &'a Tag)> {
        self.recipients
            .iter()
            .filter_map(|entry| Some((NodeId(u32::from_be_bytes(*entry.first_chunk()?)), entry.last_chunk()?)))
    }

    /// Whether its origin has made it for `node`, which has `ring`.
    pub(crate) fn is_authentic(&self, node: NodeId, ring: &KeyRing) -> bool {
        let mac = self.recipients().find(|(recipient, _)| *recipient == node);
        mac.is_some_and(|(_, mac)| ring.check_origin_mac(self.origin.0, self.covered, mac))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_envelope_is_pinned() {
        let ring = |own| KeyRing::without_keys(auth::ClusterId([1; 16]), own, (1..=3).filter(move |peer| *peer != own));
        let bytes = seal(&ring(1), 1, &NodeSet::from_iter([NodeId(3)]), Epoch(7), b"hi").unwrap();
        assert!(bytes.starts_with(b"\xd9\x01\0\0\0\x01\x01\0\0\0\x03") && bytes.ends_with(b"\0\0\0\0\0\0\0\x07hi"));
        let envelope = Envelope::decode(&bytes).unwrap();
        assert_eq!((envelope.origin, envelope.epoch, envelope.message), (NodeId(1), Epoch(7), &b"hi"[..]));
        assert_eq!([2, 3].map(|node| envelope.is_authentic(NodeId(node), &ring(node))), [false, true]);
        assert!((0..bytes.len() - 2).all(|length| Envelope::decode(&bytes[..length]).is_none()));
    }
}
