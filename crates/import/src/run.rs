//! One run of the command: the report, and then the copy or the comparison.

use crate::args::Level;
use crate::catalog::quoted;
use crate::copy::copy_range;
use crate::newer::newer_row;
use crate::output::{log, say};
use crate::pace::Throttle;
use crate::plan::{self, Plan, Step};
use crate::progress::{Cursor, Progress};
use crate::ranges::{self, Range};
use crate::rows::{self, Layout, Statement};
use crate::side::Side;
use crate::state_file::StateFile;
use crate::verify::{Pass, Verifier};
use crate::{Args, Error, Outcome, survey};
use futures_util::{StreamExt, TryStreamExt, stream};
use std::cell::{Cell, RefCell};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How often the progress is saved. It is printed at every fifth time.
const SAVE_PERIOD: Duration = Duration::from_secs(1);
/// A larger difference between the clusters' clocks, in microseconds, is reported.
const SKEW_MAX: i64 = 2_000_000;

/// What the ranges of a copy or comparison share.
pub(crate) struct Work<'w> {
    pub(crate) args: &'w Args,
    pub(crate) source: &'w Side,
    pub(crate) target: &'w Side,
    pub(crate) progress: RefCell<Progress>,
    /// The target's time at the start, in microseconds.
    pub(crate) began: i64,
    /// The lines about single rows so far.
    listed: Cell<u64>,
}

/// Runs `accordd import`. Its future is not `Send`.
pub async fn run(args: &Args) -> Result<Outcome, Error> {
    if args.repair && args.from_consistency == Level::One {
        let message = "--repair would delete the rows that one stale replica lacks; choose a higher --from-consistency";
        return Err(Error::Usage(message.to_owned()));
    }
    let target_security = args.target_security()?;
    let source_security = args.source_security()?;
    let source =
        Side::connect("source", &args.from, source_security, args.from_consistency.into(), args.retry_for).await?;
    let target =
        Side::connect("target", &args.contact, target_security, args.consistency.into(), args.retry_for).await?;
    if source.addresses().iter().any(|address| target.addresses().contains(address)) {
        return Err(Error::Usage("--from and --contact name the same cluster".to_owned()));
    }
    let plan = make_plan(args, &source, &target).await?;
    report(&plan, args, [&source, &target]);
    let is_accepted = plan.losses.is_empty() || args.accept_losses;
    if !is_accepted && !args.verify && !args.dry_run {
        say("Nothing was changed. Remove the causes of the losses, or accept them with --accept-losses.");
    }
    if args.dry_run || !is_accepted && !args.verify {
        return Ok(outcome(is_accepted));
    }
    source.throttle.replace(Throttle::new(args.rate.into(), u64::from(args.bandwidth) << 20));
    let clusters = [source.cluster.name.clone(), target.cluster.name.clone()];
    let began = target.now();
    let work = |progress| Work {
        args,
        source: &source,
        target: &target,
        progress: RefCell::new(progress),
        began,
        listed: Cell::new(0),
    };
    if args.verify {
        let work = work(Progress::new(clusters));
        if args.repair && has_newer_writes(&work, &plan).await? {
            return Ok(Outcome::Incomplete);
        }
        let is_equal = verify(&work, &plan).await?;
        if !is_accepted {
            say("The losses above count as differences, unless --accept-losses is given.");
        }
        return Ok(outcome(is_equal && is_accepted));
    }
    let (file, progress) = StateFile::open(&args.state, clusters)?;
    let work = work(progress);
    if !args.schema_only && has_newer_writes(&work, &plan).await? {
        return Ok(Outcome::Incomplete);
    }
    copy(&work, &plan, file).await.map(outcome)
}

/// Prints the tables whose rows must not be overwritten, and returns whether there are any.
async fn has_newer_writes(work: &Work<'_>, plan: &Plan) -> Result<bool, Error> {
    if work.args.overwrite_newer {
        return Ok(false);
    }
    let mut has_any = false;
    for layout in plan.tables.iter().filter(|layout| !layout.is_new) {
        log(&format!("checking that {} has no newer writes at the target", layout.name));
        if let Some(row) = newer_row(work, layout).await? {
            say(&format!("newer: {row}"));
            has_any = true;
        }
    }
    if has_any {
        say(
            "Nothing was changed. The application seems to have switched to the target, and this command would destroy \
             what it has written there. Leave those tables out with --exclude, or give --overwrite-newer if the source \
             is right.",
        );
    }
    Ok(has_any)
}

fn outcome(is_complete: bool) -> Outcome {
    if is_complete { Outcome::Complete } else { Outcome::Incomplete }
}

