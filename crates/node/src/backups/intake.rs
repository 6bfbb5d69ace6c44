//! What surrounds every request of `accordd backup`: the permission, the limit, the pieces and the audit log.

use super::large_replies::{self, LargeReplies};
use super::{MALFORMED, off_thread};
use backup::command_version;
use backup::pieces::{self, Assemblies};
use backup::wire::{PREFIX, Refusal, Reply, Request};
use cql_server::{Caller, Security};
use protocol::ClusterVersion;
use std::cell::RefCell;
use std::rc::Rc;

/// The most requests that a node serves at once. Each holds a page or a batch in memory.
const REQUESTS_MAX: usize = 16;

/// The settings under which a request is served.
#[derive(Clone, Copy)]
pub(super) struct Terms<'a> {
    pub(super) security: &'a Security,
    /// `[client_port] output_max`
    pub(super) output_max: u64,
}

/// The requests and the answers that are in progress.
#[derive(Default)]
pub(super) struct Intake {
    /// Each request in progress holds a clone.
    serving: Rc<()>,
    assembly: RefCell<Assemblies>,
    large_replies: LargeReplies,
}

impl Intake {
    /// The encoded answer. `serve` gets the whole request, and the newest cluster version that the command knows.
    pub(super) async fn answer(
        &self,
        terms: Terms<'_>,
        request: Vec<u8>,
        caller: &Caller,
        serve: impl AsyncFnOnce(Request, ClusterVersion) -> Result<Reply, String>,
    ) -> Vec<u8> {
        let reply = self.admit(terms, request, caller, serve).await;
        let encoded = off_thread(move || Ok(cluster::encode(&[], &reply))).await.unwrap_or_default();
        if large_replies::is_too_large(&encoded, terms.output_max) {
            return cluster::encode(&[], &self.first_piece(caller.connection, encoded).await);
        }
        encoded
    }

    /// Begins to send an encoded answer in pieces.
    async fn first_piece(&self, connection: u64, encoded: Vec<u8>) -> Result<Reply, String> {
        let pieces = off_thread(move || Ok(pieces::split(&encoded).collect())).await?;
        self.large_replies.begin(connection, pieces)
    }

    async fn admit(
        &self,
        Terms { security, .. }: Terms<'_>,
        request: Vec<u8>,
        caller: &Caller,
        serve: impl AsyncFnOnce(Request, ClusterVersion) -> Result<Reply, String>,
    ) -> Result<Reply, String> {
        if !caller.is_operator {
            security.audit_operation(caller, "backup", Some(Refusal::NotSuperuser.text()));
            return Err(Refusal::NotSuperuser.to_string());
        }
        let serving = Rc::clone(&self.serving);
        if Rc::strong_count(&serving) > REQUESTS_MAX + 1 {
            return Err(format!("the node serves at most {REQUESTS_MAX} backup requests at once"));
        }
        let supported = command_version::supported_by(caller.driver_name().as_deref())?;
        let mut request = decode(request).await?;
        if let Request::Piece(piece) = &request {
            let whole = self.assembly.borrow_mut().add(piece)?;
            let Some(whole) = whole else { return Ok(Reply::Done) };
            request = decode(whole).await?;
        }
        if request == Request::NextPiece {
            return self.large_replies.next(caller.connection);
        }
        let operation = operation_of(&request);
        let reply = serve(request, supported).await;
        if let Some(operation) = operation {
            security.audit_operation(caller, &operation, reply.as_ref().err().map(String::as_str));
        }
        reply
    }
}

/// The entry in the audit log, if the request begins a step of a backup or a restore.
fn operation_of(request: &Request) -> Option<String> {
    match request {
        Request::Pin(id) | Request::PinWithout(id, _) => Some(format!("backup {id}: snapshot")),
        Request::Page(id, stage, fetch) | Request::QuorumPage(id, stage, fetch) if fetch.from.is_none() => {
            Some(format!("backup {id}: read {stage:?} tables"))
        }
        Request::SignedPage(id, fetch, _) if fetch.from.is_none() => Some(format!("backup {id}: read Hardened tables")),
        Request::Mark(mark) => Some(format!("restore {}: {} parts loaded", mark.backup, mark.parts)),
        Request::Capture(true) => Some("continuous backup: start".to_owned()),
        Request::Capture(false) => Some("continuous backup: stop".to_owned()),
        Request::Retire(id) => Some(format!("continuous backup: retire {id}")),
        Request::Install { .. } => Some("restore: replace the schema".to_owned()),
        _ => None,
    }
}

async fn decode(request: Vec<u8>) -> Result<Request, String> {
    off_thread(move || request.strip_prefix(&PREFIX).and_then(cluster::decode).ok_or_else(|| MALFORMED.to_owned()))
        .await
}
