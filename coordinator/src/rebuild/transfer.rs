//! Copies the rows of one replica set's shards, one page at a time.

use protocol::message::{EntriesFetched, EntryPosition, FetchEntries, Message, Piece, Request, Verb};
use protocol::{
    Bytes, Cardinality, Domain, Effect, Effects, Entry, HEADER, Hlc, Key, Micros, NodeClock, NodeId, NodeSet, Now,
    Participants, Range, Scope, TxnId, TxnKind, TxnShape,
};
use std::collections::VecDeque;

/// The default time after which a page is requested from the next replica.
const TIMEOUT: Micros = Micros::from_millis(500);

/// The replies to this many requests for a page are accepted, so that a replica may be slower than the timeout.
const ASKED_MAX: usize = 64;

/// A request within a large value gets the timeout once more for each this many bytes of it. A source that does not hold
/// the value reads all of it for each request, so repeated ones would pile up there.
const BYTES_PER_TIMEOUT: u64 = 1 << 20;

/// After the first piece, that adds at most this time. A lost request must be repeated while the source holds the value.
const PIECE_WAIT_MAX: Micros = Micros::from_secs(20);

/// See [`Transfer::doublings`].
const DOUBLINGS_MAX: u32 = 6;

/// After this many timeouts in a row, each further one adds its length to the next wait, up to [`BACKOFF_MAX`] times.
/// The size of a value is not known before its first piece, so the requests for that would pile up at a slow source.
const BACKOFF_AFTER: usize = 2;
const BACKOFF_MAX: usize = 7;

