//! Pages of entries from several slices of the ring.

use crate::toy::{NEVER, Toy, at, key, put};
use protocol::message::FetchEntries;
use protocol::{Hlc, Range, Token};
use row_store::{MemoryFiles, Rows, RowsConfig, page_of};
use std::sync::Arc;

/// The table and partition of each entry in each page, if the slices begin at these tokens.
fn pages(starts: &[i64], sizes: [usize; 3]) -> Vec<Vec<(u32, u8)>> {
    let ends = starts[1..].iter().map(|start| start - 1).chain([i64::MAX]);
    let mut slices = Vec::new();
    for (start, end) in starts.iter().zip(ends) {
        let tokens = Token(*start)..=Token(end);
        let config =
            RowsConfig { format: Arc::new(Toy), semantics: Arc::new(Toy), tokens: tokens.clone(), cache_bytes: 0 };
        let mut rows = Rows::new(config);
        for (table, size) in (0..).zip(sizes) {
            for key in (0..100).map(|number| key(table, number)).filter(|key| tokens.contains(&key.routing.token)) {
                rows.apply(at(1), &[(key, put(1, NEVER, &vec![7; size]))]).unwrap();
            }
        }
        slices.push(rows);
    }
    let mut fetch = FetchEntries { ranges: vec![Range::whole(3)], from: None };
    let mut pages = Vec::new();
    loop {
        let sources = slices.iter().map(|rows| rows.page_source(&fetch, Arc::new(MemoryFiles::default()))).collect();
        let page = page_of(sources, &fetch, Hlc(0)).unwrap();
        pages.push(page.pieces.iter().map(|piece| (piece.at.key.table.0, piece.at.key.partition[0])).collect());
        fetch.from = page.next;
        if fetch.from.is_none() {
            return pages;
        }
    }
}

#[test]
fn slices_give_the_pages_of_one_store() {
    for sizes in [[10, 10, 10], [100_000, 10, 30_000], [10, 20_000, 10]] {
        let whole = pages(&[i64::MIN], sizes);
        assert_eq!(
            whole.concat(),
            Vec::from_iter((0..3).flat_map(|table| (0..100).map(move |number| (table, number))))
        );
        for starts in [&[i64::MIN, 25][..], &[i64::MIN, -5, 3, 10, 11, 40, 1000]] {
            assert_eq!(pages(starts, sizes), whole, "{starts:?} {sizes:?}");
        }
    }
}
