//! Implements the protocol's [`Semantics`] interface: reads for a plan and executes it.
//!
//! Errors and warnings raised during execution are part of the replicated outcome. Nodes of different releases must
//! produce the same bytes, so these texts cannot change within a plan version.

mod aggregate;
pub(crate) mod by_timestamp;
pub(crate) mod collect;
pub(crate) mod copy;
mod derive;
mod direct;
mod edits;
mod execute;
mod format;
pub(crate) mod growth;
mod logic;
mod member;
pub(crate) mod meter;
#[cfg(feature = "mutants")]
pub(crate) mod mutants;
mod range;
mod returned;
pub(crate) mod size;
mod slots;
pub(crate) mod step;
mod times;
mod writes;

#[cfg(feature = "mutants")]
pub use mutants::MutantSemantics;

use crate::allowance::{self, Allowance};
use crate::grouping::Grouping;
use crate::index::RowTerms;
use crate::once::{self, REQUESTS_TABLE};
use crate::plan::{Plan, PlanWrite, WriteKind, layout_of};
use crate::program;
use crate::roles::{self, ROLES_TABLE};
use crate::row::{captured, late};
use crate::{BodyKind, register, result};
use collect::Reads;
use cql_schema::ddl::{self, ChangeKind, apply_body};
use cql_schema::{SCHEMA_TABLE, Schema};
use cql_value::error::{At, Error};
use protocol::bundle::{self, Bundle, Bundling};
use protocol::{
    Blob, Bytes, Execution, Key, KeyReader, PartitionReader, RangeReader, SOLE_ENTRY, Semantics, SizeLimits, TableId,
    Timestamp, TxnId, UnknownFormat,
};
use size::Failure;

/// An execution on this many bytes of body and data may take milliseconds, and so may one with about this much work.
const COSTLY_BYTES: usize = 512 << 10;
const COSTLY_WORK: usize = 32 << 20;

/// Interprets transaction bodies as CQL plans or DDL.
///
/// A malformed body of a known version is rejected in the same way by every build. An unknown version is an error.
#[derive(Clone, Copy, Debug, Default)]
pub struct CqlSemantics;

impl Semantics for CqlSemantics {
    fn check_format(&self, body: &Blob) -> Result<(), UnknownFormat> {
        if let Some(bundle) = Bundle::open(body) {
            return bundle.check_format(self);
        }
        let Blob { kind, version, .. } = *body;
        let is_known = BodyKind::of(body).is_some_and(|kind| match kind {
            BodyKind::Plan | BodyKind::Once | BodyKind::Indexed => {
                matches!(layout_of(version), crate::BLOB_VERSION | crate::PLAN_VERSION_2)
            }
            BodyKind::Program => matches!(layout_of(version), crate::BLOB_VERSION | program::LAYOUT_2),
            BodyKind::Ddl => ddl::is_known(version),
            BodyKind::Roles | BodyKind::ModeCopy | BodyKind::Register | BodyKind::BatchCopy => {
                version == crate::BLOB_VERSION
            }
            BodyKind::LateWrite => matches!(version, crate::BLOB_VERSION | crate::LATE_WRITE_VERSION_2),
            BodyKind::Grouped => layout_of(version) == crate::PLAN_VERSION_2,
            BodyKind::Ranked | BodyKind::Bundle => false,
        });
        if is_known {
            Ok(())
        } else {
            Err(UnknownFormat(format!("a transaction of kind {kind}, format version {version}")))
        }
    }

