//! The two readers of a partition: one that uses only the cache, and one that continues on the disk.

use crate::Error;
use crate::buffer::ENTRY_OVERHEAD;
use crate::cached_partition::{CachedPartition, Fill, Lookup};
use crate::key::successor;
use crate::layers::Layers;
use crate::matching::{Matching, Rest, beyond};
use protocol::message::IndexLookup;
use protocol::{Bytes, HEADER, PartitionReader, Size, Span, invariant};

/// After a scan has stopped, this many more entries or bytes are read for the cache.
const AHEAD_ENTRIES: Size = Size::new("read-ahead", 32, 1);
const AHEAD_BYTES: usize = 16 << 10;

/// See [`FillBudget::large`].
const LARGE_ROW_BYTES: usize = 512 << 10;

/// A scan for a term steps through this many entries before it turns to the index. The cache thus serves a narrow
/// partition alone.
const STEPS_MAX: Size = Size::new("steps of a scan", 8, 1);

/// After this many times as many entries, it chooses between the indexes and the partition again.
const STEPS_GROWTH: usize = 4;

/// A range of terms may have this many keys for each entry that the scan has stepped through. A key costs far less than an
/// entry, so trying the range costs about as much as the scan that it could save.
const KEYS_PER_STEP: Size = Size::new("index keys for a step", 16, 1);

/// Scans up to `steps_max` entries. Returns the rest of `span` if `visit` wants more.
fn scan_first(
    reader: &mut dyn PartitionReader,
    span: &Span,
    backwards: bool,
    steps_max: usize,
    visit: &mut dyn FnMut(&[u8], &Bytes) -> bool,
) -> Option<Span> {
    let mut steps = 0;
    let mut rest = None;
    reader.scan(span, backwards, &mut |name, value| {
        steps += 1;
        let wants_more = visit(name, value);
        if wants_more && steps == steps_max {
            rest = Some(beyond(span, name, backwards));
        }
        wants_more && steps < steps_max
    });
    rest.filter(|rest| !rest.is_empty())
}

/// Reads on the store's thread, until the first miss.
pub(crate) struct CacheReader<'a> {
    pub(crate) cached: &'a CachedPartition,
    pub(crate) has_missed: bool,
    /// The terms that the read has scanned for, if it has missed.
    pub(crate) lookups: Vec<IndexLookup>,
}

impl PartitionReader for CacheReader<'_> {
    fn get(&mut self, name: &[u8]) -> Option<Bytes> {
        match self.cached.lookup(name) {
            Lookup::Present(value) if !self.has_missed => return Some(value),
            Lookup::Unknown => self.has_missed = true,
            _ => {}
        }
        None
    }

    fn scan(&mut self, span: &Span, backwards: bool, visit: &mut dyn FnMut(&[u8], &Bytes) -> bool) {
        if !self.has_missed && !span.is_empty() {
            self.has_missed = self.cached.scan(span, backwards, visit).is_some();
        }
    }

    fn scan_terms(
        &mut self,
        lookups: &[IndexLookup],
        span: &Span,
        backwards: bool,
        visit: &mut dyn FnMut(&[u8], &Bytes) -> bool,
    ) {
        let has_more = scan_first(self, span, backwards, STEPS_MAX.get(), visit).is_some();
        self.has_missed |= has_more;
        if self.has_missed && self.lookups.is_empty() {
            self.lookups = lookups.to_vec();
        }
    }
}

/// The bytes of cache memory that further fills may take.
#[derive(Clone, Copy, Default)]
pub(crate) struct FillBudget {
    pub(crate) ordinary: usize,
    /// For rows of at least [`LARGE_ROW_BYTES`] that `ordinary` does not cover. Each read of a row that the cache never
    /// gets would copy all of it.
    pub(crate) large: usize,
}

impl FillBudget {
    /// Charges an entry. Returns false if it does not fit.
    fn take(&mut self, name: &[u8], value: &[u8]) -> bool {
        let bytes = ENTRY_OVERHEAD + name.len() + value.len();
        if bytes <= self.ordinary {
            self.ordinary -= bytes;
        } else if (LARGE_ROW_BYTES..=self.large).contains(&bytes) {
            self.large -= bytes;
        } else {
            return false;
        }
        true
    }
}

/// Reads on an I/O thread, and records what the cache should learn.
pub(crate) struct DiskReader<'a> {
    cached: &'a CachedPartition,
    layers: Layers<'a>,
    matching: Matching<'a>,
    header: Option<Bytes>,
    fills: Vec<Fill>,
    pub(crate) fill_budget: FillBudget,
    error: Option<Error>,
}

impl<'a> DiskReader<'a> {
    pub(crate) fn new(
        cached: &'a CachedPartition,
        layers: Layers<'a>,
        matching: Matching<'a>,
        mut fill_budget: FillBudget,
    ) -> Result<Self, Error> {
        let header = match cached.lookup(HEADER) {
            Lookup::Present(header) => Some(header),
            Lookup::Absent => None,
            Lookup::Unknown => layers.get(HEADER)?,
        };
        // The header comes first even if it is cached now, because the partition may be evicted meanwhile.
        let mut fills = Vec::new();
        if fill_budget.take(HEADER, header.as_deref().unwrap_or_default()) {
            fills.push(Fill::Point(Bytes::default(), header.clone()));
        } else {
            fill_budget = FillBudget::default();
        }
        Ok(Self { cached, layers, matching, header, fills, fill_budget, error: None })
    }

