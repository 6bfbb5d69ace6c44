//! The configurations of a run's state machines.

use super::{Options, TICK};
use command_store::{BacklogLimits, ProgressConfig, StoreConfig};
use coordinator::{CoordinatorConfig, Privileged};
use protocol::{Micros, NodeId, StoreId};
use std::sync::Arc;

impl Options {
    pub(crate) fn store_config(&self, node: NodeId, store: StoreId) -> StoreConfig {
        let ticks = |ticks: u64| Micros(ticks * TICK);
        StoreConfig {
            node,
            store,
            slices: self.slices(),
            topology: Arc::clone(&self.topology),
            pre_accept_timeout: ticks(self.expire),
            max_clock_skew: self.max_clock_skew(),
            reorder_window: ticks(self.reorder),
            elide: self.is_elided,
            backlog: match self.sheds {
                true => BacklogLimits {
                    count_min: 1,
                    count_max: 3,
                    age_max: ticks(40),
                    age_sum_max: ticks(60),
                    ..BacklogLimits::default()
                },
                false => BacklogLimits::default(),
            },
            evict: self.is_evicted,
            period: ticks(self.period),
            progress: if self.extremes.has_default_timers {
                ProgressConfig::default()
            } else {
                ProgressConfig {
                    delay: ticks(self.progress),
                    blocked_delay: ticks(self.progress / 2),
                    stagger: ticks(self.progress / 3),
                    delay_max: ticks(self.progress * 12),
                }
            },
        }
    }

    pub(crate) fn coordinator_config(&self, node: NodeId) -> CoordinatorConfig {
        let ticks = |ticks: u64| Micros(ticks * TICK);
        let default = CoordinatorConfig::new(node, Arc::clone(&self.topology));
        let timer = |default, drawn| if self.extremes.has_default_timers { default } else { ticks(drawn) };
        CoordinatorConfig {
            slow_pre_accept: timer(default.slow_pre_accept, self.timeout),
            slow_read: timer(default.slow_read, self.timeout),
            rpc_timeout: timer(default.rpc_timeout, self.timeout * 3 / 2),
            client_deadline: ticks(self.deadline),
            sync_point_lag: ticks(self.lag),
            period: ticks(self.period),
            fast_path: self.is_fast,
            medium_path: self.is_medium,
            thrifty_stable: self.is_thrifty,
            // The simulated values are short.
            omitted_bytes_min: 4,
            ephemeral_reads: self.is_ephemeral,
            privileged: match (self.is_privileged, self.spares_laggards) {
                (false, _) => Privileged::Never,
                (true, false) => Privileged::Always,
                (true, true) => Privileged::AsNeeded,
            },
            privileged_with_deps: self.counts_deps,
            spares_laggards: self.spares_laggards,
            eager_recovery: self.is_eager,
            inform_delay: ticks(2),
            bundle_wait: ticks(8),
            max_clock_skew: self.max_clock_skew(),
            unheard_after: ticks(self.expire + self.skew),
            inquiries_max: self.inquiries_max,
            range_keys_min: 1,
            splits_bundles: !self.has_old_bundles,
            bundle_max: if self.has_bundles { 6 } else { 1 },
            key_in_flight_max: if self.key_in_flight_max == 0 { usize::MAX } else { self.key_in_flight_max },
            active_max: if self.under_way_max == 0 { usize::MAX } else { self.under_way_max },
            key_waiting_max: if self.sheds { 2 } else { usize::MAX },
            ..default
        }
    }
}
