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
use json::{Change, Event};
use partition::Partition;
use std::collections::{BTreeMap, BTreeSet};

/// One partition of a run.
struct Followed<'a> {
    shape: &'a Shape,
    has_images: bool,
    rows: Partition,
    proofs: BTreeSet<Proof>,
    /// The first change that could not be applied.
    fault: Option<String>,
}

impl Followed<'_> {
    /// Applies the changes that `event` has for this partition.
    fn apply(&mut self, event: &Event, changes: Vec<&Change>) -> Result<(), String> {
        let (images, changes): (Vec<_>, Vec<_>) =
            changes.into_iter().partition(|change| self.has_images && change.op == "row");
        let before = self.rows.images(self.shape);
        for change in &changes {
            self.rows.apply(self.shape, change, event.time)?;
        }
        self.rows.respell(self.shape, &changes, &images)?;
        // Until the snapshot has ended, the copy is not the table at any one time.
        if self.has_images && !event.snapshot {
            self.rows.check_images(self.shape, before, &images)?;
            self.proofs.extend(images.first().map(|_| Proof::RowImage));
        }
        Ok(())
    }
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
                partitions.insert(
                    id,
                    Followed {
                        shape,
                        has_images: run.path.table == Table::Imaged,
                        rows: Partition::default(),
                        proofs: BTreeSet::new(),
                        fault: None,
                    },
                );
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
        let mut by_partition = BTreeMap::<i64, Vec<&Change>>::new();
        for change in &event.changes {
            // The definition of a table has no key.
            let Some(id) = change.key.get("id") else { continue };
            by_partition.entry(id.get().parse().expect("an id")).or_default().push(change);
        }
        for (id, changes) in by_partition {
            let Some(followed) = self.partitions.get_mut(&id) else { continue };
            followed.proofs.insert(if event.snapshot { Proof::CopiedFromSnapshot } else { Proof::CopiedFromChange });
            if let Err(why) = followed.apply(&event, changes) {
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
