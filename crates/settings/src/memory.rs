//! Divides `[node] memory_max` among the settings that bound a node's caches, buffers and queues.

use super::Config;
use protocol::NodeId;

/// The smallest `[node] memory_max`.
pub(crate) const MEMORY_MIN: u64 = 256 << 20;

/// The memory for which the defaults are chosen. They leave about a quarter of it for what has no bound of its own.
const DEFAULTS_NEED: u64 = 8 << 30;

const MIB: u64 = 1 << 20;

/// Parses a value like that of `[node] memory_max`.
pub fn parse_memory(text: &str) -> Result<u64, String> {
    let bytes = crate::units::size::parse(text)?;
    if bytes < MEMORY_MIN { Err(format!("it must be at least {}MiB", MEMORY_MIN / MIB)) } else { Ok(bytes) }
}

impl Config {
    /// Fixes the memory of `node`, and sets each bound that has its default to its share of that memory. `available`
    /// is the memory of the host, if it is known.
    pub fn fit_memory(&mut self, node: NodeId, available: Option<u64>) {
        let own_part = available.map(|bytes| (bytes / self.nodes_on_host(node) as u64 / MIB * MIB).max(MEMORY_MIN));
        self.node.memory_max = self.node.memory_max.or(own_part);
        let Some(limit) = self.node.memory_max else { return };
        if limit >= DEFAULTS_NEED {
            return self.grow_caches(limit);
        }
        let fit = |setting: &mut u64, default: u64, least: u64| {
            if *setting == default {
                let share = default / MIB * limit / DEFAULTS_NEED * MIB;
                *setting = share.max(least).min(default);
            }
        };
        let defaults = Self::default();
        fit(&mut self.rows.memory_max, defaults.rows.memory_max, 0);
        fit(&mut self.quorum.memory_max, defaults.quorum.memory_max, 0);
        let port = &mut self.client_port;
        fit(&mut port.in_flight_memory_max, defaults.client_port.in_flight_memory_max, 0);
        fit(&mut port.input_max, defaults.client_port.input_max, port.envelope_max);
        // A client that has paused its reading can still be sent the largest result.
        let one_client = self.limits.result_max.saturating_mul(2).saturating_add(port.output_pause);
        fit(&mut port.output_max, defaults.client_port.output_max, one_client);
        fit(&mut port.output_total_max, defaults.client_port.output_total_max, port.output_max);
    }

    /// Longer queues would only add delay, so only the caches grow. An operator who has sized one of them has counted on
    /// the default of the other.
    fn grow_caches(&mut self, limit: u64) {
        let defaults = Self::default();
        if !self.written.cache_size
            && self.rows.memory_max == defaults.rows.memory_max
            && self.quorum.memory_max == defaults.quorum.memory_max
        {
            for cache in [&mut self.rows.memory_max, &mut self.quorum.memory_max] {
                *cache = limit / (DEFAULTS_NEED / *cache) / MIB * MIB;
            }
        }
    }

    /// `[node] memory_max` in bytes, or the memory for which the defaults are chosen if the node's is unknown.
    pub fn planned_memory(&self) -> usize {
        usize::try_from(self.node.memory_max.unwrap_or(DEFAULTS_NEED)).unwrap_or(usize::MAX)
    }

    /// `[limits] row_max` in bytes. By default the largest value fits on the disk and in both write buffers.
    pub fn row_max(&self) -> usize {
        let default = (self.planned_memory() as u64 / 32).max(3 * crate::validate::TXN_MAX);
        usize::try_from(self.limits.row_max.unwrap_or(default)).unwrap_or(usize::MAX)
    }

    /// The sum of the bounds that [`Self::fit_memory`] divides the memory among.
    pub fn memory_shares(&self) -> u64 {
        let port = &self.client_port;
        let shares = [
            self.rows.memory_max,
            self.quorum_memory_max(),
            port.in_flight_memory_max,
            port.input_max,
            port.output_total_max,
        ];
        shares.into_iter().fold(0, u64::saturating_add)
    }

    /// The bound for quorum and hardened tables together. Each kind has a store of its own.
    pub fn quorum_memory_max(&self) -> u64 {
        self.quorum.memory_max.saturating_mul(2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    /// The first of three nodes on one host.
    fn fitted(more: &str, available: Option<u64>) -> Config {
        let text = format!("{}\n{more}\n", include_str!("../../../config/three-node.toml"));
        let mut config = Config::from_text("a", &text).expect("valid");
        config.fit_memory(NodeId(1), available);
        config.check().expect("still valid");
        config
    }

    #[test]
    fn the_shares_fit_every_limit_and_leave_a_margin() {
        for limit in [MEMORY_MIN, 300 * MIB, GIB, 3 * GIB, DEFAULTS_NEED, 64 * GIB] {
            let config = fitted("", Some(3 * limit));
            assert_eq!(config.node.memory_max, Some(limit));
            assert!(config.memory_shares() <= limit / 4 * 3, "{} of {limit}", config.memory_shares());
        }
        assert_eq!(fitted("", Some(3 * GIB)).rows.memory_max, 256 * MIB);
    }

    #[test]
    fn an_unknown_memory_keeps_the_defaults() {
        assert_eq!(fitted("", None).memory_shares(), Config::default().memory_shares());
    }

    #[test]
    fn a_large_memory_grows_the_caches_unless_one_is_configured() {
        let caches = |config: Config| [config.rows.memory_max / GIB, config.quorum.memory_max / GIB];
        assert_eq!(caches(fitted("", Some(3 * 64 * GIB))), [16, 8]);
        assert_eq!(caches(fitted("[rows]\nmemory_max = \"48GiB\"", Some(3 * 64 * GIB))), [48, 1]);
        assert_eq!(caches(fitted("[rows]\nmemory_max = \"2GiB\"", Some(3 * 64 * GIB))), [2, 1]);
        assert_eq!(fitted("", Some(u64::MAX)).client_port, Config::default().client_port);
    }

    #[test]
    fn the_largest_scan_and_the_backlog_of_a_lagging_store_follow_the_memory() {
        let limits = [GIB, 64 * GIB].map(|memory| {
            let config = fitted("", Some(3 * memory));
            [config.port_config().scan_max_bytes >> 20, config.backlog_limits().lagging_bytes_max >> 20]
        });
        assert_eq!(limits, [[256, 32], [16_384, 256]]);
    }

    #[test]
    fn configured_bounds_are_kept() {
        let config = fitted("[rows]\nmemory_max = \"3GiB\"\n[client_port]\noutput_max = \"512MiB\"", Some(GIB));
        assert_eq!(config.rows.memory_max, 3 * GIB);
        assert_eq!(config.client_port.output_total_max, 512 * MIB);
    }

    #[test]
    fn a_configured_limit_overrides_the_host() {
        let mut config = fitted("", None);
        config.node.memory_max = Some(2 * GIB);
        config.fit_memory(NodeId(1), Some(GIB));
        assert_eq!(Config::from_text("a", &config.to_text()).expect("valid").node.memory_max, Some(2 * GIB));
        assert_eq!(config.rows.memory_max, 512 * MIB);
    }
}
