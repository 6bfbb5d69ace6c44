//! The columns of a table, and the SELECT that both clusters answer for it.

use super::record::{Key, Record};
use super::write::Statement;
use crate::catalog::quoted;
use crate::ranges::Range;
use cql_txn::{ColumnKind, Type, quote_name};
use std::cmp::Ordering;

/// The most bytes of a value that a message shows.
const SHOWN_MAX: usize = 80;

#[derive(Clone, Debug)]
pub(crate) struct Layout {
    pub(crate) keyspace: String,
    pub(crate) table: String,
    /// `keyspace.table`, for messages and the progress.
    pub(crate) name: String,
    /// The partition key, the clustering columns, and the others.
    pub(crate) columns: Vec<Column>,
    /// In seconds; zero is none.
    pub(crate) default_ttl: u32,
    /// Whether a row outlives its values, as one does that INSERT has made.
    pub(crate) is_inserted: bool,
    /// Whether the target lacks the table so far.
    pub(crate) is_new: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct Column {
    pub(crate) name: String,
    pub(crate) ty: Type,
    pub(crate) kind: ColumnKind,
    pub(crate) descending: bool,
    /// Whether the source shows its write times and TTLs.
    pub(crate) is_timed: bool,
    /// Whether it is NOT NULL, so that every INSERT and UPDATE must set it.
    pub(crate) is_required: bool,
}

impl Layout {
    pub(crate) fn has_counters(&self) -> bool {
        self.columns.iter().any(|column| column.ty == Type::Counter)
    }

    /// Also selects when each counter has last changed, which a copy cannot keep.
    pub(crate) fn with_timed_counters(&self) -> Self {
        let mut layout = self.clone();
        for column in &mut layout.columns {
            column.is_timed |= column.ty == Type::Counter;
        }
        layout
    }

    /// Also selects the write times and TTLs that only the target shows.
    pub(crate) fn with_all_times(&self) -> Self {
        let mut layout = self.clone();
        for column in &mut layout.columns {
            column.is_timed = matches!(column.kind, ColumnKind::Static | ColumnKind::Regular);
        }
        layout
    }

    pub(super) fn position(&self, name: &str) -> Option<usize> {
        self.columns.iter().position(|column| column.name == name)
    }

    pub(super) fn of_kind(&self, kind: ColumnKind) -> impl Iterator<Item = &Column> {
        self.columns.iter().filter(move |column| column.kind == kind)
    }

    pub(super) fn quoted_name(&self) -> String {
        format!("{}.{}", quoted(&self.keyspace), quoted(&self.table))
    }

    fn token(&self) -> String {
        let names: Vec<String> = self.of_kind(ColumnKind::PartitionKey).map(|column| quoted(&column.name)).collect();
        format!("token({})", names.join(", "))
    }

    /// Selects the token and then each column, followed by its write time and TTL if it is timed.
    pub(crate) fn select(&self) -> String {
        let mut text = format!("SELECT {}", self.token());
        for column in &self.columns {
            let name = quoted(&column.name);
            text += &format!(", {name}");
            if column.is_timed {
                text += &format!(", writetime({name}), ttl({name})");
            }
        }
        format!("{text} FROM {}", self.quoted_name())
    }

    pub(crate) fn select_range(&self, range: &Range) -> Statement {
        Statement { text: self.select() + &range.clause(&self.token()), values: Vec::new() }
    }

    /// Every row carries the static values, so the first row is enough for them.
    pub(crate) fn select_one(&self, key: &Key) -> Statement {
        Statement { text: format!("{} WHERE {} LIMIT 1", self.select(), self.restriction(key)), values: key.values() }
    }

    /// The relations that name `key`, with a marker for each of its values.
    pub(super) fn restriction(&self, key: &Key) -> String {
        let relations = self.columns.iter().zip(key.parts()).map(|(column, _)| format!("{} = ?", quoted(&column.name)));
        relations.collect::<Vec<_>>().join(" AND ")
    }

    /// The order of a scan under the Murmur3 partitioner. Static values come before the rows of their partition.
    pub(crate) fn order(&self, one: &Record, other: &Record) -> Ordering {
        let partitions =
            Type::BigInt.compare(&one.token, &other.token).then_with(|| one.key.partition.cmp(&other.key.partition));
        partitions.then_with(|| {
            let (Some(one), Some(other)) = (&one.key.clustering, &other.key.clustering) else {
                return one.key.clustering.is_some().cmp(&other.key.clustering.is_some());
            };
            let columns = self.of_kind(ColumnKind::Clustering).zip(one.iter().zip(other));
            let mut orders = columns.map(|(column, (one, other))| column.order(one, other));
            orders.find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
        })
    }

    /// Whether the target may store a partition key as other bytes than the source, which then does not find it.
    pub(super) fn may_respell_keys(&self) -> bool {
        self.of_kind(ColumnKind::PartitionKey).any(|column| {
            matches!(column.ty.unfrozen(), Type::VarInt | Type::Decimal) || matches!(column.ty, Type::Frozen(_))
        })
    }

    /// The table and the key of a row, for messages.
    pub(crate) fn place(&self, key: &Key) -> String {
        let part = |(column, value): (&Column, &Vec<u8>)| {
            format!("{} = {}", quote_name(&column.name), shown(&column.ty, value))
        };
        let parts: Vec<String> = self.columns.iter().zip(key.parts()).map(part).collect();
        format!("{} ({})", self.name, parts.join(", "))
    }
}

impl Column {
    fn order(&self, one: &[u8], other: &[u8]) -> Ordering {
        // As in Cassandra, an empty value comes first in either direction.
        if one.is_empty() || other.is_empty() {
            return one.len().cmp(&other.len());
        }
        let are_valid = self.ty.check(one).is_ok() && self.ty.check(other).is_ok();
        let order = if are_valid { self.ty.compare(one, other) } else { one.cmp(other) };
        if self.descending { order.reverse() } else { order }
    }
}

/// The start of a value, in JSON if it has that form.
pub(super) fn shown(ty: &Type, value: &[u8]) -> String {
    let mut text = String::new();
    if ty.check(value).is_ok() && (!value.is_empty() || matches!(ty, Type::Text | Type::Ascii)) {
        ty.put_json(&mut text, Some(value));
    }
    // JSON has no NaN or infinity.
    if text.is_empty() || text == "null" {
        text = format!("0x{}", hex::encode(&value[..value.len().min(SHOWN_MAX)]));
    }
    shortened(text)
}

pub(super) fn shortened(text: String) -> String {
    match text.char_indices().nth(SHOWN_MAX) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text,
    }
}