    fn read(&self, body: &Blob, key: &Key, rows: &mut dyn PartitionReader, at: Timestamp) -> Vec<u8> {
        if let Some(bundle) = Bundle::open(body) {
            return bundle.reader(self, at)(key, rows);
        }
        match BodyKind::of(body) {
            Some(BodyKind::Program) => program::reader(body, at)(key, rows),
            Some(BodyKind::ModeCopy) => copy::read(key, rows),
            _ if key.table == SCHEMA_TABLE => rows.get(SOLE_ENTRY).unwrap_or_default().to_vec(),
            _ if key.table == ROLES_TABLE => roles::command::read(body, &rows.get(SOLE_ENTRY).unwrap_or_default()),
            _ if key.table == REQUESTS_TABLE => once::read(body, rows, at),
            Some(BodyKind::Plan | BodyKind::Once | BodyKind::Indexed) => {
                reads_of(body).map_or_else(Vec::new, |reads| reads.collect(key, rows, at))
            }
            Some(BodyKind::Grouped) => aggregate::read(body, key, rows, at)
                .or_else(|| Some(reads_of(body)?.collect(key, rows, at)))
                .unwrap_or_default(),
            Some(BodyKind::Register) => register::read(&body.bytes, rows, at).unwrap_or_default(),
            Some(BodyKind::LateWrite) => late::read(body, rows, at).unwrap_or_default(),
            Some(BodyKind::Ddl | BodyKind::Roles | BodyKind::BatchCopy | BodyKind::Ranked | BodyKind::Bundle)
            | None => Vec::new(),
        }
    }

    fn reader<'a>(&'a self, body: &'a Blob, at: Timestamp) -> KeyReader<'a> {
        if let Some(bundle) = Bundle::open(body) {
            return bundle.reader(self, at);
        }
        if body.kind == BodyKind::Program.tag() {
            return program::reader(body, at);
        }
        let reads = if body.kind == BodyKind::Grouped.tag() { None } else { reads_of(body) };
        Box::new(move |key, rows| match &reads {
            Some(reads) if !matches!(key.table, SCHEMA_TABLE | ROLES_TABLE | REQUESTS_TABLE) => {
                reads.collect(key, rows, at)
            }
            _ => self.read(body, key, rows, at),
        })
    }

    fn range_reader<'a>(&'a self, body: &'a Blob, at: Timestamp) -> Option<Box<dyn RangeReader + 'a>> {
        if body.kind == BodyKind::Program.tag() {
            return Some(Box::new(program::RangeScout::of(body, at)?));
        }
        Some(Box::new(range::PageReader::of(body, at)?))
    }

    fn is_bulk(&self, body: &Blob) -> bool {
        body.kind == BodyKind::Program.tag() && program::is_bulk(body)
    }

    fn is_blind(&self, body: &Blob) -> bool {
        if let Some(bundle) = Bundle::open(body) {
            return bundle.is_blind(self);
        }
        body.kind == BodyKind::Plan.tag() && Plan::count_reads(&body.bytes, body.version) == Some(0)
    }

    fn has_taken_effect(&self, result: &Blob) -> bool {
        !result::is_rejection(result)
    }

    fn size_limits(&self, body: &Blob) -> SizeLimits {
        let Some(kind) = BodyKind::of(body) else { return SizeLimits::STANDARD };
        let is_large = match kind {
            BodyKind::Bundle => return bundle::LIMITS,
            BodyKind::Plan | BodyKind::Once | BodyKind::Indexed | BodyKind::Grouped => {
                body.version & crate::PLAN_LARGE != 0
            }
            BodyKind::Program | BodyKind::ModeCopy | BodyKind::Register | BodyKind::LateWrite | BodyKind::BatchCopy => {
                true
            }
            BodyKind::Ddl | BodyKind::Roles | BodyKind::Ranked => false,
        };
        if is_large { SizeLimits::LARGE } else { SizeLimits::STANDARD }
    }

    fn execute(&self, body: &Blob, id: TxnId, at: Timestamp, data: &[(Key, Bytes)]) -> Execution {
        if let Some(bundle) = Bundle::open(body) {
            return bundle.execute(self, id, at, data);
        }
        let execution = match BodyKind::of(body) {
            Some(BodyKind::Ddl) => Ok(execute_ddl(body, at, data)),
            Some(BodyKind::ModeCopy) => Ok(copy::execute(body, data)),
            Some(BodyKind::Roles) => roles::command::execute(body, at, data),
            Some(BodyKind::Register) => register::execute(&body.bytes, data).ok_or_else(|| unreadable(body)),
            Some(BodyKind::LateWrite) => late::execute(body, at, data).ok_or_else(|| unreadable(body)),
            Some(BodyKind::BatchCopy) => late::trail::execute(body, at, data).ok_or_else(|| unreadable(body)),
            // This comes first, because the replica may then have skipped the key of the request id.
            _ if Allowance::limit_of(body).is_some() && allowance::lacks_data(data) => Err(Allowance::error()),
            Some(BodyKind::Program) => program::execute(body, at, data),
            Some(BodyKind::Plan | BodyKind::Once | BodyKind::Indexed) => execute_plan(body, at, data),
            Some(BodyKind::Grouped) => aggregate::execute(data).map_or_else(|| execute_plan(body, at, data), Ok),
            Some(BodyKind::Ranked | BodyKind::Bundle) | None => Err(unreadable(body)),
        };
        execution.unwrap_or_else(|error| reject(&error))
    }

