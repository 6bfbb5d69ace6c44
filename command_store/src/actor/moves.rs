//! The messages with which a node moves rows into and out of a store.

use super::{CommandStoreActor, Log};
use actix::{AsyncContext, Context, Handler, Message, MessageResult};
use protocol::{Bytes, Entry, Hlc, Key, StoreReport};
use row_store::Eraser;

/// Asks how far the store has finished the transactions of earlier topologies and schemas.
///
/// A node asks several times a second, so this also expires the values that the store holds for new replicas.
#[derive(Message)]
#[rtype(result = "StoreReport")]
pub struct GetReport;

impl<L: Log> Handler<GetReport> for CommandStoreActor<L> {
    type Result = MessageResult<GetReport>;

    fn handle(&mut self, _: GetReport, _: &mut Context<Self>) -> Self::Result {
        let runner = &mut *self.0.borrow_mut();
        runner.rows.rows.expire_held((runner.callbacks.now)().mono);
        MessageResult(runner.machine.report())
    }
}

/// Merges streamed entries into the write buffer. They are durable after the next checkpoint.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Ingest(pub Vec<(Key, Entry)>);

impl<L: Log> Handler<Ingest> for CommandStoreActor<L> {
    type Result = ();

    fn handle(&mut self, Ingest(entries): Ingest, ctx: &mut Context<Self>) {
        let runner = &mut *self.0.borrow_mut();
        let merged = entries.into_iter().try_for_each(|(key, entry)| runner.rows.rows.merge(&key, &[entry]));
        runner.check(merged.map_err(|error| error.to_string()));
        runner.rows.has_written = true;
        runner.flush_rows(|| ctx.address());
    }
}

/// Calls [`row_store::Rows::outdate`] for each of these partitions and names.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Outdate(pub Vec<(Key, Bytes)>, pub Hlc);

impl<L: Log> Handler<Outdate> for CommandStoreActor<L> {
    type Result = ();

    fn handle(&mut self, Outdate(entries, floor): Outdate, ctx: &mut Context<Self>) {
        let runner = &mut *self.0.borrow_mut();
        for (key, name) in &entries {
            runner.rows.rows.outdate(key, name, floor);
        }
        runner.rows.has_written = true;
        runner.flush_rows(|| ctx.address());
    }
}

/// Evicts the partitions that this eraser has removed from the files.
#[derive(Message)]
#[rtype(result = "()")]
pub struct EvictErased(pub Eraser);

impl<L: Log> Handler<EvictErased> for CommandStoreActor<L> {
    type Result = ();

    fn handle(&mut self, EvictErased(eraser): EvictErased, _: &mut Context<Self>) {
        self.0.borrow_mut().rows.rows.evict_erased(&eraser);
    }
}
