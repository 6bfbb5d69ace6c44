//! Finds the entries of one partition that may have a term of an index, without going through the others.

use crate::buffer::Deltas;
use crate::buffer_index::Names;
use crate::layers::{Layers, merge_sorted};
use crate::{Buffer, Error, Scan, Summary, key, terms};
use protocol::message::IndexLookup;
use protocol::{Bytes, Key, Span};

/// What a job knows of the terms in the write buffers, for one partition.
#[derive(Clone, Copy)]
pub(crate) struct Matching<'a> {
    pub(crate) key: &'a Key,
    pub(crate) sealed: Option<&'a Buffer>,
    /// The lookup for which the store has captured the names in its active buffer.
    pub(crate) active: Option<&'a (IndexLookup, Names)>,
}

impl<'a> Matching<'a> {
    /// The names in the non-empty `span` that may have the first term of `lookup`, each with an empty value. Returns
    /// `None` if the index cannot tell, because it is not built yet.
    pub(crate) fn names(
        self,
        layers: &Layers<'a>,
        lookup: &IndexLookup,
        span: &Span,
        backwards: bool,
    ) -> Result<Option<Scan<'a>>, Error> {
        let Some((_, active)) = self.active.filter(|(captured, _)| captured == lookup) else { return Ok(None) };
        if Summary::read(layers.snapshot)?.indexes.get(&lookup.id).is_none_or(|index| index.built_below.is_some()) {
            return Ok(None);
        }
        let Some(sealed) = self.sealed_names(layers, lookup) else { return Ok(None) };
        let stored = |term: &[u8]| {
            let prefix = key::partition_under(key::term_prefix(lookup.id, term), self.key);
            let keys = layers.snapshot.scan(&key::entries_in(&prefix, span), backwards);
            keys.map(move |entry| entry.map(|(key, empty)| (Bytes::copy_of(&key[prefix.len()..]), empty)))
        };
        let mut names = merge_sorted(Box::new(stored(&lookup.start)), stored(terms::OVERFLOW), backwards, |_, _, _| {
            Ok(Bytes::default())
        });
        for buffered in [sealed, active.clone()] {
            let buffered = within(buffered, span.clone(), backwards).map(|name| Ok((name, Bytes::default())));
            names = merge_sorted(names, buffered, backwards, |_, _, _| Ok(Bytes::default()));
        }
        Ok(Some(names))
    }

    /// A buffer that was sealed before the first lookup has no index, and its entries are tested one by one.
    fn sealed_names(self, layers: &Layers<'_>, lookup: &IndexLookup) -> Option<Names> {
        let Some(sealed) = self.sealed else { return Some(Names::default()) };
        if let Some(names) = sealed.names_with_term(self.key, lookup) {
            return Some(names);
        }
        let indexer = layers.format.indexer(&lookup.definition)?;
        let all = Span::default();
        let mut names = Names::default();
        for (name, delta) in sealed.get(self.key).into_iter().flat_map(|of: &Deltas| of.range(all.bounds(), false)) {
            if delta
                .runs()
                .any(|run| terms::any(&terms::of(&indexer, self.key, name, run), |term| *term == *lookup.start))
            {
                names.insert(name.clone(), ());
            }
        }
        Some(names)
    }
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