/// An entry that another replica has sent, with its partition.
pub type Copied = (Key, Entry);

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
    /// The length of the value of which the last page had a piece, or zero.
    large_bytes: u64,
    /// Whether the value at `from` starts again, because it has changed between two pieces. A source holds the version
    /// that it reads for that request.
    is_restarting: bool,
    /// How often the timeout of such a request has doubled. Repeating it makes the source hold a newer version than that
    /// of its first reply, so the timeout must grow until the request is sent only once.
    doublings: u32,
    /// The requests that a replica gets before the next one is asked. Each change of the source that starts the current
    /// partition again doubles them, or a partition that takes longer than the time between two timeouts would never end.
    tries: usize,
    /// The header of the partition at `from`, if an earlier page has had it.
    header: Option<(Key, Bytes)>,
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
            large_bytes: 0,
            is_restarting: false,
            doublings: 0,
            tries: 1,
            header: None,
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
        self.is_done || self.from.is_some()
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
        if let (Some((key, header)), Some((next, (name, _)))) = (&self.header, out.get(first))
            && key == next
            && **name != *HEADER
        {
            out.insert(first, (key.clone(), (Bytes::copy_of(HEADER), header.clone())));
        }
        let unfinished = self.from.as_ref().map(|from| &from.key);
        self.header.take_if(|(key, _)| Some(&*key) != unfinished);
        for (key, (name, value)) in &out[first..] {
            if **name == *HEADER && Some(key) == unfinished {
                self.header = Some((key.clone(), value.clone()));
            }
        }
    }

    fn take_page(&mut self, sender: NodeId, page: EntriesFetched, out: &mut Vec<Copied>) {
        self.asked.clear();
        let is_other = self.source.replace(sender).is_some_and(|source| source != sender);
        if std::mem::take(&mut self.is_restarting) && self.timeouts > 0 {
            self.doublings = DOUBLINGS_MAX.min(self.doublings + 1);
        }
        self.timeouts = 0;
        self.large_bytes = 0;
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
                out.push((at.key, (at.name, bytes)));
                continue;
            };
            self.large_bytes = whole.0;
            let mut value = match partial.take() {
                Some((known, start)) if known == whole && at.offset > 0 => start,
                _ => Vec::new(),
            };
            if value.len() as u64 != at.offset {
                self.is_restarting = true;
                self.is_done = false;
                self.from = Some(EntryPosition { offset: 0, ..at });
                return;
            }
            value.extend_from_slice(&bytes);
            if (value.len() as u64) < whole.0 {
                self.partial = Some((whole, value));
            } else {
                out.push((at.key, (at.name, value.into())));
            }
        }
        if self.position().0 != partition.as_ref() {
            self.tries = 1;
            self.doublings = 0;
        }
    }

    /// Like [`Self::take_entries`], if all replicas purge their pages alike. Any of them can then continue a partition.
    pub fn take_purged_alike(&mut self, sender: NodeId, page: EntriesFetched, out: &mut Vec<Copied>) {
        let is_other = self.source.replace(sender).is_some_and(|source| source != sender);
        self.take_page(sender, page, out);
        // Each replica holds its own version of a value that keeps changing.
        if is_other && self.is_restarting {
            self.tries = ASKED_MAX.min(2 * self.tries);
        }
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

    /// How long the reply to the last request may take.
    fn wait(&self) -> Micros {
        let times = |count: u64| Micros(self.timeout.0.saturating_mul(count));
        let backoff = self.timeouts.saturating_sub(BACKOFF_AFTER).min(BACKOFF_MAX) as u64;
        let reading = times(self.large_bytes / BYTES_PER_TIMEOUT);
        if self.is_restarting {
            times(2u64.pow(self.doublings) + backoff) + reading
        } else {
            times(1 + backoff) + reading.min(PIECE_WAIT_MAX)
        }
    }

    /// Requests the next page from a replica among the `peers`. Uses the same replica until a request times out.
    pub fn ask(&mut self, now: Now, hlc: &NodeClock, peers: &NodeSet, out: &mut Effects) {
        if self.is_done || (!self.asked.is_empty() && now.mono - self.asked_at < self.wait()) {
            return;
        }
        let sources = Vec::from_iter(self.others.iter().copied().filter(|other| peers.contains(*other)));
        if sources.is_empty() {
            return;
        }
        let Some(id) = Self::request_id(now, hlc) else { return };
        if !self.asked.is_empty() {
            self.timeouts += 1;
        }
        self.asked.truncate(ASKED_MAX - 1);
        self.asked.push_front(id);
        self.asked_at = now.mono;
        let verb = Verb::FetchEntries(FetchEntries { ranges: self.ranges.clone(), from: self.from.clone() });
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
    use std::collections::BTreeMap;

    #[test]
    fn each_page_of_a_partition_comes_with_its_header() {
        let entries: [(&[u8], &[u8]); 4] = [(b"k", HEADER), (b"k", b"a"), (b"k", b"b"), (b"other", b"a")];
        let positions = entries.map(|(key, name)| EntryPosition {
            name: Bytes::copy_of(name),
            ..EntryPosition::start_of(Key::new(3, TableId(64), key))
        });
        let value = Bytes::copy_of(b"value");
        let entry = |nth: usize| (positions[nth].key.clone(), (positions[nth].name.clone(), value.clone()));
        let mut transfer = Transfer::new(Vec::new(), vec![NodeId(2)], Hlc(1));
        for (nth, expected) in [vec![0], vec![0, 1], vec![0, 2], vec![3]].into_iter().enumerate() {
            let pieces = vec![Piece::of(positions[nth].clone(), &value, usize::MAX)];
            let page = EntriesFetched { pieces, next: positions.get(nth + 1).cloned(), ..Default::default() };
            let mut copied = Vec::new();
            transfer.take_entries(NodeId(2), page, &mut copied);
            assert_eq!(copied, Vec::from_iter(expected.into_iter().map(entry)));
        }
    }

    /// Copies a value of 20 pieces that changes all the time. Each reply takes `delay` timeouts.
    fn copy_changing_value(sources: &[NodeId], delay: u64, is_lost: impl Fn(u64) -> bool) {
        let peers = sources.iter().copied().collect();
        let clock = NodeClock::new(NodeId(1), protocol::Epoch(1), Hlc(1));
        clock.reserved(Hlc(u64::MAX / 4));
        let start = EntryPosition::start_of(Key::new(3, TableId(64), b"k"));
        let mut transfer = Transfer::new(Vec::new(), sources.to_vec(), Hlc(1));
        let mut held = BTreeMap::new();
        let mut replies = BTreeMap::new();
        let mut copied = Vec::new();
        for tick in 1..=250 {
            let mut effects = Effects::default();
            transfer.ask(super::super::without_wall(Micros(tick * TIMEOUT.0)), &clock, &peers, &mut effects);
            if let Some(Effect::Send { to, .. }) = effects.drain().next().filter(|_| !is_lost(tick)) {
                let source = to.iter().next().unwrap();
                let at = transfer.next().unwrap_or(&start).clone();
                if at.offset == 0 {
                    held.remove(&source);
                }
                let value = Bytes::copy_of(&[*held.entry(source).or_insert(tick as u8); 20]);
                replies.insert(tick + delay, (source, transfer.asked[0], Piece::of(at, &value, 1)));
            }
            if let Some((source, id, piece)) = replies.remove(&tick)
                && transfer.has_asked(id)
            {
                let page = EntriesFetched { next: piece.rest(), pieces: vec![piece], ..Default::default() };
                transfer.take_purged_alike(source, page, &mut copied);
            }
        }
        let [(_, (_, value))] = &copied[..] else { panic!("{transfer:?}") };
        assert_eq!(value[..], [value[0]; 20]);
    }

    #[test]
    fn a_changing_value_arrives_from_a_source_that_is_slower_than_the_timeout() {
        copy_changing_value(&[NodeId(2)], 3, |_| false);
    }

    #[test]
    fn a_changing_value_arrives_although_every_fifth_request_is_lost() {
        copy_changing_value(&[NodeId(2), NodeId(3)], 0, |tick| tick.is_multiple_of(5));
    }

    #[test]
    fn a_source_that_takes_a_minute_gets_few_requests_and_its_first_reply_counts() {
        let peers = NodeSet::from_iter([NodeId(2)]);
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
        let peers = NodeSet::from_iter(sources);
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
