//! Runs consecutive statements of a case as one interactive transaction.

use super::{Exchange, Run};
use crate::equivalence::cluster::{Cluster, Reply, Request};
use crate::equivalence::coverage::Proof;
use crate::equivalence::outcome::Outcome;
use crate::equivalence::refusals::has_effect;
use crate::equivalence::statement::{Phase, Statement};
use client::{Error, ErrorCode};

const STATE_KEY: &str = "accord.transaction";

/// The final reads stay outside, because they also compare write times and TTLs.
pub(super) fn can_hold(statement: &Statement) -> bool {
    statement.phase != Phase::Final && !statement.has_timestamp()
}

impl Run<'_> {
    pub(super) fn is_in_transaction(&self) -> bool {
        self.transaction.borrow().is_some()
    }

    /// Sends the request as a part of the open transaction, if there is one.
    pub(super) async fn send(&self, cluster: &Cluster, mut request: Request<'_>) -> Result<Reply, Error> {
        let state = self.transaction.borrow().clone();
        if let Some(state) = state {
            request.options.payload = request.options.payload.with(STATE_KEY, state);
        }
        let reply = cluster.send(&request).await?;
        if let Some(state) = reply.payload.get(STATE_KEY) {
            self.transaction.replace(Some(state.to_vec()));
        }
        Ok(reply)
    }

    /// A write may show its error only at a later read or at COMMIT. After an error, each statement therefore runs again in a
    /// transaction of its own.
    pub(super) async fn run_interactively(&mut self, cluster: &Cluster, group: &[usize]) -> Result<(), String> {
        let mut exchanges = self.transact(cluster, group).await?;
        let failed = exchanges.iter().position(|exchange| exchange.outcome.is_refused());
        if let Some(failed) = failed.filter(|_| group.len() > 1) {
            let error = std::mem::take(&mut exchanges).swap_remove(failed).outcome;
            for index in group {
                exchanges.extend(self.transact(cluster, &[*index]).await?);
            }
            if !exchanges.iter().any(|exchange| exchange.outcome.is_refused()) {
                self.fault = Some(format!("the statements {group:?} fail only in one transaction: {error}"));
            }
        } else {
            let mut later = exchanges.iter().skip_while(|exchange| self.statement(exchange.index).is_read());
            if later.any(|exchange| self.statement(exchange.index).is_read() && exchange.outcome.has_rows()) {
                self.prove(Proof::ReadAfterUncommittedWrite);
            }
        }
        for exchange in exchanges {
            self.record(exchange);
        }
        Ok(())
    }

    /// Sends a write with a timestamp in a transaction, which must refuse it, and then alone.
    pub(super) async fn run_stamped(&mut self, cluster: &Cluster, index: usize) -> Result<(), String> {
        self.transaction.replace(Some(Vec::new()));
        self.query(cluster, "START TRANSACTION").await?;
        let inside = self.exchange(cluster, index, true).await?;
        self.transaction.replace(None);
        let alone = self.exchange(cluster, index, false).await?;
        let is_right = match &inside.outcome {
            Outcome::Refused(ErrorCode::Invalid, message) if message.contains("remove USING TIMESTAMP") => true,
            Outcome::Refused(..) => alone.outcome.is_refused(),
            _ => !self.statement(index).mutations().iter().any(|write| write.timestamp.is_some() && has_effect(write)),
        };
        if !is_right {
            self.fault =
                Some(format!("a transaction must refuse the timestamp of {}: {}", inside.text, inside.outcome));
        }
        self.record_burst(vec![alone]);
        Ok(())
    }

    /// Commits unless a statement fails. An error of COMMIT becomes the outcome of the last statement.
    async fn transact(&mut self, cluster: &Cluster, group: &[usize]) -> Result<Vec<Exchange>, String> {
        self.transaction.replace(Some(Vec::new()));
        self.query(cluster, "START TRANSACTION").await?;
        let mut exchanges = Vec::new();
        for index in group {
            exchanges.push(self.exchange(cluster, *index, false).await?);
        }
        let last = exchanges.len() - 1;
        exchanges[0].text.insert_str(0, "START TRANSACTION;\n");
        exchanges[last].text += ";\nCOMMIT";
        if !exchanges.iter().any(|exchange| exchange.outcome.is_refused()) {
            let checked = self.check_view_after(cluster, group[last]).await;
            match self.send(cluster, Request::new("COMMIT", self.node())).await {
                Ok(_) => checked?,
                Err(Error::Server(error)) if matches!(error.code, ErrorCode::Invalid | ErrorCode::FunctionFailure) => {
                    exchanges[last].outcome = Outcome::Refused(error.code, error.message);
                }
                Err(error) => return Err(format!("COMMIT: {error}")),
            }
        }
        self.transaction.replace(None);
        Ok(exchanges)
    }
}
