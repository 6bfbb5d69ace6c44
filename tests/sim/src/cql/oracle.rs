//! The replay oracle. It runs every committed transaction through the reference interpreter in executeAt order.
//!
//! Each client's result and each replica's rows must match the reference.

use super::reference::{Answer, Reference, Replayed};
use super::request::Replayer;
use super::{Cql, Sent, draw};
use crate::checker::{History, Observed, Op, Read, check_serializable};
use crate::ghost::{Decision, Ghost};
use crate::node::SimNode;
use crate::options::Options;
use crate::report::Counters;
use cql_txn::{CqlSemantics, Outcome, decode_result};
use protocol::{Blob, ClientOutcome, Key, MemoryPartition, Path, Semantics, Timestamp, TxnId, bundle};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The final state of a run, to be checked.
pub(crate) struct Case<'c> {
    pub(crate) cql: &'c Cql,
    pub(crate) options: &'c Options,
    pub(crate) nodes: &'c [SimNode],
    /// The statements that clients sent, indexed by operation number.
    pub(crate) sent: &'c [Sent],
    pub(crate) ops: &'c [Op],
    pub(crate) ids: &'c BTreeMap<u32, TxnId>,
    pub(crate) answers: &'c BTreeMap<u32, ClientOutcome>,
}

/// A transaction that took effect.
pub(super) struct Committed {
    pub(super) at: Timestamp,
    pub(super) number: u32,
    /// A member of a bundle counts as a writer of all its keys that the bundle writes.
    outcome: protocol::Outcome,
}

/// Checks a finished run and records any violation in `ghost`.
pub(crate) fn judge(case: &Case<'_>, ghost: &mut Ghost, counters: &mut Counters) {
    let verdict = replay(case, ghost, counters);
    if let Err((checker, verdict)) = verdict {
        ghost.violate(checker, verdict);
    }
}

/// The result of an ephemeral read. The read has no executeAt in the replay, so it is compared with every state of its
/// key.
struct EphemeralRead {
    number: u32,
    time: i64,
    received: Received,
    /// The states that match the result, each identified by the number of writes to the key before it.
    seen: BTreeSet<usize>,
    /// Whether the key was written in a second after `time`. Later states never existed with the values of that time.
    is_overtaken: bool,
}

impl EphemeralRead {
    fn compare(
        &mut self,
        case: &Case<'_>,
        replayer: &mut Replayer<'_>,
        written: &BTreeMap<&Key, usize>,
    ) -> Verdict<()> {
        let sent = &case.sent[self.number as usize];
        let shown = run(replayer, sent, self.time, &mut Counters::default())?;
        if (&shown.answer, shown.warnings()) == (&self.received.answer, self.received.warnings) {
            self.seen.insert(sent.keys.first().and_then(|key| written.get(key)).copied().unwrap_or(0));
        }
        Ok(())
    }
}

fn ephemeral_reads(case: &Case<'_>) -> Verdict<Vec<EphemeralRead>> {
    let ephemeral = case.answers.iter().filter_map(|(number, outcome)| match outcome {
        ClientOutcome::Applied { result, path: Path::Ephemeral, at, .. } => Some((*number, result, at.hlc().0 as i64)),
        _ => None,
    });
    let read = |(number, result, time)| {
        Ok(EphemeralRead { number, time, received: answer_of(result)?, seen: BTreeSet::new(), is_overtaken: false })
    };
    ephemeral.map(read).collect()
}

