//! The state machine that steers a node's cluster time. It keeps every time as an offset from the monotonic clock.
//!
//! A starting node reserves no clock value and casts no PreAccept vote until it has a cluster time. It takes the time
//! from the first of these sources that applies:
//!
//! 1. A running peer.
//! 2. The system clocks of a majority, if they agree.
//! 3. If the clocks of that majority disagree: their lower median, or the time in a journal that another node's clock
//!    has passed. This holds until a majority agrees.
//! 4. If no majority answers within a second: the latest journal among the nodes that do answer. This holds until a
//!    majority answers.
//!
//! The node never starts below the time in its own journal, provided that the journal took its timestamps from the
//! cluster time.
//!
//! Rows that expire by a wrong time do not return, and a node cannot tell a wrong clock from a long downtime. So system
//! clocks that are more than [`Config::jump_max`] beyond the cluster time and all known journals count as no answer, until
//! they are corrected or the operator accepts them. Each step to a system time passes that test, and every other step goes
//! to a time that a node has already had. No clock can therefore move the cluster time or a confirmed calendar time further
//! at once. The test never shuts out a node that was away while the others ran, because their journals count too.

use super::offsets::offset_of;
use super::{ClockStatus, Message, Offsets, Reading};
use crate::admission::LEAD_MAX;
use protocol::{Hlc, Hooks, Micros, Mutant, NodeClock, NodeId, NodeSet, Now, invariant};
use std::collections::BTreeMap;

/// A slew changes the rate of a clock by one part in this many.
const SLEW_SHARE: u64 = 20;

/// The most time for which one tick slews, so that the tick after a pause does not set a clock back noticeably.
const SLEW_SPAN_MAX: Micros = Micros::from_millis(200);

/// A peer's time is followed if it is ahead by more than this. Slewing removes smaller differences.
const STEP_MIN: i64 = 250_000;

/// System clocks that differ by more than this, in microseconds, have jumped or are worth a warning.
const JUMP_MIN: u64 = 1_000_000;

/// For how long the majority's system time must be steady before the calendar time and the cluster time step to it.
const CALENDAR_HOLD: Micros = Micros::from_secs(60);
const TIME_HOLD: Micros = Micros::from_secs(600);

/// A lower time comes from no system clock: the journal of a new node starts in 1970.
const REAL_TIME_MIN: Micros = Micros::from_secs(365 * 86_400);

/// A reading counts for this many probe intervals.
const READING_INTERVALS: u64 = 10;

/// A system clock is reported once it has differed for this many probe intervals. After a jump of all clocks, a node
/// has only old readings of its peers at first.
const REPORT_INTERVALS: u64 = 4;

/// While the clocks agree, a peer that is no [neighbour](crate::non_neighbours) gets one of this many probes. That is
/// below [`REPORT_INTERVALS`], and a reading outlasts two lost probes.
const PROBES_PER_QUIET_PROBE: u64 = 3;

/// The settings of a [`Timekeeper`].
#[derive(Clone, Copy, Debug)]
pub struct Config {
    /// This node.
    pub node: NodeId,
    /// System clocks agree if they are no further apart than this.
    pub max_clock_skew: Micros,
    /// The time between probes. A starting node waits twice as long for the peers that do not answer.
    pub interval: Micros,
    /// The furthest that the time follows the system clocks forward at once, also after a downtime.
    pub jump_max: Micros,
    /// Whether the operator has confirmed that the system clocks are right at this start, however far they are ahead.
    pub accepts_clock: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum State {
    /// The node has just started. Its logical clock is held, and its time continues from its journal.
    Waiting,
    /// No majority has answered since the start. The time continues from the latest journal of the nodes that have.
    Alone,
    /// The time comes from a majority whose system clocks disagree. Peers follow it from this state on.
    Provisional,
    /// A majority's system clocks have agreed with each other, in the view of this node or of one that it has followed.
    Confirmed,
}

/// A peer's last reply.
#[derive(Clone, Copy, Debug)]
struct Sample {
    sent_at: Micros,
    received_at: Micros,
    reading: Reading,
}

impl Sample {
    /// The peer's system clock, taken to be as close to `own` as the round trip allows. Network delays therefore add no
    /// noise to clocks that are synchronized.
    fn system(&self, own: i64) -> i64 {
        own.clamp(offset_of(self.reading.system, self.received_at), offset_of(self.reading.system, self.sent_at))
    }
}

/// The clocks of the voters that have answered recently, including this node's.
#[derive(Default)]
struct Survey {
    voter_count: usize,
    /// The offsets of their system clocks, ascending.
    systems: Vec<i64>,
    /// See [`Reading::floor`]; descending.
    floors: Vec<u64>,
    /// The offset of the highest floor that another node's system clock has passed.
    attested_floor: Option<i64>,
}

impl Survey {
    fn majority(&self) -> usize {
        self.voter_count / 2 + 1
    }

