//! Interactive transactions, which are optimistic and hold nothing on a node.
//!
//! The client carries a [`Transaction`] from each response to its next request. It has the statements so far, and a
//! digest of each result that the client has seen. COMMIT is one [`Program`] that runs them all again, and writes only if
//! every result is the same. The transaction is then as if it had run at that one time.
//!
//! The state has texts and values but no plans, so a forged one can do only what its sender could do with statements.

mod dry_run;
mod index;
mod order;

pub use dry_run::{needs_of_dry_run, needs_of_turn};
pub use index::{Excerpt, Indexed};

use crate::overflow::Warnings;
use crate::plan::Plan;
use crate::program::{Program, Step, digest_of};
use crate::roles::Unreadable;
use crate::{Action, Moment, Prepared, Projection, Value};
use cql_schema::{Schema, Storage, decode_exactly};
use cql_value::error::{At, Error};
use dry_run::Times;
use index::Index;
use protocol::{Blob, Bytes, ClusterVersion, TableId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The start of the message of a conflict. Clients recognize it by the words before the colon.
pub const CONFLICT: &str = "transaction conflict: another transaction has changed what this one has read; nothing was \
                            written, so run it again from START TRANSACTION";
/// The most bytes of a state. Every request and response carries it.
pub const STATE_BYTES_MAX: usize = 4 << 20;
const STATEMENTS_MAX: usize = 4096;
const FORMAT: u8 = 1;
/// The format of a state with an [`Index`].
const INDEXED_FORMAT: u8 = 2;

/// The text of a statement, and the keyspace of its unqualified names.
pub type Text = (String, Option<String>);

/// The state of a transaction.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Transaction {
    id: [u8; 16],
    /// Each once.
    texts: Vec<Text>,
    statements: Vec<Recorded>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    index: Option<Index>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Recorded {
    text: usize,
    /// Each is 0 if it is unset, or 1 and a nullable value.
    values: Bytes,
    /// The time and random bytes that give `now()` and `uuid()` the same values in every run.
    moment: Option<(u64, [u8; 16])>,
    digest: Option<[u8; 16]>,
    /// Whether its result may lack the latest writes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_near: bool,
}

/// What binding the statements of a transaction needs.
#[derive(Clone, Copy)]
pub struct Context<'c> {
    /// One for each of the [`Transaction::texts`]. The caller must check the permissions of all.
    pub prepared: &'c [&'c Prepared],
    /// The schema for which they are prepared.
    pub schema: &'c Schema,
    /// The most bytes of all plans.
    pub bytes_max: usize,
}

/// Partitions by table and key. An empty key stands for any.
#[derive(Clone, Default)]
struct Partitions(BTreeSet<(TableId, Vec<u8>)>);

impl Partitions {
    fn of(plan: &Plan<'_>, keys: impl Iterator<Item = usize>) -> Self {
        let keys = keys.map(|key| &plan.steps.keys[key]);
        Self(keys.map(|key| (plan.tables[key.table].id, key.partition.to_vec())).collect())
    }

    fn meet(&self, other: &Self) -> bool {
        other.0.iter().any(|named @ (table, key)| {
            let first = self.0.range((*table, Vec::new())..).next().filter(|(of, _)| of == table);
            first.is_some_and(|(_, first)| key.is_empty() || first.is_empty() || self.0.contains(named))
        })
    }
}

/// One bound statement.
struct Part {
    program: Program,
    projection: Option<Box<Projection>>,
    /// The partitions on which its result or its writes may depend.
    used: Partitions,
    written: Partitions,
    times: Times,
}

fn refuse<T>(what: &str) -> Result<T, Error> {
    Err(Error::invalid(At::NOWHERE, format!("an interactive transaction {what}")))
}

fn damaged() -> Error {
    Error::invalid(
        At::NOWHERE,
        "the state of the transaction is damaged; send accord.transaction exactly as the last response had it",
    )
}

