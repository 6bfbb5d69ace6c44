//! The sizes of tables and of their largest partitions, in this node's checkpointed rows.
//!
//! The row stores keep the size of each table. The partitions take a survey of all rows, which only a reader starts.

use super::observer::Observer;
use super::tables::{big, row, text};
use cql_server::{Field, SizeTable, VirtualRow};
use cql_txn::{Storage, Table};
use protocol::TableId;
use row_store::disk::RowStore;
use row_store::{JobRunner, PartitionSize, Survey, TableSurvey};
use serde::Serialize;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Bound;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout_at};
use tracing::warn;

/// Each kind of table has a row store of its own.
const KINDS: [(Storage, &str); 3] =
    [(Storage::Accord, "transactional"), (Storage::Quorum, "quorum"), (Storage::Hardened, "hardened")];

const STEP_BYTES: u64 = 4 << 20;

/// The pause after a step is this many times as long as the step, and so is the rest after a survey.
const PAUSE_FACTOR: u32 = 9;
const REST_MIN: Duration = Duration::from_secs(1);

/// Readers wait for a survey during its first second, in which that of a small node ends.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// The most characters of a partition key.
const KEY_TEXT_MAX: usize = 120;

/// What this node stores of a table.
#[derive(Serialize)]
pub(super) struct TableSizes {
    keyspace: String,
    table: String,
    kind: &'static str,
    pub(super) bytes: u64,
    index_bytes: u64,
    /// The share of the store's files that its size and that of its indexes make up.
    disk_bytes: u64,
    /// `None` until a survey has passed the table.
    partitions: Option<u64>,
    survey_age_us: Option<u64>,
    largest: Vec<Partition>,
}

#[derive(Serialize)]
struct Partition {
    key: Option<String>,
    /// A number in JavaScript has only 53 bits.
    #[serde(serialize_with = "as_text")]
    token: i64,
    entries: u64,
    bytes: u64,
}

fn as_text<S: serde::Serializer>(number: &i64, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(number)
}

/// The results of the surveys.
pub(crate) struct Surveys {
    /// For each of [`KINDS`]: the tables, with the time at which a survey passed them.
    found: RefCell<[BTreeMap<TableId, (Instant, TableSurvey)>; KINDS.len()]>,
    /// When a reader may start the next survey; `None` while one runs.
    next_at: Cell<Option<Instant>>,
    wait_until: Cell<Instant>,
    wanted: Notify,
    ended: Notify,
}

impl Surveys {
    pub(crate) fn new() -> Self {
        Self {
            found: RefCell::default(),
            next_at: Cell::new(Some(Instant::now())),
            wait_until: Cell::new(Instant::now()),
            wanted: Notify::new(),
            ended: Notify::new(),
        }
    }

    /// Starts a survey if one is due, and waits briefly for its end.
    async fn refresh(&self) {
        let now = Instant::now();
        if self.next_at.get().is_some_and(|at| at <= now) {
            self.next_at.set(None);
            self.wait_until.set(now + WAIT_MAX);
            self.wanted.notify_one();
        }
        if self.next_at.get().is_none() {
            // After that, the reader gets the results that exist.
            let _ = timeout_at(self.wait_until.get(), self.ended.notified()).await;
        }
    }
}

/// Runs the surveys that readers ask for, until the task is cancelled.
pub(crate) async fn run(observer: Rc<Observer>) {
    let surveys = &observer.surveys;
    loop {
        surveys.wanted.notified().await;
        let began = Instant::now();
        for (index, (_, kind)) in KINDS.into_iter().enumerate() {
            if let Err(error) = survey(&observer, index).await {
                warn!("cannot find the largest partitions of the {kind} tables: {error}");
            }
        }
        surveys.next_at.set(Some(Instant::now() + REST_MIN.max(began.elapsed() * PAUSE_FACTOR)));
        surveys.ended.notify_waiters();
    }
}

/// Ends early if the store does not exist, or the node stops.
async fn survey(observer: &Observer, index: usize) -> Result<(), row_store::Error> {
    let mut survey = Survey::default();
    let mut published = Bound::Unbounded;
    while let Some(snapshot) = read_store(observer, KINDS[index].0, RowStore::snapshot).await {
        let began = Instant::now();
        let step = move || survey.step(&*snapshot, STEP_BYTES).map(|()| survey);
        let Ok(stepped) = spawn_blocking(step).await else { break };
        survey = stepped?;
        {
            let found = &mut observer.surveys.found.borrow_mut()[index];
            let new = survey.tables().range((published, Bound::Unbounded));
            for (id, table) in new.take_while(|(id, _)| survey.has_passed(**id)) {
                found.insert(*id, (Instant::now(), table.clone()));
                published = Bound::Excluded(*id);
            }
            if survey.is_done() {
                found.retain(|id, _| survey.tables().contains_key(id));
                break;
            }
        }
        sleep(began.elapsed() * PAUSE_FACTOR).await;
    }
    Ok(())
}

