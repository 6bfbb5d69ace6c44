use super::record::{Cell, Stamp, collection};
use super::*;
use cql_txn::{ColumnKind, Type, UserType};

const SECOND: i64 = 1_700_000_000;
const NOW: i64 = SECOND * 1_000_000;
const RULES: Rules = Rules { compares_write_times: true, expiry_tolerance: 2 };

// The positions of the columns.
const S: usize = 2;
const V: usize = 3;
const W: usize = 4;
const L: usize = 5;
const E: usize = 6;
const U: usize = 7;

fn layout() -> Layout {
    let text = || Box::new(Type::Text);
    let fields = vec![("x".to_owned(), Type::Text), ("y".to_owned(), Type::Text)];
    let user = Type::User(std::sync::Arc::new(UserType { keyspace: "k".to_owned(), name: "u".to_owned(), fields }));
    let columns = [
        ("p", Type::Text, ColumnKind::PartitionKey),
        ("c", Type::Text, ColumnKind::Clustering),
        ("s", Type::Text, ColumnKind::Static),
        ("v", Type::Text, ColumnKind::Regular),
        ("w", Type::Text, ColumnKind::Regular),
        ("l", Type::List(text()), ColumnKind::Regular),
        ("e", Type::Set(text()), ColumnKind::Regular),
        ("u", user, ColumnKind::Regular),
    ];
    let column = |(name, ty, kind): (&str, Type, ColumnKind)| {
        let is_timed = kind > ColumnKind::Clustering;
        Column { name: name.to_owned(), ty, kind, descending: false, is_timed, is_required: false }
    };
    let [keyspace, table, name] = ["k", "t", "k.t"].map(str::to_owned);
    Layout {
        keyspace,
        table,
        name,
        columns: columns.map(column).into(),
        default_ttl: 0,
        is_inserted: true,
        is_new: false,
    }
}

fn cell(column: usize, text: &str, timestamp: i64) -> Cell {
    let (element, value) = if column == E { (text, "") } else { ("", text) };
    Cell { column, element: element.into(), value: value.into(), stamp: Some(Stamp { timestamp, expiry: None }) }
}

fn expiring(ttl: i64, cell: Cell) -> Cell {
    Cell { stamp: cell.stamp.map(|stamp| Stamp { expiry: Some(SECOND + ttl), ..stamp }), ..cell }
}

fn row(cells: Vec<Cell>) -> Record {
    let key = Key { partition: vec![b"P".to_vec()], clustering: Some(vec![b"C".to_vec()]) };
    Record { key, token: vec![0; 8], cells }
}

/// Each statement with its values in place, and without the parts that all have in common.
fn texts(statements: &[Statement]) -> Vec<String> {
    let show = |statement: &Statement| {
        cql_txn::parse(&statement.text).unwrap();
        assert_eq!(statement.text.matches('?').count(), statement.values.len());
        let mut text = statement.text.replace("\"k\".\"t\"", "t").replace('"', "");
        for value in statement.values.iter().flatten() {
            let before = &text[..text.find('?').unwrap()];
            let value = match client::decode_bigint(value) {
                Ok(number) if before.ends_with("TIMESTAMP ") || before.ends_with("EXPIRY ") => number.to_string(),
                _ => value.iter().filter(|byte| byte.is_ascii_alphabetic()).map(|byte| char::from(*byte)).collect(),
            };
            text = text.replacen('?', &value, 1);
        }
        text.replace(" AND EXPIRY 0", "").replace(" WHERE p = P AND c = C", "").replace("USING TIMESTAMP ", "@")
    };
    statements.iter().map(show).collect()
}

fn copied(layout: &Layout, cells: Vec<Cell>) -> Vec<String> {
    texts(&copy(layout, &row(cells), None, NOW))
}

