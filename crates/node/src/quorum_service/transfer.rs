//! Reads and loads the entries of quorum and hardened tables for a backup or a restore.

use super::actor::QuorumActor;
use super::store::store_of;
use super::{Pager, QuorumService};
use crate::storage::durability::{Durability, wait_for};
use backup::Stage;
use command_store::actor::Position;
use protocol::message::{EntriesFetched, FetchEntries};
use protocol::{Entry, Hlc, Key};
use quorum::hardened::Policy;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;

/// No state machine has a ticket with this number, so they ignore the results of loaded entries.
const TICKET: u64 = u64::MAX;

const RETRY_PAUSE: Duration = Duration::from_millis(10);

/// A load is aborted after the store has refused it this often.
const ATTEMPTS_MAX: usize = 2000;

pub(super) const STOPPING: &str = "the node is stopping";

/// What one slice has done with its entries.
struct Loaded {
    refused: Vec<(Key, Entry)>,
    /// The others are durable once the journal has reached this position.
    end: Position,
    durable_rx: watch::Receiver<Durability>,
}

impl QuorumService {
    /// Runs a function on the actor of `slice`, unless that has stopped.
    pub(super) async fn visit<T: Send + 'static>(
        &self,
        slice: usize,
        visit: impl FnOnce(&mut QuorumActor) -> T + Send + 'static,
    ) -> Result<T, String> {
        let answer = self.inboxes.visit(slice, |actor| (!actor.is_stopped).then(|| visit(actor))).await;
        answer.flatten().ok_or_else(|| STOPPING.to_owned())
    }

    /// The policy of the hardened tables.
    pub(crate) async fn policy(&self) -> Result<Option<Arc<Policy>>, String> {
        self.visit(0, |actor| actor.machine.policy().cloned()).await
    }

    /// Captures a page of the current entries, with their tombstones. Fails while the store is being refilled.
    pub(crate) async fn pager(&self, stage: Stage, fetch: FetchEntries) -> Result<Pager, String> {
        let index = usize::from(stage == Stage::Hardened);
        let has_store = self.visit(0, move |actor| {
            if actor.stores.is_incomplete(index) {
                return Err(actor.machine.refill_wait().unwrap_or("the node is refilling its rows").to_owned());
            }
            Ok(actor.stores.get(index).is_some())
        });
        if !has_store.await?? {
            return Ok(Box::new(|| Ok(EntriesFetched::default())));
        }
        self.inboxes.pager(index, fetch, Hlc(0)).await.ok_or_else(|| STOPPING.to_owned())
    }

    /// Merges entries into their store, and returns once they are durable. Waits while the store is overloaded.
    pub(crate) async fn load(&self, mut entries: Vec<(Key, Entry)>) -> Result<(), String> {
        for _ in 0..ATTEMPTS_MAX {
            let mut shares = BTreeMap::<_, Vec<_>>::new();
            for (key, entry) in std::mem::take(&mut entries) {
                shares.entry((self.inboxes.slices.of_key(&key), store_of(key.table))).or_default().push((key, entry));
            }
            let mut loads = Vec::new();
            for ((slice, index), share) in shares {
                loads.push(self.visit(slice, move |actor| actor.load(index, share)).await??);
            }
            for Loaded { refused, end, mut durable_rx } in loads {
                wait_for(&mut durable_rx, end).await?;
                entries.extend(refused);
            }
            if entries.is_empty() {
                return Ok(());
            }
            sleep(RETRY_PAUSE).await;
        }
        Err("the store of quorum or hardened tables is overloaded, or its disk is full".to_owned())
    }
}

impl QuorumActor {
    fn load(&mut self, index: usize, entries: Vec<(Key, Entry)>) -> Result<Loaded, String> {
        let part = self.created_part(index).ok_or("the store cannot be created; see the log")?;
        let mut refused = Vec::new();
        for (key, entry) in entries {
            if !part.write(TICKET, key.clone(), vec![entry.clone()], None)? {
                refused.push((key, entry));
            }
        }
        part.append()?;
        Ok(Loaded { refused, end: part.store.log.appended(), durable_rx: part.store.durable_rx.clone() })
    }
}
