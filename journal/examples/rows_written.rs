//! Measures what row checkpoints write to the disk: `cargo run --release -p journal --example rows_written -- DIR`.
//!
//! A million rows of about a hundred bytes, of which half change between two checkpoints.

use journal::{Error, RowChange, Rows};
use std::path::Path;
use std::time::Instant;

const ROW_COUNT: u64 = 1_000_000;
const CHANGE_COUNT: u64 = 700_000;
/// Number of changes per flushed table.
const CHANGES_HELD: usize = 150_000;
const CHECKPOINT_COUNT: u64 = 7;

/// Bytes that this process has written to disk.
fn written() -> u64 {
    let counters = std::fs::read_to_string("/proc/self/io").expect("this example needs Linux's /proc/self/io");
    let bytes = counters.lines().find_map(|line| line.strip_prefix("write_bytes: "));
    bytes.and_then(|bytes| bytes.parse().ok()).unwrap_or_default()
}

/// A new value for row `number`. Keys are scattered like hashed partition keys.
fn change(number: u64, checkpoint: u64) -> RowChange {
    let place = number.wrapping_mul(0x9E37_79B9_7F4A_7C15);
    let value = (0..12).flat_map(|part| (place ^ checkpoint << part).to_be_bytes()).collect();
    RowChange { key: place.to_be_bytes().to_vec(), value: Some(value) }
}

fn run(dir: &Path) -> Result<(), Error> {
    let rows = Rows::open(dir, 8 << 20)?;
    for checkpoint in 0..CHECKPOINT_COUNT {
        let (start, before) = (Instant::now(), written());
        let numbers = (0..CHANGE_COUNT).map(|nth| nth.wrapping_mul(2_654_435_761 + checkpoint) % ROW_COUNT);
        let changes: Vec<RowChange> = numbers.map(|number| change(number, checkpoint)).collect();
        let changed: usize = changes.iter().map(RowChange::size).sum();
        for part in changes.chunks(CHANGES_HELD) {
            rows.apply(part);
            rows.sync()?;
        }
        if rows.needs_merge() {
            rows.merge()?;
        }
        let took = start.elapsed();
        let (written, held) = ((written() - before) >> 20, rows.size_on_disk() >> 20);
        println!("{} MiB of changes: {written} MiB written, {held} MiB held, {took:.1?}", changed >> 20);
    }
    println!("{} MiB written in all", written() >> 20);
    Ok(())
}

fn main() {
    let Some(dir) = std::env::args().nth(1) else {
        eprintln!("usage: rows_written DIR, which must not exist yet");
        std::process::exit(2);
    };
    if let Err(error) = run(Path::new(&dir)) {
        eprintln!("{error}");
        std::process::exit(1);
    }
}
