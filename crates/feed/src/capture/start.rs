//! Finds a time from which all writes to some groups are captured.
//!
//! Writes that were bound before the capture began leave no change. Once the replicas of a group enforce the capture,
//! all such writes have executed, at most at the highest time that they report. The start is above that time.
//!
//! After a restart, the node's schema may be outdated and its clock ahead. So the versions of the schema are read up to
//! the start. They show which version the replicas must enforce. The replicas of the schema have then passed the start,
//! so the point of a later full backup is above it.

use super::{BLOCKED, Captured, NO_SHARDS, Outcome, STALL_MAX, blame, captured_groups, hindered, schema_is_blocked};
use crate::reader::probe;
use crate::{Context, Env, Error, Round, Tail};
use protocol::message::Reply;
use protocol::{Hlc, Hooks, Micros, NodeId, Range, first_time_at};
use std::collections::{BTreeMap, BTreeSet};

/// The pause between attempts. Each sends some writes to the slow path, because it resolves the present time.
const PAUSE: Micros = Micros::from_millis(200);

#[derive(Debug)]
enum Waiting {
    Attempt(Micros),
    /// For the state of the schema's replicas.
    Registers(Box<Round>),
    /// For the state of each group's replicas.
    Groups(BTreeMap<u8, Round>),
    Schemas(Box<Tail>),
    /// Before the schemas are read again, for the same start.
    Resolution(Micros),
}

#[derive(Debug)]
pub(super) struct StartRead {
    groups: BTreeSet<u8>,
    deadline: Micros,
    waiting: Waiting,
    /// Above all times that replicas have reported.
    start: Hlc,
    /// The version of the schema by which this attempt has chosen the groups to ask.
    version: u64,
    /// The version that each of those enforces.
    enforced: BTreeMap<u8, u64>,
}

impl StartRead {
    pub(super) fn new(groups: BTreeSet<u8>, now: Micros) -> Self {
        let waiting = Waiting::Attempt(now);
        Self { groups, deadline: now + STALL_MAX, waiting, start: Hlc(0), version: 0, enforced: BTreeMap::new() }
    }

    pub(super) fn begin_again_at(&mut self, time: Micros) {
        self.waiting = Waiting::Attempt(time);
    }

    pub(super) fn take(&mut self, from: NodeId, reply: Reply) {
        match &mut self.waiting {
            Waiting::Attempt(_) | Waiting::Resolution(_) => {}
            Waiting::Registers(round) => round.take(from, reply),
            Waiting::Schemas(tail) => tail.take(from, reply),
            Waiting::Groups(rounds) => {
                if let Some(round) = rounds.values_mut().find(|round| round.is_answered_by(&reply)) {
                    round.take(from, reply);
                }
            }
        }
    }

    pub(super) fn due(&self, now: Micros) -> Micros {
        match &self.waiting {
            Waiting::Attempt(time) | Waiting::Resolution(time) => *time,
            Waiting::Registers(round) => round.due(now),
            Waiting::Schemas(tail) => tail.due(now),
            Waiting::Groups(rounds) => rounds.values().map(|round| round.due(now)).min().unwrap_or(now),
        }
    }

    pub(super) fn advance<H: Hooks>(&mut self, env: &mut Env<'_, H>, context: &mut Context<'_>) -> Outcome {
        let now = env.now.mono;
        match &mut self.waiting {
            Waiting::Attempt(time) | Waiting::Resolution(time) if *time > now => {}
            // The schema comes first, so that no group is blamed for an outage of the whole cluster.
            Waiting::Attempt(_) => {
                self.waiting = Waiting::Registers(Box::new(probe(context.schema_scope(), Hlc(0), env)?))
            }
            Waiting::Registers(round) => {
                let Some(merged) = round.advance(env).transpose()? else { return Ok(None) };
                self.start = Hlc(merged.highest.max(env.clock.read(env.now)).0 + 1);
                return self.ask_groups(env, context);
            }
            Waiting::Groups(rounds) => {
                for (group, round) in rounds.iter_mut() {
                    match round.advance(env) {
                        None => {}
                        Some(Err(error)) => return blame(*group, [context.schema], error),
                        Some(Ok(merged)) => {
                            self.start = self.start.max(Hlc(merged.highest.0 + 1));
                            self.enforced.insert(*group, merged.enforced);
                        }
                    }
                }
                rounds.retain(|group, _| !self.enforced.contains_key(group));
                if rounds.is_empty() {
                    self.waiting = Waiting::Resolution(now);
                }
            }
            Waiting::Resolution(_) if context.history.through().hlc() >= self.start => {
                return self.decide(now, context);
            }
            Waiting::Resolution(_) => self.waiting = Waiting::Schemas(Box::new(context.read_schemas(self.start, env)?)),
            Waiting::Schemas(tail) => {
                let Some(batch) = tail.advance(env).transpose()? else { return Ok(None) };
                context.history.extend(batch, context.floor)?;
                if context.history.through().hlc() >= self.start {
                    return self.decide(now, context);
                }
                if now >= self.deadline + STALL_MAX {
                    return Err(schema_is_blocked());
                }
                self.waiting = Waiting::Resolution(now + PAUSE);
            }
        }
        Ok(None)
    }

    fn ask_groups<H: Hooks>(&mut self, env: &mut Env<'_, H>, context: &Context<'_>) -> Outcome {
        self.version = context.schema.version;
        self.enforced.clear();
        let mut rounds = BTreeMap::new();
        for group in captured_groups(context.schema, &self.groups) {
            if env.topology.shards_in(Range::whole(group)).next().is_none() {
                return Ok(Some(hindered(group, [context.schema], NO_SHARDS, None)));
            }
            match probe((vec![Range::whole(group)], Vec::new()), Hlc(0), env) {
                Ok(round) => rounds.insert(group, round),
                Err(error) => return blame(group, [context.schema], error),
            };
        }
        self.waiting = Waiting::Groups(rounds);
        Ok(None)
    }

    fn decide(&mut self, now: Micros, context: &Context<'_>) -> Outcome {
        let start = first_time_at(self.start);
        let earlier = context.history.between(first_time_at(Hlc(0)), start).iter().rev();
        let first = earlier.take_while(|version| version.schema.feed.captures_all).last().ok_or(Error::NotCaptured)?;
        // A table that was created after this version has never had a write without a change.
        let needed = first.schema.version;
        let late = self.enforced.iter().find(|(_, enforced)| **enforced < needed);
        if late.is_none() && self.version >= needed {
            return Ok(Some(Captured::Start(Some(start))));
        }
        if now < self.deadline {
            self.waiting = Waiting::Attempt(now + PAUSE);
            return Ok(None);
        }
        Ok(Some(match late {
            Some((group, _)) => hindered(*group, [context.schema], BLOCKED, None),
            None => Captured::Start(None),
        }))
    }
}
