//! Drives the paging state machine against a single replica.

use crate::world::World;
use cql_txn::{CqlSemantics, Error, Outcome, PAGE_BYTES, Page, Paging, Row, ScanStep, TxnResult, Value};
use proptest::prelude::*;
use protocol::message::{KeysListed, ListKeys, RangePart, RangeRead};
use protocol::{Blob, ClusterVersion, Key, Semantics};

/// A [`cql_txn::Scanned`] with decoded rows.
#[derive(PartialEq, Debug)]
pub(crate) struct Scanned {
    pub(crate) rows: Vec<Row>,
    pub(crate) next: Option<Vec<u8>>,
    pub(crate) warnings: Vec<String>,
}

const EVERY: i64 = -1;

/// The work that pages took.
#[derive(Default, Debug)]
pub(crate) struct Cost {
    attempts: usize,
    /// The data that a replica returns for the attempts.
    attempt_bytes: usize,
    reads: usize,
    listed: usize,
    ranges: usize,
    pub(crate) range_bytes: usize,
}

pub(crate) struct Pager {
    pub(crate) world: World,
    bytes_max: usize,
    pub(crate) cost: Cost,
    /// Range reads leave the partitions unread whose tokens have this remainder modulo 4, or [`EVERY`] one.
    pub(crate) unread: Option<i64>,
}

impl Pager {
    fn new(order: &str) -> Self {
        let mut world = World::new();
        world.ok(&format!(
            "CREATE TABLE t (k int, a int, b int, s int STATIC, v int, pad blob, PRIMARY KEY (k, a, b)) \
             WITH CLUSTERING ORDER BY (a {order}, b ASC) AND transactional_mode = 'full'"
        ));
        Self::of(world)
    }

    pub(crate) fn of(world: World) -> Self {
        Self { world, bytes_max: usize::MAX, cost: Cost::default(), unread: None }
    }

    fn insert(&mut self, [k, a, b, v]: [i32; 4], pad: usize) {
        let text = format!("INSERT INTO t (k, a, b, v, pad) VALUES ({k}, {a}, {b}, {v}, ?)");
        self.world.run(&text, &[Value::Bytes(&vec![7; pad])]).expect("inserted");
    }

