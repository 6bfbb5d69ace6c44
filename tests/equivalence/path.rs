//! The paths that must agree. A path is a kind of table, the ways in which it sends statements, and perhaps an event.

use super::coverage::Proof;
use super::event::Event;
use super::references;
use super::shape::Shape;
use super::statement::{Access, Body, Partitions, Phase, Statement};
use super::times::HARDENED_SKEW;
use super::types::POINT;

/// The keyspace of the ordinary tables that take part in no change of mode and no move.
pub(super) const KEYSPACE: &str = "k";

/// The keyspace of the baseline's tables. Its replication factor is 1, which saves much of the test's time.
pub(super) const BASELINE_KEYSPACE: &str = "single";

/// The keyspace of the hardened tables.
pub(super) const VAULT: &str = "vault";

/// See [`Path::one_in`].
const FIRST_CASES: usize = 120;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Table {
    /// Transactional, with `keep_deletions`. So are the others up to `Forgetful`.
    Baseline,
    Indexed,
    Captured,
    /// What the consumer of the feed has made of `Captured`.
    Copy,
    /// Like `Captured`, with row images.
    Imaged,
    /// With materialized views and a unique index.
    Viewed,
    /// What becomes `Viewed` in the middle of a case.
    Unbuilt,
    /// Transactional, with `keep_deletions = false`.
    Forgetful,
    Quorum,
    Hardened,
    Serial,
    /// The keys that [`Wrap::References`] looks up.
    Keys,
}

/// A table with one row for each run, which a batch writes beside the run's own.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Companion {
    Transactional,
    Quorum,
    Hardened,
}

/// A way to send a write that must not change its effect.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Wrap {
    Alone,
    /// For counters, this is a counter batch.
    Logged(Companion),
    Unlogged(Companion),
    /// A batch with a condition that holds.
    Conditional,
    Transaction,
    /// A transaction that takes its key from references. It can also hold a read.
    References,
}

pub(super) struct Path {
    pub(super) name: &'static str,
    pub(super) table: Table,
    /// The first is [`Wrap::Alone`].
    pub(super) wraps: &'static [Wrap],
    /// Whether it sends consecutive writes, or consecutive reads, without waiting for their replies.
    pub(super) is_bundled: bool,
    /// Whether it groups consecutive statements in interactive transactions.
    pub(super) is_interactive: bool,
    /// Whether it reads with USING SNAPSHOT, and keeps a read-only transaction open across each write.
    pub(super) reads_snapshots: bool,
    pub(super) event: Option<Event>,
    /// A costly path takes only one case in so many: of the first cases of a round, and of the later ones. The numbers
    /// are odd, so that it gets every shape.
    pub(super) one_in: [usize; 2],
    /// What shows that the path was taken.
    pub(super) proofs: &'static [Proof],
}

/// The path with which every other is compared: one statement after another, through a node that bundles nothing.
pub(super) const BASELINE: Path = Path {
    name: "alone",
    table: Table::Baseline,
    wraps: &[Wrap::Alone],
    is_bundled: false,
    is_interactive: false,
    reads_snapshots: false,
    event: None,
    one_in: [1, 1],
    proofs: &[],
};

const QUORUM_WRAPS: &[Wrap] =
    &[Wrap::Alone, Wrap::Logged(Companion::Quorum), Wrap::Unlogged(Companion::Quorum), Wrap::Conditional];

const PROGRAM_WRAPS: &[Wrap] =
    &[Wrap::Alone, Wrap::Logged(Companion::Transactional), Wrap::Conditional, Wrap::References];
const PROGRAM: Path = Path { one_in: [3, 3], ..BASELINE };
const RESTORED: Path = Path { event: Some(Event::Restore), one_in: [5, 11], proofs: &[Proof::Restored], ..BASELINE };