    /// The lower median, because a time that is too low can still step forward.
    fn median(&self) -> Option<i64> {
        (self.systems.len() >= self.majority()).then(|| self.systems[(self.systems.len() - 1) / 2])
    }

    /// The median, if a majority is within `skew` of it.
    fn agreed(&self, skew: Micros) -> Option<i64> {
        let median = self.median()?;
        let close = self.systems.iter().filter(|system| system.abs_diff(median) <= skew.0);
        (close.count() >= self.majority()).then_some(median)
    }

    /// The second highest floor, because two nodes may be the majority of a shard. Of two voters, each is needed.
    fn floor(&self) -> Option<u64> {
        self.floors.get(usize::from(self.voter_count > 2)).copied()
    }
}

/// Steers one node's cluster time. Its methods take the node's own clocks, not the steered ones.
#[derive(Debug)]
pub struct Timekeeper<H> {
    config: Config,
    hooks: H,
    state: State,
    offsets: Offsets,
    /// Until the time is set: the offset that it had reached according to the steered journals, also the peers'.
    reached: Option<i64>,
    /// At most one for each node that has been a peer in this run.
    samples: BTreeMap<NodeId, Sample>,
    ticked_at: Micros,
    first_probe_at: Option<Micros>,
    next_probe_at: Micros,
    probe_count: u64,
    /// The majority's system time at its last jump, and when that was seen.
    steady: Option<(i64, Micros)>,
    /// Since when this node's system clock has differed from the majority's.
    apart_since: Option<Micros>,
    /// [`Config::accepts_clock`], until the time has first come close to the majority's system clocks.
    accepts_clock: bool,
    status: ClockStatus,
}

impl<H: Hooks> Timekeeper<H> {
    /// Starts from the replayed `clock`, and holds it until the time is known. `is_steered` tells whether the journal has
    /// recorded [`Self::steers`].
    pub fn new(config: Config, hooks: H, system: Now, clock: &NodeClock, is_steered: bool) -> Self {
        clock.hold();
        let journal = offset_of(floor_of(clock), system.mono);
        Self {
            config,
            hooks,
            state: State::Waiting,
            offsets: Offsets { time: Some(journal), calendar: None },
            reached: is_steered.then_some(journal),
            samples: BTreeMap::new(),
            ticked_at: system.mono,
            first_probe_at: None,
            next_probe_at: system.mono,
            probe_count: 0,
            steady: None,
            apart_since: None,
            accepts_clock: config.accepts_clock,
            status: ClockStatus { is_waiting: true, ..ClockStatus::default() },
        }
    }

    /// The offsets to use from now on.
    pub fn offsets(&self) -> Offsets {
        self.offsets
    }

    /// The problems that the last tick has found.
    pub fn status(&self) -> ClockStatus {
        self.status
    }

    /// Whether a majority's system clocks have confirmed the time.
    pub fn is_confirmed(&self) -> bool {
        self.state == State::Confirmed
    }

    /// Whether the cluster time has passed all that `clock` was given earlier, so that only it moves the clock from here
    /// on. The host records that in the journal before the next reservation.
    pub fn steers(&self, system: Now, clock: &NodeClock) -> bool {
        let is_cluster_time = self.is_set() || (self.state == State::Alone && self.reached.is_some());
        is_cluster_time && floor_of(clock) <= self.offsets.now(system).wall.0
    }

