//! Chooses the transactions that run one program: reads that *scout* its footprint, and attempts until one does not miss.
//!
//! It has one transaction in flight at a time, and only the last can have an effect.

use super::contention::{Admission, KeySet};
use super::fetch::{Fetch, Footprint};
use super::run::Run;
use super::working_set::WorkingSet;
use super::{Program, Step};
use crate::plan::{Plan, PlanWrite};
use crate::{Bound, Outcome, result};
use cql_schema::{Pause, Schema};
use cql_value::Type;
use cql_value::error::{At, Error};
use protocol::{Blob, Key, Micros};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The most rounds of scouting before an attempt, and the most data that they keep.
const ROUNDS_MAX: u32 = 64;
const SCOUTED_BYTES_MAX: usize = 32 << 20;
/// An attempt also declares the footprints of earlier misses, while those have at most this many keys and fetches. A
/// value that alternates among a few then stops causing misses.
const REMEMBERED_MAX: usize = 64;
/// The longest pause doubles between these two.
const PAUSE_MIN: Micros = Micros::from_millis(1);
const PAUSE_MAX: Micros = Micros::from_millis(128);
/// A guess on this many bytes may take milliseconds.
const COSTLY_BYTES: usize = 128 << 10;
/// A larger program runs in no claim group.
const MEMBER_BYTES_MAX: usize = 8 << 10;

const ADVICE: &str = "each changed row is read, and changes up to two partitions of each view or unique index, so \
                      write or delete fewer rows at a time";

const COPY_ADVICE: &str = "a row that gets a new key in a view is copied whole, so delete its largest columns first, or \
                           leave them out of the view";

/// What follows the result of a transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// The result is that of the program.
    Done,
    /// Nothing has had an effect so far. The next transaction is due after a random time up to this one.
    Again(Micros),
}

/// The state machine.
#[derive(Clone, Debug)]
pub struct Guesser {
    program: Program,
    keys_max: usize,
    schema_version: u64,
    /// See [`WorkingSet::prefetches_all_rows`].
    prefetches_all_rows: bool,
    /// See [`Program::bind`].
    may_share: bool,
    /// The fetches of the scouting read in flight.
    scouting: Option<Footprint>,
    scouted: Vec<Scouted>,
    rounds: u32,
    /// What the missed attempts have needed.
    needed: Footprint,
    misses: u32,
    /// The footprint of the next attempt, if it needs no guess.
    given: Option<Footprint>,
    /// The programs for which it is guessing, starting with its own. Empty unless it leads a claim group.
    claim_group: Vec<Arc<Program>>,
    /// See [`Self::take_shares`].
    shares: Option<Vec<Footprint>>,
}

/// The data of one key, and the fetches that it answers.
pub(super) type Scouted = (Key, BTreeSet<Fetch>, Vec<u8>);

/// The data in the `result` of a read of `footprint`.
pub(super) fn scouted(footprint: Footprint, result: &Blob) -> Result<Vec<Scouted>, Error> {
    match result::decode_result(result)?.outcome {
        Outcome::Rows(rows) if rows.len() == footprint.len() => {
            let data = rows.into_iter().map(|mut row| row.pop().flatten().unwrap_or_default());
            Ok(footprint.into_iter().zip(data).map(|((key, fetches), data)| (key, fetches, data)).collect())
        }
        Outcome::Rejected(error) => Err(error),
        _ => Err(super::damaged()),
    }
}

pub(super) fn working_set_of(scouted: &[Scouted], prefetches_all_rows: bool) -> Result<WorkingSet, Error> {
    let mut working_set = WorkingSet::for_guess(prefetches_all_rows);
    for (key, fetches, data) in scouted {
        working_set.load(key, Some(fetches), data).ok_or_else(super::damaged)?;
    }
    Ok(working_set)
}

