//! `accordd feed`: prints the committed changes of tables as JSON lines.

use client::{Feed, FeedEvent, FeedStart, Session, SessionOptions, TlsOptions};
use client_args::SecurityArgs;
use node::Error;
use std::io::{BufWriter, ErrorKind, Write};
use std::path::PathBuf;
use std::time::{Duration, Instant};
use tokio::net::lookup_host;
use tokio::time::sleep;

/// The time between two warnings while the cluster is unavailable.
const WARNING_PERIOD: Duration = Duration::from_secs(10);

const RECONNECT_PAUSE: Duration = Duration::from_millis(500);

/// Options of `feed`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The tables to follow. A keyspace stands for all its tables with cdc = true, also future ones.
    #[arg(value_name = "KEYSPACE[.TABLE]", required = true)]
    tables: Vec<String>,
    /// Start after the line with this cursor, or `now`. The default is the oldest retained change.
    #[arg(long, value_name = "CURSOR")]
    from: Option<String>,
    /// Start with the rows of the tables. They are consistent at the first line that has a cursor.
    #[arg(long, conflicts_with = "from")]
    snapshot: bool,
    /// Exit after the transactions that were acknowledged before this command began.
    #[arg(long, value_name = "now", value_parser = ["now"])]
    until: Option<String>,
    /// Take the contacts and the TLS settings from this configuration file of the cluster.
    #[arg(long, value_name = "FILE", conflicts_with = "contacts")]
    config: Option<PathBuf>,
    /// The client address of a node. Repeat for several, so that the feed goes on if one fails.
    #[arg(long = "contact", value_name = "HOST[:PORT]", value_parser = client_args::parse_contact, default_value = "127.0.0.1:9042")]
    contacts: Vec<String>,
    #[command(flatten)]
    security: SecurityArgs,
}

pub(crate) fn run(args: &Args) -> Result<u8, Error> {
    super::runtime()?.block_on(follow(args)).map(|()| super::OK)
}

fn failed(error: &client::Error) -> Error {
    Error::Failed(
        error.server().map_or_else(|| error.to_string(), |error| error.message.clone()).replace(char::is_control, " "),
    )
}

async fn follow(args: &Args) -> Result<(), Error> {
    let (contacts, security) = match &args.config {
        Some(file) => super::status::contacts_in(file, args.security.clone())?,
        None => (args.contacts.clone(), args.security.clone()),
    };
    let security = security.resolve().map_err(|error| Error::Config(format!("feed: {error}")))?;
    let mut options = SessionOptions::new(contacts);
    options.connect.credentials = security.credentials;
    let session = connect(&options, security.tls.as_ref()).await?;
    let tables = args.tables.join(",");
    let open = |start| session.feed(&tables, start).retrying_for(WARNING_PERIOD);
    let end = match args.until {
        Some(_) => next(&mut open(FeedStart::Now)).await?.cursor,
        None => None,
    };
    let mut feed = open(match &args.from {
        _ if args.snapshot => FeedStart::Snapshot,
        Some(cursor) => FeedStart::After(cursor.clone()),
        None => FeedStart::Oldest,
    });
    let mut out = BufWriter::with_capacity(1 << 16, std::io::stdout().lock());
    loop {
        let event = next(&mut feed).await?;
        // The line that passes the end is printed too, so that the last cursor is a place to resume from.
        let is_last = end.is_some() && event.cursor >= end;
        let mut written = writeln!(out, "{}", event.json);
        if is_last || !feed.is_ready() {
            written = written.and_then(|()| out.flush());
        }
        match written {
            Err(error) if error.kind() != ErrorKind::BrokenPipe => {
                return Err(Error::Failed(format!("cannot write the feed: {error}")));
            }
            Ok(()) if !is_last => {}
            _ => return Ok(()),
        }
    }
}

/// Waits until a node takes the connection.
async fn connect(options: &SessionOptions, tls: Option<&TlsOptions>) -> Result<Session, Error> {
    let mut warned_at: Option<Instant> = None;
    loop {
        let error = match Session::connect_with_tls(options.clone(), tls).await {
            Err(error) if is_outage(&error, &options.contacts).await => error,
            result => return result.map_err(|error| failed(&error)),
        };
        if warned_at.is_none_or(|at| at.elapsed() >= WARNING_PERIOD) {
            eprintln!("warning: {}; still trying", failed(&error));
            warned_at = Some(Instant::now());
        }
        sleep(RECONNECT_PAUSE).await;
    }
}

/// Whether a failure to connect may pass without a change to the options.
async fn is_outage(error: &client::Error, contacts: &[String]) -> bool {
    match error {
        client::Error::Connect { .. } => {
            for contact in contacts {
                if lookup_host(contact).await.is_ok() {
                    return true;
                }
            }
            false
        }
        other => other.is_interrupted_handshake() || Feed::is_transient(other),
    }
}

/// Waits through any outage.
async fn next(feed: &mut Feed) -> Result<FeedEvent, Error> {
    loop {
        match feed.next().await {
            Err(error) if Feed::is_transient(&error) => eprintln!("warning: {}; still trying", failed(&error)),
            result => return result.map_err(|error| failed(&error)),
        }
    }
}
