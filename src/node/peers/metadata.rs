//! What a node writes down about itself and its peers, beside its transactions.
//!
//! Records of kind `NODE_META`, told apart by the first byte of their id; the newest of an id counts:
//!
//! ```text
//! 0, 19 zeros             | number of stores, u16
//! 1, 19 zeros             | the own journal: an introduction
//! 2, 15 zeros, node u32   | the journal by which a peer was met: an introduction
//! 3, 19 zeros             | position at which the log begins, u64
//! 4, 19 zeros             | the places of the cluster's nodes on the ring: node u32 and token i64 each
//! ```

use journal::{Batch, Error, Kind, Lsn, RecordId, Replayed};
use protocol::{NodeId, Token};
use std::collections::BTreeMap;
use transport::Introduction;

const VERSION: u8 = 1;
const STORES: u8 = 0;
const OWN: u8 = 1;
const PEER: u8 = 2;
const BEGIN: u8 = 3;
const RING: u8 = 4;

/// Everything of it; written as a whole whenever something changes, so that older records may be forgotten.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Facts {
    /// How many stores the log is split over; it cannot be read back under another number.
    pub(crate) stores: Option<u16>,
    /// By which rows and votes were spread over the nodes.
    pub(crate) ring: Vec<(NodeId, Token)>,
    /// By which the peers know this node.
    pub(crate) own: Option<Introduction>,
    /// By which this node knows its peers.
    pub(crate) peers: BTreeMap<NodeId, Introduction>,
    /// The log has been given up below this: a beginning that is lost must show.
    pub(crate) begins_at: Lsn,
}

impl Facts {
    /// Takes in a record of kind `NODE_META`; false if it is not one of these.
    pub(crate) fn take(&mut self, record: &Replayed) -> bool {
        let [kind, .., a, b, c, d] = record.id;
        let introduction = Introduction::decode(&record.payload);
        match (kind, introduction) {
            (STORES, _) => {
                self.stores = record.payload.as_slice().try_into().ok().map(u16::from_be_bytes);
                self.stores.is_some()
            }
            (OWN, Some(own)) => {
                self.own = Some(own);
                true
            }
            (PEER, Some(peer)) => {
                self.peers.insert(NodeId(u32::from_be_bytes([a, b, c, d])), peer);
                true
            }
            (BEGIN, _) => {
                self.begins_at = Lsn(record.payload.as_slice().try_into().map_or(0, u64::from_be_bytes));
                true
            }
            (RING, _) => {
                let (places, rest) = record.payload.as_chunks::<12>();
                self.ring = places.iter().map(place).collect();
                rest.is_empty()
            }
            _ => false,
        }
    }

    /// Adds all of it to a batch.
    ///
    /// *Errors*: a log whose records are smaller than these few bytes.
    pub(crate) fn push(&self, batch: &mut Batch) -> Result<(), Error> {
        let mut push = |id: RecordId, payload: &[u8]| batch.push(Kind::NODE_META, VERSION, 0, &id, payload);
        if let Some(stores) = self.stores {
            push(id(STORES, 0), &stores.to_be_bytes())?;
        }
        if let Some(own) = self.own {
            push(id(OWN, 0), &own.encode())?;
        }
        push(id(BEGIN, 0), &self.begins_at.0.to_be_bytes())?;
        if !self.ring.is_empty() {
            let places =
                self.ring.iter().map(|(node, token)| [&node.0.to_be_bytes()[..], &token.0.to_be_bytes()].concat());
            push(id(RING, 0), &places.collect::<Vec<_>>().concat())?;
        }
        self.peers.iter().try_for_each(|(node, peer)| push(id(PEER, node.0), &peer.encode()))
    }
}

fn place(bytes: &[u8; 12]) -> (NodeId, Token) {
    let [a, b, c, d, token @ ..] = *bytes;
    (NodeId(u32::from_be_bytes([a, b, c, d])), Token(i64::from_be_bytes(token)))
}

fn id(kind: u8, node: u32) -> RecordId {
    let mut id = [0; 20];
    id[0] = kind;
    id[16..].copy_from_slice(&node.to_be_bytes());
    id
}

/// What to remember of a peer that was `known` and now comes with `comes`; `None`: it is not the node it was, and may have forgotten
/// votes.
///
/// A node is settled, and votes, only once a majority of its peers has remembered its journal. So if two journals pose as one node, at
/// most one of them can be settled, and it takes the place of one that was met before it and is not. A journal that was rebuilt takes the
/// place of all before it: its number is the time of that. One whose clock was further on at an earlier start is an old copy.
pub(crate) fn judge(known: Option<Introduction>, comes: Introduction) -> Option<Introduction> {
    match known {
        Some(known) if known.journal == comes.journal && (1..known.clock).contains(&comes.clock) => None,
        Some(known) if known.journal == comes.journal => {
            let (is_settled, clock) = (known.is_settled || comes.is_settled, known.clock.max(comes.clock));
            Some(Introduction { is_settled, clock, ..comes })
        }
        Some(known) if comes.is_rebuilt && (!known.is_rebuilt || known.journal < comes.journal) => Some(comes),
        Some(known) if known.is_settled || !comes.is_settled => None,
        Some(_) | None => Some(comes),
    }
}

