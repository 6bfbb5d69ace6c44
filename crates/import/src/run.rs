//! One run of the command: the report, and then the copy or the comparison.

use crate::args::Level;
use crate::catalog::{Catalog, quoted};
use crate::copy::copy_range;
use crate::finish::finish;
use crate::newer::newer_row;
use crate::output::{Listing, log, say};
use crate::pace::Throttle;
use crate::plan::{self, Plan, Step};
use crate::progress::{Cursor, Progress};
use crate::ranges::{self, Range};
use crate::repair::{Impact, Repairer};
use crate::rows::{self, Layout, Statement};
use crate::side::Side;
use crate::state_file::StateFile;
use crate::undo::undo;
use crate::verify::{Findings, Verifier};
use crate::views;
use crate::{Args, Ask, Error, Outcome, survey};
use futures_util::{StreamExt, TryStreamExt, stream};
use std::cell::RefCell;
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
    pub(crate) listing: Listing,
}

/// Runs `accordd import`. Without `ask`, a repair needs no confirmation. Its future is not `Send`.
pub async fn run(args: &Args, ask: Option<Ask<'_>>) -> Result<Outcome, Error> {
    if args.repair && args.from_consistency == Level::One {
        let message = "--repair would delete the rows that one stale replica lacks; choose a higher --from-consistency";
        return Err(Error::Usage(message.to_owned()));
    }
    let target_security = args.target_security()?;
    let connect_target =
        Side::connect("target", &args.contact, target_security, args.consistency.into(), args.retry_for);
    if !args.undo.is_empty() {
        return undo(args, &connect_target.await?).await;
    }
    if args.finish && args.from.is_empty() {
        return finish(args, None, &connect_target.await?).await;
    }
    let source_security = args.source_security()?;
    let source =
        Side::connect("source", &args.from, source_security, args.from_consistency.into(), args.retry_for).await?;
    let target = connect_target.await?;
    if source.addresses().iter().any(|address| target.addresses().contains(address)) {
        return Err(Error::Usage("--from and --contact name the same cluster".to_owned()));
    }
    if args.finish {
        return finish(args, Some(&source), &target).await;
    }
    match copy_or_verify(args, ask, &source, &target).await {
        Err(refusal @ Error::Finished(_)) => {
            say(&refusal.to_string());
            Ok(Outcome::Incomplete)
        }
        ended => ended,
    }
}

async fn copy_or_verify(args: &Args, ask: Option<Ask<'_>>, source: &Side, target: &Side) -> Result<Outcome, Error> {
    let target_catalog = survey::target_catalog(target).await?;
    let plan = make_plan(args, source, target, &target_catalog).await?;
    report(&plan, args, [source, target]);
    let only_compares = args.verify && !args.repair;
    if !plan.finished.is_empty() && !only_compares {
        say("Nothing was changed.");
        return Err(Error::Finished(plan.finished.join(", ")));
    }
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
        source,
        target,
        progress: RefCell::new(progress),
        began,
        listing: Listing::new(args.list_max),
    };
    if args.verify {
        let work = work(Progress::new(clusters));
        if args.repair && has_newer_writes(&work, &plan).await? {
            return Ok(Outcome::Incomplete);
        }
        let is_equal = verify(&work, &plan, &target_catalog, ask).await?;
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
    copy(&work, &plan, &target_catalog, file).await.map(outcome)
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

async fn make_plan(args: &Args, source: &Side, target: &Side, target_catalog: &Catalog) -> Result<Plan, Error> {
    let source_catalog = survey::source_catalog(source).await?;
    let mut plan = plan::plan(&source_catalog, target_catalog, &args.wishes()).map_err(Error::Usage)?;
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
    let missing = plan.missing().count();
    say(&format!(
        "tables: {}; objects and grants to create: {missing}; losses: {}",
        plan.tables.len(),
        plan.losses.len()
    ));
}

/// Returns whether the target has taken every row, and built every view.
async fn copy(work: &Work<'_>, plan: &Plan, target_catalog: &Catalog, file: StateFile) -> Result<bool, Error> {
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
        if !plan.views.is_empty() {
            say("The views and unique indexes do not exist until the copy has ended.");
        }
        return Ok(true);
    }
    check_version(target, &plan.tables).await?;
    let founding = survey::founding(target).await?;
    if progress.borrow_mut().retarget(&founding) {
        say(&format!("{} is from a copy to another cluster, so this one starts over.", args.state.display()));
    }
    let tables = identify(work, &plan.tables).await?;
    let names: Vec<&str> = plan.tables.iter().map(|layout| layout.name.as_str()).collect();
    let earlier = progress.borrow().total(&names).rows;
    if earlier > 0 {
        say(&format!("Continuing after {earlier} rows, from {}.", args.state.display()));
    }
    let ranges = ranges::split(&source.cluster, args.splits.into());
    let saver = Repairer::new(work, plan::target_layouts(target_catalog), 0);
    let copied = work
        .each_range(&tables, &ranges, Some(&file), |layout, number, cursor| {
            copy_range(work, &saver, layout, number, cursor)
        })
        .await;
    if let Some(advice) = saver.advice() {
        say(&format!("The copy has overwritten counters. {advice}"));
    }
    let saved = file.save(&progress.borrow());
    copied.map_err(|error| match error {
        Error::Finished(_) => error,
        _ => Error::Failed(format!("{error}; the same command continues the copy")),
    })?;
    saved?;
    create(target, &plan.constraints).await?;
    let are_built = views::build(target, &plan.views).await?;

    let mut progress = progress.borrow_mut();
    for name in &names {
        let counts = progress.counts(name);
        let mut line = format!("copied {name}: {} rows", counts.rows.saturating_sub(counts.refused));
        if counts.bare > 0 {
            line += &format!("; {} have only a key, so their write time and TTL are unknown", counts.bare);
        }
        say(&line);
    }
    let total = progress.total(&names);
    // The file may also hold the progress of tables that this run has left out. A later copy must not skip this run's.
    for name in &names {
        progress.keep_if(name, None);
    }
    if progress.is_finished() {
        file.remove()?;
    } else {
        file.save(&progress)?;
    }
    say(&format!("Rows read: {}. Refused by the target: {}.", total.rows, total.refused));
    Ok(total.refused == 0 && are_built)
}

