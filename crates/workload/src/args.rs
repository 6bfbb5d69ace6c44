//! Command-line options.

use std::path::PathBuf;
use std::time::Duration;

use clap::builder::ArgPredicate;
use clap::{FromArgMatches, Subcommand, ValueEnum};

use crate::cluster_args::ClusterArgs;
use crate::compare::CompareArgs;
use crate::find_max::FindMaxArgs;
use crate::mix::{Kind, Mix};
use crate::plot::PlotArgs;
use crate::rate_args::RateArgs;
use crate::stress::StressArgs;
use crate::sweep::SweepArgs;
use crate::tpcc::TpccArgs;
use crate::ycsb::YcsbArgs;

/// Options of `workload`.
#[derive(Debug, Clone, clap::Args)]
pub struct Args {
    #[command(subcommand)]
    pub workload: Workload,
}

/// The workloads.
#[derive(Debug, Clone, Subcommand)]
pub enum Workload {
    /// Banking transactions that move money between accounts and preserve the total.
    Simplebank(Box<SimplebankArgs>),
    /// The core workloads of YCSB.
    Ycsb(Box<YcsbArgs>),
    /// The default write and read workloads of cassandra-stress.
    Stress(Box<StressArgs>),
    /// The transactions and consistency conditions of TPC-C. Its results are not audited.
    Tpcc(Box<TpccArgs>),
    /// Plot JSON run reports as SVG or HTML.
    Plot(PlotArgs),
    /// Compare two run reports and show which differences exceed noise. Exits with code 4 if a --fail-if condition is
    /// met.
    Compare(CompareArgs),
}

/// Options of `workload simplebank`.
#[derive(Debug, Clone, clap::Args)]
pub struct SimplebankArgs {
    #[command(subcommand)]
    pub action: Action,
}

/// SimpleBank sub-commands.
#[derive(Debug, Clone, Subcommand)]
pub enum Action {
    /// Create keyspace and table, load every row and count them.
    Init(InitArgs),
    /// Run transactions and report throughput and latency.
    Run(RunArgs),
    /// Search for the highest rate that meets the --sla conditions, using one short run per rate.
    #[command(mut_arg("rate", |rate| rate.help("Initial rate and step size, in transactions per second [default: 100]")))]
    #[command(mut_arg("clients", |clients| clients.default_value("2048").help("Maximum number of transactions in flight")))]
    #[command(mut_arg("warmup", |warmup| warmup.default_value("2s")))]
    #[command(mut_arg("duration", |duration| duration.default_value("10s")))]
    #[command(mut_arg("drain", |drain| drain.default_value("5s")))]
    FindMax(Box<FindMaxArgs>),
    /// Find peak throughput, then offer twice and half that rate. Reports throughput under overload, rejection latency
    /// and recovery time.
    #[command(mut_arg("rate", |rate| rate.help("Initial rate, raised by 30 % per step [default: 1000]")))]
    #[command(mut_arg("clients", |clients| clients.default_value("2048").help("Maximum number of transactions in flight")))]
    #[command(mut_arg("warmup", |warmup| warmup.default_value("2s")))]
    #[command(mut_arg("drain", |drain| drain.default_value("1s")))]
    Overload(Box<RunArgs>),
    /// Run a predefined experiment against a running cluster and write one report per parameter combination.
    #[command(mut_arg("customers", |customers| {
        customers.default_value("0").help("Number of customers; 0 uses the experiment's default")
    }))]
    Sweep(Box<SweepArgs>),
    /// Read every row and verify the total balance and, with --ledger, each account's balance.
    Check(CheckArgs),
}

