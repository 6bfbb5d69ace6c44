//! Chooses what a restore reads: a full backup, and the segments up to a moment.

use crate::batches::Batches;
use crate::restore::{Options, refused};
use crate::text::{self, date};
use crate::verify::parts_of;
use crate::{Archive, Error, Location};
use backup::part::PartId;
use backup::{BackupId, Choice, Manifest, Moment, Obstacle, Route, Segment, SegmentId, Span, Stage, Subject};
use protocol::{Entry, Hlc, Key};
use quorum::hardened::Policy;

/// One file to load.
#[derive(Clone)]
pub(crate) enum Piece {
    Part(PartId),
    Segment(SegmentId),
}

impl Piece {
    pub(crate) fn stage(&self) -> Stage {
        if let Self::Part(id) = self { id.stage } else { Stage::Transactional }
    }
}

/// The index of a full backup, and a moment that it is taken to.
pub(crate) type State = (usize, Hlc);

pub(crate) struct Source {
    pub(crate) moment: Moment,
    /// The index and the manifest of the full backup.
    pub(crate) index: usize,
    pub(crate) full: Manifest,
    /// The tables that were asked for and cannot be restored.
    pub(crate) left_out: Vec<Subject>,
    /// In what ways the state is less than was asked for.
    pub(crate) warnings: Vec<String>,
    /// Those of the warnings that the options do not accept, each with what to do.
    unaccepted: Vec<String>,
    pub(crate) batches: Batches,
    location: Location,
    folder: String,
    segments: Vec<SegmentId>,
    is_continuous: bool,
}

/// The state that an interrupted restore with the same options has chosen. The backup may have grown since. The cluster
/// keeps only a digest of that state, so this tries each moment at which the backup has ever ended.
pub(crate) fn interrupted(archive: &Archive, options: &Options, is_begun: impl Fn(BackupId) -> bool) -> Option<State> {
    let mut ends = Vec::from_iter(options.until);
    if options.until.is_none() || options.accept_loss {
        ends.extend(archive.listed.iter().map(|id| id.span.until));
        ends.extend(archive.files.fulls.iter().map(|full| full.point()));
        ends.retain(|end| options.until.is_none_or(|until| *end <= until));
    }
    for (index, full) in archive.files.fulls.iter().enumerate().rev().filter(|(_, full)| full.damage.is_none()) {
        let is_it = |end: &&Hlc| **end >= full.point() && is_begun(options.choice.state_id(&full.manifest, **end));
        if let Some(end) = ends.iter().find(is_it) {
            return Some((index, *end));
        }
    }
    None
}

fn lacking<'r>(route: &'r Route, moment: Hlc, options: &Options) -> Vec<(&'r Subject, &'r Obstacle)> {
    let wanted = route.offers(moment).filter(|offer| options.wants(&offer.subject));
    wanted.filter_map(|offer| Some((&offer.subject, offer.obstacle(moment)?))).collect()
}

/// Names the hardened tables that `choice` seems to ask for. They share one signed policy, so none is restored alone.
fn unchosen_hardened(full: &Manifest, choice: &Choice) -> Option<String> {
    if choice.has(&Subject::Hardened) {
        return None;
    }
    let schema = Policy::claimed_tables(&full.policy)?;
    let tables = schema.tables().map(|(keyspace, table)| Subject::Table((keyspace.name.clone(), table.name.clone())));
    let names = text::listed(tables.filter(|table| choice.has(table)).map(|table| text::name(&table)), ", ");
    (!names.is_empty()).then(|| format!("NOT RESTORED: {names}: only a restore of all tables brings hardened ones"))
}