type Verdict<T> = Result<T, (&'static str, String)>;

const REPLAY: &str = "T-REPLAY";

const SECOND: i64 = 1_000_000;

fn replay(case: &Case<'_>, ghost: &Ghost, counters: &mut Counters) -> Verdict<()> {
    let committed = in_order(case, ghost)?;
    counters.add("cql seeds", 1);
    let mut replayer = Replayer::new(&case.cql.tables);
    for sent in &case.cql.initial {
        run(&mut replayer, sent, sent.time, counters)?;
    }
    let (mut ephemeral_reads, mut written) = (ephemeral_reads(case)?, BTreeMap::new());
    for read in &mut ephemeral_reads {
        read.compare(case, &mut replayer, &written)?;
    }
    for Committed { at, number, outcome } in &committed {
        let sent = &case.sent[*number as usize];
        let expected = run(&mut replayer, sent, at.hlc().0 as i64, counters)?;
        outcome.writes.iter().for_each(|(key, _)| *written.entry(key).or_insert(0) += 1);
        for read in ephemeral_reads.iter_mut().filter(|_| !outcome.writes.is_empty()) {
            let keys = &case.sent[read.number as usize].keys;
            read.is_overtaken |= at.hlc().0 as i64 / SECOND > read.time / SECOND
                && outcome.writes.iter().any(|(key, _)| keys.contains(key));
            if !read.is_overtaken {
                read.compare(case, &mut replayer, &written)?;
            }
        }
        counters.add("cql transactions replayed", 1);
        counters.add("cql counters written", outcome.writes.iter().any(|(key, _)| case.cql.has_counters(key)).into());
        let mut received = vec![&outcome.result];
        if let Some(ClientOutcome::Applied { result, .. }) = case.answers.get(number) {
            received.push(result);
        }
        for result in received {
            let Received { answer, warnings, branches } = answer_of(result)?;
            // A transaction whose writes select no row evaluates no condition.
            let has_evaluated = branches.is_some() || !outcome.writes.is_empty();
            if (&answer, warnings) != (&expected.answer, expected.warnings()) {
                let (received, right) = (Formatted(&answer), Formatted(&expected.answer));
                let warned = format!("{warnings} warnings, not {}", expected.warnings());
                let verdict = format!("op {number} `{}` returned {received}, expected {right}; {warned}", sent.text);
                return Err((REPLAY, format!("{verdict}{}", first_divergence(case, &committed))));
            }
            if has_evaluated && branches.as_deref().unwrap_or(&[]) != expected.branches {
                let right = &expected.branches;
                return Err((
                    REPLAY,
                    format!("op {number} `{}` took the branches {branches:?}, not {right:?}", sent.text),
                ));
            }
        }
    }
    if let Some(EphemeralRead { number, received, .. }) = ephemeral_reads.iter().find(|read| read.seen.is_empty()) {
        let text = &case.sent[*number as usize].text;
        let received = Formatted(&received.answer);
        return Err((REPLAY, format!("op {number} `{text}` returned {received}, which its key never held")));
    }
    counters.add("cql ephemeral reads", ephemeral_reads.len() as u64);
    let is_shared = |pair: &&[Committed]| {
        let writes = |key: &Key| pair[1].outcome.writes.iter().any(|(other, _)| other == key);
        pair[0].at == pair[1].at && pair[0].outcome.writes.iter().any(|(key, _)| writes(key))
    };
    counters.add("cql members share a key", committed.windows(2).filter(is_shared).count() as u64);
    check_acknowledged(case, &committed)?;
    rows_agree(case, &committed, &replayer.reference, counters)?;
    check_serializable(&history(case, &committed, &ephemeral_reads)).map_err(|anomaly| ("T-DSG", anomaly.to_string()))
}

/// Describes the first transaction after which the stored rows differ from the reference, if any.
fn first_divergence(case: &Case<'_>, committed: &[Committed]) -> String {
    let cql = case.cql;
    let (mut replayer, mut uncounted) = (Replayer::new(&cql.tables), Counters::default());
    let mut rows = cql.initial_rows().clone();
    for sent in &cql.initial {
        let _ = replayer.run(sent, sent.time, &mut uncounted);
    }
    for Committed { at, number, outcome } in committed {
        let sent = &case.sent[*number as usize];
        let before = replayer.reference.clone();
        let _ = replayer.run(sent, at.hlc().0 as i64, &mut uncounted);
        super::apply(&mut rows, *at, &outcome.writes);
        for (place, key) in cql.places.iter().zip(&cql.keys) {
            let right = Answer::Rows(replayer.reference.shown(place));
            let stored = select(cql, key, place, rows.entry(key.clone()).or_default()).unwrap_or(Answer::Refused);
            if stored != right {
                let before = Answer::Rows(before.shown(place));
                let (before, stored, right) = (Formatted(&before), Formatted(&stored), Formatted(&right));
                return format!(". Op {number} `{}` changed {before} to {stored}, expected {right}", sent.text);
            }
        }
    }
    String::new()
}

/// Formats a result for failure messages.
pub(super) struct Formatted<'t>(pub(super) &'t Answer);

impl fmt::Display for Formatted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Answer::Rows(rows) = self.0 else { return write!(f, "{:?}", self.0) };
        for row in rows {
            f.write_str("(")?;
            for (nth, value) in row.iter().enumerate() {
                f.write_str(if nth > 0 { ", " } else { "" })?;
                match value.as_deref() {
                    None => f.write_str("null")?,
                    Some(bytes) => match <[u8; 8]>::try_from(bytes) {
                        Ok(number) => write!(f, "{}", i64::from_be_bytes(number))?,
                        Err(_) => write!(f, "'{}'", bytes.escape_ascii())?,
                    },
                }
            }
            f.write_str(")")?;
        }
        if rows.is_empty() { f.write_str("no rows") } else { Ok(()) }
    }
}

