//! A client whose clock is minutes off and steps. It corrects the clock by a survey of the members.

use super::Setup;
use super::administrator::CLOCK_ERROR;
use super::convergence::encoded;
use super::tables::Tables;
use protocol::{Micros, Now};
use quorum::hardened::Survey;
use quorum::message::Request;
use std::sync::Arc;

/// The index of that client.
pub(super) const SHIFTED_CLIENT: usize = 1;

impl Tables {
    fn local_now(&self, client: usize) -> Now {
        self.now(self.clients[client].clock_error + self.clients[client].clock_shift)
    }

    pub(super) fn client_now(&self, client: usize) -> Now {
        let own = &self.clients[client];
        Now { mono: Micros(self.time * own.haste), ..own.clock.now(self.local_now(client)) }
    }

    /// Call it before a statement of `client`, which must wait if this returns false.
    pub(super) fn prepare_clock(&mut self, client: usize) -> bool {
        if client != SHIFTED_CLIENT || !self.options.has_shifted_clock || self.options.table.is_none() {
            return true;
        }
        let is_unchecked = self.clients[client].clock.is_in_doubt(self.local_now(client));
        if self.has_faults && (is_unchecked || self.rng.percent(2)) {
            self.clients[client].clock_shift = [0, CLOCK_ERROR, -CLOCK_ERROR][self.rng.index(3)];
        }
        self.check_clock(client)
    }

    /// Surveys the members if the client's clock is in doubt. The liars answer first, with wrong times.
    pub(super) fn check_clock(&mut self, client: usize) -> bool {
        let local = self.local_now(client);
        if !self.clients[client].clock.is_in_doubt(local) {
            return true;
        }
        let known = Arc::clone(self.clients[client].verifier.policy());
        let nonce = u128::from(self.unique()).to_be_bytes();
        let mut survey = Survey::after(Setup::trust(self.options.mutant), nonce, Arc::clone(&known));
        let request: Request = quorum::decode(survey.request()).expect("a request");
        let mut nodes = Vec::from_iter(self.nodes());
        nodes.sort_by_key(|node| !self.is_liar(*node));
        for node in nodes {
            if let Some(reply) = self.forged_attestation(node, &nonce, &known).or_else(|| self.ask(node, &request)) {
                survey.on_reply(node, Ok(&encoded(&reply)));
            }
            if survey.check_current().is_ok() {
                let own = &mut self.clients[client];
                own.verifier.update(Arc::clone(survey.newest().expect("the known policy or a newer one")));
                own.clock.check((local, local), survey.time());
                self.report.add("clocks corrected", u64::from(own.clock_shift != 0));
                return true;
            }
        }
        false
    }
}
