//! Reads in snapshots, and checks that a snapshot does not see the write that follows its start.

use super::Run;
use crate::equivalence::cluster::{Cluster, Request};
use crate::equivalence::coverage::Proof;
use crate::equivalence::statement::Partitions;
use client::{Payload, TRANSACTION_KEY};
use tokio::sync::Semaphore;

/// Keeps the runs well below `[snapshots] count_max`.
static TURNS: Semaphore = Semaphore::const_new(8);

impl Run<'_> {
    pub(super) async fn run_beside_snapshot(&mut self, cluster: &Cluster, index: usize) -> Result<(), String> {
        let _turn = TURNS.acquire().await;
        if self.statement(index).is_read() {
            let exchange = self.exchange(cluster, index, false).await?;
            self.record(exchange);
            return Ok(());
        }
        let text =
            format!("SELECT * FROM {} WHERE {}", self.place.table, self.place.restriction(Partitions::Both, &[]));
        let before = self.query(cluster, &text).await?.to_string();
        let mut start = Request::new("START TRANSACTION READ ONLY", self.node());
        start.options.payload = Payload::default().with(TRANSACTION_KEY, Vec::new());
        let started = cluster.send(&start).await.map_err(|error| format!("{}: {error}", start.text))?;

        let exchange = self.exchange(cluster, index, false).await?;
        self.record(exchange);
        let after = self.query(cluster, &text).await?.to_string();

        self.transaction.replace(started.payload.get(TRANSACTION_KEY).map(<[u8]>::to_vec));
        let pinned = self.query(cluster, &text).await?.to_string();
        self.query(cluster, "COMMIT").await?;
        self.transaction.replace(None);
        if pinned != before {
            self.fault = Some(format!("a snapshot from before statement {index} has {pinned} instead of {before}"));
        } else if after != before {
            self.prove(Proof::WriteHiddenFromSnapshot);
        }
        Ok(())
    }
}