#[test]
fn a_row_that_one_insert_wrote_is_one_insert() {
    let cells = vec![expiring(9, cell(V, "a", 5)), expiring(9, cell(W, "", 5))];
    assert_eq!(copied(&layout(), cells), ["INSERT INTO t (p, c, v, w) VALUES (P, C, a, ) @5 AND EXPIRY 1700000009"]);
}

#[test]
fn each_cell_and_element_keeps_its_stamp_and_the_marker_gets_the_oldest() {
    let field = Cell { element: vec![0, 1], ..cell(U, "f", 8) };
    let cells = vec![cell(V, "a", 7), expiring(9, cell(E, "x", 3)), cell(E, "y", 4), cell(E, "z", 4), field];
    let expected = [
        "INSERT INTO t (p, c) VALUES (P, C) @3 AND EXPIRY 1700000009",
        "UPDATE t @7 SET v = a",
        "UPDATE t @3 AND EXPIRY 1700000009 SET e = e + x",
        "UPDATE t @4 SET e = e + yz",
        "UPDATE t @8 SET u.y = f",
    ];
    assert_eq!(copied(&layout(), cells), expected);
}

#[test]
fn a_row_with_only_a_key_is_inserted_in_any_table_and_loses_to_every_deletion() {
    let updated = Layout { is_inserted: false, default_ttl: 60, ..layout() };
    assert_eq!(copied(&updated, vec![cell(V, "a", 7)]), ["UPDATE t @7 SET v = a"]);
    assert_eq!(copied(&updated, Vec::new()), ["INSERT INTO t (p, c) VALUES (P, C) @0 AND EXPIRY 1700000060"]);
}

#[test]
fn list_elements_replace_their_earlier_copies_and_keep_their_order() {
    let cells = vec![cell(L, "a", 9), cell(L, "b", 5), cell(L, "c", 5), cell(L, "b", 7)];
    let expected = [
        "@5 SET l = l - bc",
        "@7 SET l = l - b",
        "@9 SET l = l - a",
        "@7 SET l = b + l",
        "@5 SET l = bc + l",
        "@9 SET l = a + l",
    ];
    assert_eq!(copied(&layout(), cells)[1..], expected.map(|text| format!("UPDATE t {text}")));
}

/// The timestamp of a cell without a known one that is copied at `NOW`.
const COPIED: i64 = NOW - (1 << 53);

fn untimed(column: usize, text: &str) -> Cell {
    Cell { stamp: None, ..cell(column, text, 0) }
}

#[test]
fn without_element_times_a_copy_beats_earlier_copies_and_nothing_else() {
    let source = row(vec![cell(V, "a", 5), Cell { element: vec![0, 0], ..untimed(U, "closed") }]);
    for (now, timestamp) in [(NOW, "-7307199254740992"), (NOW + 1, "-7307199254740991")] {
        let update = format!("UPDATE t @{timestamp} SET u.x = closed");
        assert_eq!(
            texts(&copy(&layout(), &source, None, now)),
            ["INSERT INTO t (p, c, v) VALUES (P, C, a) @5", &update]
        );
    }
}

#[test]
fn without_element_times_a_collection_expires_with_the_other_cells_if_they_agree() {
    let layout = Layout { default_ttl: 60, ..layout() };
    for (mut cells, expiry) in [
        (vec![expiring(12, cell(V, "a", 5)), expiring(12, cell(W, "b", 6))], " AND EXPIRY 1700000012"),
        (vec![cell(V, "a", 5)], ""),
        (vec![expiring(12, cell(V, "a", 5)), cell(W, "b", 5)], " AND EXPIRY 1700000060"),
        (vec![], " AND EXPIRY 1700000060"),
    ] {
        cells.push(untimed(E, "x"));
        let repaired = texts(&looked(&layout, Some(cells.clone()), &[None]).repair(&layout).statements).pop();
        assert_eq!(repaired, Some(format!("UPDATE t @{NOW}{expiry} SET e = e + x")));
        assert_eq!(copied(&layout, cells).pop(), Some(format!("UPDATE t @{COPIED}{expiry} SET e = e + x")));
    }
}