pub(super) async fn read_store<T: Send + 'static>(
    observer: &Observer,
    storage: Storage,
    read: fn(&RowStore) -> T,
) -> Option<T> {
    if storage == Storage::Accord {
        return Some(read(&observer.rows));
    }
    observer.sources.quorum.read_files(storage == Storage::Hardened, read).await
}

/// The users' tables, sorted by name.
pub(super) async fn tables(observer: &Observer) -> Vec<TableSizes> {
    observer.surveys.refresh().await;
    let sources = &observer.sources;
    let schema = sources.schema.current().with_hardened(&sources.view.hardened.load());
    let mut all = Vec::new();
    for (index, (storage, kind)) in KINDS.into_iter().enumerate() {
        let stored = read_store(observer, storage, |store| (store.table_sizes(), store.stats())).await;
        let (sizes, stats) = stored.unwrap_or_default();
        let bytes_of = |id| sizes.get(&id).map_or(0, |size| size.bytes);
        let found = &observer.surveys.found.borrow()[index];
        for (keyspace, table) in schema.tables().filter(|(_, table)| table.storage() == storage && !table.is_hidden()) {
            let bytes = bytes_of(table.id);
            let unique = keyspace.views_of(table).filter(|(_, view)| view.is_unique()).map(|(index, _)| index.id);
            let index_bytes = table.indexes.iter().map(|index| index.id).chain(unique).map(bytes_of).sum();
            let share = (bytes + index_bytes) as f64 / stats.live.bytes.max(1) as f64;
            let surveyed = found.get(&table.id).filter(|_| bytes > 0);
            let largest = surveyed.iter().flat_map(|(_, survey)| &survey.largest);
            all.push(TableSizes {
                keyspace: keyspace.name.clone(),
                table: table.name.clone(),
                kind,
                bytes,
                index_bytes,
                disk_bytes: (share * stats.file_bytes as f64) as u64,
                partitions: surveyed.map(|(_, survey)| survey.partitions).or((bytes == 0).then_some(0)),
                survey_age_us: surveyed.map(|(at, _)| at.elapsed().as_micros() as u64),
                largest: largest.map(|size| partition(table, size)).collect(),
            });
        }
    }
    all.sort_by(|one, other| (&one.keyspace, &one.table).cmp(&(&other.keyspace, &other.table)));
    all
}

fn partition(table: &Table, size: &PartitionSize) -> Partition {
    let key = size.partition.as_ref().map(|partition| abridged(table.partition_text(partition)));
    Partition { key, token: size.token.0, entries: size.entries, bytes: size.bytes }
}

/// The text of a partition key, cut off if it is long.
pub(super) fn abridged(mut text: String) -> String {
    if let Some((end, _)) = text.char_indices().nth(KEY_TEXT_MAX) {
        text.replace_range(end.., "…");
    }
    text
}

pub(super) async fn rows(observer: &Observer, of: SizeTable) -> Vec<VirtualRow> {
    let mut rows = Vec::new();
    for table in tables(observer).await {
        let mut add = |columns: VirtualRow| {
            let names = vec![("keyspace_name", text(&table.keyspace)), ("table_name", text(&table.table))];
            rows.push([names, columns].concat());
        };
        let mebibytes = |bytes: Option<u64>| row([("mebibytes", bytes.map(|bytes| big(bytes.div_ceil(1 << 20))))]);
        let max_partition_bytes = table.partitions.map(|_| table.largest.first().map_or(0, |largest| largest.bytes));
        match of {
            SizeTable::Tables => add(row([
                ("bytes", Some(big(table.bytes))),
                ("disk_bytes", Some(big(table.disk_bytes))),
                ("index_bytes", Some(big(table.index_bytes))),
                ("kind", Some(text(table.kind))),
                ("max_partition_bytes", max_partition_bytes.map(big)),
                ("partitions", table.partitions.map(big)),
                ("survey_age_us", table.survey_age_us.map(big)),
            ])),
            SizeTable::DiskUsage => add(mebibytes(Some(table.disk_bytes))),
            SizeTable::MaxPartitionSize => add(mebibytes(max_partition_bytes)),
            SizeTable::LargestPartitions => {
                for (rank, partition) in (1..).zip(&table.largest) {
                    add(row([
                        ("rank", Some(Field::Int(rank))),
                        ("bytes", Some(big(partition.bytes))),
                        ("entries", Some(big(partition.entries))),
                        ("partition_key", partition.key.as_ref().map(text)),
                        ("partition_token", Some(Field::Bigint(partition.token))),
                    ]));
                }
            }
        }
    }
    rows
}
