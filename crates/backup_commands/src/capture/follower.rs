//! Stores the changes of all replication groups that can be read, and keeps the ledger.

use super::session::Session;
use super::state::Task;
use super::{Capture, Ending, SEGMENT_BYTES};
use crate::text::{self, plain};
use crate::writer::Writer;
use crate::{Error, Mutant, ownership};
use backup::ledger::Ledger;
use backup::wire::{Changes, Hindrance, Refusal, Reply, Request};
use backup::{Groups, Manifest, Segment, SegmentId, Span, Stage};
use protocol::{Hlc, Micros, Timestamp, first_time_at};

/// How long the nodes may answer without anything new. They have a heartbeat every second.
const STALL_MAX: Micros = Micros::from_secs(15);

pub(super) struct Follower<'a> {
    capture: &'a Capture,
    writer: &'a Writer,
    session: Session<'a>,
    /// The start of the open segment, and the first time that has not been read.
    times: Option<(Hlc, Timestamp)>,
    /// The groups of the open segment.
    groups: Groups,
    open: Segment,
    bytes: usize,
    stored_at: Micros,
    advanced_at: Micros,
    /// The version of the roles that has been read.
    roles: u64,
    stored_ledger: Option<Ledger>,
}

impl<'a> Follower<'a> {
    pub(super) fn new(capture: &'a Capture, writer: &'a Writer) -> Self {
        let now = capture.env.now().mono;
        Self {
            capture,
            writer,
            session: Session::new(capture),
            times: capture.state.borrow().stored_until().map(|until| (until, first_time_at(until))),
            groups: Groups::ALL,
            open: capture.empty_segment(),
            bytes: 0,
            stored_at: now,
            advanced_at: now,
            roles: 0,
            stored_ledger: None,
        }
    }

    /// Ends only if the capture was stopped, the lock is lost, or another cluster answers.
    pub(super) async fn run(&mut self) -> Result<Ending, Error> {
        let capture = self.capture;
        loop {
            if capture.is_cluster_replaced.get() {
                return Err(ownership::foreign(&capture.location));
            }
            let groups = Groups::AllBut(capture.state.borrow().hindered.keys().copied().collect());
            let is_due =
                self.bytes >= SEGMENT_BYTES.get() || capture.env.now().mono - self.stored_at >= capture.options.period;
            self.persist(is_due || groups != self.groups).await?;
            if groups != self.groups {
                // The changes of a time that was read in part are read again, for the new groups.
                self.rewind();
                self.groups = groups;
            }
            match self.session.ask(&self.request()).await {
                Ok(Reply::Changes(changes)) => self.take(changes),
                Ok(Reply::Hindered(hindrance)) => self.leave_out(hindrance).await,
                Ok(Reply::Gap(why)) => {
                    self.persist(true).await?;
                    match self.is_stopped().await {
                        Ok(true) => match self.has_uncaptured_tables().await {
                            Ok(needs_full) => return self.finish(&why, needs_full).await,
                            Err(error) => self.wait(error).await,
                        },
                        Ok(false) => self.restart(&why).await,
                        Err(error) => self.wait(error).await,
                    }
                }
                Ok(_) => self.wait("the reply of a node is malformed").await,
                Err(error) => self.wait(error).await,
            }
        }
    }

    fn request(&self) -> Request {
        let from = self.times.map(|(_, next)| next);
        Request::ChangesOf { groups: self.groups.clone(), from, roles: self.roles }
    }

    async fn wait(&mut self, why: impl ToString) {
        self.capture.problems.set(Task::Reading, why);
        self.session.rotate();
        self.capture.pause().await;
    }

    fn rewind(&mut self) {
        self.open.changes.clear();
        self.bytes = 0;
        self.times = self.times.map(|(from, _)| (from, first_time_at(from)));
    }

    async fn leave_out(&mut self, Hindrance { group, why, .. }: Hindrance) {
        if !self.groups.contains(group) || self.capture.env.mutant(Mutant::CaptureWaitsForAll) {
            return self.wait(why).await;
        }
        self.capture.problems.set(Task::Group(group), &why);
        self.capture.state.borrow_mut().hindered.insert(group, why);
        self.session.rotate();
    }

    async fn is_stopped(&mut self) -> Result<bool, Error> {
        let nodes = self.session.nodes().await?;
        nodes.describe().await?;
        Ok(!nodes.schema.feed.captures_all)
    }