#[test]
fn without_element_times_a_list_keeps_what_the_application_has_written() {
    let layout = Layout { is_inserted: false, ..layout() };
    let source = row(vec![untimed(L, "a"), untimed(L, "b")]);
    let written = |text| expiring(9, cell(L, text, 5));
    for (target, expected) in [
        (vec![written("a"), written("b")], &[][..]),
        (vec![cell(L, "a", -9), written("b")], &[]),
        (vec![written("b")], &["@COPIED l - a", "@COPIED a + l"]),
        (vec![cell(L, "z", -9)], &["@-9 l - z", "@COPIED l - ab", "@COPIED ab + l"]),
        (vec![expiring(9, cell(L, "a", -9)), written("b")], &["@-9 l - a", "@COPIED l - a", "@COPIED a + l"]),
        (vec![written("a")], &["@NOW l - ab", "@NOW b + l", "@NOW AND EXPIRY 1700000009 a + l"]),
    ] {
        let found = texts(&copy(&layout, &source, Some(&row(target)), NOW)).join("; ");
        let found = found.replace(&COPIED.to_string(), "COPIED").replace(&NOW.to_string(), "NOW");
        assert_eq!(found.replace("UPDATE t ", "").replace("SET l = ", ""), expected.join("; "));
    }
}

#[test]
fn every_statement_sets_the_not_null_columns() {
    let mut layout = layout();
    layout.columns[W].is_required = true;
    let expected = [
        "INSERT INTO t (p, c, v, w) VALUES (P, C, a, b) @3",
        "UPDATE t @7 SET w = b",
        "UPDATE t @7 SET e = e + x, w = b",
    ];
    assert_eq!(copied(&layout, vec![cell(V, "a", 3), cell(W, "b", 7), cell(E, "x", 7)]), expected);
}

#[test]
fn a_huge_row_becomes_requests_of_a_bounded_size() {
    let list = (0..20_000).map(|index| cell(L, &"x".repeat(100), index));
    let statements = copy(&layout(), &row(list.collect()), None, NOW);
    assert!(statements.iter().filter(|statement| statement.text.contains(" - ?")).count() <= 64);
    let requests = requests(&layout(), statements);
    assert!(requests.len() < 50);
    for request in requests {
        assert!(
            request.values.len() <= 4000 && request.values.iter().flatten().map(Vec::len).sum::<usize>() <= 256 << 10
        );
    }
}

#[test]
fn a_name_stays_a_name() {
    let mut layout = layout();
    layout.columns[V].name = "v\") VALUES (1); DROP TABLE t; --\n".to_owned();
    for text in [copy(&layout, &row(vec![cell(V, "a", 1)]), None, NOW).remove(0).text, layout.select()] {
        assert!(cql_txn::parse(&text).unwrap().to_string().contains("\"v\"\") VALUES (1); DROP TABLE t; --\n\""));
    }
}

/// Decodes a result row, given the value, write times and TTLs of some columns.
fn decode(
    decoder: &mut Decoder,
    clustering: Option<&[u8]>,
    given: &[(usize, [Option<&[u8]>; 3])],
) -> Result<Vec<Record>, String> {
    let mut fields = vec![Some(&[0u8; 8][..]), Some(b"P"), clustering];
    for column in S..=U {
        fields.extend(given.iter().find(|(at, _)| *at == column).map_or([None; 3], |(_, three)| *three));
    }
    let mut records = Vec::new();
    decoder.decode(&layout(), &fields, SECOND, &mut records)?;
    Ok(records)
}

