//! Counts the messages of SimpleBank's mix in large clusters whose nodes are all busy.

use crate::LOCAL;
use crate::machines::{INSERT, PAYMENT, TRANSFER, bind, schema};
use crate::network::{Network, Tally, World};
use crate::plot::Sweep;
use cql_txn::{Bound, Schema};
use sim::checker::Rng;

const CUSTOMERS_PER_NODE: usize = 1000;
const TRANSACTIONS_PER_CLIENT: usize = 10;

/// The one-way delay in microseconds. It stands for the queues of a busy node, and gives the latencies of one.
const DELAY: u64 = 4000;

const BALANCE: &str = "BEGIN TRANSACTION LET a = (SELECT balance FROM accounts WHERE id=? AND kind='CHECKING'); \
    LET b = (SELECT balance FROM accounts WHERE id=? AND kind='SAVINGS'); SELECT a.balance, b.balance; COMMIT TRANSACTION";
const AUDIT: &str = "BEGIN TRANSACTION LET a = (SELECT balance FROM accounts WHERE id=? AND kind='CHECKING'); \
    LET b = (SELECT balance FROM accounts WHERE id=? AND kind='CHECKING'); SELECT a.balance, b.balance; COMMIT TRANSACTION";
const PAYROLL: &str = "BEGIN TRANSACTION UPDATE accounts SET balance -= 3 WHERE id=? AND kind='CHECKING'; \
    UPDATE accounts SET balance += 1 WHERE id=? AND kind='CHECKING'; \
    UPDATE accounts SET balance += 1 WHERE id=? AND kind='CHECKING'; \
    UPDATE accounts SET balance += 1 WHERE id=? AND kind='CHECKING'; COMMIT TRANSACTION";

fn draw(schema: &Schema, customers: usize, rng: &mut Rng) -> Bound {
    let mut ids = Vec::new();
    while ids.len() < 4 {
        let id = rng.index(customers) as i64;
        if !ids.contains(&id) {
            ids.push(id);
        }
    }
    match rng.index(100) {
        0..60 => bind(schema, BALANCE, &[ids[0]; 2]),
        60..85 => bind(schema, TRANSFER, &[ids[0]; 2]),
        85..95 => bind(schema, PAYMENT, &ids[..2]),
        95..99 => bind(schema, AUDIT, &ids[..2]),
        _ => bind(schema, PAYROLL, &ids),
    }
}

fn measure(nodes: usize, clients_per_node: usize) -> [f64; 3] {
    let schema = schema();
    let mut network = Network::new(World { nodes, delay: DELAY, is_loaded: true, ..LOCAL });
    let mut rng = Rng::from_seed(1);
    let customers = CUSTOMERS_PER_NODE * nodes;
    let clients = clients_per_node * nodes;
    network.run_clients(clients, (0..customers).map(|id| (id, bind(&schema, INSERT, &[id as i64; 2]))).collect());
    let count = TRANSACTIONS_PER_CLIENT * clients;
    let txns = (0..count).map(|_| (rng.index(3), draw(&schema, customers, &mut rng))).collect();
    let Tally { messages, bytes, rounds, failed, .. } = network.run_clients(clients, txns);
    assert_eq!(failed, 0, "transactions failed");
    [messages as f64 / count as f64, bytes as f64 / count as f64, count as f64 / rounds as f64]
}

pub(crate) fn mix() -> Sweep {
    let points = [3, 6, 12, 24, 64].map(|nodes| (nodes as u64, [40, 170].map(|clients| measure(nodes, clients))));
    Sweep {
        axis: "nodes",
        series: ["40 clients each", "170 clients each"],
        measures: ["messages", "bytes", "members of a bundle"],
        points: points.into(),
    }
}
