//! The replicas' signatures that a proxy verifies before it passes them on, on another thread if the host has one.

use super::context::Context;
use super::{Culprit, Input};
use protocol::{Key, TableId};
use quorum_protocol::hardened::{Crypto, Policy};
use quorum_protocol::message::{Auth, Digest, Response, Status};
use std::sync::Arc;

/// A response whose signature is yet to be verified.
pub struct Checking {
    crypto: Crypto,
    policy: Arc<Policy>,
    table: TableId,
    client: u32,
    request: Digest,
    id: u64,
    response: Response,
}

/// The result of a [`Checking`].
#[derive(Debug)]
pub struct Checked {
    /// That of the operation.
    pub(super) id: u64,
    pub(super) response: Response,
    pub(super) is_proven: bool,
}

impl Checking {
    /// `None` unless the table wants the proxy to verify this response to the operation `id`.
    pub(super) fn of(
        context: &Context,
        (key, auth): (&Key, Option<&Auth>),
        request: impl FnOnce(&Crypto, &Auth) -> Digest,
        id: u64,
        response: &Response,
    ) -> Option<Box<Self>> {
        let (policy, auth) = context.policy.as_ref().zip(auth)?;
        // Under another version, the replica may have other keys.
        policy.rules(key.table).filter(|rules| rules.options.proxy_verifies && rules.version == auth.version)?;
        if response.statement.status != Status::Ok {
            return None;
        }
        Some(Box::new(Self {
            crypto: context.crypto.detached(),
            policy: Arc::clone(policy),
            table: key.table,
            client: auth.client,
            request: request(&context.crypto, auth),
            id,
            response: response.clone(),
        }))
    }

    pub(super) fn verify(self) -> Checked {
        let Self { mut crypto, policy, table, client, request, id, response } = self;
        let rules = policy.rules(table).expect("the policy has the table");
        Checked { id, is_proven: crypto.is_proven((&policy, rules), client, &request, &response.statement), response }
    }

    /// Verifies the signature, and returns the input for the node. It can run on any thread.
    pub fn run(self) -> Input {
        Input::Checked(self.verify())
    }
}

impl Checked {
    /// Counts the verification. A wrong signature convicts the replica.
    pub(super) fn record(&self, context: &mut Context) {
        let statement = &self.response.statement;
        context.counts.verifications += 1;
        if !self.is_proven {
            context.accuse(Culprit::Node(statement.node), "sent a statement with a wrong signature", &statement.proof);
        }
    }
}

impl std::fmt::Debug for Checking {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.response.fmt(f)
    }
}
