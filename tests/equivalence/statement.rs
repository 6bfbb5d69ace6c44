//! A case and its statements, which name neither a table nor a partition. `render.rs` makes CQL of them.

use super::shape::Shape;

listed! {
    /// What a statement does or has. Each must succeed on every path, or be excepted there by a rule.
    Kind {
        Insert, Update, DeleteColumns, DeleteRow, DeleteRange, DeletePartition, SeveralRows, SeveralPartitions,
        Static, Assign, AssignNull, AssignEmpty, AssignCollection, Append, Prepend, PutByIndex, AddElements,
        RemoveElements, PutElement, PutField, DeletePart, Arithmetic, Increment,
        Ttl, FutureExpiry, PastExpiry, PastTimestamp, FutureTimestamp, ExtremeTimestamp,
        Condition, Batch, ConditionalBatch, Transaction,
        Select, Slice, Filter, Reversed, Limit, Aggregate,
    }
}

/// When a statement runs, on a path with an [`super::event::Event`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    Before,
    During,
    After,
    /// The reads of the final rows.
    Final,
}

/// A script on two partitions of its own.
#[derive(Clone)]
pub(super) struct Case<'s> {
    pub(super) shape: &'s Shape,
    /// Its place among the cases of its round.
    pub(super) number: usize,
    /// The value of the key column `k` in both partitions.
    pub(super) key: Option<&'static str>,
    /// The columns that it reads.
    pub(super) columns: Vec<usize>,
    /// In the order of their phases.
    pub(super) statements: Vec<Statement>,
}

#[derive(Clone)]
pub(super) struct Statement {
    pub(super) body: Body,
    pub(super) phase: Phase,
    /// Picks one of a path's ways to send a write; 0 sends it alone.
    pub(super) choice: usize,
}

#[derive(Clone)]
pub(super) enum Body {
    /// A batch, if there are several mutations.
    Write(Vec<Mutation>),
    Transaction(Guard, Mutation),
    Read(Select),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Partitions {
    First,
    Second,
    Both,
}

#[derive(Clone)]
pub(super) struct Mutation {
    /// [`Kind::Insert`], [`Kind::Update`] or one of the deletions.
    pub(super) verb: Kind,
    pub(super) partitions: Partitions,
    /// The clustering values of an INSERT; otherwise relations on the clustering columns.
    pub(super) rows: Vec<String>,
    pub(super) has_several_rows: bool,
    pub(super) parts: Vec<Part>,
    pub(super) timestamp: Option<(i64, Kind)>,
    /// `TTL n` or `EXPIRY n`.
    pub(super) life: Option<(String, Kind)>,
    /// What follows `IF`.
    pub(super) conditions: Vec<String>,
}

/// What a mutation does to one column: the value of an INSERT, an assignment, or what a DELETE names.
#[derive(Clone)]
pub(super) struct Part {
    pub(super) column: usize,
    pub(super) text: String,
    pub(super) kind: Kind,
}

/// The `LET a` and the `IF` of a transaction.
#[derive(Clone)]
pub(super) struct Guard {
    pub(super) row: Vec<String>,
    pub(super) column: usize,
    pub(super) test: String,
}

/// How a SELECT gets to its rows. The baseline of every comparison uses `Point`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    Point,
    /// At the consistency level SERIAL.
    Serial,
    Transaction,
    Scan,
    /// A scan without ALLOW FILTERING, which a node accepts only if an index serves it.
    Index,
}

#[derive(Clone)]
pub(super) struct Select {
    pub(super) partitions: Partitions,
    pub(super) slice: Vec<String>,
    pub(super) filter: Option<String>,
    pub(super) is_reversed: bool,
    pub(super) limit: Option<usize>,
    /// With a shape for arithmetic, it also sums the numbers of its case.
    pub(super) is_count: bool,
    /// Whether it has GROUP BY on the partition key.
    pub(super) is_grouped: bool,
    pub(super) access: Access,
    pub(super) page_size: Option<u32>,
    /// Whether a scan covers the whole table, and not only the token of its partition.
    pub(super) is_unbounded: bool,
}

impl Partitions {
    pub(super) fn overlaps(self, other: Self) -> bool {
        self == other || self == Self::Both || other == Self::Both
    }
}

impl Select {
    pub(super) fn all(partitions: Partitions) -> Self {
        Self {
            partitions,
            slice: Vec::new(),
            filter: None,
            is_reversed: false,
            limit: None,
            is_count: false,
            is_grouped: false,
            access: Access::Point,
            page_size: None,
            is_unbounded: false,
        }
    }
}