impl Source {
    /// Reads and checks the segments, but not yet the parts. Fails if the backup lacks the time or a table, unless the
    /// options accept that. [`Self::check_losses`] refuses the other losses.
    pub(crate) async fn open(archive: &mut Archive, options: &Options, begun: Option<State>) -> Result<Self, Error> {
        if let Some((index, moment)) = begun {
            archive.read_segments(Moment::times(archive.files.fulls[index].point(), moment)).await?;
            let route = Route::of(&archive.files, index, Hlc(u64::MAX));
            if route.moments.contains(moment) && (options.accept_loss || lacking(&route, moment, options).is_empty()) {
                let mut source = Self::new(archive, options, &route, moment)?;
                if options.until.or(archive.files.end()) != Some(moment) {
                    let time = text::until(moment);
                    source.warnings.push(format!("this continues an interrupted restore, whose time is {time}"));
                }
                return Ok(source);
            }
        }
        let wants = |subject: &Subject| options.wants(subject);
        let asked = options.until.or(archive.files.end()).ok_or_else(|| refused("no full backup is complete yet"))?;
        archive.read_segments(Moment::times(archive.files.first_needed(asked), asked)).await?;
        if let Some(route) = archive.inventory().route(asked, &wants)
            && (options.accept_loss || lacking(route, asked, options).is_empty())
        {
            return Self::new(archive, options, route, asked);
        }
        archive.read_segments(Span::since(Hlc(0))).await?;
        let inventory = archive.inventory();
        let earlier = inventory.moments(&|_| false).within(Span { from: Hlc(0), until: asked }).last();
        let Some(moment) = earlier.filter(|_| options.accept_loss) else {
            return Err(shortfall(archive, options, asked));
        };
        let route = inventory.route(moment, &wants).expect("each moment of an inventory has a route");
        let mut source = Self::new(archive, options, route, moment)?;
        source.warnings.push(format!(
            "the changes after {} are LOST, up to {}",
            text::until(moment),
            text::until(asked)
        ));
        Ok(source)
    }

    fn new(archive: &Archive, options: &Options, route: &Route, at: Hlc) -> Result<Self, Error> {
        let full = &archive.files.fulls[route.full];
        archive.location.check_readable(full.manifest.encrypted_for.as_ref())?;
        let lacking = lacking(route, at, options);
        let left_out = Vec::from_iter(lacking.iter().map(|(subject, _)| Subject::clone(subject)));
        let is_kept = |subject: &Subject| options.wants(subject) && !left_out.contains(subject);
        let kept = Vec::from_iter(route.offers(at).filter(|offer| is_kept(&offer.subject)));
        let lacks = lacking.iter().map(|(subject, obstacle)| text::lack(subject, obstacle));
        if kept.is_empty() && !left_out.is_empty() {
            let lacks = text::listed(lacks, "\n  ");
            return Err(refused(format!(
                "no table can be restored at that time; choose another with --until\n  {lacks}"
            )));
        }
        let mut warnings = Vec::from_iter(lacks.map(|lack| format!("NOT RESTORED: {lack}")));
        let older = kept.iter().filter(|offer| offer.stage != Stage::Transactional && at > full.point());
        let older = text::listed(older.map(|offer| text::name(&offer.subject)), ", ");
        let mut unaccepted = Vec::new();
        if !older.is_empty() {
            let point = text::until(full.point());
            let loss =
                format!("only transactional tables have changes, so these lack their writes after {point}: {older}");
            if !options.accept_older_rows {
                unaccepted.push(format!(
                    "{loss}\n--until {point} restores all tables as they were then\n\
                     --accept-loss restores those tables without their later writes"
                ));
            }
            warnings.push(loss);
        }
        let hardened = unchosen_hardened(&full.manifest, &options.choice);
        if let Some(loss) = hardened.as_ref().filter(|_| !options.skip_hardened) {
            if !options.accept_loss {
                unaccepted.push(format!("{loss}\n--skip-hardened restores the other tables"));
            }
            warnings.push(loss.clone());
        }
        let mut moment = Moment::new(&archive.files, route.full, at, &options.choice, &left_out).map_err(|why| {
            let advice = if archive.is_continuous { "; if it was dropped, give --until an earlier time" } else { "" };
            let hardened = hardened.map(|line| format!("\n  {line}")).unwrap_or_default();
            refused(format!("{why}, {}{advice}{hardened}", text::until(at)))
        })?;
        let times = Moment::times(full.point(), at);
        let segments = Vec::from_iter(archive.files.segments.iter().filter(|id| id.span.overlaps(times)).cloned());
        for segment in segments.iter().filter_map(|id| archive.roles_in(id)) {
            moment.follow_roles(segment);
        }
        Ok(Self {
            moment,
            index: route.full,
            full: full.manifest.clone(),
            left_out,
            warnings,
            unaccepted,
            batches: Batches::default(),
            location: archive.location.clone(),
            folder: full.folder.clone(),
            segments,
            is_continuous: archive.is_continuous,
        })
    }

