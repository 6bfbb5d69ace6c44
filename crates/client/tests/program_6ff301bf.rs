//! FROZEN: a user's program, written against what release 6ff301bf added to the `client` crate. Never edit it: if it
//! stops compiling, the crate has broken its API. It is not run.
//!
//! It names no crate but `client` and `tokio`. Its exhaustive matches are deliberate, because a new variant breaks them.

use std::time::Duration;

use client::{
    BRANCHES_KEY, Binds, ClientKey, ConnectOptions, Connection, Error, Feed, FeedEvent, FeedStart, Hardened,
    HardenedCounts, HardenedOptions, Page, Payload, RequestOptions, Response, Session, SessionOptions,
};

type Failure = Box<dyn std::error::Error + Send + Sync>;

const WITHDRAW: &str = "BEGIN TRANSACTION LET a = (SELECT n FROM k.t WHERE p = 1); \
    IF a.n > 0 THEN UPDATE k.t SET n -= 1 WHERE p = 1; END IF COMMIT TRANSACTION";

fn main() -> Result<(), Failure> {
    let contacts: Vec<String> = std::env::args().skip(1).collect();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    // Spawning requires that the futures are Send.
    let task = runtime.spawn(async move {
        let session = Session::connect(SessionOptions::new(contacts.clone())).await?;
        ask_for_branches(&session).await?;
        read_at_a_fixed_time(&session.connection()?).await?;
        use_only_hardened_tables(&contacts).await?;
        follow(session, std::fs::read_to_string("cursor").ok()).await
    });
    runtime.block_on(task)?
}

async fn ask_for_branches(session: &Session) -> Result<(), Error> {
    let options = RequestOptions { payload: Payload::branches(), ..RequestOptions::default() };
    let response: Response = session.query(WITHDRAW, &[], &options).await?;
    let branches: Option<Vec<u32>> = response.branches();
    let key: &str = BRANCHES_KEY;
    println!("{branches:?} {:?}", response.payload.text(key));
    Ok(())
}

async fn read_at_a_fixed_time(connection: &Connection) -> Result<Response, Error> {
    let now: Option<u32> = Some(1_900_000_000);
    let options = RequestOptions::default();
    connection.query_page_at("SELECT ttl(n) FROM k.t", Binds::Values(&[]), &options, Page::default(), now).await
}

async fn use_only_hardened_tables(contacts: &[String]) -> Result<(), Failure> {
    let key = ClientKey::parse(&std::fs::read_to_string("app.key")?)?;
    let mut options = HardenedOptions::new(ConnectOptions::default(), None);
    options.verified_only = true;
    let hardened = Hardened::connect(contacts, key, options).await?;

    let keyspace: Option<String> = Hardened::keyspace_of_use("USE vault");
    let scan = hardened.prepare("SELECT * FROM t", keyspace.as_deref()).await?.ok_or("the table is not hardened")?;
    let (_, proof) = scan.prove(&RequestOptions::default()).await?;
    let counts: HardenedCounts = hardened.counts();
    let totals: [u64; 2] = [counts.hedges, counts.listings];
    println!("{} {totals:?}", proof.statement());
    Ok(())
}

fn describe(start: &FeedStart) -> &str {
    match start {
        FeedStart::Oldest => "the oldest change",
        FeedStart::Now => "now",
        FeedStart::Snapshot => "a snapshot",
        FeedStart::After(cursor) => cursor.as_str(),
    }
}

async fn follow(session: Session, saved: Option<String>) -> Result<(), Failure> {
    let start: FeedStart = saved.map_or(FeedStart::Snapshot, FeedStart::After);
    assert_ne!(start, FeedStart::default());
    let mut feed: Feed = session.feed("k.t, shop", start.clone()).retrying_for(Duration::from_secs(5));
    // A feed does not borrow its session.
    drop(session);
    println!("from {}: {feed:?}", describe(&start));
    loop {
        let event: FeedEvent = match feed.next().await {
            Ok(event) => event,
            Err(error) if Feed::is_transient(&error) => continue,
            Err(error) => return Err(error.into()),
        };
        assert_eq!(event, event.clone());
        let FeedEvent { cursor, json, .. } = event;
        let line: String = json;
        println!("{line}");
        let cursor: Option<String> = cursor;
        if let Some(cursor) = cursor.filter(|_| !feed.is_ready()) {
            std::fs::write("cursor", cursor)?;
        }
    }
}
