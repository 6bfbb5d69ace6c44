//! Expands the values of a WHERE clause into partition keys and clustering slices, one per combination of IN values.

use super::source::{KEY_MAX, KeyPart, Known, Value};
use super::{PartitionUse, RING_END, RowsUse, TableUse, Template, slices};
use crate::plan::{Slice, Slices};
use cql_syntax::ast::Comparison;
use cql_value::error::{At, Error};
use protocol::{Key, Token};
use smallvec::SmallVec;
use std::borrow::Cow;
use std::collections::BTreeMap;

/// Indices into the plan's keys.
pub(super) type KeyIndices = SmallVec<usize, 1>;

/// The most rows or partitions that one WHERE clause may name.
const COMBINATIONS_MAX: usize = 10_000;

/// The most bytes of the keys that one WHERE clause may name. IN repeats the values of the other key columns.
const COMBINED_BYTES_MAX: usize = 16 << 20;

/// The most memory that the partition keys of all statements of a batch may take, before duplicates are removed.
const NAMED_BYTES_MAX: usize = 64 << 20;

/// Returns the sorted, unique keys of all uses of partitions, and for each use the indices of its keys in value order.
/// `listed` holds the keys that a scan found.
pub(super) fn keys(
    template: &Template,
    values: &[Value<'_>],
    listed: &[Key],
) -> Result<(Vec<Key>, Vec<KeyIndices>), Error> {
    let Template { partitions: uses, tables, token_bounds, .. } = template;
    let mut found: Vec<Key> = Vec::with_capacity(uses.len());
    let mut ends = Vec::with_capacity(uses.len());
    let mut bytes = 0;
    for of in uses {
        let start = found.len();
        if of.parts.is_empty() && !template.derived.is_empty() {
            // Each placeholder differs from all other keys.
            found.push(Key::with_token(tables[of.table].group, Token(start as i64), tables[of.table].id, &[]));
        } else if of.parts.is_empty() {
            found.extend_from_slice(listed);
        } else {
            of.keys(&tables[of.table], values, &mut found)?;
        }
        // Only a SELECT has these, and it has one use.
        for (comparison, bound) in token_bounds {
            let token = bound.token(&tables[of.table], values)?;
            if token != RING_END || *comparison == Comparison::Eq {
                found.retain(|key| comparison.holds(key.routing.token.cmp(&token)));
            }
        }
        ends.push(found.len());
        bytes += found[start..].iter().map(|key| size_of::<Key>() + key.partition.len()).sum::<usize>();
        if bytes > NAMED_BYTES_MAX {
            let count = found.len();
            let message = format!(
                "the statements name at least {count} partition keys, which take more than {NAMED_BYTES_MAX} bytes; split them"
            );
            return Err(Error::invalid(At::NOWHERE, message));
        }
    }
    let mut keys = found.clone();
    keys.sort_unstable();
    keys.dedup();
    let mut start = 0;
    let key_indices = ends.into_iter().map(|end| {
        let found = &found[std::mem::replace(&mut start, end)..end];
        found.iter().map(|key| keys.binary_search(key).unwrap_or_default()).collect()
    });
    let key_indices = key_indices.collect();
    Ok((keys, key_indices))
}

/// Whether any key column is restricted by an empty IN list. Values given by `=` are not evaluated.
fn names_nothing(parts: &[KeyPart], values: &[Value<'_>]) -> Result<bool, Error> {
    for part in parts.iter().filter(|part| !part.is_one()) {
        if part.values(values)?.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}

impl PartitionUse {
    /// The token of the partition key, which must have one value per column.
    pub(super) fn token(&self, table: &TableUse, values: &[Value<'_>]) -> Result<Token, Error> {
        let known = self.parts.iter().map(|part| part.values(values)).collect::<Result<Chosen<'_>, _>>()?;
        let only: SmallVec<&[u8], 2> = known.iter().filter_map(|values| values.first().map(|value| &**value)).collect();
        if matches!(only[..], [[]]) {
            return Ok(RING_END);
        }
        Ok(self.key(table, &only)?.routing.token)
    }

    pub(super) fn is_empty(&self, values: &[Value<'_>]) -> Result<bool, Error> {
        names_nothing(&self.parts, values)
    }

    fn keys(&self, table: &TableUse, values: &[Value<'_>], out: &mut Vec<Key>) -> Result<(), Error> {
        let known = self.parts.iter().map(|part| part.values(values)).collect::<Result<Chosen<'_>, _>>()?;
        if self.parts.iter().all(KeyPart::is_one) {
            let only: SmallVec<&[u8], 2> = known.iter().map(|values| &*values[0]).collect();
            out.push(self.key(table, &only)?);
            return Ok(());
        }
        let mut ordered = Vec::new();
        for choice in combinations(&self.parts, &known)? {
            let mut order = Vec::new();
            for (part, value) in self.parts.iter().zip(&choice) {
                part.ty.put_ordered(&mut order, value, false);
            }
            ordered.push((order, self.key(table, &choice)?));
        }
        ordered.sort();
        ordered.dedup();
        out.extend(ordered.into_iter().map(|(_, key)| key));
        Ok(())
    }

    /// Serializes one value per partition key column into a key.
    fn key(&self, table: &TableUse, choice: &[&[u8]]) -> Result<Key, Error> {
        if let ([part], [value]) = (&self.parts[..], choice) {
            if value.is_empty() {
                return Err(Error::invalid(part.at, format!("key column {} may not be empty", part.name)));
            }
            return Ok(Key::new(table.group, table.id, value));
        }
        let whole = join_partition(choice);
        if whole.len() > KEY_MAX {
            let at = self.parts.first().map_or(At::NOWHERE, |part| part.at);
            return Err(Error::invalid(at, format!("the partition key has more than {KEY_MAX} bytes")));
        }
        Ok(Key::new(table.group, table.id, &whole))
    }
}

/// Serializes the values of a partition key. The caller must refuse a result above [`KEY_MAX`].
pub(crate) fn join_partition(values: &[impl AsRef<[u8]>]) -> Vec<u8> {
    if let [only] = values {
        return only.as_ref().to_vec();
    }
    let mut whole = Vec::new();
    for value in values.iter().map(AsRef::as_ref) {
        whole.extend_from_slice(&(value.len() as u16).to_be_bytes());
        whole.extend_from_slice(value);
        whole.push(0);
    }
    whole
}

/// The allowed values of each key column.
type Chosen<'v> = SmallVec<Known<'v>, 2>;

/// The Cartesian product of the key columns' values.
fn combinations<'k>(parts: &[KeyPart], known: &'k [Known<'_>]) -> Result<Vec<Vec<&'k [u8]>>, Error> {
    let mut choices: Vec<Vec<&[u8]>> = vec![Vec::new()];
    for (part, values) in parts.iter().zip(known) {
        let count = choices.len() * values.len();
        if count > COMBINATIONS_MAX {
            let message = format!(
                "IN names more than {COMBINATIONS_MAX} key combinations (at least {count}); split the statement"
            );
            return Err(Error::invalid(part.at, message));
        }
        let with = |choice: &Vec<&'k [u8]>, value: &'k Cow<'_, [u8]>| [&choice[..], &[&**value]].concat();
        choices = choices.iter().flat_map(|choice| values.iter().map(move |value| with(choice, value))).collect();
    }
    let bytes: usize = choices.iter().flatten().map(|value| value.len()).sum();
    if bytes > COMBINED_BYTES_MAX {
        let message =
            format!("the keys that IN selects have {bytes} bytes, more than {COMBINED_BYTES_MAX}; split the statement");
        return Err(Error::invalid(parts.first().map_or(At::NOWHERE, |part| part.at), message));
    }
    Ok(choices)
}

impl RowsUse {
    /// The number of clustering columns in the prefix.
    pub(crate) fn width(&self) -> usize {
        self.prefix.iter().map(KeyPart::width).sum()
    }

    /// Whether the restrictions exclude every row.
    pub(super) fn is_empty(&self, values: &[Value<'_>]) -> Result<bool, Error> {
        if self.bounds.is_empty() {
            return names_nothing(&self.prefix, values);
        }
        let is_empty = |slice: &Slice<'_>| match slice {
            Slice::Prefix(_) => false,
            Slice::Between(start, end) => end.as_ref().is_some_and(|end| end <= start),
        };
        Ok(self.slices(values)?.iter().all(is_empty))
    }

    /// The encoded clustering keys or key prefixes, sorted and unique.
    pub(super) fn prefixes(&self, values: &[Value<'_>]) -> Result<SmallVec<Vec<u8>, 1>, Error> {
        let known = self.prefix.iter().map(|part| part.values(values)).collect::<Result<Chosen<'_>, _>>()?;
        if self.prefix.iter().all(KeyPart::is_one) {
            return Ok([self.ordered(known.iter().map(|values| &*values[0]))].into());
        }
        let choices = combinations(&self.prefix, &known)?;
        let mut prefixes: SmallVec<Vec<u8>, 1> =
            choices.iter().map(|choice| self.ordered(choice.iter().copied())).collect();
        prefixes.sort();
        prefixes.dedup();
        Ok(prefixes)
    }

    /// The clustering values of each row as the client wrote them, in the order of [`Self::prefixes`].
    pub(super) fn as_written(&self, values: &[Value<'_>]) -> Result<Vec<Vec<Vec<u8>>>, Error> {
        let known = self.prefix.iter().map(|part| part.values(values)).collect::<Result<Chosen<'_>, _>>()?;
        let mut rows = BTreeMap::new();
        for choice in combinations(&self.prefix, &known)? {
            rows.entry(self.ordered(choice.iter().copied())).or_insert(choice);
        }
        let columns = |choice: Vec<&[u8]>| {
            self.prefix
                .iter()
                .zip(choice)
                .flat_map(|(part, value)| part.columns(value))
                .map(|(.., value)| value.to_vec())
                .collect()
        };
        Ok(rows.into_values().map(columns).collect())
    }

    fn ordered<'c>(&self, choice: impl Iterator<Item = &'c [u8]>) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.prefix.len() * 16);
        for (part, value) in self.prefix.iter().zip(choice) {
            part.columns(value)
                .into_iter()
                .for_each(|(ty, descending, value)| ty.put_ordered(&mut out, value, descending));
        }
        out
    }

    pub(crate) fn slices<'v>(&self, values: &[Value<'_>]) -> Result<Slices<'v>, Error> {
        let prefixes = self.prefixes(values)?;
        if self.bounds.is_empty() {
            return Ok(prefixes.into_iter().map(|prefix| Slice::Prefix(Cow::Owned(prefix))).collect());
        }
        // Each slice repeats the bounds.
        let mut bytes = 0;
        let mut counted = |slice: Slice<'v>| {
            bytes += slice.size();
            if bytes <= COMBINED_BYTES_MAX {
                return Ok(slice);
            }
            let message = format!("the ranges of rows have more than {COMBINED_BYTES_MAX} bytes; split the statement");
            Err(Error::invalid(self.bounds[0].1.at, message))
        };
        if self.bounds.iter().all(|(comparison, part)| *comparison != Comparison::Ne && part.tuple.is_empty()) {
            return prefixes.into_iter().map(|prefix| counted(self.slice(prefix, values)?)).collect();
        }
        let ranges = slices::ranges(&self.bounds, values)?;
        if prefixes.len() * ranges.len() > COMBINATIONS_MAX {
            let message =
                format!("the restrictions select more than {COMBINATIONS_MAX} ranges of rows; split the statement");
            return Err(Error::invalid(self.bounds[0].1.at, message));
        }
        let all = prefixes.iter().flat_map(|prefix| ranges.iter().map(|range| slices::after(prefix, range)));
        all.map(|(start, end)| counted(Slice::Between(start.into(), end.map(Cow::Owned)))).collect()
    }

    /// The slice of rows that start with `prefix` and satisfy all bounds.
    fn slice<'v>(&self, prefix: Vec<u8>, values: &[Value<'_>]) -> Result<Slice<'v>, Error> {
        let mut end = successor(&prefix);
        let mut start = prefix.clone();
        for (comparison, part) in &self.bounds {
            let mut at = prefix.clone();
            for value in part.values(values)? {
                part.ty.put_ordered(&mut at, &value, part.descending);
            }
            let comparison = if part.descending { comparison.mirrored() } else { *comparison };
            let after = successor(&at);
            match comparison {
                Comparison::Gt => match after {
                    Some(after) => start = start.max(after),
                    None => end = Some(start.clone()),
                },
                Comparison::Ge => start = start.max(at),
                Comparison::Lt => end = lower_end(end, Some(at)),
                Comparison::Le => end = lower_end(end, after),
                Comparison::Eq | Comparison::Ne => {}
            }
        }
        Ok(Slice::Between(Cow::Owned(start), end.map(Cow::Owned)))
    }
}

/// The lower of two end bounds; `None` is unbounded.
pub(super) fn lower_end(one: Option<Vec<u8>>, other: Option<Vec<u8>>) -> Option<Vec<u8>> {
    match (one, other) {
        (Some(one), Some(other)) => Some(one.min(other)),
        (one, other) => one.or(other),
    }
}

/// The smallest byte string greater than all that start with `prefix`; `None` if there is none.
pub(crate) fn successor(prefix: &[u8]) -> Option<Vec<u8>> {
    let kept = prefix.iter().rposition(|byte| *byte != 0xff)?;
    let mut next = prefix[..=kept].to_vec();
    next[kept] += 1;
    Some(next)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn successor_is_the_least_upper_bound_of_a_prefix(prefix: Vec<u8>, tail: Vec<u8>, other: Vec<u8>) {
            let longer = [&prefix[..], &tail].concat();
            match successor(&prefix) {
                Some(end) => {
                    prop_assert!(longer < end);
                    prop_assert!(other >= end || other < prefix || other.starts_with(&prefix));
                }
                None => prop_assert!(prefix.iter().all(|byte| *byte == 0xff)),
            }
        }
    }
}