pub(super) static PATHS: &[Path] = &[
    Path {
        name: "transactional",
        table: Table::Forgetful,
        one_in: [1, 3],
        proofs: &[Proof::SeveralPages, Proof::Scan, Proof::TableScan, Proof::ReadInTransaction],
        ..BASELINE
    },
    Path {
        name: "bundled",
        table: Table::Indexed,
        is_bundled: true,
        proofs: &[Proof::KeySharedInBundle, Proof::IndexRead],
        ..BASELINE
    },
    Path {
        name: "snapshots",
        table: Table::Indexed,
        reads_snapshots: true,
        one_in: [1, 5],
        proofs: &[Proof::SeveralPages, Proof::Scan, Proof::TableScan, Proof::IndexRead, Proof::WriteHiddenFromSnapshot],
        ..BASELINE
    },
    Path {
        name: "batches",
        table: Table::Indexed,
        wraps: &[
            Wrap::Alone,
            Wrap::Logged(Companion::Transactional),
            Wrap::Unlogged(Companion::Transactional),
            Wrap::Conditional,
            Wrap::Transaction,
        ],
        one_in: [1, 3],
        proofs: &[
            Proof::LoggedBatch,
            Proof::UnloggedBatch,
            Proof::CounterBatch,
            Proof::ConditionalBatch,
            Proof::WriteInTransaction,
            Proof::IndexRead,
        ],
        ..BASELINE
    },
    Path {
        name: "mixed-batches",
        table: Table::Indexed,
        wraps: &[
            Wrap::Alone,
            Wrap::Logged(Companion::Quorum),
            Wrap::Logged(Companion::Quorum),
            Wrap::Unlogged(Companion::Quorum),
        ],
        proofs: &[Proof::LoggedBatch, Proof::UnloggedBatch, Proof::BatchWroteQuorumTable],
        ..BASELINE
    },
    Path {
        name: "quorum",
        table: Table::Quorum,
        one_in: [1, 3],
        proofs: &[Proof::SeveralPages, Proof::SerialRead, Proof::Scan, Proof::TableScan, Proof::IndexRead],
        ..BASELINE
    },
    Path {
        name: "quorum-batches",
        table: Table::Quorum,
        wraps: QUORUM_WRAPS,
        proofs: &[Proof::LoggedBatch, Proof::UnloggedBatch, Proof::ConditionalBatch, Proof::BatchWroteQuorumTable],
        ..BASELINE
    },
    Path {
        name: "hardened",
        table: Table::Hardened,
        wraps: &[Wrap::Alone, Wrap::Alone, Wrap::Logged(Companion::Hardened), Wrap::Unlogged(Companion::Hardened)],
        one_in: [1, 3],
        proofs: &[Proof::LoggedBatch, Proof::UnloggedBatch, Proof::SeveralPages, Proof::Scan, Proof::TableScan],
        ..BASELINE
    },
    Path {
        name: "serial",
        table: Table::Serial,
        wraps: &[Wrap::Alone, Wrap::Alone, Wrap::Conditional],
        one_in: [1, 3],
        proofs: &[Proof::ConditionalBatch, Proof::SeveralPages, Proof::Scan, Proof::TableScan],
        ..BASELINE
    },
    Path {
        name: "feed",
        table: Table::Captured,
        is_bundled: true,
        event: Some(Event::Feed),
        one_in: [1, 3],
        proofs: &[Proof::KeySharedInBundle, Proof::CopiedFromSnapshot, Proof::CopiedFromChange],
        ..BASELINE
    },
    Path {
        name: "mode-change",
        table: Table::Quorum,
        wraps: QUORUM_WRAPS,
        event: Some(Event::ModeChange),
        one_in: [1, 3],
        proofs: &[Proof::QuorumWriteDuringEvent, Proof::TransactionDuringEvent, Proof::TransactionAfterEvent],
        ..BASELINE
    },
    Path {
        name: "move",
        table: Table::Indexed,
        event: Some(Event::Move),
        one_in: [3, 7],
        proofs: &[Proof::TransactionDuringEvent, Proof::TransactionAfterEvent],
        ..BASELINE
    },
    Path {
        name: "quorum-move",
        table: Table::Quorum,
        event: Some(Event::Move),
        one_in: [3, 7],
        proofs: &[Proof::QuorumWriteDuringEvent],
        ..BASELINE
    },
    Path {
        name: "references",
        table: Table::Forgetful,
        wraps: &[Wrap::Alone, Wrap::References, Wrap::References, Wrap::References],
        proofs: &[Proof::ReadThroughReferences, Proof::WriteThroughReferences],
        ..PROGRAM
    },
    Path {
        name: "interactive",
        table: Table::Captured,
        is_interactive: true,
        proofs: &[Proof::ReadAfterUncommittedWrite],
        ..PROGRAM
    },
    Path {
        name: "views",
        table: Table::Viewed,
        wraps: PROGRAM_WRAPS,
        proofs: &[Proof::ViewEqualsBase, Proof::LoggedBatch, Proof::WriteThroughReferences, Proof::WriteByUniqueValue],
        ..PROGRAM
    },
    Path {
        name: "views-bundled",
        table: Table::Viewed,
        is_bundled: true,
        proofs: &[Proof::ViewEqualsBase, Proof::UniqueLookup, Proof::KeySharedInBundle],
        ..PROGRAM
    },
    Path {
        name: "views-interactive",
        table: Table::Viewed,
        wraps: &[Wrap::Alone, Wrap::References, Wrap::Logged(Companion::Transactional)],
        is_interactive: true,
        proofs: &[
            Proof::ViewEqualsBase,
            Proof::UniqueLookup,
            Proof::ReadAfterUncommittedWrite,
            Proof::WriteByUniqueValue,
        ],
        ..PROGRAM
    },
    Path {
        name: "views-built",
        table: Table::Unbuilt,
        wraps: &[Wrap::Alone, Wrap::Alone, Wrap::Logged(Companion::Quorum)],
        event: Some(Event::Build),
        proofs: &[
            Proof::ViewEqualsBase,
            Proof::UniqueLookup,
            Proof::TransactionDuringEvent,
            Proof::BatchWroteQuorumTable,
        ],
        ..PROGRAM
    },
    Path {
        name: "images",
        table: Table::Imaged,
        wraps: PROGRAM_WRAPS,
        event: Some(Event::Feed),
        proofs: &[Proof::RowImage, Proof::LoggedBatch],
        ..PROGRAM
    },
    Path {
        name: "images-bundled",
        table: Table::Imaged,
        is_bundled: true,
        event: Some(Event::Feed),
        proofs: &[Proof::RowImage, Proof::KeySharedInBundle],
        ..PROGRAM
    },
    Path {
        name: "images-interactive",
        table: Table::Imaged,
        is_interactive: true,
        event: Some(Event::Feed),
        proofs: &[Proof::RowImage],
        ..PROGRAM
    },
    Path {
        name: "views-restored",
        table: Table::Viewed,
        proofs: &[Proof::Restored, Proof::ViewEqualsBase, Proof::UniqueLookup],
        ..RESTORED
    },
    Path { name: "restored", table: Table::Indexed, ..RESTORED },
    Path { name: "quorum-restored", table: Table::Quorum, ..RESTORED },
    Path { name: "hardened-restored", table: Table::Hardened, ..RESTORED },
    Path { name: "serial-restored", table: Table::Serial, ..RESTORED },
];