async fn make_plan(args: &Args, source: &Side, target: &Side) -> Result<Plan, Error> {
    let target_catalog = survey::catalog(target).await.map_err(|error| error.during("reading the target's schema"))?;
    if !target_catalog.is_accordd {
        return Err(Error::Usage("--contact must name a node of accordd; --from names Cassandra".to_owned()));
    }
    let source_catalog = survey::catalog(source).await.map_err(|error| error.during("reading the source's schema"))?;
    let mut plan = plan::plan(&source_catalog, &target_catalog, &args.wishes()).map_err(Error::Usage)?;
    let skew = (source.now() - target.now()).abs();
    if skew > SKEW_MAX {
        plan.notes.push(format!(
            "clocks: those of the clusters are {} s apart, so values expire at different moments",
            skew / 1_000_000
        ));
    }
    if source.version == client::Version::V4 {
        plan.notes
            .push("expiry: this Cassandra lacks protocol v5, so a copy may expire a second or so early".to_owned());
    }
    Ok(plan)
}

fn report(plan: &Plan, args: &Args, sides: [&Side; 2]) {
    for side in sides {
        let nodes = format!("{} of {} nodes connected", side.connected_count(), side.addresses().len());
        let release = if side.name == "source" { format!(", release {}", side.cluster.release) } else { String::new() };
        say(&format!("{}: cluster {:?}{release}, {nodes}", side.name, side.cluster.name));
    }
    for loss in &plan.losses {
        say(&format!("loss: {loss}"));
    }
    if args.verify {
        return;
    }
    for note in &plan.notes {
        say(&format!("note: {note}"));
    }
    let missing = plan.steps.len() + plan.constraints.len();
    say(&format!(
        "tables: {}; objects and grants to create: {missing}; losses: {}",
        plan.tables.len(),
        plan.losses.len()
    ));
}

/// Returns whether the target has taken every row.
async fn copy(work: &Work<'_>, plan: &Plan, file: StateFile) -> Result<bool, Error> {
    let Work { args, source, target, progress, .. } = work;
    // A new table may get the id of one that an earlier cluster had, so its progress must be gone before it exists.
    for layout in plan.tables.iter().filter(|layout| layout.is_new) {
        progress.borrow_mut().keep_if(&layout.name, None);
    }
    if args.state.exists() {
        file.save(&progress.borrow())?;
    }
    create(target, &plan.steps).await?;
    if args.schema_only {
        say("The schema is ready. No rows were copied.");
        return Ok(true);
    }
    check_version(target, &plan.tables).await?;
    let tables = identify(work, &plan.tables).await?;
    let names: Vec<&str> = plan.tables.iter().map(|layout| layout.name.as_str()).collect();
    let earlier = progress.borrow().total(&names).rows;
    if earlier > 0 {
        say(&format!("Continuing after {earlier} rows, from {}.", args.state.display()));
    }
    let ranges = ranges::split(&source.cluster, args.splits.into());
    let copied = work
        .each_range(&tables, &ranges, Some(&file), |layout, number, cursor| copy_range(work, layout, number, cursor))
        .await;
    let saved = file.save(&progress.borrow());
    copied.map_err(|error| Error::Failed(format!("{error}; the same command continues the copy")))?;
    saved?;
    create(target, &plan.constraints).await?;

    let progress = progress.borrow();
    for name in &names {
        let counts = progress.counts(name);
        let mut line = format!("copied {name}: {} rows", counts.rows.saturating_sub(counts.refused));
        if counts.bare > 0 {
            line += &format!("; {} have only a key, so their write time and TTL are unknown", counts.bare);
        }
        say(&line);
    }
    // The file may also hold the progress of tables that this run has left out.
    if progress.is_finished() {
        file.remove()?;
    }
    let total = progress.total(&names);
    say(&format!("Rows read: {}. Refused by the target: {}.", total.rows, total.refused));
    Ok(total.refused == 0)
}

async fn create(target: &Side, steps: &[Step]) -> Result<(), Error> {
    for Step { what, text } in steps {
        match target.write(&[Statement { text: text.clone(), values: Vec::new() }]).await {
            Ok(warnings) => {
                for warning in warnings {
                    say(&format!("note: {what}: {warning}"));
                }
            }
            // GRANT has no IF NOT EXISTS, and an attempt that timed out may have been applied.
            Err(Error::Refused(why)) if text.starts_with("GRANT") && why.contains("is already a member of") => {}
            Err(error) => return Err(error.during(&format!("creating {what}"))),
        }
    }
    Ok(())
}

/// A target below cluster version 3 would refuse every single row.
async fn check_version(target: &Side, tables: &[Layout]) -> Result<(), Error> {
    let Some(layout) = tables.iter().find(|layout| !layout.has_counters()) else { return Ok(()) };
    let table = format!("{}.{}", quoted(&layout.keyspace), quoted(&layout.table));
    let checked = target.check(&format!("INSERT INTO {table} JSON ? USING EXPIRY 0")).await;
    checked.map_err(|error| error.during("the import needs cluster version 3 and USING EXPIRY"))
}

