//! Starts the commands, turns their effects into events, and kills them.

use super::process::{Delivery, Demand, Process, Promise, Surroundings, promise};
use super::service::Call;
use super::{CaptureEvent, World};
use backup_commands::capture::{self, Ending};
use backup_commands::effects::Pending;
use backup_commands::restore::{self, Restored};
use backup_commands::{Error, Location, prune, verify};
use protocol::{Hlc, Micros, Now};

/// The monotonic clock of a capture runs this much faster than the world's, so that its locks end within a run.
const CAPTURE_SPEED: u64 = 6;

/// The most ticks that a request or a reply takes, usually and if it is delayed.
const TRAVEL_TICKS: u64 = 3;
const DELAY_TICKS: u64 = 400;

#[derive(Clone, Debug)]
pub(super) enum Command {
    Capture,
    Stop,
    Prune(Micros),
    /// With whether the backup had lost a moment at its start.
    Verify(bool),
    Restore(restore::Options),
}

/// How a command has ended.
#[derive(Debug)]
pub(super) enum Exit {
    Done,
    Captured(Ending),
    Restored(Restored),
    Failed(Error),
    Killed,
}

pub(super) struct Running {
    pub(super) command: Command,
    process: Process<Exit>,
    /// The number of effects after which it is killed.
    pub(super) effects_left: Option<u64>,
    pub(super) suspended_until: u64,
    /// `None` once it has been interrupted.
    pub(super) interrupt: Option<Promise<()>>,
}

impl Running {
    pub(super) fn is_capture(&self) -> bool {
        matches!(self.command, Command::Capture)
    }
}

async fn run(
    command: Command,
    surroundings: Surroundings,
    contacts: Vec<String>,
    options: capture::Options,
    interrupt: Pending<'static, ()>,
) -> Exit {
    let location = &surroundings.location();
    let target = &surroundings.target(contacts);
    let done = |()| Exit::Done;
    let result = match command {
        Command::Capture => capture::run(location, target, options, interrupt).await.map(Exit::Captured),
        Command::Stop => capture::stop(target).await.map(done),
        Command::Prune(keep) => prune::run(location, prune::Options { keep, dry_run: false }).await.map(done),
        Command::Verify(_) => verify::run(location).await.map(done),
        Command::Restore(options) => restore::run(location, target, &options, None).await.map(Exit::Restored),
    };
    result.unwrap_or_else(Exit::Failed)
}

impl World<'_> {
    fn surroundings(&mut self) -> Surroundings {
        let capture = self.capture();
        Surroundings::new(capture.rng.next_u64(), capture.store.locks.clone(), &capture.plan)
    }

    pub(super) fn start_command(&mut self, command: Command) {
        let surroundings = self.surroundings();
        let cluster = self.newest_cluster();
        let mut contacts = Vec::from_iter(cluster.metadata.nodes().map(|(_, member)| member.client_addr.clone()));
        let capture = self.capture();
        let is_repeated = !matches!(command, Command::Capture | Command::Stop);
        let is_doomed = is_repeated && capture.plan.kills_left > 0 && capture.rng.percent(capture.plan.kill_percent);
        capture.plan.kills_left -= u64::from(is_doomed);
        let first = capture.rng.index(contacts.len());
        contacts.rotate_left(first);
        let period = Micros(capture.plan.period.0 * CAPTURE_SPEED);
        let options = capture::Options { period, full_period: capture.plan.full_period, pace: 50 };
        let (interrupt, interrupted) = promise();
        let process = Process::new(surroundings, |of| run(command.clone(), of, contacts, options, interrupted));
        let effects = if matches!(command, Command::Restore(_)) { 120 } else { 60 };
        let effects_left = is_doomed.then(|| capture.rng.below(effects));
        let number = capture.next_number();
        self.trace.say(self.time, || format!("cc {number} starts: {command:?}"));
        let running = Running { command, process, effects_left, suspended_until: 0, interrupt: Some(interrupt) };
        self.capture().processes.insert(number, running);
        self.send_to_process(number, Box::new(|| ()));
    }

    /// Runs a command that needs only the store, at once and without faults.
    pub(super) fn inspect<T: 'static>(&mut self, command: impl AsyncFnOnce(Location) -> T + 'static) -> T {
        let mut process = Process::new(self.surroundings(), |of| async move { command(of.location()).await });
        loop {
            let (demands, result) = process.run(self.clocks_of_command(1));
            if let Some(result) = result {
                return result;
            }
            assert!(!demands.is_empty(), "a command waits only for its effects");
            for demand in demands {
                match demand {
                    Demand::Store(operation) => self.capture().store.files.perform(operation)(),
                    Demand::Print(_) => {}
                    _ => unreachable!("the command needs only the store"),
                }
            }
        }
    }

    fn clocks_of_command(&self, speed: u64) -> Now {
        Now { mono: Micros(self.time * speed), wall: Micros(self.nodes[0].true_time(self.time)) }
    }

    fn travel(&mut self, event: CaptureEvent) {
        let most = if self.is_hit(|plan| plan.delay_percent) { DELAY_TICKS } else { TRAVEL_TICKS };
        let ticks = self.capture().rng.below(most);
        self.capture_after(ticks, event);
    }

    pub(super) fn send_to_process(&mut self, process: u64, delivery: Delivery) {
        self.travel(CaptureEvent::Resume(process, delivery));
    }

    pub(super) fn resume(&mut self, number: u64, delivery: Delivery) {
        let Some(mut running) = self.capture().processes.remove(&number) else { return };
        if running.suspended_until > self.time {
            self.capture_at(running.suspended_until, CaptureEvent::Resume(number, delivery));
            self.capture().processes.insert(number, running);
            return;
        }
        delivery();
        let speed = if running.is_capture() { CAPTURE_SPEED } else { 1 };
        let now = self.clocks_of_command(speed);
        if let Command::Prune(keep) = running.command {
            self.capture().promises.on_pruning(Hlc(now.wall.0 - keep.0));
        }
        let (demands, mut exit) = running.process.run(now);
        self.trace.mix(self.time, &[number, demands.len() as u64]);
        for demand in demands {
            if running.effects_left == Some(0) {
                self.counters.add("capture: command killed", 1);
                exit = Some(Exit::Killed);
                break;
            }
            running.effects_left = running.effects_left.map(|left| left - 1);
            self.meet(number, speed, demand);
        }
        if let Some(exit) = exit {
            self.trace.say(self.time, || format!("cc {number} ends: {exit:?}"));
            self.on_exit(&running, exit);
        } else {
            self.capture().processes.insert(number, running);
        }
    }

    fn meet(&mut self, process: u64, speed: u64, demand: Demand) {
        match demand {
            Demand::Sleep(time, answer) => {
                let wake = CaptureEvent::Resume(process, Box::new(|| answer.keep(())));
                self.capture_at(self.time + time.0.div_ceil(speed), wake);
            }
            Demand::Print(text) => self.trace.say(self.time, || format!("cc {process} prints {text:?}")),
            Demand::Store(operation) => self.travel(CaptureEvent::Store(process, operation)),
            Demand::Connect(address, answer) => {
                let peer = self.accept(&address);
                self.send_to_process(process, Box::new(move || answer.keep(peer)));
            }
            Demand::Relay(peer, request, timeout, answer) => {
                let call = Call { process, peer, deadline: self.time + timeout.0, answer };
                let number = self.capture().next_number();
                self.capture().calls.insert(number, call);
                self.travel(CaptureEvent::Request(number, peer, request));
            }
        }
    }
}
