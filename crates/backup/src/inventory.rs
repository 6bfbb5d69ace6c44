//! Says what a backup can restore, by table and time. Every command takes its answer from [`Inventory::of`].
//!
//! The *moment* `m` is the state after the transactions that executed before `m`. A full backup has the moment of its
//! point. Segments without a gap from that point on take each of its transactional tables to later moments.

use crate::files::{row_times, schema_times};
use crate::restore::staged_by;
use crate::{Files, Full, Span, Stage, TableName, Times, bypasses_feed};
use cql_txn::Schema;
use protocol::{Hlc, TableId, invariant};
use std::collections::{BTreeMap, BTreeSet};

/// What is restored or left out as a unit.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Subject {
    /// A transactional or quorum table, with its views and unique indexes.
    Table(TableName),
    /// All hardened tables, which share one signed policy.
    Hardened,
}

/// Why a table cannot be restored.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Obstacle {
    /// The full backup has left it out, for this reason.
    Omitted(String),
    /// A change of mode, a restore or an UNDROP has given the table rows that are in no captured change.
    Bypassed,
    /// Its changes are missing from this time on.
    ChangesMissing(Hlc),
    /// Only full backups have its rows, and the one in this folder is lost.
    FullLost(String),
}

/// One table as one full backup and its segments have it.
#[derive(Clone, Debug)]
pub struct Offer {
    /// The table.
    pub subject: Subject,
    /// Its kind.
    pub stage: Stage,
    /// The moments at which it exists.
    exists: Span,
    /// The first moment at which it cannot be restored.
    limit: Option<(Hlc, Obstacle)>,
}

impl Offer {
    /// Why it cannot be restored at a moment at which it exists.
    pub fn obstacle(&self, moment: Hlc) -> Option<&Obstacle> {
        self.limit.as_ref().filter(|(from, _)| *from <= moment).map(|(_, obstacle)| obstacle)
    }

    fn restrict(&mut self, from: Hlc, obstacle: Obstacle) {
        if self.obstacle(from).is_none() {
            self.limit = Some((from, obstacle));
        }
    }

    fn lacking(&self) -> Span {
        Span { from: self.restorable().until, until: self.exists.until }
    }

    fn restorable(&self) -> Span {
        let limit = self.limit.as_ref().map_or(self.exists.until, |(from, _)| *from);
        Span { from: self.exists.from, until: limit.min(self.exists.until).max(self.exists.from) }
    }
}

/// What one intact full backup and the segments after it can restore.
#[derive(Clone, Debug)]
pub struct Route {
    /// The index in [`Files::fulls`].
    pub full: usize,
    /// The moments whose schema is known.
    pub moments: Span,
    offers: Vec<Offer>,
}

impl Route {
    /// Follows the full backup with this index to before the moment `until`, or as far as the segments reach.
    pub fn of(files: &Files, full: usize, until: Hlc) -> Self {
        Walk::new(files, &mut Coverages::new(files), full).run(until)
    }

    /// The tables that exist at `moment`.
    pub fn offers(&self, moment: Hlc) -> impl Iterator<Item = &Offer> {
        self.offers.iter().filter(move |offer| offer.exists.contains(moment))
    }

    /// The moments at which it has all wanted tables that exist.
    fn complete(&self, is_wanted: &dyn Fn(&Subject) -> bool) -> Times {
        let wanted = self.offers.iter().filter(|offer| is_wanted(&offer.subject));
        Times::from(self.moments).without(&wanted.map(Offer::lacking).collect())
    }
}

/// What a backup can restore.
#[derive(Clone, Debug)]
pub struct Inventory {
    /// In the order of their points.
    routes: Vec<Route>,
}

impl Inventory {
    /// Takes the inventory of `files`. It is right for the moments whose segments have been read.
    pub fn of(files: &Files) -> Self {
        invariant!(files.fulls.is_sorted_by_key(Full::point), "full backups are in the order of their points");
        let mut coverages = Coverages::new(files);
        let mut routes = Vec::new();
        let mut replaced_at = Hlc(u64::MAX);
        for (index, full) in files.fulls.iter().enumerate().rev().filter(|(_, full)| full.damage.is_none()) {
            routes.push(Walk::new(files, &mut coverages, index).run(replaced_at));
            if full.is_whole() {
                replaced_at = full.point();
            }
        }
        routes.reverse();
        Self { routes }
    }

