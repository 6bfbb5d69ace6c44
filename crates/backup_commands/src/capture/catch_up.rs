//! Stores the changes of the replication groups that the follower has left out, and hands each back once it has caught up.

use super::session::Session;
use super::state::Task;
use super::{Capture, SEGMENT_BYTES};
use crate::Error;
use crate::text::{self, plain};
use crate::writer::Writer;
use backup::wire::{Changes, Hindrance, Reply, Request};
use backup::{Groups, SegmentId, Span};
use protocol::{Hlc, Timestamp, first_time_at};
use std::collections::BTreeMap;
use std::convert::Infallible;

struct CatchUp<'a> {
    capture: &'a Capture,
    writer: &'a Writer,
    session: Session<'a>,
}

pub(super) async fn run(capture: &Capture, writer: &Writer) -> Infallible {
    let mut task = CatchUp { capture, writer, session: Session::new(capture) };
    loop {
        let arrears = capture.state.borrow().arrears();
        // The oldest changes of each group are the next that the cluster removes.
        let oldest = BTreeMap::from_iter(arrears.into_iter().rev());
        for (group, span) in oldest {
            if let Err(error) = task.catch_up(group, span).await {
                capture.problems.set(Task::Group(group), error);
                task.session.rotate();
            }
        }
        capture.pause().await;
    }
}

impl CatchUp<'_> {
    async fn catch_up(&mut self, group: u8, mut span: Span) -> Result<(), Error> {
        let state = &self.capture.state;
        if state.borrow().unstarted.contains(&group) {
            if let Some((start, _)) = self.read(group, None, span).await? {
                state.borrow_mut().on_lost(group, start.hlc());
                state.borrow_mut().unstarted.remove(&group);
            }
            return Ok(());
        }
        let mut open = self.capture.empty_segment();
        let mut position = first_time_at(span.from);
        while span.from < span.until {
            let read = self.read(group, Some(position), span).await;
            let is_read = matches!(read, Ok(Some(_)));
            if let Ok(Some((next, changes))) = &read {
                position = *next;
                open.changes.extend_from_slice(&changes.changes);
            }
            let bytes: usize = open.changes.iter().map(|(key, write)| key.len() + write.len()).sum();
            let until = position.hlc();
            if until > span.from && (bytes >= SEGMENT_BYTES.get() || until >= span.until || !is_read) {
                let id = SegmentId { span: Span { from: span.from, until }, groups: Groups::Only(group) };
                self.capture.store(self.writer, id, &open.take_below(until)).await?;
                span.from = until;
            }
            if !is_read {
                return read.map(drop);
            }
        }
        state.borrow_mut().hindered.remove(&group);
        self.capture.problems.clear(Task::Group(group));
        Ok(())
    }

    /// The next changes of `group`, and where they end; `None` if the cluster has lost them.
    async fn read(
        &mut self,
        group: u8,
        from: Option<Timestamp>,
        owed: Span,
    ) -> Result<Option<(Timestamp, Changes)>, Error> {
        let request = Request::ChangesOf { groups: Groups::Only(group), from, roles: u64::MAX };
        match self.session.ask(&request).await? {
            Reply::Changes(changes @ Changes { next: Some(next), .. }) if Some(next) > from => {
                return Ok(Some((next, changes)));
            }
            Reply::Hindered(Hindrance { why, lost_until: Some(until), .. }) => self.record_loss(group, until, &why),
            Reply::Hindered(Hindrance { why, .. }) => return Err(Error::Unavailable(why)),
            Reply::Gap(why) => self.record_loss(group, owed.until, &why),
            _ => {
                let why = self.capture.state.borrow().hindered.get(&group).cloned();
                return Err(Error::Unavailable(why.unwrap_or_else(|| "their changes do not advance".to_owned())));
            }
        }
        Ok(None)
    }

    fn record_loss(&self, group: u8, until: Hlc, why: &str) {
        let lost = format!("the changes up to {} that the capture has left out are lost", text::until(until));
        self.capture.env.log(&format!("warning: {}; {lost}", plain(why)));
        let mut state = self.capture.state.borrow_mut();
        state.on_lost(group, until);
        if !state.hindered.contains_key(&group) {
            self.capture.problems.clear(Task::Group(group));
        }
    }
}
