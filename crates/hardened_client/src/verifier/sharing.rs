//! Concurrent reads of one table through one proxy, which share a request and its MACs.
//!
//! The request is tried once. A read that a quorum does not agree on starts again as an [`super::Operation`] of its own,
//! which deals with all faults and refusals.

use super::{Attempt, Verifier};
use protocol::{Bytes, Key, NodeId, NodeSet, Now, TableId};
use quorum_protocol::codec::encoded;
use quorum_protocol::hardened::{Crypto, Mode, Mutant, Policy, SHARED_READS_MAX, SharedAnswers};
use quorum_protocol::message::{Auth, Digest, Reply, Request, Response, SharedRead, Status};
use quorum_protocol::query::{Answer, Query};
use std::sync::Arc;

/// A query with more spans has a request of its own, which keeps shared ones small.
const SPANS_MAX: usize = 8;

/// Where a read goes. Only reads with the same route can share a request.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Route {
    table: TableId,
    proxy: NodeId,
    replicas: NodeSet,
    avoid: NodeSet,
}

/// A request for several reads. The caller identifies each by a `T`.
#[derive(Debug)]
pub struct Sharing<T> {
    policy: Arc<Policy>,
    route: Route,
    digest: Digest,
    reads: Vec<(Query, T)>,
}

/// The result of [`Verifier::share`].
#[derive(Debug)]
pub struct Grouped<T> {
    /// Pass the reply to each attempt to [`Verifier::on_shared_reply`].
    pub shared: Vec<(Attempt, Sharing<T>)>,
    /// The reads that need a request of their own.
    pub alone: Vec<T>,
}

/// The reads of one route.
type Group<T> = (Route, Vec<(Key, Query, T)>);

impl Verifier {
    /// Whether the read may share a request. An answer in public-key mode has signatures of its own, as proofs need.
    pub fn may_share(&self, table: TableId, query: &Query) -> bool {
        query.spans.len() <= SPANS_MAX
            && self.policy.rules(table).is_some_and(|rules| rules.options.mode != Mode::PublicKey)
    }

    /// Groups reads into requests. `nonce` must be unpredictable, and drawn after all the reads have begun.
    pub fn share<T>(&mut self, now: Now, reads: Vec<(Key, Query, T)>, nonce: [u8; 16]) -> Grouped<T> {
        let mut groups: Vec<Group<T>> = Vec::new();
        let mut grouped = Grouped { shared: Vec::new(), alone: Vec::new() };
        for (mut key, query, reader) in reads {
            let Some(route) = self.route(now, &mut key).filter(|_| self.may_share(key.table, &query)) else {
                grouped.alone.push(reader);
                continue;
            };
            match groups.iter_mut().rfind(|(known, _)| *known == route) {
                Some((_, reads)) if reads.len() < SHARED_READS_MAX => reads.push((key, query, reader)),
                _ => groups.push((route, vec![(key, query, reader)])),
            }
        }
        for (route, reads) in groups {
            if reads.len() == 1 {
                grouped.alone.extend(reads.into_iter().map(|(.., reader)| reader));
            } else {
                grouped.shared.push(self.request((route, reads), nonce));
            }
        }
        grouped
    }

    /// Chooses the proxy like the first attempt of an operation, so that a partition's reads and writes keep one order.
    fn route(&mut self, now: Now, key: &mut Key) -> Option<Route> {
        let rules = self.policy.rules(key.table)?;
        let quorum = rules.quorum();
        key.routing.group = rules.group;
        let replicas = self.proxies(now, key);
        if replicas.len() < quorum {
            return None;
        }
        let avoid = self.avoided(now, &replicas, quorum);
        let proxy = *replicas.iter().min_by_key(|node| avoid.contains(**node))?;
        Some(Route { table: key.table, proxy, replicas: replicas.into_iter().collect(), avoid })
    }

    fn request<T>(&mut self, (route, reads): Group<T>, nonce: [u8; 16]) -> (Attempt, Sharing<T>) {
        let version = self.policy.rules(route.table).expect("a route has a known table").version;
        let (queries, reads) =
            reads.into_iter().map(|(key, query, reader)| ((key, query.encode()), (query, reader))).unzip();
        let auth = Auth { client: self.id, version, seals: Vec::new() };
        let mut read = SharedRead { queries, nonce: Bytes::copy_of(&nonce), auth };
        let digest = self.crypto.shared_read_digest(&read);
        for node in route.replicas.iter() {
            read.auth.seals.push((node, self.crypto.seal(&self.policy, self.id, node, &digest)));
        }
        let request = encoded(&Request::SharedRead { read, avoid: route.avoid.clone() });
        (Attempt { proxy: route.proxy, request }, Sharing { policy: Arc::clone(&self.policy), route, digest, reads })
    }

    /// Takes the proxy's reply, if there is one in time. Returns each read with its answer, if a quorum agrees on that.
    pub fn on_shared_reply<T>(
        &mut self,
        now: Now,
        sharing: Sharing<T>,
        reply: Option<&[u8]>,
    ) -> Vec<(T, Option<Answer>)> {
        let rules = sharing.policy.rules(sharing.route.table).expect("a route has a known table");
        let quorum = self.quorum(rules);
        let responses = match reply.and_then(quorum_protocol::decode) {
            Some(Reply::Responses(responses)) if responses.len() <= sharing.route.replicas.len() => responses,
            _ => Vec::new(),
        };
        let mut signers = NodeSet::new();
        let mut served = Vec::with_capacity(responses.len());
        for response @ Response { statement, .. } in &responses {
            if !sharing.route.replicas.contains(statement.node) {
                continue;
            }
            if !self.crypto.is_proven((&sharing.policy, rules), self.id, &sharing.digest, statement) {
                self.suspect_of_lying(now, statement.node);
            } else if signers.insert(statement.node) || self.crypto.has(Mutant::SignerCountedTwice) {
                served.extend(self.answers_in(response, sharing.reads.len()));
            }
        }
        if signers.len() < quorum {
            self.suspect(now, sharing.route.proxy, 2);
        }
        let table = sharing.route.table;
        let conclude = |(index, (query, reader))| {
            let agreed = self.agreed_answer(&served, index, quorum);
            (reader, agreed.and_then(|data| Answer::decode(table, &query, data)))
        };
        sharing.reads.into_iter().enumerate().map(conclude).collect()
    }

    /// The data of an authentic response, if it has the digests that its replica has stated.
    fn answers_in<'r>(&self, response: &'r Response, reads: usize) -> Option<SharedAnswers<'r>> {
        let answers = SharedAnswers::decode(response.data.as_ref()?, reads)?;
        let is_intact = response.statement.digest == Some(answers.statement_digest())
            || self.crypto.has(Mutant::SharedDigestsUnchecked);
        (response.statement.status == Status::Ok && is_intact).then_some(answers)
    }

    /// The quorum shares a correct replica with that of every completed write, and the nonce shows that this replica
    /// answered after the read began.
    fn agreed_answer<'r>(&self, served: &[SharedAnswers<'r>], index: usize, quorum: usize) -> Option<&'r [u8]> {
        let digests = served.iter().map(|of| of.digest(index));
        let agreed =
            digests.clone().find(|digest| digests.clone().filter(|other| other == digest).count() >= quorum)?;
        let is_agreed =
            |data: &&[u8]| Crypto::answer_digest(data) == agreed || self.crypto.has(Mutant::SharedAnswerUnchecked);
        served.iter().filter_map(|of| of.answer(index)).find(is_agreed)
    }
}
