//! A program reads only the columns that it needs, and writes only the cells that have changed.

use crate::interactive::Client;
use crate::world::World;
use cql_txn::program::Pairs;
use cql_txn::{Build, Outcome, Value};
use protocol::message::EntryPosition;
use protocol::{ClusterVersion, HEADER};

const MIB: usize = 1 << 20;
const TABLE: &str =
    "CREATE TABLE t (p int, c int, g int, v int, a blob, b blob, s set<int>, m map<int, int>, PRIMARY KEY (p, c))";
const BY_G: &str = "CREATE MATERIALIZED VIEW by_g AS SELECT * FROM t \
                    WHERE g IS NOT NULL AND p IS NOT NULL AND c IS NOT NULL PRIMARY KEY (g, p, c)";
const BY_C: &str = "CREATE MATERIALIZED VIEW by_c AS SELECT c, p, v, m FROM t \
                    WHERE p IS NOT NULL AND c IS NOT NULL PRIMARY KEY (c, p)";
const INDEX: &str = "CREATE UNIQUE INDEX ON t (v)";
const ROW: &str = "WHERE p = 1 AND c = 1";

fn write_blob(world: &mut World, text: &str, bytes: usize) {
    assert_eq!(world.run(text, &[Value::Bytes(&vec![0; bytes])]).unwrap().outcome, Outcome::Void, "{text}");
}

/// Makes the row larger than a transaction may read.
fn grow(world: &mut World) {
    for column in ["a", "b"] {
        write_blob(world, &format!("UPDATE t SET {column} = ? {ROW}"), 11 * MIB);
    }
}

/// The bytes that all transactions of a statement read, and those that they write.
fn cost(world: &mut World, text: &str) -> (usize, usize) {
    world.read_bytes = 0;
    world.writes.clear();
    world.ok(text);
    (world.read_bytes, world.writes.iter().map(|(_, write)| write.len()).sum())
}

fn assert_cheap(world: &mut World, text: &str) {
    let (read, written) = cost(world, text);
    assert!(read < 600 && written < 250, "{text} reads {read} bytes and writes {written}");
}

/// Compares the view with its base as `accordd check` does, which includes write times and expiries.
fn assert_agrees(world: &mut World, view: &str, after: &str) {
    let schema = world.schema();
    let keyspace = &schema.keyspaces["bank"];
    let view = &keyspace.tables[view];
    assert_eq!(view.build(), Build::Done);
    let mut rows = Vec::new();
    for (key, entries) in world.rows.iter().filter(|(key, _)| [view.id, keyspace.tables["t"].id].contains(&key.table)) {
        let names = entries.0.keys().filter(|name| ***name != *HEADER);
        rows.extend(names.map(|name| EntryPosition { key: key.clone(), name: name.clone(), offset: 0 }));
    }
    let mut pairs = Pairs::new(&schema, keyspace, view, rows).unwrap();
    loop {
        let read = pairs.txn();
        if let Some(mismatches) = pairs.on_result(&world.run_body(&read.keys, &read.body)).unwrap() {
            return assert_eq!(mismatches, [], "{} after {after}", view.name);
        }
    }
}

#[test]
fn a_row_that_no_transaction_can_read_whole_can_be_changed_and_deleted() {
    for key in ["null", "7"] {
        let mut world = World::with(TABLE, &[BY_G, BY_C, INDEX, &format!("UPDATE t SET g = {key}, v = 1 {ROW}")]);
        grow(&mut world);
        let grown = world.rows.clone();
        for (text, rows) in [
            (format!("UPDATE t SET v = 2 {ROW}"), 1),
            (format!("UPDATE t SET g = null {ROW} IF v = 1"), 1),
            (format!("INSERT INTO t (p, c, g) VALUES (1, 1, {key})"), 1),
            ("INSERT INTO t (p, c, g, a, b) VALUES (1, 1, 8, 0x01, null)".to_owned(), 1),
            (format!("DELETE a FROM t {ROW}"), 1),
            (format!("DELETE FROM t {ROW}"), 0),
            (format!("DELETE FROM t {ROW} IF EXISTS"), 0),
            (format!("DELETE FROM t USING TIMESTAMP 999999 {ROW}"), 0),
            ("DELETE FROM t WHERE p = 1 AND c > 0".to_owned(), 0),
            ("DELETE FROM t WHERE p = 1".to_owned(), 0),
            ("DELETE FROM t WHERE v = 1".to_owned(), 0),
        ] {
            world.rows.clone_from(&grown);
            assert_cheap(&mut world, &text);
            assert_eq!(world.rows_of("SELECT p FROM by_c WHERE c = 1").len(), rows, "{text}");
            let in_view = world.rows_of("SELECT g, v, writetime(a) FROM t WHERE p = 1 AND g > 0 ALLOW FILTERING");
            assert_eq!(world.rows_of("SELECT g, v, writetime(a) FROM by_g WHERE g IN (7, 8)"), in_view, "{text}");
        }
    }
}