/// Whether other members of a bundle may have the key of `write`. They take each written value for live, and they have
/// the same time, so their list elements would get the same positions.
fn can_share(plan: &Plan<'_>, write: &PlanWrite<'_>) -> bool {
    let columns = &plan.tables[plan.steps.keys[write.key].table].columns;
    write.fixed_expiry().is_none()
        && write.assignments.iter().all(|assigned| !matches!(columns[assigned.column].ty, Type::List(_)))
}

fn join(into: &mut Footprint, other: Footprint) {
    for (key, fetches) in other {
        into.entry(key).or_default().extend(fetches);
    }
}

impl Program {
    /// Runs the program for its footprint. A guess has no result, and its steps cannot fail.
    pub(super) fn guess(&self, working_set: WorkingSet) -> WorkingSet {
        let mut run = Run::new(&self.work, self.native.as_ref(), working_set);
        drop(run.steps());
        run.working_set
    }

    /// The read that returns the data of `footprint`.
    pub(super) fn scout(&self, footprint: &Footprint) -> Bound {
        Self { native: self.native.clone(), is_bulk: self.is_bulk, ..Self::default() }.bind(footprint, true)
    }
}

impl Guesser {
    /// `program` was bound for the schema of this version. No transaction gets more than `keys_max` keys.
    pub fn new(mut program: Program, schema_version: u64, keys_max: usize) -> Self {
        let mut prefetches_all_rows = program.native.is_some();
        let mut may_share = program.native.is_none() && !matches!(program.work.steps[..], [Step::Job(_)]);
        for plan in program.work.statements().filter_map(super::Statement::decode) {
            program.uses += 1 + plan.steps.uses();
            prefetches_all_rows |= program.work.views_and_images.need_scouting(&plan);
            may_share &= plan.steps.writes.iter().all(|write| can_share(&plan, write));
        }
        let needed = Footprint::new();
        Self {
            program,
            keys_max,
            schema_version,
            prefetches_all_rows,
            may_share,
            scouting: None,
            scouted: Vec::new(),
            rounds: 0,
            needed,
            misses: 0,
            given: None,
            claim_group: Vec::new(),
            shares: None,
        }
    }

    /// Takes the views of a newer `schema`. Returns whether they differ, so that an attempt that was refused is worth
    /// repeating.
    pub fn follow(&mut self, schema: &Schema) -> Result<bool, Error> {
        // Its plans have the old constraints, so it must stay a write that replicas refuse once the rows are being checked.
        if schema.version <= self.schema_version || self.program.work.views_and_images.lacks_constraint(schema) {
            return Ok(false);
        }
        self.schema_version = schema.version;
        let old = self.program.work.views_and_images.clone();
        self.program.work.views_and_images.renew(schema)?;
        let work = &mut self.program.work;
        let is_written = |id| work.views_and_images.generations().any(|(table, _)| table == id);
        let gains_feed =
            !work.is_captured && schema.tables().any(|(_, table)| is_written(table.id) && schema.captures(table));
        work.is_captured |= gains_feed;
        let has_changed = gains_feed || old != work.views_and_images;
        if has_changed {
            // It may have keys of a dropped view.
            self.needed.clear();
            self.given = None;
            self.dismiss_claim_group();
        }
        Ok(has_changed)
    }

    /// Present while it has no next transaction, until it [follows](Self::follow) a newer schema.
    pub fn pause(&self) -> Option<Pause> {
        self.program.work.views_and_images.pause()
    }

    /// The size of the rows that it holds.
    pub fn held_bytes(&self) -> usize {
        self.scouted.iter().map(|(.., data)| data.len()).sum()
    }

    /// Whether [`Self::next_txn`] may take more than a few milliseconds.
    pub fn is_costly(&self) -> bool {
        let members: usize = self.claim_group.iter().map(|member| member.bytes()).sum();
        let bytes = self.program.bytes() + members + self.held_bytes();
        bytes > if self.program.is_metered() { COSTLY_BYTES / 8 } else { COSTLY_BYTES }
    }

    /// Whether the last transaction only scouts, so that the program has had no effect whatever becomes of it.
    pub fn is_scouting(&self) -> bool {
        self.scouting.is_some()
    }

