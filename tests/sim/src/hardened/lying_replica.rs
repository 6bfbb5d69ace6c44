//! The lies of a replica. The node itself is correct; its inputs and effects are changed.

use super::Misbehaviour::{self, *};
use super::forger::{forge_last, forged, single};
use super::setup::{LYING_CLIENT, TIMEOUT};
use super::tables::{Event, Tables};
use protocol::message::EntryPosition;
use protocol::{Bytes, Entry, Key, NodeId, NodeSet};
use quorum::hardened::{Scheme, envelope};
use quorum::message::{Digest, Message, Response, Statement, Status, Write};
use quorum::{Answer, Effect, Outcome, Query};

const WRITES_KEPT: usize = 64;

impl Tables {
    /// Returns the message for the node, unless the liar has consumed it.
    pub(super) fn lie_on_message(&mut self, from: NodeId, node: NodeId, mut message: Message) -> Option<Message> {
        if self.host(node).clock_error.abs() > 1_000_000 {
            self.acted(WrongClock);
        }
        let crypto = &self.adversary.keys[0];
        let (id, request) = match &mut message {
            Message::Response { id, response } => {
                let Some(plot) = self.adversary.plots.get_mut(id) else { return Some(message) };
                plot.take(response.clone());
                return None;
            }
            Message::Compare { leaves, .. } if self.options.has(ForgedStream) && self.adversary.intensity > 0 => {
                leaves.fill(Digest::default());
                return Some(message);
            }
            Message::Write { id, write } => {
                let request = write.auth.as_ref().map(|auth| (auth.client, crypto.write_digest(write, auth)));
                self.remember(write);
                (*id, request)
            }
            Message::Read { id, read, .. } => {
                (*id, read.auth.as_ref().map(|of| (of.client, crypto.read_digest(read, of))))
            }
            Message::SharedRead { id, read, .. } => (*id, Some((read.auth.client, crypto.shared_read_digest(read)))),
            _ => return Some(message),
        };
        let Some(request) = request.filter(|_| self.choose_lie(&[FalseRefusal]).is_some()) else {
            return Some(message);
        };
        let status =
            [Status::Outdated, Status::Denied, Status::Future, Status::Invalid, Status::Busy][self.rng.index(5)];
        let response = Response { statement: self.proven(request, Statement::bare(node, status)), data: None };
        self.acted(FalseRefusal);
        self.send(node, from, &Message::Response { id, response });
        None
    }

    /// Authenticates a statement about a client's request with the keys of the node that it names.
    pub(super) fn proven(&mut self, (client, request): (u32, Digest), statement: Statement) -> Statement {
        let crypto = &mut self.adversary.keys[statement.node.0 as usize];
        let proof = crypto.prove(&self.policy, self.policy.rules(self.table), client, &request, &statement);
        Statement { proof, ..statement }
    }

    /// Keeps a correct client's write for later lies.
    pub(super) fn remember(&mut self, write: &Write) {
        if write.is_relayed || write.auth.as_ref().is_none_or(|auth| auth.client == LYING_CLIENT) {
            return;
        }
        let adversary = &mut self.adversary;
        for entry @ (name, value) in &write.entries {
            let rows = &mut adversary.oldest.0.entry(write.key.clone()).or_default().0;
            rows.entry(name.clone()).or_insert_with(|| value.clone());
            if envelope::envelopes(value).all(|of| of.open().is_some_and(|body| !body.is_deletion)) {
                adversary.undeleted.write(&write.key, std::slice::from_ref(entry));
            }
        }
        if adversary.writes.len() == WRITES_KEPT {
            adversary.writes.swap_remove(self.rng.index(WRITES_KEPT));
        }
        adversary.writes.push(write.clone());
    }

    /// Changes an answer before the node authenticates it.
    pub(super) fn lie_in_answer(&mut self, key: &Key, query: &Bytes, data: Bytes) -> Bytes {
        let Some(lie) = self.choose_lie(&[FabricatedValue, StaleValue, StaleCollusion, Equivocation, Resurrection])
        else {
            return data;
        };
        let wall = self.now(0).wall;
        let told = match (lie, self.rng.below(3)) {
            (FabricatedValue, _) => edited(key, query, &data, |entries| {
                let index = self.rng.index(entries.len());
                if let Some((name, value)) = entries.get_mut(index) {
                    *value = self.fabricated(key, name, value);
                }
            }),
            (Resurrection, _) => self.adversary.undeleted.read(key, query, wall),
            (Equivocation, 0) => data.clone(),
            (Equivocation, 1) => Answer::default().encode().into(),
            _ => self.adversary.oldest.read(key, query, wall),
        };
        if told != data {
            self.acted(lie);
        }
        told
    }

    /// A newer value for an entry, with the old signature, a liar's signature or none, or with a future timestamp.
    pub(super) fn fabricated(&mut self, key: &Key, name: &[u8], value: &Bytes) -> Bytes {
        let value = forged(value);
        let (Some(write), Some(liar)) = (envelope::envelopes(&value).next(), self.adversary.nodes.iter().next()) else {
            return value;
        };
        match self.rng.below(5) {
            0 => single(write.body, &[]),
            1 => {
                let crypto = &mut self.adversary.keys[liar.0 as usize];
                single(write.body, &crypto.sign_leaves(Scheme::Ecdsa, &[crypto.leaf(key, name, write.body)])[0])
            }
            2 => super::forger::rewritten(&value, |timestamp, _| *timestamp += 3_600_000_000),
            _ => value,
        }
    }