/// Options that select the cluster and the SimpleBank data set.
#[derive(Debug, Clone, clap::Args)]
pub struct TargetArgs {
    #[command(flatten)]
    pub cluster: ClusterArgs,
    /// Keyspace that holds the `accounts` table.
    #[arg(long, default_value = "bank")]
    pub keyspace: String,
    /// Number of customers, two rows each.
    #[arg(long, default_value_t = 100_000)]
    pub customers: u64,
    /// Balance of every row after init.
    #[arg(long, default_value_t = 1000, allow_negative_numbers = true)]
    pub initial_balance: i64,
    /// Output format.
    #[arg(long, value_enum, default_value_t = RunFormat::Text)]
    pub format: RunFormat,
    /// File of expected balances: `init` creates it, `run` updates it and `check` verifies the rows against it.
    #[arg(long, value_name = "FILE")]
    pub ledger: Option<PathBuf>,
}

/// Options of `workload simplebank init`.
#[derive(Debug, Clone, clap::Args)]
pub struct InitArgs {
    #[command(flatten)]
    pub target: TargetArgs,
    /// Requests in flight.
    #[arg(long, default_value_t = 128, value_parser = clap::value_parser!(u32).range(1..=32_768))]
    pub in_flight: u32,
}

/// Options of `workload simplebank check`.
#[derive(Debug, Clone, clap::Args)]
pub struct CheckArgs {
    #[command(flatten)]
    pub target: TargetArgs,
    /// Reads in flight.
    #[arg(long, default_value_t = 128, value_parser = clap::value_parser!(u32).range(1..=32_768))]
    pub in_flight: u32,
    /// Maximum passes over the rows before a mismatch is reported, to let transactions with unknown outcome finish.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=100))]
    pub passes: u32,
}

/// Options of `workload simplebank run`.
#[derive(Debug, Clone, clap::Args)]
pub struct RunArgs {
    #[command(flatten)]
    pub target: TargetArgs,
    /// Zipf exponent for choosing customers: 0 is uniform, larger values are more skewed.
    #[arg(long, default_value_t = 0.0)]
    pub theta: f64,
    /// Spread hot customers over the ids by a seeded bijection.
    #[arg(long)]
    pub scramble: bool,
    /// Relative frequency of each type.
    #[arg(long, default_value_t = Mix::default(), conflicts_with = "kind")]
    pub mix: Mix,
    /// Run only this transaction type.
    #[arg(long = "type", value_name = "TYPE", value_enum)]
    pub kind: Option<Kind>,
    /// Choose each transaction's type independently (random), or in shuffled rounds that match the mix exactly (deck).
    #[arg(long, value_enum, default_value_t = MixMode::Random)]
    pub mix_mode: MixMode,
    /// Customers in a payment or audit: any two (open), or ids 2i and 2i+1 so that audits can be verified (closed).
    #[arg(long, value_enum, default_value_t = Pairing::Open)]
    pub pairing: Pairing,
    /// Number of clients, each with one request in flight. With --rate this is the concurrency limit and defaults to
    /// 2048.
    #[arg(long, alias = "threads", default_value_t = 32, default_value_if("rate", ArgPredicate::IsPresent, "2048"),
          value_parser = clap::value_parser!(u32).range(1..=65_536))]
    pub clients: u32,
    #[command(flatten)]
    pub pace: RateArgs,
    /// Time measured, after the warm-up.
    #[arg(long, default_value = "30s", value_parser = parse_duration)]
    pub duration: Duration,
    /// Warm-up time. Warm-up transactions update the ledger but are not measured.
    #[arg(long, default_value = "10s", value_parser = parse_duration)]
    pub warmup: Duration,
    /// Run exactly N transactions and measure all of them, ignoring --warmup and --duration.
    #[arg(long, alias = "ops", value_name = "N")]
    pub cycles: Option<u64>,
    /// Run only transaction number N of the sequence that --seed generates.
    #[arg(long, value_name = "N", conflicts_with_all = ["cycles", "rate"])]
    pub only_cycle: Option<u64>,
    /// Random seed for the generated requests.
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// Prepare each statement once and send values only (the default).
    #[arg(long, conflicts_with = "literals")]
    pub prepared: bool,
    /// Send unprepared statements with literal values.
    #[arg(long)]
    pub literals: bool,
    /// Trace the consensus path of every N-th transaction; 0 disables tracing.
    #[arg(long, value_name = "N", default_value_t = 16)]
    pub trace_every: u64,
    /// Time between progress lines.
    #[arg(long, default_value = "1s", value_parser = parse_duration)]
    pub interval: Duration,
    /// Fail (exit code 1) if more than this percentage of the measured transactions failed.
    #[arg(long, default_value_t = 100.0)]
    pub errors_max: f64,
    /// The sweep's `--scale` factor, copied into the report.
    #[arg(skip = 1.0)]
    pub scale: f64,
}