    /// The moments at which one restore gives all tables.
    pub fn whole(&self) -> Times {
        self.moments(&|_| true)
    }

    /// The moments at which one restore gives all wanted tables that exist then.
    pub fn moments(&self, is_wanted: &dyn Fn(&Subject) -> bool) -> Times {
        self.routes.iter().flat_map(|route| route.complete(is_wanted).spans().to_vec()).collect()
    }

    /// The moments at which each table exists and can be restored.
    pub fn tables(&self) -> BTreeMap<Subject, Times> {
        let mut spans = BTreeMap::<&Subject, Vec<Span>>::new();
        for offer in self.routes.iter().flat_map(|route| &route.offers) {
            spans.entry(&offer.subject).or_default().push(offer.restorable());
        }
        spans.into_iter().map(|(subject, spans)| (subject.clone(), Times::from_iter(spans))).collect()
    }

    /// For each table that has no changes, the point of the full backup from which its last moment takes the rows.
    pub fn copied_at(&self) -> BTreeMap<&Subject, Hlc> {
        let mut points = BTreeMap::new();
        for route in &self.routes {
            let mut offers =
                Vec::from_iter(route.offers.iter().filter(|offer| offer.restorable().contains(offer.exists.from)));
            offers.sort_by_key(|offer| offer.exists.from);
            for offer in offers {
                if offer.stage == Stage::Transactional {
                    points.remove(&offer.subject);
                } else {
                    points.insert(&offer.subject, route.moments.from);
                }
            }
        }
        points
    }

    /// The tables that exist at some of these moments, and cannot be restored together with the others then.
    pub fn lacking(&self, moments: Span) -> BTreeSet<&Subject> {
        let offers = self.routes.iter().flat_map(|route| &route.offers);
        offers.filter(|offer| offer.lacking().overlaps(moments)).map(|offer| &offer.subject).collect()
    }

    /// The route that lacks the fewest wanted tables at `moment`, and of those the shortest.
    pub fn route(&self, moment: Hlc, is_wanted: &dyn Fn(&Subject) -> bool) -> Option<&Route> {
        let is_lacking = |offer: &&Offer| is_wanted(&offer.subject) && offer.obstacle(moment).is_some();
        let routes = self.routes.iter().rev().filter(|route| route.moments.contains(moment));
        routes.min_by_key(|route| route.offers(moment).filter(is_lacking).count())
    }

    /// The index of the first full backup that pruning must keep. It keeps every moment from `keep_from` on, and the last
    /// moment of each table that exists at the end.
    pub fn first_kept(&self, keep_from: Hlc) -> Option<usize> {
        let last = self.routes.last()?;
        let current = BTreeSet::from_iter(last.offers(last.moments.last()).map(|offer| &offer.subject));
        let whole = self.whole().within(Span::since(keep_from));
        let mut needed = self.tables();
        for (subject, moments) in &mut needed {
            let last = moments.last().filter(|_| current.contains(subject));
            *moments = moments.within(Span::since(last.map_or(keep_from, |last| last.min(keep_from))));
        }
        // Fewer routes never restore more, so a binary search finds the shortest tail that suffices.
        let suffices = |first: &usize| {
            let rest = Self { routes: self.routes[*first..].to_vec() };
            let tables = rest.tables();
            let is_kept = |(subject, moments): (&Subject, &Times)| match tables.get(subject) {
                Some(kept) => moments.without(kept).is_empty(),
                None => moments.is_empty(),
            };
            needed.iter().all(is_kept) && whole.without(&rest.whole()).is_empty()
        };
        let starts = Vec::from_iter(1..self.routes.len());
        Some(self.routes[starts.partition_point(suffices)].full)
    }
}

/// The times that the segments cover, computed once for all routes.
struct Coverages {
    schema: Times,
    rows: BTreeMap<u8, Times>,
}

impl Coverages {
    fn new(files: &Files) -> Self {
        Self { schema: schema_times(&files.segments), rows: BTreeMap::new() }
    }
}

/// The first moment that has the changes of `time`.
fn after(time: Hlc) -> Hlc {
    Hlc(time.0.saturating_add(1))
}

