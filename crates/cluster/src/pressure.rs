//! The journal pressure that a node reports. Its agent fences the replicas that hold garbage collection back when any
//! node's pressure is high enough.

use crate::{Config, Pressure};
use protocol::{Hlc, Micros};

/// How much new work the journal's free space allows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum JournalSpace {
    /// All work.
    Ample,
    /// Only the transactions in flight.
    Scarce,
    /// Only the node's own records.
    Exhausted,
}

/// The state of a node's journal and garbage collection.
#[derive(Clone, Copy, Debug)]
pub struct JournalUsage {
    /// The free space, which a full disk also reduces.
    pub space: JournalSpace,
    /// The size of the segments that compaction has not deleted.
    pub live_bytes: u64,
    /// The configured limit of `live_bytes`.
    pub max_bytes: u64,
    /// What the node's memory calls for, if garbage collection is stalled. A store indexes each transaction until then.
    pub memory: Pressure,
    /// The lowest GC watermark of the node's stores; `None` if they report none.
    pub gc_before: Option<Hlc>,
}

impl JournalUsage {
    /// The pressure at wall-clock time `wall`.
    pub fn pressure(self, config: &Config, wall: Micros) -> Pressure {
        let (sync_point_margin, _) = config.sync_point;
        let lag_max = sync_point_margin + config.fence_after;
        let is_gc_stalled = self.gc_before.is_some_and(|watermark| watermark.0 + lag_max.0 <= wall.0);
        if !is_gc_stalled {
            // A small journal may be full although garbage collection keeps up. Fencing would free nothing.
            Pressure::Low
        } else if self.space != JournalSpace::Ample || self.live_bytes >= self.max_bytes / 4 * 3 {
            Pressure::Critical
        } else if self.live_bytes >= self.max_bytes / 2 {
            self.memory.max(Pressure::High)
        } else {
            self.memory
        }
    }
}

#[cfg(test)]
mod tests {
    use super::JournalSpace::{Ample, Exhausted, Scarce};
    use super::*;
    use Pressure::{Critical, High, Low};
    use protocol::NodeId;

    /// The pressure at time 100 on a journal of 1,000 bytes, whose watermark may trail by 30.
    fn pressure(space: JournalSpace, live_bytes: u64, gc_before: Option<u64>) -> Pressure {
        with_memory(Low, space, live_bytes, gc_before)
    }

    fn with_memory(memory: Pressure, space: JournalSpace, live_bytes: u64, gc_before: Option<u64>) -> Pressure {
        let config = Config {
            node: NodeId(1),
            heartbeat: Micros(1),
            fence_after: Micros(20),
            stream_rate: 1,
            stream_flush: 1,
            copysets: None,
            sync_point: (Micros(10), Micros(1)),
        };
        let usage = JournalUsage { space, live_bytes, max_bytes: 1000, memory, gc_before: gc_before.map(Hlc) };
        usage.pressure(&config, Micros(100))
    }

    #[test]
    fn pressure_rises_with_the_journal_while_garbage_collection_is_stalled() {
        assert_eq!([499, 500, 749, 750].map(|used| pressure(Ample, used, Some(70))), [Low, High, High, Critical]);
        assert_eq!(pressure(Scarce, 0, Some(70)), Critical);
    }

    #[test]
    fn a_lack_of_memory_is_pressure_only_while_garbage_collection_is_stalled() {
        assert_eq!([70, 71].map(|gc_before| with_memory(High, Ample, 0, Some(gc_before))), [High, Low]);
        assert_eq!(with_memory(Critical, Ample, 500, Some(70)), Critical);
    }

    #[test]
    fn a_full_journal_is_no_pressure_while_garbage_collection_keeps_up() {
        assert_eq!(pressure(Exhausted, 1000, Some(71)), Low);
        assert_eq!(pressure(Exhausted, 1000, None), Low);
    }
}
