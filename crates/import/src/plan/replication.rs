//! Fits the replication of a keyspace to the target's nodes.

use std::collections::BTreeMap;

const REPLICAS_MAX: usize = 9;
const SIMPLE: &str = "SimpleStrategy";
const PER_DATA_CENTRE: &str = "NetworkTopologyStrategy";

/// The `replication` option for the target, and whether it means the same as the source's. `nodes` counts the target's
/// nodes in each data centre.
pub(super) fn fit(
    source: &BTreeMap<String, String>,
    nodes: &BTreeMap<String, usize>,
) -> (BTreeMap<String, String>, bool) {
    let class = source.get("class").and_then(|class| class.rsplit('.').next()).unwrap_or_default();
    let mut is_same = class == SIMPLE || class == PER_DATA_CENTRE;
    let mut wanted: BTreeMap<&str, usize> = BTreeMap::new();
    for (name, factor) in source.iter().filter(|(name, _)| *name != "class") {
        // `3/1` has a transient replica, which accordd lacks.
        is_same &= !factor.contains('/');
        let factor = factor.split('/').next().and_then(|factor| factor.parse().ok());
        wanted.extend(factor.filter(|factor| *factor > 0).map(|factor| (name.as_str(), factor)));
    }
    let largest = wanted.values().copied().max().unwrap_or(3);
    let mut factors: BTreeMap<&str, usize> = BTreeMap::new();
    if class == PER_DATA_CENTRE {
        let are_known = !wanted.is_empty() && wanted.keys().all(|name| nodes.contains_key(*name));
        let mut left = REPLICAS_MAX;
        for (name, count) in nodes {
            let factor = if are_known { wanted.get(name.as_str()).copied().unwrap_or(0) } else { largest };
            let factor = factor.min(*count).min(left);
            left -= factor;
            factors.extend((factor > 0).then_some((name.as_str(), factor)));
        }
    } else {
        factors.insert("replication_factor", largest.min(nodes.values().sum()).min(REPLICAS_MAX));
    }
    is_same &= factors == wanted;
    let mut option: BTreeMap<String, String> =
        factors.iter().map(|(name, factor)| ((*name).to_owned(), factor.to_string())).collect();
    option.insert("class".to_owned(), if class == PER_DATA_CENTRE { PER_DATA_CENTRE } else { SIMPLE }.to_owned());
    (option, is_same)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn option(text: &str) -> BTreeMap<String, String> {
        let (class, factors) = text.split_once(' ').unwrap_or((text, ""));
        let factors = factors.split(' ').filter_map(|entry| entry.split_once('='));
        factors.chain([("class", class)]).map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    #[test]
    fn replication_is_kept_if_it_fits_and_otherwise_comes_as_close_as_it_can() {
        let nodes = BTreeMap::from([("east".to_owned(), 8), ("west".to_owned(), 2)]);
        for (source, expected, is_same) in [
            (
                "org.apache.cassandra.locator.SimpleStrategy replication_factor=3",
                "SimpleStrategy replication_factor=3",
                true,
            ),
            ("SimpleStrategy replication_factor=12", "SimpleStrategy replication_factor=9", false),
            ("SimpleStrategy replication_factor=3/1", "SimpleStrategy replication_factor=3", false),
            ("NetworkTopologyStrategy east=3 gone=0", "NetworkTopologyStrategy east=3", true),
            ("NetworkTopologyStrategy east=3 west=3", "NetworkTopologyStrategy east=3 west=2", false),
            ("NetworkTopologyStrategy east=8 west=2", "NetworkTopologyStrategy east=8 west=1", false),
            ("NetworkTopologyStrategy dc1=3 dc2=1", "NetworkTopologyStrategy east=3 west=2", false),
            ("EverywhereStrategy", "SimpleStrategy replication_factor=3", false),
        ] {
            assert_eq!(fit(&option(source), &nodes), (option(expected), is_same), "{source}");
        }
    }
}