    /// Steers the time, and returns a probe to send to the peers if one is due. Call it several times per interval, once
    /// the node is admitted. `voters` are the nodes that have tokens.
    pub fn tick(&mut self, system: Now, clock: &NodeClock, voters: &NodeSet) -> Option<Message> {
        let survey = self.survey(system, clock, voters);
        let agreed = survey.agreed(self.config.max_clock_skew);
        let is_far = survey.median().is_some_and(|median| self.far_jump(system, &survey, median).is_some());
        let is_refused = is_far && !self.accepts_clock;
        if self.state != State::Confirmed {
            self.set_first_time(system, clock, &survey, is_refused);
        }
        if self.is_set() {
            if let Some(floor) = survey.floor() {
                self.step_to(system, clock, offset_of(floor, system.mono));
            }
            if let Some(agreed) = agreed.filter(|_| !is_refused) {
                if is_far {
                    self.step_to(system, clock, agreed);
                    self.confirm(agreed);
                }
                self.accepts_clock = false;
                self.approach(system, clock, agreed);
            }
        }
        self.ticked_at = system.mono;
        self.update_status(system, clock, &survey);
        if system.mono < self.next_probe_at {
            return None;
        }
        // The first probes may be lost, because the links are still opening. A node that is alone must have the time
        // as soon as its peers can serve its clients.
        let needs_time = matches!(self.state, State::Waiting | State::Alone);
        let interval = if needs_time { self.config.interval.0 / 10 } else { self.config.interval.0 };
        self.next_probe_at = system.mono + Micros(interval);
        self.probe_count += 1;
        Some(Message::Probe(system.mono.0))
    }

    /// Whether the last probe is only for this node's neighbours.
    pub fn probes_only_neighbours(&self) -> bool {
        let is_calm = self.is_confirmed() && self.apart_since.is_none() && self.status == ClockStatus::default();
        is_calm && !self.probe_count.is_multiple_of(PROBES_PER_QUIET_PROBE)
    }

    /// Takes a peer's message, and returns the reply to it.
    pub fn on_message(&mut self, system: Now, clock: &NodeClock, from: NodeId, message: Message) -> Option<Message> {
        match message {
            Message::Probe(sent_at) => {
                let reading = Reading {
                    system: system.wall.0,
                    time: self.is_set().then(|| self.offsets.now(system).wall.0),
                    calendar: self.is_confirmed().then(|| self.offsets.calendar(system).wall.0),
                    floor: floor_of(clock),
                    reached: self.reached.map(|offset| system.mono.0.saturating_add_signed(offset)),
                };
                Some(Message::Reply(sent_at, reading))
            }
            Message::Reply(sent_at, reading) => {
                let sample = Sample { sent_at: Micros(sent_at), received_at: system.mono, reading };
                self.on_sample(system, clock, from, sample);
                None
            }
        }
    }

    fn on_sample(&mut self, system: Now, clock: &NodeClock, from: NodeId, sample: Sample) {
        // A reply may answer a probe of this node's previous run.
        let is_own = self.first_probe_at.is_some_and(|first| (first..=system.mono).contains(&sample.sent_at));
        let is_newer = self.samples.get(&from).is_none_or(|known| known.sent_at < sample.sent_at);
        if !is_own || !is_newer || !sample.reading.is_in_range() {
            return;
        }
        self.samples.insert(from, sample);
        let Some(time) = sample.reading.time else { return self.follow_journal(system, clock, sample.reading) };
        // The reply has aged on its way, so the peer's time is at least this. Following it overshoots no node.
        let time = offset_of(time, system.mono);
        if !self.is_set() || self.offsets.time < Some(time - STEP_MIN) {
            self.step_to(system, clock, time);
        }
        if let Some(calendar) = sample.reading.calendar.filter(|_| !self.is_confirmed()) {
            // The age of the reply would set a right clock back, and the node would refuse current timestamps.
            let possible = offset_of(calendar, system.mono)..=offset_of(calendar, sample.sent_at);
            let own = offset_of(system.wall.0, system.mono);
            self.confirm(if possible.contains(&own) { own } else { *possible.start() });
        }
    }