#[test]
fn such_a_row_is_copied_in_pieces_beside_writes_and_can_be_checked() {
    let unclustered = TABLE.replace("(p, c)", "((p, c))");
    for (table, key, rows) in [(TABLE, "7", 3), (&unclustered, "7", 3), (TABLE, "null", 2)] {
        let mut world = World::new();
        world.ok(table);
        world.ok("UPDATE t SET g = 7, s = {0} WHERE p = 1 AND c IN (0, 1, 2)");
        world.ok(&format!("UPDATE t SET g = {key} {ROW}"));
        grow(&mut world);
        let mut number = 0;
        world.build_with(BY_G, |world| {
            number += 1;
            world.ok(&format!("UPDATE t SET v = {number}, s = s + {{{number}}} {ROW}"));
        });
        assert_eq!(world.rows_of("SELECT c FROM by_g WHERE g = 7").len(), rows);
        assert_agrees(&mut world, "by_g", table);
        world.build(INDEX);
        assert_agrees(&mut world, "t_v_idx.unique", table);
    }
}

#[test]
fn a_row_with_large_values_in_filters_or_keys_can_be_deleted() {
    let filtered = |filter: &str| BY_G.replace("PRIMARY", &format!("AND {filter} PRIMARY"));
    for (ddl, view) in [
        (filtered("a != NULL AND b != NULL"), "by_g"),
        (filtered("a < 0x01 AND b < 0x01"), "by_g"),
        (filtered("a > 0x01 AND b > 0x01"), "by_g"),
        ("CREATE UNIQUE INDEX u ON t (g) WHERE a > 0x00 AND b > 0x00".to_owned(), "u.unique"),
        // The entry belongs to the other row.
        ("CREATE UNIQUE INDEX u ON t (g) WHERE a = 0x AND b = 0x".to_owned(), "u.unique"),
        ("CREATE UNIQUE INDEX u ON t (a, b, v)".to_owned(), "u.unique"),
    ] {
        let mut world = World::with(TABLE, &[&ddl, "UPDATE t SET g = 7, a = 0x, b = 0x WHERE p = 2 AND c = 1"]);
        world.ok(&format!("UPDATE t SET g = 7, a = 0x00, b = 0x0000 {ROW}"));
        grow(&mut world);
        let grown = world.rows.clone();
        for (text, rows) in [
            (format!("DELETE FROM t {ROW}"), 0),
            (format!("DELETE FROM t {ROW} IF EXISTS"), 0),
            (format!("DELETE FROM t USING TIMESTAMP 999999 {ROW}"), 0),
            ("DELETE FROM t WHERE p = 1".to_owned(), 0),
            (format!("DELETE a, b FROM t {ROW}"), 1),
            (format!("DELETE a FROM t {ROW}"), 1),
            (format!("UPDATE t SET a = 0x02, b = 0x02 {ROW}"), 1),
        ] {
            world.rows.clone_from(&grown);
            world.ok(&text);
            assert_eq!(world.rows_of("SELECT c FROM t WHERE p = 1").len(), rows, "{text}");
            assert_agrees(&mut world, view, &format!("{ddl}; {text}"));
        }
    }
}

#[test]
fn a_new_key_for_a_row_that_is_too_large_is_refused_with_advice() {
    let mut world = World::with(TABLE, &[BY_G, &format!("UPDATE t SET g = 7 {ROW}")]);
    grow(&mut world);
    assert!(world.error(&format!("UPDATE t SET g = 8 {ROW}")).message.contains("delete its largest columns first"));
    world.ok(&format!("UPDATE t SET g = 8, a = null {ROW}"));
    assert_eq!(world.rows_of("SELECT g FROM by_g WHERE g IN (7, 8)"), [["8"]]);
}

#[test]
fn a_write_of_all_known_columns_moves_a_newer_column_too() {
    let mut world = World::with("CREATE TABLE t (p int, c int, g int, PRIMARY KEY (p, c))", &[BY_G]);
    let insert = world.prepare("INSERT INTO t (p, c, g) VALUES (1, 1, 8)").unwrap();
    let bound = insert.bind_at(&[], None, &world.schema(), world.version).unwrap();
    world.ok("ALTER TABLE t ADD v int");
    world.ok(&format!("UPDATE t SET v = 5 {ROW}"));
    world.run_bound(&bound).unwrap();
    assert_eq!(world.guesses, (0, 1));
    assert_eq!(world.rows_of("SELECT v FROM by_g WHERE g = 8"), [["5"]]);
}