/// Pairs each table with what its progress is valid for, and drops the progress that is not.
async fn identify<'l>(work: &Work<'_>, layouts: &'l [Layout]) -> Result<Vec<(&'l Layout, String)>, Error> {
    let source_ids = survey::table_ids(work.source).await?;
    let target_ids = survey::table_ids(work.target).await?;
    let mut tables = Vec::new();
    for layout in layouts {
        let ids = [&source_ids, &target_ids].map(|ids| ids.get(&layout.name).map_or("", String::as_str)).join(" ");
        let identity =
            format!("{ids} v{} {:08x}", work.source.version.number(), crc32fast::hash(layout.select().as_bytes()));
        work.progress.borrow_mut().keep_if(&layout.name, Some(&identity));
        tables.push((layout, identity));
    }
    Ok(tables)
}

/// Returns whether the target has all that the source has, and no other rows.
async fn verify(work: &Work<'_>, plan: &Plan) -> Result<bool, Error> {
    let Work { args, source, target, .. } = work;
    let missing = plan.steps.len() + plan.constraints.len();
    for step in plan.steps.iter().chain(&plan.constraints) {
        say(&format!("differs: the target lacks {}", step.what));
    }
    let mut ranges = ranges::split(&source.cluster, args.splits.into());
    let source_count = ranges.len();
    let is_same_order = source.cluster.partitioner == ranges::MURMUR3;
    if !is_same_order {
        ranges.extend(ranges::split(&target.cluster, args.splits.into()));
    }
    let pass = |number: usize| match is_same_order {
        true => Pass::Both,
        false if number < source_count => Pass::Source,
        false => Pass::Target,
    };
    let tables: Vec<_> =
        plan.tables.iter().filter(|layout| !layout.is_new).map(|layout| (layout, String::new())).collect();
    let verifier = Verifier::new(work);
    work.each_range(&tables, &ranges, None, |layout, number, cursor| {
        verifier.range(layout, number, cursor, pass(number))
    })
    .await?;

    let names: Vec<&str> = tables.iter().map(|(layout, _)| layout.name.as_str()).collect();
    let rows = work.progress.borrow().total(&names).rows;
    let differing = verifier.differing.get();
    let repaired = if args.repair { format!(" Repaired: {}.", verifier.repaired.get()) } else { String::new() };
    say(&format!(
        "Rows compared: {rows}.{repaired} Rows that differ: {differing}. Missing objects and grants: {missing}."
    ));
    Ok(differing == 0 && missing == 0)
}

impl Work<'_> {
    /// Runs `job` on the unfinished ranges of `tables`, and meanwhile prints the progress and saves it to `file`.
    async fn each_range<'l, F: Future<Output = Result<(), Error>>>(
        &self,
        tables: &[(&'l Layout, String)],
        ranges: &[Range],
        file: Option<&StateFile>,
        job: impl Fn(&'l Layout, usize, Cursor) -> F,
    ) -> Result<(), Error> {
        // A table begins only when its first range is due, so the progress has cursors for few tables.
        let jobs = tables.iter().flat_map(|(layout, identity)| {
            let cursors = self.progress.borrow_mut().begin(&layout.name, identity, ranges);
            cursors.into_iter().map(move |(number, cursor)| (*layout, number, cursor))
        });
        let all = stream::iter(jobs)
            .map(Ok)
            .try_for_each_concurrent(usize::from(self.args.parallel), |(layout, number, cursor)| {
                job(layout, number, cursor)
            });
        let names: Vec<&str> = tables.iter().map(|(layout, _)| layout.name.as_str()).collect();
        tokio::select! {
            ended = all => ended,
            failed = self.watch(&names, file) => failed,
        }
    }

    /// Ends only if the progress cannot be saved.
    async fn watch(&self, tables: &[&str], file: Option<&StateFile>) -> Result<(), Error> {
        loop {
            let since = Instant::now();
            let before = self.progress.borrow().total(tables).rows;
            for _ in 0..5 {
                sleep(SAVE_PERIOD).await;
                if let Some(file) = file {
                    file.save(&self.progress.borrow())?;
                }
            }
            let progress = self.progress.borrow();
            let rows = progress.total(tables).rows;
            let rate = rows.saturating_sub(before) as f64 / since.elapsed().as_secs_f64();
            log(&format!("{rows} rows, {rate:.0} a second; {}", progress.summary(tables)));
        }
    }

    /// Sends statements on one partition to the target. Returns the reason if it refuses them.
    pub(crate) async fn write(&self, layout: &Layout, statements: Vec<Statement>) -> Result<Option<String>, Error> {
        match self.target.write(&rows::requests(layout, statements)).await {
            Ok(_) => Ok(None),
            Err(Error::Refused(why)) => Ok(Some(why)),
            Err(error) => Err(error.during(&format!("writing {}", layout.name))),
        }
    }

    /// Counts a line about a single row, and returns whether to print it.
    pub(crate) fn may_list(&self) -> bool {
        let listed = self.listed.replace(self.listed.get() + 1);
        if listed == self.args.list_max {
            say("Further rows are only counted; see --list-max.");
        }
        listed < self.args.list_max
    }
}
