//! Programs: transactions that find out during their execution which rows they need.
//!
//! Accord needs the keys of a transaction in advance. A program therefore declares a *footprint*, which is a guess of
//! its partitions and of the rows that it reads in them. Replicas return copies of those rows. The execution runs
//! the program's steps in order on that *working set*, and maintains the views of each table that a step writes. If it
//! needs anything outside the footprint, it *misses*: it writes nothing and returns the footprint that it needed. All
//! of that is deterministic, so recovery agrees.
//!
//! A [`Guesser`] finds the footprint by running the program on the rows that it has read so far. Keys from references,
//! views, unique indexes, row images and interactive transactions all run this way.
//!
//! ```text
//! body       class u8 | length | head | work         both in MessagePack; a replica decodes only the head
//! ```

mod builder;
mod cells;
mod claimant;
mod claims;
mod column_filter;
mod conflict;
pub mod contention;
mod driver;
mod duplicates;
mod fetch;
mod fill;
mod guesser;
pub(crate) mod job;
mod maintain;
#[cfg(feature = "mutants")]
pub(crate) mod mutants;
mod pairs;
mod run;
mod unique;
mod view_row;
mod views_and_images;
mod working_set;

pub use builder::{Awaited, BuildTask, Builder, JobRights, TaskResult};
pub use claimant::Interactive;
pub(crate) use column_filter::{ColumnFilter, ColumnTest};
pub use driver::{Aborted, Driver, DriverAction, DriverOptions, TxnAnswer};
pub use duplicates::{duplicates_in, read_duplicates};
pub(crate) use fetch::{RangeScout, read_after, reader};
pub use guesser::{Guesser, Verdict};
pub(crate) use job::Inheritance;
pub use job::JobRead;
pub use pairs::{Mismatch, Pairs};
pub(crate) use run::{digest_of, execute};
pub(crate) use unique::IndexKey;
pub(crate) use views_and_images::{KeyFilter, ViewsAndImages};
pub(crate) use working_set::WorkingSet;

use crate::once::Once;
use crate::plan::{Derived, Plan, PlanKey};
use crate::row::image::CellPosition;
use crate::{BodyKind, Bound, CqlSemantics};
use cql_schema::Schema;
use cql_value::encoding::{Reader, put_bytes};
use cql_value::error::Error;
use fetch::{Fetch, Footprint};
use protocol::bundle::Bundling;
use protocol::{Blob, Bytes, Key, Semantics, TableId, TxnKind, invariant, paranoid};
use serde::{Deserialize, Serialize};

/// A program with more uses of stored values may take long although it is small, so it joins no bundle.
const QUICK_USES_MAX: usize = 160;

/// The layout of a body with selective reads or filtered views. It only adds variants and trailing fields.
pub(crate) const LAYOUT_2: u8 = 2;

/// The classes of a body: it may share keys with the other members of a bundle, or from cluster version 7 is a step of
/// a build or a job. With 0 it has keys of its own.
const SHARES_KEYS: u8 = 1;
const BULK: u8 = 2;

/// A bound program, without its footprint.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Program {
    pub(crate) work: Work,
    once: Option<Once>,
    /// How often its steps use a stored value, once a [`Guesser`] has counted that.
    uses: usize,
    /// The body of [`Step::Native`].
    native: Option<Blob>,
    /// See [`Semantics::is_bulk`].
    is_bulk: bool,
    /// The [`Bound::warnings`] of an interactive transaction's statements that its client has yet to get.
    pub warnings: Vec<String>,
}

/// What a replica needs to vote and to read.
#[derive(Serialize, Deserialize)]
struct Head<K = Key, Fetches = Vec<Fetch>> {
    /// The tables that the program may write, each with the generation that it knows.
    generations: Vec<(TableId, u32)>,
    once: Option<Once>,
    native: Option<Blob>,
    /// The keys with rows to fetch, sorted.
    fetches: Vec<(K, Fetches)>,
    /// In a [`BULK`] body, the tables whose keys all have the same fetches. Those keys are not in `fetches`.
    #[serde(default = "Vec::new", skip_serializing_if = "Vec::is_empty")]
    by_table: Vec<(TableId, Fetches)>,
}

