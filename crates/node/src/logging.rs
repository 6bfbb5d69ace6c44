//! Logging to standard error, filtered by `[node] log_level` or `RUST_LOG`.

use settings::LogLevel;
use std::io::IsTerminal;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use tracing::subscriber::set_global_default;
use tracing::{Level, Metadata};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::writer::MakeWriterExt;
use tracing_subscriber::reload::Handle;

/// Prefixes that `RUST_LOG` accepts for a crate.
const TARGET_ALIASES: [(&str, &str); 4] =
    [("accordd", "node"), ("accordd", "cli"), ("accordd::node", "node"), ("accordd::command", "cli")];

/// The modules that warn when a peer stops.
const LINK_TARGETS: [&str; 2] = ["transport", "node::observability::watch"];

static EXPECTS_LINK_FAILURES: AtomicBool = AtomicBool::new(false);

/// Replaces the logger's directives, or with `None` restores those of the start.
type SetFilter = Box<dyn Fn(Option<&str>) + Send + Sync>;

static SET_FILTER: OnceLock<SetFilter> = OnceLock::new();

/// The format of the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, clap::ValueEnum)]
pub enum LogFormat {
    /// Lines for people.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

/// Installs a text logger. `level` applies unless `RUST_LOG` is set.
pub fn start(level: &str) {
    start_as(LogFormat::Text, level);
}

/// Like [`start`], in any format.
pub fn start_as(format: LogFormat, level: &str) {
    let asked = std::env::var(EnvFilter::DEFAULT_ENV).ok();
    let valid = asked.map(|text| expand_aliases(&text)).filter(|text| EnvFilter::try_new(text).is_ok());
    let directives = valid.unwrap_or_else(|| level.to_owned());
    let filter = EnvFilter::new(&directives);
    let lines = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr.with_filter(is_news));
    // Keep a logger that is already installed, for example by a test. `try_init` would also forward the records of the
    // `log` crate if a dependency enables that feature, and lsm-tree logs an error for a merge that a shutdown aborts.
    let _ = match format {
        LogFormat::Text => {
            let lines = lines.with_target(false).with_ansi(std::io::stderr().is_terminal()).with_filter_reloading();
            keep_handle(lines.reload_handle(), directives);
            set_global_default(lines.finish())
        }
        LogFormat::Json => {
            let lines =
                lines.json().flatten_event(true).with_current_span(false).with_span_list(false).with_filter_reloading();
            keep_handle(lines.reload_handle(), directives);
            set_global_default(lines.finish())
        }
    };
}

fn keep_handle<S: 'static>(handle: Handle<EnvFilter, S>, initial: String) {
    let set = move |directives: Option<&str>| {
        // This fails only if another logger is installed.
        let _ = handle.reload(EnvFilter::new(directives.unwrap_or(&initial)));
    };
    SET_FILTER.get_or_init(|| Box::new(set));
}

/// Applies `[node] log_level`. The answer to a reload is logged at each level.
pub fn set_level(level: Option<LogLevel>) {
    let Some(set) = SET_FILTER.get() else { return };
    set(level.map(|level| match level {
        LogLevel::Error => "error,node::startup::reload=info",
        LogLevel::Warn => "warn,node::startup::reload=info",
        LogLevel::Info => "info",
        LogLevel::Debug => "debug",
    }));
}

/// Adds the crates' own names to the directives that name a part of the program as `accordd`.
fn expand_aliases(directives: &str) -> String {
    let mut expanded = directives.to_owned();
    for directive in directives.split(',') {
        for (alias, target) in TARGET_ALIASES {
            let Some(rest) = directive.strip_prefix(alias) else { continue };
            if !(alias == "accordd" && rest.starts_with("::")) {
                expanded.push_str(&format!(",{target}{rest}"));
            }
        }
    }
    expanded
}

/// Hides the warnings about peer links and health conditions while this process starts or stops all nodes of a cluster.
pub fn expect_link_failures(is_expected: bool) {
    EXPECTS_LINK_FAILURES.store(is_expected, Ordering::Relaxed);
}

fn is_news(event: &Metadata<'_>) -> bool {
    let is_about_links =
        *event.level() == Level::WARN && LINK_TARGETS.iter().any(|target| event.target().starts_with(target));
    !(is_about_links && EXPECTS_LINK_FAILURES.load(Ordering::Relaxed))
}

#[cfg(test)]
mod tests {
    #[test]
    fn directives_for_accordd_select_its_crates() {
        for (given, added) in [
            ("warn,accordd=debug", ",node=debug,cli=debug"),
            ("accordd", ",node,cli"),
            ("accordd::node::peers=debug,transport=off", ",node::peers=debug"),
            ("accordd::command=error", ",cli=error"),
            ("info", ""),
        ] {
            assert_eq!(super::expand_aliases(given), format!("{given}{added}"));
        }
    }

    #[test]
    fn records_of_the_log_crate_stay_out() {
        super::start("error");
        assert_eq!(log::max_level(), log::LevelFilter::Off);
    }
}
