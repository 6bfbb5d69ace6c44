//! `init`: creates the tables and loads the population.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use client::{RequestOptions, Session};
use jiff::Timestamp;

use super::args::TpccInitArgs;
use super::population::{Inserts, generate};
use super::report::{NOTICE, TpccInitReport};
use super::schema::TABLES;
use crate::error::Error;
use crate::keyspace::create_schema;
use crate::pool;
use crate::progress::Progress;
use crate::retry::{Idempotent, send_with_retry, with_retry};

const BATCH_ROWS_MAX: usize = 256;

pub(super) async fn init(args: &TpccInitArgs, progress: &mut dyn Progress) -> Result<TpccInitReport, Error> {
    let TpccInitArgs { ref database, scale, seed, in_flight } = *args;
    let keyspace = database.keyspace.clone();
    let began = Instant::now();
    let session = database.connect(in_flight).await?;
    require_no_tables(&session, &keyspace).await?;
    for table in TABLES {
        let create = format!("CREATE TABLE IF NOT EXISTS {keyspace}.{table} WITH transactional_mode = 'full'");
        create_schema(&session, &keyspace, database.cluster.rf, &create).await?;
    }
    let loader = Arc::new(Loader { session, keyspace: keyspace.clone(), rows: AtomicU64::new(0) });
    let shared = loader.clone();
    let load = move |index| {
        let loader = shared.clone();
        async move {
            for inserts in generate(scale, seed, index, Timestamp::now().as_millisecond()) {
                loader.insert(&inserts).await?;
            }
            Ok(())
        }
    };
    pool::for_each("districts loaded", scale.district_count(), in_flight, load, progress).await?;
    scale.store(&loader.session, &keyspace).await?;
    let rows = loader.rows.load(Ordering::Relaxed);
    Ok(TpccInitReport { notice: NOTICE, keyspace, scale, rows, total_s: began.elapsed().as_secs_f64() })
}

/// The rows of an earlier run would break the conditions, and tables with names such as `orders` may be an application's.
async fn require_no_tables(session: &Session, keyspace: &str) -> Result<(), Error> {
    let name = keyspace.to_ascii_lowercase();
    let select = format!("SELECT table_name FROM system_schema.tables WHERE keyspace_name = '{name}'");
    let response = send_with_retry(session, Idempotent::Query(&select), "list the tables").await?;
    if response.rows().is_some_and(|rows| !rows.is_empty()) {
        return Err(Error::Usage(format!(
            "keyspace {keyspace} already has tables; drop it, or choose another --keyspace"
        )));
    }
    Ok(())
}

struct Loader {
    session: Session,
    keyspace: String,
    rows: AtomicU64,
}

impl Loader {
    async fn insert(&self, Inserts { table, columns, values }: &Inserts) -> Result<(), Error> {
        let Self { session, keyspace, rows } = self;
        let markers = vec!["?"; columns.len()].join(",");
        let insert = format!("INSERT INTO {keyspace}.{table} ({}) VALUES ({markers}); ", columns.join(","));
        let what = format!("load {keyspace}.{table}");
        let options = RequestOptions::default();
        let mut rest = &values[..];
        while !rest.is_empty() {
            // Each size is a statement to prepare, so only powers of two are used.
            let count = 1 << (rest.len() / columns.len()).min(BATCH_ROWS_MAX).ilog2();
            let text = format!("BEGIN UNLOGGED BATCH {}APPLY BATCH", insert.repeat(count));
            let batch;
            (batch, rest) = rest.split_at(count * columns.len());
            // Safe to retry: the values are fixed, and the rows have no other writer yet.
            with_retry(&what, || async { session.execute(&session.prepare(&text).await?, batch, &options).await })
                .await?;
            rows.fetch_add(count as u64, Ordering::Relaxed);
        }
        Ok(())
    }
}