    /// How many attempts have missed.
    pub fn misses(&self) -> u32 {
        self.misses
    }

    /// Whether other transactions can change its footprint.
    pub(super) fn may_miss(&self) -> bool {
        self.is_scouting() || !self.program.work.views_and_images.is_empty()
    }

    /// The partitions that it reads whatever their rows are.
    pub(super) fn first_keys(&self) -> Result<KeySet, Error> {
        Ok(KeySet::of(self.program.guess(working_set_of(&[], true)?).take_decisive().keys()))
    }

    /// The partitions that its missed attempts have read, or should have.
    pub(super) fn missed_keys(&self) -> KeySet {
        KeySet::of(self.needed.iter().filter(|(_, fetches)| !fetches.is_empty()).map(|(key, _)| key))
    }

    /// Its program, if another guesser may guess for it.
    pub(super) fn for_claim_group(&self) -> Option<Arc<Program>> {
        let program = &self.program;
        let is_small = program.native.is_none() && !program.is_metered() && program.bytes() <= MEMBER_BYTES_MAX;
        (is_small && !program.work.is_abridged).then(|| Arc::new(program.clone()))
    }

    /// Drops the rows that it has seen before its wait for a claim.
    pub(super) fn restart(&mut self, admission: Admission, prefetches_all_rows: bool) {
        self.scouted.clear();
        self.rounds = 0;
        self.given = None;
        self.prefetches_all_rows |= prefetches_all_rows;
        match admission {
            Admission::Alone => {}
            Admission::Lead(programs) => self.claim_group = programs,
            Admission::Follow(footprint) => self.given = Some(footprint),
        }
    }

    /// Once a leader has finished guessing: the footprints of the other members, or none if it has failed.
    pub(super) fn take_shares(&mut self) -> Option<Vec<Footprint>> {
        self.shares.take()
    }

    /// Goes on alone. Returns whether it was guessing for a claim group.
    pub(super) fn dismiss_claim_group(&mut self) -> bool {
        if self.claim_group.is_empty() {
            return false;
        }
        self.claim_group.clear();
        self.shares = Some(Vec::new());
        self.restart(Admission::Alone, true);
        true
    }

    /// Guesses each member of the claim group after the writes of those before it. Returns what must be scouted first.
    fn guess_claim_group(&mut self) -> Result<Option<Footprint>, Error> {
        let mut working_set = working_set_of(&self.scouted, true)?;
        let mut lacking = Footprint::new();
        let mut footprints = Vec::new();
        for member in &self.claim_group {
            let mut run = Run::new(&member.work, None, working_set);
            for step in &member.work.steps {
                drop(run.step(step, true));
            }
            working_set = run.working_set;
            join(&mut lacking, working_set.take_decisive());
            footprints.push(working_set.take_footprint());
        }
        if lacking.is_empty() {
            self.claim_group.clear();
            self.given = Some(footprints.remove(0));
            self.shares = Some(footprints);
        } else if self.may_scout() && lacking.len() <= self.keys_max {
            return Ok(Some(lacking));
        } else {
            self.dismiss_claim_group();
        }
        Ok(None)
    }

    fn may_scout(&self) -> bool {
        self.rounds < ROUNDS_MAX && self.held_bytes() < SCOUTED_BYTES_MAX
    }

    fn scout(&mut self, lacking: Footprint) -> Bound {
        self.rounds += 1;
        self.program.scout(self.scouting.insert(lacking))
    }

