//! A session's requests to quorum and hardened tables.

use super::{Session, Stage};
use crate::backend::QuorumOptions;
use crate::envelope::{Prefix, opcode};
use crate::error::Error;
use crate::load::Weight;
use crate::payload::RequestOptions;
use crate::reply::Reply;
use crate::request::Parameters;
use crate::security::Caller;
use cql_txn::{Prepared, Storage};
use std::rc::Rc;

const UNVERIFIED: &str = "this answer from a hardened table is not verified: the driver trusted its coordinator; \
                          connect through `accordd gateway` to verify it";

impl Session {
    /// Handles QUORUM.
    pub(super) fn relay(&mut self, stream: i16, request: &[u8]) -> Result<(), Error> {
        self.revalidate()?;
        let is_operator = match &self.user {
            Some(user) => user.rights().is_superuser(),
            None => !matches!(self.stage, Stage::Keyed(_)),
        };
        let permit = self.server.admit_weighing(&self.outbox, Weight { bytes: request.len(), returns_rows: false })?;
        let unproven = match &self.stage {
            Stage::Keyed(is_proven) if !is_proven.get() => Some((Rc::clone(is_proven), Rc::clone(&self.server))),
            _ => None,
        };
        let answer = move |reply: Vec<u8>| {
            if let Some((is_proven, server)) = unproven
                && server.backend().proves_key(&reply)
            {
                is_proven.set(true);
            }
            permit.outbox().send(stream, opcode::EXTENSION, Prefix::NONE, |body| body.extend_from_slice(&reply));
        };
        let caller = Caller {
            is_operator,
            connection: self.number,
            role: self.outbox.actor().map(|actor| actor.name.clone()),
            address: self.outbox.client(),
        };
        self.server.backend().relay(request.to_vec(), caller, Box::new(answer));
        Ok(())
    }

    /// The options of a statement that does not go through Accord; `None` if it does.
    pub(super) fn quorum_options(
        &self,
        prepared: &Prepared,
        parameters: &Parameters<'_>,
        asked: RequestOptions,
    ) -> Result<Option<QuorumOptions>, Error> {
        let writes = || prepared.accesses().iter().any(|access| access.is_written);
        match prepared.storage() {
            Storage::Accord => Ok(None),
            _ if asked.request_id.is_some() => Err(Error::Invalid(
                "a request id needs a transactional table; here, a retry with the same timestamp has no effect".into(),
            )),
            Storage::Hardened if writes() && !self.server.backend().verifies() => Err(Error::Unauthorized(
                "a write to a hardened table must be signed; use `accordd gateway` or `accordd cql --key`".into(),
            )),
            Storage::Hardened if prepared.lists_partitions() && !self.server.backend().verifies() => {
                let advice = "use `accordd gateway` or `accordd cql --key`, or restrict the partition key";
                Err(Error::Invalid(format!("only a verifying client can scan a hardened table; {advice}")))
            }
            _ => Ok(Some(parameters.quorum)),
        }
    }

    /// Prepares the reply to a statement with these [`Self::quorum_options`].
    pub(super) fn outside_accord(&self, mut reply: Reply, prepared: &Prepared, quorum: Option<QuorumOptions>) -> Reply {
        if prepared.storage() == Storage::Hardened && !self.server.backend().verifies() {
            reply.warn(UNVERIFIED.to_owned());
        }
        reply.quorum = quorum;
        reply
    }
}
