//! Runs the examples of the `client` crate, which its documentation shows.
#![allow(dead_code, reason = "the test calls each example's `run`, and not its `main`")]

#[path = "../../crates/client/examples/follow.rs"]
mod follow;
#[path = "../../crates/client/examples/interactive.rs"]
mod interactive;
#[path = "../../crates/client/examples/paging.rs"]
mod paging;
#[path = "../../crates/client/examples/snapshot.rs"]
mod snapshot;
#[path = "../../crates/client/examples/transfer.rs"]
mod transfer;

use crate::e2e::cluster::{TempDir, WAIT_TIMEOUT};
use client::{RequestOptions, Session, SessionOptions, int};
use node::LocalCluster;
use settings::Config;
use std::time::Duration;
use tokio::time::timeout;

async fn balance(session: &Session, id: i32) -> Option<i64> {
    let select = "SELECT balance FROM demo.wallets WHERE id = ?";
    let response = session.query(select, &[int(id)], &RequestOptions::default()).await.expect(select);
    response.rows().expect("rows").row(0)?.bigint(0).expect("a bigint")
}

/// A transfer falls between the two reads of the first attempt.
async fn an_error_from_inconsistent_reads_is_not_returned(session: &Session) {
    let audit = session.transaction(|txn| async move {
        let mut total = 0;
        for id in [1, 2] {
            let response = txn.query("SELECT balance FROM demo.wallets WHERE id = ?", &[int(id)]).await?;
            total += response.rows().and_then(|rows| rows.row(0)).expect("a row").bigint(0)?.expect("a balance");
            if id == 1 && txn.attempt() == 1 {
                transfer::run(session).await?;
            }
        }
        Err::<(), Box<dyn std::error::Error>>(format!("the total is {total}").into())
    });
    assert_eq!(audit.await.expect_err("the closure fails").to_string(), "the total is 200");
}

/// Each attempt gives a rival's write the time to get between its read and its COMMIT.
async fn a_transaction_that_keeps_losing_gets_its_turn(session: &Session) {
    let attempts = session.transaction(|txn| async move {
        txn.query("SELECT balance FROM demo.wallets WHERE id = 4", &[]).await?;
        let rival = format!("UPDATE demo.wallets SET balance = {} WHERE id = 4", txn.attempt());
        let options = RequestOptions::default();
        if let Ok(written) = timeout(Duration::from_millis(100), session.query(&rival, &[], &options)).await {
            written?;
        }
        txn.query("UPDATE demo.wallets SET balance = 0 WHERE id = 4", &[]).await?;
        Ok::<_, client::Error>(txn.attempt())
    });
    assert!(attempts.await.expect("it commits") <= 10);
}

#[tokio::test]
async fn the_examples_transfer_once_page_and_follow_the_feed() {
    node::abort_on_panic_of_a_node();
    let dir = TempDir::new("client-examples");
    let mut cluster = LocalCluster::prepare(Config::default(), 1, dir.path()).expect("prepared");
    cluster.start_all().await.expect("started");
    cluster.wait_linked(WAIT_TIMEOUT).await.expect("linked");
    let session = Session::connect(SessionOptions::new(cluster.contacts())).await.expect("connected");

    assert_eq!(transfer::run(&session).await.expect("transfer"), [true, true, false]);
    assert_eq!(balance(&session, 1).await, Some(90));
    assert_eq!(balance(&session, 2).await, Some(110));
    assert_eq!(balance(&session, 3).await, None);

    let mut bookings = interactive::run(&session).await.expect("interactive");
    bookings.sort();
    assert_eq!(bookings, ["seat 1", "seat 2", "the flight is full"]);
    an_error_from_inconsistent_reads_is_not_returned(&session).await;
    a_transaction_that_keeps_losing_gets_its_turn(&session).await;

    assert_eq!(paging::run(&session).await.expect("paging"), Vec::from_iter(0..10));
    assert_eq!(snapshot::run(&session).await.expect("snapshot"), Some(100));

    let [first, second] = follow::run(&session).await.expect("follow");
    assert_eq!(first[0]["key"]["id"], 1, "{first}");
    assert_eq!(second[0]["key"]["id"], 2, "{second}");

    let alter = "ALTER TABLE demo.orders WITH cdc_row_images = true";
    session.query(alter, &[], &RequestOptions::default()).await.expect(alter);
    let [first, _] = follow::run(&session).await.expect("follow with row images");
    assert_eq!(first[1]["op"], "row", "{first}");

    cluster.stop().expect("stopped");
}