async fn create(target: &Side, steps: &[Step]) -> Result<(), Error> {
    for Step { what, text, membership } in steps {
        match target.write(&[Statement { text: text.clone(), values: Vec::new() }]).await {
            Ok(warnings) => {
                for warning in warnings {
                    say(&format!("note: {what}: {warning}"));
                }
            }
            // GRANT has no IF NOT EXISTS, and an attempt that timed out may have been applied.
            Err(Error::Refused(_)) if survey::has_membership(target, membership.as_ref()).await => {}
            Err(error) => return Err(error.during(&format!("creating {what}"))),
        }
    }
    Ok(())
}

/// A target without USING EXPIRY would refuse every single row.
async fn check_version(target: &Side, tables: &[Layout]) -> Result<(), Error> {
    let Some(layout) = tables.iter().find(|layout| !layout.has_counters()) else { return Ok(()) };
    let table = format!("{}.{}", quoted(&layout.keyspace), quoted(&layout.table));
    let checked = target.check(&format!("INSERT INTO {table} JSON ? USING EXPIRY 0")).await;
    checked.map_err(|error| error.during("the import needs a target with USING EXPIRY"))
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
async fn verify(work: &Work<'_>, plan: &Plan, target: &Catalog, ask: Option<Ask<'_>>) -> Result<bool, Error> {
    let missing = plan.missing().count();
    for step in plan.missing() {
        say(&format!("differs: the target lacks {}", step.what));
    }
    let tables = Vec::from_iter(plan.tables.iter().filter(|layout| !layout.is_new));
    let findings = if work.args.repair {
        repair(work, &tables, target, ask).await?
    } else {
        Verifier::new(work, None).compare(&tables, None).await?
    };
    let Findings { rows, differing, repaired, .. } = findings;
    let repaired = if work.args.repair { format!(" Repaired: {repaired}.") } else { String::new() };
    say(&format!(
        "Rows compared: {rows}.{repaired} Rows that differ: {differing}. Missing objects and grants: {missing}."
    ));
    Ok(differing == 0 && missing == 0)
}

/// To ask with the right numbers, it first compares everything, and then repairs the ranges that have differed.
async fn repair(
    work: &Work<'_>,
    tables: &[&Layout],
    target: &Catalog,
    ask: Option<Ask<'_>>,
) -> Result<Findings, Error> {
    let mut preview = None;
    if let Some(ask) = ask {
        let found = Verifier::new(work, None).compare(tables, None).await?;
        if found.impact != Impact::default() {
            ask(&found.impact.consequence())?;
        }
        work.listing.reset();
        preview = Some(found);
    }
    let deletions_max = preview.as_ref().map_or(u64::MAX, |preview| preview.impact.deleted);
    let repairer = Repairer::new(work, plan::target_layouts(target), deletions_max);
    let findings = Verifier::new(work, Some(&repairer)).compare(tables, preview.as_ref()).await;
    // A repair that has failed may have deleted rows too.
    repairer.report();
    findings
}

impl Work<'_> {
    /// Runs `job` on the unfinished ranges of `tables`, and meanwhile prints the progress and saves it to `file`.
    pub(crate) async fn each_range<'l, F: Future<Output = Result<(), Error>>>(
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
}
