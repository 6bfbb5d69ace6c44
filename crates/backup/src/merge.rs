//! Joins the pages of several replicas into one stream of merged and purged entries. It holds one page of each.

use protocol::message::{EntriesFetched, EntryPosition, FetchEntries, Piece};
use protocol::{Bytes, HEADER, Hlc, Key, NodeId, Range, RowFormat, invariant, paranoid};
use std::collections::{BTreeMap, VecDeque};

/// A source fails after this many empty pages, and entries that only it has and that are not valid.
const USELESS_MAX: u32 = 10_000;

/// How the entries of one kind of table are treated.
pub struct Rules<'a> {
    /// Merges and purges them.
    pub format: &'a dyn RowFormat,
    /// Nothing that was deleted before this time is kept.
    pub horizon: Hlc,
    /// Returns the part of a replica's value that may be trusted.
    pub screen: &'a mut dyn FnMut(&EntryPosition, &Bytes) -> Option<Bytes>,
}

struct Source {
    /// The request for the next page; `None` after the last.
    fetch: Option<FetchEntries>,
    queue: VecDeque<Piece>,
    useless: u32,
}

/// The state of the stream. After a source has failed, start a new one at [`Merge::position`].
pub struct Merge {
    sources: BTreeMap<NodeId, Source>,
    /// Entries below it have been returned.
    from: Option<EntryPosition>,
    /// The merged header of the current partition.
    header: Option<(Key, Bytes)>,
}

impl Merge {
    /// Starts at `from`, with the ranges to read from each node.
    pub fn new(ranges: BTreeMap<NodeId, Vec<Range>>, from: Option<EntryPosition>) -> Self {
        // These sources may have rows that their partition's header deletes, although the earlier ones had purged both.
        let start = from.as_ref().map(|from| EntryPosition::start_of(from.key.clone()));
        let source = |ranges| Source {
            fetch: Some(FetchEntries { ranges, from: start.clone() }),
            queue: VecDeque::new(),
            useless: 0,
        };
        Self { sources: ranges.into_iter().map(|(node, ranges)| (node, source(ranges))).collect(), from, header: None }
    }

    /// Where a new stream must start to continue this one.
    pub fn position(&self) -> Option<EntryPosition> {
        self.from.clone()
    }

    /// The pages that are needed. If there are none and [`Self::next`] has returned `None`, the stream has ended.
    pub fn wanted(&self) -> Vec<(NodeId, FetchEntries)> {
        let empty = self.sources.iter().filter(|(_, source)| source.queue.is_empty());
        empty.filter_map(|(node, source)| Some((*node, source.fetch.clone()?))).collect()
    }

