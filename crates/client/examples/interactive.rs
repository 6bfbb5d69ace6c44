//! Books seats in interactive transactions. Run it with `cargo run -p client --example interactive [HOST:PORT]`.

use client::{RequestOptions, Session, SessionOptions, int, text};

type Error = Box<dyn std::error::Error + Send + Sync>;

const SETUP: [&str; 3] = [
    "CREATE KEYSPACE IF NOT EXISTS demo WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}",
    "CREATE TABLE IF NOT EXISTS demo.seats (flight int, seat int, passenger text, PRIMARY KEY (flight, seat))",
    "DELETE FROM demo.seats WHERE flight = 1",
];

const SEATS: i32 = 2;

/// Gives the passenger the first free seat, and returns its number.
async fn book(session: &Session, flight: i32, passenger: &str) -> Result<i32, Error> {
    let insert = &session.prepare("INSERT INTO demo.seats (flight, seat, passenger) VALUES (?, ?, ?)").await?;
    // If another booking commits first, the closure runs again and sees it.
    let booking = session.transaction(|txn| async move {
        let response = txn.query("SELECT seat FROM demo.seats WHERE flight = ?", &[int(flight)]).await?;
        let rows = response.rows().ok_or("a SELECT returns rows")?;
        let taken = rows.iter().map(|row| row.int(0)).collect::<Result<Vec<_>, _>>()?;
        // An error rolls the transaction back.
        let seat = (1..=SEATS).find(|seat| !taken.contains(&Some(*seat))).ok_or("the flight is full")?;
        txn.execute(insert, &[int(flight), int(seat), text(passenger)]).await?;
        Ok(seat)
    });
    booking.await
}

/// Three passengers race for two seats. Returns what each was told.
pub(crate) async fn run(session: &Session) -> Result<Vec<String>, Error> {
    for statement in SETUP {
        session.query(statement, &[], &RequestOptions::default()).await?;
    }
    let mut bookings = tokio::task::JoinSet::new();
    for passenger in ["Ada", "Grace", "Edsger"] {
        let session = session.clone();
        bookings.spawn(async move {
            match book(&session, 1, passenger).await {
                Ok(seat) => format!("seat {seat}"),
                Err(error) => error.to_string(),
            }
        });
    }
    Ok(bookings.join_all().await)
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Error> {
    let contact = std::env::args().nth(1).unwrap_or_else(|| "127.0.0.1:9042".to_owned());
    let session = Session::connect(SessionOptions::new(vec![contact])).await?;
    println!("{}", run(&session).await?.join("\n"));
    Ok(())
}
