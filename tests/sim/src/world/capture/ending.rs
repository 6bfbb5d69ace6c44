//! Checks that the commands make progress once the faults are over (T-LIVE), and then stops the capture and restores it.

use super::commands::Command;
use super::plan::Action;
use super::{Event, POLL_TICKS, World};
use crate::faults::Tail;
use crate::options::TICK;
use backup::{Span, Subject, Times};
use backup_commands::prune;
use protocol::{Hlc, Micros, NodeId};

/// Ticks within which each step must end.
const STEP_TICKS_MAX: u64 = 60_000;

/// The first moment that has all changes up to the stop. After a gap, that is the point of a later full backup.
fn first_complete(offered: &Times, stopped_at: Hlc) -> Option<Hlc> {
    offered.within(Span::since(stopped_at)).spans().first().map(|span| span.from)
}

impl World<'_> {
    /// Runs until `is_done`, and reports the `failure` if that takes too long.
    pub(super) fn await_capture(&mut self, failure: &str, is_done: impl Fn(&mut Self) -> bool) {
        let end = self.time + STEP_TICKS_MAX * TICK;
        while self.ghost.violation.is_none() && !is_done(self) {
            if self.time > end {
                let capture = self.capture();
                let causes =
                    format!("it reports {:?}, after {:?}", capture.promises.problems, capture.operator.last_error);
                return self.ghost.violate("T-LIVE", format!("{failure} when the faults are over; {causes}"));
            }
            self.run_until(self.time + POLL_TICKS * TICK);
        }
    }

    /// Waits until only one capture runs, and no kill or signal is on its way to that.
    pub(super) fn await_commands(&mut self) {
        self.await_capture("a command beside the capture does not succeed", |world| {
            let capture = world.capture();
            let mut processes = capture.processes.values();
            capture.operator.repeats.is_empty()
                && processes.len() == 1
                && processes.all(|of| of.is_capture() && of.effects_left.is_none() && of.interrupt.is_some())
        });
    }

    /// Waits until the capture has reported a moment from `time` on, with all writes.
    pub(super) fn await_last_write(&mut self, time: Hlc) {
        self.await_capture("the capture does not reach the last write", |world| {
            let capture = world.capture();
            capture.promises.reported >= capture.history.end().max(time)
        });
    }

    /// Whether the capture has reported a moment from `time` on.
    pub(in crate::world) fn has_captured(&mut self, time: Hlc) -> bool {
        self.capture().promises.reported >= time
    }

    pub(super) fn take_down(&mut self, node: NodeId) {
        self.trace.say(self.time, || format!("!! {node} is taken down"));
        self.node(node).crash(Tail::Kept);
        self.notify_peers(node);
    }

    /// The keyspace `lists` has three replicas, so its capture must go on without one node, whatever the others have.
    fn capture_without_a_node(&mut self) {
        // An unfinished transaction on two keyspaces would block both.
        self.await_last_write(self.highest_time());
        self.await_stable();
        let node = self.any_running_member().expect("the faults are over");
        self.take_down(node);
        let other = self.any_running_member().expect("the cluster has three members");
        self.run_on_cells(other, "INSERT INTO lists.cells (k, c, v) VALUES (0, 0, 0)");
        let moment = Hlc(self.highest_time().0 + 500 * TICK);
        let table = Subject::Table(("lists".to_owned(), "cells".to_owned()));
        self.await_capture("one node holds up the capture of a healthy keyspace", |world| {
            // A listing is costly.
            world.run_until(world.time + 1000 * TICK);
            world.audit().inventory.tables().get(&table).is_some_and(|moments| moments.last() >= Some(moment))
        });
        self.counters.add("capture: went on without a node", 1);
        self.restart(node);
    }

    /// Call it once the faults are over. It ends with the start of `stop`.
    pub(in crate::world) fn finish_capture(&mut self) {
        if self.capture.is_none() || self.ghost.violation.is_some() {
            return;
        }
        let calm_from = self.highest_time();
        self.await_commands();
        if self.capture().plan.has_last_outage && self.options.mix().is_none() {
            self.capture_without_a_node();
        }
        self.await_capture("the capture takes no full backup", |world| {
            world.capture().promises.reported_full > calm_from
        });
        self.await_last_write(calm_from);
        self.await_capture("the consumer beside the capture does not reach the last write", |world| {
            let capture = world.capture();
            !capture.plan.has_consumer || capture.consumer.reached() >= capture.history.end()
        });
        self.write_rows();
        let capture = self.capture();
        capture.plan.keeps_capturing = false;
        capture.plan.has_consumer = false;
        self.start_command(Command::Stop);
    }

    /// Damages and prunes the stopped backup, which has more files than any during the faults. Returns what it then offers.
    fn remove_files(&mut self, offered: &Times) -> Times {
        if !self.capture().promises.is_damaged && self.capture().rng.percent(60) {
            self.act(Action::DamageFile);
        }
        let capture = self.capture();
        let keep = Micros(capture.rng.below(6000) * TICK);
        capture.promises.on_pruning(Hlc(offered.last().expect("a moment is offered").0 - keep.0));
        let options = prune::Options { keep, dry_run: false };
        if let Err(error) = self.inspect(async move |location| prune::run(&location, options).await) {
            self.ghost.violate("T-LIVE", format!("without faults, prune fails: {error}"));
        }
        self.audit().inventory.whole()
    }

    /// Call it after [`Self::finish_capture`], once the cluster is stable.
    pub(in crate::world) fn check_capture(&mut self) {
        if self.capture.is_none() {
            return;
        }
        self.await_capture("the capture does not stop", |world| world.capture().processes.is_empty());
        self.queue.retain(|queued| !matches!(queued.0.event, Event::Capture(_)));
        self.capture().readings.clear();
        if self.ghost.violation.is_some() {
            return;
        }
        let stopped_at = self.capture().history.stopped_at();
        let offered = self.audit().inventory.whole();
        let Some(last) = first_complete(&offered, stopped_at) else {
            return self
                .ghost
                .violate("T-CAPTURE", format!("the capture has stopped at {stopped_at:?} with {offered:?}"));
        };
        self.capture().promises.on_restorable(last);
        if let Err(error) = self.verify_now() {
            self.on_damage_found(&error.to_string());
        }
        let offered = if self.capture().plan.has_last_removals { self.remove_files(&offered) } else { offered };
        let until = self.draw_until(&offered).flatten();
        let mut new = self.found_new_cluster(until);
        while !self.restore_into(&mut new) {}
        let capture = self.capture();
        let restores = capture.restored.iter().try_for_each(|state| state.check(&capture.history));
        if let Err(verdict) = capture.consumer.check(&capture.history) {
            self.ghost.violate("T-MIRROR", verdict);
        }
        if let Err(verdict) = restores.and_then(|()| self.check_grafts()) {
            self.ghost.violate("T-CAPTURE", verdict);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_backup_after_the_stop_stands_in_for_the_changes_up_to_it() {
        let offered =
            Times::from_iter([(10, 20), (30, 31)].map(|(from, until)| Span { from: Hlc(from), until: Hlc(until) }));
        assert_eq!([15, 25, 31].map(|stop| first_complete(&offered, Hlc(stop))), [Some(Hlc(15)), Some(Hlc(30)), None]);
    }
}
