//! Passes durability notifications from the journal's writer thread to the node's thread.

use crate::failpoint;
use command_store::actor::Position;
use journal::{BytePosition, Durable, OnDurable};
use std::sync::Arc;
use tokio::sync::watch;

/// The journal's durable position.
#[derive(Clone, Debug, Default)]
pub(crate) struct Durability {
    pub(crate) upto: Position,
    /// The error message, once the journal has failed.
    pub(crate) failed: Option<Arc<str>>,
}

/// Returns the journal's callback and a receiver for its notifications. A slow receiver sees only the latest state.
pub(crate) fn channel() -> (OnDurable, watch::Receiver<Durability>) {
    channel_from(BytePosition::ZERO)
}

/// Like [`channel`], for a journal that is durable up to `start`.
pub(crate) fn channel_from(start: BytePosition) -> (OnDurable, watch::Receiver<Durability>) {
    let (sender, receiver) = watch::channel(Durability { upto: Position(start.0), failed: None });
    let durable_rx = move |durable: Durable| {
        failpoint::hit("journal");
        sender.send_modify(|state| match durable {
            Durable::Synced(lsn) | Durable::Written(lsn) => state.upto = state.upto.max(Position(lsn.0)),
            Durable::Failed(why) => state.failed = Some(why),
        });
    };
    (Box::new(durable_rx), receiver)
}

/// Waits until the journal is durable up to `position`.
///
/// # Errors
/// The journal failed or was closed first.
pub(crate) async fn wait_for(durable_rx: &mut watch::Receiver<Durability>, position: Position) -> Result<(), String> {
    let state = durable_rx.wait_for(|state| state.upto >= position || state.failed.is_some()).await;
    match state {
        Ok(state) if state.upto >= position => Ok(()),
        Ok(state) => Err(state.failed.as_deref().unwrap_or("the journal failed").to_owned()),
        Err(_) => Err("the journal is closed".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn waiting_ends_when_the_position_is_durable_or_the_journal_fails() {
        let (sender, mut durable_rx) = channel();
        sender(Durable::Synced(BytePosition(7)));
        assert_eq!(wait_for(&mut durable_rx, Position(7)).await, Ok(()));
        sender(Durable::Failed("no space".into()));
        assert_eq!(wait_for(&mut durable_rx, Position(7)).await, Ok(()));
        assert_eq!(wait_for(&mut durable_rx, Position(8)).await, Err("no space".to_owned()));
        drop(sender);
        assert!(wait_for(&mut durable_rx, Position(9)).await.is_err());
    }
}
