//! The clocks, the randomness, the terminal and the signals of the real process.

use backup_commands::effects::{Effects, Pending};
use backup_commands::{Env, Error};
use node::clock::Clock;
use protocol::{Micros, Now};
use std::io::Write;
use std::rc::Rc;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};

struct Process(Clock);

pub(crate) fn env() -> Env {
    Rc::new(Process(Clock::start()))
}

impl Effects for Process {
    fn now(&self) -> Now {
        self.0.now()
    }

    fn sleep(&self, time: Micros) -> Pending<'_, ()> {
        Box::pin(tokio::time::sleep(Duration::from_micros(time.0)))
    }

    fn random(&self, bytes: &mut [u8]) -> Result<(), Error> {
        node::entropy::fill(bytes).map_err(|error| Error::Failed(error.to_string()))
    }

    fn say(&self, text: &str) {
        operator::say(text);
    }

    fn log(&self, line: &str) {
        // The log of a capture may be on the disk that is full.
        let _ = writeln!(std::io::stderr(), "{line}");
    }
}

/// Ends at the first SIGINT or SIGTERM from now on.
pub(crate) fn interrupt() -> Result<Pending<'static, ()>, Error> {
    let listen = |kind| signal(kind).map_err(|error| Error::Failed(format!("cannot wait for signals: {error}")));
    let mut interrupt = listen(SignalKind::interrupt())?;
    let mut terminate = listen(SignalKind::terminate())?;
    Ok(Box::pin(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    }))
}
