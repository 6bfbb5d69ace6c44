//! Interactive transactions.

use crate::world::{World, shown};
use cql_txn::interactive::{CONFLICT, Context, Transaction};
use cql_txn::{Error, Outcome, Type, decode_result};

/// The state that a client holds.
struct Client(Vec<u8>);

impl Client {
    fn start() -> Self {
        Self(Transaction::start([1; 16]).encode().unwrap())
    }

    /// Returns the values of the result, which must be of type int.
    fn send(&mut self, world: &mut World, text: &str) -> Result<String, Error> {
        let mut transaction = Transaction::decode(&self.0)?;
        if text != "COMMIT" {
            transaction.push(text, None, &[], None);
        }
        let prepared = Vec::from_iter(transaction.texts().iter().map(|(text, _)| world.prepare(text).unwrap()));
        let context = Context { prepared: &Vec::from_iter(&prepared), schema: &world.schema(), bytes_max: 1 << 20 };
        let program = if text == "COMMIT" {
            transaction.commit(context)?
        } else {
            transaction.trial(context)?.map(|trial| trial.program)
        };
        let mut values = Vec::new();
        if let Some(program) = program {
            let result = world.run_program(program)?;
            transaction.record(&result);
            match decode_result(&result)?.outcome {
                Outcome::Rejected(error) => return Err(error),
                Outcome::Rows(rows) => {
                    values.extend(rows.iter().flatten().map(|value| shown(&Type::Int, value.as_deref())))
                }
                _ => {}
            }
        }
        self.0 = transaction.encode()?;
        Ok(values.join(" "))
    }
}

fn world() -> World {
    let mut world = World::new();
    world.ok("CREATE TABLE t (p int, c int, v int, l list<int>, PRIMARY KEY (p, c))");
    for c in 0..100 {
        world.ok(&format!("INSERT INTO t (p, c, v) VALUES (1, {c}, {c})"));
    }
    world
}

#[test]
fn statements_see_the_earlier_writes_and_others_see_them_after_commit() {
    let mut world = world();
    world.build("CREATE UNIQUE INDEX ON t (v)");
    let before = world.writes.len();
    let mut client = Client::start();
    for (text, rows) in [
        ("INSERT INTO t (p, c, v) VALUES (1, -1, -1)", ""),
        ("DELETE FROM t WHERE p = 1 AND c < 98", ""),
        ("SELECT c FROM t WHERE p = 1 LIMIT 1", "98"),
        ("UPDATE t SET v = 3, l = l + [2] WHERE p = 1 AND c = 7", ""),
        ("UPDATE t SET v += 1 WHERE p = 1 AND c = 7", ""),
        ("UPDATE t SET v = v + 1 WHERE p = 1 AND c = 7", ""),
        ("UPDATE t SET l = l + [3] WHERE p = 1 AND c = 7", ""),
        ("UPDATE t SET l = [1] + l WHERE p = 1 AND c = 7", ""),
        ("UPDATE t SET l = [0] + l WHERE p = 1 AND c = 7", ""),
        ("SELECT c, l[0], l[1], l[2], l[3] FROM t WHERE v = 5", "7 0 1 2 3"),
    ] {
        assert_eq!(client.send(&mut world, text).unwrap(), rows, "{text}");
    }
    assert_eq!(world.writes.len(), before);
    client.send(&mut world, "COMMIT").unwrap();
    assert_eq!(world.rows_of("SELECT c FROM t WHERE p = 1"), [["7"], ["98"], ["99"]]);
    assert_eq!(world.rows_of("SELECT l[0], l[1], l[2], l[3] FROM t WHERE v = 5"), [["0", "1", "2", "3"]]);
}

#[test]
fn only_a_change_of_a_result_is_a_conflict() {
    for (other, conflicts) in [
        ("UPDATE t SET v = 0 WHERE p = 1 AND c = 99", true),
        ("INSERT INTO t (p, c) VALUES (1, 500)", true),
        ("TRUNCATE t", true),
        ("UPDATE t SET l = [1] WHERE p = 1 AND c = 99", false),
        ("DELETE FROM t WHERE p = 1 AND c = 0", false),
    ] {
        let mut world = world();
        let mut client = Client::start();
        client.send(&mut world, "SELECT v FROM t WHERE p = 1 AND c > 97").unwrap();
        client.send(&mut world, "INSERT INTO t (p, c) VALUES (2, 2)").unwrap();
        world.ok(other);
        assert_eq!(
            client.send(&mut world, "COMMIT").err().map(|error| error.message),
            conflicts.then(|| CONFLICT.to_owned()),
            "{other}"
        );
        assert_eq!(world.guesses, (0, 0));
        assert_eq!(world.rows_of("SELECT c FROM t WHERE p = 2").is_empty(), conflicts);
    }
}

#[test]
fn a_refused_statement_leaves_the_transaction_as_it_was() {
    let mut world = world();
    world.ok("CREATE TABLE q (p int PRIMARY KEY) WITH transactional_mode = 'off'");
    let mut client = Client::start();
    client.send(&mut world, "UPDATE t SET v = 7 WHERE p = 1 AND c = 1").unwrap();
    for (text, why) in [
        ("SELECT * FROM t", "partitions that it names"),
        ("TRUNCATE t", "schema"),
        ("INSERT INTO q (p) VALUES (1)", "transactional_mode"),
        ("DELETE FROM t USING TIMESTAMP 5 WHERE p = 1", "USING TIMESTAMP"),
        ("SELECT ttl(v) FROM t WHERE p = 2", "ttl()"),
        ("SELECT writetime(v) FROM t WHERE p = 1", "writetime()"),
    ] {
        assert!(client.send(&mut world, text).unwrap_err().message.contains(why), "{text}");
    }
    for length in 0..client.0.len() {
        assert!(Transaction::decode(&client.0[..length]).is_err());
    }
    client.send(&mut world, "COMMIT").unwrap();
    assert_eq!(world.rows_of("SELECT v FROM t WHERE p = 1 AND c = 1"), [["7"]]);
}