#[test]
fn a_view_gets_only_the_changed_cells_while_its_key_stays() {
    let mut world = World::with(TABLE, &[BY_G, BY_C, &format!("UPDATE t USING TTL 100 SET g = 7 {ROW}")]);
    let elements = Vec::from_iter((0..10_000).map(|element| element.to_string())).join(", ");
    world.ok(&format!("UPDATE t USING TTL 100 SET s = s + {{{elements}}} {ROW}"));
    write_blob(&mut world, &format!("UPDATE t USING TTL 100 SET a = ? {ROW}"), MIB);
    for text in [
        "UPDATE t USING TTL 200 SET g = 7",
        "UPDATE t SET g = 7",
        "UPDATE t SET s = s + {-1}",
        "UPDATE t SET s = s - {5000}",
        "UPDATE t SET v = 1",
        "UPDATE t USING TIMESTAMP 999999 SET v = 2",
        "UPDATE t USING TTL 5 SET m[1] = 1",
        "DELETE s FROM t",
    ] {
        assert_cheap(&mut world, &format!("{text} {ROW}"));
        assert_eq!(world.guesses, (1, 0), "{text}");
        assert_agrees(&mut world, "by_g", text);
    }
    let (read, written) = cost(&mut world, &format!("UPDATE t SET g = 8 {ROW}"));
    assert_eq!((read / MIB, written / MIB, world.guesses), (1, 1, (1, 0)));
}

#[test]
fn an_interactive_transaction_reads_only_what_it_selects() {
    let mut world = World::with(TABLE, &[]);
    for c in 0..220 {
        write_blob(&mut world, &format!("UPDATE t SET a = ? WHERE p = 1 AND c = {c}"), 100_000);
    }
    world.read_bytes = 0;
    let mut client = Client::start();
    for (text, rows) in [
        ("SELECT count(*) FROM t WHERE p = 1", "220"),
        ("DELETE a FROM t WHERE p = 1 AND c = 5", ""),
        ("SELECT count(*) FROM t WHERE p = 1", "219"),
        ("SELECT a FROM t WHERE p = 1 LIMIT 1", &"00".repeat(100_000)),
        ("COMMIT", ""),
    ] {
        assert!(client.send(&mut world, text).unwrap() == rows, "{text}");
    }
    assert!(world.read_bytes < 220_000, "{}", world.read_bytes);
}

#[test]
fn a_row_lives_on_in_the_elements_that_were_not_fetched() {
    let mut world = World::with(TABLE, &[BY_C, &format!("UPDATE t SET s = s + {{1, 2, 3}} {ROW}")]);
    for (element, rows) in [(1, "1"), (2, "1"), (3, "")] {
        let mut client = Client::start();
        client.send(&mut world, &format!("UPDATE t SET s = s - {{{element}}} {ROW}")).unwrap();
        assert_eq!(client.send(&mut world, "SELECT c FROM t WHERE p = 1").unwrap(), rows);
        client.send(&mut world, "COMMIT").unwrap();
        assert_eq!(world.rows_of("SELECT c FROM by_c WHERE c = 1").concat().concat(), rows);
    }
}

/// A journal may hold such bodies for a later build to recover. `UPDATE=1` rewrites the file; review the diff.
#[test]
fn the_formats_of_cluster_version_5_are_pinned() {
    let index = format!("{INDEX} WITH OPTIONS = {{'allow_expiry': 'true'}}");
    let mut world = World::with(TABLE, &[&index, &format!("UPDATE t SET g = 7, v = 1, s = s + {{1, 2, 3}} {ROW}")]);
    world.version = ClusterVersion::FLOOR;
    grow(&mut world);
    world.transcript = Some(Vec::new());
    world.build(BY_G);
    assert_agrees(&mut world, "by_g", BY_G);
    let grown = world.rows.clone();
    world.ok("UPDATE t SET s = s - {1}, a = null, b = null WHERE v = 1");
    world.ok("INSERT INTO t (p, c, g) VALUES (1, 1, 8) USING TTL 9");
    let mut client = Client::start();
    for c in 0..5 {
        client.send(&mut world, &format!("UPDATE t SET v = {c} WHERE p = 1 AND c = {c}")).unwrap();
    }
    world.ok("ALTER TABLE t WITH cdc = true AND cdc_row_images = true");
    world.rows.extend(grown.into_iter().filter(|(key, _)| !key.table.is_reserved()));
    world.ok(&format!("DELETE FROM t {ROW}"));
    let mut lines = format!("state {}\n", hex::encode(client.state));
    for (what, bytes) in world.transcript.unwrap() {
        lines += &match bytes.len() {
            0..2000 => format!("{what} 0x{}\n", hex::encode(&*bytes)),
            length => format!("{what} of {length} bytes with the hash {}\n", protocol::murmur3(&bytes)),
        };
    }
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/program_v5.txt");
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(path, &lines).unwrap();
    }
    assert_eq!(lines, std::fs::read_to_string(path).unwrap());
}

