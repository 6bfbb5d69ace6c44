//! Clients' transactions that wait for their turn, at a busy key or because the node itself is busy.
//!
//! Conflicting transactions execute one after another whatever is done, and each of those under way names all before it. So beyond what
//! keeps a key busy, more of them only make each one dearer, until the cluster does less the more it is asked to do. A coordinator has a
//! bounded number under way at a key, and in all; the others wait here, unknown to any replica, in the order in which they came.

use protocol::message::Backlog;
use protocol::{Blob, Journey, Key, Micros, RequestId, TxnKind, invariant, paranoid};
use rustc_hash::FxHashMap;
use std::collections::BTreeMap;

/// A client's transaction, as it came.
///
/// *Shape*: keys in their order, each once.
#[derive(Debug)]
pub(super) struct Arrival {
    pub(super) request: RequestId,
    pub(super) kind: TxnKind,
    pub(super) keys: Vec<Key>,
    pub(super) body: Blob,
    /// How it goes, if the client wants to know.
    pub(super) journey: Option<Box<Journey>>,
    pub(super) came: Micros,
    /// When the client is told that nobody knows.
    pub(super) deadline: Micros,
    /// It was begun before, and ended without effect.
    pub(super) is_again: bool,
    /// A read that leaves no record: nobody names it, so it makes nothing dearer at its key.
    pub(super) is_ephemeral: bool,
    /// How many of its keys, from the first, are kept for it.
    pub(super) held: usize,
}

impl Arrival {
    /// The keys at which it counts.
    pub(super) fn counted(&self) -> &[Key] {
        if self.is_ephemeral { &[] } else { &self.keys }
    }
}

/// *Units*: bytes of all that waits; one more is refused.
const BYTES_MAX: usize = 64 << 20;

/// So many turns tell the pace at which a place is left.
const TURNS_TOLD: u64 = 16;

/// What becomes of an arrival.
#[derive(Debug)]
pub(super) enum Turn {
    /// It can begin, and is counted at its keys.
    Now(Arrival),
    /// When others have ended.
    Later,
    /// Never: so much waits at one of its keys, or at the node.
    Never(Arrival, Backlog),
}

/// When a key is busy, and when too much waits.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// Under way at a key.
    pub(super) key_under_way_max: usize,
    /// Waiting at a key.
    pub(super) key_waiting_max: usize,
    /// Under way in all.
    pub(super) under_way_max: usize,
    /// Whoever would wait longer at one place had better know at once.
    pub(super) wait_max: Micros,
}

/// The busy keys of one coordinator, and the node.
#[derive(Debug)]
pub(super) struct Queues {
    limits: Limits,
    keys: FxHashMap<Key, Place>,
    /// Where everybody goes last, with his keys kept for him.
    node: Place,
    /// By the order in which they came.
    waiting: BTreeMap<u64, Arrival>,
    /// Of what waits.
    bytes: usize,
    /// Keys at which somebody waits and one has ended.
    freed: Vec<Key>,
    arrival_count: u64,
}

#[derive(Debug, Default)]
struct Place {
    under_way: usize,
    /// Who waits, in the order of coming, and since when he does so here.
    waiting: BTreeMap<u64, Micros>,
    /// Sum of these times.
    since: u64,
    /// How many have had their turn since somebody waits here, and since when that is; both halved now and then, so that the past fades.
    turns: u64,
    busy_since: Micros,
}

impl Place {
    fn is_busy(&self, under_way_max: usize) -> bool {
        self.under_way >= under_way_max || !self.waiting.is_empty()
    }

    /// Whether the one who came as `number` may go on from here.
    fn has_room_for(&self, number: u64, under_way_max: usize) -> bool {
        self.under_way < under_way_max && self.waiting.first_key_value().is_none_or(|(first, _)| *first >= number)
    }

    fn first(&self) -> Option<u64> {
        self.waiting.keys().next().copied()
    }

    fn wait(&mut self, number: u64, now: Micros) {
        if self.waiting.is_empty() {
            (self.turns, self.busy_since) = (0, now);
        }
        self.waiting.insert(number, now);
        self.since += now.0;
    }

    fn go(&mut self, number: u64) {
        self.since -= self.waiting.remove(&number).map_or(0, |since| since.0);
    }

    /// The same for one whose turn has come.
    fn take_turn(&mut self, number: u64, now: Micros) {
        self.go(number);
        self.turns += 1;
        if self.turns == 2 * TURNS_TOLD {
            (self.turns, self.busy_since) = (TURNS_TOLD, Micros(now.0 - (now - self.busy_since).0 / 2));
        }
    }

