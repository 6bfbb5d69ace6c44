//! A replica's statement that the host signs on another thread.

use super::Input;
use super::context::{Context, Origin};
use super::coordinator::reply;
use protocol::TableId;
use quorum_protocol::hardened::{Crypto, Policy};
use quorum_protocol::message::{Digest, Message, Reply, Response};
use std::sync::Arc;

/// A response and its receiver.
#[derive(Debug)]
pub struct Outgoing {
    pub(super) slice: usize,
    pub(super) origin: Origin,
    /// Whether a client has asked this replica itself. The id in `origin` is then that of its submission.
    pub(super) is_direct: bool,
    pub(super) response: Response,
}

impl Outgoing {
    pub(super) fn send(self, context: &mut Context) {
        let Self { origin: (node, id), response, .. } = self;
        if self.is_direct {
            reply(context, id, &Reply::Responses(vec![response]));
        } else {
            context.send_to(node, Message::Response { id, response });
        }
    }
}

/// A response that lacks its signature.
pub struct Signing {
    pub(super) crypto: Crypto,
    pub(super) policy: Arc<Policy>,
    pub(super) table: TableId,
    pub(super) client: u32,
    pub(super) request: Digest,
    pub(super) outgoing: Outgoing,
}

impl Signing {
    /// Signs the statement, and returns the input for the node. It can run on any thread.
    pub fn run(mut self) -> Input {
        let statement = &mut self.outgoing.response.statement;
        let rules = self.policy.rules(self.table);
        statement.proof = self.crypto.prove(&self.policy, rules, self.client, &self.request, statement);
        Input::Signed(self.outgoing)
    }
}

impl std::fmt::Debug for Signing {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.outgoing.fmt(f)
    }
}
