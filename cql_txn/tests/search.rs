//! Vector search, and indexes with analyzer options. The scores and errors are those of Cassandra 6.

use crate::paging::Pager;
use crate::world::World;
use cql_txn::{Class, CqlSemantics, Page, Storage, Value};
use protocol::RowFormat;

fn pager(measure: &str) -> Pager {
    let mut world = World::new();
    world.ok("CREATE TABLE d (p int, c int, tag int, v vector<float, 2>, w vector<float, 2>, PRIMARY KEY (p, c))");
    world.ok(&format!("CREATE INDEX ON d (v) USING 'sai' WITH OPTIONS = {{'similarity_function': '{measure}'}}"));
    world.ok("CREATE INDEX ON d (tag) USING 'sai'");
    Pager::of(world)
}

fn bytes(vector: [f32; 2]) -> Vec<u8> {
    vector.iter().flat_map(|element| element.to_be_bytes()).collect()
}

fn point(number: i32) -> [f32; 2] {
    [(number * 7919 % 1009 - 500) as f32, (number * number % 997 - 400) as f32]
}

/// Row `number` is in partition `number / width`.
fn fill(pager: &mut Pager, count: i32, width: i32) {
    for number in 0..count {
        let text = format!("INSERT INTO d (p, c, tag, v) VALUES ({}, {number}, {}, ?)", number / width, number % 3);
        pager.world.run(&text, &[Value::Bytes(&bytes(point(number)))]).unwrap();
    }
}

fn numbers(pager: &mut Pager, text: &str) -> Vec<i32> {
    let page =
        pager.page(text, &[], Page { size: Some(3), state: None }).unwrap_or_else(|error| panic!("{text}: {error}"));
    assert_eq!(page.next, None, "a search has one page");
    page.rows.iter().map(|row| i32::from_be_bytes(row[0].as_deref().unwrap().try_into().unwrap())).collect()
}

/// The `count` rows that are nearest to (3, 4).
fn nearest(rows: impl Iterator<Item = i32>, count: usize) -> Vec<i32> {
    let mut rows = Vec::from_iter(rows);
    rows.sort_by_key(|number| {
        let [x, y] = point(*number);
        ((x - 3.0).powi(2) + (y - 4.0).powi(2)) as i64
    });
    rows[..count].to_vec()
}

#[test]
fn the_similarity_functions_give_cassandras_scores() {
    let mut world = pager("cosine").world;
    world.ok("INSERT INTO d (p, c, v) VALUES (1, 1, [3, 4])");
    let select = |expression: &str| format!("SELECT toJson({expression}) FROM d WHERE p = 1");
    for (expression, expected) in [
        ("similarity_cosine(v, [4, 3])", "0.98"),
        ("similarity_cosine([-3, -4], v)", "0.0"),
        ("similarity_dot_product(v, [1, 2])", "6.0"),
        ("similarity_euclidean(v, [3, 7])", "0.1"),
        ("similarity_euclidean([1, 1, 1], [1, 1, 2])", "0.5"),
        ("similarity_cosine(v, w)", "null"),
        ("similarity_cosine(v, null)", "null"),
    ] {
        assert_eq!(world.rows_of(&select(expression)), [[expected]], "{expression}");
    }
    for expression in ["v, [0, 0]", "v, [1, 2, 3]", "tag, tag", "v", "?, ?", "v, 'a'"] {
        let error = world.error(&select(&format!("similarity_cosine({expression})")));
        assert_eq!(error.class, Class::Invalid, "{expression}: {error}");
    }
}

