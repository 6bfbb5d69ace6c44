//! The lies of a proxy. It bypasses its node, asks the correct replicas itself, and has the keys of all liars.

use super::Misbehaviour::{self, *};
use super::convergence::encoded;
use super::forger::{forge_last, rewritten};
use super::lying_replica::{altered, edited};
use super::store::unsigned;
use super::tables::{Event, MILLISECOND, PARTITIONS, Tables};
use protocol::{Bytes, Key, NodeId};
use quorum::hardened::envelope::{self, Envelope};
use quorum::hardened::{Crypto, quorum_size};
use quorum::message::{Auth, Digest, Form, Message, Read, Reply, Request, Response, Statement, Status, Write};
use quorum::{Answer, Outcome, Query, Submission};

const ON_WRITE: &[Misbehaviour] = &[
    Silence,
    ForgedAcks,
    OutsiderAck,
    ReplayedAcks,
    StaleCollusion,
    DamagedVector,
    StrippedVector,
    ReflectedSeal,
    EditedWrite,
    ForgedDelete,
    HighS,
    DamagedProof,
    Garbage,
];

const ON_READ: &[Misbehaviour] = &[
    Silence,
    StaleCollusion,
    ReplayedAnswer,
    AlteredRow,
    SuppressedRow,
    FalseAbsence,
    DamagedVector,
    ReflectedSeal,
    DamagedProof,
    Garbage,
];

/// The order of the group of P-256, as its high and low halves.
const ORDER: (u128, u128) = (0xffff_ffff_0000_0000_ffff_ffff_ffff_ffff, 0xbce6_faad_a717_9e84_f3b9_cac2_fc63_2551);

/// A client's request that a lying proxy is serving.
pub(super) struct Plot {
    lie: Misbehaviour,
    proxy: NodeId,
    ticket: u64,
    key: Key,
    /// Empty for a write.
    query: Bytes,
    auth: Auth,
    digest: Digest,
    /// Those of the correct replicas.
    responses: Vec<Response>,
}

impl Plot {
    pub(super) fn take(&mut self, response: Response) {
        if self.responses.iter().all(|known| known.statement.node != response.statement.node) {
            self.responses.push(response);
        }
    }
}

impl Tables {
    /// Returns whether the liar has taken the request.
    pub(super) fn lie_as_proxy(&mut self, proxy: NodeId, ticket: u64, submission: &Submission) -> bool {
        let Submission::Relay { request, .. } = submission else { return false };
        let (id, crypto) = (u64::MAX - self.unique(), &self.adversary.keys[0]);
        let (lies, key, query, auth, digest, message) = match quorum::decode(request) {
            Some(Request::Write { write, .. }) => {
                let Some(auth) = write.auth.clone() else { return false };
                let digest = crypto.write_digest(&write, &auth);
                self.remember(&write);
                (ON_WRITE, write.key.clone(), Bytes::default(), auth, digest, Message::Write { id, write })
            }
            Some(Request::Read { read, .. }) => {
                let Some(auth) = read.auth.clone() else { return false };
                let (key, query, digest) = (read.key.clone(), read.query.clone(), crypto.read_digest(&read, &auth));
                (ON_READ, key, query, auth, digest, Message::Read { id, read, form: Form::Full })
            }
            // The node serves it, and the liar changes the reply.
            Some(Request::SharedRead { read, .. }) => {
                self.shared.overhear(ticket, read);
                return false;
            }
            _ => return false,
        };
        let Some(lie) = self.choose_lie(lies) else { return false };
        let plot = Plot { lie, proxy, ticket, key, query, auth, digest, responses: Vec::new() };
        self.forward(&plot, message);
        self.adversary.plots.insert(id, plot);
        self.schedule(5 * MILLISECOND, Event::Plot(id));
        true
    }

    /// Sends some version of the request to some of the correct replicas.
    fn forward(&mut self, plot: &Plot, mut message: Message) {
        let mut targets = self.correct_replicas(&plot.key);
        let lacking = quorum_size(self.options.replicas).saturating_sub(self.adversary.nodes.len());
        let turns = self.rng.index(targets.len());
        targets.rotate_left(turns);
        match (plot.lie, &mut message) {
            (Silence, _) | (ForgedAcks | ReflectedSeal, Message::Write { .. }) => targets.clear(),
            (ReplayedAcks, _) if self.adversary.replies.contains_key(&subject(plot)) => targets.clear(),
            (StaleCollusion, Message::Write { .. }) => targets.truncate(lacking),
            (OutsiderAck, _) => targets.truncate(lacking - 1),
            (
                DamagedVector | StrippedVector,
                Message::Write { write: Write { auth: Some(auth), .. }, .. }
                | Message::Read { read: Read { auth: Some(auth), .. }, .. },
            ) => match self.rng.below(3) {
                _ if plot.lie == StrippedVector => auth.seals.clear(),
                0 => auth.seals.truncate(turns),
                1 => auth.seals.iter_mut().zip(plot.auth.seals.iter().rev()).for_each(|(own, of)| own.0 = of.0),
                _ => auth.seals.insert(0, (targets[0], Bytes::copy_of(&[0; 16]))),
            },
            (lie, Message::Write { write, .. }) => self.edit_write(lie, write),
            _ => {}
        }
        targets.into_iter().for_each(|to| self.send(plot.proxy, to, &message));
    }

