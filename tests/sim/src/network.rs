//! The simulated network: delay, reordering, loss, duplication, and per-transaction slow links and partitions.

use crate::checker::Rng;
use crate::faults::FaultClass;
use crate::island::Islands;
use crate::options::Options;
use crate::report::Counters;
use crate::script::{Rule, Ruling};
use protocol::message::Message;
use protocol::{NodeId, TxnId};
use std::collections::BTreeMap;

/// The delay in ticks of each delivered copy of a message. Empty if the message is lost.
pub(crate) type Deliveries = Vec<u64>;

/// The slow links of one transaction, as bit sets of senders and receivers.
type Lag = (u16, u16);

pub(crate) struct Network {
    rng: Rng,
    /// A scripted rule that takes precedence over random faults.
    pub(crate) rule: Option<Rule>,
    /// Messages held back by the script.
    pub(crate) held: Vec<(NodeId, NodeId, Message)>,
    lags: BTreeMap<TxnId, Lag>,
    pub(crate) islands: Islands,
    /// The ticks that every message between two nodes takes in addition.
    pub(crate) distance: u64,
}

impl Network {
    pub(crate) fn new(rng: Rng, options: &Options) -> Self {
        Self { rng, rule: None, held: Vec::new(), lags: BTreeMap::new(), islands: Islands::new(options), distance: 0 }
    }

    /// Decides whether and when `message` is delivered.
    pub(crate) fn deliveries(
        &mut self,
        options: &Options,
        is_faulty: bool,
        from: NodeId,
        to: NodeId,
        message: &Message,
        counters: &mut Counters,
    ) -> Deliveries {
        if let Some(rule) = &mut self.rule {
            match rule(from, to, message) {
                Ruling::Pass => {}
                Ruling::Drop => return Vec::new(),
                Ruling::Hold => {
                    self.held.push((from, to, message.clone()));
                    return Vec::new();
                }
                Ruling::Repeat { copies, first, apart } => {
                    return (0..u64::from(copies)).map(|copy| first + copy * apart).collect();
                }
            }
        }
        if from == to {
            return vec![self.rng.below(2)];
        }
        if is_faulty && self.islands.loses(options, &mut self.rng, from, to, message) {
            return Vec::new();
        }
        let mut count = |class: FaultClass| counters.add(&class.counter(), 1);
        let is_laggard = is_faulty && self.is_laggard(options, from, to, message);
        if is_laggard {
            count(FaultClass::Laggards);
        }
        if is_laggard && options.is_cut && self.rng.percent(90) {
            return Vec::new();
        }
        if is_faulty && self.rng.percent(options.drop_percent) {
            count(FaultClass::Loss);
            return Vec::new();
        }
        let mut deliveries = vec![self.delay(options, is_faulty, is_laggard)];
        if is_faulty && !is_laggard && deliveries[0] > options.base {
            count(FaultClass::Delay);
        }
        if is_faulty && self.rng.percent(options.duplicate_percent) {
            count(FaultClass::Duplication);
            deliveries.push(self.delay(options, is_faulty, is_laggard) + self.rng.below(300));
        }
        deliveries
    }

    /// Like [`Self::deliveries`], for a message that belongs to no transaction.
    pub(crate) fn plain_deliveries(&mut self, options: &Options, is_faulty: bool) -> Deliveries {
        let [is_lost, is_repeated] =
            [options.drop_percent, options.duplicate_percent].map(|percent| is_faulty && self.rng.percent(percent));
        (u8::from(is_lost)..=u8::from(is_repeated)).map(|_| self.delay(options, is_faulty, false)).collect()
    }

    fn delay(&mut self, options: &Options, is_faulty: bool, is_laggard: bool) -> u64 {
        if is_laggard && self.rng.percent(90) {
            return 20 + self.rng.below(options.slow);
        }
        if is_faulty && self.rng.percent(options.slow_percent) {
            return 1 + self.rng.below(options.slow);
        }
        1 + self.rng.below(options.base) + self.distance
    }

    fn is_laggard(&mut self, options: &Options, from: NodeId, to: NodeId, message: &Message) -> bool {
        if options.lag_percent == 0 {
            return false;
        }
        let Some(id) = message.subject() else { return false };
        let rng = &mut self.rng;
        let lag = *self.lags.entry(id).or_insert_with(|| {
            if rng.percent(options.lag_percent) { (rng.next_u64() as u16, rng.next_u64() as u16) } else { (0, 0) }
        });
        lag.0 >> (from.0 - 1) & 1 == 1 && lag.1 >> (to.0 - 1) & 1 == 1
    }
}