#[test]
fn a_search_is_exact_for_any_size_of_partitions_and_with_filters() {
    for (width, unread) in [(1, None), (7, Some(1)), (300, None)] {
        let mut pager = pager("euclidean");
        pager.unread = unread;
        fill(&mut pager, 300, width);
        pager.world.ok("INSERT INTO d (p, c, tag) VALUES (0, -1, 1)");
        let mut search = |filter: &str, count: usize| {
            numbers(&mut pager, &format!("SELECT c FROM d {filter} ORDER BY v ANN OF [3, 4] LIMIT {count}"))
        };
        assert_eq!(search("", 10), nearest(0..300, 10));
        assert_eq!(search("", 1000).len(), 300);
        assert_eq!(search("WHERE tag = 1", 5), nearest((1..300).step_by(3), 5));
        assert_eq!(search("WHERE p = 0", 1), nearest(0..width, 1));
        assert_eq!(search("WHERE p = 0 AND c = 0", 4), [0]);
        assert_eq!(search("WHERE p = 0 AND c = -1", 4), [0; 0]);
    }
}

#[test]
fn the_index_option_chooses_the_measure() {
    for (measure, expected) in
        [("COSINE", &[1, 2, 3][..]), ("dot_product", &[2, 3, 1, 0]), ("euclidean", &[3, 1, 0, 2])]
    {
        let mut pager = pager(measure);
        for (number, vector) in ["[0, 0]", "[0.1, 0.1]", "[9, 8]", "[1, 0.5]"].iter().enumerate() {
            pager.world.ok(&format!("INSERT INTO d (p, c, v) VALUES ({number}, {number}, {vector})"));
        }
        assert_eq!(numbers(&mut pager, "SELECT c FROM d ORDER BY v ANN OF [1, 1] LIMIT 9"), expected, "{measure}");
    }
}

#[test]
fn vectors_whose_scores_round_to_the_same_float_keep_their_order() {
    for (measure, query) in [("euclidean", "[48.1, 11.5]"), ("cosine", "[48.1, 11.5]"), ("dot_product", "[-1e-9, 0]")] {
        // Enough partitions for several range reads, of which the later ones get a floor.
        for (count, width) in [(12, 1), (300, 1), (300, 300)] {
            let mut pager = pager(measure);
            for number in 0..count {
                let text = format!("INSERT INTO d (p, c, v) VALUES ({}, {number}, ?)", number / width);
                pager.world.run(&text, &[Value::Bytes(&bytes([48.1 + number as f32 * 0.00001, 11.5]))]).unwrap();
            }
            let text = format!("SELECT c FROM d ORDER BY v ANN OF {query} LIMIT 3");
            assert_eq!(numbers(&mut pager, &text), [0, 1, 2], "{measure}, {count} rows");
        }
    }
}

#[test]
fn replicas_return_only_rows_that_can_be_among_the_best() {
    let mut pager = pager("euclidean");
    fill(&mut pager, 1000, 1);
    pager.page("SELECT c, v FROM d", &[], Page::default()).unwrap();
    let all = std::mem::take(&mut pager.cost).range_bytes;
    assert_eq!(numbers(&mut pager, "SELECT c FROM d ORDER BY v ANN OF [3, 4] LIMIT 5"), nearest(0..1000, 5));
    assert!(pager.cost.range_bytes < all / 10, "{} of {all} bytes", pager.cost.range_bytes);
}

#[test]
fn a_vector_index_stores_nothing_and_serves_no_equality() {
    let mut pager = pager("cosine");
    assert_eq!(pager.world.schema().index_definitions(Storage::Accord).len(), 1);
    assert!(pager.world.error("SELECT c FROM d WHERE v = [1, 2]").message.contains("ALLOW FILTERING"));
}

#[test]
fn the_vector_and_the_limit_can_be_bound() {
    let mut pager = pager("cosine");
    fill(&mut pager, 5, 1);
    let mut search = |vector: Value<'_>, count: i32| {
        let text = "SELECT c FROM d ORDER BY v ANN OF ? LIMIT ?";
        pager.page(text, &[vector, Value::Bytes(&count.to_be_bytes())], Page::default()).map(|page| page.rows.len())
    };
    let vector = bytes([1.0, 2.0]);
    assert_eq!(search(Value::Bytes(&vector), 2), Ok(2));
    assert!(search(Value::Bytes(&vector), 1001).is_err());
    for vector in [Value::Null, Value::NotSet, Value::Bytes(&[0; 8]), Value::Bytes(&[1; 4]), Value::Bytes(&[0xff; 8])] {
        assert_eq!(search(vector, 2).unwrap_err().class, Class::Invalid);
    }
}

