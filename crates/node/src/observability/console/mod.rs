//! The read-only web console. Its script polls this node, which asks the other members for their reports.

mod gather;
mod history;
mod login;
mod message;
mod outlook;
mod report;
mod state;

pub(crate) use message::CONSOLE_PREFIX;

use super::http::{Response, not_found, plain, typed};
use super::observer::Observer;
use gather::Round;
use history::History;
use hyper::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, HeaderValue};
use hyper::{Request, StatusCode};
use report::Page;
use serde_json::Value;
use std::cell::RefCell;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::{Instant, MissedTickBehavior, interval};

/// Interval between the points of the history, and the least between two collections of a page.
const PERIOD: Duration = Duration::from_secs(1);

/// The most requests of other consoles that are being answered.
const REPLYING_MAX: usize = 64;

const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

const SCRIPT: &str = "text/javascript; charset=utf-8";

/// The path, type and content of each file.
const FILES: [(&str, &str, &str); 7] = [
    ("/console", "text/html; charset=utf-8", include_str!("page.html")),
    ("/console/page.css", "text/css; charset=utf-8", include_str!("page.css")),
    ("/console/page.js", SCRIPT, include_str!("page.js")),
    ("/console/dom.js", SCRIPT, include_str!("dom.js")),
    ("/console/overview.js", SCRIPT, include_str!("overview.js")),
    ("/console/statements.js", SCRIPT, include_str!("statements.js")),
    ("/console/inventory.js", SCRIPT, include_str!("inventory.js")),
];

pub(crate) struct Console {
    observer: Rc<Observer>,
    history: RefCell<History>,
    pages: [PageState; Page::ALL.len()],
    replying: Arc<Semaphore>,
}

#[derive(Default)]
struct PageState {
    own: Recent<Rc<Value>>,
    /// The reports of all members, in JSON.
    whole: Recent<String>,
    round: RefCell<Round>,
}

/// The last result of a collection, so that the cost to the cluster does not grow with the number of viewers.
#[derive(Default)]
struct Recent<T>(Mutex<Option<(Instant, T)>>);

impl<T: Clone> Recent<T> {
    async fn get(&self, collect: impl Future<Output = Option<T>>) -> Option<T> {
        let mut last = self.0.lock().await;
        if last.as_ref().is_none_or(|(at, _)| at.elapsed() >= PERIOD) {
            let collected = collect.await?;
            *last = Some((Instant::now(), collected));
        }
        last.as_ref().map(|(_, value)| value.clone())
    }
}

impl Console {
    pub(crate) fn new(observer: Rc<Observer>) -> Self {
        let replying = Arc::new(Semaphore::new(REPLYING_MAX));
        Self { observer, history: RefCell::default(), pages: Default::default(), replying }
    }

    /// Runs until the task is cancelled.
    pub(crate) async fn keep_history(self: Rc<Self>) {
        let mut ticks = interval(PERIOD);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let Observer { time, workers, sources, .. } = &*self.observer;
            let answers = sources.worker.port.statistics().answers();
            // The cluster time is long past until the peers confirm it.
            self.history.borrow_mut().sample(time.system(), &workers.counters().ends, answers);
        }
    }

    pub(super) async fn answer<B>(&self, request: &Request<B>, client: IpAddr) -> Response {
        let stopping = || plain(StatusCode::SERVICE_UNAVAILABLE, "the node is stopping");
        let json = |text: Option<String>| text.map_or_else(stopping, |text| typed("application/json", text));
        let sources = &self.observer.sources;
        let path = request.uri().path();
        let page = path.strip_prefix("/console/cluster/").and_then(Page::named);
        let is_shared = sources.view.config.auth.shares_console;
        if let Some(refusal) = login::refusal(&sources.view.security, is_shared, request.headers(), client).await {
            return refusal;
        }
        let mut response = if let Some((_, kind, content)) = FILES.into_iter().find(|(known, ..)| *known == path) {
            typed(kind, content.to_owned())
        } else if let Some(page) = page {
            let gather = async { Some(self.gather(page).await?.to_string()) };
            json(self.pages[page as usize].whole.get(gather).await)
        } else if path == "/console/state" {
            json(self.report(Page::Overview).await.map(|report| {
                let mut state = Value::clone(&report);
                state::add_ring(&mut state, sources);
                state.to_string()
            }))
        } else {
            not_found()
        };
        response.headers_mut().insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(POLICY));
        response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        response
    }

    /// This node's report. `None` during shutdown.
    async fn report(&self, page: Page) -> Option<Rc<Value>> {
        let observer = &*self.observer;
        let collect = async {
            let mut report = match page {
                Page::Overview => state::collect(observer, &self.history).await?,
                Page::Statements => report::statements(observer),
                Page::Slow => report::slow_statements(observer),
                Page::Clients => report::clients(observer),
                Page::Tables => report::tables(observer).await,
                Page::Requests => report::requests(observer).await?,
            };
            // Every page shows the health of all nodes.
            let snapshot = observer.snapshot(0).await?;
            report["observed"] = serde_json::json!(outlook::own(&snapshot));
            let mut heading = state::heading(&snapshot);
            for field in ["level", "problems"] {
                report[field] = heading[field].take();
            }
            Some(Rc::new(report))
        };
        self.pages[page as usize].own.get(collect).await
    }
}
