//! Copies the rows of one replica set's shards, one page at a time.

use crate::version1::PartitionCursor;
use protocol::message::{EntriesFetched, EntryPosition, FetchEntries, Message, Piece, Request, RowsFetched, Verb};
use protocol::{
    Bytes, Cardinality, ClusterVersion, Domain, Effect, Effects, Entry, HEADER, Hlc, Key, Micros, NodeClock, NodeId,
    Now, Participants, Range, RowFormat, Scope, TxnId, TxnKind, TxnShape, UnknownFormat,
};
use std::collections::{BTreeMap, VecDeque};

/// The default time after which a page is requested from the next replica.
const TIMEOUT: Micros = Micros::from_millis(500);

/// The replies to this many requests for a page are accepted, so that a replica may be slower than the timeout.
const ASKED_MAX: usize = 64;

/// A request within a large value gets the timeout once more for each this many bytes of it. The source reads the whole
/// value for each request, so repeated ones would pile up there.
const BYTES_PER_TIMEOUT: u64 = 1 << 20;

/// After this many timeouts in a row, each further one adds its length to the next wait, up to [`BACKOFF_MAX`] times.
/// The size of a value is not known before its first piece, so the requests for that would pile up at a slow source.
const BACKOFF_AFTER: usize = 2;
const BACKOFF_MAX: usize = 7;

/// Data that another replica has sent.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Copied {
    /// One entry of a partition.
    Entry(Key, Entry),
    /// A whole partition, from a replica that runs the first release.
    Partition(Key, Bytes),
}

impl Copied {
    /// The partition and its entries.
    pub fn into_entries(self, format: &dyn RowFormat) -> Result<(Key, Vec<Entry>), UnknownFormat> {
        match self {
            Self::Entry(key, entry) => Ok((key, vec![entry])),
            Self::Partition(key, partition) => format.split(key.table, &partition).map(|entries| (key, entries)),
        }
    }
}

#[derive(Debug)]
/// The copy of some shards from the replicas that have them.
pub struct Transfer {
    ranges: Vec<Range>,
    /// The other replicas. They are tried in rotation.
    others: Vec<NodeId>,
    /// The requests for the current page.
    asked: VecDeque<TxnId>,
    asked_at: Micros,
    timeout: Micros,
    timeouts: usize,
    /// Where the next page of entries starts.
    from: Option<EntryPosition>,
    /// The replica that sent the last page.
    source: Option<NodeId>,
    /// The first pieces of the value at `from`, with its length and hash.
    partial: Option<((u64, i64), Vec<u8>)>,
    /// The length of the value at `from`, if it has changed between two pieces. It is then requested in one piece,
    /// because it may never stop changing.
    changing: Option<u64>,
    /// The requests that a replica gets before the next one is asked. Each change of the source that starts the current
    /// partition again doubles them, or a partition that takes longer than the time between two timeouts would never end.
    tries: usize,
    /// The header of the partition at `from`, if an earlier page has had it.
    header: Option<(Key, Bytes)>,
    partitions: PartitionCursor,
    latest: Hlc,
    is_done: bool,
}

impl Transfer {
    /// Starts to copy `ranges` from `others`. The result is no earlier than `bound`.
    pub fn new(ranges: Vec<Range>, others: Vec<NodeId>, bound: Hlc) -> Self {
        // Data without another replica cannot be restored.
        let is_done = others.is_empty();

        Self {
            ranges,
            others,
            asked: VecDeque::new(),
            asked_at: Micros(0),
            timeout: TIMEOUT,
            timeouts: 0,
            source: None,
            from: None,
            partial: None,
            changing: None,
            tries: 1,
            header: None,
            partitions: PartitionCursor::default(),
            latest: bound,
            is_done,
        }
    }

    /// Skips the partitions before `key`.
    pub fn resume_at(self, key: Option<Key>) -> Self {
        Self { from: key.map(EntryPosition::start_of), ..self }
    }

    /// Sets the time after which a page is requested from the next replica.
    pub fn set_timeout(&mut self, timeout: Micros) {
        self.timeout = timeout;
    }

