//! What a node does beside its actors: news of durability, clock reservations, schema agreement, catching up.

use super::start::Fatal;
use crate::clock::Clock;
use crate::node::clients::MEETING_TIME;
use crate::node::clients::backend::NodeBackend;
use crate::node::peers::admission::Alarm;
use crate::node::peers::switch::SharedSwitch;
use crate::node::schema::board::Asker;
use crate::node::storage::durability::Durability;
use crate::node::storage::log::NodeLog;
use actix::{Addr, Recipient};
use command_store::actor::{CommandStoreActor, Durable, Position, Sweep, Weigh};
use coordinator::CoordinatorInput;
use coordinator::actor::Output;
use cql_server::{Answer, NewTxn};
use cql_txn::{Action, Outcome, TxnResult, decode_result};
use protocol::{Hlc, Inbox, NodeClock, Tell, TxnKind};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tokio::sync::{oneshot, watch};
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};
use tracing::debug;

/// Time between two looks at reservations and schema agreement; a reservation lasts seconds.
const TICK: Duration = Duration::from_millis(50);

/// Time between two sync points.
const SETTLE_PERIOD: Duration = Duration::from_secs(1);

/// Pause between two looks at the memory of the rows.
const WEIGH_PAUSE: Duration = Duration::from_millis(200);

/// Pause between two looks for rows of tables that are gone.
const SWEEP_PAUSE: Duration = Duration::from_millis(500);

/// Pause between two attempts to catch up.
const CATCH_UP_PAUSE: Duration = Duration::from_secs(1);

/// Time for one look, until the statements that were missed are applied here.
const CATCH_UP_TIME: Duration = Duration::from_secs(10);

/// Pause between two looks that clients cause with names that nobody knows.
const LOOK_PAUSE: Duration = Duration::from_millis(20);

/// Keeps the node's clock reserved ahead of itself.
#[derive(Clone)]
pub(crate) struct Reservations {
    log: Rc<RefCell<NodeLog>>,
    clock: Arc<NodeClock>,
    time: Clock,
    /// What is on its way to the disk.
    asked: Rc<Cell<Option<(Position, Hlc)>>>,
}

impl Reservations {
    pub(crate) fn new(log: Rc<RefCell<NodeLog>>, clock: Arc<NodeClock>, time: Clock) -> Self {
        Self { log, clock, time, asked: Rc::default() }
    }

    fn renew(&self) -> Result<(), String> {
        if self.asked.get().is_none()
            && let Some(upto) = self.clock.reservation_due(self.time.now())
        {
            let position = self.log.borrow_mut().reserve(upto.0)?;
            self.asked.set(Some((position, upto)));
        }
        Ok(())
    }

    fn on_durable(&self, upto: Position) {
        if let Some((_, reserved)) = self.asked.get().filter(|(position, _)| *position <= upto) {
            self.clock.reserved(reserved);
            self.asked.set(None);
        }
    }
}

/// Tells stores and clock how far the log is durable; ends with the journal.
pub(crate) async fn pass_news_on(
    mut news: watch::Receiver<Durability>,
    stores: Vec<Recipient<Tell<Durable>>>,
    reservations: Reservations,
    fatal: Fatal,
) {
    while news.changed().await.is_ok() {
        let Durability { upto, failed } = news.borrow_and_update().clone();
        for store in &stores {
            store.do_send(Tell(Durable(upto)));
        }
        reservations.on_durable(upto);
        if let Some(why) = failed {
            return fatal(format!(
                "the journal has failed: {why}; restart the node, it comes back from what is durable"
            ));
        }
    }
}

/// Looks after everything that only needs a look now and then.
pub(crate) async fn tick(reservations: Reservations, backend: Rc<NodeBackend>, switch: SharedSwitch, fatal: Fatal) {
    let mut ticks = interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut alarm = Alarm::default();
    loop {
        ticks.tick().await;
        if let Err(why) = reservations.renew() {
            return fatal(why);
        }
        if let Some(why) = backend.standing.disowned().or_else(|| backend.standing.uprooted()) {
            return fatal(why);
        }
        alarm.look(&backend.standing, backend.time.now().mono);
        let sends = backend.schema.settle(|node| backend.view.is_live(node));
        if !sends.is_empty() {
            switch.borrow_mut().take_output(Output { sends, ..Output::default() });
        }
    }
}

/// Starts sync points, so that the past can be forgotten.
pub(crate) async fn settle(coordinator: Recipient<Tell<Inbox<CoordinatorInput>>>) {
    let mut ticks = interval(SETTLE_PERIOD);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        coordinator.do_send(Tell(vec![CoordinatorInput::Settle]));
    }
}

