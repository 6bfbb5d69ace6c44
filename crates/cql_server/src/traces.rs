//! The in-memory store of recent request traces, which `system_traces` shows.
//!
//! A driver may read a session and its events from any node, so the coordinator sends each trace to all other nodes.

use crate::error::Error;
use crate::wire::truncate;
use cql_txn::Moment;
use cql_txn::Rejection;
use cql_txn::roles::Actor;
use protocol::message::{TraceEvent, TraceSession};
use protocol::{TxnId, TxnTrace};
use std::collections::VecDeque;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The number of sessions kept; the oldest is evicted first.
const SESSIONS_MAX: usize = 256;
/// The most events, and the most parameters, in a session received from another node.
const ITEMS_MAX: usize = 100;
/// The statement text and the response summary are each truncated to this many bytes.
const TEXT_MAX_BYTES: usize = 1000;
/// The most text bytes in a session received from another node.
const SESSION_MAX_BYTES: usize = 16 << 10;

/// The trace sessions that this node retains.
#[derive(Default)]
pub(crate) struct Traces(Mutex<VecDeque<TraceSession>>);

impl Traces {
    fn lock(&self) -> MutexGuard<'_, VecDeque<TraceSession>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn add(&self, session: TraceSession) {
        let mut sessions = self.lock();
        if sessions.len() >= SESSIONS_MAX {
            sessions.pop_front();
        }
        sessions.push_back(session);
    }

    /// Stores a session received from another node, unless it exceeds the size limits.
    pub(crate) fn add_remote(&self, session: TraceSession) {
        let counts = [session.events.len(), session.parameters.len()];
        if session.text_bytes() <= SESSION_MAX_BYTES && counts.into_iter().all(|count| count <= ITEMS_MAX) {
            self.add(session);
        }
    }

    /// The sessions of the requests that `actor` made.
    pub(crate) fn of(&self, actor: &Actor) -> Self {
        let (sessions, owner) = (self.lock(), owner_parameters(actor));
        Self(Mutex::new(sessions.iter().filter(|session| session.parameters.ends_with(&owner)).cloned().collect()))
    }

    /// Maps `show` over the sessions, oldest first.
    pub(crate) fn show<T>(&self, show: impl FnMut(&TraceSession) -> T) -> Vec<T> {
        self.lock().iter().map(show).collect()
    }
}

/// The last parameters of a session, which name the role that may read it.
fn owner_parameters(actor: &Actor) -> [(String, String); 2] {
    [("role".to_owned(), actor.name.clone()), ("role_id".to_owned(), actor.id.to_string())]
}

/// A traced request in flight.
pub(crate) struct Traced {
    moment: Moment,
    client: IpAddr,
    coordinator: SocketAddr,
    request: String,
    owner: Option<Actor>,
}

impl Traced {
    /// Starts the trace of statement `text`, which `client` sent to `coordinator`.
    pub(crate) fn begin(moment: Moment, client: IpAddr, coordinator: SocketAddr, text: &str) -> Self {
        Self { moment, client, coordinator, request: truncate(text, TEXT_MAX_BYTES).to_owned(), owner: None }
    }

    pub(crate) fn owned_by(self, owner: Option<&Actor>) -> Self {
        Self { owner: owner.cloned(), ..self }
    }

    /// The session id that the response carries.
    pub(crate) fn id(&self) -> [u8; 16] {
        self.moment.time_uuid(0)
    }

    /// Builds the session of the finished request. `now_us` is the wall-clock time.
    pub(crate) fn finish(&self, now_us: u64, details: &TraceDetails) -> TraceSession {
        let duration_us = now_us.saturating_sub(self.moment.micros);
        let mut steps = details.txn_trace.as_deref().map(steps).unwrap_or_default();
        steps.push((truncate(&details.summary, TEXT_MAX_BYTES).to_owned(), duration_us));
        let event = |(nth, (activity, elapsed_us)): (usize, (String, u64))| {
            let moment = Moment { micros: self.moment.micros + elapsed_us, ..self.moment };
            TraceEvent { id: moment.time_uuid(nth as u64 + 1), activity, elapsed_us }
        };
        let txn_id = details.txn_id.map(|id| ("txn_id", id.to_string()));
        let path = details.path.map(|path| ("path", path.to_owned()));
        let keys = details.txn_trace.as_ref().map(|txn_trace| ("partitions", txn_trace.key_count.to_string()));
        let rows = ["rows_read", "rows_returned"].into_iter().zip(details.rows.into_iter().flatten());
        TraceSession {
            id: self.id(),
            client: self.client,
            coordinator: self.coordinator,
            started_us: self.moment.micros,
            duration_us,
            request: self.request.clone(),
            parameters: txn_id
                .into_iter()
                .chain(path)
                .chain(keys)
                .chain(rows.map(|(name, count)| (name, count.to_string())))
                .map(|(name, value)| (name.to_owned(), value))
                .chain(self.owner.iter().flat_map(owner_parameters))
                .collect(),
            events: steps.into_iter().enumerate().map(event).collect(),
        }
    }
}