    /// The next transaction. It has an [immediate result](Bound::immediate_result) if it needs no key.
    pub fn next_txn(&mut self) -> Result<Bound, Error> {
        if let Some(pause) = self.pause() {
            return Err(Error::invalid(At::NOWHERE, pause.reason()));
        }
        self.scouting = None;
        if !self.claim_group.is_empty()
            && let Some(lacking) = self.guess_claim_group()?
        {
            return Ok(self.scout(lacking));
        }
        let mut footprint = if let Some(given) = self.given.take() {
            given
        } else {
            let mut working_set =
                self.program.guess(working_set_of(&self.scouted, self.prefetches_all_rows || self.misses > 0)?);
            let lacking = working_set.take_decisive();
            if !lacking.is_empty() && self.may_scout() {
                self.check_keys(&lacking)?;
                return Ok(self.scout(lacking));
            }
            let mut footprint = working_set.into_footprint();
            if footprint.len() + self.needed.keys().filter(|key| !footprint.contains_key(*key)).count() < self.keys_max
            {
                join(&mut footprint, self.needed.clone());
            }
            footprint
        };
        self.scouted.clear();
        self.rounds = 0;
        if !self.program.work.commits {
            footprint.retain(|_, fetches| !fetches.is_empty());
        }
        self.check_keys(&footprint)?;
        let mut bound = self.program.bind(&footprint, self.may_share);
        if bound.keys.is_empty() {
            bound.immediate_result = Some(super::execute(&bound.body, protocol::Timestamp::NONE, &[])?.result);
        }
        Ok(bound)
    }

    fn check_keys(&self, footprint: &Footprint) -> Result<(), Error> {
        let keys = footprint.len() + usize::from(self.program.once.is_some());
        if keys <= self.keys_max {
            return Ok(());
        }
        let message =
            format!("the transaction touches {keys} keys; the limit here is {} (txn_keys_max)", self.keys_max);
        Err(self.with_advice(Error::invalid(At::NOWHERE, message)))
    }

    fn with_advice(&self, error: Error) -> Error {
        if self.program.work.views_and_images.is_empty() {
            return error;
        }
        Error { message: format!("{}; {ADVICE}", error.message), ..error }
    }

    /// Starts again as an abridged program. Returns false if that cannot make it smaller.
    fn abridge(&mut self) -> bool {
        let work = &mut self.program.work;
        if work.is_abridged || !work.is_selective || !work.views_and_images.may_abridge() {
            return false;
        }
        work.is_abridged = true;
        self.needed.clear();
        self.restart(Admission::Alone, true);
        true
    }

    /// Takes the result of the last transaction. After an error the program has had no effect.
    pub fn on_result(&mut self, result: &Blob) -> Result<Verdict, Error> {
        if let Some(footprint) = self.scouting.take() {
            match scouted(footprint, result) {
                Ok(data) => self.scouted.extend(data),
                // The rows of all members together may exceed a limit.
                Err(_) if self.dismiss_claim_group() => {}
                Err(_) if result::refusal_of_size(result).is_some() && self.abridge() => {}
                Err(error) => return Err(self.with_advice(error)),
            }
            return Ok(Verdict::Again(Micros(0)));
        }
        if let Some(error) = result::refusal_of_size(result) {
            if self.abridge() {
                return Ok(Verdict::Again(Micros(0)));
            }
            if self.program.native.is_none()
                && self.program.work.views_and_images.views().any(|(_, is_unique)| !is_unique)
            {
                return Err(Error { message: format!("{}; {COPY_ADVICE}", error.message), ..error });
            }
        }
        let Some(footprint) = result::missed_footprint(result) else { return Ok(Verdict::Done) };
        let footprint: Footprint = super::decode(footprint).ok_or_else(super::damaged)?;
        let remembered: usize = self.needed.values().map(|fetches| 1 + fetches.len()).sum();
        if remembered > REMEMBERED_MAX || footprint.len() + self.needed.len() >= self.keys_max {
            self.needed.clear();
        }
        join(&mut self.needed, footprint);
        self.misses += 1;
        // A miss has seen newer rows than any scout, but only the first wrong key of each chain. So the two take turns.
        self.given = (self.misses % 2 == 1).then(|| self.needed.clone());
        // Of the programs that change one row's key at once, only one succeeds. Pauses thin out the others.
        let pause = if self.misses % 2 == 1 { Micros(0) } else { Micros(PAUSE_MIN.0 << (self.misses / 2).min(16)) };
        Ok(Verdict::Again(pause.min(PAUSE_MAX)))
    }
}