    /// How many can still come before one waits for longer than `wait_max`, by the pace of those before him; at first by how long the first has waited, if
    /// more wait than are under way.
    fn room(&self, now: Micros, under_way_max: usize, wait_max: Micros) -> usize {
        let count = self.waiting.len();
        match self.turns {
            // the pace is that of another time
            _ if count == 0 => usize::MAX,
            TURNS_TOLD.. => {
                let in_time = wait_max.0.saturating_mul(self.turns) / (now - self.busy_since).0.max(1);
                (in_time as usize).saturating_sub(count)
            }
            _ if count >= under_way_max && self.backlog(now).max_age > wait_max.0 => 0,
            _ => usize::MAX,
        }
    }

    /// What waits here.
    fn backlog(&self, now: Micros) -> Backlog {
        let count = self.waiting.len() as u64;
        let max_age = self.waiting.values().next().map_or(0, |since| (now - *since).0);
        Backlog { count, max_age, sum_age: (now.0 * count).saturating_sub(self.since) }
    }
}

impl Queues {
    pub(super) fn new(limits: Limits) -> Self {
        let (keys, waiting, freed) = (FxHashMap::default(), BTreeMap::new(), Vec::new());
        Self { limits, keys, node: Place::default(), waiting, bytes: 0, freed, arrival_count: 0 }
    }

    /// Has `arrival` wait where there is no room for it, unless too much waits there.
    pub(super) fn enter(&mut self, arrival: Arrival) -> Turn {
        paranoid!(
            arrival.keys.is_sorted_by(|a, b| a < b),
            "keys must be acquired in ascending order to avoid deadlock"
        );
        if let Some(backlog) = self.excess(&arrival) {
            return Turn::Never(arrival, backlog);
        }
        self.arrival_count += 1;
        let now = arrival.came;
        self.advance(self.arrival_count, arrival, now).map_or(Turn::Later, Turn::Now)
    }

    /// How many more the node itself would take in at `now`, whatever their keys are, and what waits there.
    pub(super) fn room(&self, now: Micros) -> (usize, Backlog) {
        let Limits { under_way_max, wait_max, .. } = self.limits;
        let room = match self.node.is_busy(under_way_max) {
            true => self.node.room(now, under_way_max, wait_max),
            false => usize::MAX,
        };
        (room, self.node.backlog(now))
    }

    /// What waits where too much waits for `arrival` to join.
    fn excess(&self, arrival: &Arrival) -> Option<Backlog> {
        let Limits { key_under_way_max, key_waiting_max, under_way_max, wait_max } = self.limits;
        let places = arrival.counted().iter().filter_map(|key| self.keys.get(key));
        let places = places.map(|place| (place, key_under_way_max, key_waiting_max));
        let busy = places.chain([(&self.node, under_way_max, usize::MAX)]);
        let mut busy = busy.filter(|(place, under_way_max, _)| place.is_busy(*under_way_max));
        busy.find_map(|(place, under_way_max, waiting_max)| {
            let backlog = place.backlog(arrival.came);
            let is_slow = place.room(arrival.came, under_way_max, wait_max) == 0;
            let is_much = backlog.count >= waiting_max as u64 || self.bytes + arrival.body.bytes.len() > BYTES_MAX;
            (is_slow || is_much).then_some(backlog)
        })
    }

    fn keep(&mut self, number: u64, arrival: Arrival) {
        self.bytes += arrival.body.bytes.len();
        self.waiting.insert(number, arrival);
    }

    fn take(&mut self, number: u64) -> Option<Arrival> {
        let arrival = self.waiting.remove(&number)?;
        self.bytes -= arrival.body.bytes.len();
        Some(arrival)
    }

    /// Forgets a key at which nothing happens.
    fn tidy(&mut self, key: &Key) {
        if self.keys.get(key).is_some_and(|place| place.under_way == 0 && place.waiting.is_empty()) {
            self.keys.remove(key);
        }
    }

    /// One that was under way at `keys` keeps nobody waiting any more.
    pub(super) fn leave(&mut self, keys: &[Key]) {
        invariant!(self.node.under_way > 0, "a transaction released an admission slot that it did not hold");
        self.node.under_way -= 1;
        self.give_back(keys);
    }

    fn give_back(&mut self, keys: &[Key]) {
        for key in keys {
            let Some(place) = self.keys.get_mut(key) else { continue };
            place.under_way -= 1;
            if place.waiting.is_empty() {
                self.tidy(key);
            } else {
                self.freed.push(key.clone());
            }
        }
    }

