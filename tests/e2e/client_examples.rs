//! Runs the examples of the `client` crate, which its documentation shows.
#![allow(dead_code, reason = "the test calls each example's `run`, and not its `main`")]

#[path = "../../crates/client/examples/follow.rs"]
mod follow;
#[path = "../../crates/client/examples/paging.rs"]
mod paging;
#[path = "../../crates/client/examples/transfer.rs"]
mod transfer;

use crate::e2e::cluster::{TempDir, WAIT_TIMEOUT};
use client::{RequestOptions, Session, SessionOptions, int};
use node::LocalCluster;
use settings::Config;

async fn balance(session: &Session, id: i32) -> Option<i64> {
    let select = "SELECT balance FROM demo.wallets WHERE id = ?";
    let response = session.query(select, &[int(id)], &RequestOptions::default()).await.expect(select);
    response.rows().expect("rows").row(0)?.bigint(0).expect("a bigint")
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

    assert_eq!(paging::run(&session).await.expect("paging"), Vec::from_iter(0..10));

    let [first, second] = follow::run(&session).await.expect("follow");
    assert_eq!(first[0]["key"]["id"], 1, "{first}");
    assert_eq!(second[0]["key"]["id"], 2, "{second}");

    cluster.stop().expect("stopped");
}
