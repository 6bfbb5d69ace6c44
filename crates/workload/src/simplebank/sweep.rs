//! `sweep`: runs the remaining points of an experiment against a running cluster.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::Deserialize;

use crate::args::{InitArgs, TargetArgs};
use crate::error::Error;
use crate::measure::Metrics;
use crate::outcome::{Failure, FailureClass};
use crate::plot::{PlotArgs, Source, plot};
use crate::progress::Progress;
use crate::report::{Report, RunReport};
use crate::simplebank::init::init;
use crate::simplebank::rows::{Customer, Reader};
use crate::simplebank::run::{run, workload_info};
use crate::sweep::{Point, PointReport, SweepArgs, SweepReport, plan};

/// Runs a sweep. Points that already have a report are skipped, so an interrupted sweep resumes.
///
/// *Errors*: [`Error::Usage`] if an existing report used different options; any error from [`run`].
pub async fn sweep(args: &SweepArgs, progress: &mut dyn Progress) -> Result<SweepReport, Error> {
    if args.target.ledger.is_some() {
        return Err(Error::Usage("sweep does not support --ledger; remove the option".to_owned()));
    }
    let points = plan(args)?;
    std::fs::create_dir_all(&args.out).map_err(|error| file_error(&args.out, error))?;
    let mut report = SweepReport {
        experiment: args.experiment.name(),
        scale: args.scale,
        out: args.out.clone(),
        points: Vec::new(),
        left: points.len(),
        broken: Vec::new(),
        picture: None,
    };
    let mut is_loaded = false;
    for point in points {
        let path = args.out.join(&point.file);
        let done = match kept(&path, &point)? {
            Some(metrics) => PointReport::new(point.file, true, &metrics),
            None => {
                if !is_loaded {
                    load_if_missing(&point.run.target, progress).await?;
                    is_loaded = true;
                }
                let result = measure(&point, progress).await?;
                report.broken.extend(result.checks.iter().filter(|check| !check.ok).cloned());
                if result.stopped_early || !report.broken.is_empty() {
                    break;
                }
                let metrics = Metrics::from(&result.totals);
                save(&path, result)?;
                PointReport::new(point.file, false, &metrics)
            }
        };
        progress.say(&done.line());
        report.points.push(done);
        report.left -= 1;
    }
    if report.left == 0 {
        match draw(args, &report) {
            Ok(picture) => report.picture = Some(picture),
            // The reports are already saved, so a plotting error is not fatal.
            Err(error) => progress.say(&error.to_string()),
        }
    }
    Ok(report)
}

/// Plots all points and returns the path of the HTML file.
fn draw(args: &SweepArgs, report: &SweepReport) -> Result<PathBuf, Error> {
    let source = |point: &PointReport| Source { name: None, path: args.out.join(&point.file) };
    let out = args.out.join(format!("{}.html", args.experiment.name()));
    let plot_args = PlotArgs::new(report.points.iter().map(source).collect(), args.experiment.plot_kind(), out.clone());
    plot(&plot_args).map(|_| out)
}

async fn measure(point: &Point, progress: &mut dyn Progress) -> Result<RunReport, Error> {
    // Earlier points changed balances, possibly in another process, so reads cannot be verified.
    let ledger = Arc::new(point.run.target.ledger()?.begun_late());
    run(&point.run, &ledger, progress).await
}

/// Reads the metrics from a point's existing report, if there is one.
///
/// *Errors*: [`Error::Usage`] if the report used different options and is therefore not comparable.
fn kept(path: &Path, point: &Point) -> Result<Option<Metrics>, Error> {
    #[derive(Deserialize)]
    struct Kept {
        workload: serde_json::Value,
        totals: Metrics,
    }
    let text = match files::read_text(path) {
        Ok(text) => text,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(file_error(path, error)),
    };
    let kept: Kept = serde_json::from_str(&text).map_err(|error| file_error(path, error))?;
    let wanted = workload_info(&point.run);
    // Round-trip through JSON text, so that floats compare equal to those in the saved report.
    let wanted: serde_json::Value = serde_json::to_string(&wanted)
        .and_then(|text| serde_json::from_str(&text))
        .map_err(|error| file_error(path, error))?;
    if kept.workload != wanted {
        return Err(Error::Usage(format!(
            "{} is the result of a run with other options; choose another --out or remove it",
            path.display()
        )));
    }
    Ok(Some(kept.totals))
}

/// Writes a report atomically.
fn save(path: &Path, result: RunReport) -> Result<(), Error> {
    let text = Report::Run(Box::new(result)).json();
    files::replace(path, |file| file.write_all(text.as_bytes())).map_err(|error| file_error(path, error))
}

fn file_error(path: &Path, error: impl ToString) -> Error {
    Error::Result { path: path.to_owned(), reason: error.to_string() }
}

/// Number of trailing customers read to detect an incomplete load. It covers the inserts that an interrupted `init` had
/// in flight.
const LAST_CUSTOMERS: u64 = 256;

/// Runs `init` unless the rows that it loads last already exist.
async fn load_if_missing(target: &TargetArgs, progress: &mut dyn Progress) -> Result<(), Error> {
    if is_loaded(target).await? {
        return Ok(());
    }
    let args = InitArgs { target: target.clone(), ..InitArgs::default() };
    init(&args, progress).await.map(|_| ())
}

async fn is_loaded(target: &TargetArgs) -> Result<bool, Error> {
    let session = target.cluster.connect(1).await?;
    let reader = match Reader::new(&session, target).await {
        Ok(reader) => reader,
        // No such keyspace or table.
        Err(Error::Statement { source, .. }) if Failure::from(&source).class == FailureClass::Invalid => {
            return Ok(false);
        }
        Err(error) => return Err(error),
    };
    for id in target.customers.saturating_sub(LAST_CUSTOMERS)..target.customers {
        if !matches!(reader.read(id).await?, Customer { checking: Some(_), savings: Some(_), .. }) {
            return Ok(false);
        }
    }
    Ok(true)
}