    fn is_costly(&self, body: &Blob, data_bytes: usize) -> bool {
        let bytes = body.bytes.len() + data_bytes;
        // Each use of a stored value takes a few bytes of the body.
        let is_repetitive = body.version & crate::PLAN_METERED != 0 && body.bytes.len() * bytes > COSTLY_WORK;
        (bytes > COSTLY_BYTES || is_repetitive) && Allowance::applies_to(body)
    }

    fn bundling(&self, body: &Blob) -> Bundling {
        member::bundling(body)
    }

    fn read_after(&self, body: &Blob, key: &Key, data: &[u8], write: &[u8]) -> Option<Vec<u8>> {
        member::read_after(body, key, data, write)
    }

    fn compose(&self, body: &Blob, first: &[u8], second: &[u8]) -> Option<Vec<u8>> {
        // An older body must be deferred where its release would defer it.
        let is_new = body.kind == BodyKind::Program.tag() && layout_of(body.version) == program::LAYOUT_2;
        captured::compose(first, second, is_new)
    }

    fn of_member(&self, table: TableId, write: Bytes, index: usize) -> Bytes {
        if format::has_rows(table) { captured::of_member(write, index) } else { write }
    }

    fn evades_capture(&self, body: &Blob, keys: &[Key], is_captured: &dyn Fn(TableId) -> bool) -> bool {
        let evades = |kind, version, table| {
            BodyKind::of_tag(kind).is_some_and(BodyKind::needs_capture_flag)
                && version & crate::PLAN_CAPTURED == 0
                && is_captured(table)
        };
        if body.kind == bundle::KIND {
            return bundle::any_table(body, evades);
        }
        keys.iter().any(|key| evades(body.kind, body.version, key.table))
    }

    fn evades_views(&self, body: &Blob, keys: &[Key], generation: &dyn Fn(TableId) -> Option<u32>) -> bool {
        if keys.iter().all(|key| generation(key.table).is_none()) {
            return false;
        }
        // A body of an unknown kind writes nothing.
        let Some(kind) = BodyKind::of(body) else { return false };
        match kind {
            BodyKind::Bundle => Bundle::open(body)
                .is_some_and(|bundle| bundle.bodies().any(|member| self.evades_views(member, keys, generation))),
            BodyKind::Program => program::lacks_generation(body, generation),
            BodyKind::LateWrite => true,
            BodyKind::Plan | BodyKind::Once | BodyKind::Indexed => {
                decode_plan(body).is_some_and(|Plan { tables, steps }| {
                    steps.writes.iter().any(|write| generation(tables[steps.keys[write.key].table].id).is_some())
                })
            }
            // A table gets views only after its change of mode, and the guard then makes a late copy write nothing.
            BodyKind::ModeCopy => false,
            // These write no row of a user's table.
            BodyKind::Ddl
            | BodyKind::Roles
            | BodyKind::Ranked
            | BodyKind::Grouped
            | BodyKind::Register
            | BodyKind::BatchCopy => false,
        }
    }

    fn refuse(&self, why: &str) -> Execution {
        reject(&Error::invalid(At::NOWHERE, why))
    }
}

/// Whether all writes of `body` delete rows or partitions. The changes that follow in views do not count.
pub fn only_deletes(body: &Blob) -> bool {
    if let Some(bundle) = Bundle::open(body) {
        return bundle.bodies().all(only_deletes);
    }
    let is_program = BodyKind::of(body) == Some(BodyKind::Program);
    let bodies = if is_program { program::plans(body) } else { vec![body.clone()] };
    let plans = Vec::from_iter(bodies.iter().filter_map(decode_plan));
    let mut writes = plans.iter().flat_map(|plan| &plan.steps.writes).peekable();
    let adds_data = |write: &PlanWrite<'_>| matches!(write.kind, WriteKind::Insert | WriteKind::Update);
    writes.peek().is_some() && !writes.any(adds_data)
}