    fn edit_write(&mut self, lie: Misbehaviour, write: &mut Write) {
        let (choice, partition) = (self.rng.below(6), self.rng.below(PARTITIONS as u64) as i32);
        let Some((name, value)) = write.entries.last_mut() else { return };
        match (lie, choice) {
            (EditedWrite, 0) => *value = rewritten(value, |timestamp, _| *timestamp += 1000),
            (EditedWrite, 1) => {
                *value = rewritten(value, |_, cells| cells.iter_mut().for_each(|of| of.expiry = Some(1)))
            }
            (EditedWrite, 2) => *value = rewritten(value, |_, cells| cells.iter_mut().for_each(|of| of.column ^= 1)),
            (EditedWrite, 3) => *name = [&name[..], &[1]].concat().into(),
            (EditedWrite, 4) => write.key = self.key(partition),
            (EditedWrite, _) => write.key.table = self.other_table(),
            (ForgedDelete, _) => {
                *value = rewritten(value, |_, cells| cells.clear());
                *name = if choice < 2 { Bytes::default() } else { name.clone() };
            }
            (HighS, _) => *value = with_proofs(value, high_s_twin),
            (DamagedProof, 0..3) => *value = with_proofs(value, |proof| self.damaged(proof).to_vec()),
            _ => return,
        }
        // Without the client's name, the replicas verify the signature in every mode.
        if self.rng.percent(30) {
            (write.auth, write.is_relayed) = (None, true);
        }
    }

    /// A valid statement of `node` that it has stored the write, or that `data` is its answer.
    fn confirmation(&mut self, plot: &Plot, node: NodeId, data: Option<&Bytes>) -> Response {
        let mut statement = Statement::bare(node, Status::Ok);
        if let Some(data) = data {
            let strip =
                |entries: &mut Vec<(Bytes, Bytes)>| entries.iter_mut().for_each(|of| of.1 = unsigned(&plot.key, &of.1));
            statement.digest = Some(Crypto::answer_digest(&edited(&plot.key, &plot.query, data, strip)));
            statement.full_digest = Some(Crypto::answer_digest(data));
        }
        Response { statement: self.proven((plot.auth.client, plot.digest), statement), data: data.cloned() }
    }

    pub(super) fn finish_plot(&mut self, id: u64) {
        let Some(mut plot) = self.adversary.plots.remove(&id) else { return };
        let mut correct = std::mem::take(&mut plot.responses);
        correct.sort_by_cached_key(|response| recency(&plot, response));
        let empty = Bytes::from(Answer::default().encode());
        let oldest = correct.iter().find_map(|of| of.data.clone()).filter(|_| plot.lie != FalseAbsence);
        let data = (!plot.query.is_empty()).then(|| oldest.unwrap_or_else(|| empty.clone()));
        let liars = self.adversary.nodes.clone();
        let mut all: Vec<Response> = liars.iter().map(|node| self.confirmation(&plot, node, data.as_ref())).collect();
        all.extend(correct);
        let (quorum, honest) = (quorum_size(self.options.replicas), all.clone());
        match plot.lie {
            Silence => return self.acted(Silence),
            Garbage => {
                self.acted(Garbage);
                let reply = self.damaged(&encoded(&Reply::Responses(all))).to_vec();
                return self.send_outcome(plot.ticket, Outcome::Relayed(reply));
            }
            ForgedAcks => all = self.forged_acks(&plot, &all[0]),
            OutsiderAck => {
                let outsider = self.nodes().find(|node| !self.setup.topology.replicates(*node, &plot.key));
                all.extend(outsider.map(|node| self.confirmation(&plot, node, None)));
            }
            ReplayedAcks | ReplayedAnswer => all = self.adversary.replies.entry(subject(&plot)).or_insert(all).clone(),
            StaleCollusion => all.truncate(quorum),
            SuppressedRow => all = vec![all.get(liars.len()).unwrap_or(&all[0]).clone(); quorum],
            FalseAbsence => all.iter_mut().for_each(|response| response.data = Some(empty.clone())),
            AlteredRow => {
                all.iter_mut().flat_map(|of| &mut of.data).for_each(|of| *of = altered(&plot.key, &plot.query, of))
            }
            ReflectedSeal => all = self.reflect(&plot, &all),
            DamagedProof => all.iter_mut().for_each(|response| self.damage_response(&plot, response)),
            _ => {}
        }
        let was_request_changed =
            matches!(plot.lie, StaleCollusion | DamagedVector | StrippedVector | EditedWrite | ForgedDelete | HighS);
        if was_request_changed || all != honest {
            self.acted(plot.lie);
        }
        self.send_outcome(plot.ticket, Outcome::Relayed(encoded(&Reply::Responses(all))));
    }

