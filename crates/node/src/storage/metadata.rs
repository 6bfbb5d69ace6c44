//! The journal records of the [`NodeMetadata`].
//!
//! Each item is a journal record of kind `NODE_META`, version 1. The first byte of the record id is its type, and the
//! newest record with an id wins. Integers are big-endian.
//!
//! ```text
//! 0, 19 zeros           | number of stores: u16
//! 1, 19 zeros           | identity of this node's journal: an `Introduction`
//! 2, 15 zeros, node u32 | identity of a peer's journal: an `Introduction`
//! 3, 19 zeros           | position at which the journal begins: u64
//! 4, 19 zeros           | founding ring: node u32, token i64 per node
//! 5, 19 zeros           | required and active cluster version: u8 each
//! 6, 19 zeros           | this node's runs: id u64, start position u64 per run
//! 7, 19 zeros           | watermarks: node u32, run u64, position u64 per peer
//! 8, 19 zeros           | the epoch of the cluster's metadata: u64
//! 9, 19 zeros           | nothing; the journal takes its timestamps from the cluster time
//! ```

use cluster::admission::NodeMetadata;
use journal::{Batch, Error, Kind, RecordId, Replayed};
use protocol::{ClusterVersion, NodeId, Token};
use transport::{Introduction, RunPosition};

const VERSION: u8 = 1;
const STORES: u8 = 0;
const OWN: u8 = 1;
const PEER: u8 = 2;
const BEGIN: u8 = 3;
const RING: u8 = 4;
const CLUSTER_VERSION: u8 = 5;
const RUNS: u8 = 6;
const WATERMARKS: u8 = 7;
const EPOCH: u8 = 8;
const STEERED: u8 = 9;

/// Applies a replayed `NODE_META` record. Fails if its version, type or contents are unknown to this build.
pub(crate) fn replay(metadata: &mut NodeMetadata, record: &Replayed) -> Result<(), String> {
    if record.version == VERSION && decode(metadata, record.id, &record.payload).is_some() {
        return Ok(());
    }
    Err(format!(
        "journal segment {}, byte {}: unsupported node metadata record (type {}, version {}, {} bytes); start the \
             accordd version that last ran on this data directory, or a newer one",
        record.segment,
        record.offset,
        record.id[0],
        record.version,
        record.payload.len()
    ))
}

/// Whether `record` says that only a build of the floor or a later one can open the journal.
pub(crate) fn requires_floor(record: &Replayed) -> bool {
    record.id[0] == CLUSTER_VERSION && record.payload.first() >= Some(&(ClusterVersion::FLOOR as u8))
}

fn decode(metadata: &mut NodeMetadata, [kind, .., a, b, c, d]: RecordId, payload: &[u8]) -> Option<()> {
    match kind {
        STORES => metadata.stores = Some(u16::from_be_bytes(payload.try_into().ok()?)),
        OWN => metadata.own = Some(Introduction::decode(payload)?),
        PEER => {
            metadata.peers.insert(NodeId(u32::from_be_bytes([a, b, c, d])), Introduction::decode(payload)?);
        }
        BEGIN => metadata.begins_at = u64::from_be_bytes(payload.try_into().ok()?),
        RING => metadata.ring = entries(payload)?.map(ring_entry).collect(),
        CLUSTER_VERSION => {
            let [required, active] = *payload else { return None };
            metadata.required = cluster_version(required)?;
            metadata.active = cluster_version(active)?;
        }
        EPOCH => metadata.epoch = u64::from_be_bytes(payload.try_into().ok()?),
        STEERED if payload.is_empty() => metadata.is_steered = true,
        RUNS => metadata.runs = entries(payload)?.map(RunPosition::decode).collect(),
        WATERMARKS => metadata.watermarks = entries(payload)?.map(watermark_entry).collect(),
        _ => return None,
    }
    Some(())
}

/// Adds the records to `batch`. Fails if one exceeds the journal's record size limit.
pub(crate) fn append(metadata: &NodeMetadata, batch: &mut Batch) -> Result<(), Error> {
    let mut push = |id: RecordId, payload: &[u8]| batch.push(Kind::NODE_META, VERSION, 0, &id, payload);
    // These go first, so that a torn write cannot pair a peer's new journal with the watermark of its old one.
    push(id(CLUSTER_VERSION, 0), &[metadata.required as u8, metadata.active as u8])?;
    if !metadata.runs.is_empty() {
        push(id(RUNS, 0), &metadata.runs.iter().flat_map(|run| run.encode()).collect::<Vec<_>>())?;
    }
    let watermarks =
        metadata.watermarks.iter().flat_map(|(node, at)| node.0.to_be_bytes().into_iter().chain(at.encode()));
    push(id(WATERMARKS, 0), &watermarks.collect::<Vec<_>>())?;
    if metadata.epoch > 1 {
        push(id(EPOCH, 0), &metadata.epoch.to_be_bytes())?;
    }
    if metadata.is_steered {
        push(id(STEERED, 0), &[])?;
    }
    if let Some(stores) = metadata.stores {
        push(id(STORES, 0), &stores.to_be_bytes())?;
    }
    if let Some(own) = metadata.own {
        push(id(OWN, 0), &own.encode())?;
    }
    push(id(BEGIN, 0), &metadata.begins_at.to_be_bytes())?;
    if !metadata.ring.is_empty() {
        let ring = metadata
            .ring
            .iter()
            .flat_map(|(node, token)| node.0.to_be_bytes().into_iter().chain(token.0.to_be_bytes()));
        push(id(RING, 0), &ring.collect::<Vec<_>>())?;
    }
    for (node, peer) in &metadata.peers {
        push(id(PEER, node.0), &peer.encode())?;
    }
    Ok(())
}

