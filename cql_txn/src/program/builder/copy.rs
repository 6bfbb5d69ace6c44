//! Copies the rows of a base table into one view, a batch at a time: a read finds the keys, and a write fills them.

use super::listing::Listing;
use super::read_ahead::ReadAhead;
use super::{BuildTask, TaskResult};
use crate::program::fetch::{Fetch, Footprint, PIECE_BYTES, Rows, open_data};
use crate::program::guesser::{Scouted, scouted, working_set_of};
use crate::program::run::Run;
use crate::program::{Program, Step, ViewsAndImages, Work, damaged, decode, fill};
use crate::row::image::CellPosition;
use crate::row::{Selection, span_of};
use crate::{Outcome, Rejection, decode_result, result};
use cql_schema::{Build, Keyspace, Schema, Table};
use cql_value::error::Error;
use protocol::{Bytes, Key, Range, SOLE_ENTRY, Size, SizeLimits, Token, invariant};

/// The rows of the first batch and of the largest. Writes to its partitions wait while it executes.
const FIRST_ROWS: Size = Size::new("first batch of a build", 16, 1);
const ROWS_MAX: Size = Size::new("batch of a build", 256, 1);
/// A batch grows while it reads less than half of this.
const BATCH_BYTES: usize = 512 << 10;

pub(super) enum Progress {
    Task(BuildTask),
    /// The schema should record this state.
    Reached(Build),
}

#[derive(Debug)]
enum Phase {
    Idle,
    Scouting(Footprint),
    Scouted(Vec<Scouted>),
    /// For each of the first pending partitions, where it goes on after the batch, if it does.
    Filling(Vec<Option<Bytes>>),
    Failed(String),
}

#[derive(Debug)]
pub(super) struct Copy {
    /// The token after which this node has begun.
    start: Option<Token>,
    listing: Listing,
    read_ahead: ReadAhead,
    phase: Phase,
    batch_rows: usize,
    /// The size of the rows of the last batch.
    batch_bytes: usize,
    rows: u64,
    /// Whether a row that is too large for one transaction can be copied in pieces.
    may_split: bool,
    /// Present while it does so: the name of the row, and where its next piece starts.
    piece: Option<(Bytes, CellPosition)>,
}

fn first_rows(start: &Bytes, limit: usize, selection: Selection) -> Fetch {
    Fetch::Rows(Rows { start: start.clone(), end: None, backwards: false, limit: limit as u32 }).only(selection)
}

/// The step that copies the next piece of the only row in `rows`.
fn next_piece(piece: &mut (Bytes, CellPosition), key: &Key, rows: &Rows) -> Step {
    // A range ends just after its last row. That of a table without clustering columns has no end.
    let name = Bytes::copy_of(rows.end.as_ref().map_or(SOLE_ENTRY, |end| &end[..end.len() - 1]));
    if piece.0 != name {
        *piece = (name.clone(), CellPosition::default());
    }
    Step::FillPiece(key.clone(), name, piece.1.clone())
}

impl Copy {
    pub(super) fn after(build: &Build) -> Self {
        let (start, rows) = if let Build::Copying { through, rows } = *build { (through, rows) } else { (None, 0) };
        Self {
            start,
            listing: Listing::default(),
            read_ahead: ReadAhead::default(),
            phase: Phase::Idle,
            batch_rows: FIRST_ROWS.get(),
            batch_bytes: 0,
            rows,
            may_split: false,
            piece: None,
        }
    }

    /// The progress from which another node can go on.
    pub(super) fn reached(&self) -> Build {
        Build::Copying { through: self.through(), rows: self.rows }
    }

    /// Whether another node has copied further partitions. More rows do not count: two nodes in one wide partition would
    /// send each other back to its start for ever.
    pub(super) fn is_behind(&self, stored: &Build) -> bool {
        matches!(stored, Build::Copying { through, .. } if *through > self.through())
    }