    fn forged_acks(&mut self, plot: &Plot, own: &Response) -> Vec<Response> {
        let choice = self.rng.below(4);
        let forge = |(node, _): &(NodeId, Bytes)| {
            let (node, proof) = match choice {
                0 => (own.statement.node, own.statement.proof.clone()),
                1 => (*node, own.statement.proof.clone()),
                2 => (*node, Bytes::default()),
                _ => (
                    *node,
                    (0..own.statement.proof.len()).map(|_| self.rng.next_u64() as u8).collect::<Vec<_>>().into(),
                ),
            };
            Response { statement: Statement { proof, ..Statement::bare(node, Status::Ok) }, data: None }
        };
        plot.auth.seals.iter().map(forge).collect()
    }

    /// Uses the replicas' statements as the seals of a forged write, and returns the client's seals as statements.
    fn reflect(&mut self, plot: &Plot, responses: &[Response]) -> Vec<Response> {
        if let Some(mut write) = self.remembered_write() {
            let seals = responses.iter().map(|of| (of.statement.node, of.statement.proof.clone())).collect();
            write.auth = Some(Auth { seals, ..plot.auth.clone() });
            forge_last(&mut write.entries);
            self.inject_write(plot.proxy, write);
        }
        let statement =
            |(node, seal): &(NodeId, Bytes)| Statement { proof: seal.clone(), ..Statement::bare(*node, Status::Ok) };
        plot.auth.seals.iter().map(|seal| Response { statement: statement(seal), data: None }).collect()
    }

    /// Damages the proof of a statement, or the signatures in its answer so that valid writes seem forged.
    fn damage_response(&mut self, plot: &Plot, Response { statement, data }: &mut Response) {
        match (self.rng.below(3), data) {
            (0, _) => statement.proof = self.damaged(&statement.proof),
            (1, Some(data)) => {
                *data = edited(&plot.key, &plot.query, data, |entries| {
                    entries.iter_mut().for_each(|(_, value)| *value = with_proofs(value, high_s_twin));
                });
            }
            _ => {}
        }
    }
}

/// The requests whose replies a proxy may confuse.
fn subject(plot: &Plot) -> (u32, Key, Bytes) {
    (plot.auth.client, plot.key.clone(), plot.query.clone())
}

/// The newest timestamp in an answer. A refusal counts as newest.
fn recency(plot: &Plot, response: &Response) -> u64 {
    let decoded = Query::decode(&plot.query).zip(response.data.as_ref());
    let Some(answer) = decoded.and_then(|(query, data)| Answer::decode(plot.key.table, &query, data)) else {
        return u64::MAX;
    };
    let writes = answer.entries.iter().flat_map(|(_, value)| envelope::envelopes(value));
    writes.filter_map(|of| Some(of.open()?.timestamp)).max().unwrap_or(0)
}

/// The entry with a new proof for each write.
pub(super) fn with_proofs(value: &Bytes, mut replace: impl FnMut(&[u8]) -> Vec<u8>) -> Bytes {
    let proofs: Vec<Vec<u8>> = envelope::envelopes(value).map(|of| replace(of.proof)).collect();
    envelope::entry(envelope::envelopes(value).zip(&proofs).map(|(of, proof)| Envelope { proof, ..of }))
        .unwrap_or_default()
}

/// Replaces the signature (r, s) at the end of a proof with (r, n - s), which plain ECDSA accepts as well.
pub(super) fn high_s_twin(proof: &[u8]) -> Vec<u8> {
    let (rest, s) = proof.split_at(proof.len().saturating_sub(32));
    let ([high, low], []) = s.as_chunks() else { return proof.to_vec() };
    let (low, borrows) = ORDER.1.overflowing_sub(u128::from_be_bytes(*low));
    let high = ORDER.0.wrapping_sub(u128::from_be_bytes(*high)).wrapping_sub(borrows.into());
    [rest, &high.to_be_bytes(), &low.to_be_bytes()].concat()
}