    /// Continues from a peer's journal if it is later. Nodes that are no majority of the cluster may be one of a shard,
    /// and would refuse each other's transactions if their journals ended at different times.
    fn follow_journal(&mut self, system: Now, clock: &NodeClock, reading: Reading) {
        if !matches!(self.state, State::Waiting | State::Alone) {
            return;
        }
        self.reached = self.reached.max(reading.reached.map(|time| offset_of(time, system.mono)));
        self.offsets.time = self.offsets.time.max(self.reached);
        if self.state == State::Alone {
            // A journal that is not steered may come from a fast clock, unless this node's clock has passed it too.
            if reading.floor <= system.wall.0 {
                self.offsets.time = self.offsets.time.max(Some(offset_of(reading.floor, system.mono)));
            }
            clock.advance_to(Hlc(self.offsets.now(system).wall.0));
        }
    }

    fn is_set(&self) -> bool {
        matches!(self.state, State::Provisional | State::Confirmed)
    }

    fn survey(&self, system: Now, clock: &NodeClock, voters: &NodeSet) -> Survey {
        let own = offset_of(system.wall.0, system.mono);
        let mut survey = Survey { voter_count: voters.len(), ..Survey::default() };
        if voters.contains(self.config.node) {
            survey.systems.push(own);
            survey.floors.push(floor_of(clock));
        }
        let age_max = Micros(READING_INTERVALS * self.config.interval.0);
        for (node, sample) in &self.samples {
            if voters.contains(*node) && system.mono < sample.sent_at + age_max {
                survey.systems.push(sample.system(own));
                survey.floors.push(sample.reading.floor);
            }
        }
        for (index, floor) in survey.floors.iter().enumerate() {
            let floor = offset_of(*floor, system.mono);
            if survey.systems.iter().enumerate().any(|(other, system)| other != index && *system >= floor) {
                survey.attested_floor = survey.attested_floor.max(Some(floor));
            }
        }
        survey.systems.sort_unstable();
        survey.floors.sort_unstable_by(|one, other| other.cmp(one));
        survey
    }

    /// How far the system clock with `offset` is beyond this node's time and all known journals, if that exceeds the limit.
    fn far_jump(&self, system: Now, survey: &Survey, offset: i64) -> Option<Micros> {
        let latest = self.offsets.now(system).wall.max(Micros(survey.floors.first().copied().unwrap_or(0)));
        let jump = Micros(system.mono.0.saturating_add_signed(offset).saturating_sub(latest.0));
        let is_far = latest >= REAL_TIME_MIN && jump > self.config.jump_max;
        (is_far && !self.hooks.mutant(Mutant::TimeFollowsJumps)).then_some(jump)
    }

    /// Takes the time from the system clocks, because no peer has offered a confirmed one. If they `are_refused`, the node
    /// continues as it does without a majority.
    fn set_first_time(&mut self, system: Now, clock: &NodeClock, survey: &Survey, are_refused: bool) {
        let first_probe_at = *self.first_probe_at.get_or_insert(system.mono);
        // A peer that has kept running knows better than the system clocks, which may all have jumped since.
        let has_waited = system.mono >= first_probe_at + Micros(2 * self.config.interval.0);
        if !has_waited && survey.systems.len() < survey.voter_count {
            return;
        }
        let times =
            if are_refused { (None, None) } else { (survey.agreed(self.config.max_clock_skew), survey.median()) };
        match times {
            (Some(agreed), _) => {
                self.step_to(system, clock, agreed);
                self.confirm(agreed);
            }
            (None, Some(median)) => {
                // The median of two clocks may be the slow one, and would shut out a node whose journal is right.
                self.step_to(system, clock, survey.attested_floor.map_or(median, |floor| floor.max(median)));
            }
            (None, None) if self.state == State::Waiting => {
                self.state = State::Alone;
                clock.advance_to(Hlc(self.offsets.now(system).wall.0));
            }
            (None, None) => {}
        }
    }

    fn confirm(&mut self, calendar: i64) {
        invariant!(self.is_set(), "only a time that is shared with the peers is confirmed");
        self.state = State::Confirmed;
        self.offsets.calendar = Some(calendar);
    }