    fn through(&self) -> Option<Token> {
        // Several partitions may have one token.
        let next = self.listing.pending.front().map(|(key, _)| key).or(self.listing.listed_through.as_ref());
        let through = next.and_then(|key| key.routing.token.0.checked_sub(1)).map(Token);
        through.max(self.start)
    }

    pub(super) fn next(
        &mut self,
        schema: &Schema,
        keyspace: &Keyspace,
        view: &Table,
        is_bulk: bool,
    ) -> Result<Progress, Error> {
        let base = view.view().and_then(|view| keyspace.tables.get(view.base));
        let base = base.ok_or_else(|| Error::server("its base table does not exist"))?;
        invariant!(self.batch_rows > 0, "every batch makes progress");
        invariant!(self.piece.is_none() || self.batch_rows == 1, "only a single row is split");
        self.may_split = view.view().is_some_and(|view| !view.is_unique());
        let mut views_and_images = ViewsAndImages::of(schema, [(keyspace, base)].into_iter())?;
        views_and_images.keep_view(view.id);
        let followed = views_and_images.of_table(base.id).ok_or_else(damaged)?;
        let empty = Program { is_bulk, ..Program::default() };
        // A partition with clustering columns is known to end only if it has fewer rows than the limit.
        let least = if base.clustering().is_empty() { 1 } else { 4 };
        let task = match &self.phase {
            Phase::Failed(why) => return Ok(Progress::Reached(Build::Failed(why.clone()))),
            Phase::Scouted(scouted) => {
                let mut batch = Vec::new();
                for ((key, _, data), (_, start)) in scouted.iter().zip(&self.listing.pending) {
                    let last = open_data(data).and_then(|(_, mut details)| details.nullable()).ok_or_else(damaged)?;
                    // The write covers exactly the range that the read has seen.
                    let end = last.map(|last| [last, &[0]].concat().into());
                    batch.push((key.clone(), Rows::all(protocol::Span { start: start.clone(), end })));
                }
                let ends = batch.iter().map(|(_, rows)| rows.end.clone()).collect();
                let mut work = Work {
                    steps: Vec::new(),
                    is_selective: true,
                    is_abridged: false,
                    views_and_images: views_and_images.clone(),
                    commits: true,
                    returns_last: true,
                    // Replicas demand this of any write that has a key of a captured table.
                    is_captured: schema.captures(base),
                };
                let footprint = if let (Some(piece), [(key, rows)]) = (&mut self.piece, &batch[..]) {
                    work.steps.push(next_piece(piece, key, rows));
                    let mut run = Run::new(&work, None, working_set_of(scouted, false)?);
                    let guess =
                        run.step(&work.steps[0], false).map_err(|failure| failure.into_error(SizeLimits::LARGE));
                    guess.map(|_| run.working_set.into_footprint())
                } else {
                    let footprint = fill::footprint(followed, &batch, scouted);
                    work.steps.push(Step::Fill(if is_bulk { Vec::new() } else { batch }));
                    footprint
                };
                match footprint {
                    Ok(footprint) => {
                        self.phase = Phase::Filling(ends);
                        BuildTask::Transact(Program { work, ..empty }.bind(&footprint, false))
                    }
                    // The write skips the rows whose keys it lacks, so it must not follow a guess that has stopped halfway.
                    Err(error) => {
                        self.phase = Phase::Idle;
                        self.on_rejected(error);
                        return self.next(schema, keyspace, view, is_bulk);
                    }
                }
            }
            _ if self.listing.is_complete() => return Ok(Progress::Reached(Build::Done)),
            _ if self.listing.pending.is_empty() => {
                let first = first_rows(&span_of(&[], None).start, least, followed.filling());
                let whole = Range { group: keyspace.group_of(base), start: self.start, end: Token(i64::MAX) };
                self.read_ahead.task(&self.listing, whole, base.id, is_bulk.then(|| [first].into()))
            }
            _ => {
                let count = self.batch_rows.div_ceil(least).min(self.listing.pending.len());
                // The rows that were read ahead serve a batch of few partitions too, unless those are known to be wide.
                let is_fresh = self.read_ahead.get(&self.listing.pending[0].0).is_some() && self.batch_rows >= least;
                let limit = if is_fresh { least } else { self.batch_rows / count };
                let selection = match self.piece {
                    Some(_) => followed.deciding_for_views(),
                    None => followed.filling(),
                };
                let partitions = self.listing.pending.iter().take(count);
                let footprint = partitions
                    .map(|(key, start)| (key.clone(), [first_rows(start, limit, selection.clone())].into()))
                    .collect();
                if let Some(scouted) = self.read_ahead.take(&footprint) {
                    self.batch_bytes = scouted.iter().map(|(.., data)| data.len()).sum();
                    self.phase = Phase::Scouted(scouted);
                    return self.next(schema, keyspace, view, is_bulk);
                }
                let read = empty.scout(&footprint);
                self.phase = Phase::Scouting(footprint);
                BuildTask::Transact(read)
            }
        };
        Ok(Progress::Task(task))
    }

