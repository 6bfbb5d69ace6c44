//! FROZEN: a user's program, written against what release 962fb792 added to the `client` crate. Never edit it: if it
//! stops compiling, the crate has broken its API. It is not run.
//!
//! It names no crate but `client` and `tokio`.

use client::{
    Error, Page, RequestOptions, Response, Session, SessionOptions, Snapshot, Statement, TransactionControl, int,
};

type Failure = Box<dyn std::error::Error + Send + Sync>;

fn main() -> Result<(), Failure> {
    let contacts: Vec<String> = std::env::args().skip(1).collect();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    // Spawning requires that the futures are Send.
    let task = runtime.spawn(async move {
        let session: Session = connect(contacts).await?.with_any_replica(3usize);
        let select: Statement = session.prepare("SELECT n FROM k.t WHERE p = ?").await?;
        insert(&session).await?;
        println!("{:?}", state_after(&session, "START TRANSACTION READ ONLY", &RequestOptions::default()).await?);
        loop {
            match report(&session, &select).await {
                Err(error) if error.is_snapshot_lost() => println!("starting again"),
                outcome => return outcome,
            }
        }
    });
    Ok(runtime.block_on(task)??)
}

async fn connect(contacts: Vec<String>) -> Result<Session, Error> {
    loop {
        match Session::connect(SessionOptions::new(contacts.clone())).await {
            Err(error) if error.is_interrupted_handshake() => println!("connecting again"),
            outcome => return outcome,
        }
    }
}

async fn insert(session: &Session) -> Result<bool, Error> {
    match session.query("INSERT INTO k.t (p, n) VALUES (1, 1)", &[], &RequestOptions::default()).await {
        Ok(_) => Ok(true),
        Err(error) if error.is_duplicate() => Ok(false),
        Err(error) => Err(error),
    }
}

async fn report(session: &Session, select: &Statement) -> Result<(), Error> {
    let snapshot: Snapshot = session.start_read_only().await?;
    let one: Response = snapshot.query("SELECT n FROM k.t WHERE p = ?", &[int(1)]).await?;
    let other: Response = snapshot.execute(select, &[int(2)]).await?;
    println!("{snapshot:?} {one:?} {other:?}");
    let page = Page { size: Some(100), state: None };
    let first: Response = snapshot.query_page("SELECT * FROM k.t", &[], page).await?;
    let state: Option<&[u8]> = first.rows().and_then(|rows| rows.paging_state());
    println!("{state:?} {:?}", snapshot.execute_page(select, &[int(3)], page).await?);
    let (): () = snapshot.close().await?;
    Ok(())
}

async fn state_after(session: &Session, text: &str, with_state: &RequestOptions) -> Result<Vec<u8>, Error> {
    let is_read_only: bool = TransactionControl::starts_read_only(text);
    assert!(is_read_only);
    let response = session.query(text, &[], with_state).await?;
    let state: &[u8] = response.transaction_state(&[])?;
    Ok(state.to_vec())
}
