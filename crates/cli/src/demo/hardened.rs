//! `accordd demo --hardened`: verifying clients write and read through four nodes, of which one lies.

use super::screen::Stop;
use super::{Args, EXIT_BROKEN, LINK_TIMEOUT, tell};
use crate::keygen::files::{NewFile, write_all};
use crate::repair::repair;
use crate::{OK, say};
use auth::ClientKey;
use auth::keygen::{parse_admin_secret, parse_identity};
use client::{Binds, ConnectOptions, Connection, Hardened, HardenedOptions, Page, RequestOptions, bigint};
use client_args::Security;
use node::Error;
use node::LocalCluster;
use node::clock::Clock;
use operator::Administrator;
use protocol::{Micros, NodeId};
use serde::Serialize;
use settings::Config;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::Instant;
use workload::Format;

const NODES: u32 = 4;
const LIAR: u32 = 4;

const SCHEMA: [&str; 2] = [
    "CREATE KEYSPACE demo WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 4}",
    "CREATE TABLE demo.counts (id bigint PRIMARY KEY, value bigint) WITH hardened = true",
];

/// The rows that each client has to itself.
const ROWS: u64 = 16;

const READY_POLL: Duration = Duration::from_millis(20);

type Failure = Box<dyn std::error::Error + Send + Sync>;

#[derive(Debug, Default, Serialize)]
struct Report {
    lying_node: u32,
    /// Each is a write, and a read that must return it.
    rounds: u64,
    wrong_values: u64,
    client_signatures: u64,
    client_verifications: u64,
    /// By culprit and offence, the correct nodes that have evidence of it.
    caught: BTreeMap<String, BTreeSet<u32>>,
}

pub(super) async fn demonstrate(args: &Args, dir: &Path) -> Result<u8, Error> {
    let mut cluster = LocalCluster::prepare_at(Config::default(), NODES, dir, args.listen)?;
    tell(args, &format!("starting {NODES} nodes in {}; node {LIAR} lies\n", dir.display()));
    cluster.start_with(LIAR as usize - 1, Some(Box::new(quorum::forger::Forger::default()))).await?;
    cluster.start_all().await?;
    cluster.wait_linked(LINK_TIMEOUT).await?;
    wait_ready(&cluster).await?;
    tell(args, &super::report::console(&cluster.reports().await));
    let report = run(args, &cluster, dir).await.map_err(|error| Error::Failed(error.to_string()));
    if let Ok(report) = &report {
        say(&report.print(args.format));
        if args.keep {
            let (contact, key) = (&cluster.contacts()[0], dir.join("demo.key"));
            tell(
                args,
                &format!(
                    "still running; press Ctrl-C to stop\n  accordd cql --contact {contact} --key {}\n",
                    key.display()
                ),
            );
            Stop::again().await;
        }
    }
    let stopped = spawn_blocking(move || cluster.stop()).await;
    stopped.map_err(|error| Error::Failed(format!("stopping the nodes: {error}")))??;
    report.map(|report| if report.wrong_values == 0 { OK } else { EXIT_BROKEN })
}

/// A new node that gets a policy before it knows that there was none must refill the tables, and serves no read meanwhile.
async fn wait_ready(cluster: &LocalCluster) -> Result<(), Error> {
    let deadline = Instant::now() + LINK_TIMEOUT;
    while !cluster.reports().await.iter().all(|report| report.is_ready) {
        if Instant::now() >= deadline {
            return Err(Error::Failed(format!("the nodes did not become ready within {LINK_TIMEOUT:?}")));
        }
        tokio::time::sleep(READY_POLL).await;
    }
    Ok(())
}

/// Publishes the table and a client of it.
async fn create(cluster: &LocalCluster) -> Result<ClientKey, Failure> {
    let keys = cluster.keys();
    let admin = Administrator {
        config: cluster.config(),
        secret: parse_admin_secret(keys.admin_secret.expose())?,
        tls: BTreeMap::new(),
    };
    let cluster = admin.config.cluster_id();
    let mut members = BTreeMap::new();
    for files in &keys.nodes {
        let identity = parse_identity(&files.identity)?.verify_signature(&admin.secret.public(), cluster)?;
        members.insert(NodeId(files.id), admin.member(&identity)?);
    }
    let mut draft = quorum::hardened::Draft::new(cluster, members);
    for text in SCHEMA {
        draft.ddl(text)?;
    }
    let now = Clock::start().now().wall;
    let key = admin.add_client(&mut draft, "demo")?;
    draft.grant("demo", "demo", true, (now, now + Micros::from_secs(365 * 86_400)))?;
    admin.roll_out(draft.sign(&admin.secret)?.into(), admin.plan()?, |_| Ok(())).await?;
    Ok(key)
}

