//! Actor messages used by journal compaction.

use super::{CommandStoreActor, Log};
use actix::{Context, Handler, Message, MessageResult};
use protocol::TxnId;

/// Asks which of these transactions must be copied forward before their journal segment is deleted.
#[derive(Clone, Debug)]
pub struct Survivors(pub Vec<TxnId>);

impl Message for Survivors {
    type Result = Vec<TxnId>;
}

/// Requests the number of transactions that are still being loaded to be copied forward.
#[derive(Clone, Copy, Debug)]
pub struct RewritesLeft;

impl Message for RewritesLeft {
    type Result = usize;
}

impl<L: Log> Handler<Survivors> for CommandStoreActor<L> {
    type Result = MessageResult<Survivors>;

    fn handle(&mut self, Survivors(ids): Survivors, _: &mut Context<Self>) -> Self::Result {
        MessageResult(self.0.borrow().machine.survivors(ids.into_iter()))
    }
}

impl<L: Log> Handler<RewritesLeft> for CommandStoreActor<L> {
    type Result = MessageResult<RewritesLeft>;

    fn handle(&mut self, _: RewritesLeft, _: &mut Context<Self>) -> Self::Result {
        MessageResult(self.0.borrow().machine.rewrites_left())
    }
}
