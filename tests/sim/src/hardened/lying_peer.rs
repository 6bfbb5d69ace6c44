//! The messages that a lying node sends unasked.

use super::Misbehaviour::{self, *};
use super::setup::KEYS;
use super::tables::{Event, MILLISECOND, Tables};
use protocol::{NodeId, TableId};
use quorum::hardened::Draft;
use quorum::hardened::envelope::{self, Envelope};
use quorum::message::{Message, Write};

const UNASKED: &[Misbehaviour] = &[PoisonedRepair, ReplayedWrite, ForgedHint, ForgedPolicy, CorruptTree, ForgedStream];

impl Tables {
    pub(super) fn attack(&mut self) {
        if self.adversary.intensity == 0 {
            return;
        }
        if let Some(lie) = self.choose_lie(Misbehaviour::OF_CLIENT) {
            self.lie_as_client(lie);
        }
        let liar = self.adversary.nodes.iter().nth(self.rng.index(self.adversary.nodes.len()));
        match liar.zip(self.choose_lie(UNASKED)) {
            Some((liar, ForgedPolicy)) => self.forge_policy(liar),
            // These lies need a repair to occur in.
            Some((_, CorruptTree | ForgedStream)) if self.rng.percent(30) => {
                let node = self.any_correct_node();
                self.begin_repair(node);
            }
            Some((liar, lie @ (PoisonedRepair | ReplayedWrite | ForgedHint))) => self.resend(liar, lie),
            _ => {}
        }
        // The rate falls with time, so that a run with many timeouts does not consist of attacks.
        let pause = self.rng.below(60 * MILLISECOND + self.time / 8);
        self.schedule(pause, Event::Attack);
    }

    pub(super) fn other_table(&self) -> TableId {
        self.policy.definitions().table("h", "other").expect("the second hardened table").id
    }

    pub(super) fn remembered_write(&mut self) -> Option<Write> {
        self.adversary.writes.get(self.rng.index(self.adversary.writes.len())).cloned()
    }

    /// Sends a write to one correct node.
    pub(super) fn inject_write(&mut self, liar: NodeId, write: Write) {
        let (id, to) = (u64::MAX - self.unique(), self.any_correct_node());
        self.send(liar, to, &Message::Write { id, write });
    }

    fn resend(&mut self, liar: NodeId, lie: Misbehaviour) {
        let Some(mut write) = self.remembered_write() else { return };
        let Some((name, value)) = write.entries.last_mut() else { return };
        match (lie, self.rng.below(4)) {
            (ReplayedWrite, 0) => write.key.table = self.other_table(),
            // One entry with a write and another that it supersedes.
            (ReplayedWrite, 1 | 2) => {
                let oldest = self.adversary.oldest.0.get(&write.key).and_then(|rows| rows.0.get(name));
                let both = oldest.into_iter().chain([&*value]).flat_map(|of| envelope::envelopes(of));
                let mut both: Vec<Envelope<'_>> = both.collect();
                both.sort_unstable();
                both.dedup();
                *value = envelope::entry(both.into_iter()).unwrap_or_default();
                (write.auth, write.is_relayed) = (None, true);
            }
            (ReplayedWrite, _) => {}
            (_, 0) => *value = self.damaged(value),
            _ => *value = self.fabricated(&write.key, name, value),
        }
        if lie == PoisonedRepair {
            (write.auth, write.is_relayed) = (None, true);
        }
        self.acted(lie);
        self.inject_write(liar, write);
    }

    fn forge_policy(&mut self, liar: NodeId) {
        let message = match self.rng.below(5) {
            0 => Message::Epoch(u64::MAX),
            1 => Message::Epoch(0),
            2 => Message::Policy(self.setup.policy.signed().clone()),
            3 => Message::Policy(self.damaged(&self.policy.signed().clone())),
            _ => Message::Policy(
                Draft::after(&self.policy).sign(&KEYS.impostor).expect("a small policy").signed().clone(),
            ),
        };
        let to = self.any_correct_node();
        self.acted(ForgedPolicy);
        self.send(liar, to, &message);
    }
}
