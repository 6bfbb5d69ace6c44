//! Merges a partition's buffered changes with its stored entries.

use crate::buffer::Deltas;
use crate::{Error, Scan, Snapshot, key};
use protocol::{Bytes, Key, RowFormat, Span, TableId, invariant};

/// The current contents of one partition.
pub(crate) struct Layers<'a> {
    pub(crate) format: &'a dyn RowFormat,
    pub(crate) table: TableId,
    pub(crate) snapshot: &'a dyn Snapshot,
    prefix: Vec<u8>,
    buffered: Vec<&'a Deltas>,
}

impl<'a> Layers<'a> {
    pub(crate) fn new(
        format: &'a dyn RowFormat,
        snapshot: &'a dyn Snapshot,
        key: &Key,
        buffered: impl IntoIterator<Item = &'a Deltas>,
    ) -> Self {
        Self {
            format,
            table: key.table,
            snapshot,
            prefix: key::partition_prefix(key),
            buffered: buffered.into_iter().collect(),
        }
    }

    pub(crate) fn get(&self, name: &[u8]) -> Result<Option<Bytes>, Error> {
        let mut value = self.snapshot.get(&[&self.prefix, name].concat())?;
        for delta in self.buffered.iter().filter_map(|deltas| deltas.get(name)) {
            let delta = delta.merged(self.format, self.table, name)?;
            value = Some(match value {
                Some(value) => self.format.merge(self.table, name, &value, &delta)?,
                None => delta,
            });
        }
        Ok(value)
    }

    /// Like [`Self::scan`], in ascending order and until `visit` returns false. It copies no stored entry.
    pub(crate) fn visit(&self, names: &Span, visit: &mut dyn FnMut(&[u8], &[u8]) -> bool) -> Result<(), Error> {
        let Self { format, table, prefix, .. } = self;
        let span = key::entries_in(prefix, names);
        if self.buffered.is_empty() {
            return self.snapshot.visit(&span, &mut |stored, value| visit(&stored[prefix.len()..], value));
        }
        let buffered = self.over(Box::new(std::iter::empty()), names, false);
        let buffered = buffered.map(|entry| entry.map(|(name, value)| ([prefix, &name[..]].concat().into(), value)));
        let merge =
            |stored: &[u8], old: &[u8], new: &[u8]| Ok(format.merge(*table, &stored[prefix.len()..], old, new)?);
        visit_merged(self.snapshot, &span, buffered, merge, &mut |stored, value| visit(&stored[prefix.len()..], value))
    }

    /// The names and values in a non-empty span.
    pub(crate) fn scan(&self, names: &Span, backwards: bool) -> Scan<'a> {
        invariant!(!names.is_empty(), "a buffer is scanned only between ordered bounds");
        let name_start = self.prefix.len();
        let stored = self.snapshot.scan(&key::entries_in(&self.prefix, names), backwards);
        let stored = stored.map(move |entry| entry.map(|(key, value)| (Bytes::copy_of(&key[name_start..]), value)));
        self.over(Box::new(stored), names, backwards)
    }

    /// Merges the buffered changes in `names` into `stored`.
    fn over(&self, stored: Scan<'a>, names: &Span, backwards: bool) -> Scan<'a> {
        let format = self.format;
        let table = self.table;
        self.buffered.iter().fold(stored, |older, deltas| {
            let newer = deltas.range(names.bounds(), backwards);
            let newer = newer.map(move |(name, delta)| Ok((name.clone(), delta.merged(format, table, name)?)));
            merge_sorted(older, newer, backwards, move |name, old, new| Ok(format.merge(table, name, old, new)?))
        })
    }
}

/// Merges two sequences that are sorted in the same direction. `merge` combines the values of a key that is in both.
pub(crate) fn merge_sorted<'a>(
    older: Scan<'a>,
    newer: impl Iterator<Item = Result<(Bytes, Bytes), Error>> + 'a,
    backwards: bool,
    merge: impl Fn(&[u8], &[u8], &[u8]) -> Result<Bytes, Error> + 'a,
) -> Scan<'a> {
    let mut older = older.peekable();
    let mut newer = newer.peekable();
    Box::new(std::iter::from_fn(move || {
        let order = match (older.peek(), newer.peek()) {
            (Some(Ok((old, _))), Some(Ok((new, _)))) if backwards => new.cmp(old),
            (Some(Ok((old, _))), Some(Ok((new, _)))) => old.cmp(new),
            (None, _) | (_, Some(Err(_))) => return newer.next(),
            (Some(_), _) => return older.next(),
        };
        if order.is_ne() {
            return if order.is_lt() { older.next() } else { newer.next() };
        }
        let (key, new) = newer.next()?.ok()?;
        Some(older.next()?.and_then(|(_, old)| merge(&key, &old, &new)).map(|merged| (key, merged)))
    }))
}

/// Like [`Snapshot::visit`], with the `newer` entries of `span`. `merge` combines the values of a key that is in both.
pub(crate) fn visit_merged(
    snapshot: &dyn Snapshot,
    span: &Span,
    mut newer: impl Iterator<Item = Result<(Bytes, Bytes), Error>>,
    merge: impl Fn(&[u8], &[u8], &[u8]) -> Result<Bytes, Error>,
    visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
) -> Result<(), Error> {
    let mut next = newer.next().transpose()?;
    if next.is_none() {
        return snapshot.visit(span, visit);
    }
    // Visits the newer entries before a stored one, and then that. Returns whether `visit` wants more.
    let mut visit_up_to = |stored: Option<(&[u8], &[u8])>| {
        while let Some((key, new)) = next.take_if(|(key, _)| stored.is_none_or(|(stored, _)| **key <= *stored)) {
            next = newer.next().transpose()?;
            if let Some((_, old)) = stored.filter(|(stored, _)| *key == **stored) {
                return Ok(visit(&key, &merge(&key, old, &new)?));
            }
            if !visit(&key, &new) {
                return Ok(false);
            }
        }
        Ok::<_, Error>(stored.is_none_or(|(key, value)| visit(key, value)))
    };
    let mut wants_more = Ok(true);
    snapshot.visit(span, &mut |key, value| {
        wants_more = visit_up_to(Some((key, value)));
        matches!(wants_more, Ok(true))
    })?;
    if wants_more? {
        visit_up_to(None)?;
    }
    Ok(())
}
