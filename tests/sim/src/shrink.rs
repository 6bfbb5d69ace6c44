//! Shrinks a failing case by removing whole kinds of decisions, then client operations, then individual decisions.
//!
//! This is delta debugging; see Zeller and Hildebrandt, "Simplifying and isolating failure-inducing input".

use crate::case::Case;
use crate::options::Options;
use std::collections::BTreeSet;

/// Parameter simplifications. Each is kept if the case still fails.
const SIMPLER: [fn(&mut Options); 16] = [
    |options| options.extremes.detection = crate::options::Detection::Off,
    |options| options.store_count = 1,
    |options| options.storm.clocks.clear(),
    |options| options.is_evicted = false,
    |options| options.is_elided = false,
    |options| options.is_thrifty = false,
    |options| options.is_ephemeral = false,
    |options| options.is_privileged = false,
    |options| options.counts_deps = false,
    |options| options.sheds = false,
    |options| options.spares_laggards = false,
    |options| options.key_in_flight_max = 0,
    |options| options.under_way_max = 0,
    |options| options.is_eager = false,
    |options| options.storm.evict_permille = 0,
    |options| options.expire = 1 << 40,
];

/// Returns the smallest case found that fails the same checker. Stops early when `should_continue` returns false.
pub fn shrink(case: Case, should_continue: &mut dyn FnMut() -> bool) -> Case {
    let mut best = case;
    for kind in kinds(&best) {
        attempt(&mut best, should_continue, |case| case.decisions.retain(|name, _| kind_of(name) != kind));
    }
    loop {
        let before = best.decision_count();
        for simpler in SIMPLER {
            attempt(&mut best, should_continue, |case| simpler(&mut case.options));
        }
        minimise(&mut best, should_continue, |name| name.starts_with("client"));
        minimise(&mut best, should_continue, |_| true);
        if best.decision_count() == before || !should_continue() {
            break;
        }
    }
    if let Some(found) = best.replay(None).ok().and_then(|report| report.violation) {
        best.verdict = found.verdict;
    }
    best
}

/// Returns a decision's kind: the message type for a message, otherwise the first word of its name.
fn kind_of(name: &str) -> &str {
    let mut words = name.split(' ');
    let first = words.next().unwrap_or("");
    if first.contains("->") { words.next().unwrap_or("") } else { first }
}

fn kinds(case: &Case) -> BTreeSet<String> {
    case.decisions.keys().map(|name| kind_of(name).to_owned()).collect()
}

/// Applies `change` if the case still fails with it. Returns whether it was applied.
fn attempt(best: &mut Case, should_continue: &mut dyn FnMut() -> bool, change: impl FnOnce(&mut Case)) -> bool {
    let mut next = best.clone();
    change(&mut next);
    let is_kept = should_continue() && next.still_fails();
    if is_kept {
        *best = next;
    }
    is_kept
}

/// Removes chunks of the decisions selected by `which`, halving the chunk size down to one.
fn minimise(best: &mut Case, should_continue: &mut dyn FnMut() -> bool, which: impl Fn(&str) -> bool) {
    let mut names: Vec<String> = best.decisions.keys().filter(|name| which(name)).cloned().collect();
    let mut size = names.len().div_ceil(2);
    while size > 0 && should_continue() {
        let mut place = 0;
        while place < names.len() {
            let part = &names[place..names.len().min(place + size)];
            let is_gone =
                attempt(best, should_continue, |case| part.iter().for_each(|name| _ = case.decisions.remove(name)));
            if is_gone {
                names.drain(place..names.len().min(place + size));
            } else {
                place += size;
            }
        }
        size = if size == 1 { 0 } else { size.div_ceil(2) };
    }
}