/// What only the execution needs.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Work {
    /// Without any, the program returns the data that it has fetched.
    pub(crate) steps: Vec<Step>,
    pub(crate) views_and_images: ViewsAndImages,
    /// If not, only its own later steps see its writes.
    pub(crate) commits: bool,
    /// Whether its result is that of its last step. Otherwise it has only the warnings of the steps without a digest.
    pub(crate) returns_last: bool,
    /// See [`crate::PLAN_CAPTURED`].
    pub(crate) is_captured: bool,
    /// Whether it fetches only the columns that it needs, and writes only changed cells to views.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_selective: bool,
    /// Whether it does without the large values that it deletes; see `maintain/abridged.rs`. It is selective then.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_abridged: bool,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Step {
    Statement(Statement),
    /// A transaction of the batch log with these keys. Its replicas read for it as they would without the program.
    Native(Vec<Key>),
    /// Copies the fetched rows of a base table into its views. Only replicas before cluster version 7 need their list.
    Fill(Vec<(Key, fetch::Rows)>),
    /// Copies a [`fetch::Piece`] of the row with this name into its view.
    FillPiece(Key, Bytes, CellPosition),
    /// From cluster version 7.
    Job(Box<job::Batch>),
}

/// A bound statement.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Statement {
    pub(crate) plan: Blob,
    /// The replication group of each table of the plan.
    pub(crate) groups: Vec<u8>,
    pub(crate) derived: Vec<Derived>,
    /// If the client has seen its result, the digest that the result must still have.
    pub(crate) digest: Option<[u8; 16]>,
    /// Whether the error for another digest names what the statement reads. From cluster version 7.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) names_conflict: bool,
}

impl Statement {
    pub(crate) fn decode(&self) -> Option<Plan<'_>> {
        let plan = Plan::decode(&self.plan.bytes, self.plan.version)?;
        (plan.tables.len() == self.groups.len() && self.derived.iter().all(|key| key.fits(&plan))).then_some(plan)
    }

    pub(crate) fn key(&self, plan: &Plan<'_>, key: &PlanKey<'_>) -> Key {
        Key::new(self.groups[key.table], plan.tables[key.table].id, &key.partition)
    }
}

impl Work {
    pub(crate) fn statements(&self) -> impl Iterator<Item = &Statement> {
        self.steps.iter().filter_map(|step| match step {
            Step::Statement(statement) => Some(statement),
            Step::Job(batch) => batch.action()?.statement(),
            Step::Native(_) | Step::Fill(_) | Step::FillPiece(..) => None,
        })
    }
}

impl Program {
    pub(crate) fn of(statement: Statement, kind: TxnKind, views_and_images: ViewsAndImages) -> Self {
        let is_captured = statement.plan.version & crate::PLAN_CAPTURED != 0;
        let steps = vec![Step::Statement(statement)];
        let work = Work {
            steps,
            views_and_images,
            commits: kind == TxnKind::Write,
            returns_last: true,
            is_captured,
            is_selective: true,
            is_abridged: false,
        };
        Self { work, ..Self::default() }
    }

    /// The program that runs a write which was not bound for Accord, such as a part of a logged batch. `None` if none of
    /// its tables is followed, so that it runs as it is.
    pub fn around(keys: &[Key], body: &Blob, schema: &Schema) -> Result<Option<Self>, Error> {
        let views_and_images = ViewsAndImages::of_ids(schema, &keys.iter().map(|key| key.table).collect())?;
        if !CqlSemantics.evades_views(body, keys, &|table| views_and_images.of_table(table).map(|_| 0)) {
            return Ok(None);
        }
        let work = Work {
            steps: vec![Step::Native(keys.to_vec())],
            views_and_images,
            commits: true,
            returns_last: true,
            is_selective: true,
            ..Work::default()
        };
        Ok(Some(Self { work, native: Some(body.clone()), ..Self::default() }))
    }

    /// Read or Write.
    pub fn kind(&self) -> TxnKind {
        if self.work.commits { TxnKind::Write } else { TxnKind::Read }
    }

    /// Attaches a request id, unless the program only reads.
    pub fn set_once(&mut self, once: Once) {
        self.once = self.work.commits.then_some(once);
    }

    /// The size of its plans.
    pub fn bytes(&self) -> usize {
        self.work.statements().map(|statement| &statement.plan).chain(&self.native).map(|plan| plan.bytes.len()).sum()
    }

    fn is_metered(&self) -> bool {
        self.uses > QUICK_USES_MAX
    }

