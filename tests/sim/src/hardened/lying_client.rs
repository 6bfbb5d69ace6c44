//! The lies of a client that holds a valid key.

use super::Misbehaviour::{self, *};
use super::administrator::is_void;
use super::convergence::encoded;
use super::forger::{rewritten, single};
use super::lying_proxy::{high_s_twin, with_proofs};
use super::setup::{LYING_CLIENT, SKEW_MS};
use super::statement::{ROWS, Statement};
use super::tables::{MILLISECOND, PARTITIONS, SECOND, Tables};
use protocol::{Bytes, NodeSet};
use quorum::hardened::{Scheme, Verifier, envelope, faults_tolerated};
use quorum::message::{Auth, Request, Write};
use quorum::{Node, RunStep, Submission};
use std::sync::Arc;

const FLOOD: usize = 20;

impl Tables {
    fn rogue(&mut self) -> &mut Verifier {
        &mut self.clients[LYING_CLIENT as usize - 1].verifier
    }

    pub(super) fn lie_as_client(&mut self, lie: Misbehaviour) {
        let has_heard =
            |node| self.host(node).node.as_ref().and_then(Node::policy).is_some_and(|of| is_void(of, self.table));
        let is_known_revoked = self.nodes().all(has_heard);
        let is_revoked = self.administrator.has_revoked;
        let is_frozen = self.policy.has_frozen() || is_void(&self.policy, self.table);
        let wall = self.now(0).wall.0;
        let partition = self.rng.below(PARTITIONS as u64) as i32;
        let (row, choice) = (self.rng.below(ROWS as u64) as i32, self.rng.below(4));
        let (timestamp, is_valid) = match (lie, choice) {
            (BadTimestamp, 0) => (wall + 3600 * SECOND, false),
            (BadTimestamp, 1) => (i64::MAX.cast_unsigned(), false),
            (BadTimestamp, 2) => (u64::MAX, false),
            (BadTimestamp, _) => (wall + u64::from(SKEW_MS - 1) * MILLISECOND, true),
            // A timestamp from before the revocation.
            (Revoked, 0) if is_frozen => (wall - self.time, true),
            _ => (wall, !matches!(lie, WrongSignature | SignatureFlood)),
        };
        if is_known_revoked || self.options.moves > 0 || (is_frozen && self.rng.percent(20)) {
            let policy = Arc::clone(&self.policy);
            self.rogue().update(policy);
        }
        for _ in 0..if lie == SplitBrain { 2 } else { 1 } {
            let statement = match choice {
                0 if lie == WrongSignature => Statement::DeletePartition,
                _ => Statement::Insert { row, value: self.unique().cast_signed() },
            };
            let mut write = self.signed_write((partition, statement), timestamp);
            if matches!(lie, WrongSignature | SignatureFlood) {
                write.entries.iter_mut().for_each(|(_, value)| *value = with_proofs(value, high_s_twin));
            }
            if is_valid && !is_revoked {
                self.history.begin(partition, statement, timestamp);
            }
            // A replica that has missed the revocation may store the write, but no client may read it.
            if is_valid && !is_known_revoked {
                self.permit(&write.key, &write.entries);
            }
            let accomplice = self.adversary.nodes.iter().next();
            if let Some(liar) = accomplice.filter(|_| lie == Revoked && is_frozen) {
                self.host_mut(liar).store.write(&write.key, &write.entries);
                self.adversary.oldest.write(&write.key, &write.entries);
                self.inject_write(liar, Write { is_relayed: true, ..write.clone() });
            }
            // A write-back has no author whose grant a replica could check.
            write.is_relayed = lie == Revoked && is_frozen && choice % 2 == 0;
            let wrong_seals = match lie {
                WrongSeal => 1,
                WrongSeals => faults_tolerated(self.options.replicas) + 1 + choice as usize,
                SignatureFlood => usize::MAX,
                Revoked if self.rng.percent(30) => usize::MAX,
                _ => 0,
            };
            self.seal(&mut write, wrong_seals);
            let request = encoded(&Request::Write { write, needed: 1, avoid: NodeSet::new() });
            let (proxy, submission) =
                (self.any_correct_node(), Submission::Relay { request, is_operator: false, connection: 0 });
            for _ in 0..if lie == SignatureFlood && choice == 0 { FLOOD } else { 1 } {
                let ticket = self.unique();
                self.send_request(proxy, ticket, &submission);
            }
        }
        if lie != Revoked || is_frozen {
            self.acted(lie);
        }
    }

    /// A write with any timestamp, even one that a verifier refuses to sign.
    fn signed_write(&mut self, (partition, statement): (i32, Statement), timestamp: u64) -> Write {
        let (wall, key) = (self.now(0).wall, self.key(partition));
        let step = self.planner.run(partition, statement, wall, timestamp.min(i64::MAX.cast_unsigned())).step();
        let Ok(RunStep::Done(mut executed)) = step else { panic!("{statement:?} gave {step:?}") };
        let verifier = self.rogue();
        let unsigned = verifier.prepare(&key, executed.changes.remove(&0).expect("a change")).expect("a small change");
        let mut entries = verifier.sign(&[unsigned], usize::MAX).remove(0);
        for (name, value) in entries.iter_mut().filter(|_| timestamp.cast_signed() < 0) {
            let negative = rewritten(value, |own, _| *own = timestamp);
            let body = envelope::envelopes(&negative).next().expect("one write").body;
            let leaf = verifier.crypto.leaf(&key, name, body);
            *value = single(body, &verifier.crypto.sign_leaves(Scheme::Ecdsa, &[leaf])[0]);
        }
        Write { key, entries, is_relayed: false, auth: None }
    }

    /// Adds the MAC vector, in which the first `wrong` MACs are wrong.
    fn seal(&mut self, write: &mut Write, wrong: usize) {
        let (wall, verifier) = (self.now(0).wall, self.rogue());
        let policy = Arc::clone(verifier.policy());
        let version = policy.rules(write.key.table).expect("the table of the workload").version;
        let mut auth = Auth { client: LYING_CLIENT, version, seals: Vec::new() };
        let digest = verifier.crypto.write_digest(write, &auth);
        for (index, node) in policy.replicas(&write.key, wall).into_iter().enumerate() {
            let seal = verifier.crypto.seal(&policy, LYING_CLIENT, node, &digest);
            auth.seals.push((node, if index < wrong { Bytes::copy_of(&[0; 16]) } else { seal }));
        }
        write.auth = Some(auth);
    }
}
