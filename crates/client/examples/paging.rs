//! Reads a result page by page. Run it with `cargo run -p client --example paging [HOST:PORT]`.

use client::{Error, Page, RequestOptions, Session, SessionOptions, int};

const SETUP: [&str; 2] = [
    "CREATE KEYSPACE IF NOT EXISTS demo WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}",
    "CREATE TABLE IF NOT EXISTS demo.readings (sensor int, minute int, PRIMARY KEY (sensor, minute))",
];

/// Writes ten rows, and returns their minutes, which it reads in pages of four.
pub(crate) async fn run(session: &Session) -> Result<Vec<i32>, Error> {
    let options = RequestOptions::default();
    for statement in SETUP {
        session.query(statement, &[], &options).await?;
    }
    let insert = session.prepare("INSERT INTO demo.readings (sensor, minute) VALUES (?, ?)").await?;
    for minute in 0..10 {
        session.execute(&insert, &[int(1), int(minute)], &options).await?;
    }

    let select = session.prepare("SELECT minute FROM demo.readings WHERE sensor = ?").await?;
    let mut minutes = Vec::new();
    let mut state: Option<Vec<u8>> = None;
    loop {
        let page = Page { size: Some(4), state: state.as_deref() };
        let response = session.execute_page(&select, &[int(1)], &options, page).await?;
        let rows = response.rows().ok_or(Error::Unexpected { wanted: "rows", got: "another result" })?;
        for row in rows.iter() {
            minutes.extend(row.int(0)?);
        }
        // A short or empty page need not be the last. Only a missing paging state ends the result.
        match rows.paging_state() {
            Some(next) => state = Some(next.to_vec()),
            None => return Ok(minutes),
        }
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Error> {
    let contact = std::env::args().nth(1).unwrap_or_else(|| "127.0.0.1:9042".to_owned());
    let session = Session::connect(SessionOptions::new(vec![contact])).await?;
    println!("{:?}", run(&session).await?);
    Ok(())
}
