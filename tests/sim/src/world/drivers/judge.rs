//! T-RESEND: no resent write takes effect twice, no older write undoes a newer one, and every objection is true.

use super::{Attempt, Driver, World, Write};
use crate::list_append::{key_of, stored_list};
use crate::options::Generator;
use protocol::stamp::{Change, Objection};
use protocol::{ClientOutcome, NotApplied};

/// By how many microseconds a write may be older than one that it follows, if its result depends on the stored values, and
/// if its driver gives it no order. They are stated here again, so that a wider tolerance of the replicas is noticed.
const DEPENDENT_WITHIN: i64 = 1_000_000;
const UNORDERED_WITHIN: i64 = 100_000;

/// An attempt that has reached a coordinator.
#[derive(Clone, Copy)]
struct Arrived<'d> {
    number: u32,
    attempt: &'d Attempt,
    write: &'d Write,
    driver: Driver,
}

impl Arrived<'_> {
    fn repeats(self, other: Self) -> bool {
        let is_same = |of: Self| (of.attempt.write, of.attempt.timestamp);
        self.number != other.number && is_same(self) == is_same(other)
    }

    /// By how much `other` is newer, if the same client has written the same row with it.
    fn lag_behind(self, other: Self) -> Option<i64> {
        let is_rival = (self.write.client, self.write.row) == (other.write.client, other.write.row);
        Some(other.attempt.timestamp - self.attempt.timestamp).filter(|lag| is_rival && *lag > 0)
    }

    /// Whether it may not execute after `other`.
    fn undoes(self, other: Self) -> bool {
        let (own, others) = (self.write, other.write);
        let tolerance = if own.change == Change::Adjusts && others.change == Change::Adjusts {
            i64::MAX
        } else if !own.is_unconditional || (own.change == Change::Adjusts && !others.is_unconditional) {
            DEPENDENT_WITHIN
        } else if self.driver == Driver::Gocql || self.attempt.write == other.attempt.write {
            UNORDERED_WITHIN
        } else {
            0
        };
        self.lag_behind(other).is_some_and(|lag| lag > tolerance)
    }

    /// Whether the executed attempt `other` is a reason for this objection.
    fn is_explained(self, objection: Objection, other: Self) -> bool {
        let overwrites = |write: &Write| write.change == Change::Assigns && write.is_unconditional;
        match objection {
            // Java and gocql give each attempt a timestamp of its own.
            Objection::Repeated => self.number != other.number && self.attempt.write == other.attempt.write,
            Objection::Overtaken => self.lag_behind(other).is_some(),
            Objection::Replaced => {
                self.lag_behind(other).is_some() && overwrites(self.write) && overwrites(other.write)
            }
            Objection::TooOld | Objection::Unfinished | Objection::Unconfirmed => true,
        }
    }
}

impl World<'_> {
    fn arrived(&self, number: u32) -> Option<Arrived<'_>> {
        let attempt = &self.drivers.attempts[*self.drivers.arrived.get(&number)?];
        let write = &self.drivers.writes[attempt.write];
        Some(Arrived { number, attempt, write, driver: self.drivers.clients[write.client].driver })
    }

    /// The attempts that have executed on a list, in their order.
    fn executed_on(&self, list: u32) -> Vec<Arrived<'_>> {
        let key = key_of(list, &self.options);
        let store = usize::from(self.options.slices().store_of(key.routing).0);
        let replica = self.nodes.iter().find(|node| node.is_up && self.options.topology.replicates(node.id, &key));
        let numbers = replica.map(|node| stored_list(&node.stores[store].rows.partition(&key))).unwrap_or_default();
        numbers.into_iter().filter_map(|number| self.arrived(number)).collect()
    }

    pub(in crate::world) fn judge_drivers(&mut self) {
        if !self.drivers.arrived.is_empty()
            && let Err(verdict) = self.check_executions()
        {
            self.ghost.violate("T-RESEND", verdict);
        }
    }

    fn check_executions(&self) -> Result<(), String> {
        let lists = Vec::from_iter(self.options.key_numbers().into_iter().map(|list| (list, self.executed_on(list))));
        for (list, executed) in &lists {
            let pairs =
                executed.iter().enumerate().flat_map(|(at, own)| executed[..at].iter().map(move |of| (*own, *of)));
            for (later, earlier) in pairs {
                let fault = match () {
                    () if later.repeats(earlier) => "repeats",
                    () if later.undoes(earlier) => "undoes the newer",
                    () => continue,
                };
                let Arrived { number, driver, .. } = later;
                return Err(format!("op {number} of {driver:?} {fault} op {} on key {list}", earlier.number));
            }
        }
        for own in self.drivers.arrived.keys().filter_map(|number| self.arrived(*number)) {
            let Some(ClientOutcome::NotApplied(NotApplied::Objected(objection))) = self.answers.get(&own.number) else {
                continue;
            };
            let needs_reason = *objection > Objection::Unconfirmed && own.write.keys & !self.options.keys == 0;
            let shared = lists.iter().filter(|(list, _)| own.write.keys >> list & 1 == 1);
            if needs_reason && !shared.flat_map(|(_, all)| all).any(|other| own.is_explained(*objection, *other)) {
                return Err(format!(
                    "op {} is answered with {objection:?}, but no such write has executed",
                    own.number
                ));
            }
        }
        Ok(())
    }

    /// Without faults, an application that waits for each write sees no objection. Tiny sizes evict records, as an
    /// overload does.
    pub(super) fn check_objection_is_needed(&mut self, write: usize, objection: Objection) {
        let Write { client, is_done, .. } = self.drivers.writes[write];
        let is_calm = self.options.generator == Generator::Calm
            && (objection != Objection::TooOld || self.options.extremes.sizes == 0);
        if is_calm && !is_done && self.drivers.clients[client].burst_max == 1 {
            self.ghost.violate("T-RESEND", format!("write {write} is answered with {objection:?} without any fault"));
        }
    }
}
