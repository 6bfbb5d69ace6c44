//! Finds the entries of one partition that may have the terms of a query, without going through the others.

use crate::buffer::Deltas;
use crate::buffer_index::Names;
use crate::layers::{Layers, merge_sorted};
use crate::{Buffer, Error, Scan, key, terms};
use protocol::message::IndexLookup;
use protocol::{Bytes, Key, Size, Span};

/// The first names of each lookup that show how sparse it is.
const SAMPLE: Size = Size::new("sampled names", 8, 1);

/// Reading a row by its name costs as much as stepping through this many.
const STEPS_PER_SEEK: usize = 4;

/// What a job knows of the terms in the write buffers, for one partition.
#[derive(Clone, Copy)]
pub(crate) struct Matching<'a> {
    pub(crate) key: &'a Key,
    pub(crate) sealed: Option<&'a Buffer>,
    /// The lookups for which the store has captured the names in its active buffer.
    pub(crate) active: &'a [(IndexLookup, Names)],
    /// The changes of a snapshot that no index of a buffer covers. If present, they stand in for `active`.
    pub(crate) unindexed: Option<&'a Deltas>,
}

/// The part of a partition that a read has yet to scan.
pub(crate) struct Rest {
    /// Not empty.
    pub(crate) span: Span,
    pub(crate) backwards: bool,
    /// The most buffered changes to test, and index keys to read for a range of terms, which has those of all partitions.
    pub(crate) keys_max: usize,
    /// Whether the read has found so many rows that it pays to test whether a scan is cheaper than the index.
    pub(crate) is_long: bool,
}

impl<'a> Matching<'a> {
    /// The names that may have the terms of one of the `lookups`, each with an empty value. It takes the lookup whose
    /// first names reach farthest. Returns `None` if no index can tell, or if a scan is cheaper.
    pub(crate) fn sparsest(
        self,
        layers: &Layers<'a>,
        lookups: &[IndexLookup],
        rest: &Rest,
    ) -> Result<Option<Scan<'a>>, Error> {
        let mut best: Option<(Bytes, Scan<'a>)> = None;
        for lookup in lookups {
            let Some(mut names) = self.names(layers, lookup, rest)? else { continue };
            let sample = names.by_ref().take(SAMPLE.get()).collect::<Result<Vec<_>, _>>()?;
            let reach = sample.get(SAMPLE.get() - 1).map(|(name, _)| name.clone());
            let names: Scan<'a> = Box::new(sample.into_iter().map(Ok).chain(names));
            let Some(reach) = reach else { return Ok(Some(names)) };
            if best.as_ref().is_none_or(|(known, _)| if rest.backwards { reach < *known } else { reach > *known }) {
                best = Some((reach, names));
            }
        }
        let Some((reach, names)) = best else { return Ok(None) };
        let is_dense = rest.is_long && is_near(layers, rest, &reach)?;
        Ok((!is_dense).then_some(names))
    }

