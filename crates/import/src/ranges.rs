//! Divides a ring into token ranges that together hold every partition once.

use crate::catalog::Cluster;
use serde::{Deserialize, Serialize};

pub(crate) const MURMUR3: &str = "Murmur3Partitioner";

/// The tokens above `after`, up to and including `through`. The first range has no lower bound and the last no upper
/// one, because Cassandra and accordd treat the least token differently.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Range {
    /// A CQL literal.
    after: Option<String>,
    /// A CQL literal.
    through: Option<String>,
    /// The first token and the width, if tokens are evenly spread numbers.
    span: Option<(f64, f64)>,
}

/// At most `count` ranges. The ring of an unknown partitioner is one range.
pub(crate) fn split(cluster: &Cluster, count: usize) -> Vec<Range> {
    match cluster.partitioner.as_str() {
        MURMUR3 => evenly(i64::MIN.into(), 1 << 64, count),
        "RandomPartitioner" => evenly(0, i128::MAX, count),
        "ByteOrderedPartitioner" => {
            // Keys are spread unevenly, and the operator has placed the nodes' tokens to match.
            let is_hex = |token: &&String| {
                !token.is_empty() && token.len().is_multiple_of(2) && token.bytes().all(|byte| byte.is_ascii_hexdigit())
            };
            let mut bounds: Vec<String> =
                cluster.tokens.iter().filter(is_hex).map(|token| format!("0x{}", token.to_ascii_lowercase())).collect();
            bounds.sort();
            bounds.dedup();
            let step = (bounds.len() + 1).div_ceil(count);
            between(bounds.into_iter().skip(step - 1).step_by(step))
        }
        _ => vec![Range::default()],
    }
}

fn evenly(least: i128, width: i128, count: usize) -> Vec<Range> {
    let step = width / count as i128;
    let start = |index: usize| least + step * index as i128;
    let mut ranges = between((1..count).map(|index| start(index).to_string()));
    for (index, range) in ranges.iter_mut().enumerate() {
        range.span = Some((start(index) as f64, step as f64));
    }
    ranges
}

fn between(bounds: impl Iterator<Item = String>) -> Vec<Range> {
    let mut ranges = Vec::new();
    let mut after = None;
    for through in bounds.map(Some).chain([None]) {
        ranges.push(Range { after, through: through.clone(), span: None });
        after = through;
    }
    ranges
}

impl Range {
    /// The WHERE clause, if any. `token` is the call of the function.
    pub(crate) fn clause(&self, token: &str) -> String {
        match (&self.after, &self.through) {
            (None, None) => String::new(),
            (Some(after), None) => format!(" WHERE {token} > {after}"),
            (None, Some(through)) => format!(" WHERE {token} <= {through}"),
            (Some(after), Some(through)) => format!(" WHERE {token} > {after} AND {token} <= {through}"),
        }
    }

    /// The share of the range that lies below a serialized token; zero if that is unknown.
    pub(crate) fn share_below(&self, token: &[u8]) -> f64 {
        let (Some((start, width)), Some((first, rest))) = (self.span, token.split_first()) else { return 0.0 };
        let number = rest.iter().fold(f64::from(*first as i8), |number, byte| number * 256.0 + f64::from(*byte));
        ((number - start) / width).clamp(0.0, 1.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ring(partitioner: &str, count: usize) -> Vec<Range> {
        let tokens = ["80", "0A", "c0ff", "", "1; DROP"].map(str::to_owned).into();
        split(&Cluster { partitioner: partitioner.to_owned(), tokens, ..Cluster::default() }, count)
    }

    #[test]
    fn the_ranges_of_every_partitioner_leave_no_gap() {
        for partitioner in [MURMUR3, "RandomPartitioner", "ByteOrderedPartitioner", "Unknown"] {
            for count in [1, 2, 3, 7, 16_384] {
                let ranges = ring(partitioner, count);
                assert!(ranges.len() <= count, "{partitioner} {count}");
                assert_eq!((&ranges[0].after, &ranges[ranges.len() - 1].through), (&None, &None));
                assert!(ranges.windows(2).all(|pair| pair[0].through.is_some() && pair[0].through == pair[1].after));
            }
        }
    }

    #[test]
    fn each_partitioner_has_its_own_literals() {
        let clauses = |name, count| Vec::from_iter(ring(name, count).iter().map(|range| range.clause("t")));
        assert_eq!(clauses(MURMUR3, 2), [" WHERE t <= 0", " WHERE t > 0"]);
        assert_eq!(clauses("RandomPartitioner", 2)[1], " WHERE t > 85070591730234615865843651857942052863");
        let ordered = [" WHERE t <= 0x0a", " WHERE t > 0x0a AND t <= 0x80", " WHERE t > 0x80 AND t <= 0xc0ff"];
        assert_eq!(clauses("ByteOrderedPartitioner", 9)[..3], ordered);
        assert_eq!(clauses("Unknown", 9), [""]);
    }

    #[test]
    fn progress_follows_the_token() {
        let ranges = ring(MURMUR3, 2);
        assert_eq!(ranges[0].share_below(&(i64::MIN / 4).to_be_bytes()), 0.75);
        assert_eq!(ranges[1].share_below(&(1i64 << 62).to_be_bytes()), 0.5);
    }
}
