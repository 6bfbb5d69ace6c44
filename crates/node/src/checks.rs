//! Performs the tasks of the `check` crate, for `accordd check` and on the schedule.

pub(crate) mod schedule;

use crate::peers::ClusterView;
use crate::peers::admission::Admission;
use crate::rounds::Rounds;
use crate::schema::board::SchemaBoard;
use crate::topology::TopologyService;
use crate::workers::Worker;
use check::wire::{PREFIX, Reply, Request};
use check::{Check, Limits, Record, Report, Task};
use cluster::Change;
use cql_server::{Answer, Caller, NewTxn};
use protocol::message::Verb;
use protocol::{Hlc, Micros};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep};

/// The most checks that commands run on a node at once.
const RUNNING_MAX: usize = 4;

/// A check is cancelled once its command has not asked for this long.
const SILENCE_MAX: Duration = Duration::from_secs(15);

/// A waiting check looks this often whether it is cancelled.
const SLEEP_MAX: Duration = Duration::from_secs(1);

/// How long a replica may take for a page.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// A running check stores new blames at most this often, because that takes an epoch of the metadata.
const JUDGEMENT_PERIOD: Duration = Duration::from_secs(10);

/// The state of a command's check, and when the command last asked for it.
type Session = Rc<RefCell<(Reply, Instant)>>;

/// The state of a node's checks. It lives on the node's thread.
pub(crate) struct Checks {
    pub(crate) view: Arc<ClusterView>,
    pub(crate) worker: Rc<Worker>,
    pub(crate) schema: Rc<SchemaBoard>,
    pub(crate) topology: Rc<TopologyService>,
    pub(crate) rounds: Rc<Rounds>,
    pub(crate) admission: Arc<Admission>,
    /// Returns the reason if the node is not ready for clients.
    pub(crate) not_ready: Box<dyn Fn() -> Option<String>>,
    /// By the number of the command's connection.
    pub(crate) sessions: RefCell<BTreeMap<u64, Session>>,
    pub(crate) record: RefCell<Record>,
}

/// Answers a request that starts with the prefix's kind.
pub(crate) fn relay(checks: &Rc<Checks>, request: &[u8], caller: &Caller) -> Vec<u8> {
    checks.sessions.borrow_mut().retain(|_, session| session.borrow().1.elapsed() < SILENCE_MAX);
    let reply = match request.strip_prefix(&PREFIX).and_then(cluster::decode) {
        None => Reply::Refused("the request is malformed, or from another version of accordd".to_owned()),
        Some(Request::Poll) if caller.is_operator => poll(checks, caller),
        Some(Request::Start { scopes, rate, timeout_ms }) if caller.is_operator => {
            let limits = Limits::new(
                rate.unwrap_or(checks.view.reloaded.load().check.rate),
                Micros::from_millis(timeout_ms.into()),
            );
            start(checks, &scopes, limits, caller)
        }
        Some(_) => {
            let why = "only a superuser may check the replicas";
            checks.view.security.audit_operation(caller, "check", Some(why));
            Reply::Refused(why.to_owned())
        }
    };
    cluster::encode(&PREFIX, &reply)
}

fn poll(checks: &Checks, caller: &Caller) -> Reply {
    let mut sessions = checks.sessions.borrow_mut();
    let Some(session) = sessions.get(&caller.connection) else {
        return Reply::Unavailable("the node has cancelled the check, because the command was silent".to_owned());
    };
    session.borrow_mut().1 = Instant::now();
    let reply = session.borrow().0.clone();
    if !matches!(reply, Reply::Running(_)) {
        sessions.remove(&caller.connection);
    }
    reply
}

/// Why the node cannot run a check now.
fn objection(checks: &Checks) -> Option<String> {
    // With an old schema or time, the check would leave tables or values out.
    (checks.not_ready)()
}

fn start(checks: &Rc<Checks>, scopes: &[String], limits: Limits, caller: &Caller) -> Reply {
    if let Some(why) = objection(checks) {
        return Reply::Unavailable(why);
    }
    let mut sessions = checks.sessions.borrow_mut();
    if sessions.len() >= RUNNING_MAX || sessions.contains_key(&caller.connection) {
        return Reply::Unavailable(format!("the node runs at most {RUNNING_MAX} checks at once, one per connection"));
    }
    let check = match Check::new(&checks.schema.current(), scopes, clock(checks), limits) {
        Ok(check) => check,
        Err(why) => return Reply::Refused(why),
    };
    checks.view.security.audit_operation(caller, format!("check {}", scopes.join(" ")).trim_end(), None);
    let reply = Reply::Running(check.progress());
    let session = Rc::new(RefCell::new((reply.clone(), Instant::now())));
    sessions.insert(caller.connection, Rc::clone(&session));
    let checks = Rc::clone(checks);
    spawn_local(async move {
        let is_wanted = |check: &Check| {
            let (state, polled) = &mut *session.borrow_mut();
            *state = Reply::Running(check.progress());
            polled.elapsed() < SILENCE_MAX
        };
        let report = run(&checks, check, is_wanted).await;
        session.borrow_mut().0 = report.map_or(Reply::Unavailable("the node is stopping".to_owned()), Reply::Done);
    });
    reply
}

fn clock(checks: &Checks) -> Hlc {
    checks.topology.clock.read(checks.view.time.now())
}

/// Returns `None` if the node stops, or the check is no longer wanted.
async fn run(checks: &Checks, mut check: Check, is_wanted: impl Fn(&Check) -> bool) -> Option<Report> {
    let now = || checks.view.time.now().mono;
    let mut judged_at = Instant::now();
    while !checks.worker.is_stopping() {
        let is_cancelled = !is_wanted(&check);
        if is_cancelled || judged_at.elapsed() >= JUDGEMENT_PERIOD {
            // The next judgement includes this one.
            let _ = store_judgement(checks, &check).await;
            judged_at = Instant::now();
        }
        if is_cancelled {
            break;
        }
        let rebuilds = checks.admission.rebuilds(checks.view.node);
        let task = check.next(now(), &checks.schema.current(), &checks.view.cluster.load().topology, rebuilds);
        match task {
            Task::Ask(nodes, request) => {
                let replies = checks.rounds.ask(nodes, Verb::InspectEntries(*request), REPLY_TIMEOUT).await;
                check.on_replies(now(), &checks.schema.current(), replies);
            }
            Task::Transact(bound) => {
                let result = match checks.worker.transact(NewTxn::of(*bound, false)).await {
                    Some((Answer::Applied { result, .. }, _)) => Some(result),
                    _ => None,
                };
                check.on_result(now(), &checks.schema.current(), result.as_ref());
            }
            Task::Wait(until) => sleep(SLEEP_MAX.min(Duration::from_micros((until - now()).0))).await,
            Task::Done => return Some(finish(checks, check).await),
        }
        check.record_differences(&mut checks.record.borrow_mut());
    }
    None
}

async fn store_judgement(checks: &Checks, check: &Check) -> Result<(), String> {
    let judgement = check.judgement(&checks.view.cluster.load().topology);
    match judgement {
        Some(judgement) => checks.topology.change(Change::Judge(Box::new(judgement))).await,
        None => Ok(()),
    }
}

/// Stores the blames before the report is out, so that every later rebuild or move knows them.
async fn finish(checks: &Checks, check: Check) -> Report {
    let stored = store_judgement(checks, &check).await;
    let mut report = check.finish(clock(checks), &mut checks.record.borrow_mut());
    if let Err(why) = stored {
        report.gaps.insert(format!("the cluster's metadata has not stored which replicas are right: {why}"));
    }
    report
}
