//! What a node reports about itself: a [`Profile`] in the handshake and a [`FrameStatus`] in every
//! frame. All integers are big-endian.

/// A node's progress through an upgrade, in cluster version numbers. Encoded as three bytes and a byte of flags.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Versions {
    /// The newest cluster version that the node's build supports.
    pub supported: u8,
    /// The cluster version that a build must support to open the node's data directory.
    pub required: u8,
    /// The cluster version that the node uses.
    pub active: u8,
    /// The node has never voted.
    pub is_founding: bool,
    /// The node serves only hardened tables. It casts no votes, and its verdicts on other nodes do not count.
    pub is_hardened_only: bool,
}

impl Default for Versions {
    /// The versions of a peer that has not reported any yet.
    fn default() -> Self {
        let floor = crate::ClusterVersion::FLOOR as u8;
        Self { supported: floor, required: floor, active: floor, is_founding: false, is_hardened_only: false }
    }
}

impl Versions {
    /// The bytes on the wire.
    pub fn encode(self) -> [u8; 4] {
        [self.supported, self.required, self.active, u8::from(self.is_founding) | u8::from(self.is_hardened_only) << 1]
    }

    /// The inverse of [`Self::encode`].
    pub fn decode([supported, required, active, flags]: [u8; 4]) -> Self {
        Self { supported, required, active, is_founding: flags & 1 == 1, is_hardened_only: flags & 2 == 2 }
    }
}

/// A journal position and the run (one process lifetime) that wrote there. Encoded as two u64.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RunPosition {
    /// A random id, or 0 for a run that has not voted.
    pub run: u64,
    /// A byte position in the journal.
    pub position: u64,
}

impl RunPosition {
    /// The bytes on the wire.
    pub fn encode(self) -> [u8; 16] {
        (u128::from(self.run) << 64 | u128::from(self.position)).to_be_bytes()
    }

    /// The inverse of [`Self::encode`].
    pub fn decode(bytes: &[u8; 16]) -> Self {
        let both = u128::from_be_bytes(*bytes);
        Self { run: (both >> 64) as u64, position: both as u64 }
    }
}

/// The sender's state, appended to the payload of every frame. A frame with only a status is a heartbeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct FrameStatus {
    /// The sender's versions.
    pub versions: Versions,
    /// How far the sender's journal is fsynced, which covers every vote in the frame. All zeros if not reported.
    pub synced: RunPosition,
}

impl FrameStatus {
    /// The encoded size in bytes.
    pub const LEN: usize = 20;

    /// The bytes on the wire.
    pub fn encode(self) -> [u8; Self::LEN] {
        let mut out = [0; Self::LEN];
        out[..4].copy_from_slice(&self.versions.encode());
        out[4..].copy_from_slice(&self.synced.encode());
        out
    }

    /// The inverse of [`Self::encode`].
    pub fn decode(bytes: &[u8; Self::LEN]) -> Self {
        let [a, b, c, d, synced @ ..] = *bytes;
        Self { versions: Versions::decode([a, b, c, d]), synced: RunPosition::decode(&synced) }
    }
}

/// What the acceptor of a connection checks before it admits the dialler.
///
/// Layout: versions, number of ring entries (u16), ring entries (node u32, token i64), then runs up to the end.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Profile {
    /// The sender's versions.
    pub versions: Versions,
    /// Every node id with its token.
    pub ring: Vec<(u32, i64)>,
    /// The journal positions at which the dialler's latest runs started, oldest first.
    pub runs: Vec<RunPosition>,
}

impl Profile {
    /// The bytes on the wire.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = self.versions.encode().to_vec();
        out.extend((self.ring.len() as u16).to_be_bytes());
        for (node, token) in &self.ring {
            out.extend(node.to_be_bytes());
            out.extend(token.to_be_bytes());
        }
        out.extend(self.runs.iter().flat_map(|run| run.encode()));
        out
    }

    /// Returns `None` if the bytes end inside an entry.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (versions, rest) = bytes.split_first_chunk()?;
        let (count, rest) = rest.split_first_chunk()?;
        let (ring, rest) = rest.split_at_checked(12 * usize::from(u16::from_be_bytes(*count)))?;
        let (runs, rest) = rest.as_chunks();
        let entry =
            |&[a, b, c, d, token @ ..]: &[u8; 12]| (u32::from_be_bytes([a, b, c, d]), i64::from_be_bytes(token));
        rest.is_empty().then(|| Self {
            versions: Versions::decode(*versions),
            ring: ring.as_chunks().0.iter().map(entry).collect(),
            runs: runs.iter().map(RunPosition::decode).collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn to_hex(bytes: &[u8]) -> String {
        hex::encode(bytes)
    }

    const VERSIONS: Versions =
        Versions { supported: 4, required: 3, active: 2, is_founding: true, is_hardened_only: false };
    const AT: RunPosition = RunPosition { run: 5, position: 6 };

    #[test]
    fn status_layout_is_pinned() {
        let status = FrameStatus { versions: VERSIONS, synced: AT };
        assert_eq!(to_hex(&status.encode()), "0403020100000000000000050000000000000006");
        assert_eq!(FrameStatus::decode(&status.encode()), status);
    }

    #[test]
    fn profile_layout_is_pinned_and_partial_entries_are_refused() {
        let profile = Profile { versions: VERSIONS, ring: vec![(7, -2)], runs: vec![AT] };
        let bytes = profile.encode();
        assert_eq!(to_hex(&bytes), "04030201000100000007fffffffffffffffe00000000000000050000000000000006");
        assert_eq!(Profile::decode(&bytes), Some(profile));
        let valid: Vec<_> = (0..bytes.len()).filter(|len| Profile::decode(&bytes[..*len]).is_some()).collect();
        assert_eq!(valid, [18], "only the profile without runs is a valid prefix");
    }
}