    /// The transaction that runs the program with this footprint. `may_share` is false if a later member of a bundle
    /// could misread its writes.
    fn bind(&self, footprint: &Footprint, may_share: bool) -> Bound {
        let mut keys = Vec::from_iter(footprint.keys().cloned());
        // Every attempt must find the request id in the same place.
        let group = self.work.statements().flat_map(|statement| &statement.groups).max();
        if let Some((once, group)) = self.once.zip(group) {
            let key = once.key(*group);
            keys.insert(keys.partition_point(|other| *other < key), key);
        }
        invariant!(self.work.commits || self.once.is_none(), "only a write has a request id");
        paranoid!(keys.is_sorted(), "replicas search the keys");
        let by_table = if self.is_bulk { fetch::by_table(footprint) } else { Vec::new() };
        let is_listed = |key: &Key| by_table.iter().all(|(table, _)| *table != key.table);
        let fetches = Vec::from_iter(footprint.iter().filter(|(key, fetches)| !fetches.is_empty() && is_listed(key)));
        let head = Head {
            generations: if self.work.commits {
                self.work.views_and_images.generations().collect()
            } else {
                Vec::new()
            },
            once: self.once,
            native: self.native.clone(),
            fetches,
            by_table,
        };
        let mut bytes = Vec::with_capacity(self.bytes() + 256);
        let shares_keys = may_share && footprint.values().flatten().all(Fetch::is_small);
        bytes.push(if self.is_bulk { BULK } else { u8::from(shares_keys) * SHARES_KEYS });
        put_bytes(&mut bytes, &encode(&head));
        rmp_serde::encode::write(&mut bytes, &self.work).expect("bound expressions can be encoded into a vector");
        let is_new = self.work.is_selective || footprint.values().flatten().any(Fetch::needs_version_5);
        let mut version = crate::PLAN_LARGE | if is_new { LAYOUT_2 } else { crate::BLOB_VERSION };
        // A native step decides for itself, and a program that only reads cannot evade the feed.
        if self.work.is_captured || self.native.is_some() || !self.work.commits {
            version |= crate::PLAN_CAPTURED;
        }
        if self.is_metered() {
            version |= crate::PLAN_METERED;
        }
        Bound::of(self.kind(), keys, Blob { kind: BodyKind::Program.tag(), version, bytes: bytes.into() })
    }
}

fn encode(value: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(128);
    rmp_serde::encode::write(&mut bytes, value).expect("encoding into a vector cannot fail");
    bytes
}

fn decode<'b, T: Deserialize<'b>>(bytes: &'b [u8]) -> Option<T> {
    /// Above what the parser's limits on expressions and types allow.
    const DEPTH_MAX: usize = 410;
    let mut from = rmp_serde::Deserializer::from_read_ref(bytes);
    from.set_max_depth(DEPTH_MAX);
    T::deserialize(&mut from).ok()
}

/// The head of a body, and its encoded work.
fn open(body: &Blob) -> Option<(Head, &[u8])> {
    let mut from = Reader(body.bytes.get(1..)?);
    Some((decode(from.bytes()?)?, from.0))
}

/// Decodes only [`Head::generations`], because every replica needs that for its vote.
fn generations(body: &Blob) -> Option<Vec<(TableId, u32)>> {
    let head = Reader(body.bytes.get(1..)?).bytes()?;
    // The first byte has the number of fields.
    decode(head.get(1..)?)
}

/// See [`Semantics::bundling`].
pub(crate) fn bundling(body: &Blob) -> Bundling {
    match body.bytes.first() {
        Some(&SHARES_KEYS) => Bundling::Shared,
        Some(&BULK) => Bundling::Never,
        _ => Bundling::Apart,
    }
}

/// See [`Semantics::is_bulk`].
pub(crate) fn is_bulk(body: &Blob) -> bool {
    body.bytes.first() == Some(&BULK)
}

/// See [`Semantics::evades_views`].
pub(crate) fn lacks_generation(body: &Blob, needed: &dyn Fn(TableId) -> Option<u32>) -> bool {
    generations(body).is_some_and(|all| all.iter().any(|(table, known)| needed(*table) > Some(*known)))
}

/// The plans in a body.
pub(crate) fn plans(body: &Blob) -> Vec<Blob> {
    let work: Work = open(body).and_then(|(_, work)| decode(work)).unwrap_or_default();
    work.statements().map(|statement| statement.plan.clone()).collect()
}

pub(crate) fn damaged() -> Error {
    Error::server("the stored rows cannot be read by this build")
}