impl Mutation {
    pub(super) fn has(&self, kind: Kind) -> bool {
        self.parts.iter().any(|part| part.kind == kind) || self.life.as_ref().is_some_and(|(_, of)| *of == kind)
    }

    pub(super) fn deletes_rows(&self) -> bool {
        matches!(self.verb, Kind::DeleteRow | Kind::DeleteRange | Kind::DeletePartition)
    }

    /// Whether both may write the same cell, or the same marker that a row exists.
    pub(super) fn overlaps(&self, other: &Self) -> bool {
        let shares_column = self.parts.iter().any(|own| other.parts.iter().any(|part| part.column == own.column));
        let both_insert = self.verb == Kind::Insert && other.verb == Kind::Insert;
        self.partitions.overlaps(other.partitions)
            && (shares_column || both_insert || self.deletes_rows() || other.deletes_rows())
    }
}

impl Statement {
    pub(super) fn mutations(&self) -> &[Mutation] {
        match &self.body {
            Body::Write(mutations) => mutations,
            Body::Transaction(_, mutation) => std::slice::from_ref(mutation),
            Body::Read(_) => &[],
        }
    }

    pub(super) fn mutations_mut(&mut self) -> &mut [Mutation] {
        match &mut self.body {
            Body::Write(mutations) => mutations,
            Body::Transaction(_, mutation) => std::slice::from_mut(mutation),
            Body::Read(_) => &mut [],
        }
    }

    pub(super) fn is_read(&self) -> bool {
        matches!(self.body, Body::Read(_))
    }

    /// A transaction that deletes an empty range is an ephemeral read, whose id does not order it among the writes.
    pub(super) fn always_writes(&self) -> bool {
        match &self.body {
            Body::Write(_) => true,
            Body::Transaction(_, mutation) => mutation.verb != Kind::DeleteRange,
            Body::Read(_) => false,
        }
    }

    pub(super) fn is_conditional(&self) -> bool {
        self.mutations().iter().any(|mutation| !mutation.conditions.is_empty())
    }

    pub(super) fn has_timestamp(&self) -> bool {
        self.mutations().iter().any(|mutation| mutation.timestamp.is_some())
    }

    pub(super) fn has(&self, kind: Kind) -> bool {
        self.mutations().iter().any(|mutation| mutation.has(kind))
    }

    pub(super) fn partitions(&self) -> Partitions {
        if let Body::Read(select) = &self.body {
            return select.partitions;
        }
        let first = self.mutations()[0].partitions;
        if self.mutations().iter().all(|mutation| mutation.partitions == first) { first } else { Partitions::Both }
    }

    pub(super) fn kinds(&self, shape: &Shape) -> Vec<Kind> {
        let is_batch = self.mutations().len() > 1;
        let mut flags = vec![
            (Kind::SeveralPartitions, self.partitions() == Partitions::Both),
            (Kind::Batch, is_batch && !self.is_conditional()),
            (Kind::ConditionalBatch, is_batch && self.is_conditional()),
            (Kind::Condition, self.is_conditional()),
            (Kind::Transaction, matches!(self.body, Body::Transaction(..))),
        ];
        if let Body::Read(select) = &self.body {
            flags.extend([
                (Kind::Select, true),
                (Kind::Slice, !select.slice.is_empty()),
                (Kind::Filter, select.filter.is_some()),
                (Kind::Reversed, select.is_reversed),
                (Kind::Limit, select.limit.is_some()),
                (Kind::Aggregate, select.is_count),
            ]);
        }
        let mut kinds = Vec::new();
        for mutation in self.mutations() {
            flags.push((Kind::SeveralRows, mutation.has_several_rows));
            flags.push((Kind::Static, mutation.parts.iter().any(|part| shape.columns[part.column].is_static)));
            kinds.push(mutation.verb);
            kinds.extend(mutation.parts.iter().map(|part| part.kind));
            kinds.extend(mutation.timestamp.map(|(_, kind)| kind));
            kinds.extend(mutation.life.as_ref().map(|(_, kind)| *kind));
        }
        kinds.extend(flags.into_iter().filter(|(_, is_set)| *is_set).map(|(kind, _)| kind));
        kinds.sort_unstable();
        kinds.dedup();
        kinds
    }
}
