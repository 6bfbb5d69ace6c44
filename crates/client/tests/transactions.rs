//! Tests the retries of interactive transactions against scripted responses.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use client::{Class, Error, Session, SessionOptions, TRANSACTION_KEY, Transaction, TransactionOptions};

use crate::fake::{Body, FakeServer, Reply};

/// The state is the texts so far, so the log shows what each COMMIT or ROLLBACK would cover.
struct Scripted {
    session: Session,
    log: Arc<Mutex<Vec<String>>>,
    _server: FakeServer,
}

impl Scripted {
    /// Each reply is given once, in order, to the next statement with its text. All other statements succeed.
    async fn start(script: Vec<(&'static str, Reply)>) -> Self {
        let script = Mutex::new(VecDeque::from(script));
        let log = Arc::new(Mutex::new(Vec::new()));
        let server_log = log.clone();
        let server = FakeServer::start(move |ask| {
            let (_, state) = ask.payload.iter().find(|(key, _)| key == TRANSACTION_KEY).expect("a state");
            let state = format!("{} {}", String::from_utf8_lossy(state), ask.text);
            if ["COMMIT", "ROLLBACK"].contains(&ask.text.as_str()) {
                server_log.lock().unwrap().push(state.replace(" START TRANSACTION ", ""));
            }
            let mut script = script.lock().unwrap();
            if script.front().is_some_and(|(text, _)| *text == ask.text) {
                return script.pop_front().expect("not empty").1;
            }
            Reply::void().with_payload(TRANSACTION_KEY, &state)
        })
        .await;
        let session = Session::connect(SessionOptions::new(vec![server.address.clone()])).await.expect("connected");
        Self { session, log, _server: server }
    }

    async fn answering_commits(replies: Vec<Reply>) -> Self {
        Self::start(replies.into_iter().map(|reply| ("COMMIT", reply)).collect()).await
    }

    fn log(&self) -> Vec<String> {
        self.log.lock().unwrap().clone()
    }
}

fn conflict() -> Reply {
    Reply::error(0x2200, cql_txn::interactive::CONFLICT)
}

fn timeout() -> Reply {
    Reply::error(0x1100, "late")
}

fn overloaded() -> Reply {
    Reply::error(0x1001, "busy")
}

fn invalid() -> Reply {
    Reply::error(0x2200, "no such table")
}

/// Sends the number of the attempt as its statement.
async fn numbered(txn: Transaction) -> Result<u32, Error> {
    txn.query(&txn.attempt().to_string(), &[]).await?;
    Ok(txn.attempt())
}

#[tokio::test]
async fn conflicts_and_transient_failures_are_retried_up_to_the_limit() {
    let script = || vec![("1", timeout()), ("2", conflict()), ("COMMIT", conflict())];
    let fake = Scripted::start(script()).await;
    assert_eq!(fake.session.transaction(numbered).await.unwrap(), 4);
    assert_eq!(fake.log(), ["3 COMMIT", "4 COMMIT"]);
    for attempts in 1..=3 {
        let fake = Scripted::start(script()).await;
        let options = TransactionOptions::default().with_attempts(attempts);
        let error = fake.session.transaction_with(&options, numbered).await.unwrap_err();
        assert_eq!((error.class(), error.is_conflict()), (Class::DefiniteNo, attempts > 1));
    }
}

#[tokio::test]
async fn a_commit_is_repeated_until_it_succeeds_or_conflicts() {
    let fake = Scripted::answering_commits(vec![Reply::new(Body::Close), overloaded(), timeout()]).await;
    assert_eq!(fake.session.transaction(numbered).await.unwrap(), 1);
    assert_eq!(fake.log(), ["1 COMMIT"; 4]);

    let fake = Scripted::answering_commits(vec![timeout(), conflict()]).await;
    assert_eq!(fake.session.transaction(numbered).await.unwrap(), 2);
    assert_eq!(fake.log(), ["1 COMMIT", "1 COMMIT", "2 COMMIT"]);
}

#[tokio::test]
async fn a_refused_repeat_leaves_the_outcome_unknown() {
    let fake = Scripted::answering_commits(vec![timeout(), invalid(), invalid()]).await;
    assert_eq!(fake.session.transaction(numbered).await.unwrap_err().class(), Class::Unknown);
    assert_eq!(fake.session.transaction(numbered).await.unwrap_err().class(), Class::DefiniteNo);

    let fake =
        Scripted::answering_commits([timeout()].into_iter().chain((0..100).map(|_| overloaded())).collect()).await;
    let options = TransactionOptions::default().with_commit_retry_time(Duration::from_millis(50));
    assert_eq!(fake.session.transaction_with(&options, numbered).await.unwrap_err().class(), Class::Unknown);
    assert!(fake.log().iter().all(|entry| entry == "1 COMMIT"));
}

#[tokio::test]
async fn a_failed_function_is_not_retried() {
    for text in ["1", "COMMIT"] {
        let fake = Scripted::start(vec![(text, Reply::error(0x1400, "division by zero"))]).await;
        assert_eq!(fake.session.transaction(numbered).await.unwrap_err().class(), Class::DefiniteNo);
    }
}

#[tokio::test]
async fn an_error_of_the_closure_is_returned_only_with_confirmed_reads() {
    let fake = Scripted::start(vec![("ROLLBACK", conflict()), ("ROLLBACK", timeout())]).await;
    let failing = |txn| async { Err::<(), Box<dyn std::error::Error>>(numbered(txn).await?.to_string().into()) };
    assert_eq!(fake.session.transaction(failing).await.unwrap_err().to_string(), "3");
    assert_eq!(fake.log(), ["1 ROLLBACK", "2 ROLLBACK", "3 ROLLBACK"]);
}

#[tokio::test]
async fn a_failed_refused_or_cancelled_statement_prevents_the_commit() {
    let fake = Scripted::start(vec![("wrong", invalid()), ("slow", Reply::new(Body::Silence))]).await;
    for text in ["wrong", "COMMIT", "/* a */ rollback;", "-- a\ncommit work", "BEGIN;", "slow"] {
        let ignoring = fake.session.transaction(|txn| async move {
            drop(tokio::time::timeout(Duration::from_millis(50), txn.query(text, &[])).await);
            assert!(txn.query("next", &[]).await.is_err());
            Ok::<_, Error>(())
        });
        assert_eq!(ignoring.await.unwrap_err().class(), Class::DefiniteNo, "{text}");
    }
    assert!(fake.log().is_empty());
}

#[tokio::test]
async fn a_result_without_a_state_prevents_the_commit() {
    for reply in [Reply::void(), Reply::rows(&[("v", 9)], Vec::new()), Reply::void().with_payload(TRANSACTION_KEY, "")]
    {
        let fake = Scripted::start(vec![("1", reply)]).await;
        let ignoring = fake.session.transaction(|txn| async { Ok::<_, Error>(numbered(txn).await.is_ok()) });
        assert!(matches!(ignoring.await, Err(Error::Transaction { .. })));
        assert!(fake.log().is_empty());
    }
}

#[tokio::test]
async fn every_statement_carries_the_latest_state() {
    let fake = Scripted::start(vec![
        ("USE k", Reply::new(Body::SetKeyspace("k".into()))),
        ("START TRANSACTION", Reply::void()),
    ])
    .await;
    let prepared = &fake.session.prepare("b").await.unwrap();
    let escaping = fake.session.transaction(|txn| async move {
        tokio::try_join!(txn.query("a", &[]), txn.query("USE k", &[]), txn.execute(prepared, &[]))?;
        Ok::<_, Error>(txn)
    });
    let ended = escaping.await.unwrap();
    assert!(matches!(ended.query("c", &[]).await, Err(Error::Transaction { .. })));
    // This START TRANSACTION gets no state.
    assert!(matches!(fake.session.transaction(numbered).await, Err(Error::Transaction { .. })));
    assert_eq!(fake.log(), ["a b COMMIT"]);
}