    /// The next whose turn has come, counted as under way.
    pub(super) fn next(&mut self, now: Micros) -> Option<Arrival> {
        while let Some(key) = self.freed.last().cloned() {
            let place = self.keys.get(&key).filter(|place| place.under_way < self.limits.key_under_way_max);
            let Some(number) = place.and_then(Place::first) else {
                self.freed.pop();
                self.tidy(&key);
                continue;
            };
            let arrival = self.take(number)?;
            self.keys.get_mut(&key)?.take_turn(number, now);
            if let Some(arrival) = self.advance(number, arrival, now) {
                return Some(arrival);
            }
        }
        let first = self.node.first().filter(|_| self.node.under_way < self.limits.under_way_max)?;
        let arrival = self.take(first)?;
        self.node.take_turn(first, now);
        self.advance(first, arrival, now)
    }

    /// Keeps its keys for `arrival`, one after the other, up to a busy one, where it waits; with all of them it waits for the node. All do so in
    /// the same order, so none is passed over and no two wait for each other.
    fn advance(&mut self, number: u64, mut arrival: Arrival, now: Micros) -> Option<Arrival> {
        while let Some(key) = arrival.counted().get(arrival.held) {
            let place = self.keys.entry(key.clone()).or_default();
            if !place.has_room_for(number, self.limits.key_under_way_max) {
                place.wait(number, now);
                self.keep(number, arrival);
                return None;
            }
            place.under_way += 1;
            arrival.held += 1;
        }
        if !self.node.has_room_for(number, self.limits.under_way_max) {
            self.node.wait(number, now);
            self.keep(number, arrival);
            return None;
        }
        self.node.under_way += 1;
        Some(arrival)
    }

    /// Takes out the next that has waited for longer than `patience`, and what waits where it did.
    pub(super) fn expire(&mut self, patience: Micros, now: Micros) -> Option<(Arrival, Backlog)> {
        let (number, _) = self.waiting.first_key_value().filter(|(_, first)| first.came + patience <= now)?;
        let number = *number;
        let arrival = self.waiting.get(&number)?;
        // it waits at the first key that is not kept for it
        let key = arrival.counted().get(arrival.held).cloned();
        let backlog = key.as_ref().map_or(Some(&self.node), |key| self.keys.get(key))?.backlog(now);
        let arrival = self.take(number)?;
        match &key {
            Some(key) => {
                self.keys.get_mut(key)?.go(number);
                self.tidy(key);
            }
            None => self.node.go(number),
        }
        self.give_back(&arrival.counted()[..arrival.held]);
        Some((arrival, backlog))
    }

    /// Whether somebody's turn may have come.
    pub(super) fn has_freed(&self) -> bool {
        let has_room = self.node.under_way < self.limits.under_way_max && !self.node.waiting.is_empty();
        has_room || !self.freed.is_empty()
    }

    /// When the one who waits longest came.
    pub(super) fn first_came(&self) -> Option<Micros> {
        self.waiting.values().next().map(|arrival| arrival.came)
    }

    /// How many wait.
    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use protocol::{TableId, Token};
    use std::collections::VecDeque;

    fn arrival(number: usize, keys: u8) -> Arrival {
        let chosen = (0..4u8).filter(|key| keys >> key & 1 == 1);
        Arrival {
            request: RequestId(number as u64),
            kind: TxnKind::Write,
            keys: chosen.map(|key| Key::with_token(3, Token(key.into()), TableId(1), &[key])).collect(),
            body: Blob { bytes: vec![0; number % 3].into(), ..Blob::default() },
            journey: None,
            came: Micros(0),
            deadline: Micros(0),
            is_again: false,
            is_ephemeral: false,
            held: 0,
        }
    }

    /// With room for all of them in the node.
    fn queues(under_way_max: usize, waiting_max: usize) -> Queues {
        queues_of(under_way_max, waiting_max, usize::MAX)
    }

    fn queues_of(key_max: usize, waiting_max: usize, room: usize) -> Queues {
        let wait_max = Micros(100);
        Queues::new(Limits { key_under_way_max: key_max, key_waiting_max: waiting_max, under_way_max: room, wait_max })
    }