    /// Takes a wanted page. Fails if a correct node cannot have sent it.
    pub fn take(&mut self, node: NodeId, page: EntriesFetched) -> Result<(), &'static str> {
        let source = self.sources.get_mut(&node).ok_or("it was not asked")?;
        let mut fetch = source.fetch.take().ok_or("it was not asked")?;
        invariant!(source.queue.is_empty(), "a source's next page is taken only after its last is merged");
        let positions = || page.pieces.iter().map(|piece| &piece.at).chain(&page.next);
        let is_whole =
            |piece: &Piece| piece.whole.is_none() && piece.at.offset == 0 && fetch.covers(piece.at.key.routing);
        if !positions().is_sorted_by(|one, next| one < next)
            || positions().next().is_some_and(|first| Some(first) < fetch.from.as_ref())
            || (page.next.is_some() && page.next == fetch.from)
            || !page.pieces.iter().all(is_whole)
        {
            return Err("its page is out of order");
        }
        source.useless += u32::from(page.pieces.is_empty());
        if source.useless > USELESS_MAX {
            return Err("it has sent too many empty pages and invalid entries");
        }
        let is_due =
            |piece: &Piece| self.from.as_ref().is_none_or(|from| piece.at >= *from || *piece.at.name == *HEADER);
        source.queue = page.pieces.into_iter().filter(is_due).collect();
        fetch.from = page.next.clone().max(self.from.clone());
        if page.next.is_some() {
            source.fetch = Some(fetch);
        }
        Ok(())
    }

    /// The next entry, or `None` if a page is wanted first. Fails if a value cannot be decoded.
    pub fn next(&mut self, rules: &mut Rules<'_>) -> Result<Option<(EntryPosition, Bytes)>, String> {
        loop {
            // The next page of that source may start below every entry that is known.
            if self.sources.values().any(|source| source.queue.is_empty() && source.fetch.is_some()) {
                return Ok(None);
            }
            let fronts = self.sources.values().filter_map(|source| Some(&source.queue.front()?.at));
            let Some(at) = fronts.min().cloned() else { return Ok(None) };
            let Some(value) = self.pop(&at, rules)? else { continue };
            self.header.take_if(|(key, _)| *key != at.key);
            if *at.name == *HEADER {
                self.header = Some((at.key.clone(), value.clone()));
            }
            if self.from.as_ref().is_some_and(|from| at < *from) {
                continue;
            }
            let next = Some(EntryPosition { name: [&at.name[..], &[0]].concat().into(), ..at.clone() });
            invariant!(next > self.from, "the stream returns each entry once and in order");
            self.from = next;
            let header = self.header.as_ref().map(|(_, header)| &header[..]);
            if let Some(value) = rules.format.purge(at.key.table, header, rules.horizon)(&at.name, &value) {
                return Ok(Some((at, value)));
            }
        }
    }

    /// Removes the entry at `at` from all sources, and merges its valid values.
    fn pop(&mut self, at: &EntryPosition, rules: &mut Rules<'_>) -> Result<Option<Bytes>, String> {
        let mut merged = None::<Bytes>;
        let mut last = None;
        let mut holders = Vec::with_capacity(4);
        for (node, source) in
            self.sources.iter_mut().filter(|(_, source)| source.queue.front().is_some_and(|piece| piece.at == *at))
        {
            let value = source.queue.pop_front().map(|piece| piece.bytes);
            holders.push(source);
            // Replicas mostly agree, and screening a value may verify signatures.
            if value == last {
                continue;
            }
            last = value;
            let screened = last.as_ref().and_then(|value| (rules.screen)(at, value));
            if screened.as_ref().is_some_and(|value| rules.format.check(at.key.table, &at.name, value).is_err()) {
                return Err(format!(
                    "node {} has a row that cannot be decoded, in table {} at token {}; if all nodes run the release of \
                     this program, rebuild that node",
                    node.0, at.key.table.0, at.key.routing.token.0
                ));
            }
            merged = match (merged, screened) {
                (Some(one), Some(other)) => {
                    Some(rules.format.merge(at.key.table, &at.name, &one, &other).map_err(|error| error.to_string())?)
                }
                (one, other) => one.or(other),
            };
        }
        invariant!(!holders.is_empty(), "each round of the merge consumes an entry");
        paranoid!(
            holders.iter().all(|source| source.queue.front().is_none_or(|piece| piece.at > *at)),
            "no source has a second value for an entry that is merged"
        );
        if let ([only], None) = (&mut holders[..], &merged) {
            only.useless += 1;
        }
        Ok(merged)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use protocol::{Entry, Purge, TableId, Timestamp, Token, UnknownFormat};

    const DAMAGED: u8 = 99;

    /// A value is one byte, and the higher wins. A header deletes the values up to its own.
    struct Highest;

    impl RowFormat for Highest {
        fn entries(&self, _: TableId, _: Timestamp, _: &[u8]) -> Result<Vec<Entry>, UnknownFormat> {
            unreachable!("a merge applies no writes")
        }

        fn split(&self, _: TableId, _: &[u8]) -> Result<Vec<Entry>, UnknownFormat> {
            unreachable!("a merge migrates nothing")
        }

        fn merge(&self, _: TableId, _: &[u8], one: &[u8], other: &[u8]) -> Result<Bytes, UnknownFormat> {
            Ok(Bytes::copy_of(one.max(other)))
        }

        fn check(&self, _: TableId, _: &[u8], value: &[u8]) -> Result<(), UnknownFormat> {
            if value == [DAMAGED] { Err(UnknownFormat(String::new())) } else { Ok(()) }
        }

        fn purge<'h>(&self, _: TableId, header: Option<&'h [u8]>, _: Hlc) -> Purge<'h> {
            Box::new(move |_, value| (Some(&value[..]) > header).then(|| value.clone()))
        }
    }

    type Replica = BTreeMap<(i64, Option<u8>), u8>;

    fn position((token, name): (i64, Option<u8>)) -> EntryPosition {
        let key = Key::with_token(1, Token(token), TableId(64), b"p");
        EntryPosition { key, name: Vec::from_iter(name).into(), offset: 0 }
    }

    fn page(replica: &Replica, fetch: &FetchEntries, size: usize) -> EntriesFetched {
        let all =
            replica.iter().map(|(at, value)| Piece { at: position(*at), bytes: vec![*value].into(), whole: None });
        let mut rest = all.filter(|piece| Some(&piece.at) >= fetch.from.as_ref());
        let pieces = rest.by_ref().take(size).collect();
        EntriesFetched { pieces, next: rest.next().map(|piece| piece.at), ..EntriesFetched::default() }
    }

    fn merge_of(count: usize, from: Option<EntryPosition>) -> Merge {
        Merge::new((0..count as u32).map(|id| (NodeId(id), vec![Range::whole(1)])).collect(), from)
    }

    proptest! {
            #[test]
            fn the_stream_is_the_purged_union_wherever_it_is_restarted(
                replicas in prop::collection::vec(prop::collection::btree_map((0..3i64, prop::option::of(0..6u8)), 0..9u8, 0..12), 1..4),
                size in 1..4usize,
                restart_every in 1..20usize,
            ) {
                let mut union = Replica::new();
                for (at, value) in replicas.iter().flatten() {
                    union.insert(*at, *value.max(union.get(at).unwrap_or(&0)));
                }
                let live = union.iter().filter(|((token, _), value)| Some(*value) > union.get(&(*token, None)));
                let expected = Vec::from_iter(live.map(|(at, value)| (position(*at), Bytes::from(vec![*value]))));
                let mut rules = Rules { format: &Highest, horizon: Hlc(0), screen: &mut |_, value| Some(value.clone()) };
    let mut merge = merge_of(replicas.len(), None);
    let mut found = Vec::new();
                loop {
                    if let Some(entry) = merge.next(&mut rules).unwrap() {
                        found.push(entry);
                        if found.len() % restart_every == 0 {
                            merge = merge_of(replicas.len(), merge.position());
                        }
                    } else if let Some((node, fetch)) = merge.wanted().pop() {
                        merge.take(node, page(&replicas[node.0 as usize], &fetch, size)).unwrap();
                    } else {
                        break;
                    }
                }
                prop_assert_eq!(found, expected);
            }
        }

    #[test]
    fn a_value_that_cannot_be_decoded_fails_the_stream_and_names_its_node() {
        let replicas = [1, DAMAGED].map(|value| Replica::from([((7, Some(1)), value)]));
        let mut merge = merge_of(2, None);
        for (node, fetch) in merge.wanted() {
            merge.take(node, page(&replicas[node.0 as usize], &fetch, 1)).unwrap();
        }
        let mut rules = Rules { format: &Highest, horizon: Hlc(0), screen: &mut |_, value| Some(value.clone()) };
        let error = merge.next(&mut rules).unwrap_err();
        assert!(error.starts_with("node 1 has a row that cannot be decoded, in table 64 at token 7"), "{error}");
    }

    #[test]
    fn pages_that_go_backwards_or_nowhere_are_refused() {
        let replica = Replica::from([((1, Some(1)), 1), ((2, Some(1)), 1)]);
        let start = Some(position((2, None)));
        let mut reversed = page(&replica, &merge_of(1, None).wanted()[0].1, 2);
        assert!(merge_of(1, start.clone()).take(NodeId(0), reversed.clone()).is_err());
        reversed.pieces.reverse();
        assert!(merge_of(1, None).take(NodeId(0), reversed).is_err());
        assert!(
            merge_of(1, start.clone()).take(NodeId(0), EntriesFetched { next: start, ..Default::default() }).is_err()
        );
        let mut merge = merge_of(1, None);
        let empty = |token| EntriesFetched { next: Some(position((token, None))), ..Default::default() };
        assert_eq!(
            (0..).take_while(|token| merge.take(NodeId(0), empty(*token)).is_ok()).count(),
            USELESS_MAX as usize
        );
    }
}
