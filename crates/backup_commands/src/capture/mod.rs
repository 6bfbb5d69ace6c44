//! `accordd backup continuous`: stores the feed of all transactional tables, and full backups at intervals.
//!
//! Four tasks run side by side, so that none waits for the trouble of another:
//!
//! - The *follower* stores the changes of all replication groups that can be read, and keeps the ledger.
//! - The *catch-up* stores the changes of the groups that the follower has left out.
//! - One task takes a full backup whenever [`backup::schedule`] finds one due.
//! - One tells the nodes what can be restored, and what the others wait for.
//!
//! A task repeats a step that has failed for as long as it takes. All that a later run needs is in the files.

mod catch_up;
mod follower;
mod fulls;
mod session;
mod state;

use crate::effects::Pending;
use crate::nodes::{Nodes, Patience};
use crate::ownership::{self, Ownership};
use crate::parts::schema_of;
use crate::text::{self, date};
use crate::trust::Attested;
use crate::writer::{self, Writer};
use crate::{Archive, Env, Error, Location, Target, create, race, random_id};
use backup::bucket_lock::CAPTURE_RENEWAL_PERIOD;
use backup::origin::{Origin, Owner};
use backup::wire::{Reply, Request};
use backup::{BackupId, Segment, SegmentId, Span};
use cluster::identity::Identity;
use follower::Follower;
use futures_util::future::join3;
use protocol::{Hlc, Micros, Size};
use session::Session;
use state::{Problems, State, Task};
use std::cell::{Cell, RefCell};

/// A segment is stored once its changes have this size, before compression.
const SEGMENT_BYTES: Size = Size::new("segment of a capture", 8 << 20, 200);

/// The longest pause before a step is repeated, and between two reports to the nodes.
const RETRY_PAUSE_MAX: Micros = Micros::from_secs(1);
const REPORT_PERIOD_MAX: Micros = Micros::from_secs(10);

/// The shortest of either.
const PAUSE_MIN: Micros = Micros::from_millis(100);

/// How long an interrupted capture tries to store what it has read.
const FLUSH_TIMEOUT: Micros = Micros::from_secs(20);

/// How to capture.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The longest time between two segments.
    pub period: Micros,
    /// The time between two full backups.
    pub full_period: Micros,
    /// The share of the time that a full backup spends copying, in percent.
    pub pace: u32,
}

/// Why a capture has ended without an error.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ending {
    /// The capture was interrupted, and the cluster still keeps the changes.
    Paused,
    /// [`stop`] has ended it, and the backup has all changes up to then.
    Stopped,
}

/// What the tasks share.
struct Capture {
    env: Env,
    location: Location,
    options: Options,
    /// The cluster to capture. Its id and its members are learned from each connection.
    target: RefCell<Target>,
    /// That of the cluster of the last connection.
    identity: Cell<Option<Identity>>,
    /// Every connection must be to this cluster.
    ownership: RefCell<Ownership>,
    /// Whether one was not, which ends the command.
    is_cluster_replaced: Cell<bool>,
    state: RefCell<State>,
    problems: Problems,
}

/// `accordd backup stop`.
pub async fn stop(target: &Target) -> Result<(), Error> {
    let mut nodes = Nodes::connect(target).await?;
    if !nodes.schema.feed.captures_all {
        return Err(Error::Failed("the cluster has no continuous backup to stop; nothing was changed".to_owned()));
    }
    switch(&mut nodes, false).await?;
    target.env.say(
        "the cluster captures only the tables with cdc = true from now on\n\
         if `accordd backup continuous` is running, it now stores the last changes and exits; if not, the backup lacks them\n\
         for quorum and hardened tables it also takes a last full backup, so keep the cluster up until it has exited\n",
    );
    Ok(())
}

/// `accordd backup retire`.
pub async fn retire(target: &Target, id: BackupId) -> Result<(), Error> {
    let mut nodes = Nodes::connect(target).await?;
    let replies = nodes.ask_all(&Request::Retire(id)).await;
    if !nodes.has_all() {
        return Err(nodes.error("some nodes may still expect the backup; run the command again once they are up"));
    }
    if !replies.values().any(|reply| *reply == Reply::Flag(true)) {
        return Err(Error::Failed(format!("no node knows the continuous backup {id}; see `accordd status`")));
    }
    target.env.say(&format!("the nodes no longer expect reports of the continuous backup {id}\n"));
    Ok(())
}

/// Turns the capture on or off through any node.
async fn switch(nodes: &mut Nodes, is_on: bool) -> Result<(), Error> {
    for node in nodes.available().iter() {
        if !nodes.ask_each([(node, Request::Capture(is_on))]).await.is_empty() {
            return Ok(());
        }
    }
    Err(nodes.error("no node could change the capture"))
}