    proptest! {
        #[test]
        fn no_key_has_too_many_and_everybody_gets_his_turn(
            most in 1usize..4,
            room in 1usize..8,
            steps in proptest::collection::vec((1u8..16, any::<bool>(), any::<prop::sample::Index>()), 1..60),
        ) {
            let (mut queues, mut under_way, mut begun) = (queues_of(most, usize::MAX, room), Vec::<Arrival>::new(), 0);
            for (number, (keys, leaves, which)) in steps.iter().enumerate() {
                match queues.enter(arrival(number, *keys)) {
                    Turn::Now(arrival) => under_way.push(arrival),
                    Turn::Later => {}
                    Turn::Never(..) => prop_assert!(false, "there is no bound"),
                }
                if *leaves && !under_way.is_empty() {
                    queues.leave(&under_way.swap_remove(which.index(under_way.len())).keys);
                    begun += 1;
                }
                under_way.extend(std::iter::from_fn(|| queues.next(Micros(0))));
                prop_assert!(queues.keys.values().all(|place| place.under_way <= most) && under_way.len() <= room);
                for arrival in &under_way {
                    let is_earlier = |other: &&Arrival| other.keys == arrival.keys && other.request.0 < arrival.request.0;
                    prop_assert!(!queues.waiting.values().any(|other| is_earlier(&other)), "{arrival:?} went before its turn");
                }
                for key in arrival(0, 15).keys {
                    prop_assert!(under_way.iter().filter(|arrival| arrival.keys.contains(&key)).count() <= most);
                }
            }
            while let Some(arrival) = under_way.pop() {
                queues.leave(&arrival.keys);
                begun += 1;
                under_way.extend(std::iter::from_fn(|| queues.next(Micros(0))));
            }
            prop_assert_eq!((begun, queues.len(), queues.keys.len(), queues.bytes), (steps.len(), 0, 0, 0));
        }
    }

    /// Whoever needs two busy keys gets them although others need one, and keeps nobody from them who came before.
    #[test]
    fn two_busy_keys_are_had_in_the_end() {
        let (a, b, both) = (1, 2, 3);
        let mut queues = queues(1, 100);
        let mut under_way = VecDeque::new();
        for (number, keys) in [a, b, both, a, b, a, b].into_iter().enumerate() {
            if let Turn::Now(arrival) = queues.enter(arrival(number, keys)) {
                under_way.push_back(arrival);
            }
        }
        let mut begun = Vec::new();
        while let Some(arrival) = under_way.pop_front() {
            begun.push(arrival.request.0);
            queues.leave(&arrival.keys);
            under_way.extend(std::iter::from_fn(|| queues.next(Micros(0))));
        }
        assert_eq!(begun, [0, 1, 2, 4, 3, 6, 5]);
    }

    #[test]
    fn who_gives_up_waiting_frees_what_was_kept_for_him() {
        let (a, b, both) = (1, 2, 3);
        let mut queues = queues(1, 100);
        let mut enter = |number, keys| queues.enter(arrival(number, keys));
        let (Turn::Now(first), Turn::Now(_)) = (enter(0, a), enter(1, b)) else { panic!("both are free") };
        assert!(matches!((enter(2, both), enter(3, a)), (Turn::Later, Turn::Later)));
        queues.leave(&first.keys);
        assert!(queues.next(Micros(0)).is_none());
        assert_eq!(queues.expire(Micros(1), Micros(1)).map(|(late, _)| late.request.0), Some(2));
        assert_eq!(queues.next(Micros(0)).map(|next| next.request.0), Some(3));
    }

    #[test]
    fn a_refusal_tells_how_many_wait_and_how_long() {
        let mut queues = queues(1, 2);
        let coming = |number, came| Arrival { came: Micros(came), ..arrival(number, 1) };
        assert!(matches!(queues.enter(coming(0, 5)), Turn::Now(_)));
        assert!(matches!(queues.enter(coming(1, 10)), Turn::Later));
        assert!(matches!(queues.enter(coming(2, 20)), Turn::Later));
        let Turn::Never(_, backlog) = queues.enter(coming(3, 40)) else { panic!("there is no room") };
        assert_eq!(backlog, Backlog { count: 2, max_age: 30, sum_age: 50 });
        let (first, _) = queues.expire(Micros(30), Micros(45)).expect("the first is late");
        assert_eq!((first.request, queues.len()), (RequestId(1), 1));
        assert!(queues.expire(Micros(30), Micros(45)).is_none());
    }