    pub(crate) fn page(&mut self, text: &str, values: &[Value<'_>], page: Page<'_>) -> Result<Scanned, Error> {
        let (prepared, schema) = (self.world.prepare(text)?, self.world.schema());
        let paging = Paging { page, text, bytes_max: self.bytes_max };
        let Some(mut scan) = prepared.scan(values, None, &schema, paging, self.world.version)? else {
            let TxnResult { outcome, warnings, .. } = self.world.execute(&prepared, values)?;
            return Ok(Scanned { rows: rows(outcome), next: None, warnings });
        };
        loop {
            match scan.step(&prepared, &schema)? {
                ScanStep::Attempt(bound) => {
                    self.cost.attempts += 1;
                    for (key, rows) in bound.keys.iter().filter_map(|key| self.world.rows.get_key_value(key)) {
                        self.cost.attempt_bytes +=
                            CqlSemantics.read(&bound.body, key, &mut &*rows, self.world.now()).len();
                    }
                    let TxnResult { outcome, warnings, .. } = self.world.run_projected(bound)?;
                    match outcome {
                        Outcome::Rows(rows) => return Ok(Scanned { rows, next: None, warnings }),
                        outcome => scan.attempted(outcome)?,
                    }
                }
                ScanStep::List(list) => {
                    let listed = KeysListed::of(self.world.rows.keys(), &list);
                    self.cost.listed += listed.keys.len();
                    scan.listed(listed)?;
                }
                ScanStep::ReadRanges(lists, body) => {
                    for list in lists {
                        scan.range_read(self.read_range(&list, &body))?;
                    }
                }
                ScanStep::ListRanges(lists) => {
                    for list in lists {
                        scan.range_read(KeysListed::of(self.world.rows.keys(), &list).into())?;
                    }
                }
                ScanStep::Take { count, .. } => scan.take_found(count)?,
                ScanStep::Read(reads) => {
                    for bound in reads {
                        assert!(bound.ephemeral_candidate);
                        self.cost.reads += 1;
                        scan.read(self.world.run_bound(&bound)?.outcome)?;
                    }
                }
                ScanStep::Done => {
                    let page = scan.finish(&prepared, text);
                    return Ok(Scanned { rows: page.rows.decode(), next: page.next, warnings: page.warnings });
                }
            }
        }
    }

    fn read_range(&mut self, list: &ListKeys, body: &Blob) -> RangeRead {
        let mut reader = CqlSemantics.range_reader(body, self.world.now()).expect("the plan of a page");
        let mut found = RangeRead::from(KeysListed::of(self.world.rows.keys(), list));
        let mut listed = std::mem::take(&mut found.parts).into_iter().peekable();
        let mut cost = 0;
        while let Some(part) = listed.next() {
            let key = part.last.clone();
            let is_unread = |key: &Key| {
                self.unread.is_some_and(|unread| [EVERY, key.routing.token.0.rem_euclid(4)].contains(&unread))
            };
            cost += part.cost;
            self.cost.listed += 1;
            let is_read = !is_unread(&key) && reader.read(&key, &mut &self.world.rows[&key]);
            if !is_read || reader.is_satisfied() || listed.peek().is_none_or(|next| is_unread(&next.last)) {
                let data = reader.take();
                self.cost.range_bytes += data.len();
                found.parts.push(RangePart {
                    last: key.clone(),
                    data: Some(data.into()),
                    cost: std::mem::take(&mut cost),
                });
                found.parts.extend((!is_read).then_some(part));
            }
            if reader.is_satisfied() && listed.peek().is_some() {
                found.through = Some(key);
                break;
            }
        }
        self.cost.ranges += 1;
        found
    }

    fn pages(&mut self, text: &str, size: Option<u32>) -> Vec<Vec<Row>> {
        let (mut pages, mut state) = (Vec::new(), None);
        loop {
            let page = self.page(text, &[], Page { size, state: state.as_deref() });
            let Scanned { rows, next, .. } = page.unwrap_or_else(|error| panic!("{text}: {error}"));
            pages.push(rows);
            assert!(pages.len() < 10_000, "{text} does not end");
            state = next;
            if state.is_none() {
                return pages;
            }
        }
    }

    /// The result of a statement that names its partitions, from one transaction without a budget.
    fn unpaged(&mut self, text: &str) -> Vec<Row> {
        rows(self.world.ok(text).outcome)
    }

    fn state(&mut self, text: &str, values: &[Value<'_>], size: u32) -> Vec<u8> {
        self.page(text, values, Page { size: Some(size), state: None }).expect(text).next.expect("a second page")
    }
}

fn rows(outcome: Outcome) -> Vec<Row> {
    let Outcome::Rows(rows) = outcome else { panic!("{outcome:?} is no row set") };
    rows
}

fn size(rows: &[Row]) -> usize {
    rows.iter().flatten().map(|value| 4 + value.as_ref().map_or(0, Vec::len)).sum()
}

/// Asserts that no page exceeds its bounds, and that a page is short only if the next row does not fit.
fn check_bounds(pages: &[Vec<Row>], rows_max: usize, bytes_max: usize) {
    for (index, page) in pages.iter().enumerate() {
        assert!(page.len() <= rows_max && (page.len() <= 1 || size(page) <= bytes_max), "page {index} is too large");
        if let Some(next) = pages.get(index + 1).filter(|_| page.len() < rows_max) {
            assert!(!page.is_empty() && size(page) + size(&next[..1]) > bytes_max, "page {index} is not full");
        }
    }
}

const KEYS: i32 = 6;

fn pick(choices: &'static [&'static str]) -> impl Strategy<Value = &'static str> {
    proptest::sample::select(choices)
}

fn selection() -> impl Strategy<Value = &'static str> {
    pick(&["*", "*", "k, b, pad", "s, v", "count(*), count(v), min(b), max(pad), sum(v), k, s"])
}

