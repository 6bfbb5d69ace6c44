//! The timeout of a connection that is waiting for its client.

use crate::config::PortConfig;
use std::future::Future;
use std::pin::Pin;
use std::task::Context;
use std::time::Duration;
use tokio::time::{Sleep, sleep};

/// How long the server keeps reading after shutdown, so that the client receives the final error instead of a TCP
/// reset.
const LINGER_TIMEOUT: Duration = Duration::from_secs(1);

/// The client action that a connection waits for. Any change of the value counts as progress and restarts the timeout.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Awaited {
    /// The client must complete the handshake, or show that it has a key.
    Login,
    /// The client must finish sending a request; `served` requests came before it.
    Request { served: u64 },
    /// The client must read more than the `sent` bytes written so far.
    Reader { sent: u64 },
    /// The client must close its side of the connection.
    Linger,
}

impl Awaited {
    fn time(self, config: &PortConfig) -> Duration {
        match self {
            Self::Login => config.login_timeout,
            Self::Request { .. } => config.request_timeout,
            Self::Reader { .. } => config.write_timeout,
            Self::Linger => LINGER_TIMEOUT,
        }
    }
}

/// A connection's timer. Most idle connections need no timeout and allocate none.
#[derive(Debug, Default)]
pub(crate) struct Timeout(Option<(Awaited, Pin<Box<Sleep>>)>);

impl Timeout {
    /// Whether the timeout for `awaited` has expired. If not, `cx` is woken when it does.
    pub(crate) fn is_late(&mut self, awaited: Option<Awaited>, config: &PortConfig, cx: &mut Context<'_>) -> bool {
        if self.0.as_ref().map(|(known, _)| *known) != awaited {
            self.0 = awaited.map(|awaited| (awaited, Box::pin(sleep(awaited.time(config)))));
        }
        self.0.as_mut().is_some_and(|(_, sleep)| sleep.as_mut().poll(cx).is_ready())
    }
}