#[test]
fn invalid_searches_and_indexes_are_refused() {
    let mut world = pager("cosine").world;
    world.ok("CREATE TABLE e (p int PRIMARY KEY, n int, t text, m map<text, text>, v vector<int, 2>)");
    for (text, named) in [
        ("SELECT c FROM d ORDER BY v ANN OF [1, 2]", "LIMIT"),
        ("SELECT c FROM d ORDER BY w ANN OF [1, 2] LIMIT 1", "CREATE INDEX"),
        ("SELECT c FROM d ORDER BY tag ANN OF 1 LIMIT 1", "vector of floats"),
        ("SELECT c FROM d ORDER BY v ANN OF [1] LIMIT 1", "vector<float, 2>"),
        ("SELECT c FROM d ORDER BY v ANN OF [1, 2] DESC LIMIT 1", "DESC"),
        ("SELECT c FROM d ORDER BY c, v ANN OF [1, 2] LIMIT 1", "another order"),
        ("SELECT count(*) FROM d ORDER BY v ANN OF [1, 2] LIMIT 1", "aggregates"),
        ("SELECT c FROM d ORDER BY v ANN OF [1, 2] PER PARTITION LIMIT 1 LIMIT 1", "PER PARTITION"),
        (
            "BEGIN TRANSACTION SELECT c FROM d WHERE p = 1 ORDER BY v ANN OF [1, 2] LIMIT 1; COMMIT TRANSACTION",
            "ORDER BY",
        ),
        ("CREATE INDEX ON e (v) USING 'sai'", "float"),
        ("CREATE INDEX ON d (w) USING 'sai' WITH OPTIONS = {'similarity_function': 'near'}", "euclidean"),
        ("CREATE INDEX ON e (t) USING 'sai' WITH OPTIONS = {'similarity_function': 'cosine'}", "vector"),
        ("CREATE INDEX ON e (n) USING 'sai' WITH OPTIONS = {'ascii': 'true'}", "text"),
        ("CREATE INDEX ON e (ENTRIES(m)) USING 'sai' WITH OPTIONS = {'ascii': 'true'}", "text"),
        ("CREATE INDEX ON e (t) USING 'sai' WITH OPTIONS = {'ascii': 'maybe'}", "'true' or 'false'"),
    ] {
        let error = world.error(text);
        assert!(error.class == Class::Invalid && error.message.contains(named), "{text}: {error}");
    }
}

