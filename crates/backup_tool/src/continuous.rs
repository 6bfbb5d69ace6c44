//! `accordd backup continuous`: stores the feed of all transactional tables, and full backups at intervals.

use super::archive::{Archive, FULL_PREFIX};
use super::location::Writer;
use super::nodes::Nodes;
use super::source::Source;
use super::{Location, Target, create, date, plain};
use backup::chain::Schedule;
use backup::wire::{Changes, Reply, Request};
use backup::{Segment, Span};
use node::Error;
use operator::say;
use protocol::{ClusterVersion, Hlc, Micros, Timestamp, first_time_at};
use std::cell::RefCell;
use std::time::{Duration, Instant, UNIX_EPOCH};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::sleep;

/// A segment is stored once its changes have this size, before compression.
const SEGMENT_BYTES: usize = 8 << 20;

/// The pause after no node has answered, and after a full backup has failed.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
const FULL_RETRY_PAUSE: Duration = Duration::from_secs(30);

/// The interval between checks whether a full backup is due.
const POLL_PERIOD: Duration = Duration::from_millis(100);

fn positive_time(text: &str) -> Result<Duration, String> {
    let time = humantime::parse_duration(text).map_err(|error| error.to_string())?;
    if time.is_zero() { Err("must be above zero".to_owned()) } else { Ok(time) }
}

/// Options of `backup continuous`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    pub location: Location,
    /// The longest time between two segments of changes. A lost cluster loses about that much.
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = positive_time)]
    pub period: Duration,
    /// The time between two full backups. A restore applies the changes since the last one.
    #[arg(long, value_name = "TIME", default_value = "24h", value_parser = positive_time)]
    pub full_period: Duration,
    /// The share of the time that a full backup spends copying, in percent.
    #[arg(long, value_name = "PERCENT", default_value_t = 25, value_parser = clap::value_parser!(u32).range(1..=100))]
    pub pace: u32,
    #[command(flatten)]
    pub target: Target,
}

/// The copy of the changes.
struct Follower<'a> {
    args: &'a Args,
    writer: &'a Writer,
    nodes: Nodes,
    schedule: &'a RefCell<Schedule>,
    /// The start of the open segment, and the first time that has not been read.
    times: Option<(Hlc, Timestamp)>,
    open: Segment,
    bytes: usize,
    stored_at: Instant,
    roles: u64,
}

/// Turns the capture on or off through any node.
async fn capture(nodes: &mut Nodes, is_on: bool) -> Result<(), Error> {
    if nodes.version().await < ClusterVersion::V3 {
        return Err(nodes.error("a continuous backup needs cluster version 3; finish the upgrade of all nodes first"));
    }
    for node in nodes.available().iter() {
        if !nodes.ask_each([(node, Request::Capture(is_on))]).await.is_empty() {
            return Ok(());
        }
    }
    Err(nodes.error("no node could change the capture"))
}

/// `accordd backup stop`.
pub(super) async fn stop(target: &Target) -> Result<(), Error> {
    capture(&mut Nodes::connect(target).await?, false).await?;
    say("the cluster captures only the tables with cdc = true from now on\n");
    Ok(())
}

pub(super) async fn run(args: &Args) -> Result<(), Error> {
    let listen = |kind| signal(kind).map_err(|error| Error::Failed(format!("cannot wait for signals: {error}")));
    let mut interrupt = listen(SignalKind::interrupt())?;
    let mut terminate = listen(SignalKind::terminate())?;
    let mut nodes = Nodes::connect(&args.target).await?;
    super::trust::Attested::fetch(&nodes, &args.target).await?;
    let cluster_id = nodes.descriptions.values().next().map(|of| of.cluster_id.clone()).unwrap_or_default();
    let writer = Writer::lock(&args.location).await?;
    let archive = Archive::read(&args.location).await?;
    let last = archive.chain.segments.iter().copied().max_by_key(|span| span.until);
    let mut owners = Vec::from_iter(archive.fulls.iter().map(|(_, manifest)| manifest.cluster_id.clone()));
    if let Some(span) = last {
        owners.push(archive.segment(span).await?.cluster_id);
    }
    if owners.iter().any(|owner| *owner != cluster_id) {
        return Err(Error::Failed(format!(
            "{} is of another cluster; choose another location",
            args.location.location
        )));
    }
    capture(&mut nodes, true).await?;
    let period = Micros(u64::try_from(args.full_period.as_micros()).unwrap_or(u64::MAX));
    let schedule = RefCell::new(Schedule::new(&archive.chain, period));
    let mut follower = Follower {
        args,
        writer: &writer,
        nodes,
        schedule: &schedule,
        times: last.map(|span| (span.until, first_time_at(span.until))),
        open: Segment { cluster_id, ..Segment::default() },
        bytes: 0,
        stored_at: Instant::now(),
        roles: 0,
    };
    if let Some(span) = last {
        eprintln!("continuing with the changes from {}", date(span.until.0));
    }
    let newest = archive.fulls.last().map(|(folder, _)| folder);
    let unfinished = archive.unfinished.last().filter(|folder| Some(*folder) > newest).cloned();
    let resumed_at = last.map(|span| span.until).filter(|end| archive.chain.points.last().is_some_and(|it| it < end));
    let full_backups = async {
        // An earlier run may have ended between a restore or a change of mode and the full backup that must follow it.
        if let Some(end) = resumed_at
            && Source::open(&args.location, Some(end), &[]).await.is_err()
        {
            eprintln!("warning: {} cannot be restored whole, so a full backup follows", date(end.0 - 1));
            schedule.borrow_mut().on_unrestorable(end);
        }
        take_full_backups(args, &schedule, unfinished).await
    };
    let paused =
        "the backup is paused; run the same command to continue it, or `accordd backup stop` to end the capture\n";
    let ending = tokio::select! {
        ended = follower.follow() => ended.map(|()| "the capture was ended by `accordd backup stop`\n")?,
        why = writer.keep_lease() => return Err(Error::Failed(why)),
        never = full_backups => match never {},
        _ = interrupt.recv() => paused,
        _ = terminate.recv() => paused,
    };
    follower.store().await?;
    writer.release().await;
    say(ending);
    Ok(())
}

