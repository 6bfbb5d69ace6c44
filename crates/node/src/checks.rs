//! Performs the tasks of the `check` crate, for `accordd check` and on the schedule.

pub(crate) mod schedule;

use crate::clients::backend::NodeBackend;
use check::wire::{PREFIX, Reply, Request};
use check::{Check, Limits, Record, Report, Task};
use cql_server::{Answer, Caller, NewTxn};
use protocol::message::Verb;
use protocol::{ClusterVersion, Hlc, Micros};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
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

/// The state of a command's check, and when the command last asked for it.
type Session = Rc<RefCell<(Reply, Instant)>>;

/// The state of a node's checks. It lives on the node's thread.
#[derive(Default)]
pub(crate) struct Checks {
    /// By the number of the command's connection.
    sessions: RefCell<BTreeMap<u64, Session>>,
    pub(crate) record: RefCell<Record>,
}

/// Answers a request that starts with the prefix's kind.
pub(crate) fn relay(node: &Rc<NodeBackend>, request: &[u8], caller: &Caller) -> Vec<u8> {
    node.checks.sessions.borrow_mut().retain(|_, session| session.borrow().1.elapsed() < SILENCE_MAX);
    let reply = match request.strip_prefix(&PREFIX).and_then(cluster::decode) {
        None => Reply::Refused("the request is malformed, or from another version of accordd".to_owned()),
        Some(Request::Poll) if caller.is_operator => poll(node, caller),
        Some(Request::Start { scopes, rate, timeout_ms }) if caller.is_operator => {
            let limits =
                Limits::new(rate.unwrap_or(node.view.config.check.rate), Micros::from_millis(timeout_ms.into()));
            start(node, &scopes, limits, caller)
        }
        Some(_) => {
            let why = "only a superuser may check the replicas";
            node.view.security.audit_operation(caller, "check", Some(why));
            Reply::Refused(why.to_owned())
        }
    };
    cluster::encode(&PREFIX, &reply)
}

fn poll(node: &NodeBackend, caller: &Caller) -> Reply {
    let mut sessions = node.checks.sessions.borrow_mut();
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
fn objection(node: &NodeBackend) -> Option<String> {
    if *node.view.cluster_version.borrow() < ClusterVersion::V5 {
        return Some("a check needs cluster version 5; start or upgrade all nodes first".to_owned());
    }
    // With an old schema or time, the check would leave tables or values out.
    node.not_ready()
}

fn start(node: &Rc<NodeBackend>, scopes: &[String], limits: Limits, caller: &Caller) -> Reply {
    if let Some(why) = objection(node) {
        return Reply::Unavailable(why);
    }
    let mut sessions = node.checks.sessions.borrow_mut();
    if sessions.len() >= RUNNING_MAX || sessions.contains_key(&caller.connection) {
        return Reply::Unavailable(format!("the node runs at most {RUNNING_MAX} checks at once, one per connection"));
    }
    let check = match Check::new(&node.schema.current(), scopes, clock(node), limits) {
        Ok(check) => check,
        Err(why) => return Reply::Refused(why),
    };
    node.view.security.audit_operation(caller, format!("check {}", scopes.join(" ")).trim_end(), None);
    let reply = Reply::Running(check.progress());
    let session = Rc::new(RefCell::new((reply.clone(), Instant::now())));
    sessions.insert(caller.connection, Rc::clone(&session));
    let node = Rc::clone(node);
    spawn_local(async move {
        let is_wanted = |check: &Check| {
            let (state, polled) = &mut *session.borrow_mut();
            *state = Reply::Running(check.progress());
            polled.elapsed() < SILENCE_MAX
        };
        let report = run(&node, check, is_wanted).await;
        session.borrow_mut().0 = report.map_or(Reply::Unavailable("the node is stopping".to_owned()), Reply::Done);
    });
    reply
}

fn clock(node: &NodeBackend) -> Hlc {
    node.topology.clock.read(node.time.now())
}

/// Returns `None` if the node stops, or the check is no longer wanted.
async fn run(node: &NodeBackend, mut check: Check, is_wanted: impl Fn(&Check) -> bool) -> Option<Report> {
    let now = || node.time.now().mono;
    while is_wanted(&check) && !node.is_stopping() {
        let task = check.next(now(), &node.schema.current(), &node.view.cluster.load().topology);
        match task {
            Task::Ask(nodes, request) => {
                let replies = crate::feeds::ask(node, nodes, Verb::InspectEntries(*request), REPLY_TIMEOUT).await;
                check.on_replies(now(), &node.schema.current(), replies);
            }
            Task::Transact(bound) => {
                let result = match node.worker.transact(NewTxn::of(*bound, false)).await {
                    Some((Answer::Applied { result, .. }, _)) => Some(result),
                    _ => None,
                };
                check.on_result(now(), &node.schema.current(), result.as_ref());
            }
            Task::Wait(until) => sleep(SLEEP_MAX.min(Duration::from_micros((until - now()).0))).await,
            Task::Done => return Some(check.finish(clock(node), &mut node.checks.record.borrow_mut())),
        }
        check.record_differences(&mut node.checks.record.borrow_mut());
    }
    None
}