    /// Returns the fills, or the error that cut the read short.
    pub(crate) fn finish(self) -> Result<Vec<Fill>, Error> {
        let is_header = |fill: &Fill| matches!(fill, Fill::Point(name, _) if **name == *HEADER);
        invariant!(self.fills.first().is_none_or(is_header), "the cache gets no row without its partition's header");
        self.error.map_or(Ok(self.fills), Err)
    }

    fn try_get(&mut self, name: &[u8]) -> Result<Option<Bytes>, Error> {
        match self.cached.lookup(name) {
            Lookup::Present(value) => return Ok(Some(value)),
            Lookup::Absent => return Ok(None),
            Lookup::Unknown => {}
        }
        let Layers { format, table, .. } = self.layers;
        let is_void = |value: &Bytes| format.is_void(table, self.header.as_deref())(name, value);
        let value = self.layers.get(name)?.filter(|value| !is_void(value));
        if self.fill_budget.take(name, value.as_deref().unwrap_or_default()) {
            self.fills.push(Fill::Point(Bytes::copy_of(name), value.clone()));
        }
        Ok(value)
    }

    /// Visits some entries of `rest`, through an index if one can tell. Returns the others if `visit` wants more.
    fn try_scan_terms(
        &mut self,
        lookups: &[IndexLookup],
        rest: &Rest,
        steps_max: usize,
        visit: &mut dyn FnMut(&[u8], &Bytes) -> bool,
    ) -> Result<Option<Span>, Error> {
        let Some(names) = self.matching.sparsest(&self.layers, lookups, rest)? else {
            return Ok(scan_first(self, &rest.span, rest.backwards, steps_max, visit));
        };
        for (steps, entry) in (1..).zip(names) {
            let (name, _) = entry?;
            if self.try_get(&name)?.is_some_and(|value| !visit(&name, &value)) {
                break;
            }
            if steps == steps_max {
                return Ok(Some(beyond(&rest.span, &name, rest.backwards)).filter(|span| !span.is_empty()));
            }
        }
        Ok(None)
    }

    fn try_scan(
        &mut self,
        span: Span,
        backwards: bool,
        visit: &mut dyn FnMut(&[u8], &Bytes) -> bool,
    ) -> Result<(), Error> {
        let is_void = self.layers.format.is_void(self.layers.table, self.header.as_deref());
        let mut entries = Vec::new();
        // The first entry that the fill leaves out.
        let mut cut: Option<Bytes> = None;
        // The entries and bytes read since `visit` returned false.
        let mut ahead: Option<(usize, usize)> = None;
        let fill_budget = &mut self.fill_budget;
        // Returns whether the scan goes on.
        let mut take = |name: Bytes, value: Bytes| {
            let is_kept = !is_void(&name, &value);
            if let Some((count, bytes)) = &mut ahead {
                *count += 1;
                *bytes += value.len();
                if *count > AHEAD_ENTRIES.get() || *bytes > AHEAD_BYTES {
                    cut.get_or_insert(name);
                    return false;
                }
            } else if is_kept && !visit(&name, &value) {
                ahead = Some((0, 0));
            }
            match cut {
                None if is_kept && fill_budget.take(&name, &value) => entries.push((name, value)),
                None if is_kept => cut = Some(name),
                _ => {}
            }
            // Otherwise the cache would get none of the entries ahead.
            cut.is_none() || ahead.is_none()
        };
        if backwards {
            for entry in self.layers.scan(&span, true) {
                let (name, value) = entry?;
                if !take(name, value) {
                    break;
                }
            }
        } else {
            self.layers.visit(&span, &mut |name, value| take(Bytes::copy_of(name), Bytes::copy_of(value)))?;
        }
        let known = match cut {
            None => span,
            Some(cut) if backwards => Span { start: successor(&cut), ..span },
            Some(cut) => Span { end: Some(cut), ..span },
        };
        // The span itself takes a slot at each end.
        if self.fill_budget.take(&known.start, &[]) || !entries.is_empty() {
            self.fills.push(Fill::Range(known, entries));
        }
        Ok(())
    }
}

impl PartitionReader for DiskReader<'_> {
    fn get(&mut self, name: &[u8]) -> Option<Bytes> {
        if self.error.is_some() {
            return None;
        }
        if name == HEADER {
            return self.header.clone();
        }
        match self.try_get(name) {
            Ok(value) => value,
            Err(error) => {
                self.error = Some(error);
                None
            }
        }
    }

    fn scan(&mut self, span: &Span, backwards: bool, visit: &mut dyn FnMut(&[u8], &Bytes) -> bool) {
        if self.error.is_none()
            && !span.is_empty()
            && let Some(rest) = self.cached.scan(span, backwards, visit)
        {
            self.error = self.try_scan(rest, backwards, visit).err();
        }
    }

    fn scan_terms(
        &mut self,
        lookups: &[IndexLookup],
        span: &Span,
        backwards: bool,
        visit: &mut dyn FnMut(&[u8], &Bytes) -> bool,
    ) {
        let mut steps = STEPS_MAX.get();
        let mut left = scan_first(self, span, backwards, steps, visit);
        while let Some(span) = left.take()
            && self.error.is_none()
        {
            let keys_max = steps.saturating_mul(KEYS_PER_STEP.get());
            let rest = Rest { span, backwards, keys_max, is_long: steps > STEPS_MAX.get() };
            steps = steps.saturating_mul(STEPS_GROWTH);
            match self.try_scan_terms(lookups, &rest, steps, visit) {
                Ok(span) => left = span,
                Err(error) => self.error = Some(error),
            }
        }
    }
}