impl Recorded {
    fn values(&self, count: usize) -> Option<Vec<Value<'_>>> {
        let mut from = cql_value::encoding::Reader(&self.values);
        let mut values = Vec::new();
        // One too many suffices for the error about their number.
        while !from.is_empty() && values.len() <= count {
            values.push(if from.u8()? == 0 {
                Value::NotSet
            } else {
                from.nullable()?.map_or(Value::Null, Value::Bytes)
            });
        }
        Some(values)
    }

    fn bind(&self, context: &mut Context<'_>) -> Result<Part, Error> {
        let prepared = context.prepared[self.text];
        if *prepared.action() != Action::Txn {
            return refuse("cannot change the schema");
        }
        if prepared.storage() != Storage::Accord {
            return refuse("needs tables with transactional_mode = 'full'");
        }
        if prepared.lists_partitions() {
            return refuse(
                "reads only the partitions that it names; restrict the partition key, or use a view or a unique index",
            );
        }
        let values = self.values(prepared.variables().len()).ok_or_else(damaged)?;
        let moment = self.moment.map(|(micros, random)| Moment { micros, random });
        let version = prepared.version();
        let mut bound = prepared.bind_step(&values, moment.as_ref(), context.schema, version, context.bytes_max)?;
        context.bytes_max = context.bytes_max.saturating_sub(bound.body.bytes.len());
        let mut program = bound.program.take().map_or_else(|| prepared.program(&bound, Vec::new()), |program| *program);
        if self.digest.is_none() {
            program.warnings = bound.warnings;
        }
        let [Step::Statement(statement)] = &mut program.work.steps[..] else { unreachable!("a statement is one step") };
        statement.digest = self.digest;
        statement.names_conflict = self.digest.is_some() && version >= ClusterVersion::V7;
        let plan = statement.decode().ok_or_else(damaged)?;
        if plan.steps.writes.iter().any(|write| write.shown.is_some()) {
            return refuse("orders its own writes; remove USING TIMESTAMP");
        }
        let times = Times::of(&plan, &statement.derived);
        if times.returns_ttl {
            return refuse("cannot return ttl(), which would change before it commits");
        }
        let mut used = Partitions::of(&plan, 0..plan.steps.keys.len());
        let mut written = Partitions::of(&plan, plan.steps.writes.iter().map(|write| write.key));
        for (view, is_unique) in program.work.views_and_images.views() {
            written.0.insert((view, Vec::new()));
            used.0.extend(is_unique.then(|| (view, Vec::new())));
        }
        Ok(Part { program, projection: bound.projection, used, written, times })
    }
}

fn join(parts: impl Iterator<Item = Program>) -> Program {
    let mut all = Program::default();
    let mut all_warnings = Warnings::default();
    for Program { work, warnings, .. } in parts {
        all_warnings.extend(Warnings(warnings));
        all.work.steps.extend(work.steps);
        all.work.views_and_images.extend(&work.views_and_images);
        all.work.is_selective |= work.is_selective;
        all.work.commits |= work.commits;
        all.work.is_captured |= work.is_captured;
    }
    all.warnings = all_warnings.0;
    all
}

/// Binds the wanted `statements`, and the writes that they or a later read of `used` may see. Keeps their order.
fn needed_parts(
    statements: &[Recorded],
    mut used: Partitions,
    is_wanted: impl Fn(&Recorded) -> bool,
    context: &mut Context<'_>,
) -> Result<Vec<Part>, Error> {
    let mut parts = Vec::new();
    for statement in statements.iter().rev() {
        let writes = context.prepared[statement.text].accesses().iter().any(|access| access.is_written);
        if !writes && !is_wanted(statement) {
            continue;
        }
        let mut part = statement.bind(context)?;
        // COMMIT reports them.
        part.program.warnings.clear();
        if is_wanted(statement) || used.meet(&part.written) {
            used.0.extend(part.used.0.iter().cloned());
            parts.push(part);
        }
    }
    parts.reverse();
    Ok(parts)
}

/// The read that answers a statement.
pub struct Trial {
    /// The program that runs the statement after those earlier writes that it may see. Its result goes to
    /// [`Transaction::record`].
    pub program: Program,
    /// See [`crate::Bound::projection`].
    pub projection: Option<Box<Projection>>,
}

/// The transaction of a COMMIT.
pub struct Commit {
    /// The program that runs all statements.
    pub program: Program,
    /// Whether it checks a result only after it has read unreadable rows, so that a conflict would tell about those.
    pub has_late_result: bool,
}

impl Transaction {
    /// A transaction without statements. `id` must be random.
    pub fn start(id: [u8; 16]) -> Self {
        Self { id, texts: Vec::new(), statements: Vec::new(), index: None }
    }

    /// The request id of its COMMIT, so that a client can repeat that.
    pub fn id(&self) -> [u8; 16] {
        self.id
    }

    /// Reads the state that a client has sent.
    pub fn decode(state: &[u8]) -> Result<Self, Error> {
        let bytes = state.get(1..).filter(|_| state.len() <= STATE_BYTES_MAX);
        let is_sound = |of: &Self| {
            (of.texts.len()..=STATEMENTS_MAX).contains(&of.statements.len())
                && of.statements.iter().all(|statement| statement.text < of.texts.len())
                && state[0] == of.format()
                && of.index.as_ref().is_none_or(|index| index.is_sound(of.statements.len()))
        };
        bytes.and_then(decode_exactly).filter(is_sound).ok_or_else(damaged)
    }

    fn format(&self) -> u8 {
        if self.index.is_some() { INDEXED_FORMAT } else { FORMAT }
    }

