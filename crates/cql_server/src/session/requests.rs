//! Answers reads of `accord.requests`, CANCEL REQUEST and CLOSE CONNECTION.

use super::Attempt;
use crate::error::Error;
use crate::local_reply::LocalReply;
use crate::requests::exchange::ask_nodes;
use crate::requests::order::{Action, Order, Reported};
use crate::system::requests::{self, Stop};
use crate::system::{Filter, SystemTable, VirtualRead, statistics};
use crate::wire_type::{Cell, int, text};
use protocol::NodeId;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::rc::Rc;
use tokio::task::spawn_local;

const MAY_TAKE_EFFECT: &str =
    "a request that has reached the replicas cannot be taken back; its client gets the outcome";

impl Attempt<'_> {
    pub(super) fn read_requests(&self, table: &SystemTable, reply: LocalReply, wanted: Filter) -> Result<(), Error> {
        let covers_all =
            self.session.user.as_ref().is_none_or(|user| statistics::may_see_all_roles(user.rights(), table));
        let order = Order { action: Action::List, by: self.outbox.actor().cloned(), covers_all };
        let mut read = VirtualRead::new(self.server.admit(&self.outbox)?, reply, wanted);
        let server = Rc::clone(&self.server);
        let outbox = Rc::clone(&self.outbox);
        drop(spawn_local(async move {
            let _turn = server.group().exchange.listings.acquire().await;
            if outbox.is_closed() {
                return;
            }
            let mut listed = Vec::new();
            for (node, reported) in ask_nodes(&server, &order, None).await {
                match reported {
                    Ok(report) => {
                        let omitted = report.found.saturating_sub(report.requests.len());
                        if omitted > 0 {
                            read.warn(format!("the {omitted} youngest requests of node {} are left out", node.0));
                        }
                        listed.extend(report.requests.into_iter().map(|request| (node, request)));
                    }
                    Err(why) => read.warn(format!("the requests of node {} are missing: {why}", node.0)),
                }
            }
            listed.sort_by_key(|(_, request)| Reverse(request.age_us));
            read.deliver_cells(&Vec::from_iter(listed.iter().map(|(node, request)| requests::row(*node, request))));
        }));
        Ok(())
    }

    pub(super) fn run_stop(&self, stop: Stop, mut reply: LocalReply) -> Result<(), Error> {
        let covers_all = self.session.user.as_ref().is_none_or(|user| user.rights().is_superuser());
        let order = Order { action: stop.action, by: self.outbox.actor().cloned(), covers_all };
        let permit = self.server.admit(&self.outbox)?;
        let server = Rc::clone(&self.server);
        drop(spawn_local(async move {
            let reports = ask_nodes(&server, &order, stop.node).await;
            if reports.values().flatten().any(|report| report.may_take_effect) {
                reply.warnings.push(MAY_TAKE_EFFECT.to_owned());
            }
            let result = outcomes(&order, &reports);
            server.security().audit_request(permit.outbox(), Some(&reply.statement), result.as_ref().err());
            match result {
                Ok(rows) => reply.send_rows(&rows),
                Err(error) => reply.fail(&error),
            }
        }));
        Ok(())
    }
}

/// A row for each node that has stopped something. Fails if there is none.
fn outcomes(order: &Order, reports: &BTreeMap<NodeId, Reported>) -> Result<Vec<Vec<Cell>>, Error> {
    let (subject, done) = match order.action {
        Action::Close(_) => ("open connection", "closed"),
        Action::Cancel(_) | Action::List => ("running request", "cancelled"),
    };
    let mut rows = Vec::new();
    let mut doubt = None;
    for (node, reported) in reports {
        match reported {
            Ok(report) if report.found == 0 => {}
            Ok(report) => {
                let outcome = if report.may_take_effect { "finishing" } else { done };
                rows.push(vec![int(node.0.cast_signed()), text(outcome)]);
            }
            Err(why) => doubt = Some(format!("node {} has not confirmed this: {why}; retry, or connect to it", node.0)),
        }
    }
    match doubt {
        _ if !rows.is_empty() => Ok(rows),
        Some(message) => Err(Error::Unavailable { message, required: 1, alive: 0 }),
        None if order.covers_all => Err(Error::Invalid(format!("there is no such {subject}; it may have ended"))),
        None => Err(Error::Invalid(format!(
            "this role has no such {subject}; only a superuser can stop those of other roles"
        ))),
    }
}
