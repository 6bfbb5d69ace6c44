//! Request ids in the simulator: clients resend a statement with the same id, and it must take effect once.

use super::reference::{Reference, Replayed};
use super::table::Table;
use super::{Cql, Sent, Text};
use crate::checker::Rng;
use crate::options::Options;
use crate::report::Counters;
use cql_txn::{Bound, Once};
use protocol::TxnKind;
use std::collections::BTreeMap;

/// Request id retention in seconds; longer than any run.
const RETENTION: u32 = 1 << 20;

/// Derives a second RNG without advancing `rng`.
pub(super) fn forked(rng: &Rng) -> Rng {
    Rng::resumed(rng.state().map(|word| word ^ 0x6a09_e667_f3bc_c908))
}

impl Cql {
    /// A client's next request, which may be a retry of one in `sent`. Fails like [`Cql::draw_statement`].
    pub(crate) fn draw_request(
        &self,
        rng: &mut Rng,
        options: &Options,
        counters: &mut Counters,
        sent: &[Sent],
    ) -> Result<(Sent, Bound), String> {
        let mut forked = forked(rng);
        let guarded: Vec<&Sent> = sent.iter().filter(|sent| sent.once.is_some()).collect();
        if !guarded.is_empty() && forked.percent(25) {
            rng.next_u64();
            let again = guarded[forked.index(guarded.len())];
            return self.guarded(&again.text, again.once);
        }
        let (plain, bound) = self.draw_statement(rng, options, counters)?;
        if !self.has_request_ids || bound.kind != TxnKind::Write || forked.percent(50) {
            return Ok((plain, bound));
        }
        let own = (sent.len() as u128).to_be_bytes();
        // Sometimes reuse the id of a different statement, which must be refused.
        let taken = guarded.last().and_then(|other| other.once).filter(|_| forked.percent(10));
        let request_id = taken.map_or(own, |taken| taken.request_id);
        self.guarded(&plain.text, Some(Once { request_id, statement: own, retention: RETENTION }))
    }

    fn guarded(&self, text: &Text, once: Option<Once>) -> Result<(Sent, Bound), String> {
        let refused = |error: &dyn std::fmt::Display| format!("`{text}` with a request id is refused: {error}");
        let (statement, bound) = self.compile(text).map_err(|(_, error)| refused(&error))?;
        let bound = match &once {
            Some(once) => bound.once(once).map_err(|error| refused(&error))?,
            None => bound,
        };
        Ok((Sent { once, ..Sent::of(text.clone(), statement, &bound) }, bound))
    }
}

/// The reference interpreter, with its result for each request id.
#[derive(Clone)]
pub(super) struct Replayer<'t> {
    pub(super) reference: Reference<'t>,
    answered: BTreeMap<[u8; 16], ([u8; 16], Replayed)>,
}

impl<'t> Replayer<'t> {
    pub(super) fn new(tables: &'t [Table]) -> Self {
        Self { reference: Reference::new(tables), answered: BTreeMap::new() }
    }

    /// Executes `sent` at `time`, unless its request id was seen before. Fails if the reference does not support the
    /// statement.
    pub(super) fn run(&mut self, sent: &Sent, time: i64, counters: &mut Counters) -> Result<Replayed, &'static str> {
        let known = sent.once.and_then(|once| Some((once, self.answered.get(&once.request_id)?)));
        if let Some((once, (statement, first))) = known {
            counters.add("cql request sent again", 1);
            return Ok(if *statement == once.statement { first.clone() } else { Replayed::refused(None) });
        }
        self.reference.checks_conditions = !sent.is_read;
        let replayed = self.reference.run(&sent.statement, &sent.text.binds, time)?;
        if let Some(once) = sent.once {
            self.answered.insert(once.request_id, (once.statement, replayed.clone()));
        }
        Ok(replayed)
    }
}
