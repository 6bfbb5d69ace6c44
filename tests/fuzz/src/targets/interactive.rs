//! Fuzzes the state of an interactive transaction, which a client can forge. Any bytes must give an error or run as
//! statements, and only COMMIT may write.

use super::programs::{FIXTURE, MESSAGE_PACK, ONE, PEAK_MAX, STATEMENTS, refusal};
use crate::replica::{MOMENT, TXN_MAX};
use crate::{Outcome, Target, measure_memory};
use cql_txn::interactive::{Context, Transaction};
use cql_txn::{Error, Value, parse, prepare};

/// The fuzz target described in the module documentation.
pub const TARGET: Target = Target { name: "interactive", run, seeds, dictionary: MESSAGE_PACK, input_max: 4 << 10 };

fn with_context<T>(transaction: &Transaction, bind: impl FnOnce(Context<'_>) -> Result<T, Error>) -> Result<T, Error> {
    let schema = &FIXTURE.schema;
    let mut prepared = Vec::new();
    for (text, keyspace) in transaction.texts() {
        prepared.push(prepare(&parse(text)?, schema, keyspace.as_deref())?);
    }
    bind(Context { prepared: &Vec::from_iter(&prepared), schema, bytes_max: TXN_MAX })
}

/// Adds a statement as a node does.
fn push(transaction: &mut Transaction, text: &str) -> Result<(), Error> {
    transaction.push(text, Some("k"), &vec![Value::Bytes(ONE); text.matches('?').count()], Some(MOMENT));
    let Some(trial) = with_context(transaction, |context| transaction.trial(context))? else { return Ok(()) };
    let execution = FIXTURE.replica.run_program(trial.program, |_| {})?;
    assert!(execution.writes.is_empty(), "a statement has written before COMMIT");
    transaction.record(&execution.result);
    refusal(&execution).map_or(Ok(()), Err)
}

/// Returns the number of partitions that it writes.
fn commit(transaction: &Transaction) -> Result<usize, Error> {
    let Some(program) = with_context(transaction, |context| transaction.commit(context))? else { return Ok(0) };
    let execution = FIXTURE.replica.run_program(program, |_| {})?;
    if let Some(error) = refusal(&execution) {
        assert!(execution.writes.is_empty(), "a failed COMMIT has written");
        return Err(error);
    }
    FIXTURE.replica.clone().apply(&execution.writes);
    Ok(execution.writes.len())
}

fn resume(state: &[u8]) -> Result<usize, Error> {
    let mut transaction = Transaction::decode(state)?;
    assert_eq!(Transaction::decode(&transaction.encode()?).as_ref(), Ok(&transaction));
    let written = commit(&transaction);
    push(&mut transaction, "SELECT * FROM by_v WHERE v = 5")?;
    if written.is_ok() {
        assert_eq!(commit(&transaction), written, "a read has changed the outcome");
    }
    written
}

fn run(input: &[u8]) -> Outcome {
    let (written, memory) = measure_memory(|| resume(input));
    assert!(memory.peak <= PEAK_MAX, "{memory:?}");
    match written {
        Ok(count) => Outcome::of(&format!("committed {}", Outcome::letter(count))),
        Err(error) => Outcome::of(&format!("{:.40}", error.message)),
    }
}

/// The states of one transaction after each of its statements.
fn seeds() -> Vec<Vec<u8>> {
    let mut transaction = Transaction::start([7; 16]);
    let mut states = vec![transaction.encode().expect("a small state")];
    for text in STATEMENTS {
        push(&mut transaction, text).expect(text);
        assert!(commit(&transaction).expect(text) > 0, "{text}");
        states.push(transaction.encode().expect("a small state"));
    }
    states
}
