//! Reads a table at one moment while it changes. Run it with `cargo run -p client --example snapshot [HOST:PORT]`.

use client::{Error, RequestOptions, Session, SessionOptions};

const SETUP: [&str; 3] = [
    "CREATE KEYSPACE IF NOT EXISTS demo WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}",
    "CREATE TABLE IF NOT EXISTS demo.tills (id int PRIMARY KEY, cash int)",
    "UPDATE demo.tills SET cash = 50 WHERE id IN (1, 2)",
];

/// Returns the sum from before a till was emptied.
pub(crate) async fn run(session: &Session) -> Result<Option<i32>, Error> {
    let options = RequestOptions::default();
    for statement in SETUP {
        session.query(statement, &[], &options).await?;
    }
    let snapshot = session.start_read_only().await?;
    session.query("UPDATE demo.tills SET cash = 0 WHERE id = 1", &[], &options).await?;
    let response = snapshot.query("SELECT sum(cash) FROM demo.tills", &[]).await?;
    snapshot.close().await?;
    let row = response.rows().and_then(|rows| rows.row(0));
    row.ok_or(Error::Unexpected { wanted: "a row", got: "another result" })?.int(0)
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Error> {
    let contact = std::env::args().nth(1).unwrap_or_else(|| "127.0.0.1:9042".to_owned());
    let session = Session::connect(SessionOptions::new(vec![contact])).await?;
    println!("{:?}", run(&session).await?);
    Ok(())
}
