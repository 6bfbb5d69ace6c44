//! Intersects token bounds into one range of the ring.

use crate::template::{RING_END, ScanUse, TableUse, Value};
use cql_syntax::ast::Comparison;
use cql_value::error::Error;
use protocol::{Range, Token};

/// The range that satisfies all bounds; `None` if it is empty.
pub(super) fn of(scan: &ScanUse, table: &TableUse, values: &[Value<'_>]) -> Result<Option<Range>, Error> {
    // The start is exclusive and the end inclusive. i128 avoids overflow at the ends of the ring.
    let (mut start, mut end) = (i128::from(i64::MIN) - 1, i128::from(i64::MAX));
    for (comparison, bound) in &scan.bounds {
        let token = bound.token(table, values)?;
        if token == RING_END {
            // Cassandra reads even `=` as the range from this token around the ring to itself.
            continue;
        }
        let token = i128::from(token.0);
        let (from, to) = match comparison {
            Comparison::Eq => (token - 1, token),
            Comparison::Gt => (token, end),
            Comparison::Ge => (token - 1, end),
            Comparison::Lt => (start, token - 1),
            Comparison::Le => (start, token),
            Comparison::Ne => (start, end),
        };
        (start, end) = (start.max(from), end.min(to));
    }
    let range = |end| Range { group: table.group, start: i64::try_from(start).ok().map(Token), end: Token(end) };
    Ok(i64::try_from(end).ok().filter(|end| start < i128::from(*end)).map(range))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::template::{Source, TokenUse};
    use cql_value::error::At;
    use protocol::TableId;

    fn range(bounds: &[(Comparison, i64)]) -> Option<(Option<i64>, i64)> {
        let table = TableUse { id: TableId(1), group: 3, ..TableUse::default() };
        let source = |token: i64| TokenUse::Value(Source::Bytes(token.to_be_bytes().to_vec()), At::NOWHERE);
        let scan = ScanUse {
            bounds: bounds.iter().map(|(comparison, token)| (*comparison, source(*token))).collect(),
            indexes: Vec::new(),
        };
        let range = of(&scan, &table, &[]).expect("constant bounds are valid");
        range.map(|range| (range.start.map(|start| start.0), range.end.0))
    }

    #[test]
    fn bounds_intersect_including_at_the_ends_of_the_ring() {
        use Comparison::{Eq, Ge, Gt, Le, Lt};
        assert_eq!(range(&[]), Some((None, i64::MAX)));
        assert_eq!(range(&[(Gt, 5), (Le, 9)]), Some((Some(5), 9)));
        assert_eq!(range(&[(Ge, 5), (Lt, 9), (Gt, 3)]), Some((Some(4), 8)));
        assert_eq!(range(&[(Eq, 7)]), Some((Some(6), 7)));
        assert_eq!(range(&[(Ge, i64::MIN)]), Some((None, i64::MAX)));
        assert_eq!(range(&[(Gt, i64::MIN), (Le, i64::MAX)]), Some((None, i64::MAX)));
        assert_eq!(range(&[(Gt, 5), (Le, i64::MIN)]), Some((Some(5), i64::MAX)));
        assert_eq!(range(&[(Lt, i64::MIN)]), Some((None, i64::MAX)));
        for nothing in [&[(Gt, 9), (Lt, 9)][..], &[(Gt, 9), (Le, -9)], &[(Gt, i64::MAX)], &[(Eq, 1), (Eq, 2)]] {
            assert_eq!(range(nothing), None, "{nothing:?}");
        }
    }
}