/// Splits `payload` into entries of `N` bytes; `None` if bytes are left over.
fn entries<const N: usize>(payload: &[u8]) -> Option<std::slice::Iter<'_, [u8; N]>> {
    let (entries, rest) = payload.as_chunks();
    rest.is_empty().then(|| entries.iter())
}

/// A version below the floor reads as the floor; `startup::migration` decides whether the node may go on with it.
fn cluster_version(number: u8) -> Option<ClusterVersion> {
    let is_known = (1..=ClusterVersion::LATEST as u8).contains(&number);
    is_known.then(|| ClusterVersion::at_most(number))
}

fn watermark_entry(bytes: &[u8; 20]) -> (NodeId, RunPosition) {
    let [a, b, c, d, watermark @ ..] = *bytes;
    (NodeId(u32::from_be_bytes([a, b, c, d])), RunPosition::decode(&watermark))
}

fn ring_entry(bytes: &[u8; 12]) -> (NodeId, Token) {
    let [a, b, c, d, token @ ..] = *bytes;
    (NodeId(u32::from_be_bytes([a, b, c, d])), Token(i64::from_be_bytes(token)))
}

fn id(kind: u8, node: u32) -> RecordId {
    let mut id = [0; 20];
    id[0] = kind;
    id[16..].copy_from_slice(&node.to_be_bytes());
    id
}

#[cfg(test)]
mod tests {
    use super::*;
    use journal::{BytePosition, Options};
    use std::collections::BTreeMap;

    const fn identity(journal: u64, is_admitted: bool) -> Introduction {
        Introduction { journal, is_admitted, is_rebuilt: false, clock: 0 }
    }

    fn record(id: RecordId, version: u8, payload: &[u8]) -> Replayed {
        Replayed {
            position: BytePosition::ZERO,
            segment: 1,
            offset: 0,
            kind: Kind::NODE_META,
            version,
            store: 0,
            id,
            payload: payload.to_vec(),
        }
    }

    /// Checks that `metadata` round-trips. Returns the type, last id byte and payload of each record.
    fn records(metadata: &NodeMetadata) -> Vec<(u8, u8, Vec<u8>)> {
        let mut batch = Batch::new(&Options::new([0; 32], 0));
        append(metadata, &mut batch).unwrap();
        let mut rest = batch.as_bytes();
        let mut found = NodeMetadata::default();
        let mut seen = Vec::new();
        while let Some((head, after)) = rest.split_first_chunk::<{ journal::RECORD_HEADER_SIZE }>() {
            let (payload, next) = after.split_at(usize::from(head[3]));
            assert_eq!(head[5], 1, "record version");
            let record = record(head[8..28].try_into().unwrap(), head[5], payload);
            replay(&mut found, &record).unwrap();
            seen.push((record.id[0], record.id[19], record.payload));
            rest = next;
        }
        assert_eq!(found, *metadata);
        seen
    }

    #[test]
    fn unknown_versions_types_and_lengths_are_errors() {
        let cases: [(u8, u8, &[u8]); 5] = [
            (STORES, 2, &[0, 1]),
            (8, 1, &[]),
            (BEGIN, 1, &[0; 7]),
            (CLUSTER_VERSION, 1, &[ClusterVersion::LATEST as u8 + 1, 2]),
            (RUNS, 1, &[0; 17]),
        ];
        for (kind, version, payload) in cases {
            let error = replay(&mut NodeMetadata::default(), &record(id(kind, 0), version, payload)).unwrap_err();
            assert!(error.contains(&format!("(type {kind}, version {version}, ")), "{error}");
        }
    }

    #[test]
    fn the_records_are_pinned() {
        let at = RunPosition { run: 8, position: 9 };
        let seen = records(&NodeMetadata {
            stores: Some(2),
            ring: vec![(NodeId(1), Token(-1)), (NodeId(3), Token(7))],
            own: Some(identity(0x0102, true)),
            peers: BTreeMap::from([(NodeId(3), identity(9, false))]),
            begins_at: 0x0304,
            required: ClusterVersion::V7,
            runs: vec![at],
            watermarks: BTreeMap::from([(NodeId(3), at)]),
            is_steered: true,
            ..NodeMetadata::default()
        });
        let run = vec![0, 0, 0, 0, 0, 0, 0, 8, 0, 0, 0, 0, 0, 0, 0, 9];
        let watermark = [&[0, 0, 0, 3], &run[..]].concat();
        assert_eq!(seen[..4], [(5, 0, vec![7, 6]), (6, 0, run), (7, 0, watermark), (9, 0, vec![])]);
        let own = vec![0, 0, 0, 0, 0, 0, 1, 2, 1, 0, 0, 0, 0, 0, 0, 0, 0];
        let peer = vec![0, 0, 0, 0, 0, 0, 0, 9, 0, 0, 0, 0, 0, 0, 0, 0, 0];
        let ring = [&[0, 0, 0, 1][..], &[0xff; 8], &[0, 0, 0, 3, 0, 0, 0, 0, 0, 0, 0, 7]].concat();
        let begin = vec![0, 0, 0, 0, 0, 0, 3, 4];
        assert_eq!(seen[4..], [(0, 0, vec![0, 2]), (1, 0, own), (3, 0, begin), (4, 0, ring), (2, 3, peer)]);
    }

    #[test]
    fn a_version_below_the_floor_opens_and_is_noticed() {
        let mut metadata = NodeMetadata::default();
        for (required, is_current) in [(2, false), (5, false), (6, true)] {
            let stored = record(id(CLUSTER_VERSION, 0), 1, &[required, 1]);
            replay(&mut metadata, &stored).unwrap();
            assert_eq!((requires_floor(&stored), &metadata), (is_current, &NodeMetadata::default()));
        }
    }
}
