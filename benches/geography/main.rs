//! Simulates what one machine cannot show: clock skew, three regions, and up to 64 nodes. The state machines are the real
//! ones. Time is virtual, so latencies include the network and fsync, but no CPU time.
//!
//! `cargo bench --bench geography -- DIR` prints a table for each sweep, and writes its plot to DIR or `target`.

#[path = "../machines/mod.rs"]
mod machines;
mod network;
mod plot;
mod scaling;

use machines::{INSERT, PAYMENT, TRANSFER, bind, schema};
use network::{Network, Tally, World};
use plot::Sweep;
use sim::checker::Rng;
use std::path::PathBuf;
use std::time::Instant;

const CUSTOMERS: usize = 1000;
const TRANSACTIONS: usize = 5000;

/// The mean time between two transactions, in microseconds. Arrivals are a Poisson process.
const GAP: f64 = 1000.0;

/// Three nodes in one data centre, whose clocks agree.
const LOCAL: World = World { nodes: 3, delay: 250, skew: 0, reorder_window: 0, is_loaded: false };

/// Returns the tally of the transactions, and the real time that each took to simulate in microseconds.
fn run(world: World, text: &str) -> (Tally, f64) {
    let (schema, mut network, mut rng) = (schema(), Network::new(world), Rng::from_seed(1));
    network.run((0..CUSTOMERS).map(|id| (100, id, bind(&schema, INSERT, &[id as i64; 2]))));
    let mut draw = || {
        let from = rng.index(CUSTOMERS);
        let to = if text == TRANSFER { from } else { (from + 1 + rng.index(CUSTOMERS - 1)) % CUSTOMERS };
        let gap = -GAP * ((1 + rng.index(1 << 30)) as f64 / f64::from(1 << 30)).ln();
        (gap as u64 + 1, rng.index(3), bind(&schema, text, &[from as i64, to as i64]))
    };
    let (txns, began) = (Vec::from_iter((0..TRANSACTIONS).map(|_| draw())), Instant::now());
    let tally = network.run(txns.into_iter());
    assert_eq!(tally.failed, 0, "transactions failed");
    (tally, began.elapsed().as_secs_f64() * 1e6 / TRANSACTIONS as f64)
}

/// Payments in `world(milliseconds)`, without a reorder buffer and with one that covers the skew and the delay.
fn paths(axis: &'static str, milliseconds: &[u64], world: fn(u64) -> World) -> Sweep {
    let measure = |world| {
        let (Tally { mut latencies, fast, .. }, _) = run(world, PAYMENT);
        latencies.sort_unstable();
        let quantile = |percent: usize| latencies[TRANSACTIONS * percent / 100] as f64 / 1000.0;
        [100.0 * fast as f64 / TRANSACTIONS as f64, quantile(50), quantile(99)]
    };
    let both = |world: World| [world, World { reorder_window: world.skew + world.delay + 1, ..world }].map(measure);
    let points = milliseconds.iter().map(|x| (*x, both(world(x * 1000)))).collect();
    Sweep { axis, series: ["default", "reorder buffer"], measures: ["fast path, %", "median, ms", "p99, ms"], points }
}

fn costs() -> Sweep {
    let measure = |nodes, text| {
        let (Tally { messages, bytes, .. }, time) = run(World { nodes, ..LOCAL }, text);
        [messages as f64 / TRANSACTIONS as f64, bytes as f64 / TRANSACTIONS as f64, time]
    };
    let points = [3, 6, 12, 24, 48].map(|nodes| (nodes as u64, [TRANSFER, PAYMENT].map(|text| measure(nodes, text))));
    Sweep {
        axis: "nodes",
        series: ["Transfer", "Payment"],
        measures: ["messages", "bytes", "CPU time, µs"],
        points: points.into(),
    }
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let dir = std::env::args().skip(1).find(|argument| argument != "--bench").map_or("target".into(), PathBuf::from);
    let skew = paths("clock skew, ms", &[0, 1, 5, 10, 25, 50, 100], |skew| World { skew, ..LOCAL });
    let regions =
        paths("longest one-way delay, ms", &[5, 10, 25, 50, 100], |delay| World { delay, skew: 1000, ..LOCAL });
    for (name, sweep) in [("skew", skew), ("regions", regions), ("nodes", costs()), ("mix", scaling::mix())] {
        println!("{}", sweep.table());
        sweep.plot(&dir.join(format!("{name}.svg")))?;
    }
    Ok(())
}