/// The details of a finished request that its trace records.
#[derive(Default)]
pub(crate) struct TraceDetails {
    pub(crate) txn_id: Option<TxnId>,
    pub(crate) path: Option<&'static str>,
    pub(crate) txn_trace: Option<Box<TxnTrace>>,
    /// For a read: the rows that replicas have read, and those in the response.
    pub(crate) rows: Option<[u64; 2]>,
    /// A short summary of the response.
    pub(crate) summary: String,
}

impl TraceDetails {
    /// The [`Self::summary`] of a response that is a result, or this error.
    pub(crate) fn summary_of(error: Option<&Error>) -> String {
        match error {
            None => "answered".to_owned(),
            // Other roles may read a trace, and the message ends with bound values.
            Some(Error::Invalid(message))
                if matches!(Rejection::of_invalid(message), Some(Rejection::Duplicate | Rejection::Conflict)) =>
            {
                format!("refused: {}", message.split(':').next().unwrap_or_default())
            }
            Some(error) => format!("refused: {error}"),
        }
    }
}

/// The activities of a transaction, each with its elapsed microseconds.
fn steps(txn_trace: &TxnTrace) -> Vec<(String, u64)> {
    let mut steps = Vec::new();
    for (nth, (phase, at)) in txn_trace.phases.iter().enumerate() {
        if let Some(fast_path_obstacle) = txn_trace.fast_path_obstacle().filter(|_| nth == 1) {
            steps.push((format!("no fast path: {fast_path_obstacle}"), at.0));
        }
        let activity = match (*phase, txn_trace.latest_dep) {
            ("execute", Some(latest)) => {
                let waits = if txn_trace.is_blocked { ", not all of them applied yet" } else { "" };
                format!("execute after {} dependencies{waits}; the latest is {latest}", txn_trace.dep_count)
            }
            _ => (*phase).to_owned(),
        };
        steps.push((activity, at.0));
    }
    steps
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::{Micros, NodeId};
    use std::net::Ipv4Addr;

    const MOMENT: Moment = Moment { micros: 1_700_000_000_000_000, random: [7; 16] };

    fn traced() -> Traced {
        let client = IpAddr::V4(Ipv4Addr::LOCALHOST);
        Traced::begin(MOMENT, client, SocketAddr::new(client, 9042), &"x".repeat(5000))
    }

    impl Traces {
        /// A store with one session, for tests of the trace tables.
        pub(crate) fn with_one() -> Self {
            let traces = Self::default();
            traces.add(traced().finish(MOMENT.micros, &TraceDetails::default()));
            traces
        }
    }

    #[test]
    fn a_session_lists_the_phases_and_the_fast_path_obstacle() {
        let mut txn_trace = TxnTrace::begin(Micros(0), 2);
        txn_trace.enter("pre-accept", Micros(0));
        txn_trace.enter("accept", Micros(300));
        txn_trace.enter("execute", Micros(500));
        txn_trace.against = [NodeId(3)].into_iter().collect();
        (txn_trace.latest_dep, txn_trace.dep_count, txn_trace.is_blocked) = (Some(TxnId::NONE), 2, true);
        let details = TraceDetails {
            path: Some("slow"),
            txn_trace: Some(Box::new(txn_trace)),
            summary: "answered".into(),
            ..TraceDetails::default()
        };
        let session = traced().finish(MOMENT.micros + 900, &details);
        let shown: Vec<(&str, u64)> =
            session.events.iter().map(|event| (event.activity.as_str(), event.elapsed_us)).collect();
        let waits = format!("execute after 2 dependencies, not all of them applied yet; the latest is {}", TxnId::NONE);
        let against = "no fast path: n3 had seen a conflicting transaction of a later time";
        assert_eq!(
            shown,
            [("pre-accept", 0), (against, 300), ("accept", 300), (waits.as_str(), 500), ("answered", 900)]
        );
        assert_eq!(session.duration_us, 900);
        assert!(session.request.len() <= TEXT_MAX_BYTES);
        assert!(session.events.is_sorted_by_key(|event| event.elapsed_us));
    }

    #[test]
    fn oversized_sessions_from_other_nodes_are_dropped() {
        let traces = Traces::default();
        let session = traced().finish(MOMENT.micros, &TraceDetails::default());
        traces.add_remote(TraceSession { request: "x".repeat(SESSION_MAX_BYTES + 1), ..session.clone() });
        traces.add_remote(TraceSession { events: vec![session.events[0].clone(); ITEMS_MAX + 1], ..session.clone() });
        traces.add_remote(TraceSession { parameters: vec![Default::default(); ITEMS_MAX + 1], ..session.clone() });
        traces.add_remote(session.clone());
        assert_eq!(traces.show(Clone::clone), [session]);
    }

    #[test]
    fn only_the_latest_sessions_are_kept() {
        let traces = Traces::default();
        for nth in 0..SESSIONS_MAX as u64 + 3 {
            traces.add(traced().finish(MOMENT.micros + nth, &TraceDetails::default()));
        }
        let durations = traces.show(|session| session.duration_us);
        assert_eq!((durations.len(), durations[0]), (SESSIONS_MAX, 3));
    }
}
