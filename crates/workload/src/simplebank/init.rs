//! `init`: creates the schema, loads the rows and verifies their count.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use client::{Class, RequestOptions, Session, Statement, bigint, text};
use tokio::time::{Duration, sleep};

use crate::Boxed;
use crate::args::InitArgs;
use crate::error::Error;
use crate::keyspace::create_schema;
use crate::pool;
use crate::progress::Progress;
use crate::report::InitReport;
use crate::retry::is_retryable;
use crate::simplebank::plan::Account;
use crate::simplebank::rows::Reader;
use crate::simplebank::statements;

const INSERT_TRIES: u32 = 8;

/// Creates the schema if needed, sets every row to the initial balance and reads all rows back.
///
/// *Errors*: include [`Error::MissingRow`] if a loaded row is not found.
pub fn init<'a>(args: &'a InitArgs, progress: &'a mut dyn Progress) -> Boxed<'a, Result<InitReport, Error>> {
    Box::pin(load_bank(args, progress))
}

async fn load_bank(args: &InitArgs, progress: &mut dyn Progress) -> Result<InitReport, Error> {
    let target = &args.target;
    target.validate()?;
    let began = Instant::now();
    let session = target.cluster.connect(args.in_flight).await?;
    create_schema(&session, &target.keyspace, target.cluster.rf, &statements::create_table(&target.keyspace)).await?;

    let loader = Arc::new(Loader::new(&session, args).await?);
    let work = loader.clone();
    let insert = move |id| {
        let loader = work.clone();
        async move { loader.insert(id).await }
    };
    pool::for_each("customers loaded", target.customers, args.in_flight, insert, progress).await?;
    let load_s = began.elapsed().as_secs_f64();

    let counted = count_rows(&session, args, progress).await?;
    Ok(InitReport {
        keyspace: target.keyspace.clone(),
        customers: target.customers,
        rows_counted: counted,
        unknown_inserts: loader.unknown.load(Ordering::Relaxed),
        load_s,
        total_s: began.elapsed().as_secs_f64(),
    })
}

struct Loader {
    session: Session,
    statement: Statement,
    initial_balance: i64,
    /// Inserts retried after an unknown outcome. The earlier attempt may still commit later.
    unknown: AtomicU64,
}

impl Loader {
    async fn new(session: &Session, args: &InitArgs) -> Result<Self, Error> {
        let text = statements::insert_customer(&args.target.keyspace);
        let prepared = session.prepare(&text).await;
        let statement =
            prepared.map_err(|source| Error::Statement { what: "prepare the insert".to_owned(), source })?;
        let initial_balance = args.target.initial_balance;
        Ok(Self { session: session.clone(), statement, initial_balance, unknown: AtomicU64::new(0) })
    }

    async fn insert(&self, id: u64) -> Result<(), Error> {
        let row = |account: Account| [bigint(id as i64), text(account.name()), bigint(self.initial_balance)];
        let rows = [Account::Checking, Account::Savings].map(row);
        let mut pause = Duration::from_millis(20);
        for attempt in 1.. {
            let outcome = self.session.execute(&self.statement, rows.as_flattened(), &RequestOptions::default()).await;
            let Err(source) = outcome else { return Ok(()) };
            if source.class() == Class::Unknown {
                self.unknown.fetch_add(1, Ordering::Relaxed);
            }
            if attempt >= INSERT_TRIES || !is_retryable(&source) {
                return Err(Error::Statement { what: format!("insert the rows of customer {id}"), source });
            }
            sleep(pause).await;
            pause *= 2;
        }
        Ok(())
    }
}

async fn count_rows(session: &Session, args: &InitArgs, progress: &mut dyn Progress) -> Result<u64, Error> {
    let reader = Arc::new(Reader::new(session, &args.target).await?);
    let counted = Arc::new(AtomicU64::new(0));
    let (work, count) = (reader, counted.clone());
    let read = move |id| {
        let (reader, count) = (work.clone(), count.clone());
        async move {
            let customer = reader.read(id).await?;
            customer.both(id)?;
            count.fetch_add(2, Ordering::Relaxed);
            Ok(())
        }
    };
    pool::for_each("customers counted", args.target.customers, args.in_flight, read, progress).await?;
    Ok(counted.load(Ordering::Relaxed))
}