    /// Returns `None` if the index is not built yet, or the range of `lookup` is too wide.
    fn names(self, layers: &Layers<'a>, lookup: &IndexLookup, rest: &Rest) -> Result<Option<Scan<'a>>, Error> {
        let Rest { span, backwards, .. } = rest;
        let captured = self.active.iter().find(|(captured, _)| captured == lookup).map(|(_, names)| names.clone());
        let Some(active) = captured.or_else(|| self.tested(layers, lookup, self.unindexed?, rest)) else {
            return Ok(None);
        };
        if layers.snapshot.summary()?.indexes.get(&lookup.id).is_none_or(|index| index.built_below.is_some()) {
            return Ok(None);
        }
        let stored = |term: &[u8]| {
            let prefix = key::partition_under(key::term_prefix(lookup.id, term), self.key);
            let keys = layers.snapshot.scan(&key::entries_in(&prefix, span), *backwards);
            keys.map(move |entry| entry.map(|(key, empty)| (Bytes::copy_of(&key[prefix.len()..]), empty)))
        };
        let mut names: Scan<'a> = Box::new(stored(terms::OVERFLOW));
        let mut in_range = Names::default();
        if lookup.is_one_term() {
            names = merge_sorted(names, stored(&lookup.start), *backwards, |_, _, _| Ok(Bytes::default()));
        } else {
            let Some(found) = self.stored_in_range(layers, lookup, rest.keys_max)? else { return Ok(None) };
            in_range = found;
        }
        let Some(sealed) = self.sealed_names(layers, lookup, rest) else { return Ok(None) };
        for known in [in_range, sealed, active] {
            let known = within(known, span.clone(), *backwards).map(|name| Ok((name, Bytes::default())));
            names = merge_sorted(names, known, *backwards, |_, _, _| Ok(Bytes::default()));
        }
        Ok(Some(names))
    }

    /// Returns `None` if the range of `lookup` has more than `keys_max` keys.
    fn stored_in_range(
        self,
        layers: &Layers<'_>,
        lookup: &IndexLookup,
        keys_max: usize,
    ) -> Result<Option<Names>, Error> {
        let span = key::terms_in(lookup);
        let mut names = Names::default();
        if span.is_empty() {
            return Ok(Some(names));
        }
        for (count, entry) in layers.snapshot.scan(&span, false).enumerate() {
            if count == keys_max {
                return Ok(None);
            }
            let (stored, _) = entry?;
            let (partition, name) = key::decode_indexed(self.key.table, &stored)?;
            if partition == *self.key {
                names.insert(Bytes::copy_of(name), ());
            }
        }
        Ok(Some(names))
    }

    /// A buffer that was sealed before the first lookup has no index, and its entries are tested one by one.
    fn sealed_names(self, layers: &Layers<'_>, lookup: &IndexLookup, rest: &Rest) -> Option<Names> {
        let Some(sealed) = self.sealed else { return Some(Names::default()) };
        let Some(deltas) = sealed.get(self.key) else { return Some(Names::default()) };
        sealed.names_with_term(self.key, lookup).or_else(|| self.tested(layers, lookup, deltas, rest))
    }

    /// Those of the `deltas` in `rest` that have a term of `lookup`; `None` if they are too many to test.
    fn tested(self, layers: &Layers<'_>, lookup: &IndexLookup, deltas: &Deltas, rest: &Rest) -> Option<Names> {
        let in_rest = || deltas.range(rest.span.bounds(), false);
        if in_rest().nth(rest.keys_max).is_some() {
            return None;
        }
        let indexer = layers.format.indexer(&lookup.definition)?;
        let wanted = lookup.terms();
        let mut names = Names::default();
        for (name, delta) in in_rest() {
            if delta
                .runs()
                .any(|run| terms::any(&terms::of(&indexer, self.key, name, run), |term| wanted.contains(term)))
            {
                names.insert(name.clone(), ());
            }
        }
        Some(names)
    }
}

/// Whether a scan of `rest` gets to `reach`, the last sampled name, for less than seeking each sampled name costs.
fn is_near(layers: &Layers<'_>, rest: &Rest, reach: &[u8]) -> Result<bool, Error> {
    let far = layers.scan(&rest.span, rest.backwards).take(SAMPLE.get() * STEPS_PER_SEEK).last().transpose()?;
    Ok(far.is_none_or(|(name, _)| if rest.backwards { *name <= *reach } else { *name >= *reach }))
}

fn within(names: Names, mut span: Span, backwards: bool) -> impl Iterator<Item = Bytes> {
    std::iter::from_fn(move || {
        if span.is_empty() {
            return None;
        }
        let name = names.range(span.bounds(), backwards).next()?.0.clone();
        span = beyond(&span, &name, backwards);
        Some(name)
    })
}

/// The part of `span` that a scan reaches after `name`.
pub(crate) fn beyond(span: &Span, name: &[u8], backwards: bool) -> Span {
    if backwards {
        Span { start: span.start.clone(), end: Some(Bytes::copy_of(name)) }
    } else {
        Span { start: key::successor(name), end: span.end.clone() }
    }
}