#[test]
fn static_values_come_once_for_a_partition_even_if_it_has_no_rows() {
    let time = 5i64.to_be_bytes();
    let given = [(S, [Some(&b"s"[..]), Some(&time[..]), None])];
    let statics = Record { key: Key { clustering: None, ..row(Vec::new()).key }, ..row(vec![cell(S, "s", 5)]) };
    assert_eq!(decode(&mut Decoder::default(), None, &given), Ok(vec![statics.clone()]));
    let mut decoder = Decoder::default();
    assert_eq!(decode(&mut decoder, Some(b"C"), &given), Ok(vec![statics.clone(), row(Vec::new())]));
    assert_eq!(decode(&mut decoder, Some(b""), &given).unwrap()[0].key.clustering, Some(vec![Vec::new()]));
    assert_eq!(texts(&copy(&layout(), &statics, None, NOW)), ["UPDATE t @5 SET s = s WHERE p = P"]);
}

#[test]
fn a_ttl_becomes_an_expiry_for_each_element() {
    let set = collection(2, &[b"x".to_vec(), b"y".to_vec()]);
    let times = [3i64, 4].map(|time| time.to_be_bytes().to_vec());
    let ttls = [0, 0, 0, 2, 255, 255, 255, 255, 0, 0, 0, 4, 0, 0, 0, 9];
    let read =
        |times: &[u8]| decode(&mut Decoder::default(), Some(b"C"), &[(E, [Some(&set), Some(times), Some(&ttls)])]);
    assert_eq!(read(&collection(2, &times)), Ok(vec![row(vec![cell(E, "x", 3), expiring(9, cell(E, "y", 4))])]));
    assert_eq!(read(&collection(1, &times[..1])), Err("e".to_owned()));
}

/// A suspect after one look at the source's cells for each version of the target's. `None` is no row.
fn looked(layout: &Layout, source: Option<Vec<Cell>>, targets: &[Option<Vec<Cell>>]) -> Suspect {
    let mut suspect = Suspect::new(row(Vec::new()).key);
    for target in targets {
        suspect.observe(layout, RULES, source.clone().map(row), target.clone().map(row), NOW);
    }
    suspect
}

#[test]
fn a_difference_names_its_row_place_and_kind() {
    let a = || cell(V, "a", 5);
    for (source, target, expected) in [
        (Some(vec![]), None, "the target lacks the row"),
        (None, Some(vec![a()]), "only the target has the row"),
        (
            Some(vec![a()]),
            Some(vec![cell(V, "", 5)]),
            "v: the source has \"a\" (written at 5), the target \"\" (written at 5)",
        ),
        (Some(vec![a()]), Some(vec![cell(V, "a", 6)]), "v: write time 5 at the source, 6 at the target"),
        (Some(vec![expiring(60, a())]), Some(vec![a()]), "v: TTL 60 s at the source, none at the target"),
        (Some(vec![expiring(60, a())]), Some(vec![expiring(63, a())]), "v: TTL 60 s at the source, 63 s at the target"),
        (
            Some(vec![cell(E, "x", 5)]),
            Some(vec![]),
            "e[\"x\"]: the source has the element (written at 5), the target nothing",
        ),
        (
            Some(vec![cell(L, "a", 5)]),
            Some(vec![cell(L, "a", 5); 2]),
            "l[1]: the source has nothing, the target \"a\" (written at 5)",
        ),
    ] {
        let lines: Vec<String> = looked(&layout(), source, &[target]).lines(&layout()).collect();
        assert_eq!(lines, [format!("k.t (p = \"P\", c = \"C\"): {expected}")]);
    }
}

#[test]
fn writes_in_flight_and_values_that_are_just_expiring_are_no_differences() {
    let source = || Some(vec![cell(V, "a", 5), cell(W, "b", 5)]);
    assert!(!looked(&layout(), source(), &[Some(vec![cell(V, "a", 5)]), Some(vec![cell(W, "b", 5)])]).differs());
    assert!(!looked(&layout(), Some(vec![expiring(2, cell(V, "a", 5))]), &[None]).differs());
    let list = vec![expiring(1, cell(L, "a", 5)), expiring(60, cell(L, "b", 6))];
    assert!(!looked(&layout(), Some(list), &[Some(vec![expiring(62, cell(L, "b", 6))])]).differs());
    let [one, other] = [5, 6].map(|time| row(vec![cell(V, "a", time)]));
    assert!(!differs(&layout(), Rules { compares_write_times: false, ..RULES }, Some(&one), Some(&other), NOW));
}

