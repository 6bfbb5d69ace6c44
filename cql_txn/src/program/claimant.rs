//! Decides when one request asks for a [claim](super::contention), on which partitions, and for how long.

use super::Guesser;
use super::contention::{Admission, Ask, Contention, HOLD_MIN, KeySet, Owner, SharedClaims, WAIT_MAX};
use super::fetch::Footprint;
use crate::Bound;
use cql_value::error::Error;
use protocol::{Micros, TxnKind};

/// Fewer losses may be chance, and a retry then costs less than a claim.
const LOSSES_BY_CHANCE: u32 = 2;
/// A program with a longer step cannot afford a second loss.
const SLOW_STEP: Micros = Micros::from_millis(100);
/// A write with more keys is too costly to be tried after a claim, whose owner probably makes it miss.
const FEW_KEYS: usize = 64;
/// The claim of an interactive transaction lasts twice as long after every two further conflicts, up to this many times.
const DOUBLINGS_MAX: u32 = 12;

/// The interactive transaction to which a program belongs.
#[derive(Clone, Copy, Debug)]
pub struct Interactive {
    /// See [`crate::interactive::Transaction::id`].
    pub id: [u8; 16],
    /// How many earlier attempts have failed, according to the client.
    pub losses: u32,
    /// Whether a read may leave a claim behind, which holds back writes while the client is away. If not, the read claims
    /// only after its own wrong guesses, and until its answer.
    pub may_hold: bool,
    /// Whether a read may miss the latest writes. Its client repeats a transaction that conflicts, and COMMIT checks it.
    pub may_read_near: bool,
}

/// One request's side of the claims. Dropping it releases what it has.
#[derive(Debug)]
pub(super) struct Claimant<C: SharedClaims> {
    claims: C,
    transaction: Option<Interactive>,
    is_dry_run: bool,
    /// Whether it may ask before its first loss.
    asks_early: bool,
    /// The longest turn of an interactive transaction.
    turn_max: Micros,
    owner: Option<Owner>,
    has_joined: bool,
    /// What it has asked for.
    keys: KeySet,
    losses: u32,
    /// Whether the last attempt was one of them.
    has_lost: bool,
    /// A step is a guess with its transaction.
    step_began: Micros,
    longest_step: Micros,
}

impl<C: SharedClaims> Claimant<C> {
    pub(super) fn new(claims: C, transaction: Option<Interactive>, kind: TxnKind, timeout: Micros) -> Self {
        let asks_early = kind == TxnKind::Write || transaction.is_none_or(|transaction| transaction.may_hold);
        let transaction = transaction.filter(|_| asks_early);
        Self {
            claims,
            asks_early,
            // A program that waits for the whole turn keeps half of its time for guesses.
            turn_max: WAIT_MAX.max(Micros(timeout.0 / 8 * 3)),
            transaction,
            is_dry_run: transaction.is_some() && kind == TxnKind::Read,
            owner: transaction.map(|transaction| Owner::of_transaction(transaction.id)),
            has_joined: false,
            keys: KeySet::default(),
            losses: transaction.map_or(0, |transaction| transaction.losses),
            has_lost: false,
            step_began: Micros(0),
            longest_step: Micros(0),
        }
    }

    pub(super) fn claims(&self) -> &C {
        &self.claims
    }

    pub(super) fn owner(&self) -> Option<Owner> {
        self.owner
    }

    pub(super) fn has_joined(&self) -> bool {
        self.has_joined
    }

    pub(super) fn is_dry_run(&self) -> bool {
        self.is_dry_run
    }

    /// Counts the miss of a guess that was made from stored rows, which another transaction must have changed.
    pub(super) fn on_loss(&mut self) {
        self.losses = self.losses.saturating_add(1);
        self.has_lost = true;
    }