/// The committed transactions in executeAt order, and the members of a bundle in theirs.
pub(super) fn in_order(case: &Case<'_>, ghost: &Ghost) -> Verdict<Vec<Committed>> {
    let numbers: BTreeMap<TxnId, u32> = case.ids.iter().map(|(number, id)| (*id, *number)).collect();
    let mut committed = Vec::new();
    for (id, txn) in &ghost.txns {
        let (Some(Decision::Commit(at)), Some(outcome)) = (txn.decided, &txn.outcome) else { continue };
        let number_of =
            |id| numbers.get(&id).copied().ok_or_else(|| (REPLAY, format!("{id} committed, but no client started it")));
        if outcome.result.kind != bundle::KIND {
            committed.push(Committed { at, number: number_of(*id)?, outcome: (**outcome).clone() });
        }
        for (index, result) in bundle::results(&outcome.result).into_iter().enumerate() {
            let Some(result) = result else { continue };
            let number = number_of(bundle::member_id(*id, index))?;
            let own = outcome.writes.iter().filter(|(key, _)| case.sent[number as usize].keys.contains(key));
            committed.push(Committed {
                at,
                number,
                outcome: protocol::Outcome { writes: own.cloned().collect(), result },
            });
        }
    }
    committed.sort_by_key(|committed| committed.at);
    Ok(committed)
}

fn run(replayer: &mut Replayer<'_>, sent: &Sent, time: i64, counters: &mut Counters) -> Verdict<Replayed> {
    let replayed = replayer.run(sent, time, counters);
    let replayed =
        replayed.map_err(|what| (REPLAY, format!("the reference does not support {what} in `{}`", sent.text)))?;
    if let Some(holds) = replayed.condition {
        counters.add(if holds { "cql condition true" } else { "cql condition false" }, 1);
    }
    if replayed.dropped > 0 {
        counters.add("cql increment of null", 1);
    }
    counters.add("cql value wrapped", replayed.has_wrapped.into());
    counters.add("cql refused by a strict table", replayed.is_refused_as_strict.into());
    if replayed.relies_on_null {
        counters.add("cql inequality of null", 1);
    }
    if replayed.answer == Answer::Refused {
        counters.add("cql refused in execution", 1);
    }
    Ok(replayed)
}

/// A result, as far as the reference predicts it.
struct Received {
    answer: Answer,
    warnings: usize,
    branches: Option<Vec<u32>>,
}

fn answer_of(result: &Blob) -> Verdict<Received> {
    let result = decode_result(result).map_err(|error| (REPLAY, error.to_string()))?;
    let answer = match result.outcome {
        Outcome::Void => Answer::Void,
        Outcome::Rows(rows) => Answer::Rows(rows),
        Outcome::Rejected(error) if error.class == cql_txn::Class::Invalid => Answer::Refused,
        other => return Err((REPLAY, format!("a client received the unexpected result {other:?}"))),
    };
    let (wrapped, others): (Vec<_>, Vec<_>) = result.warnings.iter().partition(|text| text.starts_with("overflow in"));
    Ok(Received { answer, warnings: others.len() + wrapped.len().min(1), branches: result.branches })
}

fn check_acknowledged(case: &Case<'_>, committed: &[Committed]) -> Verdict<()> {
    let is_lost = |(number, outcome): &(&u32, &ClientOutcome)| {
        matches!(outcome, ClientOutcome::Applied { path, .. } if *path != Path::Ephemeral)
            && committed.iter().all(|committed| committed.number != **number)
    };
    let was_refused = |one: &&Committed| matches!(case.answers.get(&one.number), Some(ClientOutcome::NotApplied(_)));
    if let Some(Committed { number, .. }) = committed.iter().find(was_refused) {
        return Err((REPLAY, format!("op {number} was reported as not applied but has committed")));
    }
    match case.answers.iter().find(is_lost) {
        Some((number, _)) => Err((REPLAY, format!("op {number} was acknowledged but never committed"))),
        None => Ok(()),
    }
}

