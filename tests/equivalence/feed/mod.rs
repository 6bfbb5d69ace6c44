//! A consumer that applies the events of the feed as `docs/reference/feed.md` describes them, and stores the result.

mod json;
mod partition;

use super::cluster::{Cluster, ORDERED_NODE, Request};
use super::coverage::Proof;
use super::path::{KEYSPACE, Table};
use super::run::Run;
use super::shape::Shape;
use super::statement::Partitions;
use client::{Feed, FeedStart, Session, SessionOptions};
use json::Event;
use partition::Partition;
use std::collections::{BTreeMap, BTreeSet};

/// One partition of a run.
struct Followed<'a> {
    shape: &'a Shape,
    rows: Partition,
    proofs: BTreeSet<Proof>,
    /// The first change that could not be applied.
    fault: Option<String>,
}

pub(super) struct Consumer<'a> {
    session: Session,
    tables: String,
    feed: Feed,
    cursor: Option<String>,
    /// By `id`.
    partitions: BTreeMap<i64, Followed<'a>>,
}

impl<'a> Consumer<'a> {
    pub(super) async fn new(cluster: &Cluster, runs: &[&mut Run<'a>]) -> Self {
        let session = Session::connect(SessionOptions::new(cluster.processes.contacts.clone())).await;
        let session = session.expect("connected");
        let tables = Vec::from_iter(BTreeSet::from_iter(runs.iter().map(|run| run.place.table.as_str()))).join(", ");
        let mut partitions = BTreeMap::new();
        for run in runs {
            for id in [run.place.id, run.place.id + 1] {
                let shape = run.case().shape;
                partitions
                    .insert(id, Followed { shape, rows: Partition::default(), proofs: BTreeSet::new(), fault: None });
            }
        }
        let feed = session.feed(&tables, FeedStart::Snapshot);
        Self { session, tables, feed, cursor: None, partitions }
    }

    pub(super) async fn read_snapshot(&mut self) {
        while self.cursor.is_none() {
            self.apply_next().await;
        }
    }

    /// Applies all transactions that have been acknowledged.
    pub(super) async fn catch_up(&mut self) {
        let end = self.session.feed(&self.tables, FeedStart::Now).next().await.expect("a heartbeat").cursor;
        while self.cursor < end {
            self.apply_next().await;
        }
    }

    async fn apply_next(&mut self) {
        let next = self.feed.next().await.expect("an event");
        self.cursor = next.cursor;
        let event: Event = serde_json::from_str(&next.json).unwrap_or_else(|error| panic!("{error}: {}", next.json));
        for change in &event.changes {
            // The definition of a table has no key.
            let Some(id) = change.key.get("id") else { continue };
            let Some(followed) = self.partitions.get_mut(&id.get().parse::<i64>().expect("an id")) else { continue };
            followed.proofs.insert(if event.snapshot { Proof::CopiedFromSnapshot } else { Proof::CopiedFromChange });
            if let Err(why) = followed.rows.apply(followed.shape, change, event.time) {
                followed
                    .fault
                    .get_or_insert_with(|| format!("cannot apply an event of the feed: {why}: {}", next.json));
            }
        }
    }

    /// Writes the partitions of `run` to the table of copies, and lets the run go on there.
    pub(super) async fn store_copy(&self, cluster: &Cluster, run: &mut Run<'_>) {
        run.place.table = Table::Copy.name(KEYSPACE, run.case().shape);
        for (id, partition) in (run.place.id..).zip([Partitions::First, Partitions::Second]) {
            let followed = &self.partitions[&id];
            for proof in &followed.proofs {
                run.prove(*proof);
            }
            run.fault = run.fault.take().or_else(|| followed.fault.clone());
            let Some((text, values)) = followed.rows.batch(&run.place, id, partition) else { continue };
            let request = Request { values: &values, ..Request::new(&text, Some(ORDERED_NODE)) };
            if let Err(error) = cluster.send(&request).await {
                run.obstacle = Some(format!("{text}: {error}"));
            }
        }
    }
}
