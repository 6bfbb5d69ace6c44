//! Takes the planned actions, repeats the commands that fail, and checks how each command ends.

use super::World;
use super::commands::{Command, Exit, Running};
use super::grafts::Graft;
use super::new_cluster::NewCluster;
use super::plan::Action;
use crate::options::TICK;
use backup_commands::Error;
use backup_commands::capture::Ending;

/// The most ticks before a command is repeated. The backup often grows meanwhile.
const REPEAT_TICKS: u64 = 1200;

#[derive(Default)]
pub(super) struct Operator<'a> {
    /// The actions to repeat, each with its time.
    pub(super) repeats: Vec<(u64, Action)>,
    /// The restores that have begun and not ended.
    pub(super) graft: Option<Graft>,
    pub(super) new_cluster: Option<NewCluster<'a>>,
    /// In a new cluster, how its restore has ended.
    pub(super) restore_exit: Option<Exit>,
    /// The last error of a command, for verdicts.
    pub(super) last_error: Option<Error>,
}

impl World<'_> {
    fn running_capture(&mut self) -> Option<(&u64, &mut Running)> {
        self.capture().processes.iter_mut().find(|(_, running)| running.is_capture())
    }

    pub(super) fn supervise(&mut self) {
        if self.capture().plan.keeps_capturing && self.running_capture().is_none() {
            self.start_command(Command::Capture);
        }
        let time = self.time;
        for (_, action) in Vec::from_iter(self.capture().operator.repeats.extract_if(.., |(at, _)| *at <= time)) {
            self.act(action);
        }
    }

    pub(super) fn repeat(&mut self, action: Action) {
        let time = self.time + self.capture().rng.below(REPEAT_TICKS) * TICK;
        self.capture().operator.repeats.push((time, action));
    }

    pub(super) fn act(&mut self, action: Action) {
        let time = self.time;
        self.trace.say(time, || format!("cc {action:?}"));
        match action {
            Action::Write => self.write_rows(),
            Action::ChangeSchema => self.change_schema(),
            Action::Trim(limits) => {
                for node in Vec::from_iter(self.nodes.iter().filter(|node| node.is_up).map(|node| node.id)) {
                    self.keep_retention(node, limits);
                }
            }
            Action::StoreOutage(ticks) => self.capture().store.down_until = time + ticks * TICK,
            Action::DamageFile => self.damage_files(|files, rng| files.damage(rng)),
            Action::Kill(effects) => {
                if let Some((_, running)) = self.running_capture() {
                    running.effects_left = Some(effects);
                }
            }
            Action::Interrupt => {
                if let Some((&number, running)) = self.running_capture()
                    && let Some(interrupt) = running.interrupt.take()
                {
                    self.send_to_process(number, Box::new(|| interrupt.keep(())));
                }
            }
            Action::Rival(ticks) => {
                if let Some((_, running)) = self.running_capture() {
                    running.suspended_until = time + ticks * TICK;
                }
                self.start_command(Command::Capture);
            }
            Action::Prune(keep) => {
                self.audit();
                self.start_command(Command::Prune(keep));
            }
            Action::Verify => {
                let has_loss = self.audit().has_loss;
                self.start_command(Command::Verify(has_loss));
            }
            Action::Graft => self.attempt_graft(),
            Action::RestoreCluster => self.attempt_new_cluster(),
        }
    }

    pub(super) fn on_exit(&mut self, running: &Running, exit: Exit) {
        if let Exit::Failed(error) = &exit {
            self.capture().operator.last_error = Some(error.clone());
        }
        match (&running.command, exit) {
            (Command::Capture, exit) => self.on_capture_exit(running, &exit),
            (Command::Stop, Exit::Done) => {}
            (Command::Stop, exit) => self.ghost.violate("T-LIVE", format!("without faults, stop ends with {exit:?}")),
            (Command::Prune(keep), exit) => {
                self.audit();
                match exit {
                    Exit::Done => self.counters.add("capture: pruned", 1),
                    _ => self.repeat(Action::Prune(*keep)),
                }
            }
            (Command::Verify(had_loss), Exit::Done) => {
                if *had_loss && self.audit().has_loss {
                    self.ghost.violate("T-CAPTURE", "verify passes under faults although a moment is lost".to_owned());
                }
            }
            (Command::Verify(_), Exit::Failed(Error::Damaged(why))) => self.on_damage_found(&why),
            (Command::Verify(_), _) => self.repeat(Action::Verify),
            (Command::Restore(options), exit) if options.new_name.is_some() => self.on_graft_exit(&exit),
            (Command::Restore(_), exit) => self.capture().operator.restore_exit = Some(exit),
        }
    }

    /// A capture waits through every outage.
    fn on_capture_exit(&mut self, running: &Running, exit: &Exit) {
        let is_expected = match exit {
            Exit::Killed => true,
            Exit::Captured(Ending::Stopped) => !self.capture().plan.keeps_capturing,
            // The late renewal of a killed capture looks like a rival too.
            Exit::Failed(Error::Contended(_)) => {
                self.counters.add("capture: rival refused", 1);
                self.capture().plan.keeps_capturing
            }
            _ => running.interrupt.is_none(),
        };
        if !is_expected {
            self.ghost.violate("T-CAPTURE", format!("the capture ends with {exit:?}"));
        }
    }
}