#[test]
fn a_cell_that_both_clusters_keep_overwriting_is_no_difference_but_an_old_gap_in_a_busy_list_is() {
    let differs = |looks: [[Vec<Cell>; 2]; 2]| {
        let mut suspect = Suspect::new(row(Vec::new()).key);
        for [source, target] in looks {
            suspect.observe(&layout(), RULES, Some(row(source)), Some(row(target)), NOW);
        }
        suspect.differs()
    };
    let value = |time| vec![cell(V, "a", time)];
    assert!(!differs([[value(2), value(1)], [value(9), value(8)]]));
    assert!(differs([[value(2), value(1)], [value(9), value(1)]]));
    let list = |times: std::ops::Range<i64>| times.map(|time| cell(L, &time.to_string(), time)).collect();
    assert!(!differs([[list(0..3), list(0..2)], [list(0..9), list(0..8)]]));
    assert!(differs([[list(0..3), list(1..3)], [list(0..9), list(1..9)]]));
}

#[test]
fn a_repair_writes_what_differs_and_deletes_the_surplus_at_its_own_time() {
    let source = vec![cell(V, "a", 5), cell(L, "m", 5), cell(E, "x", 5)];
    let target = Some(vec![cell(V, "a", 5), cell(W, "b", 6), cell(L, "m", 5), cell(L, "n", 7), cell(E, "y", 8)]);
    let expected = [
        "UPDATE t @5 SET l = l - m",
        "UPDATE t @5 SET l = m + l",
        "UPDATE t @5 SET e = e + x",
        "DELETE w FROM t @6",
        "UPDATE t @7 SET l = l - n",
        "DELETE e[y] FROM t @8",
    ];
    assert_eq!(
        texts(&looked(&layout(), Some(source), &[target.clone(), target]).repair(&layout()).statements),
        expected
    );
}

#[test]
fn a_repair_spares_what_only_the_last_look_has_seen() {
    let targets = [Some(vec![cell(V, "a", 5)]), Some(vec![cell(V, "b", 9)])];
    assert_eq!(texts(&looked(&layout(), None, &targets).repair(&layout()).statements), ["DELETE FROM t @5"]);
    let mut respelled = layout();
    respelled.columns[0].ty = Type::VarInt;
    assert_eq!(looked(&respelled, None, &targets).repair(&respelled).statements, []);
}

#[test]
fn records_are_ordered_as_a_scan_returns_them() {
    let mut layout = layout();
    layout.columns[1].descending = true;
    let record = |token: i64, clustering: Option<&str>| {
        let key = Key { partition: Vec::new(), clustering: clustering.map(|value| vec![value.into()]) };
        Record { key, token: token.to_be_bytes().to_vec(), cells: Vec::new() }
    };
    let records =
        [record(-1, Some("a")), record(1, None), record(1, Some("")), record(1, Some("b")), record(1, Some("a"))];
    assert!(records.is_sorted_by(|one, next| layout.order(one, next).is_lt()));
}

#[test]
fn a_repair_spares_a_row_that_only_the_target_has_got_since_its_start() {
    let is_spared = |source: Option<i64>, target: i64| {
        let [source, target] = [source, Some(target)].map(|time| Some(row(vec![cell(V, "a", time?)])));
        let mut suspect = Suspect::new(row(Vec::new()).key);
        suspect.observe(&layout(), RULES, source, target, NOW);
        suspect.may_be_newer(10).is_some()
    };
    assert!(is_spared(None, 11) && is_spared(Some(11), 12));
    assert!(!is_spared(None, 10) && !is_spared(Some(12), 11));
}