    /// Steps forward to `offset`. A time that no peer has followed yet may step back to it too.
    fn step_to(&mut self, system: Now, clock: &NodeClock, offset: i64) {
        if !self.is_set() {
            self.state = State::Provisional;
            self.status.is_behind = false;
        } else if self.offsets.time >= Some(offset) {
            return;
        }
        self.offsets.time = self.reached.max(Some(offset));
        self.reached = None;
        // Otherwise ids would continue from the old time until the next reservation is durable.
        clock.advance_to(Hlc(self.offsets.now(system).wall.0));
    }

    /// Moves both times towards the majority's system time.
    fn approach(&mut self, system: Now, clock: &NodeClock, agreed: i64) {
        self.steady.take_if(|(offset, _)| offset.abs_diff(agreed) > JUMP_MIN);
        let (_, steady_since) = *self.steady.get_or_insert((agreed, system.mono));
        let steady_for = system.mono - steady_since;
        let has_jumped = |offset: Option<i64>| offset.is_some_and(|offset| offset.abs_diff(agreed) > JUMP_MIN);
        if steady_for >= CALENDAR_HOLD && has_jumped(self.offsets.calendar) {
            self.offsets.calendar = Some(agreed);
        }
        if (steady_for >= TIME_HOLD || self.hooks.mutant(Mutant::TimeFollowsJumps)) && has_jumped(self.offsets.time) {
            self.step_to(system, clock, agreed);
        }
        let slew_max = ((system.mono - self.ticked_at).min(SLEW_SPAN_MAX).0 / SLEW_SHARE).cast_signed();
        for offset in [&mut self.offsets.time, &mut self.offsets.calendar].into_iter().flatten() {
            *offset = agreed.clamp(*offset - slew_max, *offset + slew_max);
        }
    }

    fn update_status(&mut self, system: Now, clock: &NodeClock, survey: &Survey) {
        let skew = self.config.max_clock_skew;
        let agreed = survey.agreed(skew);
        let own = offset_of(system.wall.0, system.mono);
        let system_lead = agreed.map(|agreed| own - agreed).filter(|lead| lead.unsigned_abs() > JUMP_MIN);
        self.apart_since = system_lead.map(|_| self.apart_since.unwrap_or(system.mono));
        let report_after = Micros(REPORT_INTERVALS * self.config.interval.0);
        let is_lasting = self.apart_since.is_some_and(|since| system.mono >= since + report_after);
        let system_lead = system_lead.filter(|_| is_lasting);
        let cluster_lead = self.offsets.time.zip(agreed).map(|(time, agreed)| time - agreed);
        let journal_lead = Micros(floor_of(clock)) - self.offsets.now(system).wall;
        let refused_jump = |offset| self.far_jump(system, survey, offset).filter(|_| !self.accepts_clock);
        // Until the time is confirmed, quorum tables use this node's own system clock.
        let is_unconfirmed = !matches!(self.state, State::Waiting | State::Confirmed);
        let start_jump = refused_jump(survey.median().map_or(own, |median| median.max(own)));
        // Without a majority, the calendar time is the last that is known of its clocks.
        let real = agreed.or(self.offsets.calendar).unwrap_or(own);
        self.status = ClockStatus {
            start_jump: start_jump.filter(|_| is_unconfirmed),
            ignores_jump: self.is_confirmed() && agreed.and_then(refused_jump).is_some(),
            is_ahead: self.offsets.time.is_some_and(|time| time - real > skew.0.cast_signed()),
            is_waiting: self.state == State::Waiting,
            is_behind: self.state == State::Alone,
            system_lead,
            is_outvoted: system_lead.is_some_and(|lead| lead.unsigned_abs() > skew.0),
            cluster_lead: cluster_lead.filter(|lead| self.is_set() && lead.unsigned_abs() > skew.0),
            journal_lead: (self.is_set() && journal_lead > skew).then_some(journal_lead),
        };
    }
}

/// See [`Reading::floor`]. A clock is always ahead by its reservation, which must not push the time forward.
fn floor_of(clock: &NodeClock) -> u64 {
    clock.highest().0.saturating_sub(LEAD_MAX.0)
}