/// Knows how much memory the rows take, so that writes can be refused before there is none.
pub(crate) async fn weigh(backend: Rc<NodeBackend>, stores: Vec<Addr<CommandStoreActor<NodeLog>>>) {
    loop {
        let mut bytes = 0;
        for store in &stores {
            bytes += store.send(Weigh).await.unwrap_or_default() as u64;
        }
        backend.row_bytes.set(bytes);
        sleep(WEIGH_PAUSE).await;
    }
}

/// Removes the rows of tables that were dropped or truncated, once nobody can want them any more.
pub(crate) async fn sweep(backend: Rc<NodeBackend>, stores: Vec<Addr<CommandStoreActor<NodeLog>>>) {
    let mut swept = None;
    loop {
        let schema = backend.schema.current();
        if swept != Some(schema.version) {
            swept = Some(schema.version);
            let since = Hlc(backend.time.now().wall.0 + backend.view.config.max_clock_skew().0);
            let is_gone = Arc::new(move |table| schema.has_dropped(table));
            for store in &stores {
                while let Ok(None) = store.send(Sweep { since, is_gone: is_gone.clone() }).await {
                    sleep(SWEEP_PAUSE).await;
                }
            }
        }
        sleep(SWEEP_PAUSE).await;
    }
}

/// Keeps this node's schema no older than what its clients may have heard of: looks at the start, and whenever somebody asks.
pub(crate) async fn keep_up(backend: Rc<NodeBackend>) {
    // when the first of those who wait came: at the start everybody does
    let (mut askers, mut since) = (Vec::new(), Some(Instant::now()));
    loop {
        let doubts = backend.view.doubts.raised();
        let is_known = backend.standing.is_settled();
        backend.view.is_stranger.store(!is_known, Ordering::Relaxed);
        let has_looked = is_known && timeout(CATCH_UP_TIME, catch_up(&backend)).await == Ok(true);
        if has_looked {
            backend.health.set_caught_up();
            backend.view.doubts.settle(doubts);
        }
        let has_time = since.is_some_and(|since| since.elapsed() < MEETING_TIME) && !backend.is_stopping.get();
        let looks_again = !has_looked && has_time && backend.view.may_find_out();
        if !looks_again {
            since = None;
            // an answer either way: who asks judges what could not be found out
            askers.drain(..).for_each(|renewed: Asker| renewed(has_looked));
        }
        if looks_again {
            sleep(TICK).await;
        } else if backend.health.has_caught_up() {
            backend.schema.asked().await;
            sleep(LOOK_PAUSE).await;
        } else {
            // whether somebody asks or not
            let _ = timeout(CATCH_UP_PAUSE, backend.schema.asked()).await;
            sleep(LOOK_PAUSE).await;
        }
        askers.append(&mut backend.schema.take_askers());
        since = since.or_else(|| (!askers.is_empty()).then(Instant::now));
    }
}

/// Takes part in one transaction on the schema, which brings this node whatever it missed of it. True if it has it all.
///
/// Without it a node that was away while a table was made would not know the table until the next statement on the schema.
async fn catch_up(backend: &NodeBackend) -> bool {
    let Some(txn) = nothing_on_the_schema(backend) else { return true };
    let (tell, told) = oneshot::channel();
    backend.submit(txn, move |answer, _| drop(tell.send(answer)));
    let result = match told.await {
        Ok(Answer::Applied { result, .. }) => decode_result(&result),
        answer => {
            debug!(?answer, "cannot catch up with the schema yet");
            return false;
        }
    };
    let Ok(TxnResult { outcome: Outcome::Schema(_, version), .. }) = result else { return true };
    if backend.schema.current().version >= version {
        return true;
    }
    let (tell, told) = oneshot::channel();
    let known = move || {
        // whoever asked may have given up
        let _ = tell.send(());
    };
    backend.schema.when_known(version, Box::new(known));
    told.await.is_ok()
}

/// A statement on the schema that changes nothing.
fn nothing_on_the_schema(backend: &NodeBackend) -> Option<NewTxn> {
    let schema = backend.schema.current();
    let parsed = cql_txn::parse("DROP TABLE IF EXISTS nobody.nothing").ok()?;
    let prepared = cql_txn::prepare(&parsed, &schema, None).ok()?;
    debug_assert!(matches!(prepared.action(), Action::Ddl(_)));
    let bound = prepared.bind(&[], &schema).ok()?;
    Some(NewTxn {
        // a write would need room on the disk
        kind: TxnKind::Read,
        ephemeral_candidate: false,
        keys: bound.keys,
        body: bound.body,
        wants_trace: false,
    })
}
