//! Transfers money exactly once. Run it with `cargo run -p client --example transfer [HOST:PORT]`.

use std::io::Read;
use std::time::Duration;

use client::{Class, Error, ErrorCode, Payload, RequestOptions, Session, SessionOptions, bigint, int};

const SETUP: [&str; 4] = [
    "CREATE KEYSPACE IF NOT EXISTS demo WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}",
    "CREATE TABLE IF NOT EXISTS demo.wallets (id int PRIMARY KEY, balance bigint)",
    "INSERT INTO demo.wallets (id, balance) VALUES (1, 100) IF NOT EXISTS",
    "INSERT INTO demo.wallets (id, balance) VALUES (2, 100) IF NOT EXISTS",
];

// Adding to a missing row writes nothing. Without the test of the payee, the payer's money would be lost.
const TRANSFER: &str = "
    BEGIN TRANSACTION
      LET payer = (SELECT balance FROM demo.wallets WHERE id = ?);
      LET payee = (SELECT balance FROM demo.wallets WHERE id = ?);
      IF payer.balance >= ? AND payee.balance IS NOT NULL THEN
        UPDATE demo.wallets SET balance -= ? WHERE id = ?;
        UPDATE demo.wallets SET balance += ? WHERE id = ?;
      END IF
    COMMIT TRANSACTION";

/// All attempts must end within 10 minutes, after which the request id expires.
const ATTEMPTS: u64 = 5;

/// Returns whether the money has moved. After an error it may have moved, so call again with the same `id`.
async fn transfer(session: &Session, id: [u8; 16], payer: i32, payee: i32, amount: u32) -> Result<bool, Error> {
    let statement = session.prepare(TRANSFER).await?;
    let amount = i64::from(amount);
    let values = [int(payer), int(payee), bigint(amount), bigint(amount), int(payer), bigint(amount), int(payee)];
    // The cluster executes one attempt with this id, and gives its result to the others.
    let payload = Payload::branches().with("accord.request_id", id.to_vec());
    let options = RequestOptions { payload, ..RequestOptions::default() };
    let mut attempt = 1;
    loop {
        match session.execute(&statement, &values, &options).await {
            Ok(response) => {
                let branches = response.branches().ok_or(Error::Unexpected { wanted: "branches", got: "none" })?;
                return Ok(branches == [1]);
            }
            Err(error) if attempt < ATTEMPTS && is_worth_retrying(&error) => {
                tokio::time::sleep(Duration::from_secs(attempt)).await;
                attempt += 1;
            }
            Err(error) => return Err(error),
        }
    }
}

fn is_worth_retrying(error: &Error) -> bool {
    let code = error.server().map(|error| error.code);
    error.class() == Class::Unknown
        || matches!(error, Error::NoConnection { .. } | Error::NotSent { .. })
        || matches!(code, Some(ErrorCode::Unavailable | ErrorCode::Overloaded | ErrorCode::IsBootstrapping))
}

/// The bytes of a random UUID serve as well.
fn new_request_id() -> std::io::Result<[u8; 16]> {
    let mut id = [0; 16];
    std::fs::File::open("/dev/urandom")?.read_exact(&mut id)?;
    Ok(id)
}

/// Pays 10 to account 2, repeats that request, and pays 10 to a missing account. Returns the three results.
pub(crate) async fn run(session: &Session) -> Result<[bool; 3], Box<dyn std::error::Error>> {
    for statement in SETUP {
        session.query(statement, &[], &RequestOptions::default()).await?;
    }
    let id = new_request_id()?;
    let first = transfer(session, id, 1, 2, 10).await?;
    let repeated = transfer(session, id, 1, 2, 10).await?;
    let to_missing = transfer(session, new_request_id()?, 1, 3, 10).await?;
    Ok([first, repeated, to_missing])
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let contact = std::env::args().nth(1).unwrap_or_else(|| "127.0.0.1:9042".to_owned());
    let session = Session::connect(SessionOptions::new(vec![contact])).await?;
    let [first, repeated, to_missing] = run(&session).await?;
    println!("paid: {first}; the same request again: {repeated}; to a missing account: {to_missing}");
    Ok(())
}
