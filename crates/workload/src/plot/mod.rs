//! Plots run reports.
//!
//! Reports are read (`result`), grouped into curves (`features`) and turned into a `Figure`.
//! `svg` or `html` renders it. Rendering uses no clock, randomness or system font, so the same reports always produce the
//! same bytes. PNG output would need a font.

use std::path::Path;

use serde::Serialize;

use crate::error::Error;

mod args;
mod cdf;
mod features;
mod figure;
mod html;
mod measure;
mod points;
mod result;
mod ruler;
mod spans;
mod svg;
mod timeline;

pub use args::{Latency, PlotArgs, PlotKind, Source, Stat};

use figure::{CurveStyle, Figure, Line, Point};
use measure::Measure;
use result::RunResult;

/// The report of `workload plot`.
#[derive(Debug, Clone, Serialize)]
pub struct PlotReport {
    pub path: String,
    /// Number of input reports.
    pub runs: usize,
}

/// Reads the reports and writes the plot.
///
/// *Errors*: [`Error::Usage`] for an unsupported file extension; [`Error::Plot`] if a file cannot be read, plotted or
/// written.
pub fn plot(args: &PlotArgs) -> Result<PlotReport, Error> {
    let write = writer(&args.out)?;
    let read = |source: &Source| RunResult::read(&source.path, source.name.clone());
    let runs = args.results.iter().map(read).collect::<Result<Vec<_>, _>>()?;
    let figure = figure(args, &runs).map_err(|reason| Error::plot(&args.out, reason))?;
    std::fs::write(&args.out, write(&figure)).map_err(|error| Error::plot(&args.out, error.to_string()))?;
    Ok(PlotReport { path: args.out.display().to_string(), runs: runs.len() })
}

/// Selects the renderer by file extension.
fn writer(path: &Path) -> Result<fn(&Figure) -> String, Error> {
    let extension = path.extension().and_then(|extension| extension.to_str()).map(str::to_lowercase);
    match extension.as_deref() {
        Some("svg") => Ok(svg::document),
        Some("html") => Ok(html::document),
        Some("png") => {
            let svg = path.with_extension("svg");
            Err(Error::Usage(format!(
                "--out {path}: PNG is not supported. Write {svg} and convert it: `rsvg-convert --zoom 2 {svg} -o {path}`",
                path = path.display(),
                svg = svg.display()
            )))
        }
        _ => Err(Error::Usage(format!("--out {}: the file must end in .svg or .html", path.display()))),
    }
}

/// Builds the requested figure. Fails if the reports lack the data that it needs.
fn figure(args: &PlotArgs, runs: &[RunResult]) -> Result<Figure, String> {
    let measure = Measure::new(args, runs);
    let mut figure = match args.kind {
        PlotKind::Timeline => timeline::timeline(runs, measure),
        PlotKind::Threads => points::threads(runs),
        PlotKind::TputLatency => points::tput_latency(runs, measure),
        PlotKind::Zipf => points::zipf(runs, measure),
        PlotKind::Cdf => cdf::cdf(runs, measure)?,
    };
    if figure.panels.iter().flat_map(|panel| &panel.lines).all(|line| line.points.is_empty()) {
        return Err("the reports contain no data for this kind of plot".to_owned());
    }
    let has_bar =
        |line: &Line| figure.curves[line.curve].style == CurveStyle::Marked && line.points.iter().any(Point::has_span);
    if figure.panels.iter().flat_map(|panel| &panel.lines).any(has_bar) {
        figure.note = "Bars show the minimum and maximum of repeated runs.".to_owned();
    }
    if let Some(title) = &args.title {
        figure.title.clone_from(title);
    }
    Ok(figure)
}