async fn run(args: &Args, cluster: &LocalCluster, dir: &Path) -> Result<Report, Failure> {
    let (key, contacts) = (create(cluster).await?, cluster.contacts());
    write_all(&[NewFile::secret(dir.join("demo.key"), key.to_text().expose())])?;
    let client = Hardened::connect(&contacts, key, HardenedOptions::new(ConnectOptions::default(), None)).await?;
    tell(args, &format!("{} clients write a value and read it back, for {:?}\n", args.clients, args.duration));
    let (end, stop) = (Instant::now() + args.duration, Stop::on_signal());
    let clients: JoinSet<_> =
        (0..args.clients).map(|number| count(client.clone(), number.into(), end, stop.clone())).collect();
    let mut report = Report { lying_node: LIAR, ..Report::default() };
    for counted in clients.join_all().await {
        let (rounds, wrong) = counted?;
        (report.rounds, report.wrong_values) = (report.rounds + rounds, report.wrong_values + wrong);
    }
    (report.client_signatures, report.client_verifications) =
        (client.counts().signatures, client.counts().verifications);
    for (node, contact) in (1..).zip(&contacts).filter(|(node, _)| *node != LIAR) {
        // A read ends once a quorum agrees. A repair also examines what the remaining replica has.
        repair(contact, Security { credentials: None, tls: None }, &[]).await?;
        let connection = Connection::connect(contact, &ConnectOptions::default()).await?;
        let evidence =
            connection.query("SELECT culprit, what FROM accord.evidence", &[], &RequestOptions::default()).await?;
        for row in evidence.rows().iter().flat_map(|rows| rows.iter()) {
            let offence = format!("{}: {}", row.text(0)?.unwrap_or_default(), row.text(1)?.unwrap_or_default());
            report.caught.entry(offence).or_default().insert(node);
        }
    }
    Ok(report)
}

/// Runs one client. Returns its rounds, and how many read a wrong value.
async fn count(client: Hardened, number: u64, end: Instant, stop: Stop) -> Result<(u64, u64), Failure> {
    let write = client.prepare("UPDATE demo.counts SET value = ? WHERE id = ?", None).await?;
    let read = client.prepare("SELECT value FROM demo.counts WHERE id = ?", None).await?;
    let (write, read) = write.zip(read).ok_or("the policy lacks the table")?;
    let (options, mut rounds, mut wrong) = (RequestOptions::default(), 0u64, 0);
    while Instant::now() < end && !stop.is_wanted() {
        rounds += 1;
        let values = [rounds, number * ROWS + rounds % ROWS].map(|value| bigint(value.cast_signed()));
        write.execute(Binds::Values(&values), &options, Page::default()).await?;
        let response = read.execute(Binds::Values(&values[1..]), &options, Page::default()).await?;
        wrong += u64::from(response.rows().and_then(|rows| rows.row(0)?.bytes(0)) != values[0].as_deref());
    }
    Ok((rounds, wrong))
}

impl Report {
    fn print(&self, format: Format) -> String {
        if format != Format::Text {
            return serde_json::to_string_pretty(self).unwrap_or_default() + "\n";
        }
        let Self { rounds, wrong_values, client_signatures, client_verifications, .. } = self;
        let mut lines = vec![
            format!("{rounds} writes and {rounds} verified reads"),
            format!("the clients made {client_signatures} signatures and verified {client_verifications}"),
        ];
        for (offence, nodes) in &self.caught {
            let nodes: Vec<String> = nodes.iter().map(u32::to_string).collect();
            lines.push(format!("caught {offence} (evidence on node {})", nodes.join(", ")));
        }
        lines.push(match wrong_values {
            0 => "OK: every read returned the last value written\n".to_owned(),
            _ => format!("FAILED: {wrong_values} reads returned a wrong value\n"),
        });
        lines.join("\n")
    }
}