    /// The first partition that has not arrived whole, and the latest execution time in the pages so far.
    pub fn position(&self) -> (Option<&Key>, Hlc) {
        (self.from.as_ref().map(|from| &from.key), self.latest)
    }

    /// Where the next page starts; `None` before the first page and after the last.
    pub fn next(&self) -> Option<&EntryPosition> {
        self.from.as_ref()
    }

    /// The shards.
    pub fn ranges(&self) -> &[Range] {
        &self.ranges
    }

    /// The replicas that have the rows.
    pub fn sources(&self) -> &[NodeId] {
        &self.others
    }

    pub(super) fn is_of(&self, ranges: &[Range], others: &[NodeId]) -> bool {
        self.ranges == ranges && self.others == others
    }

    /// Whether `id` is that of a request for the next page.
    pub fn has_asked(&self, id: TxnId) -> bool {
        self.asked.contains(&id)
    }

    pub(super) fn has_started(&self) -> bool {
        self.is_done || self.from.is_some() || self.partitions.has_started()
    }

    /// Once all rows have arrived: the shards, and the latest execution time in their rows.
    pub fn result(&self) -> Option<(&[Range], Hlc)> {
        self.is_done.then_some((&self.ranges, self.latest))
    }

    /// Takes the reply of `sender` to a request for the next page.
    pub fn take_entries(&mut self, sender: NodeId, page: EntriesFetched, out: &mut Vec<Copied>) {
        let first = out.len();
        self.take_page(sender, page, out);
        self.repeat_header(first, out);
    }

    /// Puts a partition's header before each later page of its rows. `out` has the page from `first` on.
    ///
    /// The source of a move sends rows that the header deletes, and the receiver may purge the header between two pages.
    fn repeat_header(&mut self, first: usize, out: &mut Vec<Copied>) {
        if let (Some((key, header)), Some(Copied::Entry(next, (name, _)))) = (&self.header, out.get(first))
            && key == next
            && **name != *HEADER
        {
            out.insert(first, Copied::Entry(key.clone(), (Bytes::copy_of(HEADER), header.clone())));
        }
        let unfinished = self.from.as_ref().map(|from| &from.key);
        self.header.take_if(|(key, _)| Some(&*key) != unfinished);
        for copied in &out[first..] {
            if let Copied::Entry(key, (name, value)) = copied
                && **name == *HEADER
                && Some(key) == unfinished
            {
                self.header = Some((key.clone(), value.clone()));
            }
        }
    }

    fn take_page(&mut self, sender: NodeId, page: EntriesFetched, out: &mut Vec<Copied>) {
        self.asked.clear();
        let is_other = self.source.replace(sender).is_some_and(|source| source != sender);
        self.timeouts = 0;
        self.changing = None;
        if is_other
            && let Some(from) = &mut self.from
            && (!from.name.is_empty() || from.offset > 0)
        {
            // The previous replica may have purged a tombstone that this one still needs, so the partition starts again.
            *from = EntryPosition::start_of(from.key.clone());
            self.partial = None;
            self.tries = ASKED_MAX.min(2 * self.tries);
            return;
        }
        self.latest = self.latest.max(page.latest);
        self.is_done = page.next.is_none();
        let partition = self.from.take().map(|from| from.key);
        self.from = page.next;
        let mut partial = self.partial.take();
        for Piece { at, bytes, whole } in page.pieces {
            let Some(whole) = whole else {
                out.push(Copied::Entry(at.key, (at.name, bytes)));
                continue;
            };
            let mut value = match partial.take() {
                Some((known, start)) if known == whole && at.offset > 0 => start,
                _ => Vec::new(),
            };
            if value.len() as u64 != at.offset {
                // A replica that could not send it in one piece is asked for the pieces again.
                self.changing = (at.offset != EntryPosition::UNCUT).then_some(whole.0);
                self.is_done = false;
                self.from = Some(EntryPosition { offset: 0, ..at });
                return;
            }
            value.extend_from_slice(&bytes);
            if (value.len() as u64) < whole.0 {
                self.partial = Some((whole, value));
            } else {
                out.push(Copied::Entry(at.key, (at.name, value.into())));
            }
        }
        if self.position().0 != partition.as_ref() {
            self.tries = 1;
        }
    }

