//! The reads of a client that share a request, and the lies of their proxy.

use super::Misbehaviour::{self, *};
use super::clients::REQUEST_TIMEOUT;
use super::convergence::encoded;
use super::lying_replica::altered;
use super::tables::{Event, MILLISECOND, Tables};
use protocol::{Bytes, Key, NodeId};
use quorum::hardened::{Crypto, SharedAnswers, Sharing, quorum_size};
use quorum::message::{Digest, Reply, Response, SharedRead, Statement, Status};
use quorum::{Answer, Outcome, Query, Submission};
use std::collections::BTreeMap;

const LIES: &[Misbehaviour] = &[Silence, Garbage, ReplayedAnswer, AlteredRow, SuppressedRow, FalseAbsence];

#[derive(Default)]
pub(super) struct SharedReads {
    /// By client, the reads that wait for others, with their sessions.
    unsent: BTreeMap<usize, Vec<(Key, Query, usize)>>,
    /// By ticket, the requests in flight, with their clients.
    sent: BTreeMap<u64, (usize, Sharing<usize>)>,
    /// By ticket, the requests that a lying proxy has got.
    overheard: BTreeMap<u64, SharedRead>,
    /// The first responses that the liars have seen, by client and partitions.
    replies: BTreeMap<(u32, Vec<Key>), Vec<Response>>,
}

impl SharedReads {
    pub(super) fn waits_for(&self, ticket: u64) -> bool {
        self.sent.contains_key(&ticket)
    }

    pub(super) fn overhear(&mut self, ticket: u64, read: SharedRead) {
        self.overheard.insert(ticket, read);
    }
}

impl Tables {
    pub(super) fn queue_shared(&mut self, session: usize, key: Key, query: Query) {
        let client = self.sessions[session].client;
        let unsent = self.shared.unsent.entry(client).or_default();
        unsent.push((key, query, session));
        if unsent.len() == 1 {
            self.schedule(10 * MILLISECOND, Event::Share(client));
        }
    }

    pub(super) fn share(&mut self, client: usize) {
        let reads = self.shared.unsent.remove(&client).unwrap_or_default();
        let nonce = u128::from(self.unique()).to_be_bytes();
        let now = self.client_now(client);
        let grouped = self.clients[client].verifier.share(now, reads, nonce);
        for session in grouped.alone {
            self.after_sharing(session, None);
        }
        for (attempt, sharing) in grouped.shared {
            let ticket = self.unique();
            self.say(|_| format!("** request {ticket} at {}: {sharing:?}", attempt.proxy));
            self.shared.sent.insert(ticket, (client, sharing));
            let submission = Submission::Relay { request: attempt.request, is_operator: false, connection: 0 };
            self.send_request(attempt.proxy, ticket, &submission);
            self.schedule(REQUEST_TIMEOUT, Event::Outcome(ticket, None));
        }
    }

    pub(super) fn on_shared_outcome(&mut self, ticket: u64, outcome: Option<Outcome>) {
        let Some((client, sharing)) = self.shared.sent.remove(&ticket) else { return };
        let reply = if let Some(Outcome::Relayed(reply)) = &outcome { Some(&reply[..]) } else { None };
        let now = self.client_now(client);
        for (session, answer) in self.clients[client].verifier.on_shared_reply(now, sharing, reply) {
            self.report.add(if answer.is_some() { "shared reads" } else { "shared reads repeated" }, 1);
            self.after_sharing(session, answer);
        }
    }

    /// Changes a lying proxy's reply if that is to a shared read. Returns whether the proxy still sends it.
    pub(super) fn lie_in_shared_reply(&mut self, ticket: u64, reply: &mut Vec<u8>) -> bool {
        let Some(read) = self.shared.overheard.remove(&ticket) else { return true };
        let Some(Reply::Responses(mut responses)) = quorum::decode(reply) else { return true };
        let Some(lie) = self.choose_lie(LIES).filter(|_| !responses.is_empty()) else { return true };
        let empty = || Bytes::from(Answer::default().encode());
        match lie {
            ReplayedAnswer => {
                let keys = read.queries.iter().map(|(key, _)| key.clone()).collect();
                responses = self.shared.replies.entry((read.auth.client, keys)).or_insert(responses).clone();
            }
            SuppressedRow => {
                let liar = self.adversary.nodes.iter().next().expect("the proxy is a liar");
                responses = vec![self.claim_absence(&read, liar); quorum_size(self.options.replicas)];
            }
            AlteredRow | FalseAbsence => {
                let changes_digests = self.rng.percent(50);
                for data in responses.iter_mut().filter_map(|response| response.data.as_mut()) {
                    let Some(answers) = SharedAnswers::decode(data, read.queries.len()) else { continue };
                    let part = |(index, (key, query)): (usize, &(Key, Bytes))| {
                        let told = match answers.answer(index) {
                            Some(answer) if lie == AlteredRow => altered(key, query, &Bytes::copy_of(answer)),
                            _ => empty(),
                        };
                        (if changes_digests { Crypto::answer_digest(&told) } else { answers.digest(index) }, told)
                    };
                    let parts: Vec<(Digest, Bytes)> = read.queries.iter().enumerate().map(part).collect();
                    *data = SharedAnswers::encode(&parts, true).1;
                }
            }
            _ => {}
        }
        let mut told = encoded(&Reply::Responses(responses));
        if lie == Garbage {
            told = self.damaged(&told).to_vec();
        }
        if lie == Silence || told != *reply {
            self.acted(lie);
            self.report.add("lies about shared reads", 1);
        }
        *reply = told;
        lie != Silence
    }

    /// A valid response of `liar` in which every partition is empty.
    fn claim_absence(&mut self, read: &SharedRead, liar: NodeId) -> Response {
        let empty = Bytes::from(Answer::default().encode());
        let parts = vec![(Crypto::answer_digest(&empty), empty); read.queries.len()];
        let (digest, data) = SharedAnswers::encode(&parts, true);
        let request = self.adversary.keys[0].shared_read_digest(read);
        let statement = Statement { digest: Some(digest), ..Statement::bare(liar, Status::Ok) };
        Response { statement: self.proven((read.auth.client, request), statement), data: Some(data) }
    }
}