struct Draws(u64);

impl Draws {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 += 1;
        protocol::murmur3(&self.0.to_be_bytes()).cast_unsigned() % bound
    }

    fn statement(&mut self, timestamp: Option<u64>) -> String {
        let [x, y, c] = [3, 4, 2].map(|bound| self.below(bound));
        let ttl = [0, 0, 2, 5, 11][self.below(5) as usize];
        let deleting = timestamp.map_or_else(String::new, |time| format!("USING TIMESTAMP {time}"));
        let using = format!("USING TTL {ttl} {}", deleting.replace("USING", "AND"));
        let row = format!("WHERE p = 1 AND c = {c}");
        let set = |assignment: String| format!("UPDATE t {using} SET {assignment} {row}");
        match self.below(20) {
            0 => format!("INSERT INTO t (p, c, g) VALUES (1, {c}, {}) {using}", x / 2),
            1 | 2 => set(format!("g = {}", x / 2)),
            3 => set(format!("v = {y}")),
            4..=6 => set(format!("s = s + {{{x}, {y}}}")),
            7..=9 => set(format!("s = s - {{{y}}}")),
            10 | 11 => set(format!("m[{x}] = {y}")),
            12 => set(format!("m = {{{x}: 1, 5: 2}}, s = {{{y}}}")),
            13 | 14 => format!("DELETE {} FROM t {deleting} {row}", ["g, v", "m", "m[1]", "s"][y as usize]),
            15 => format!("DELETE FROM t {deleting} WHERE p = 1 {}", ["", "AND c > 0", "AND c = 0"][x as usize]),
            16 => format!("UPDATE t SET v = {y} {row} IF EXISTS"),
            17 => format!("BEGIN TRANSACTION DELETE FROM t {row}; UPDATE t SET g = 0 {row}; COMMIT TRANSACTION"),
            18 => "SELECT c FROM t WHERE p = 1 LIMIT 1".to_owned(),
            _ => "SELECT c, s FROM by_g WHERE g = 0".to_owned(),
        }
    }
}

/// A table without views is written by plain plans, so it tells what the programs must do.
#[test]
fn random_writes_give_the_same_rows_as_without_views() {
    for (seed, views) in (0..).zip([&[BY_G][..], &[BY_G, BY_C]]) {
        let mut draws = Draws(seed << 32);
        let mut worlds = [World::with(TABLE, &[]), World::with(TABLE, views)];
        for second in 10..600 {
            // The two worlds run different numbers of transactions, so their clocks agree only in the second.
            let timestamp = (draws.below(3) == 0).then(|| (second + 2 - draws.below(8)) * 1_000_000 - 500_000);
            let count = if timestamp.is_none() && draws.below(4) == 0 { 7 } else { 1 };
            let texts = Vec::from_iter((0..count).map(|_| draws.statement(timestamp)));
            let [whole, selected] = worlds.each_mut().map(|world| {
                world.wait(if second == 10 { 10 } else { 1 });
                let mut texts = texts.clone();
                if world.schema().table("bank", "by_g").is_none() {
                    for text in &mut texts {
                        *text = text.replace("by_g WHERE g = 0", "t WHERE p = 1 AND g = 0 ALLOW FILTERING");
                    }
                }
                let mut seen = Vec::new();
                if let [text] = &texts[..] {
                    seen.push(format!("{:?}", world.ok(text).outcome));
                } else {
                    let mut client = Client::start();
                    seen.extend(texts.iter().map(|text| client.send(world, text).unwrap()));
                    client.send(world, "COMMIT").unwrap();
                }
                seen.extend(world.rows_of("SELECT * FROM t WHERE p = 1").concat());
                seen
            });
            assert_eq!(whole, selected, "second {second}: {texts:?}");
            for view in ["by_g", "by_c"].iter().take(views.len()) {
                assert_agrees(&mut worlds[1], view, &texts.join("; "));
            }
            if draws.below(8) == 0 {
                worlds[1].purge();
            }
        }
    }
}