    /// Like [`Self::take_entries`], if all replicas purge their pages alike. Any of them can then continue a partition.
    pub fn take_purged_alike(&mut self, sender: NodeId, page: EntriesFetched, out: &mut Vec<Copied>) {
        self.source = Some(sender);
        self.take_page(sender, page, out);
    }

    /// Like [`Self::take_entries`], for a replica that runs the first release.
    pub fn take_partitions(&mut self, page: RowsFetched, out: &mut Vec<Copied>) {
        self.asked.clear();
        self.latest = self.latest.max(page.latest);
        self.is_done = page.is_all;
        self.partitions.advance(page.rows, out);
    }

    /// An id for the request of a page; `None` while the clock waits for a reservation.
    pub fn request_id(now: Now, hlc: &NodeClock) -> Option<TxnId> {
        let shape = TxnShape {
            domain: Domain::Range,
            kind: TxnKind::EphemeralRead,
            cardinality: Cardinality::Any,
            ..TxnShape::default()
        };
        hlc.txn_id(now, shape)
    }

    fn requested(&self) -> Option<EntryPosition> {
        let from = self.from.clone()?;
        Some(if self.changing.is_some() { EntryPosition { offset: EntryPosition::UNCUT, ..from } } else { from })
    }

    /// Requests the next page from a replica of the newest release. Uses the same replica until a request times out.
    pub fn ask(&mut self, now: Now, hlc: &NodeClock, peers: &BTreeMap<NodeId, ClusterVersion>, out: &mut Effects) {
        let length = self.changing.or(self.partial.as_ref().map(|((length, _), _)| *length)).unwrap_or(0);
        let backoff = self.timeouts.saturating_sub(BACKOFF_AFTER).min(BACKOFF_MAX) as u64;
        let timeout = Micros(self.timeout.0.saturating_mul(1 + backoff + length / BYTES_PER_TIMEOUT));
        if self.is_done || (!self.asked.is_empty() && now.mono - self.asked_at < timeout) {
            return;
        }
        let Some(newest) = self.others.iter().filter_map(|other| peers.get(other)).max() else { return };
        let sources: Vec<NodeId> =
            self.others.iter().copied().filter(|other| peers.get(other) == Some(newest)).collect();
        let Some(id) = Self::request_id(now, hlc) else { return };
        if !self.asked.is_empty() {
            self.timeouts += 1;
        }
        self.asked.truncate(ASKED_MAX - 1);
        self.asked.push_front(id);
        self.asked_at = now.mono;
        let ranges = self.ranges.clone();
        let verb = match newest {
            ClusterVersion::V1 => self.partitions.request(ranges),
            ClusterVersion::V2 | ClusterVersion::V3 | ClusterVersion::V4 | ClusterVersion::V5 => {
                Verb::FetchEntries(FetchEntries { ranges, from: self.requested() })
            }
        };
        let message =
            Message::Request(Request { txn_id: id, scope: Scope::Part(Participants::of_keys(Vec::new())), verb });
        let first = sources.iter().position(|source| Some(*source) == self.source).unwrap_or(0);
        out.push(Effect::Send {
            to: [sources[(first + self.timeouts / self.tries) % sources.len()]].into_iter().collect(),
            message,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::TableId;

    #[test]
    fn each_page_of_a_partition_comes_with_its_header() {
        let entries: [(&[u8], &[u8]); 4] = [(b"k", HEADER), (b"k", b"a"), (b"k", b"b"), (b"other", b"a")];
        let positions = entries.map(|(key, name)| EntryPosition {
            name: Bytes::copy_of(name),
            ..EntryPosition::start_of(Key::new(3, TableId(64), key))
        });
        let value = Bytes::copy_of(b"value");
        let entry =
            |nth: usize| Copied::Entry(positions[nth].key.clone(), (positions[nth].name.clone(), value.clone()));
        let mut transfer = Transfer::new(Vec::new(), vec![NodeId(2)], Hlc(1));
        for (nth, expected) in [vec![0], vec![0, 1], vec![0, 2], vec![3]].into_iter().enumerate() {
            let pieces = vec![Piece::of(positions[nth].clone(), &value, usize::MAX)];
            let page = EntriesFetched { pieces, next: positions.get(nth + 1).cloned(), ..Default::default() };
            let mut copied = Vec::new();
            transfer.take_entries(NodeId(2), page, &mut copied);
            assert_eq!(copied, Vec::from_iter(expected.into_iter().map(entry)));
        }
    }

    /// Transfers an entry that has the next of `values` at each request. Returns the requested offsets.
    fn offsets_for(values: &[&[u8; 9]], sends_uncut: bool) -> Vec<u64> {
        let start = EntryPosition::start_of(Key::new(3, TableId(2), b"k"));
        let (mut transfer, mut copied) = (Transfer::new(Vec::new(), vec![NodeId(2)], Hlc(1)), Vec::new());
        let mut offsets = Vec::new();
        for value in values {
            assert_eq!((transfer.result(), copied.len()), (None, 0));
            let at = transfer.requested().unwrap_or(start.clone());
            offsets.push(at.offset);
            let piece = match at.offset {
                EntryPosition::UNCUT if !sends_uncut => Piece { at, bytes: Bytes::default(), whole: Some((9, 0)) },
                _ => Piece::of(at, &Bytes::copy_of(*value), 4),
            };
            let page = EntriesFetched { next: piece.rest(), pieces: vec![piece], ..Default::default() };
            transfer.take_entries(NodeId(2), page, &mut copied);
        }
        assert_eq!(copied, [Copied::Entry(start.key, (start.name, Bytes::copy_of(b"new value")))]);
        assert!(transfer.result().is_some());
        offsets
    }

    #[test]
    fn a_value_that_changes_between_its_pieces_is_fetched_in_one() {
        assert_eq!(offsets_for(&[b"1st value", b"2nd value", b"new value"], true), [0, 4, EntryPosition::UNCUT]);
    }

    #[test]
    fn a_replica_of_an_earlier_release_sends_the_pieces_again() {
        let mut values = [b"new value"; 6];
        values[0] = b"old value";
        assert_eq!(offsets_for(&values, false), [0, 4, EntryPosition::UNCUT, 0, 4, 8]);
    }

    #[test]
    fn a_source_that_takes_a_minute_gets_few_requests_and_its_first_reply_counts() {
        let peers = BTreeMap::from([(NodeId(2), ClusterVersion::LATEST)]);
        let clock = NodeClock::new(NodeId(1), protocol::Epoch(1), Hlc(1));
        clock.reserved(Hlc(u64::MAX / 4));
        let mut transfer = Transfer::new(Vec::new(), vec![NodeId(2)], Hlc(1));
        let mut effects = Effects::default();
        for tick in 1..=120 {
            transfer.ask(super::super::without_wall(Micros(tick * TIMEOUT.0)), &clock, &peers, &mut effects);
        }
        assert_eq!((effects.drain().count(), transfer.asked.len()), (21, 21));
    }

    #[test]
    fn a_partition_of_many_pages_ends_although_every_fifth_request_is_lost() {
        let sources = [NodeId(2), NodeId(3)];
        let peers = BTreeMap::from(sources.map(|node| (node, ClusterVersion::LATEST)));
        let clock = NodeClock::new(NodeId(1), protocol::Epoch(1), Hlc(1));
        clock.reserved(Hlc(u64::MAX / 4));
        let start = EntryPosition::start_of(Key::new(3, TableId(64), b"k"));
        let mut transfer = Transfer::new(Vec::new(), sources.to_vec(), Hlc(1));
        for request in 1..=40 {
            let mut effects = Effects::default();
            transfer.ask(super::super::without_wall(Micros(request * TIMEOUT.0)), &clock, &peers, &mut effects);
            let Some(Effect::Send { to, .. }) = effects.drain().next() else { break };
            if request % 5 > 0 {
                let row = transfer.next().and_then(|at| at.name.first().copied()).unwrap_or(0) + 1;
                let next = (row < 20).then(|| EntryPosition { name: Bytes::copy_of(&[row]), ..start.clone() });
                let page = EntriesFetched { next, ..Default::default() };
                transfer.take_entries(to.iter().next().unwrap(), page, &mut Vec::new());
            }
        }
        assert!(transfer.result().is_some(), "{transfer:?}");
    }
}