    /// Returns whether the request must wait before it guesses.
    pub(super) fn before_guess(&mut self, now: Micros, guesser: &Guesser) -> Result<bool, Error> {
        self.longest_step = self.longest_step.max(now - self.step_began);
        self.step_began = now;
        if !std::mem::take(&mut self.has_lost) {
            return Ok(false);
        }
        if self.has_joined {
            // A later row of a chain may be the one that changes.
            return Ok(self.ask(&guesser.missed_keys(), guesser));
        }
        let keys = guesser.first_keys()?;
        Ok((self.longest_step >= SLOW_STEP || self.wants(&keys)) && self.ask(&keys, guesser))
    }

    /// Returns whether the request must wait instead of submitting `bound`.
    pub(super) fn before_submit(&mut self, bound: &Bound, guesser: &Guesser) -> Result<bool, Error> {
        let is_known = || self.claims.summary().may_contain(&bound.keys);
        if self.is_dry_run {
            if self.losses < LOSSES_BY_CHANCE && !is_known() {
                return Ok(false);
            }
            // COMMIT checks all that a trial reads.
            let keys = KeySet::of(&bound.keys);
            return Ok(!self.keys.covers(&keys) && self.wants(&keys) && self.ask(&keys, guesser));
        }
        if !(self.has_joined || self.asks_early && is_known()) {
            return Ok(false);
        }
        if let Some(owner) = self.owner {
            self.claims.with(|claims| claims.prolong(owner));
            return Ok(false);
        }
        let keys = KeySet::of(&bound.keys);
        let is_large = bound.kind == TxnKind::Write && bound.keys.len() > FEW_KEYS;
        let must_queue = is_large && self.claims.with(|claims| claims.is_claimed(&keys));
        if !(guesser.may_miss() && (must_queue || self.wants(&keys))) {
            return Ok(false);
        }
        let keys = if guesser.is_scouting() { keys } else { guesser.first_keys()? };
        Ok(!keys.is_empty() && self.ask(&keys, guesser))
    }

    fn wants(&self, keys: &KeySet) -> bool {
        self.losses >= LOSSES_BY_CHANCE
            || match self.claims.with(|claims| claims.contention(keys)) {
                Contention::None => false,
                Contention::Recent => self.losses > 0,
                Contention::Hot => true,
            }
    }

    fn ask(&mut self, keys: &KeySet, guesser: &Guesser) -> bool {
        self.keys = self.keys.union(keys);
        let conflicts = self.transaction.map_or(0, |transaction| transaction.losses);
        let for_client = Micros(HOLD_MIN.0 << (conflicts.saturating_sub(LOSSES_BY_CHANCE) / 2).min(DOUBLINGS_MAX));
        let for_step = if self.is_dry_run { Micros(0) } else { self.longest_step + self.longest_step };
        let mut ask = Ask {
            keys: self.keys.clone(),
            losses: self.losses,
            hold: for_client.min(self.turn_max).max(for_step.min(WAIT_MAX)),
            is_dry_run: self.is_dry_run,
            // A guess cannot tell whether a COMMIT will conflict.
            program: if self.transaction.is_none() { guesser.for_claim_group() } else { None },
        };
        self.claims.with(|claims| {
            // A turn has room for a read and a write.
            ask.hold = ask.hold.max((HOLD_MIN + claims.distance() + claims.distance()).min(WAIT_MAX));
            let owner = *self.owner.get_or_insert_with(|| claims.new_owner());
            if self.has_joined {
                claims.ask(owner, ask);
            } else {
                self.has_joined = claims.join(owner, ask);
            }
        });
        self.has_joined
    }

    /// `None` while the request waits.
    pub(super) fn take_admission(&mut self, now: Micros) -> Option<Admission> {
        self.step_began = now;
        self.claims.with(|claims| claims.take_admission(self.owner?))
    }

    pub(super) fn share(&self, footprints: Vec<Footprint>) {
        let owner = self.owner.expect("a leader has asked");
        self.claims.with(|claims| claims.share(owner, footprints));
    }
}

impl<C: SharedClaims> Drop for Claimant<C> {
    fn drop(&mut self) {
        if let Some(owner) = self.owner.filter(|_| self.has_joined && !std::thread::panicking()) {
            self.claims.with(|claims| claims.leave(owner));
        }
    }
}
