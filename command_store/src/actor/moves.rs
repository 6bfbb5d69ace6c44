//! The messages with which a node moves rows into and out of a store.

use super::{CommandStoreActor, Log};
use actix::{Context, Handler, Message, MessageResult};
use protocol::{Entry, Key, StoreReport};
use row_store::Eraser;

/// Asks how far the store has finished the transactions of earlier topologies and schemas.
#[derive(Message)]
#[rtype(result = "StoreReport")]
pub struct GetReport;

impl<L: Log> Handler<GetReport> for CommandStoreActor<L> {
    type Result = MessageResult<GetReport>;

    fn handle(&mut self, _: GetReport, _: &mut Context<Self>) -> Self::Result {
        MessageResult(self.machine.report())
    }
}

/// Merges streamed entries into the write buffer. They are durable after the next checkpoint.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Ingest(pub Vec<(Key, Entry)>);

impl<L: Log> Handler<Ingest> for CommandStoreActor<L> {
    type Result = ();

    fn handle(&mut self, Ingest(entries): Ingest, ctx: &mut Context<Self>) {
        let merged = entries.into_iter().try_for_each(|(key, entry)| self.rows.rows.merge(&key, &[entry]));
        self.check(merged.map_err(|error| error.to_string()));
        self.rows.has_written = true;
        self.flush_rows(ctx);
    }
}

/// Evicts the partitions that this eraser has removed from the files.
#[derive(Message)]
#[rtype(result = "()")]
pub struct EvictErased(pub Eraser);

impl<L: Log> Handler<EvictErased> for CommandStoreActor<L> {
    type Result = ();

    fn handle(&mut self, EvictErased(eraser): EvictErased, _: &mut Context<Self>) {
        self.rows.rows.evict_erased(&eraser);
    }
}
