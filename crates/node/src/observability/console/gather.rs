//! Collects the reports of all members for one page, and answers the requests of other consoles.
//!
//! Nothing is resent: the viewer's next poll makes up for a lost message.

use super::message::{Body, Message};
use super::report::Page;
use super::{Console, outlook, state};
use crate::observability::sources::Sources;
use protocol::NodeId;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::spawn_local;
use tokio::time::{Instant, timeout_at};
use tracing::debug;

/// It leaves a peer time to wait for its survey of partitions, and is well below the limit of an HTTP request.
const REPLY_TIMEOUT: Duration = Duration::from_millis(2500);

/// The last request for one page, and the peers that have not replied to it.
#[derive(Default)]
pub(super) struct Round {
    number: u64,
    waiting: BTreeMap<NodeId, oneshot::Sender<Value>>,
}

fn failure(why: &str) -> Value {
    json!({ "error": why })
}

impl Console {
    /// The report of each member, or why there is none. `None` during shutdown.
    pub(super) async fn gather(&self, page: Page) -> Option<Value> {
        let sources = &self.observer.sources;
        let deadline = Instant::now() + REPLY_TIMEOUT;
        let asked = self.ask_peers(sources, page);
        let mut nodes = BTreeMap::from([(sources.view.node, json!({ "report": *self.report(page).await? }))]);
        for (node, reply) in asked {
            let answer = match reply {
                Ok(reply) => timeout_at(deadline, reply).await.ok().and_then(Result::ok),
                Err(why) => Some(failure(why)),
            };
            nodes.insert(node, answer.unwrap_or_else(|| failure(&format!("it was silent for {REPLY_TIMEOUT:?}"))));
        }
        let mut whole = state::heading(&self.observer.snapshot(0).await?);
        if page == Page::Overview {
            state::add_ring(&mut whole, sources);
            whole["tasks"] = state::tasks(&sources.schema.current()).into();
        }
        let members = outlook::members(sources, &nodes);
        whole["outlook"] = outlook::lines(sources, &members).into();
        whole["all_problems"] = outlook::problems(sources.view.node, &members).into();
        // A peer chooses neither its id nor any other field.
        let entry = |(node, mut answer): (NodeId, Value)| json!({ "id": node.0, "report": answer["report"].take(), "error": answer["error"].take() });
        whole["nodes"] = nodes.into_iter().map(entry).collect();
        Some(whole)
    }

    fn ask_peers(
        &self,
        sources: &Sources,
        page: Page,
    ) -> Vec<(NodeId, Result<oneshot::Receiver<Value>, &'static str>)> {
        let view = &sources.view;
        let round = &mut *self.pages[page as usize].round.borrow_mut();
        *round = Round { number: round.number + 1, waiting: BTreeMap::new() };
        let body = Body::Request { has_login: view.security.access.is_some() };
        let request = Message { page, number: round.number, body }.encode();
        let mut ask = |node| {
            if sources.admission.is_hardened_only(node) {
                return Err("it serves only hardened tables");
            }
            if view.presence.is_down(node) {
                return Err("it is not connected");
            }
            if view.links.with(node, |link| link.try_send(&request).is_ok()) != Some(true) {
                return Err("the queue to it is full");
            }
            let (sender, receiver) = oneshot::channel();
            round.waiting.insert(node, sender);
            Ok(receiver)
        };
        let cluster = view.cluster.load();
        let peers = cluster.metadata.nodes().map(|(node, _)| node).filter(|node| *node != view.node);
        peers.map(|node| (node, ask(node))).collect()
    }

    /// Takes a peer's request or reply.
    pub(crate) fn take(self: &Rc<Self>, from: NodeId, bytes: &[u8]) {
        match Message::decode(bytes) {
            Some(Message { page, number, body: Body::Request { has_login } }) => {
                // Without a permit, the asking console reports this node as silent.
                let Ok(permit) = Arc::clone(&self.replying).try_acquire_owned() else { return };
                let console = Rc::clone(self);
                spawn_local(async move {
                    console.reply(from, page, number, has_login).await;
                    drop(permit);
                });
            }
            Some(Message { page, number, body: Body::Reply(json) }) => {
                let mut round = self.pages[page as usize].round.borrow_mut();
                if round.number == number
                    && let Some(waiting) = round.waiting.remove(&from)
                {
                    let answer = serde_json::from_slice(json).ok().filter(Value::is_object);
                    // The viewer may have gone.
                    let _ = waiting.send(answer.unwrap_or_else(|| failure("its answer is malformed")));
                }
            }
            None => debug!(peer = from.0, "dropped a malformed message of a console"),
        }
    }

    async fn reply(&self, to: NodeId, page: Page, number: u64, has_login: bool) {
        let sources = &self.observer.sources;
        let answer = if sources.view.security.access.is_some() && !has_login {
            failure("it has logins on, and this console asks for none")
        } else {
            self.report(page).await.map_or_else(|| failure("it is stopping"), |report| json!({ "report": *report }))
        };
        let reply = Message { page, number, body: Body::Reply(answer.to_string().as_bytes()) }.encode();
        sources.view.links.with(to, |link| link.try_send(&reply).is_ok());
    }
}