fn limits() -> impl Strategy<Value = (Option<usize>, String)> {
    let per_partition =
        |limit: Option<u32>| limit.map_or(String::new(), |limit| format!("PER PARTITION LIMIT {limit}"));
    (proptest::option::of(1usize..30), proptest::option::of(1u32..6).prop_map(per_partition))
}

/// A table with rows, some large enough to exhaust a read's budget, and partitions that have only a static value.
fn table() -> impl Strategy<Value = Pager> {
    let row = ([0..KEYS - 1, 0..4, 0..4, 0..3], prop_oneof![Just(0usize), Just(30), Just(3000)]);
    let parts =
        (pick(&["ASC", "DESC"]), proptest::collection::vec(row, 0..50), proptest::collection::vec(0..KEYS, 0..4));
    parts.prop_map(|(order, rows, statics)| {
        let mut pager = Pager::new(order);
        rows.into_iter().for_each(|(row, pad)| pager.insert(row, pad));
        for key in statics {
            pager.world.ok(&format!("UPDATE t SET s = {key} WHERE k = {key}"));
        }
        pager
    })
}

impl std::fmt::Debug for Pager {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "a table with {} partitions", self.world.rows.len() - 1)
    }
}

fn page_bounds() -> impl Strategy<Value = (Option<u32>, usize)> {
    (proptest::option::weighted(0.9, 1u32..12), prop_oneof![Just(usize::MAX), Just(100), Just(7000)])
}