#[test]
fn analyzer_options_change_equality_but_not_ranges() {
    let texts = ["Zoë", "zoë", "Zoe\u{308}", "ZOE", "Straße"];
    for (options, wanted, expected) in [
        ("'case_sensitive': 'true'", "Zoë", &[0][..]),
        ("'case_sensitive': 'false'", "ZOË", &[0, 1]),
        ("'normalize': 'true'", "Zoë", &[0, 2]),
        ("'ascii': 'true'", "Zoe", &[0]),
        ("'ascii': 'true'", "Strasse", &[4]),
        ("'ascii': 'true', 'normalize': 'true', 'case_sensitive': 'false'", "zoe", &[0, 1, 2, 3]),
    ] {
        let mut pager = Pager::of(World::new());
        pager.world.ok("CREATE TABLE n (p int, c int, t text, s set<text>, m map<text, int>, PRIMARY KEY (p, c))");
        for target in ["t", "s", "KEYS(m)"] {
            pager.world.ok(&format!("CREATE INDEX ON n ({target}) USING 'sai' WITH OPTIONS = {{{options}}}"));
        }
        for (c, t) in texts.iter().enumerate() {
            pager.world.ok(&format!("INSERT INTO n (p, c, t, s, m) VALUES (1, {c}, '{t}', {{'{t}'}}, {{'{t}': 1}})"));
        }
        for test in ["t =", "s CONTAINS", "m CONTAINS KEY", "p = 1 AND t ="] {
            let text = format!("SELECT c FROM n WHERE {test} '{wanted}' LIMIT 9");
            let page = pager.page(&text, &[], Page::default()).unwrap();
            assert_eq!(
                Vec::from_iter(page.rows.iter().map(|row| row[0].as_ref().unwrap()[3])),
                expected,
                "{options}: {text}"
            );
        }
        for (test, count) in [
            (format!("t IN ('{wanted}', 'other')"), expected.len()),
            (format!("t != '{wanted}'"), texts.len() - expected.len()),
            (format!("t NOT IN ('{wanted}', 'other')"), texts.len() - expected.len()),
            (format!("s NOT CONTAINS '{wanted}'"), texts.len() - expected.len()),
        ] {
            let page = pager.page(&format!("SELECT c FROM n WHERE {test} ALLOW FILTERING"), &[], Page::default());
            assert_eq!(page.unwrap().rows.len(), count, "{options}: {test}");
        }
        let range = pager.page("SELECT c FROM n WHERE t > 'a' ALLOW FILTERING", &[], Page::default()).unwrap();
        assert_eq!(range.rows.len(), 1, "{options}");
    }
}

#[test]
fn a_column_with_an_index_is_not_told_to_get_one() {
    let mut world = World::new();
    world.ok("CREATE TABLE n (p int PRIMARY KEY, v int, plain int, m map<int, int>)");
    world.ok("CREATE INDEX ON n (v)");
    world.ok("CREATE INDEX ON n (KEYS(m))");
    for (test, has_index) in [("v != 3", true), ("v IN (1, 2)", true), ("m CONTAINS 2", true), ("plain = 1", false)] {
        let message = world.error(&format!("SELECT p FROM n WHERE {test}")).message;
        assert_eq!(message.contains("no index of that column serves it"), has_index, "{message}");
        assert_eq!(message.contains("create an index"), !has_index, "{message}");
    }
}

/// The entries are stored, so their form cannot change.
#[test]
fn an_index_stores_the_analyzed_text() {
    let mut world = World::new();
    world.ok("CREATE TABLE n (p int PRIMARY KEY, t text)");
    world.ok("CREATE INDEX ON n (t) USING 'sai' WITH OPTIONS = {'case_sensitive': 'false', 'ascii': 'true'}");
    world.ok("INSERT INTO n (p, t) VALUES (1, 'ŁÓDŹ 東')");
    let [(_, table, definition)] = &world.schema().index_definitions(Storage::Accord)[..] else { panic!("one index") };
    let indexer = CqlSemantics.indexer(definition).unwrap();
    let (key, rows) = world.rows.iter().find(|(key, _)| key.table == *table).unwrap();
    let terms = Vec::from_iter(rows.0.iter().flat_map(|(name, value)| indexer(key, name, value, usize::MAX)));
    assert!(terms.len() == 1 && terms[0].starts_with("lodz 東".as_bytes()), "{terms:?}");
}

#[test]
fn a_column_that_is_no_vector_gets_no_advice_to_index_it() {
    let mut world = World::new();
    assert!(world.error("CREATE TABLE n (k int PRIMARY KEY, e vector<float>)").message.contains("vector<float, 3>"));
    world.ok("CREATE TABLE n (k int PRIMARY KEY, t text)");
    let error = world.error("SELECT k FROM n ORDER BY t ANN OF [1, 0] LIMIT 1");
    assert_eq!(error.message, "ANN OF needs a vector of floats, but column t has type text");
}