    /// Fails if the state lacks tables or writes that were asked for, unless the options accept that.
    pub(crate) fn check_losses(&self) -> Result<(), Error> {
        if self.unaccepted.is_empty() { Ok(()) } else { Err(refused(self.unaccepted.join("\n"))) }
    }

    /// The files in the order in which they must be loaded.
    pub(crate) fn pieces(&self) -> Vec<Piece> {
        parts_of(&self.full).map(Piece::Part).chain(self.segments.iter().cloned().map(Piece::Segment)).collect()
    }

    pub(crate) async fn part(&self, id: PartId) -> Result<Vec<(Key, Entry)>, Error> {
        let part = self.location.join(&self.folder).part(id).await?;
        self.location.check_readable(part.encrypted_for.as_ref())?;
        Ok(part.contents.expect("a readable part has its entries"))
    }

    pub(crate) async fn segment(&self, id: &SegmentId) -> Result<Segment, Error> {
        let segment = self.location.segment(id).await?;
        self.location.check_readable(segment.encrypted_for.as_ref())?;
        Ok(segment.contents)
    }

    /// Call it once for each segment, in order.
    pub(crate) async fn entries(&mut self, piece: &Piece) -> Result<Vec<(Key, Entry)>, Error> {
        match piece {
            Piece::Part(id) => {
                let mut entries = self.part(*id).await?;
                self.moment.filter(id.stage, &mut entries);
                Ok(entries)
            }
            Piece::Segment(id) => {
                let segment = self.segment(id).await?;
                self.moment.entries(id, &segment).map_err(Error::Failed)
            }
        }
    }

    /// Lines with the time of the state, if changes lead to it, and with the tables that it lacks.
    pub(crate) fn description(&self) -> String {
        let mut out = String::new();
        if self.is_continuous {
            let until = text::until(Hlc(self.moment.manifest.point_us));
            let point = date(self.full.point_us);
            out += &format!("with the changes to transactional tables up to {until}; any others are as of {point}\n");
        }
        if !self.left_out.is_empty() {
            out += &format!("WITHOUT {}\n", text::listed(self.left_out.iter().map(text::name), ", "));
        }
        out
    }
}

/// Says why the backup cannot restore what is `asked` for, and what it can.
fn shortfall(archive: &Archive, options: &Options, asked: Hlc) -> Error {
    let wants = |subject: &Subject| options.wants(subject);
    let inventory = archive.inventory();
    let mut causes = archive.damage();
    let mut advice = String::new();
    if let Some(route) = inventory.route(asked, &wants) {
        causes.extend(lacking(route, asked, options).into_iter().map(|(subject, why)| text::lack(subject, why)));
        if route.offers(asked).any(|offer| wants(&offer.subject) && offer.obstacle(asked).is_none()) {
            advice += "\n--accept-loss restores the other tables";
        }
    } else if let Some(earlier) = inventory.moments(&|_| false).within(Span { from: Hlc(0), until: asked }).last() {
        advice += &format!("\n--accept-loss restores {} instead, and loses all later changes", text::until(earlier));
    }
    let causes = text::listed(causes, "\n  ");
    if !archive.is_continuous {
        return refused(causes + &advice);
    }
    let causes = if causes.is_empty() { causes } else { format!("\n  {causes}") };
    let mut offered = inventory.moments(&wants);
    if options.choice != Choice::default() {
        let chosen = inventory.tables().into_iter().filter(|(subject, _)| wants(subject));
        let existing = chosen.flat_map(|(_, moments)| moments.spans().to_vec()).collect();
        offered = offered.without(&offered.without(&existing));
    }
    let windows = text::windows(&offered).replace("can restore", "with --until, it can restore");
    refused(format!("the backup cannot restore {}{causes}\n{}{advice}", text::until(asked), windows.trim_end()))
}