impl RunArgs {
    /// Returns the mix selected by `--type` or `--mix`.
    pub fn mix(&self) -> Mix {
        self.kind.map_or_else(|| self.mix.clone(), Mix::only)
    }
}

/// How results are printed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Format {
    Text,
    Json,
}

/// Output format. Commands other than `run` print text for `cstress` and `ycsb`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum RunFormat {
    Text,
    Json,
    /// The output format of cassandra-stress; latencies in ms.
    Cstress,
    /// Like cstress, with the lower-case summary of older Cassandra versions.
    CstressLegacy,
    /// The output format of YCSB; latencies in µs.
    Ycsb,
}

impl RunFormat {
    /// Returns the format for commands other than `run`, which support only text and JSON.
    pub(crate) fn text_or_json(self) -> Self {
        if self == Self::Json { Self::Json } else { Self::Text }
    }
}

impl From<Format> for RunFormat {
    fn from(format: Format) -> Self {
        match format {
            Format::Text => Self::Text,
            Format::Json => Self::Json,
        }
    }
}

/// How the type of each transaction is chosen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum MixMode {
    Random,
    Deck,
}

/// How the two customers of a payment or audit are chosen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Pairing {
    Open,
    Closed,
}

/// Parses an empty command line, so that defaults are declared only in the clap attributes.
fn defaults<T: clap::Args + FromArgMatches>() -> T {
    let command = T::augment_args(clap::Command::new("defaults").no_binary_name(true));
    let matches = command.get_matches_from(std::iter::empty::<&str>());
    T::from_arg_matches(&matches).unwrap_or_else(|error| error.exit())
}

impl Default for InitArgs {
    fn default() -> Self {
        defaults()
    }
}

impl Default for RunArgs {
    fn default() -> Self {
        defaults()
    }
}

impl Default for CheckArgs {
    fn default() -> Self {
        defaults()
    }
}

/// Upper bound for duration options, so that adding one to an `Instant` cannot overflow.
const DURATION_MAX: Duration = Duration::from_secs(1000 * 24 * 3600);

/// Parses a duration such as `250ms`, `1.5m` or `1h 30m`.
pub(crate) fn parse_duration(text: &str) -> Result<Duration, String> {
    let duration = humantime::parse_duration(text).or_else(|error| {
        decimal_duration(text)
            .ok_or_else(|| format!("invalid duration `{text}`: {error}; use a number and a unit, as in 30s"))
    })?;
    if duration > DURATION_MAX {
        return Err(format!("`{text}` is more than 1000 days"));
    }
    Ok(duration)
}