/// Runs until the capture is stopped, or `interrupt` ends. It waits through outages, also at its start.
pub async fn run(
    location: &Location,
    target: &Target,
    options: Options,
    mut interrupt: Pending<'_, ()>,
) -> Result<Ending, Error> {
    let capture = Capture {
        env: location.env.clone(),
        location: location.clone(),
        options,
        target: RefCell::new(target.clone()),
        identity: Cell::new(None),
        ownership: RefCell::default(),
        is_cluster_replaced: Cell::new(false),
        state: RefCell::default(),
        problems: Problems::new(&location.env),
    };
    let ending = capture.run(&mut interrupt).await?;
    location.env.say(match ending {
        Ending::Paused => {
            "the backup is paused; run the same command to continue it, or `accordd backup stop` to end the capture\n"
        }
        Ending::Stopped => "the capture was ended by `accordd backup stop`\n",
    });
    Ok(ending)
}

impl Capture {
    async fn run(&self, interrupt: &mut Pending<'_, ()>) -> Result<Ending, Error> {
        let id = random_id(&self.env)?;
        let mut is_first = true;
        loop {
            let interrupted = async {
                interrupt.as_mut().await;
                None
            };
            let Some(opened) = race(interrupted, async { Some(self.open_in_time(id, is_first).await) }).await else {
                return Err(Error::Failed("the command was interrupted before it could capture".to_owned()));
            };
            let (writer, archive) = opened?;
            is_first = false;
            let mut follower = Follower::new(self, &writer);
            let background = async {
                // Each race would otherwise hold another copy of these large futures.
                let tasks = Box::pin(join3(catch_up::run(self, &writer), fulls::run(self, archive), self.report()));
                Err(race(writer.keep_lock(CAPTURE_RENEWAL_PERIOD), async { match tasks.await.0 {} }).await)
            };
            let interrupted = async {
                interrupt.as_mut().await;
                if self.state.borrow().lacks_last_full() {
                    let why = "interrupted before the last full backup, so quorum and hardened tables lack writes";
                    return Err(Error::Failed(format!("{why}; take one with `accordd backup create`")));
                }
                Ok(Ending::Paused)
            };
            let ending = race(interrupted, race(Box::pin(follower.run()), background)).await;
            // The store may only have lost the lock's file. Another capture refuses the next attempt.
            if let Err(Error::Contended(why)) = ending {
                self.problems.set(Task::Start, why);
                continue;
            }
            let flush = async {
                let flushed = follower.flush().await;
                writer.release().await;
                flushed
            };
            let timeout = async {
                self.env.sleep(FLUSH_TIMEOUT).await;
                Err(Error::Unavailable("the store has not taken the last changes; run the command again".to_owned()))
            };
            return race(flush, timeout).await.and(ending);
        }
    }

    /// At the start, only an outage is worth waiting for. Anything else is likely a mistake in the command.
    async fn open_in_time(&self, id: BackupId, is_first: bool) -> Result<(Writer, Archive), Error> {
        loop {
            match Box::pin(self.open(id, is_first)).await {
                Ok(opened) => {
                    self.problems.clear(Task::Start);
                    return Ok(opened);
                }
                Err(error @ Error::Contended(_)) => return Err(error),
                Err(error) if self.is_cluster_replaced.get() => return Err(error),
                Err(error) if is_first && !matches!(error, Error::Unavailable(_) | Error::NoSpace(_)) => {
                    return Err(error);
                }
                Err(error) => self.problems.set(Task::Start, error),
            }
            self.pause().await;
        }
    }

    async fn open(&self, id: BackupId, is_first: bool) -> Result<(Writer, Archive), Error> {
        let mut nodes = session::connect(self, Patience::Short).await?;
        if let Err(mistake @ Error::Config(_)) = Attested::fetch(&nodes).await {
            return Err(mistake);
        }
        // The first check leaves no lock in a location that is not this capture's.
        self.survey(&mut nodes).await?;
        crate::archive::check_surroundings(&self.location).await?;
        let (writer, _) = Writer::acquire(&self.location, id).await?;
        self.location.store.tidy(&self.location.path(SegmentId::FOLDER));
        let (archive, ownership) = self.survey(&mut nodes).await?;
        self.ownership.replace(ownership);
        self.claim(&writer).await?;
        if is_first {
            switch(&mut nodes, true).await?;
        }
        if self.identity.get().is_none() {
            nodes.describe().await?;
            let at = nodes.descriptions.values().map(|of| of.now).max().unwrap_or_default();
            self.ownership.borrow_mut().origin = Some(Origin { at, schema: nodes.schema });
        }
        self.state.replace(State::new(&archive));
        if let Some(from) = self.state.borrow().stored_until() {
            self.env.log(&format!("continuing with the changes from {}", date(from.0)));
        }
        Ok((writer, archive))
    }

    /// Binds the location to the cluster, once that has an identity.
    async fn claim(&self, writer: &Writer) -> Result<(), Error> {
        let is_claimed = self.ownership.borrow().owner.is_some();
        let Some(cluster) = self.identity.get().filter(|_| !is_claimed) else { return Ok(()) };
        let owner = Owner { cluster, location: writer.id };
        ownership::store(writer, owner).await?;
        self.ownership.borrow_mut().owner = Some(owner);
        Ok(())
    }