    /// Returns the bytes that the task has copied, or `None` if it has failed.
    pub(super) fn on_result(&mut self, result: TaskResult) -> Option<usize> {
        match (std::mem::replace(&mut self.phase, Phase::Idle), result) {
            (_, TaskResult::Listed(read)) => self.listing.on_listed(self.read_ahead.on_read(read)?),
            (Phase::Scouting(footprint), TaskResult::Executed(result)) => {
                self.batch_bytes = result.bytes.len();
                match scouted(footprint, &result) {
                    Ok(scouted) => self.phase = Phase::Scouted(scouted),
                    Err(error) => self.on_rejected(error),
                }
            }
            (Phase::Filling(ends), TaskResult::Executed(result)) if result::missed_footprint(&result).is_none() => {
                match decode_result(&result).ok()?.outcome {
                    Outcome::Rows(count) => return self.on_filled(ends, count.first()?.first()?.as_deref()?),
                    Outcome::Rejected(error) => self.on_rejected(error),
                    _ => return None,
                }
            }
            _ => {
                self.batch_rows = self.batch_rows.div_ceil(2);
                return None;
            }
        }
        Some(0)
    }

    fn on_filled(&mut self, ends: Vec<Option<Bytes>>, value: &[u8]) -> Option<usize> {
        invariant!(ends.len() <= self.listing.pending.len(), "a batch has the first pending partitions");
        if let Some((name, start)) = &mut self.piece {
            self.batch_bytes = PIECE_BYTES;
            if let Some(next) = decode::<Option<CellPosition>>(value)? {
                *start = next;
                // The writers have added the rows that were inserted before this one in the meantime.
                self.listing.pending[0].1 = name.clone();
                return Some(self.batch_bytes);
            }
            self.piece = None;
            self.rows += 1;
        } else {
            self.rows += u64::from_be_bytes(value.try_into().ok()?);
        }
        let batch = self.listing.pending.drain(..ends.len()).zip(ends);
        for unfinished in Vec::from_iter(batch.filter_map(|((key, _), end)| Some((key, end?)))).into_iter().rev() {
            self.listing.pending.push_front(unfinished);
        }
        if self.batch_bytes > BATCH_BYTES {
            self.batch_rows = self.batch_rows.div_ceil(2);
        } else if 2 * self.batch_bytes < BATCH_BYTES {
            self.batch_rows = ROWS_MAX.get().min(2 * self.batch_rows);
        }
        Some(self.batch_bytes)
    }

    /// The batch may only have been too large. If one row fails even in pieces, so does the build.
    fn on_rejected(&mut self, error: Error) {
        if self.batch_rows == 1 && self.may_split && self.piece.is_none() {
            self.piece = Some(Default::default());
        } else if self.batch_rows == 1 || Rejection::of(&error) == Some(Rejection::BuildDuplicates) {
            self.phase = Phase::Failed(error.message);
        }
        self.batch_rows = self.batch_rows.div_ceil(4);
    }
}
