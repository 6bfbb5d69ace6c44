//! The keys of a unique index, and the messages that quote their values.
//!
//! A unique index holds only the primary key of the row. Writes of other columns then need no guess. A lookup pays with
//! a second partition.

use super::Statement;
use super::views_and_images::View;
use crate::plan::{Op, Plan, PlanWrite, Value};
use crate::row::RowWrite;
use crate::template::KEY_MAX;
use cql_value::encoding::Reader;
use cql_value::error::{At, Error};
use cql_value::{Analyzer, Type, partition_component};
use protocol::{Key, TableId};
use sha2::{Digest, Sha256};
use std::borrow::Cow;

/// How many characters of a value a message quotes.
const SHOWN_MAX: usize = 100;

/// The partition key under which a unique index has some values. Equal values have equal keys, as 1.0 and 1.00 do.
#[derive(Default)]
pub(crate) struct IndexKey<'t> {
    /// The key in a program of the first layout, which may be too long.
    pub(crate) ordered: Vec<u8>,
    types: smallvec::SmallVec<&'t Type, 2>,
}

impl<'t> IndexKey<'t> {
    pub(crate) fn push(&mut self, ty: &'t Type, analyzer: Analyzer, value: &[u8]) {
        ty.put_ordered(&mut self.ordered, &compared(analyzer, value), false);
        self.types.push(ty);
    }

    /// The ordered bytes, or their hash if they are too long for a key.
    pub(crate) fn shortened(self) -> Vec<u8> {
        if self.ordered.len() <= KEY_MAX {
            return self.ordered;
        }
        let mut hash = Sha256::digest(&self.ordered).to_vec();
        // The hash must not be the key of other values. No such key is a prefix of another.
        if values_in(self.types.iter().copied(), &hash).is_some() {
            hash.push(0);
        }
        hash
    }
}

/// `value` as a unique index compares it. The lower case of Σ depends on its place in a word, so an index that ignores
/// case takes both forms for one letter.
fn compared(analyzer: Analyzer, value: &[u8]) -> Cow<'_, [u8]> {
    let text = analyzer.apply(value);
    let ignores_case = analyzer.apply(b"A").starts_with(b"a");
    if !ignores_case {
        return text;
    }
    let folded = String::from_utf8_lossy(&text).replace('ς', "σ");
    Cow::Owned(folded.into_bytes())
}

/// Whether `entry` of a unique index belongs to another row than the one that `claim` names.
pub(super) fn names_another_row(entry: &RowWrite, claim: &RowWrite) -> bool {
    entry.live && !entry.cells.iter().map(|cell| &cell.value).eq(claim.cells.iter().map(|cell| &cell.value))
}

/// `None` if the key is a hash.
fn values_in<'t>(types: impl Iterator<Item = &'t Type>, key: &[u8]) -> Option<Vec<Vec<u8>>> {
    let mut from = Reader(key);
    let values = types.map(|ty| ty.take_ordered(&mut from, false)).collect::<Option<_>>()?;
    from.end(values)
}

pub(super) fn abridged_json(ty: &Type, value: &[u8]) -> String {
    let mut text = String::new();
    ty.put_json(&mut text, Some(value));
    if let Some((end, _)) = text.char_indices().nth(SHOWN_MAX) {
        text.replace_range(end.., "…");
    }
    text
}

/// The values that have this key in `index`.
pub(super) fn shown(index: &View, key: &Key) -> String {
    let types = || index.indexed().map(|(column, _)| &column.ty);
    let Some(values) = values_in(types(), &key.partition) else { return "a very long value".to_owned() };
    let text = Vec::from_iter(types().zip(&values).map(|(ty, value)| abridged_json(ty, value))).join(", ");
    if values.len() > 1 { format!("({text})") } else { text }
}

/// The constant that `write` gives to a column of its table.
fn constant_of(plan: &Plan<'_>, write: &PlanWrite<'_>, column: usize) -> Option<Vec<u8>> {
    let key = &plan.steps.keys[write.key];
    let table = &plan.tables[key.table];
    if column >= table.partition_count + table.clustering_count {
        let assigned = write.assignments.iter().find(|assigned| assigned.column == column && assigned.op == Op::Set)?;
        return if let Value::Bytes(value) = &assigned.value { Some(value.to_vec()) } else { None };
    }
    // The plan has only a placeholder for a derived key.
    if key.partition.is_empty() {
        return None;
    }
    if column < table.partition_count {
        return partition_component(&key.partition, column, table.partition_count).map(|value| value.to_vec());
    }
    let mut from = Reader(&write.clustering);
    for earlier in &table.columns[table.partition_count..column] {
        earlier.ty.skip_ordered(&mut from, earlier.descending)?;
    }
    table.columns[column].ty.take_ordered(&mut from, table.columns[column].descending)
}

/// `column = value` for each value of `key` that `statement` itself writes to the table `base`. The client may lack the
/// permission to read the others.
fn sent_values(index: &View, key: &Key, base: TableId, statement: &Statement) -> Option<Vec<String>> {
    let plan = statement.decode()?;
    let table = plan.tables.iter().position(|table| table.id == base)?;
    let columns = &plan.tables[table].columns;
    let values = values_in(index.indexed().map(|(column, _)| &column.ty), &key.partition)?;
    let mut sent = Vec::new();
    for ((column, analyzer), value) in index.indexed().zip(values) {
        let Some(position) = columns.iter().position(|own| own.id == column.id) else { continue };
        let writes = plan.steps.writes.iter().filter(|write| plan.steps.keys[write.key].table == table);
        let mut constants = writes.filter_map(|write| constant_of(&plan, write, position));
        if let Some(constant) =
            constants.find(|constant| column.ty.compare(&compared(analyzer, constant), &value).is_eq())
        {
            sent.push(format!("{} = {}", columns[position].name, abridged_json(&column.ty, &constant)));
        }
    }
    Some(sent)
}

/// The error for a second row with this `key`. `cause` is the base table and the statement, if the program records them.
pub(super) fn duplicate(index: &View, key: &Key, cause: Option<(TableId, &Statement)>) -> Error {
    let mut message =
        format!("{} {}: another row has it; nothing was written", crate::Rejection::Duplicate.prefix(), index.name);
    let sent = cause.and_then(|(base, statement)| sent_values(index, key, base, statement)).unwrap_or_default();
    if !sent.is_empty() {
        message += &format!(" ({})", sent.join(", "));
    }
    Error::invalid(At::NOWHERE, message)
}

/// The error for a write after which a row would outlive its value in `index`.
pub(super) fn expires_early(index: &View) -> Error {
    let message = format!(
        "a value of unique index {} would expire before the rest of its row, and another row could then take it; write \
         that column in the same statement, or create the index WITH OPTIONS = {{'allow_expiry': 'true'}}",
        index.name
    );
    Error::invalid(At::NOWHERE, message)
}
