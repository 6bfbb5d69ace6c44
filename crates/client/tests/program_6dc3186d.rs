//! FROZEN: a user's program, written against what release 6dc3186d added to the `client` crate. Never edit it: if it
//! stops compiling, the crate has broken its API. It is not run.
//!
//! It names no crate but `client` and `tokio`.

use std::time::Duration;

use client::{
    CommitRetries, Error, RequestOptions, Response, Session, SessionOptions, Statement, TRANSACTION_KEY, Transaction,
    TransactionControl, TransactionOptions, int,
};

type Failure = Box<dyn std::error::Error + Send + Sync>;

fn main() -> Result<(), Failure> {
    let contacts: Vec<String> = std::env::args().skip(1).collect();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    // Spawning requires that the futures are Send.
    let task = runtime.spawn(async move {
        let session = Session::connect(SessionOptions::new(contacts)).await?;
        let update: Statement = session.prepare("UPDATE k.t SET n = ? WHERE p = 1").await?;
        with_limits(&session, &update).await?;
        commit(&session, &RequestOptions::default()).await?;
        with_its_own_error(&session).await
    });
    runtime.block_on(task)?
}

async fn with_its_own_error(session: &Session) -> Result<(), Failure> {
    let mut runs = 0;
    let body = |transaction: Transaction| {
        runs += 1;
        async move {
            let response: Response = transaction.query("SELECT n FROM k.t WHERE p = ?", &[int(1)]).await?;
            println!("{transaction:?} {response:?}");
            if transaction.attempt() > 3 { Err(Failure::from("too busy")) } else { Ok(transaction.attempt()) }
        }
    };
    let attempt: u32 = session.transaction(body).await?;
    assert!(runs <= attempt);
    Ok(())
}

async fn with_limits(session: &Session, update: &Statement) -> Result<(), Error> {
    let options: TransactionOptions =
        TransactionOptions::default().with_attempts(3u32).with_commit_retry_time(Duration::from_secs(5));
    println!("{:?}", options.clone());
    let body = |transaction: Transaction| async move { transaction.execute(update, &[int(2)]).await };
    match session.transaction_with::<Response, Error, _>(&options, body).await {
        Ok(_) => {}
        Err(error) if error.is_conflict() => println!("gave up"),
        Err(Error::Transaction { reason }) => println!("{}", String::as_str(&reason)),
        Err(error) => return Err(error),
    }
    Ok(())
}

fn ends_a_transaction(text: &str) -> bool {
    let control: Option<TransactionControl> = TransactionControl::of(text);
    let copy = control;
    assert_ne!(control, Some(TransactionControl::Start));
    matches!(copy, Some(TransactionControl::Commit | TransactionControl::Rollback))
}

async fn commit(session: &Session, with_state: &RequestOptions) -> Result<Response, Error> {
    let key: &str = TRANSACTION_KEY;
    let state: Option<&[u8]> = with_state.payload.get(key);
    println!("{state:?} {} {:?}", ends_a_transaction("COMMIT"), CommitRetries::default());
    let mut retries: CommitRetries = CommitRetries::new(Duration::from_secs(10));
    loop {
        match session.query("COMMIT", &[], with_state).await {
            Ok(response) => return Ok(response),
            Err(error) => retries.pause_after(error).await?,
        }
    }
}
