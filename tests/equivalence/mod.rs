//! Runs the same generated statements along every path that should agree. See `tests/equivalence/README.md`.

/// An enum without data, and the list of its variants.
macro_rules! listed {
    ($(#[$attribute:meta])* $name:ident { $($variant:ident,)* }) => {
        $(#[$attribute])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        pub(super) enum $name {
            $($variant,)*
        }

        impl $name {
            pub(super) const ALL: &[Self] = &[$(Self::$variant,)*];
        }
    };
}

mod cluster;
mod compare;
mod coverage;
mod csv;
mod draw;
mod event;
mod feed;
mod jobs;
mod outcome;
mod path;
mod references;
mod refusals;
mod render;
mod round;
mod rules;
mod run;
mod script;
mod shape;
mod shrink;
mod statement;
mod times;
mod types;
mod views;

use path::{PATHS, Path};
use round::{Report, run_round};
use std::str::FromStr;
use std::time::Duration;

struct Settings {
    /// That of the first round. Each further round takes the next.
    seed: u64,
    statements: usize,
    round_statements: usize,
    paths: Vec<&'static Path>,
    /// For the findings of one round.
    shrink_time: Duration,
}

fn variable<T: FromStr>(name: &str) -> Option<T> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name} has the invalid value {text:?}")))
}

impl Settings {
    /// The environment overrides the arguments.
    fn new(seed: u64, statements: usize, shrink_seconds: u64, is_wanted: fn(&Path) -> bool) -> Self {
        let path_named = |name: &str| {
            PATHS.iter().find(|path| path.name == name).unwrap_or_else(|| panic!("there is no path {name:?}"))
        };
        let paths = match variable::<String>("EQUIVALENCE_PATHS") {
            Some(names) => names.split(',').map(path_named).collect(),
            None => PATHS.iter().filter(|path| is_wanted(path)).collect(),
        };
        Self {
            seed: variable("EQUIVALENCE_SEED").unwrap_or(seed),
            statements: variable("EQUIVALENCE_STATEMENTS").unwrap_or(statements),
            round_statements: 10_000,
            paths,
            shrink_time: Duration::from_secs(variable("EQUIVALENCE_SHRINK_SECONDS").unwrap_or(shrink_seconds)),
        }
    }
}

/// Goes on after a finding, and fails at the end.
async fn check(settings: Settings) {
    let mut report = Report::default();
    let mut seed = settings.seed;
    while report.statements < settings.statements {
        run_round(seed, &settings, &mut report).await;
        seed += 1;
    }
    println!("{}", report.coverage);
    for ((path, kinds), count) in &report.groups {
        println!("-- {count} findings on {path} with {kinds:?}; the first is printed above");
    }
    let gaps = report.coverage.gaps(&settings.paths);
    assert!(
        report.differences.is_empty() && gaps.is_empty(),
        "from seed {}, the cases that differ are {:?}, and the gaps are {gaps:#?}",
        settings.seed,
        report.differences
    );
}

#[tokio::test]
async fn bundles_batches_and_reads_agree() {
    let is_wanted = |path: &Path| !path.is_slow() && !path.runs_programs() && path.table.is_transactional();
    check(Settings::new(1, 1_000, 30, is_wanted)).await;
}

#[tokio::test]
async fn the_kinds_of_tables_agree() {
    let is_wanted = |path: &Path| !path.is_slow() && !path.runs_programs() && !path.table.is_transactional();
    check(Settings::new(1, 1_000, 30, is_wanted)).await;
}

#[tokio::test]
async fn references_images_and_interactive_transactions_agree() {
    check(Settings::new(1, 1_000, 30, |path| !path.is_slow() && path.runs_programs() && !path.has_views())).await;
}

#[tokio::test]
async fn tables_with_views_agree() {
    check(Settings::new(1, 1_000, 30, |path| !path.is_slow() && path.runs_programs() && path.has_views())).await;
}

#[tokio::test]
async fn a_move_and_a_restore_change_nothing() {
    check(Settings::new(1, 1_000, 10, Path::is_slow)).await;
}

mod exhaustive {
    use super::*;

    /// Each call is a part of the last tier. Parts that start in the same second get different seeds.
    async fn check_fresh(part: u64) {
        check(Settings::new(times::now().cast_unsigned() * 1000 + part * 100, 25_000, 120, |_| true)).await;
    }

    macro_rules! parts {
        ($($name:ident = $part:literal,)*) => {$(
            #[tokio::test]
            async fn $name() {
                check_fresh($part).await;
            }
        )*};
    }

    parts! {
        all_paths_agree_on_fresh_statements_1 = 1,
        all_paths_agree_on_fresh_statements_2 = 2,
        all_paths_agree_on_fresh_statements_3 = 3,
        all_paths_agree_on_fresh_statements_4 = 4,
        all_paths_agree_on_fresh_statements_5 = 5,
        all_paths_agree_on_fresh_statements_6 = 6,
        all_paths_agree_on_fresh_statements_7 = 7,
        all_paths_agree_on_fresh_statements_8 = 8,
    }
}