pub(super) fn create_keyspace(keyspace: &str, factor: usize) -> [String; 2] {
    let replication = format!("{{'class': 'SimpleStrategy', 'replication_factor': {factor}}}");
    [format!("CREATE KEYSPACE {keyspace} WITH replication = {replication}"), format!("CREATE TYPE {keyspace}.{POINT}")]
}

impl Table {
    pub(super) fn is_hardened(self) -> bool {
        matches!(self, Self::Hardened | Self::Serial)
    }

    pub(super) fn is_transactional(self) -> bool {
        self != Self::Quorum && !self.is_hardened()
    }

    pub(super) fn has_views(self) -> bool {
        self == Self::Viewed
    }

    fn has_indexes(self) -> bool {
        matches!(self, Self::Indexed | Self::Quorum)
    }

    /// `keyspace` applies unless the table is hardened.
    pub(super) fn name(self, keyspace: &str, shape: &Shape) -> String {
        let keyspace = if self.is_hardened() { VAULT } else { keyspace };
        format!("{keyspace}.{self:?}_{}", shape.number).to_lowercase()
    }

    /// The statements that create it, without its views.
    pub(super) fn definition(self, name: &str, shape: &Shape) -> Vec<String> {
        let sign = if shape.number.is_multiple_of(2) { "row" } else { "column" };
        let hardened = |more: &str| format!("hardened = true AND hardened_options = {{'sign': '{sign}', {more}}}");
        let options = match self {
            Self::Baseline | Self::Indexed | Self::Copy | Self::Viewed | Self::Unbuilt => {
                "keep_deletions = true".to_owned()
            }
            Self::Captured => "keep_deletions = true AND cdc = true".to_owned(),
            Self::Imaged => "keep_deletions = true AND cdc = true AND cdc_row_images = true".to_owned(),
            Self::Keys => return vec![references::definition(name, shape)],
            Self::Forgetful => "transactional_mode = 'full' AND keep_deletions = false".to_owned(),
            Self::Quorum => "transactional_mode = 'off'".to_owned(),
            Self::Hardened => hardened(&format!("'max_future_skew_ms': '{}'", HARDENED_SKEW * 1000)),
            Self::Serial => hardened("'serial': 'true'"),
        };
        let mut statements = vec![shape.create_table(name, &options)];
        if self.has_indexes() {
            let targets = shape.indexes.iter().filter_map(|subject| shape.index_target(*subject));
            statements.extend(targets.map(|target| format!("CREATE INDEX ON {name} ({target})")));
        }
        statements
    }
}

