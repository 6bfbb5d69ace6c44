//! A session's requests to quorum and hardened tables.

use super::{Attempt, Halt, Regime, Stage};
use crate::backend::{Form, QuorumOptions, lacks};
use crate::envelope::{Prefix, opcode};
use crate::error::{CONSISTENCY_LOCAL_SERIAL, CONSISTENCY_SERIAL, Error};
use crate::limits::load::Weight;
use crate::payload::RequestOptions;
use crate::reply::Reply;
use crate::request::Parameters;
use crate::requests::Phase;
use crate::security::Caller;
use cql_txn::{Prepared, Storage};
use std::rc::Rc;

/// How a quorum table runs a statement with these options.
fn form_of(prepared: &Prepared, options: QuorumOptions) -> Result<Form, Error> {
    let is_serial = |level| matches!(level, CONSISTENCY_SERIAL | CONSISTENCY_LOCAL_SERIAL);
    if prepared.is_conditional() {
        if !is_serial(options.serial_consistency()) {
            let message = "the serial consistency level of a statement with IF must be SERIAL or LOCAL_SERIAL";
            return Err(Error::Invalid(message.into()));
        }
        return Ok(Form::Conditional);
    }
    if is_serial(options.consistency) && !prepared.accesses().iter().any(|access| access.is_written) {
        return Ok(Form::SerialRead);
    }
    Ok(if prepared.is_logged_batch() { Form::Logged } else { Form::Plain })
}

impl Attempt<'_> {
    /// Handles QUORUM.
    pub(super) fn relay(&mut self, stream: i16, request: &[u8]) -> Result<(), Halt> {
        self.revalidate()?;
        let server = Rc::clone(&self.server);
        let relay = server
            .backend()
            .relay()
            .ok_or_else(|| lacks("port for the operator's commands or for verifying clients"))?;
        let is_operator = match &self.session.user {
            Some(user) => user.rights().is_superuser(),
            None => !matches!(self.session.stage, Stage::Keyed(_)),
        };
        // A client without a valid key must not take a share from the roles.
        let is_verifying = matches!(self.session.stage, Stage::Keyed(_)) && !self.session.is_unproven();
        self.begin_request(stream, None, if is_verifying { Regime::Shared } else { Regime::Listed })?;
        let permit = self.admit(Weight { bytes: request.len(), returns_rows: false })?;
        let running = self.start_request(Phase::Acting)?;
        let unproven = match &self.session.stage {
            Stage::Keyed(is_proven) if !is_proven.get() => Some((Rc::clone(is_proven), Rc::clone(&self.server))),
            _ => None,
        };
        let answer = move |reply: Vec<u8>| {
            if let Some((is_proven, server)) = unproven
                && server.backend().relay().is_some_and(|relay| relay.proves_key(&reply))
            {
                is_proven.set(true);
            }
            permit.outbox().send(stream, opcode::EXTENSION, Prefix::NONE, |body| body.extend_from_slice(&reply));
            drop(running);
        };
        let caller = Caller {
            is_operator,
            connection: self.session.number,
            role: self.outbox.actor().map(|actor| actor.name.clone()),
            address: self.outbox.client(),
            client: self.session.client.clone(),
        };
        relay.relay(request.to_vec(), caller, Box::new(answer));
        Ok(())
    }

    /// The options of a statement that does not go through Accord; `None` if it does.
    pub(super) fn quorum_options(
        &self,
        prepared: &Prepared,
        parameters: &Parameters<'_>,
        asked: RequestOptions,
    ) -> Result<Option<QuorumOptions>, Error> {
        match prepared.storage() {
            Storage::Accord => Ok(None),
            _ if asked.request_id.is_some() => Err(Error::Invalid(
                "a request id needs a transactional table; here, a retry with the same timestamp has no effect".into(),
            )),
            Storage::Hardened => self.server.backend().check_hardened(prepared).map(|_| Some(parameters.quorum)),
            Storage::Quorum => {
                let form = form_of(prepared, parameters.quorum)?;
                Ok(Some(QuorumOptions { form, counts_data_centres: true, ..parameters.quorum }))
            }
        }
    }

    /// Prepares the reply to a statement with these [`Self::quorum_options`].
    pub(super) fn outside_accord(&self, mut reply: Reply, prepared: &Prepared, quorum: Option<QuorumOptions>) -> Reply {
        if prepared.storage() == Storage::Hardened
            && let Ok(Some(warning)) = self.server.backend().check_hardened(prepared)
        {
            reply.warn(warning.to_owned());
        }
        reply.quorum = quorum;
        reply
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cql_txn::{Action, Schema};

    fn prepared(text: &str) -> Prepared {
        let prepare = |text, schema: &Schema| cql_txn::prepare(&cql_txn::parse(text).unwrap(), schema, None).unwrap();
        let mut schema = Schema::new(1);
        for ddl in [
            "CREATE KEYSPACE k WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}",
            "CREATE TABLE k.t (p int PRIMARY KEY) WITH transactional_mode = 'off'",
        ] {
            let Action::Ddl(ddl) = prepare(ddl, &schema).action().clone() else { panic!("{ddl} is not DDL") };
            schema = cql_txn::apply_ddl(&schema, &ddl).unwrap().0;
        }
        prepare(text, &schema)
    }

    #[test]
    fn a_batch_is_logged_and_a_serial_level_gives_a_serial_read() {
        let batch = prepared("BEGIN BATCH DELETE FROM k.t WHERE p = 1 APPLY BATCH");
        assert_eq!(form_of(&batch, QuorumOptions::default()), Ok(Form::Logged));

        let select = prepared("SELECT p FROM k.t WHERE p = 1");
        let serial = QuorumOptions { consistency: CONSISTENCY_LOCAL_SERIAL, ..QuorumOptions::default() };
        assert_eq!(form_of(&select, serial), Ok(Form::SerialRead));
    }

    #[test]
    fn the_serial_level_of_a_condition_is_serial() {
        let conditional = prepared("DELETE FROM k.t WHERE p = 1 IF EXISTS");
        let form = |serial| form_of(&conditional, QuorumOptions { serial, ..QuorumOptions::default() }).ok();
        assert_eq!([None, Some(9), Some(4)].map(form), [Some(Form::Conditional), Some(Form::Conditional), None]);
    }
}