/// T-CONV: all live replicas hold the same bytes, and `SELECT *` on them matches the reference.
fn rows_agree(
    case: &Case<'_>,
    committed: &[Committed],
    reference: &Reference<'_>,
    counters: &mut Counters,
) -> Verdict<()> {
    let cql = case.cql;
    for (place, key) in cql.places.iter().zip(&cql.keys) {
        let store = case.options.slices().store_of(key.routing);
        let replicas = case.nodes.iter().filter(|node| node.is_up && case.options.topology.replicates(node.id, key));
        let mut held = replicas.map(|node| (node.id, node.stores[usize::from(store.0)].rows.partition(key)));
        let Some((first, rows)) = held.next() else { continue };
        if let Some((other, _)) = held.find(|(_, other)| *other != rows) {
            return Err(("T-CONV", format!("{key:?} differs at {first} and {other}")));
        }
        let shown = select(cql, key, place, &rows)?;
        let expected = Answer::Rows(reference.shown(place));
        if shown != expected {
            let (shown, expected) = (Formatted(&shown), Formatted(&expected));
            let divergence = first_divergence(case, committed);
            return Err((REPLAY, format!("{key:?} is {shown} at {first}, not {expected}{divergence}")));
        }
        counters.add("cql partitions compared", 1);
    }
    match reference.places().into_iter().find(|place| !cql.places.contains(place)) {
        Some(place) => {
            Err((REPLAY, format!("the reference holds rows in {place:?}, which is not a generated partition")))
        }
        None => Ok(()),
    }
}

/// Runs `SELECT *` on a stored partition.
fn select(cql: &Cql, key: &Key, place: &super::PartitionId, mut rows: &MemoryPartition) -> Verdict<Answer> {
    let text = draw::whole(cql, place);
    let (_, bound) = cql.compile(&text).map_err(|(_, error)| (REPLAY, format!("`{text}` is refused: {error}")))?;
    let read = CqlSemantics.read(&bound.body, key, &mut rows, Timestamp::MAX);
    let execution = CqlSemantics.execute(&bound.body, TxnId::NONE, Timestamp::MAX, &[(key.clone(), read.into())]);
    Ok(answer_of(&execution.result)?.answer)
}

