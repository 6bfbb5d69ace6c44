//! Runs the transactions that the node itself has bound, such as the batch log's writes to tables with views.

use super::Worker;
use crate::quorum_service::Transactor;
use cql_server::{Answer, NewTxn, Reason};
use cql_txn::program::{Aborted, Driver, DriverAction, DriverOptions, Program};
use protocol::{Micros, TxnKind, TxnTrace};
use std::rc::Rc;
use std::time::Duration;
use tokio::task::spawn_local;
use tokio::time::sleep;

impl Transactor for Worker {
    fn coordinate(self: Rc<Self>, txn: NewTxn, then: Box<dyn FnOnce(Answer)>) {
        if txn.body.kind == cql_txn::BodyKind::Register.tag() {
            return self.submit(txn, move |answer, _| then(answer));
        }
        spawn_local(async move {
            if let Some((answer, _)) = self.transact_with_views(txn).await {
                then(answer);
            }
        });
    }
}

impl Worker {
    /// Like [`Self::transact`], for a transaction that was bound without regard to views.
    pub(crate) async fn transact_with_views(&self, txn: NewTxn) -> Option<(Answer, Option<Box<TxnTrace>>)> {
        let refused = |reason, text| Some((Answer::NotApplied { reason, text, txn_id: None }, None));
        let schema = self.view.schema.load_full();
        let program =
            if txn.kind == TxnKind::Write { Program::around(&txn.keys, &txn.body, &schema) } else { Ok(None) };
        let program = match program {
            Ok(Some(program)) => program,
            Ok(None) => return self.transact(txn).await,
            Err(error) => return refused(Reason::Internal, error.message),
        };
        match self.drive(program, schema.version, txn.wants_trace).await {
            Ok(answered) => answered,
            Err(Aborted::Invalid(error)) => refused(Reason::Refused, error.message),
            Err(aborted) => refused(Reason::Invalidated, format!("{aborted}; try again")),
        }
    }

    /// Returns `None` if the node stops first.
    async fn drive(
        &self,
        program: Program,
        schema_version: u64,
        wants_trace: bool,
    ) -> Result<Option<(Answer, Option<Box<TxnTrace>>)>, Aborted> {
        let began = self.time.now().mono;
        let config = self.view.reloaded.load_full();
        let timeout = Micros(config.timeouts.client_deadline.as_micros().try_into().unwrap_or(u64::MAX));
        let options = DriverOptions {
            schema_version,
            keys_max: config.limits.txn_keys_max,
            timeout,
            seed: began.0,
            transaction: None,
        };
        let mut driver = Driver::new(program, options, self.claims.handle());
        let mut last = None;
        loop {
            let action = driver.next_action(self.time.now().mono - began, &self.view.schema.load())?;
            match action {
                DriverAction::Submit(bound) => {
                    let txn = NewTxn { may_read_near: driver.may_read_near(), ..NewTxn::of(bound, wants_trace) };
                    last = self.transact(txn).await;
                    let Some((answer, _)) = &last else { return Ok(None) };
                    driver.on_answer(answer.for_driver())?;
                }
                DriverAction::Wait(owner, most) => driver.claims().expect("it waits for them").wait(owner, most).await,
                DriverAction::Sleep(Micros(0)) => {}
                DriverAction::Sleep(time) => sleep(Duration::from_micros(time.0)).await,
                DriverAction::Report => return Ok(last),
                DriverAction::Return(_) => unreachable!("the program has the keys of its native body"),
            }
        }
    }
}