/// Follows the tables of one full backup through the versions of the schema.
struct Walk<'a> {
    files: &'a Files,
    coverages: &'a mut Coverages,
    index: usize,
    full: &'a Full,
    /// The first later full backup that is lost.
    lost: Option<(Hlc, Obstacle)>,
    bypassed: BTreeSet<TableId>,
    open: BTreeMap<(TableId, Stage), Offer>,
    closed: Vec<Offer>,
}

impl<'a> Walk<'a> {
    fn new(files: &'a Files, coverages: &'a mut Coverages, index: usize) -> Self {
        let full = &files.fulls[index];
        let lost = files.lost_fulls().filter(|lost| lost.point > full.point()).min_by_key(|lost| lost.point);
        let lost = lost.map(|lost| (lost.point, Obstacle::FullLost(lost.folder.clone())));
        Self {
            files,
            coverages,
            index,
            full,
            lost,
            bypassed: BTreeSet::new(),
            open: BTreeMap::new(),
            closed: Vec::new(),
        }
    }

    fn run(mut self, until: Hlc) -> Route {
        let point = self.full.point();
        let mut until = after(self.coverages.schema.first_missing(point)).min(until);
        let mut schema = self.full.schema.clone();
        self.visit(&schema, point, point);
        for (&(at, version), write) in self.files.schema_changes.range((point, 0)..) {
            if after(at) >= until {
                break;
            }
            if version <= schema.version {
                continue;
            }
            match Schema::newest(Some(&schema), write) {
                Ok(Some(next)) if next.version == schema.version + 1 => {
                    // A backup has no rows of a dropped table.
                    self.bypassed.extend(next.returned_since(&schema));
                    schema = next;
                }
                _ => {
                    until = after(at);
                    break;
                }
            }
            self.visit(&schema, at, after(at));
        }
        if !self.full.manifest.policy.is_empty() || self.full.manifest.omission(None).is_some() {
            self.closed.push(self.offer(Subject::Hardened, None, Stage::Hardened, point));
        }
        let mut offers = self.closed;
        offers.extend(self.open.into_values());
        for offer in &mut offers {
            offer.exists.until = offer.exists.until.min(until);
        }
        Route { full: self.index, moments: Span { from: point, until }, offers }
    }

    fn offer(&self, subject: Subject, table: Option<TableId>, stage: Stage, moment: Hlc) -> Offer {
        let limit = match self.full.manifest.omission(table) {
            Some(why) => Some((moment, Obstacle::Omitted(why.to_owned()))),
            None if stage == Stage::Transactional => None,
            None => self.lost.clone(),
        };
        Offer { subject, stage, exists: Span::since(moment), limit }
    }

    /// Takes the schema that `moment` has. Its new tables need the changes from `time` on.
    fn visit(&mut self, schema: &Schema, time: Hlc, moment: Hlc) {
        self.bypassed.extend(bypasses_feed(schema));
        let mut earlier = std::mem::take(&mut self.open);
        let published = schema.tables().filter(|(keyspace, _)| staged_by(&keyspace.name).is_none());
        for (keyspace, table) in published.filter(|(_, table)| table.view().is_none()) {
            let stage = Stage::of(table);
            let subject = Subject::Table((keyspace.name.clone(), table.name.clone()));
            let mut offer = earlier.remove(&(table.id, stage)).unwrap_or_else(|| {
                let mut offer = self.offer(subject.clone(), Some(table.id), stage, moment);
                if stage == Stage::Transactional {
                    let group = keyspace.group_of(table);
                    let rows =
                        self.coverages.rows.entry(group).or_insert_with(|| row_times(&self.files.segments, group));
                    let missing = rows.first_missing(time);
                    offer.restrict(after(missing), Obstacle::ChangesMissing(missing));
                }
                offer
            });
            if offer.subject != subject {
                let old_name = std::mem::replace(&mut offer.subject, subject);
                let exists = Span { until: moment, ..offer.exists };
                self.closed.push(Offer { subject: old_name, exists, ..offer.clone() });
                offer.exists.from = moment;
            }
            if self.bypassed.contains(&table.id) {
                offer.restrict(after(time), Obstacle::Bypassed);
            }
            self.open.insert((table.id, stage), offer);
        }
        for mut dropped in earlier.into_values() {
            dropped.exists.until = moment;
            self.closed.push(dropped);
        }
    }
}
