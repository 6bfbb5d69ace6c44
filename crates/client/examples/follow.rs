//! Follows the feed, and resumes from a cursor. Run it with `cargo run -p client --example follow [HOST:PORT]`.

use std::error::Error;

use client::{Feed, FeedStart, RequestOptions, Session, SessionOptions, int};
use serde_json::Value;

const SETUP: [&str; 2] = [
    "CREATE KEYSPACE IF NOT EXISTS demo WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}",
    "CREATE TABLE IF NOT EXISTS demo.orders (id int PRIMARY KEY) WITH cdc = true",
];

/// Skips heartbeats, and returns the cursor and the changes of the next transaction.
async fn next_transaction(feed: &mut Feed) -> Result<(String, Value), Box<dyn Error>> {
    loop {
        let event = feed.next().await?;
        let mut json: Value = serde_json::from_str(&event.json)?;
        if json["heartbeat"] != true {
            let cursor = event.cursor.ok_or("an event outside a snapshot has no cursor")?;
            return Ok((cursor, json["changes"].take()));
        }
    }
}

/// Inserts two orders, and returns their changes as the feed reports them.
pub(crate) async fn run(session: &Session) -> Result<[Value; 2], Box<dyn Error>> {
    let options = RequestOptions::default();
    for statement in SETUP {
        session.query(statement, &[], &options).await?;
    }
    let mut feed = session.feed("demo.orders", FeedStart::Now);
    // The first event is a heartbeat. The feed has every transaction that begins after it.
    feed.next().await?;
    for id in [1, 2] {
        session.query("INSERT INTO demo.orders (id) VALUES (?)", &[int(id)], &options).await?;
    }
    let (cursor, first) = next_transaction(&mut feed).await?;

    // A consumer stores each cursor together with the effects of its event. After a restart it resumes like this.
    let mut feed = session.feed("demo.orders", FeedStart::After(cursor));
    let (_, second) = next_transaction(&mut feed).await?;
    Ok([first, second])
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let contact = std::env::args().nth(1).unwrap_or_else(|| "127.0.0.1:9042".to_owned());
    let session = Session::connect(SessionOptions::new(vec![contact])).await?;
    for changes in run(&session).await? {
        println!("{changes}");
    }
    Ok(())
}
