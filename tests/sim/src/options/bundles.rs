//! The runs in which coordinators form bundles, and the bursts of client requests that make them do so.

use super::{Generator, Language, Options, Overrides};
use crate::checker::Rng;
use crate::faults::{Fault, FaultClass, Planned, Tail};
use crate::layout::Layout;
use crate::world::stream;
use protocol::NodeId;

/// Percentages of the runs without an island, and of those with one.
const BUNDLES_PERCENT: u32 = 90;
const ISLAND_PERCENT: u32 = 30;
/// Of the runs with bundles: those with many clients that queue at their keys, and those whose bundles have the first format.
const QUEUES_PERCENT: u32 = 12;
const OLD_PERCENT: u32 = 10;
/// Of those too: the runs with busy workers, and those that encode their messages and deltas.
const BUSY_PERCENT: u32 = 20;
const ENCODINGS_PERCENT: u32 = 10;
/// Of those too: the runs in which busy workers bundle many transactions across replica sets.
const WIDE_PERCENT: u32 = 30;
/// Of the transactions in such a run: those with several keys, at least.
const SPANNING_PERCENT: u32 = 80;
/// Of the storms with bundles whose two shards have different replicas.
const OUTAGE_PERCENT: u32 = 60;

/// An island run keeps its clients as they are, and gets this many more that send a burst.
const ISLAND_CLIENTS: u32 = 3;

/// The ticks between two bursts. Each goes to one node.
const BURST_TICKS: u64 = 64;

impl Options {
    pub(super) fn with_bundles(mut self, seed: u64, overrides: &Overrides) -> Self {
        let rng = &mut stream(seed, 93);
        let percent = if self.has_island() { ISLAND_PERCENT } else { BUNDLES_PERCENT };
        self.has_bundles = overrides.has_bundles.unwrap_or(rng.percent(percent));
        if !self.has_bundles {
            return self;
        }
        if self.has_island() {
            self.client_count += ISLAND_CLIENTS;
            self.txn_count += ISLAND_CLIENTS;
            return self;
        }
        if rng.percent(QUEUES_PERCENT) {
            self.client_count = self.client_count.max(8 + rng.below(12) as u32);
            self.txn_count = self.txn_count.max(2 * self.client_count);
            self.key_in_flight_max = [1, 1, 2][rng.index(3)];
        } else {
            self.client_count = self.client_count.max(6 + rng.below(5) as u32);
            self.txn_count = self.txn_count.max(self.client_count + rng.below(6) as u32);
        }
        self.under_way_max = [0, 0, 4][rng.index(3)];
        if self.can_lose_one_shard() && overrides.has_holds != Some(false) && rng.percent(OUTAGE_PERCENT) {
            self.add_shard_outage(rng);
        }
        // A hold checks that no key waits for another member's, which the first format of bundles does not promise.
        self.has_old_bundles = !self.has_holds && rng.percent(OLD_PERCENT);
        self.has_busy_workers = rng.percent(BUSY_PERCENT);
        self.has_encodings = rng.percent(ENCODINGS_PERCENT);
        self.has_wide_bundles = overrides.mutant.is_none() && rng.percent(WIDE_PERCENT);
        // The generator may have ruled out transactions across a shard with one replica.
        if self.has_wide_bundles && self.layout != Layout::PairAndSingle {
            self.multi_percent = self.multi_percent.max(SPANNING_PERCENT);
            self.txn_count = self.txn_count.max(3 * self.client_count);
        }
        self
    }

    /// Whether this is a storm in which the second shard can lose its majority while the first keeps its own.
    pub(crate) fn can_lose_one_shard(&self) -> bool {
        let shards = self.layout.shards();
        let has_two_triples =
            matches!(&shards[..], [first, second] if first.len() == 3 && second.len() == 3 && first != second);
        self.generator == Generator::Storm && has_two_triples
    }

    /// Kills the last two nodes while transactions on both shards are in flight, and checks progress meanwhile.
    fn add_shard_outage(&mut self, rng: &mut Rng) {
        let at = self.burst_start() + rng.below(80);
        let last = self.layout.node_count();
        for node in [last - 1, last].map(NodeId) {
            let fault = Fault::Crash { tail: Tail::Kept, down: Some(200 + rng.below(200)) };
            self.storm.planned.push(Planned { at, node, fault, class: FaultClass::Kill });
        }
        self.has_holds = true;
        self.is_eager &= !self.is_privileged;
        if matches!(self.language, Language::ListAppend) {
            self.keys = [0b0111, 0b1111][rng.index(2)];
        }
    }

    /// Whether `client` sends its requests together with others. A bundle forms only in one turn of one coordinator.
    /// The other clients follow an answer at once, which tests the order in real time.
    fn sends_bursts(&self, client: u32) -> bool {
        let is_chosen = if self.has_island() { client + ISLAND_CLIENTS >= self.client_count } else { client % 6 != 3 };
        self.has_bundles && is_chosen
    }

    /// The tick of the first burst. Like the nodes that get the bursts, it varies between runs with the end of the faults.
    fn burst_start(&self) -> u64 {
        self.fault_end % 40
    }

    /// The tick at which `client` begins, which is `drawn` unless it joins a burst.
    pub(crate) fn start_of(&self, client: u32, drawn: u64) -> u64 {
        if self.sends_bursts(client) { self.burst_start() } else { drawn }
    }

    /// The pause of `client` from `tick` on. It is stretched until the next burst.
    pub(crate) fn pause_of(&self, client: u32, tick: u64, drawn: u64) -> u64 {
        if !self.sends_bursts(client) {
            return drawn;
        }
        let bursts_apart =
            if drawn < BURST_TICKS { BURST_TICKS } else { (self.pause / 2 + 1).next_multiple_of(BURST_TICKS) };
        (tick + drawn).next_multiple_of(bursts_apart) - tick
    }

    /// The node of `up` to which `client` sends a request at `tick`, which is `drawn` unless it joins a burst.
    pub(crate) fn node_of(&self, client: u32, tick: u64, up: &[NodeId], drawn: NodeId) -> NodeId {
        if !self.sends_bursts(client) {
            return drawn;
        }
        up[stream(self.fault_end, tick / BURST_TICKS).index(up.len())]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wide_bundles_add_no_transactions_across_a_shard_that_may_be_lost() {
        let overrides = Overrides {
            generator: Some(Generator::LostDisk),
            layout: Some(Layout::PairAndSingle),
            ..Overrides::default()
        };
        let runs = Vec::from_iter((1..50).map(|seed| Options::of_seed(seed, &overrides)));
        assert!(runs.iter().any(|options| options.has_wide_bundles));
        assert!(runs.iter().all(|options| options.multi_percent == 0));
    }
}
