//! Decides what a running node takes from a changed configuration file.

use super::{Config, Error};
use std::collections::{BTreeMap, BTreeSet};

/// The result of reading the file again.
#[derive(Debug)]
pub struct Reload {
    /// The configuration from now on.
    pub config: Config,
    /// The settings that change now, each as `[section] key = value`.
    pub applied: Vec<String>,
    /// The settings of the file that only a restart applies.
    pub needs_restart: Vec<String>,
}

macro_rules! reloadable {
    ($($section:ident: $($key:ident),*;)*) => {
        fn copy_reloadable(from: &Config, to: &mut Config) {
            $($(to.$section.$key = from.$section.$key;)*)*
        }

        #[cfg(test)]
        const RELOADABLE: &[(&str, &[&str])] = &[$((stringify!($section), &[$(stringify!($key)),*])),*];
    };
}

// Every part that uses one of these keys must follow it; see `Node::reconfigure`.
reloadable! {
    node: log_level;
    cluster: hold_version, stream_rate;
    client_port: in_flight_max, connection_in_flight_max, connection_memory_max, connections_max,
        connections_per_address_max, login_timeout, request_timeout, write_timeout, schema_agreement_timeout;
    limits: under_way_max, in_flight_max, attempts_max, txn_keys_max, result_max, fair_sharing;
    backlog: key_in_flight_max, key_waiting_max;
    timeouts: slow_pre_accept, slow_read, rpc_timeout, inform_delay, bundle_wait, drain;
    feed: retention, max_bytes, delay;
    check: period, rate;
    snapshots: count_max, idle_max, age_max;
    auth: ignore_roles;
    statistics: slow_threshold;
}

impl Reload {
    /// For a node that has `started` with one configuration, and has the `current` one since its last reload. Fails if
    /// the settings that would change do not fit those that cannot.
    pub fn of(started: &Config, current: &Config, file: &Config) -> Result<Self, Error> {
        let mut config = current.clone();
        copy_reloadable(file, &mut config);
        // The lag of garbage collection, and the largest frame and record, were derived from these at the start.
        config.timeouts.client_deadline = file.timeouts.client_deadline.min(started.timeouts.client_deadline);
        config.limits.txn_max = file.limits.txn_max.min(started.limits.txn_max);
        let needs_restart = differences(&config, file)?;
        if let Err(problem) = config.check() {
            return Err(Error(format!("{problem}, because only a restart applies {}", needs_restart.join(", "))));
        }
        Ok(Self { applied: differences(current, &config)?, needs_restart, config })
    }
}

/// The settings of `new` that differ from those of `old`.
fn differences(old: &Config, new: &Config) -> Result<Vec<String>, Error> {
    let old = values(old)?;
    let new = values(new)?;
    let keys: BTreeSet<&String> = old.keys().chain(new.keys()).filter(|key| old.get(*key) != new.get(*key)).collect();
    let describe = |key: &String| match new.get(key) {
        Some(value) => format!("{key} = {value}"),
        None => format!("{key} unset"),
    };
    Ok(keys.into_iter().map(describe).collect())
}

fn values(config: &Config) -> Result<BTreeMap<String, String>, Error> {
    let table = toml::Table::try_from(config).map_err(|error| Error(error.to_string()))?;
    let mut values = BTreeMap::new();
    for (section, keys) in &table {
        for (key, value) in keys.as_table().into_iter().flatten() {
            values.insert(format!("[{section}] {key}"), value.to_string());
        }
    }
    Ok(values)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(timeouts: &str) -> Config {
        let text = format!("{}\n[timeouts]\n{timeouts}\n", include_str!("../../../config/three-node.toml"));
        Config::from_text("a", &text).expect("valid")
    }

    #[test]
    fn the_deadline_can_fall_and_return_but_not_pass_that_of_the_start() {
        let started = with("");
        let lower = Reload::of(&started, &started, &with("client_deadline = '2s'")).expect("valid");
        assert_eq!(lower.applied, ["[timeouts] client_deadline = \"2s\""]);
        assert!(lower.needs_restart.is_empty());
        let higher = Reload::of(&started, &lower.config, &with("client_deadline = '9s'")).expect("valid");
        assert_eq!(higher.config, started);
        assert_eq!(higher.needs_restart, ["[timeouts] client_deadline = \"9s\""]);
    }

    #[test]
    fn a_change_that_is_valid_only_after_a_restart_is_refused() {
        let error = Reload::of(&with(""), &with(""), &with("rpc_timeout = '9s'")).expect_err("refused").to_string();
        assert!(error.ends_with("only a restart applies [timeouts] client_deadline = \"9s\""), "{error}");
    }

    #[test]
    fn the_manual_lists_the_reloadable_keys() {
        let manual = include_str!("../../../docs/reference/configuration.md");
        for (section, keys) in RELOADABLE {
            let row = format!("| `[{section}]` | `{}` |", keys.join("`, `"));
            assert!(manual.contains(&row), "docs/reference/configuration.md lacks {row}");
        }
    }
}
