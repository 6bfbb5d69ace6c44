//! Interactive transactions.

use crate::world::{World, shown};
use cql_txn::interactive::{CONFLICT, Context, Transaction};
use cql_txn::{Error, Outcome, decode_result};
use protocol::Blob;

/// The state that a client holds, and what a node does with it.
pub(crate) struct Client {
    pub(crate) state: Vec<u8>,
    /// How many texts its requests have compiled.
    compiled: usize,
}

impl Client {
    pub(crate) fn start() -> Self {
        Self { state: Transaction::start([1; 16]).encode().unwrap(), compiled: 0 }
    }

    fn bind<T>(
        &mut self,
        world: &World,
        transaction: &Transaction,
        bind: fn(&Transaction, Context<'_>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let prepared = Vec::from_iter(transaction.texts().iter().map(|(text, _)| world.prepare(text).unwrap()));
        self.compiled += prepared.len();
        bind(transaction, Context { prepared: &Vec::from_iter(&prepared), schema: &world.schema(), bytes_max: 1 << 20 })
    }

    fn try_whole(&mut self, world: &mut World, transaction: &Transaction) -> Result<Option<Blob>, Error> {
        let trial = self.bind(world, transaction, Transaction::trial)?;
        trial.map(|trial| accepted(world.run_program(trial.program)?)).transpose()
    }

    fn try_last(&mut self, world: &mut World, transaction: &mut Transaction) -> Result<Option<Blob>, Error> {
        if let Some(new) = transaction.unindexed(world.schema().version) {
            transaction.extend_index(self.bind(world, &new, Transaction::index)?);
            let excerpt = transaction.excerpt();
            let result = self.try_whole(world, &excerpt.transaction);
            if result.is_ok() || !excerpt.may_fail_falsely {
                return result;
            }
        }
        self.try_whole(world, transaction)
    }

    /// Returns the values of the result.
    pub(crate) fn send(&mut self, world: &mut World, text: &str) -> Result<String, Error> {
        let mut transaction = Transaction::decode(&self.state)?;
        let mut values = Vec::new();
        if text == "COMMIT" {
            if let Some(program) = self.bind(world, &transaction, Transaction::commit)? {
                accepted(world.run_program(program)?)?;
            }
            return Ok(String::new());
        }
        transaction.push(text, None, &[], None);
        if let Some(result) = self.try_last(world, &mut transaction)? {
            transaction.record(&result);
            let prepared = world.prepare(text)?;
            let Outcome::Rows(rows) = decode_result(&result)?.outcome else { panic!("{text} has no rows") };
            let cells = rows.iter().flat_map(|row| row.iter().zip(prepared.result_columns().unwrap()));
            values.extend(cells.map(|(value, column)| shown(&column.ty, value.as_deref())));
        }
        self.state = transaction.encode()?;
        Ok(values.join(" "))
    }
}

fn accepted(result: Blob) -> Result<Blob, Error> {
    if let Outcome::Rejected(error) = decode_result(&result)?.outcome { Err(error) } else { Ok(result) }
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
fn a_conflict_does_not_name_the_table_of_a_unique_index() {
    let mut world = world();
    world.build("CREATE UNIQUE INDEX ON t (v)");
    world.ok("UPDATE t SET v = 777 WHERE p = 1 AND c = 99");
    let mut client = Client::start();
    client.send(&mut world, "SELECT c FROM t WHERE v = 777").unwrap();
    client.send(&mut world, "INSERT INTO t (p, c) VALUES (2, 2)").unwrap();
    world.ok("DELETE FROM t WHERE p = 1 AND c = 99");
    let message = client.send(&mut world, "COMMIT").unwrap_err().message;
    assert_eq!(message, format!("{CONFLICT} (the changed result is from bank.t)"));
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
            conflicts.then(|| format!("{CONFLICT} (the changed result is from bank.t where p = 1)")),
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
    for length in 0..client.state.len() {
        assert!(Transaction::decode(&client.state[..length]).is_err());
    }
    client.send(&mut world, "COMMIT").unwrap();
    assert_eq!(world.rows_of("SELECT v FROM t WHERE p = 1 AND c = 1"), [["7"]]);
}

#[test]
fn a_statement_costs_no_more_after_others_that_it_cannot_see() {
    for (count, pattern) in [
        (400, "INSERT INTO t (p, c, v) VALUES (#, 0, #) IF NOT EXISTS"),
        (100, "INSERT INTO t (p, c, v) VALUES (0, #, #) IF NOT EXISTS"),
        (100, "UPDATE t SET v = # WHERE p = 1 AND c = # - 1000 IF EXISTS"),
        (1600, "INSERT INTO t (p, c, v) VALUES (0, #, null)"),
    ] {
        let mut world = world();
        world.build("CREATE UNIQUE INDEX ON t (v)");
        let mut client = Client::start();
        for number in 0..count {
            client.compiled = 0;
            world.read_bytes = 0;
            let result = client.send(&mut world, &pattern.replace('#', &(1000 + number).to_string())).unwrap();
            assert_eq!(result, if pattern.contains("IF") { "true" } else { "" });
            let cost = (client.compiled, world.read_bytes);
            assert!(number < 5 || cost.0 == 2 && cost.1 < 200, "{pattern}: statement {number} costs {cost:?}");
        }
        client.send(&mut world, "COMMIT").unwrap();
    }
}

#[test]
fn a_long_transaction_sees_the_values_that_it_has_taken_and_freed() {
    let mut world = world();
    let mut client = Client::start();
    let insert = |p, v| format!("INSERT INTO t (p, c, v) VALUES ({p}, 0, {v}) IF NOT EXISTS");
    for p in 200..210 {
        client.send(&mut world, &insert(p, p)).unwrap();
    }
    // The rows that the state lists for each statement are now incomplete.
    world.build("CREATE UNIQUE INDEX ON t (v)");
    for (p, value, owner) in [(300, 203, "p = 203"), (301, 7, "p = 1 AND c = 7")] {
        assert!(client.send(&mut world, &insert(p, value)).unwrap_err().message.contains("duplicate value"));
        client.send(&mut world, &format!("DELETE FROM t WHERE {owner}")).unwrap();
        assert_eq!(client.send(&mut world, &insert(p, value)).unwrap(), "true");
        assert_eq!(client.send(&mut world, &format!("SELECT p FROM t WHERE v = {value}")).unwrap(), p.to_string());
    }
    // A damaged index may give any result, but no panic.
    for position in client.state.len() - 60..client.state.len() {
        let mut forged = Client { state: client.state.clone(), compiled: 0 };
        forged.state[position] ^= 0x81;
        drop(forged.send(&mut world, "SELECT v FROM t WHERE p = 301"));
    }
    client.send(&mut world, "COMMIT").unwrap();
}
