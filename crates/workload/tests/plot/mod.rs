//! Golden tests that plot synthetic reports and compare the output byte for byte.
//!
//! `UPDATE=1 cargo test -p workload plot::` regenerates the golden files. Review the diff afterwards.

mod runs;

use std::path::{Path, PathBuf};

use runs::{Run, contention, scalability, short, stability, types};
use workload::Error;
use workload::plot::{Latency, PlotArgs, PlotKind, Source, Stat, plot};

/// Writes the reports to disk, plots them and returns the output.
fn drawn(name: &str, runs: &[Run], change: impl FnOnce(&mut PlotArgs)) -> Result<String, Error> {
    let dir = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join("plot").join(name);
    std::fs::create_dir_all(&dir).expect("a directory");
    let write = |(at, run): (usize, &Run)| {
        let path = dir.join(format!("{at}.json"));
        std::fs::write(&path, run.json()).expect("write the output");
        Source { name: run.called.clone(), path }
    };
    let results = runs.iter().enumerate().map(write).collect();
    let out = dir.join("plot.svg");
    let mut args =
        PlotArgs { results, kind: PlotKind::Threads, out, latency: None, stat: Stat::Mean, log: false, title: None };
    change(&mut args);
    plot(&args)?;
    Ok(std::fs::read_to_string(&args.out).expect("read the plot"))
}

fn assert_golden(name: &str, svg: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/plot/golden").join(name);
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(&path, svg).expect("write the output");
    }
    let golden = std::fs::read_to_string(&path).expect("read the golden file; UPDATE=1 creates it");
    assert!(golden == svg, "{name} has changed; if intended, run with UPDATE=1 and review the diff");
}

#[test]
fn stability_plot_matches_golden() {
    let svg = drawn("timeline", &[stability()], |args| args.kind = PlotKind::Timeline).expect("render the plot");
    assert!(svg.contains("first 5 min 24,"), "the plot must state the change in throughput");
    assert_golden("timeline.svg", &svg);
}

#[test]
fn a_short_run_shows_its_latencies() {
    let svg = drawn("short", &[short()], |args| args.kind = PlotKind::Timeline).expect("render the plot");
    assert_golden("timeline-short.svg", &svg);
}

#[test]
fn scalability_plot_matches_golden() {
    let svg = drawn("threads", &scalability(), |args| args.kind = PlotKind::Threads).expect("render the plot");
    assert_golden("threads.svg", &svg);
}

#[test]
fn types_plot_matches_golden() {
    let svg = drawn("tput-latency", &types(), |args| args.kind = PlotKind::TputLatency).expect("render the plot");
    assert_golden("tput-latency.svg", &svg);
}

#[test]
fn contention_plot_matches_golden() {
    let svg = drawn("zipf", &contention(), |args| args.kind = PlotKind::Zipf).expect("render the plot");
    assert_golden("zipf.svg", &svg);
}

#[test]
fn cdf_plot_matches_golden() {
    let cdf = |args: &mut PlotArgs| (args.kind, args.log) = (PlotKind::Cdf, true);
    let runs: Vec<_> = types().into_iter().filter(|run| run.rate == Some(8_000.0)).collect();
    assert_golden("cdf.svg", &drawn("cdf", &runs, cdf).expect("render the plot"));
}

#[test]
fn html_embeds_the_svg_and_loads_no_external_resources() {
    let svg = drawn("page", &scalability(), |_| {}).expect("render the plot");
    let page = drawn("page", &scalability(), |args| {
        args.out.set_extension("html");
    });
    let page = page.expect("render the plot");
    assert!(page.contains(&svg));
    let mut addresses: Vec<_> = page.match_indices("http").map(|(at, _)| &page[at..at + 26]).collect();
    addresses.dedup();
    assert_eq!(addresses, ["http://www.w3.org/2000/svg"], "the SVG namespace must be the only URL");
    assert!(!page.contains("src=") && !page.contains("@import") && !page.contains("url("));
}

/// Plots two runs that differ only in their labels.
#[test]
fn curves_can_be_named() {
    let named = |name: &str| Run { called: Some(name.to_owned()), ..stability() };
    let svg = drawn("named", &[named("before"), named("after <b>")], |args| {
        (args.kind, args.title) = (PlotKind::Timeline, Some("A & B".to_owned()));
    });
    let svg = svg.expect("render the plot");
    for text in ["\nbefore\n", "\nafter &lt;b&gt;\n", "\nA &amp; B\n"] {
        assert!(svg.contains(text), "{text}");
    }
}

#[test]
fn errors_explain_why_plotting_failed() {
    let message = |runs: &[Run], change: &dyn Fn(&mut PlotArgs)| {
        drawn("errors", runs, change).expect_err("plotting must fail").to_string()
    };
    let png = message(&scalability(), &|args| args.out = "plot.png".into());
    assert!(png.contains("PNG is not supported") && png.contains("rsvg-convert"), "{png}");
    let other = message(&scalability(), &|args| args.out = "plot.gif".into());
    assert!(other.contains("must end in .svg or .html"), "{other}");
    let closed = message(&scalability(), &|args| (args.kind, args.latency) = (PlotKind::Cdf, Some(Latency::Response)));
    assert!(closed.contains("no histogram (`hdr`) of the response time"), "{closed}");
    let empty = message(&scalability(), &|args| args.kind = PlotKind::Timeline);
    assert!(empty.contains("no data for this kind of plot"), "{empty}");
    let absent = message(&[], &|args| args.results = vec!["/nowhere/run.json".parse().expect("a path")]);
    assert!(absent.starts_with("/nowhere/run.json: "), "{absent}");
}