    #[test]
    fn where_the_node_is_busy_others_wait_and_the_oldest_goes_first() {
        let (a, b, c) = (1, 2, 4);
        let mut queues = queues_of(1, 100, 2);
        let coming = |number, keys, came| Arrival { came: Micros(came), ..arrival(number, keys) };
        let (Turn::Now(first), Turn::Now(second)) = (queues.enter(coming(0, a, 0)), queues.enter(coming(1, b, 0)))
        else {
            panic!("there is room for two")
        };
        assert!(matches!((queues.enter(coming(2, a, 10)), queues.enter(coming(3, c, 20))), (Turn::Later, Turn::Later)));
        // who waited for his key came before the one who waits for the node
        queues.leave(&first.keys);
        assert_eq!(queues.next(Micros(0)).map(|next| next.request.0), Some(2));
        assert!(queues.next(Micros(0)).is_none());
        let read = Arrival { is_ephemeral: true, ..coming(4, b, 40) };
        assert!(matches!(queues.enter(read), Turn::Later), "a read needs room too");
        queues.leave(&second.keys);
        assert_eq!(queues.next(Micros(0)).map(|next| next.request.0), Some(3));
        assert_eq!(
            queues.expire(Micros(30), Micros(90)).map(|(late, backlog)| (late.request.0, backlog.count)),
            Some((4, 1))
        );
        assert_eq!(queues.len(), 0);
    }

    #[test]
    fn a_full_key_refuses_whoever_needs_it_as_his_second() {
        let (a, b, both) = (1, 2, 3);
        let mut queues = queues(1, 1);
        let mut enter = |number, keys| queues.enter(arrival(number, keys));
        assert!(matches!((enter(0, b), enter(1, b)), (Turn::Now(_), Turn::Later)));
        assert!(matches!((enter(2, both), enter(3, a)), (Turn::Never(..), Turn::Now(_))));
    }

    #[test]
    fn the_pace_of_those_before_tells_how_long_one_would_wait() {
        let mut queues = queues(1, 10_000);
        let coming = |number, came| Arrival { came: Micros(came), ..arrival(number, 1) };
        let mut under_way = vec![coming(0, 0)];
        assert!(matches!(queues.enter(coming(0, 0)), Turn::Now(_)));
        // ten come in the time of one turn of 2 units, all within 60: the first has never waited for 100
        let mut refused = 0;
        for now in 1..=60 {
            (0..5).for_each(|nth| refused += usize::from(matches!(queues.enter(coming(nth, now)), Turn::Never(..))));
            if now % 2 == 0 {
                under_way.drain(..).for_each(|one| queues.leave(&one.keys));
                under_way.extend(queues.next(Micros(now)));
            }
        }
        assert!(refused > 50 && queues.len() <= 160, "{refused} refused, {} wait", queues.len());
    }

    #[test]
    fn a_node_that_refuses_all_refuses_each() {
        let mut queues = queues_of(1_000, 10_000, 1);
        let coming = |now: u64| Arrival { came: Micros(now), ..arrival(0, 1 << (now % 4)) };
        let (mut under_way, mut refused) = (Vec::new(), 0);
        for now in 1..=400 {
            let refuses_all = queues.room(Micros(now)).0 == 0;
            refused += usize::from(refuses_all);
            match queues.enter(coming(now)) {
                Turn::Now(arrival) => under_way.push(arrival),
                Turn::Later => assert!(!refuses_all, "at {now}"),
                Turn::Never(_, backlog) => assert!(backlog.count > 0),
            }
            if now % 5 == 0 {
                under_way.drain(..).for_each(|one| queues.leave(&one.keys));
                under_way.extend(queues.next(Micros(now)));
            }
        }
        assert!((50..350).contains(&refused), "{refused}");
    }

    #[test]
    fn the_pace_of_an_earlier_crowd_is_forgotten() {
        let mut queues = queues(1, 10_000);
        let coming = |number, came| Arrival { came: Micros(came), ..arrival(number, 1) };
        for now in [0, 1_000_000] {
            assert!(matches!(queues.enter(coming(0, now)), Turn::Now(_)));
            for number in 1..100 {
                assert!(matches!(queues.enter(coming(number, now)), Turn::Later), "{number} at {now}");
            }
            for _ in 0..100 {
                queues.leave(&coming(0, now).keys);
                queues.next(Micros(now + 1));
            }
            assert_eq!((queues.len(), queues.node.under_way), (0, 0));
        }
    }

    #[test]
    fn who_would_wait_too_long_is_refused_at_once() {
        let mut queues = queues(1, 100);
        let coming = |number, came| Arrival { came: Micros(came), ..arrival(number, 1) };
        assert!(matches!(queues.enter(coming(0, 0)), Turn::Now(_)));
        assert!(matches!((queues.enter(coming(1, 10)), queues.enter(coming(2, 110))), (Turn::Later, Turn::Later)));
        assert!(matches!(queues.enter(coming(3, 111)), Turn::Never(..)));
    }
}