fn check(pager: &mut Pager, text: &str, (size, bytes_max): (Option<u32>, usize), expected: &[Row]) {
    pager.bytes_max = bytes_max;
    for unread in [Some(EVERY), None, Some(1), Some(2)] {
        pager.unread = unread;
        let pages = pager.pages(text, size);
        assert!(pages.concat() == expected, "{text} in pages of {size:?} and {bytes_max} bytes, {unread:?}");
        match size {
            Some(size) => check_bounds(&pages, size as usize, bytes_max),
            None => assert_eq!(pages.len(), 1),
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn the_pages_of_named_partitions_add_up_to_the_unpaged_result(
        mut pager in table(),
        selection in prop_oneof![5 => selection(), 1 => Just("avg(v), avg(b)")],
        (keys, order) in prop_oneof![
            (pick(&["= 1", "= 5"]), pick(&["", "ORDER BY a ASC", "ORDER BY a DESC"])),
            (pick(&["IN (4, 0, 5, 2, 9, 1)", "IN (3, 1)", "IN ()"]), Just("")),
        ],
        (rows, filtering) in prop_oneof![
            (pick(&["", "", "AND a IN (3, 0, 2)", "AND a > 0", "AND a IN (1, 2) AND b <= 2", "AND a = 1 AND b IN (0, 3)"]), Just("")),
            (pick(&["AND v = 1", "AND v > 0 AND b < 3", "AND s = 5", "AND v = 7", "AND a > 0 AND a <= 2 AND v < 2", "AND a IN (3, 1) AND b >= 1 AND b != 2"]), Just("ALLOW FILTERING")),
        ],
        (limit, per_partition) in limits(),
        bounds in page_bounds(),
    ) {
        let limit = limit.map_or(String::new(), |limit| format!("LIMIT {limit}"));
        let text = format!("SELECT {selection} FROM t WHERE k {keys} {rows} {order} {per_partition} {limit} {filtering}");
        let expected = pager.unpaged(&text);
        check(&mut pager, &text, bounds, &expected);
    }

    #[test]
    fn the_pages_of_a_scan_add_up_to_its_partitions_in_token_order(
        mut pager in table(),
        selection in selection(),
        filter in pick(&["", "", "v = 1", "v > 0 AND b < 3", "s >= 0", "a = 2 AND b < 3", "a < 2"]),
        (limit, per_partition) in limits(),
        bounds in page_bounds(),
    ) {
        let (first, further) = if filter.is_empty() { ("", "") } else { ("WHERE", "AND") };
        let clause = limit.map_or(String::new(), |limit| format!("LIMIT {limit}"));
        let text = format!("SELECT {selection} FROM t {first} {filter} {per_partition} {clause} ALLOW FILTERING");
        let mut keys: Vec<i32> = (0..KEYS).collect();
        keys.sort_by_key(|key| Key::new(3, protocol::TableId(1), &key.to_be_bytes()));
        let mut partitions = |selection: &str, keys: &str| {
            pager.unpaged(&format!("SELECT {selection} FROM t WHERE k IN ({keys}) {further} {filter} {per_partition} ALLOW FILTERING"))
        };
        let mut expected: Vec<Row> = Vec::new();
        if selection.starts_with("count") {
            let first = keys.iter().find_map(|key| partitions("k, s", &key.to_string()).into_iter().next());
            expected = partitions(selection, "0, 1, 2, 3, 4, 5");
            expected[0].splice(5.., first.unwrap_or(vec![None, None]));
        } else {
            keys.iter().for_each(|key| expected.extend(partitions(selection, &key.to_string())));
            expected.truncate(limit.unwrap_or(usize::MAX));
        }
        check(&mut pager, &text, bounds, &expected);
    }
}

#[test]
fn a_partition_larger_than_a_transaction_is_paged_filtered_and_aggregated() {
    let mut pager = Pager::new("ASC");
    (0..28).for_each(|a| pager.insert([1, a, 0, a], 500_000));
    let (int, bigint) = (|n: i32| Some(n.to_be_bytes().to_vec()), |n: i64| Some(n.to_be_bytes().to_vec()));
    let all: Vec<Row> = (0..28).map(|a| vec![int(a), Some(vec![7; 500_000])]).collect();
    for (text, expected) in [
        ("SELECT a, pad FROM t WHERE k = 1", all.clone()),
        ("SELECT a, pad FROM t WHERE k = 1 ORDER BY a DESC", all.iter().rev().cloned().collect()),
        ("SELECT a, pad FROM t WHERE k IN (0, 1, 2)", all.clone()),
        ("SELECT a, pad FROM t", all.clone()),
        ("SELECT a, pad FROM t WHERE k = 1 AND v > 25 ALLOW FILTERING", all[26..].to_vec()),
        ("SELECT count(pad), sum(v), avg(v), a FROM t WHERE k = 1", vec![vec![bigint(28), int(378), int(13), int(0)]]),
        ("SELECT count(pad) FROM t WHERE k IN (1, 2) PER PARTITION LIMIT 27", vec![vec![bigint(27)]]),
    ] {
        let pages = pager.pages(text, Some(5000));
        check_bounds(&pages, 5000, PAGE_BYTES);
        assert!(pages.concat() == expected && pager.pages(text, None) == [expected], "{text}");
    }
}

#[test]
fn a_result_that_fits_a_page_comes_from_one_transaction() {
    let mut pager = Pager::new("ASC");
    (0..30).for_each(|a| pager.insert([7, a, 0, a], 100_000));
    (8..18).for_each(|k| pager.insert([k, 0, 0, 0], 0));
    let keys: Vec<String> = (0..500).map(|key| key.to_string()).collect();
    for (selection, filter, attempts) in [("v", "", 1), ("pad", "", 2), ("count(pad)", "", 2), ("pad", "AND v < 99", 2)]
    {
        let text = format!("SELECT {selection} FROM t WHERE k IN ({}) {filter} ALLOW FILTERING", keys.join(", "));
        pager.cost = Cost::default();
        assert!(pager.pages(&text, Some(40)) == [pager.unpaged(&text)]);
        assert_eq!((pager.cost.attempts, pager.cost.reads), (attempts, 0), "{selection} {filter}");
    }
}

#[test]
fn the_replica_aggregates_a_named_partition() {
    let mut pager = Pager::of(World::new());
    pager.world.ok("CREATE TABLE m (k int, c int, v int, d double, e decimal, tags set<int>, PRIMARY KEY (k, c))");
    for c in 0..200 {
        let d = 1.0 / f64::from(c + 1);
        pager.world.ok(&format!("INSERT INTO m (k, c, v, d, e, tags) VALUES (1, {c}, {}, {d:e}, {c}.5, {{1}})", c % 7));
        pager.world.ok(&format!("INSERT INTO m (k, c, v) VALUES (2, {c}, 2000000000)"));
    }
    for (text, is_at_replica) in [
        ("SELECT count(*), count(d), min(d), max(c), sum(v), avg(v), avg(e), c FROM m WHERE k = 1", true),
        ("SELECT avg(d), sum(d), count(*), c FROM m WHERE k = 1 AND c > 20", true),
        ("SELECT JSON count(*) FROM m WHERE k = 1", true),
        ("SELECT avg(d) * 2, max(v) FROM m WHERE k = 1 AND v = 3 ALLOW FILTERING", true),
        ("SELECT avg(d), min(v), c FROM m WHERE k = 1 AND v = 99 ALLOW FILTERING", true),
        ("SELECT sum(v), min(v), c FROM m WHERE k = 1 AND v = 99 ALLOW FILTERING", true),
        ("SELECT count(*), sum(v) FROM m WHERE k = 1 PER PARTITION LIMIT 150", true),
        ("SELECT count(*), avg(d) FROM m WHERE k = 3", true),
        ("SELECT avg(v), count(d) FROM m WHERE k = 2", true),
        ("SELECT sum(v) FROM m WHERE k = 2", false),
        ("SELECT count(tags) FROM m WHERE k = 1", false),
        ("SELECT sum(v + 1) FROM m WHERE k = 1", false),
        ("SELECT count(*) FROM m WHERE k IN (1, 2)", false),
    ] {
        pager.cost = Cost::default();
        let found = pager.page(text, &[], Page { size: Some(10), state: None }).map(|page| page.rows);
        let expected = pager.world.run(text, &[]).map(|result| result.outcome);
        let expected =
            expected.and_then(|of| if let Outcome::Rejected(error) = of { Err(error) } else { Ok(rows(of)) });
        assert_eq!(found, expected, "{text}");
        assert_eq!((pager.cost.attempts, pager.cost.attempt_bytes < 200), (1, is_at_replica), "{text}");
    }
}

#[test]
fn a_select_of_one_row_and_a_transaction_are_not_paged() {
    let pager = Pager::new("ASC");
    for text in [
        "SELECT * FROM t WHERE k = 1 AND a = 2 AND b = 3",
        "BEGIN TRANSACTION SELECT * FROM t WHERE k = 1; COMMIT TRANSACTION",
    ] {
        let paging = Paging { page: Page { size: Some(1), state: None }, text, bytes_max: usize::MAX };
        let scan =
            pager.world.prepare(text).unwrap().scan(&[], None, &pager.world.schema(), paging, ClusterVersion::FLOOR);
        assert_eq!(scan, Ok(None), "{text}");
    }
}

#[test]
fn a_scan_lists_and_reads_each_partition_about_once() {
    let mut pager = Pager::new("ASC");
    (0..1000).for_each(|k| pager.insert([k, 0, 0, 0], 0));
    for (unread, reads) in [(Some(EVERY), 1000), (None, 0)] {
        pager.unread = unread;
        pager.cost = Cost::default();
        assert_eq!(pager.pages("SELECT k FROM t", Some(10)).len(), 101, "an empty page follows the full ones");
        assert!(pager.cost.listed <= 1100 && pager.cost.reads == reads, "{:?}", pager.cost);
    }
}

#[test]
fn ranges_return_what_single_reads_return_and_send_only_the_result() {
    let mut pager = Pager::new("ASC");
    // At the floor the sum may wrap.
    pager.world.version = ClusterVersion::FLOOR;
    pager.world.ok("CREATE TABLE u (k int PRIMARY KEY, v int, d double) WITH transactional_mode = 'full'");
    let insert = pager.world.prepare("INSERT INTO u (k, v, d) VALUES (?, ?, ?)").unwrap();
    for k in 0..30_000i32 {
        let values =
            [&k.to_be_bytes()[..], &(k % 1000 * 2_000_000).to_be_bytes(), &(1.0 / f64::from(k + 1)).to_be_bytes()];
        pager.world.execute(&insert, &values.map(Value::Bytes)).unwrap();
    }
    for (text, ranges_max, listed_max, bytes_max) in [
        ("SELECT count(*), sum(v), min(d), max(v), k FROM u", 5, 30_000, 500),
        ("SELECT sum(d), avg(v) FROM u", 5, 30_000, 1_000_000),
        ("SELECT k FROM u WHERE v = 0 ALLOW FILTERING", 8, 30_000, 1000),
        ("SELECT k FROM u WHERE v = 0 LIMIT 3 ALLOW FILTERING", 8, 15_000, 200),
        ("SELECT k, v + 1 FROM u", 20, 33_000, 1_000_000),
        ("SELECT k FROM u WHERE token(k) > 0 AND token(k) <= 4000000000000000000", 8, 7500, 200_000),
    ] {
        pager.unread = Some(EVERY);
        let expected = pager.pages(text, Some(5000)).concat();
        for unread in [Some(0), None] {
            pager.unread = unread;
            pager.cost = Cost::default();
            assert!(pager.pages(text, Some(5000)).concat() == expected, "{text}");
        }
        let Cost { reads, ranges, listed, range_bytes, .. } = pager.cost;
        assert!(
            reads == 0 && ranges <= ranges_max && listed <= listed_max && range_bytes <= bytes_max,
            "{text}: {:?}",
            pager.cost
        );
    }
}

#[test]
fn filters_on_leading_clustering_columns_skip_the_other_rows() {
    let mut pager = Pager::new("DESC");
    (0..20).for_each(|a| pager.insert([1, a, 0, 0], 100_000));
    assert_eq!(pager.pages("SELECT pad FROM t WHERE k = 1 AND a < 2 AND v = 0 ALLOW FILTERING", Some(5))[0].len(), 2);
    assert_eq!((pager.cost.attempts, pager.cost.reads), (1, 0));
}

#[test]
fn a_state_is_valid_only_for_its_statement_values_and_table() {
    let mut pager = Pager::new("ASC");
    (0..6).for_each(|a| pager.insert([a % 2, a, 0, 0], 0));
    let (text, zero, one) = ("SELECT a FROM t WHERE k = ?", [Value::Bytes(&[0; 4])], [Value::Bytes(&[0, 0, 0, 1])]);
    let state = pager.state(text, &zero, 1);
    let page = Page { size: Some(5), state: Some(&state) };
    assert_eq!(pager.page(text, &zero, page).expect("the page size may change").rows.len(), 2);
    let mut errors = vec![pager.page(text, &one, page), pager.page("SELECT b FROM t WHERE k = ?", &zero, page)];
    errors.push(pager.page("SELECT a FROM t", &[], page));
    pager.world.ok("DROP TABLE t");
    pager.world.ok("CREATE TABLE t (k int, a int, PRIMARY KEY (k, a)) WITH transactional_mode = 'full'");
    errors.push(pager.page(text, &zero, page));
    for error in errors {
        assert!(error.unwrap_err().message.contains("belongs to another statement"));
    }
}

#[test]
fn a_paging_state_of_the_first_release_still_works() {
    let mut pager = Pager::new("ASC");
    (0..9).for_each(|a| pager.insert([a % 3, a, 0, a], 0));
    let text = "SELECT a FROM t LIMIT 8";
    let all = pager.pages(text, None).concat();
    let state = [1, 0, 0, 0, 5, 0, 0, 0, 1];
    let page = Page { size: Some(10), state: Some(&state) };
    assert_eq!(pager.page(text, &[], page), Ok(Scanned { rows: all[3..].to_vec(), next: None, warnings: Vec::new() }));
    assert!(pager.page("SELECT a FROM t WHERE k IN (0, 1)", &[], page).is_err());
}

#[test]
fn the_paged_formats_are_pinned() {
    let mut pager = Pager::new("ASC");
    (0..3).for_each(|a| pager.insert([1, a, 0, a], 0));
    let text = "SELECT v FROM t WHERE k = 1 PER PARTITION LIMIT 7 LIMIT 9";
    let (prepared, schema) = (pager.world.prepare(text).unwrap(), pager.world.schema());
    let paging = Paging { page: Page { size: Some(1), state: None }, text, bytes_max: usize::MAX };
    let mut scan = prepared.scan(&[], None, &schema, paging, ClusterVersion::FLOOR).unwrap().unwrap();
    let Ok(ScanStep::Attempt(mut bound)) = scan.step(&prepared, &schema) else { panic!("no transaction") };
    // The pinned plan lacks only the flag that asks for the number of rows read.
    let pinned = hex::decode(PLAN).unwrap();
    let changes = pinned.iter().zip(bound.body.bytes.iter()).map(|(old, new)| old ^ new).filter(|bits| *bits != 0);
    assert_eq!((pinned.len(), Vec::from_iter(changes)), (bound.body.bytes.len(), vec![2]));
    bound.body.bytes = pinned.into();
    let (data, result) = pager.world.trace_read(&bound);
    let found = [
        hex::encode(&bound.body.bytes),
        hex::encode(&data),
        hex::encode(&result),
        hex::encode(pager.state(text, &[], 1)),
    ];
    assert_eq!(found, [PLAN, DATA, RESULT, STATE]);
}

const PLAN: &str = "00010001000000410662616e6b2e7401020400000009016b00010009016100020009016200040009017601000400000001\
                    010001000003808080c00201000300070180808002010100010a0100040000";
const DATA: &str = "01020880000000800000000500000000088000000180000000050000000100";
const RESULT: &str = "00040001010e0880000000800000000500000000098000000080000000";
const STATE: &str = "027c7b42e0d27895e500000008040000000109800000008000000000000006dbc756c420eeeae2";

#[test]
fn groups_distinct_partitions_and_averages_do_not_depend_on_the_page_size() {
    let mut pager = Pager::new("DESC");
    (0..24).for_each(|n| pager.insert([n / 6, n % 6 / 2, n % 2, n], 0));
    let (int, long) = (|n: i32| Some(n.to_be_bytes().to_vec()), |n: i64| Some(n.to_be_bytes().to_vec()));
    let groups = |k: i32| (0..3).rev().map(move |a| vec![int(k), long(2), int(12 * k + 4 * a + 1)]);
    // Partitions in token order.
    let keys = [1, 0, 2, 3];
    for (text, expected) in [
        ("SELECT k, count(*), sum(v) FROM t GROUP BY k, a", keys.into_iter().flat_map(groups).collect::<Vec<_>>()),
        (
            "SELECT k, count(*), sum(v) FROM t WHERE k IN (0, 1) GROUP BY k, a LIMIT 4",
            groups(0).chain(groups(1)).take(4).collect(),
        ),
        (
            "SELECT k, count(*), sum(v) FROM t GROUP BY k, a PER PARTITION LIMIT 2",
            keys.into_iter().flat_map(|k| groups(k).take(2)).collect(),
        ),
        ("SELECT DISTINCT k FROM t", keys.map(|k| vec![int(k)]).to_vec()),
        ("SELECT avg(v), max(v + 1) FROM t", vec![vec![int(11), int(24)]]),
    ] {
        for size in [1, 2, 3, 5, 100] {
            let pages = pager.pages(text, Some(size));
            check_bounds(&pages, size as usize, usize::MAX);
            assert_eq!(pages.concat(), expected, "{text} in pages of {size}");
        }
    }
}

#[test]
fn a_full_last_page_of_groups_has_a_paging_state() {
    let mut pager = Pager::new("ASC");
    for n in 0..8 {
        pager.insert([n / 4, n % 4 / 2, n % 2, n], 0);
    }
    for (rest, size, expected) in [
        ("GROUP BY k, a", 2, &[2, 2, 0][..]),
        ("GROUP BY k, a", 3, &[3, 1]),
        ("GROUP BY k", 2, &[2, 0]),
        ("WHERE k = 1 GROUP BY k, a", 2, &[2, 0]),
        ("WHERE k IN (0, 1) GROUP BY k, a", 4, &[4, 0]),
        ("GROUP BY k, a LIMIT 4", 2, &[2, 2]),
        ("", 1, &[1]),
    ] {
        let pages = pager.pages(&format!("SELECT count(*) FROM t {rest}"), Some(size));
        assert_eq!(Vec::from_iter(pages.iter().map(Vec::len)), expected, "{rest} in pages of {size}");
    }
}