    /// Whether the cluster has quorum or hardened tables, whose rows only full backups have.
    async fn has_uncaptured_tables(&mut self) -> Result<bool, Error> {
        let nodes = self.session.nodes().await?;
        if nodes.schema.tables().any(|(_, table)| Stage::of(table) == Stage::Quorum) {
            return Ok(true);
        }
        Ok(!nodes.target.skip_hardened && nodes.policies().await?.values().any(Option::is_some))
    }

    async fn finish(&self, why: &str, needs_full: bool) -> Result<Ending, Error> {
        match self.times {
            Some((end, _)) if Refusal::of(why) == Some(Refusal::CaptureStopped) => {
                self.capture.state.borrow_mut().is_following = true;
                if needs_full {
                    self.capture.env.log("the changes lack quorum and hardened tables, so a last full backup follows");
                    self.capture.state.borrow_mut().last_full_from = Some(end);
                }
                self.capture.finish(end).await.map(|()| Ending::Stopped)
            }
            _ => {
                Err(Error::Failed(format!("the capture is off, and the backup lacks the last changes: {}", plain(why))))
            }
        }
    }

    async fn restart(&mut self, why: &str) {
        self.rewind();
        self.capture.state.borrow_mut().is_following = false;
        let Some((from, _)) = self.times.take() else { return self.wait(why).await };
        let lost = format!("the times from {} until the next full backup cannot be restored", text::until(from));
        self.capture.env.log(&format!("warning: {}; {lost}", plain(why)));
    }

    fn take(&mut self, Changes { changes, next, roles, .. }: Changes) {
        let now = self.capture.env.now().mono;
        let mut state = self.capture.state.borrow_mut();
        // After a gap the segments must not touch the earlier ones, which would hide it.
        let is_new = |next: &Timestamp| match self.times {
            Some((_, known)) => *next > known,
            None => Some(next.hlc()) > state.stored_until(),
        };
        let Some(next) = next.filter(is_new) else {
            self.session.rotate();
            if now - self.advanced_at >= STALL_MAX {
                self.capture.problems.set(Task::Reading, "the changes do not advance; see `accordd status`");
            }
            return;
        };
        if self.times.is_none() {
            state.files.ledger.restarted_at = next.hlc();
            state.unstarted = (0..=u8::MAX).filter(|group| !self.groups.contains(*group)).collect();
        }
        state.is_following = true;
        self.times = Some((self.times.map_or(next.hlc(), |(from, _)| from), next));
        self.advanced_at = now;
        self.capture.problems.clear(Task::Reading);
        if let Some((seen_at, roles)) = roles {
            self.roles = cluster::Register::version_of(&roles);
            self.open.roles.push((seen_at, roles));
        }
        self.bytes += changes.iter().map(|(key, write)| key.len() + write.len()).sum::<usize>();
        self.open.changes.extend(changes);
    }

    /// Stores the ledger, and with `ends_segment` the open segment too. It waits through an outage of the store, during
    /// which the cluster retains the further changes.
    async fn persist(&mut self, ends_segment: bool) -> Result<(), Error> {
        loop {
            let stored = if ends_segment { self.flush().await } else { self.store_ledger().await };
            match stored {
                Ok(()) => break,
                Err(lost @ Error::Contended(_)) => return Err(lost),
                Err(error) => self.capture.problems.set(Task::Storing, error),
            }
            self.capture.pause().await;
        }
        self.capture.problems.clear(Task::Storing);
        Ok(())
    }

    /// Stores what has been read. If it fails or is cancelled, it can be repeated.
    pub(super) async fn flush(&mut self) -> Result<(), Error> {
        if let Some((from, next)) = self.times.filter(|(from, next)| *from < next.hlc()) {
            let id = SegmentId { span: Span { from, until: next.hlc() }, groups: self.groups.clone() };
            let mut rest = self.open.clone();
            let segment = rest.take_below(next.hlc());
            self.capture.store(self.writer, id, &segment).await?;
            self.open = rest;
            self.times = Some((next.hlc(), next));
            self.bytes = 0;
            self.stored_at = self.capture.env.now().mono;
        }
        self.store_ledger().await
    }

    /// The nodes learn of a moment only afterwards, so that `verify` notices the loss of any moment that they show.
    async fn store_ledger(&mut self) -> Result<(), Error> {
        self.capture.claim(self.writer).await?;
        let ledger = self.capture.state.borrow().files.ledger.clone();
        let achieved = self.capture.state.borrow().achieved();
        if self.stored_ledger.as_ref() != Some(&ledger) {
            self.writer.put(Ledger::FILE, Manifest::seal(&ledger, self.writer.id)).await?;
            self.stored_ledger = Some(ledger);
        }
        self.capture.state.borrow_mut().recorded = achieved;
        Ok(())
    }
}