async fn take_full_backups(
    args: &Args,
    schedule: &RefCell<Schedule>,
    mut folder: Option<String>,
) -> std::convert::Infallible {
    loop {
        sleep(POLL_PERIOD).await;
        if !schedule.borrow().is_due() {
            continue;
        }
        let now = u64::try_from(UNIX_EPOCH.elapsed().unwrap_or_default().as_micros()).unwrap_or(u64::MAX);
        let name = folder.get_or_insert_with(|| FULL_PREFIX.to_owned() + &date(now).replace(['-', ':'], ""));
        match create::take(&args.location.join(name), args.pace, &args.target).await {
            Ok(manifest) => {
                say(&format!("{name} is complete, with its point at {}\n", date(manifest.point_us)));
                schedule.borrow_mut().on_full(Hlc(manifest.point_us));
                folder = None;
            }
            Err(error) => {
                eprintln!(
                    "warning: the full backup failed, and is tried again in {} s: {error}",
                    FULL_RETRY_PAUSE.as_secs()
                );
                sleep(FULL_RETRY_PAUSE).await;
            }
        }
    }
}

impl Follower<'_> {
    /// Waits through any outage of the cluster. It ends only if a segment cannot be stored, or the capture was stopped.
    async fn follow(&mut self) -> Result<(), Error> {
        loop {
            let from = self.times.map(|(_, next)| next);
            match self.ask(Request::Changes { from, roles: self.roles }).await {
                Reply::Changes(changes) => self.take(changes).await?,
                Reply::Gap(why) => {
                    self.store().await?;
                    self.nodes.describe().await?;
                    if !self.nodes.schema.feed.captures_all {
                        return Ok(());
                    }
                    self.restart(&why);
                }
                _ => return Err(Error::Failed("the reply of a node is malformed".to_owned())),
            }
        }
    }

    async fn ask(&mut self, request: Request) -> Reply {
        loop {
            for node in self.nodes.available().iter() {
                if let Some((_, reply)) = self.nodes.ask_each([(node, request.clone())]).await.pop_first() {
                    return reply;
                }
            }
            sleep(RETRY_PAUSE).await;
            match Nodes::connect(&self.args.target).await {
                Ok(nodes) => self.nodes = nodes,
                Err(error) => eprintln!("warning: {error}"),
            }
        }
    }

    fn restart(&mut self, why: &str) {
        eprintln!("warning: {}; the times until the next full backup cannot be restored", plain(why));
        self.times = None;
        self.open.changes.clear();
    }

    async fn take(&mut self, Changes { changes, next, roles, is_bypassed }: Changes) -> Result<(), Error> {
        let Some(next) = next else { return Ok(()) };
        match &mut self.times {
            // A reply without progress says nothing about a bypass.
            Some((_, known)) if *known >= next => {}
            Some((_, known)) => {
                *known = next;
                self.schedule.borrow_mut().on_changes(next.hlc(), is_bypassed);
            }
            None => {
                self.times = Some((next.hlc(), next));
                self.schedule.borrow_mut().on_restart(next.hlc());
            }
        }
        if let Some((seen_at, roles)) = roles {
            self.roles = cluster::Register::version_of(&roles);
            self.open.roles.push((seen_at, roles));
        }
        self.bytes += changes.iter().map(|(key, write)| key.len() + write.len()).sum::<usize>();
        self.open.changes.extend(changes);
        if self.bytes >= SEGMENT_BYTES || self.stored_at.elapsed() >= self.args.period {
            self.store().await?;
        }
        Ok(())
    }

    /// Stores what has been read. If it is cancelled, it can be repeated.
    async fn store(&mut self) -> Result<(), Error> {
        let Some((from, next)) = self.times.filter(|(from, next)| *from < next.hlc()) else { return Ok(()) };
        let span = Span { from, until: next.hlc() };
        let mut rest = self.open.clone();
        let bytes = rest.take_below(span.until).encode(span).map_err(Error::Failed)?;
        self.writer.put(&span.file(), bytes).await?;
        self.open = rest;
        self.times = Some((span.until, next));
        self.bytes = 0;
        self.stored_at = Instant::now();
        Ok(())
    }
}
