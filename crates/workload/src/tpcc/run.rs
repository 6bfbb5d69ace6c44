//! `run`: issues the five transactions.

use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use client::{Answer, Payload, RequestOptions, Response, Session};

use super::args::TpccRunArgs;
use super::input::{Input, Kind};
use super::report::{Counts, NOTICE, TpccInfo};
use super::schema::Scale;
use super::terminal::{Stop, Terminal};
use super::{delivery, new_order, payment, queries};
use crate::drive::{RunConfig, measure};
use crate::error::Error;
use crate::load::{Load, TxnType, Verification};
use crate::outcome::Failure;
use crate::progress::Progress;
use crate::report::{LoadInfo, RunReport};
use crate::ticker::rate;

pub(super) async fn run(args: &TpccRunArgs, progress: &mut dyn Progress) -> Result<RunReport, Error> {
    let database = &args.database;
    let config = RunConfig::from(args);
    config.validate()?;
    let session = database.connect(args.clients).await?;
    let scale = Scale::read(&session, &database.keyspace).await?;
    let counts = Arc::new(Mutex::default());
    let load = Company {
        keyspace: database.keyspace.clone(),
        scale,
        seed: args.seed,
        first_history_id: RandomState::new().hash_one(args.seed),
        delivery_queues: (0..scale.warehouses).map(|_| tokio::sync::Mutex::new(())).collect(),
        queue_timeout: database.cluster.timeout,
        counts: counts.clone(),
    };
    let measured = measure(session, load, Kind::ALL.into_iter(), &config, progress).await?;
    let check = measured.check("transactions_see_whole_orders", "of Order-Status found a whole order");
    let info = TpccInfo {
        notice: NOTICE,
        keyspace: database.keyspace.clone(),
        population: scale,
        seed: args.seed,
        tpmc: 60.0 * rate(measured.stats.by_kind[Kind::NewOrder.index()].ok_inside, measured.seconds),
        counts: *counts.lock().unwrap_or_else(PoisonError::into_inner),
    };
    let mut report = RunReport::new(&database.cluster, LoadInfo::Tpcc(info), Kind::ALL.into_iter(), &config, measured);
    report.checks.push(check);
    Ok(report)
}

/// The TPC-C implementation of [`Load`].
struct Company {
    keyspace: String,
    scale: Scale,
    seed: u64,
    /// Random, so that runs with the same seed do not overwrite each other's history.
    first_history_id: u64,
    /// The deliveries of a warehouse are queued (clause 2.7.2), because all of them want the same orders. That only saves
    /// wrong guesses: other drivers may deliver at the same time. Each client waits in at most one queue.
    delivery_queues: Vec<tokio::sync::Mutex<()>>,
    queue_timeout: Duration,
    counts: Arc<Mutex<Counts>>,
}

struct Request {
    cycle: u64,
    input: Input,
    violation: OnceLock<String>,
}

impl Company {
    async fn execute(&self, terminal: &Terminal<'_>, request: &Request) -> Result<Response, Stop> {
        match &request.input {
            Input::NewOrder(order) => new_order::run(terminal, order).await,
            Input::Payment(payment) => {
                payment::run(terminal, payment, self.first_history_id.wrapping_add(request.cycle) as i64).await
            }
            Input::OrderStatus { home, customer } => queries::order_status(terminal, *home, customer).await,
            Input::StockLevel { home, threshold } => queries::stock_level(terminal, *home, *threshold).await,
            Input::Delivery { w_id, carrier } => {
                let queue = &self.delivery_queues[*w_id as usize - 1];
                let Ok(_turn) = tokio::time::timeout(self.queue_timeout, queue.lock()).await else {
                    let reason = format!("the earlier deliveries of warehouse {w_id} took longer than --timeout");
                    return Err(client::Error::NotSent { reason }.into());
                };
                delivery::run(terminal, *w_id, *carrier).await
            }
        }
    }
}

impl Load for Company {
    type Kind = Kind;
    type Transaction = Request;

    fn transaction(&self, cycle: u64) -> Request {
        Request { cycle, input: Input::draw(self.scale, self.seed, cycle), violation: OnceLock::new() }
    }

    fn kind(&self, request: &Request) -> Kind {
        request.input.kind()
    }

    /// Only these have keys to guess, and only a trace reports wrong guesses.
    fn is_traced(&self, kind: Kind) -> bool {
        matches!(kind, Kind::Delivery | Kind::OrderStatus)
    }

    async fn send(
        &self,
        session: &Session,
        request: &Request,
        options: &RequestOptions,
    ) -> Result<Response, client::Error> {
        let terminal = Terminal { session, options, keyspace: &self.keyspace, scale: self.scale, counts: &self.counts };
        terminal.count(|counts| counts.transactions += 1);
        match self.execute(&terminal, request).await {
            Ok(response) => Ok(response),
            Err(Stop::Failed(error)) => Err(error),
            Err(Stop::Violation(violation)) => {
                // The server has answered, so `on_success` reports it.
                request.violation.get_or_init(|| violation);
                Ok(Response { answer: Answer::Void, payload: Payload::default(), warnings: Vec::new() })
            }
        }
    }

    fn on_success(&self, cycle: u64, request: &Request, _: &Response) -> Result<Verification, Error> {
        Ok(match (request.violation.get(), request.input.kind()) {
            (Some(violation), kind) => Verification::Violation(format!("cycle {cycle} ({}): {violation}", kind.name())),
            (None, Kind::OrderStatus) => Verification::Valid,
            (None, _) => Verification::Unchecked,
        })
    }

    /// The conditions hold whether or not a failed transaction took effect.
    fn fail(&self, _: &Request, _: Failure) {}
}

impl From<&TpccRunArgs> for RunConfig {
    fn from(args: &TpccRunArgs) -> Self {
        Self {
            clients: args.clients,
            pace: args.pace.clone(),
            seed: args.seed,
            scale: 1.0,
            warmup: args.warmup,
            duration: args.duration,
            cycles: args.cycles.map(|count| (0, count)),
            trace_every: args.trace_every,
            interval: args.interval,
            errors_max: args.errors_max,
        }
    }
}