    /// Finds the last intact segment. Fails unless this capture may continue what the location has.
    async fn survey(&self, nodes: &mut Nodes) -> Result<(Archive, Ownership), Error> {
        let mut archive = Archive::survey(&self.location).await?;
        let name = self.location.name("");
        if !archive.is_continuous && self.location.has(backup::Manifest::FILE).await? {
            return Err(writer::exists(&self.location));
        }
        if !archive.is_continuous && self.location.has(create::PROGRESS_FILE).await? {
            return Err(Error::Failed(format!("{name} has an unfinished single backup; choose another location")));
        }
        let check = |cluster_id: &str, encrypted_for: Option<&String>| {
            if cluster_id != nodes.cluster_id {
                return Err(Error::Failed(format!("{name} is of another cluster; choose another location")));
            }
            self.location.check_same_key(encrypted_for)
        };
        let mut origin = None;
        let owner = archive.cluster_id();
        if let Some(full) = archive.files.fulls.iter().rfind(|full| owner == Some(&full.manifest.cluster_id)) {
            check(&full.manifest.cluster_id, full.manifest.encrypted_for.as_ref())?;
            origin = Some(Origin::of(full));
        } else if let Some(folder) = archive.unfinished().pop() {
            match self.location.join(folder).record::<create::Progress>(create::PROGRESS_FILE).await {
                Ok(Some(create::Progress { manifest, .. })) => {
                    check(&manifest.cluster_id, manifest.encrypted_for.as_ref())?;
                    origin = Some(Origin { at: Hlc(manifest.point_us), schema: schema_of(&manifest)? });
                }
                Ok(None) | Err(Error::Damaged(_)) => {}
                Err(error) => return Err(error),
            }
        }
        while let Some(last) = state::last_segment(&archive.files).cloned() {
            archive.read_segments(Span::since(last.span.last())).await?;
            if archive.files.segments.contains(&last) {
                match self.location.segment(&last).await {
                    Ok(read) => check(&read.contents.cluster_id, read.encrypted_for.as_ref())?,
                    Err(Error::Damaged(why)) => return Err(Error::Unavailable(why)),
                    Err(error) => return Err(error),
                }
                break;
            }
        }
        let ownership = Ownership::read(&self.location, origin).await?;
        if ownership.excludes(nodes, self.identity.get()).await? {
            return Err(ownership::foreign(&self.location));
        }
        Ok((archive, ownership))
    }

    fn retry_pause(&self) -> Micros {
        self.options.period.clamp(PAUSE_MIN, RETRY_PAUSE_MAX)
    }

    async fn pause(&self) {
        self.env.sleep(self.retry_pause()).await;
    }

    fn empty_segment(&self) -> Segment {
        Segment { cluster_id: self.target.borrow().cluster_id.clone().unwrap_or_default(), ..Segment::default() }
    }

    async fn store(&self, writer: &Writer, id: SegmentId, segment: &Segment) -> Result<(), Error> {
        writer.put(&id.file(), self.location.stored_segment(&id, segment)?).await?;
        self.state.borrow_mut().on_stored(id, segment);
        Ok(())
    }

    /// Tells every node the state, for `accordd status` and the alerts.
    async fn report(&self) {
        let mut session = Session::new(self);
        loop {
            let report = self.state.borrow().report(self.options, self.problems.lines());
            if let Some(report) = report {
                let request = match self.ownership.borrow().owner {
                    Some(owner) => Request::ReportOf(owner.location, self.location.name(""), report),
                    None => Request::Report(report),
                };
                session.tell_all(&request).await;
            }
            self.env.sleep(self.options.period.clamp(PAUSE_MIN, REPORT_PERIOD_MAX)).await;
        }
    }

    /// After a stop at `end`, waits until the other tasks have done their part. Fails once one of them cannot.
    async fn finish(&self, end: Hlc) -> Result<(), Error> {
        let failures = self.problems.failures();
        while !self.state.borrow().is_complete_at(end) {
            if self.problems.failures() > failures + 1 {
                return Err(Error::Failed(format!(
                    "the capture was ended by `accordd backup stop`, but the backup cannot restore all tables at {}; see \
                     `accordd backup list`\n  {}",
                    text::until(end),
                    self.problems.lines().join("\n  ")
                )));
            }
            self.pause().await;
        }
        loop {
            match self.check_end(end).await {
                Err(outage @ Error::Unavailable(_)) => self.problems.set(Task::Listing, outage),
                checked => return checked,
            }
            self.pause().await;
        }
    }

    /// Reads all that a restore of the last moment needs, because the cluster may be deleted next.
    async fn check_end(&self, end: Hlc) -> Result<(), Error> {
        let mut archive = Archive::survey(&self.location).await?;
        archive.read_latest().await?;
        if archive.inventory().whole().last() >= Some(end) {
            return Ok(());
        }
        Err(Error::Damaged(format!(
            "the capture was ended by `accordd backup stop`, but its last moment cannot be restored; run this command \
             again for a new full backup\n  {}",
            text::listed(archive.damage(), "\n  ")
        )))
    }
}