    /// Changes an effect, and returns whether the host should still perform it.
    pub(super) fn lie_on_effect(&mut self, node: NodeId, effect: &mut Effect, is_write_back: bool) -> bool {
        match effect {
            Effect::Write(_, _, entries) => {
                let lies: &[Misbehaviour] = if is_write_back { &[SkippedWriteBack] } else { &[SilentWrite] };
                if let Some(lie) = self.choose_lie(lies) {
                    self.acted(lie);
                    entries.clear();
                }
                true
            }
            Effect::SaveHint(..) => self.choose_lie(&[ForgedHint]).map(|lie| self.acted(lie)).is_none(),
            Effect::Answer(ticket, Outcome::Relayed(reply)) => self.lie_in_shared_reply(*ticket, reply),
            Effect::Send(to, message) => self.lie_on_send(node, to, message),
            _ => true,
        }
    }

    fn lie_on_send(&mut self, node: NodeId, to: &NodeSet, message: &mut Message) -> bool {
        let lies: &[Misbehaviour] = match message {
            Message::Response { .. } => &[Silence, Delay, Garbage, AlteredRow, DamagedProof],
            Message::Compared { .. } => &[Silence, Delay, Garbage, CorruptTree, ForgedStream],
            _ => &[Silence, Delay, Garbage],
        };
        let Some(lie) = self.choose_lie(lies) else { return true };
        let before = message.clone();
        match (lie, &mut *message) {
            (AlteredRow, Message::Response { response: Response { data: Some(data), .. }, .. }) => {
                *data = self.damaged(data)
            }
            (DamagedProof, Message::Response { response: Response { statement, .. }, .. }) => {
                statement.proof = self.damaged(&statement.proof);
            }
            (CorruptTree, Message::Compared { to, root, entries, .. }) => self.corrupt_page(to, root, entries),
            (ForgedStream, Message::Compared { root, entries, .. }) => {
                root.0[0] ^= 1;
                entries.iter_mut().for_each(|(at, value)| *value = self.fabricated(&at.key, &at.name, value));
            }
            (Silence | Delay | Garbage, _) => {
                let mut bytes = Vec::new();
                message.encode(&mut bytes);
                for to in to.iter().filter(|_| lie != Silence) {
                    let (delay, bytes) = match lie {
                        Delay => (TIMEOUT.0 / 2 + self.rng.below(4 * TIMEOUT.0), bytes.clone()),
                        _ => (self.latency(), self.damaged(&bytes).to_vec()),
                    };
                    let epoch = self.host(node).metadata.topology.epoch();
                    self.schedule(delay, Event::Message(node, to, epoch, bytes));
                }
                self.acted(lie);
                return false;
            }
            _ => {}
        }
        if *message != before {
            self.acted(lie);
        }
        true
    }

    fn corrupt_page(
        &mut self,
        to: &mut Option<EntryPosition>,
        root: &mut Digest,
        entries: &mut Vec<(EntryPosition, Bytes)>,
    ) {
        root.0[0] ^= 1;
        let partition = self.rng.below(8) as i32;
        match self.rng.below(5) {
            0 => entries.clear(),
            1 => *to = Some(EntryPosition::start_of(self.key(partition))),
            2 => *to = None,
            3 => entries.reverse(),
            _ => entries.iter_mut().for_each(|(at, _)| at.key = self.key(partition)),
        }
    }

    /// The bytes with one bit flipped, cut short, or with a huge length or deep nesting spliced in.
    pub(super) fn damaged(&mut self, bytes: &[u8]) -> Bytes {
        let (mut bytes, at) = (bytes.to_vec(), self.rng.index(bytes.len()));
        match self.rng.below(8) {
            0 => bytes.truncate(at),
            1 => bytes.clear(),
            2 => drop(bytes.splice(at..at, [0xdd, 0xff, 0xff, 0xff, 0xff])),
            3 => drop(bytes.splice(at..at, [0x91; 600])),
            _ => bytes.get_mut(at).into_iter().for_each(|byte| *byte ^= 1 << self.rng.below(8)),
        }
        bytes.into()
    }
}

/// An encoded answer after `edit` has changed its entries.
pub(super) fn edited(key: &Key, query: &[u8], data: &Bytes, edit: impl FnOnce(&mut Vec<Entry>)) -> Bytes {
    let answer = Query::decode(query).and_then(|query| Answer::decode(key.table, &query, data));
    let Some(mut answer) = answer else { return data.clone() };
    edit(&mut answer.entries);
    answer.encode().into()
}

/// An encoded answer whose last entry is forged.
pub(super) fn altered(key: &Key, query: &[u8], data: &Bytes) -> Bytes {
    edited(key, query, data, |entries| _ = forge_last(entries))
}