    /// The state for the client. Fails if the last statement has made it too large.
    pub fn encode(&self) -> Result<Vec<u8>, Error> {
        let mut state = vec![self.format()];
        rmp_serde::encode::write(&mut state, self).expect("encoding into a vector cannot fail");
        if state.len() > STATE_BYTES_MAX && self.index.is_some() {
            // The index does not count against the limit. The next request builds it again.
            return Self { index: None, ..self.clone() }.encode();
        }
        if state.len() > STATE_BYTES_MAX || self.statements.len() > STATEMENTS_MAX {
            return refuse(&format!(
                "can have {STATEMENTS_MAX} statements, with {STATE_BYTES_MAX} bytes of text and values; split it"
            ));
        }
        Ok(state)
    }

    /// Makes COMMIT check the result of the last statement even if there is no other.
    pub fn mark_near_read(&mut self) {
        if let Some(last) = self.statements.last_mut() {
            last.is_near = true;
        }
    }

    /// The distinct texts of its statements.
    pub fn texts(&self) -> &[Text] {
        &self.texts
    }

    /// About the size of its texts and values.
    pub fn bytes(&self) -> usize {
        let texts: usize = self.texts.iter().map(|(text, _)| text.len()).sum();
        texts + self.statements.iter().map(|statement| 8 + statement.values.len()).sum::<usize>()
    }

    /// Adds a statement. [`Self::trial`] must follow.
    pub fn push(&mut self, text: &str, keyspace: Option<&str>, values: &[Value<'_>], moment: Option<Moment>) {
        let known = self.texts.iter().position(|known| known.0 == text && known.1.as_deref() == keyspace);
        let text = known.unwrap_or_else(|| {
            self.texts.push((text.to_owned(), keyspace.map(str::to_owned)));
            self.texts.len() - 1
        });
        let mut encoded = Vec::new();
        for value in values {
            encoded.push(u8::from(*value != Value::NotSet));
            match value {
                Value::NotSet => {}
                Value::Null => cql_value::encoding::put_nullable(&mut encoded, None),
                Value::Bytes(bytes) => cql_value::encoding::put_nullable(&mut encoded, Some(bytes)),
            }
        }
        let moment = moment.map(|moment| (moment.micros, moment.random));
        self.statements.push(Recorded { text, values: encoded.into(), moment, digest: None, is_near: false });
    }

    /// Checks the last statement. Returns `None` if it has no rows to return, so that nothing need run before COMMIT.
    pub fn trial(&self, mut context: Context<'_>) -> Result<Option<Trial>, Error> {
        let (last, earlier) = self.statements.split_last().ok_or_else(damaged)?;
        let mut part = last.bind(&mut context)?;
        if context.prepared[last.text].result_columns().is_none() {
            return Ok(None);
        }
        let projection = part.projection.take();
        let mut parts = needed_parts(earlier, part.used.clone(), |_| false, &mut context)?;
        parts.push(part);
        dry_run::check_times(&parts)?;
        let mut program = join(parts.into_iter().map(|part| part.program));
        program.work.commits = false;
        program.work.returns_last = true;
        Ok(Some(Trial { program, projection }))
    }

    /// Records the result of the last statement's trial.
    pub fn record(&mut self, result: &Blob) {
        if let Some(last) = self.statements.last_mut() {
            last.digest = Some(digest_of(result));
        }
    }

    /// The read that fails with a conflict unless all results so far still hold. `None` if there is none.
    ///
    /// It leaves out the writes that no result depends on, so it does not tell whether they would fail.
    pub fn check(&self, mut context: Context<'_>) -> Result<Option<Program>, Error> {
        let has_result = |statement: &Recorded| statement.digest.is_some();
        let Some(last) = self.statements.iter().rposition(has_result) else { return Ok(None) };
        let parts = needed_parts(&self.statements[..=last], Partitions::default(), has_result, &mut context)?;
        let mut program = join(parts.into_iter().map(|part| part.program));
        program.work.commits = false;
        Ok(Some(program))
    }

    /// The program that commits. `None` if there is nothing to write or to check, as a single read needs no check.
    pub fn commit(&self, context: Context<'_>) -> Result<Option<Program>, Error> {
        Ok(self.commit_for(context, &Unreadable::default())?.map(|commit| commit.program))
    }

    /// Like [`Self::commit`], for a role that may not read some of the tables that it writes.
    pub fn commit_for(&self, mut context: Context<'_>, unreadable: &Unreadable) -> Result<Option<Commit>, Error> {
        let parts = self.statements.iter().map(|statement| statement.bind(&mut context));
        let (parts, has_late_result) = order::unreadable_last(parts.collect::<Result<_, _>>()?, unreadable);
        let mut program = join(parts.into_iter().map(|part| part.program));
        if !program.work.commits {
            if self.statements.len() <= 1 && !self.statements.iter().any(|statement| statement.is_near) {
                return Ok(None);
            }
            // It must store its outcome under its request id, or a repeat could conflict after a success.
            program.work.commits = true;
            // It writes no row, so it cannot evade the feed.
            program.work.is_captured = true;
        }
        Ok(Some(Commit { program, has_late_result }))
    }
}