/// The encoded plan of a body, without its request id, term or grouping; `None` if the body is of another kind.
fn plan_bytes(body: &Blob) -> Option<&[u8]> {
    match BodyKind::of(body)? {
        BodyKind::Plan => Some(&body.bytes),
        BodyKind::Indexed => RowTerms::open(body.kind, &body.bytes).map(|(_, plan)| plan),
        BodyKind::Once => once::open(body).map(|(_, plan)| plan),
        BodyKind::Grouped => {
            Grouping::open(&body.bytes).filter(|(_, kind, _)| *kind == BodyKind::Plan.tag()).map(|(.., plan)| plan)
        }
        BodyKind::Program | BodyKind::Bundle | BodyKind::Ranked | BodyKind::Ddl | BodyKind::Roles => None,
        BodyKind::Register | BodyKind::LateWrite | BodyKind::BatchCopy | BodyKind::ModeCopy => None,
    }
}

fn decode_plan(body: &Blob) -> Option<Plan<'_>> {
    Plan::decode(plan_bytes(body)?, body.version)
}

fn reads_of(body: &Blob) -> Option<Reads<'_>> {
    let term = RowTerms::open(body.kind, &body.bytes).map(|(term, _)| term);
    Some(Reads::of(decode_reads(body)?, term, Allowance::limit_of(body)))
}

fn decode_reads(body: &Blob) -> Option<Plan<'_>> {
    Plan::decode_reads(plan_bytes(body)?, body.version)
}

pub(crate) fn unreadable(body: &Blob) -> Error {
    Error::server(format!("a body of kind {}, version {} cannot be read by this build", body.kind, body.version))
}

pub(crate) fn reject(error: &Error) -> Execution {
    Execution { writes: Vec::new(), result: result::rejected(error) }
}

fn execute_plan(body: &Blob, at: Timestamp, data: &[(Key, Bytes)]) -> Result<Execution, Error> {
    let limit = Allowance::limit_of(body);
    let run = |plan: &[u8], data: &[(Key, Bytes)]| {
        let Some(plan) = Plan::decode(plan, body.version) else { return Ok(reject(&unreadable(body))) };
        match execute::run(&plan, body.version, at, data) {
            Ok(execution) if limit.is_some_and(|limit| allowance::is_above(&execution, limit)) => {
                Err(Allowance::error())
            }
            Ok(execution) => Ok(execution),
            Err(Failure::Rejected(error)) => Ok(reject(&error)),
            Err(too_large @ Failure::TooLarge) => Err(too_large.into_error(CqlSemantics.size_limits(body))),
        }
    };
    match once::open(body) {
        Some(once) => once::execute(once, at, data, run),
        None => plan_bytes(body).ok_or_else(|| unreadable(body)).and_then(|plan| run(plan, data)),
    }
}

fn execute_ddl(body: &Blob, at: Timestamp, data: &[(Key, Bytes)]) -> Execution {
    let run = || {
        let [(key, stored), ..] = data else { return Err(Error::server("a DDL statement has the key of the schema")) };
        let schema = Schema::of_stored(key, stored)?;
        apply_body(&schema, body).map(|(schema, change)| (key.clone(), stored, schema, change))
    };
    match run() {
        Err(error) => reject(&error),
        // The client is told which schema version the statement was checked against.
        Ok((_, _, schema, change)) if change.kind == ChangeKind::Nothing => {
            Execution { writes: Vec::new(), result: result::schema(&change, schema.version) }
        }
        Ok((key, stored, mut schema, change)) => {
            schema.stamp(&change, at);
            let result = result::schema(&change, schema.version);
            let mut writes = vec![(key, schema.write_after(stored, body))];
            if let Some((key, _)) = data.get(1)
                && let Some(text) = ddl::job_text_after(body, &schema)
            {
                writes.push((key.clone(), program::job::text_write(text, at)));
            }
            Execution { writes, result }
        }
    }
}