impl Companion {
    pub(super) fn table(self) -> String {
        match self {
            Self::Transactional => format!("{KEYSPACE}.companion"),
            Self::Quorum => format!("{KEYSPACE}.quorum_companion"),
            Self::Hardened => format!("{VAULT}.companion"),
        }
    }

    pub(super) fn definition(self) -> String {
        let options = match self {
            Self::Transactional => "transactional_mode = 'full'",
            Self::Quorum => "transactional_mode = 'off'",
            Self::Hardened => "hardened = true",
        };
        format!("CREATE TABLE {} (id bigint PRIMARY KEY, seen set<int>) WITH {options}", self.table())
    }
}

impl Wrap {
    pub(super) fn companion(self) -> Option<Companion> {
        match self {
            Self::Logged(companion) | Self::Unlogged(companion) => Some(companion),
            _ => None,
        }
    }

    /// Whether CQL can put the write into this kind of batch and keep its meaning.
    pub(super) fn holds(self, statement: &Statement, shape: &Shape) -> bool {
        if self == Self::References && references::relations(statement, shape).is_none() {
            return false;
        }
        let mutations = match (&statement.body, self) {
            (Body::Write(mutations), _) => mutations,
            (Body::Read(select), Self::References) => {
                return select.filter.is_none() && !select.is_count && !select.is_reversed;
            }
            _ => return matches!(self, Self::Alone | Self::References),
        };
        let is_simple = mutations.len() == 1 && !statement.is_conditional() && !statement.has_timestamp();
        let is_one_row = statement.partitions() != Partitions::Both && !mutations[0].has_several_rows;
        match self {
            Self::Alone => true,
            Self::Logged(_) | Self::Unlogged(_) => !statement.is_conditional(),
            Self::Conditional => is_simple && is_one_row && !shape.has_counters,
            Self::Transaction | Self::References => is_simple,
        }
    }
}

impl Path {
    pub(super) fn is_baseline(&self) -> bool {
        self.table == Table::Baseline
    }

    /// Whether it spends most of its time waiting for its event.
    pub(super) fn is_slow(&self) -> bool {
        matches!(self.event, Some(Event::Move | Event::Restore))
    }

    /// Whether its table has views at the end of a case.
    pub(super) fn has_views(&self) -> bool {
        self.table_in(Phase::Final).has_views()
    }

    /// Whether its transactions find some of their keys or rows only when they execute.
    pub(super) fn runs_programs(&self) -> bool {
        let has_views_or_images = self.table == Table::Imaged || self.has_views();
        has_views_or_images || self.is_interactive || self.wraps.contains(&Wrap::References)
    }

    /// Whether it runs the case with this number.
    pub(super) fn takes(&self, case: usize) -> bool {
        case.is_multiple_of(self.one_in[usize::from(case >= FIRST_CASES)])
    }

    /// The kind of the path's table in a phase. A table that is changing its mode counts as a quorum table.
    pub(super) fn table_in(&self, phase: Phase) -> Table {
        match self.event {
            Some(Event::ModeChange) if phase >= Phase::After => Table::Indexed,
            Some(Event::Build) if phase >= Phase::After => Table::Viewed,
            Some(Event::Feed) if phase == Phase::Final => Table::Copy,
            _ => self.table,
        }
    }

    pub(super) fn wrap_of(&self, statement: &Statement) -> Wrap {
        self.wraps[statement.choice % self.wraps.len()]
    }

    /// The nearest to `wanted` that the table has in this phase.
    pub(super) fn access(&self, wanted: Access, phase: Phase) -> Access {
        let table = self.table_in(phase);
        match wanted {
            _ if self.is_baseline() => Access::Point,
            Access::Index if !table.has_indexes() => Access::Scan,
            Access::Serial if table != Table::Quorum => Access::Point,
            Access::Transaction if !table.is_transactional() => Access::Point,
            _ => wanted,
        }
    }
}