/// Parses the decimal spellings that humantime rejects: `.5s`, `5.s`, and fractions that need rounding.
fn decimal_duration(text: &str) -> Option<Duration> {
    let number = text.trim_end_matches(char::is_alphabetic);
    let unit = humantime::parse_duration(&format!("1{}", &text[number.len()..])).ok()?;
    Duration::try_from_secs_f64(number.parse::<f64>().ok()? * unit.as_secs_f64()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::arrival::Arrival;
    use clap::Parser;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        args: Args,
    }

    fn action(words: &[&str]) -> Result<Action, clap::Error> {
        match Line::try_parse_from([&["workload", "simplebank"], words].concat())?.args.workload {
            Workload::Simplebank(bank) => Ok(bank.action),
            other => panic!("{other:?}"),
        }
    }

    fn run(options: &[&str]) -> Result<RunArgs, clap::Error> {
        match action(&[&["run"], options].concat())? {
            Action::Run(run) => Ok(run),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn the_command_line_is_well_formed() {
        use clap::CommandFactory;
        Line::command().debug_assert();
    }

    #[test]
    fn defaults_are_what_an_empty_command_line_gives() {
        assert_eq!(format!("{:?}", RunArgs::default()), format!("{:?}", run(&[]).expect("valid")));
        assert_eq!(InitArgs::default().target.cluster.rf, 3);
        assert_eq!(CheckArgs::default().target.keyspace, "bank");
    }

    #[test]
    fn options_are_read() {
        let args = run(&["--contact", "a:1", "--contact", "b:2", "--type", "transfer", "--duration", "1.5m"]);
        let args = args.expect("valid");
        assert_eq!(args.target.cluster.contacts, ["a:1", "b:2"]);
        assert_eq!(args.mix(), Mix::only(Kind::Transfer));
        assert_eq!(args.duration, Duration::from_secs(90));
        let mix = run(&["--mix", "balance=1,audit=3"]).expect("valid").mix();
        assert_eq!(mix.to_string(), "balance=1,audit=3");
    }

    #[test]
    fn rate_selects_an_open_loop_with_more_clients() {
        let open = run(&["--rate", "1000.5", "--arrival", "poisson"]).expect("valid");
        assert_eq!((open.pace.rate, open.pace.arrival, open.clients), (Some(1000.5), Arrival::Poisson, 2048));
        assert_eq!(run(&["--rate", "10", "--clients", "8"]).expect("valid").clients, 8);
        assert_eq!((run(&[]).expect("valid").pace.rate, run(&[]).expect("valid").clients), (None, 32));
    }

    #[test]
    fn find_max_takes_the_options_of_a_run() {
        let words = ["find-max", "--sla", "p99<50ms", "--type", "transfer"];
        let Ok(Action::FindMax(args)) = action(&words) else { panic!("{:?}", action(&words)) };
        assert_eq!((args.run.clients, args.run.pace.rate, args.run.kind), (2048, None, Some(Kind::Transfer)));
        assert!(action(&words[..1]).is_err(), "--sla is required");
    }

    #[test]
    fn overload_accepts_run_options_and_drains_for_one_second() {
        let Ok(Action::Overload(args)) = action(&["overload", "--type", "payment"]) else { panic!("no overload") };
        assert_eq!((args.clients, args.pace.rate, args.pace.drain), (2048, None, Duration::from_secs(1)));
    }

    #[test]
    fn invalid_and_conflicting_options_are_rejected() {
        for options in [
            &["--mix", "balance=1", "--type", "transfer"][..],
            &["--prepared", "--literals"],
            &["--protocol", "3"],
            &["--duration", "30"],
            &["--duration", "99999999999h"],
            &["--clients", "0"],
            &["--password-file", "secret"],
            &["--rate", "0"],
            &["--rate", "NaN"],
            &["--rate", "10", "--burst", "0.9"],
            &["--rate", "10", "--only-cycle", "3"],
            &["--overflow", "drop"],
        ] {
            assert!(run(options).is_err(), "{options:?}");
        }
    }

    #[test]
    fn durations_accept_decimals_and_combined_units() {
        for (text, micros) in [
            ("0s", 0),
            ("250ms", 250_000),
            ("0.25ms", 250),
            (".5s", 500_000),
            ("5.s", 5_000_000),
            ("007s", 7_000_000),
            ("1.5m", 90_000_000),
            ("0.0001h", 360_000),
            ("1.00000000001s", 1_000_000),
            ("1h 30m", 5_400_000_000),
            ("24000h", 86_400_000_000_000),
        ] {
            assert_eq!(parse_duration(text), Ok(Duration::from_micros(micros)), "{text}");
        }
        for text in ["", "s", "30", "-1s", ".s", "1.2.3s", "5x", "infs", "24001h"] {
            assert!(parse_duration(text).is_err(), "{text}");
        }
    }
}