/// How many of so many peers must know a new node before it votes: any two such sets share one, so an earlier life is remembered.
pub(crate) fn witnesses(peers: usize) -> usize {
    if peers == 0 { 0 } else { peers / 2 + 1 }
}

#[cfg(test)]
mod tests {
    use super::*;
    use journal::{Lsn, Options};

    const fn life(journal: u64, is_settled: bool) -> Introduction {
        Introduction { journal, is_settled, is_rebuilt: false, clock: 0 }
    }

    #[test]
    fn a_peer_is_known_by_its_journal_until_a_settled_one_shows_that_it_was_an_impostor() {
        assert_eq!(judge(None, life(7, false)), Some(life(7, false)));
        assert_eq!(judge(Some(life(7, false)), life(7, true)), Some(life(7, true)));
        assert_eq!(judge(Some(life(7, true)), life(7, false)), Some(life(7, true)), "it lost the note, not its votes");
        assert_eq!(judge(Some(life(7, true)), life(8, false)), None, "a wiped disk");
        assert_eq!(judge(Some(life(7, false)), life(8, false)), None, "a wiped disk, as far as anybody can tell");
        assert_eq!(judge(Some(life(7, true)), life(8, true)), None);
        assert_eq!(judge(Some(life(8, false)), life(7, true)), Some(life(7, true)), "the right disk is back");
        let started = |clock| Introduction { clock, ..life(7, true) };
        assert_eq!(judge(Some(started(5)), started(6)), Some(started(6)));
        assert_eq!(judge(Some(started(6)), started(5)), None, "an older copy of the disk");
        assert_eq!(judge(Some(started(6)), started(0)), Some(started(6)), "an older program does not say");
    }

    #[test]
    fn a_rebuilt_journal_ends_all_before_it() {
        let rebuilt = |journal| Introduction { is_rebuilt: true, ..life(journal, true) };
        assert_eq!(judge(Some(life(7, true)), rebuilt(5)), Some(rebuilt(5)));
        assert_eq!(judge(Some(rebuilt(5)), life(7, true)), None, "the lost disk is back");
        assert_eq!(judge(Some(rebuilt(5)), rebuilt(6)), Some(rebuilt(6)), "lost again");
        assert_eq!(judge(Some(rebuilt(6)), rebuilt(5)), None, "the first rebuilt disk is back");
        assert_eq!(judge(Some(rebuilt(6)), rebuilt(6)), Some(rebuilt(6)));
    }

    #[test]
    fn any_two_sets_of_witnesses_share_one() {
        assert_eq!(witnesses(0), 0);
        assert!((1..64).all(|peers| 2 * witnesses(peers) > peers && witnesses(peers) <= peers));
    }

    #[test]
    fn facts_come_back_and_their_bytes_are_pinned() {
        let peers = BTreeMap::from([(NodeId(3), life(9, false))]);
        let facts = Facts {
            stores: Some(2),
            ring: vec![(NodeId(1), Token(-1)), (NodeId(3), Token(7))],
            own: Some(life(0x0102, true)),
            peers,
            begins_at: Lsn(0x0304),
        };
        let mut batch = Batch::new(&Options::new([0; 32], 0));
        facts.push(&mut batch).expect("fits");
        let mut rest = batch.as_bytes();
        let (mut found, mut seen) = (Facts::default(), Vec::new());
        while let Some((head, after)) = rest.split_first_chunk::<{ journal::RECORD_HEADER_SIZE }>() {
            let (payload, next) = after.split_at(usize::from(head[3]));
            let record = Replayed {
                position: Lsn::ZERO,
                segment: 1,
                offset: 0,
                kind: Kind::NODE_META,
                version: head[5],
                store: 0,
                id: head[8..28].try_into().expect("20 bytes"),
                payload: payload.to_vec(),
            };
            assert!(found.take(&record));
            seen.push((record.id[0], record.id[19], record.payload));
            rest = next;
        }
        assert_eq!(found, facts);
        let own = vec![0, 0, 0, 0, 0, 0, 1, 2, 1, 0, 0, 0, 0, 0, 0, 0, 0];
        let peer = vec![0, 0, 0, 0, 0, 0, 0, 9, 0, 0, 0, 0, 0, 0, 0, 0, 0];
        let ring = [&[0, 0, 0, 1][..], &[0xff; 8], &[0, 0, 0, 3, 0, 0, 0, 0, 0, 0, 0, 7]].concat();
        let begin = vec![0, 0, 0, 0, 0, 0, 3, 4];
        assert_eq!(seen, [(0, 0, vec![0, 2]), (1, 0, own), (3, 0, begin), (4, 0, ring), (2, 3, peer)]);
    }
}