/// Converts the execution order into a list-append history. A key's list holds the transactions that wrote it, and each
/// transaction on that key reads the earlier ones.
///
/// The execution order may differ from real time; only a cycle through real-time and key dependencies is a violation.
fn history(case: &Case<'_>, committed: &[Committed], ephemeral_reads: &[EphemeralRead]) -> History {
    let mut ops = case.ops.to_vec();
    let mut finals: BTreeMap<u32, Vec<u32>> = BTreeMap::new();
    let number_of = |key: &Key| case.cql.keys.iter().position(|known| known == key).map(|at| at as u32);
    for Committed { number, outcome, .. } in committed {
        let op = &mut ops[*number as usize];
        for key in case.sent[*number as usize].keys.iter().filter_map(number_of) {
            let list = finals.entry(key).or_default();
            op.reads.push(Read { key, list: Observed::compact(list) });
        }
        for key in outcome.writes.iter().filter_map(|(key, _)| number_of(key)) {
            op.appends.push(key);
            finals.entry(key).or_default().push(*number);
        }
    }
    for EphemeralRead { number, seen, .. } in ephemeral_reads {
        // If several states match the result, the read may have seen any of them and adds no dependency.
        let key = case.sent[*number as usize].keys.first().and_then(number_of);
        if let (Some(key), 1, Some(len)) = (key, seen.len(), seen.first()) {
            let list = finals.get(&key).map_or(&[][..], |list| &list[..*len]);
            ops[*number as usize].reads.push(Read { key, list: Observed::compact(list) });
        }
    }
    History { ops, finals }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::Rng;
    use crate::options::{Generator, Language, Overrides, Work};
    use crate::rows::SimRows;
    use crate::world::World;
    use protocol::StoreId;
    use row_store::MemoryFiles;

    /// A finished run of 40 transactions without faults or violations.
    fn run(seed: u64) -> World<'static> {
        let overrides = Overrides { generator: Some(Generator::Calm), work: Some(Work::Cql), ..Overrides::default() };
        let mut options = Options::draw(&mut Rng::from_seed(seed), &overrides);
        (options.txn_count, options.client_count, options.keys, options.read_percent) = (40, 4, 1, 30);
        let options = options.with_language(&mut Rng::from_seed(seed), &overrides);
        let mut world = World::new(seed, options, None);
        world.run();
        world.close();
        assert_eq!(world.ghost.violation, None, "seed {seed}");
        world
    }

    /// Applies `tamper` to several runs and counts which checker detects it.
    fn found(tamper: impl Fn(&mut World<'_>) -> bool) -> BTreeMap<&'static str, u32> {
        let mut found = BTreeMap::new();
        for seed in 1..=12 {
            let mut world = run(seed);
            if tamper(&mut world) {
                let Language::Cql(cql) = &world.options.language else { continue };
                let World { options, nodes, workload, ids, answers, .. } = &world;
                let case = Case { cql, options, nodes, sent: &workload.sent, ops: &workload.ops, ids, answers };
                let checker = replay(&case, &world.ghost, &mut Counters::default()).err().map_or("none", |(at, _)| at);
                *found.entry(checker).or_insert(0) += 1;
            }
        }
        found
    }

    #[test]
    fn a_wrong_client_result_is_detected() {
        let found = found(|world| {
            let result = |outcome: &ClientOutcome| match outcome {
                ClientOutcome::Applied { result, .. } => answer_of(result).ok().map(|of| (of.answer, of.warnings)),
                _ => None,
            };
            let all: Vec<ClientOutcome> = world.answers.values().filter(|of| result(of).is_some()).cloned().collect();
            let other = |of: &ClientOutcome| {
                result(of)?;
                all.iter().find(|other| result(other) != result(of)).cloned()
            };
            let Some((number, other)) = world.answers.iter().find_map(|(at, of)| Some((*at, other(of)?))) else {
                return false;
            };
            world.answers.insert(number, other);
            true
        });
        assert!(found.keys().eq(["T-REPLAY"].iter()), "{found:?}");
    }

    #[test]
    fn rows_lost_at_one_replica_or_at_all_are_found() {
        let lose = |world: &mut World<'_>, replicas: usize| {
            let Language::Cql(cql) = &world.options.language else { return false };
            let stores = world.nodes.iter_mut().flat_map(|node| node.stores.iter_mut().zip((0..).map(StoreId)));
            let holding =
                stores.filter(|(store, _)| cql.keys().iter().any(|key| !store.rows.partition(key).0.is_empty()));
            let empty = |id| SimRows::open(&world.options, id, MemoryFiles::default());
            holding.take(replicas).map(|(store, id)| store.rows = empty(id)).count() > 0
        };
        let one = found(|world| lose(world, 1));
        assert!(one.keys().eq(["T-CONV"].iter()), "{one:?}");
        // Losing a partition that holds only tombstones changes no result.
        let all = found(|world| lose(world, usize::MAX));
        assert!(all.get("T-REPLAY") > Some(&6) && !all.contains_key("T-CONV"), "{all:?}");
    }

    /// Transactions that took effect and wrote, in order of execution.
    fn writers(world: &World<'_>) -> Vec<(Timestamp, u32, TxnId)> {
        let numbers: BTreeMap<TxnId, u32> = world.ids.iter().map(|(number, id)| (*id, *number)).collect();
        let wrote =
            world.ghost.txns.iter().filter(|(_, txn)| txn.outcome.as_ref().is_some_and(|of| !of.writes.is_empty()));
        let mut writers: Vec<_> = wrote
            .filter_map(|(id, txn)| match txn.decided {
                Some(Decision::Commit(at)) => Some((at, *numbers.get(id)?, *id)),
                _ => None,
            })
            .collect();
        writers.sort_unstable();
        writers
    }

    #[test]
    fn a_real_time_order_violation_is_detected() {
        let found = found(|world| {
            let writers = writers(world);
            let of = |number: u32| world.workload.ops[number as usize].complete.is_some();
            let Some(pair) = writers.windows(2).find(|pair| of(pair[0].1) && of(pair[1].1)) else { return false };
            let [(_, first, _), (_, second, _)] = [pair[0], pair[1]];
            let early = (1, Some(2));
            let late = (1 << 40, Some((1 << 40) + 1));
            for (number, (invoke, complete)) in [(first, late), (second, early)] {
                let op = &mut world.workload.ops[number as usize];
                (op.invoke, op.complete) = (invoke, complete);
            }
            true
        });
        assert!(found.keys().eq(["T-DSG"].iter()), "{found:?}");
    }

    #[test]
    fn a_wrong_execute_at_is_detected() {
        let found = found(|world| {
            let writers = writers(world);
            let (Some((first, ..)), Some((last, _, id))) = (writers.first(), writers.last()) else { return false };
            if let Some(txn) = world.ghost.txns.get_mut(id) {
                txn.decided = Some(Decision::Commit(Timestamp::NONE));
            }
            first < last
        });
        assert!(found.get("T-REPLAY").is_some_and(|count| *count >= 6), "{found:?}");
    }
}