/// What a repair saves of the target's cells.
fn saved(source: Option<Vec<Cell>>, target: Vec<Cell>) -> Option<SavedRow> {
    let suspect = looked(&layout(), source, &[Some(target.clone()), Some(target.clone())]);
    SavedRow::of(&suspect.repair(&layout()), &layout(), &layout(), &row(target))
}

/// The statements, followed by the conflicts.
fn put_back(layout: &Layout, saved: &SavedRow, current: Option<Vec<Cell>>) -> Vec<String> {
    let outcome = saved.put_back(layout, &saved.key(layout).unwrap(), current.map(row).as_ref(), NOW);
    [texts(&outcome.statements), outcome.conflicts].concat()
}

#[test]
fn a_repair_saves_only_what_it_takes_in_a_pinned_format() {
    let source = || Some(vec![cell(V, "a", 7), cell(W, "b", 5)]);
    assert_eq!(saved(source(), vec![cell(W, "b", 5)]), None);
    let saved = saved(source(), vec![cell(V, "z", 5), cell(W, "b", 5), expiring(9, cell(E, "x", 6))]).unwrap();
    let json = concat!(
        r#"{"row":"k.t (p = \"P\", c = \"C\")","table":"k.t","partition":[{"column":"p","type":"text","value":"50"}],"#,
        r#""clustering":[{"column":"c","type":"text","value":"43"}],"had_marker":false,"timestamp":7,"#,
        r#""old":[{"column":"v","type":"text","value":"7a","timestamp":5},"#,
        r#"{"column":"e","type":"set<text>","element":"78","value":"","timestamp":6,"expiry":1700000009}],"#,
        r#""new":[{"column":"v","type":"text","value":"61","timestamp":7}]}"#,
    );
    assert_eq!(serde_json::to_string(&saved).unwrap(), json);
    assert_eq!(serde_json::from_str::<SavedRow>(json).unwrap(), saved);
}

#[test]
fn a_deleted_row_comes_back_once_just_after_its_deletion_and_with_its_expiry() {
    let cells = |first, second| vec![cell(V, "a", first), expiring(9, cell(W, "b", second))];
    let saved = saved(None, cells(5, 7)).unwrap();
    let expected = ["INSERT INTO t (p, c, v) VALUES (P, C, a) @8", "UPDATE t @8 AND EXPIRY 1700000009 SET w = b"];
    assert_eq!(put_back(&layout(), &saved, None), expected);
    assert!(put_back(&layout(), &saved, Some(cells(8, 8))).is_empty());
    assert!(put_back(&layout(), &saved, Some(cells(5, 7))).is_empty(), "the repair was killed before the deletion");
    let after_expiry = saved.put_back(&layout(), &row(Vec::new()).key, None, NOW + 10_000_000);
    assert_eq!(texts(&after_expiry.statements), expected[..1]);

    let mut altered = layout();
    altered.columns[W].ty = Type::Blob;
    assert_eq!(put_back(&altered, &saved, None), [expected[0], "the table no longer has the column w text"]);
    altered.columns[0].ty = Type::Blob;
    assert_eq!(saved.key(&altered), None);
}

#[test]
fn an_overwritten_value_comes_back_unless_the_application_has_written_it_since() {
    let saved = saved(Some(vec![cell(V, "new", 7)]), vec![cell(V, "old", 5)]).unwrap();
    assert_eq!(put_back(&layout(), &saved, Some(vec![cell(V, "new", 7)])), ["UPDATE t @8 SET v = old"]);
    let conflict = r#"v has changed since the repair, which replaced "old" (written at 5) with "new" (written at 7)"#;
    for later in [cell(V, "other", 8), cell(V, "new", 99)] {
        assert_eq!(put_back(&layout(), &saved, Some(vec![later])), [conflict]);
    }
}
