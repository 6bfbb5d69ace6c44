//! Journals a large value once, and sends it once.
//!
//! A value that a client writes is in the body of its transaction, and again in the outcome. The delta with the outcome
//! leaves such bytes out, and names their place in the body, which is in the same or an earlier delta. Apply does
//! the same for a replica that has the body from PreAccept.

use crate::{Bytes, CommandDiff, Outcome, SizeLimits};
use memchr::memmem;
use serde::{Deserialize, Serialize};
use std::sync::{Arc, OnceLock};

/// The shortest value for which a node searches.
pub const LENGTH_MIN: usize = 512;

/// The search ends once it has gone through the body this often. Many writes have no value from the body.
const PASSES_MAX: usize = 8;

/// Each byte that is found pays for searching this many more. That is enough for a hundred values in any order.
const REWARD: usize = 64;

/// Bytes of the body that a write lacks.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Excerpt {
    /// The index of the write.
    pub write: u32,
    /// The bytes of the write that precede it, from the end of the previous excerpt.
    pub gap: u32,
    /// Its position in the body.
    pub start: u32,
    /// Its size.
    pub length: u32,
}

/// What the writes of an [`Apply`](crate::message::Apply) lack.
#[derive(Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Omitted {
    pub(crate) excerpts: Vec<Excerpt>,
    /// The stores of a node share the message, and so keep one copy of the whole outcome.
    #[serde(skip)]
    restored: OnceLock<Option<Arc<Outcome>>>,
}

impl Omitted {
    /// `excerpts` come from [`shorten_outcome`].
    pub fn new(excerpts: Vec<Excerpt>) -> Arc<Self> {
        Arc::new(Self { excerpts, restored: OnceLock::new() })
    }

    /// The number of bytes that are left out.
    pub fn len_bytes(&self) -> usize {
        size(&self.excerpts)
    }

    /// The whole outcome of the message that has `shortened`; `None` if the excerpts do not fit.
    pub fn restore(&self, shortened: &Outcome, body: &[u8]) -> Option<Arc<Outcome>> {
        self.restored.get_or_init(|| restore(shortened, &self.excerpts, body).map(Arc::new)).clone()
    }
}

impl PartialEq for Omitted {
    fn eq(&self, other: &Self) -> bool {
        self.excerpts == other.excerpts
    }
}

impl Eq for Omitted {}

fn size(excerpts: &[Excerpt]) -> usize {
    excerpts.iter().map(|excerpt| excerpt.length as usize).sum()
}

struct Search<'b> {
    body: &'b [u8],
    /// A partition mostly has its values in the order of the body, so a search starts where the last one has ended.
    next: usize,
    budget: usize,
}

impl Search<'_> {
    fn find(&mut self, sample: &[u8]) -> Option<usize> {
        [self.next, 0].into_iter().find_map(|from| {
            let found = memmem::find(&self.body[from..], sample);
            self.budget = self.budget.saturating_sub(found.unwrap_or(self.body.len() - from));
            Some(from + found?)
        })
    }

    /// `write` without the excerpts that it adds to `excerpts`.
    fn cut(&mut self, index: usize, write: &Bytes, length_min: usize, excerpts: &mut Vec<Excerpt>) -> Bytes {
        let step = length_min.div_ceil(4);
        let mut kept = Vec::new();
        let mut rest = &write[..];
        let mut probe = step;
        while self.budget > 0
            && let Some(sample) = rest.get(probe..probe + step)
        {
            if let Some(found) = self.find(sample) {
                let earlier = rest[..probe].iter().rev().zip(self.body[..found].iter().rev());
                let before = earlier.take_while(|(one, other)| one == other).count();
                let length = before + common_prefix(&rest[probe..], &self.body[found..]);
                let gap = probe - before;
                let start = found - before;
                excerpts.push(Excerpt {
                    write: index as u32,
                    gap: gap as u32,
                    start: start as u32,
                    length: length as u32,
                });
                kept.extend_from_slice(&rest[..gap]);
                rest = &rest[gap + length..];
                self.next = start + length;
                self.budget += REWARD * length;
                probe = 0;
            }
            // A few probes thus get past a long run of small cells.
            probe = 2 * probe + step;
        }
        if rest.len() == write.len() {
            return write.clone();
        }
        kept.extend_from_slice(rest);
        kept.into()
    }
}

fn common_prefix(one: &[u8], other: &[u8]) -> usize {
    const CHUNK: usize = 256;
    let whole =
        CHUNK * one.as_chunks::<CHUNK>().0.iter().zip(other.as_chunks::<CHUNK>().0).take_while(|(a, b)| a == b).count();
    whole + one[whole..].iter().zip(&other[whole..]).take_while(|(a, b)| a == b).count()
}

/// `diff` without the values of about `length_min` bytes or more that `body` has too; `None` if there are none.
pub fn shorten(diff: &CommandDiff, body: &[u8], length_min: usize) -> Option<CommandDiff> {
    let (outcome, excerpts) = shorten_outcome(diff.outcome.as_ref()?, body, length_min)?;
    Some(CommandDiff { outcome: Some(Arc::new(outcome)), excerpts: Some(Arc::new(excerpts)), ..diff.clone() })
}

/// Like [`shorten`], for an outcome alone.
pub fn shorten_outcome(outcome: &Outcome, body: &[u8], length_min: usize) -> Option<(Outcome, Vec<Excerpt>)> {
    let is_long = |write: &Bytes| write.len() >= length_min;
    if body.len() < length_min || !outcome.writes.iter().any(|(_, write)| is_long(write)) {
        return None;
    }
    let mut search = Search { body, next: 0, budget: PASSES_MAX * body.len() };
    let mut excerpts = Vec::new();
    let mut outcome = outcome.clone();
    for (index, (_, write)) in outcome.writes.iter_mut().enumerate().filter(|(_, (_, write))| is_long(write)) {
        *write = search.cut(index, write, length_min, &mut excerpts);
    }
    (!excerpts.is_empty()).then_some((outcome, excerpts))
}

/// The outcome that [`shorten`] was given; `None` if the excerpts do not fit.
pub(crate) fn restore(shortened: &Outcome, excerpts: &[Excerpt], body: &[u8]) -> Option<Outcome> {
    // Excerpts out of order could have one write copied any number of times.
    if size(excerpts) > SizeLimits::LARGE.outcome || !excerpts.is_sorted_by_key(|excerpt| excerpt.write) {
        return None;
    }
    let mut outcome = shortened.clone();
    for own in excerpts.chunk_by(|one, next| one.write == next.write) {
        let (_, write) = outcome.writes.get_mut(own[0].write as usize)?;
        let mut whole = Vec::with_capacity(write.len() + size(own));
        let mut rest = &write[..];
        for excerpt in own {
            whole.extend_from_slice(rest.split_off(..excerpt.gap as usize)?);
            whole.extend_from_slice(body.get(excerpt.start as usize..)?.get(..excerpt.length as usize)?);
        }
        whole.extend_from_slice(rest);
        *write = whole.into();
    }
    Some(outcome)
}
