//! `accordd serve`: runs one node until it receives a signal.

mod lost;
mod reloads;
mod systemd;

use super::OK;
use node::Error;
use node::{
    ConfigFile, HardenedOnly, Node, NodeSetup, abort_on_panic, arm_fallback, disarm_fallback, fall_back,
    fallback_reason, keep_tls_current, stop_process,
};
use reloads::Reloads;
use settings::Config;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tracing::{info, warn};

/// Exit code when requests were still in flight at shutdown. No acknowledged write is lost.
const EXIT_LATE: u8 = 3;

/// Options of `serve`.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Args {
    /// The cluster's configuration file.
    #[arg(long, value_name = "FILE")]
    pub config: PathBuf,
    /// Id of this node, if the file does not set it.
    #[arg(long, value_name = "ID", env = "ACCORDD_NODE")]
    pub node: Option<u32>,
    /// Make the role admin a superuser with the password in `[auth] superuser_password_file`, after a lost password.
    #[arg(long)]
    pub reset_admin_password: bool,
    /// Confirm that the system clock is right, after a downtime or a jump beyond `[limits] clock_jump_max`. Rows expire by it.
    #[arg(long, env = "ACCORDD_ACCEPT_CLOCK")]
    pub accept_clock: bool,
    /// If the peers refuse an empty data directory, or a rebuild was interrupted, rebuild the node and then serve. Do
    /// not use it where a disk may fail to be mounted.
    #[arg(long)]
    pub rebuild_if_lost: bool,
    /// Reload the configuration whenever its file changes, as on SIGHUP.
    #[arg(long, env = "ACCORDD_WATCH_CONFIG")]
    pub watch_config: bool,
    /// Format of the log on standard error.
    #[arg(long, value_enum, value_name = "FORMAT", env = "ACCORDD_LOG_FORMAT", default_value_t)]
    pub log_format: node::logging::LogFormat,
    /// Lie about hardened tables.
    #[cfg(any(feature = "bench", feature = "mutants"))]
    #[arg(long, hide = true)]
    pub misbehave: bool,
}

/// Serves until SIGTERM, SIGINT or its removal from the cluster, then shuts down gracefully. A second signal exits
/// immediately. Returns 0 if all requests finished, otherwise 3. SIGHUP reloads the configuration and the TLS files.
///
/// # Errors
/// [`Error::Config`] for an invalid configuration or keys, [`Error::Failed`] for an unusable port or directory.
pub(crate) fn run(args: &Args) -> Result<u8, Error> {
    // A SIGHUP that comes during the start or a rebuild is served afterwards.
    let reloads = Reloads::listen(args.watch_config.then_some(&args.config))?;
    node::logging::start_as(args.log_format, "info");
    let mut config = Config::read(&args.config)?;
    let id = config.choose_node(args.node)?;
    node::logging::set_level(config.node.log_level);
    config.auth.resets_admin = args.reset_admin_password;
    config.limits.accepts_clock = args.accept_clock;
    if args.rebuild_if_lost && !lost::rebuild(&args.config, id, &config.paths_of(id).data_dir)? {
        return Ok(OK);
    }
    abort_on_panic();
    // Whoever starts a new node adds it only after the start has returned.
    let setup = NodeSetup {
        probe: std::env::current_exe().ok(),
        on_waiting: systemd::report_ready,
        ..NodeSetup::from_files(Arc::new(config), id)?
    };
    #[cfg(any(feature = "bench", feature = "mutants"))]
    let setup =
        NodeSetup { interceptor: args.misbehave.then(|| Box::new(quorum::forger::Forger::default()) as _), ..setup };
    let system = actix::System::new();
    let file = ConfigFile::new(&args.config, &setup);
    let ended = system.block_on(serve(file, reloads, setup, args.rebuild_if_lost));
    // Dropping the runtime would wait for pending DNS lookups, whose results are no longer needed.
    std::mem::forget(system);
    ended
}

enum Running {
    Whole(Box<Node>),
    HardenedOnly(HardenedOnly),
}

impl Running {
    async fn start(setup: NodeSetup, rebuilds: bool) -> Result<Self, Error> {
        let fatal = Rc::new(move |why: String| {
            if rebuilds {
                lost::restart_if_lost(&why);
            }
            stop_process(&why);
        });
        let reason = fallback_reason();
        if setup.config.quorum.hardened_only || reason.is_some() {
            return HardenedOnly::start(setup, reason, fatal).await.map(Self::HardenedOnly);
        }
        setup.probe.iter().for_each(|program| arm_fallback(program.clone(), setup.data_dir.clone()));
        let started = Node::start(setup, fatal).await.map(|node| Self::Whole(Box::new(node)));
        started.inspect_err(|error| {
            // An operator's mistake is reported as usual.
            if !matches!(error, Error::Config(_)) {
                fall_back(&error.to_string());
            }
        })
    }

    /// Reloads the configuration at each request. Never returns.
    async fn follow(&self, mut file: ConfigFile, mut reloads: Reloads) {
        loop {
            reloads.next().await;
            match self {
                Self::Whole(node) => node.set_file_state(file.reload(|config| node.reconfigure(config)).await),
                Self::HardenedOnly(node) => node.set_file_state(file.reload(|config| node.reconfigure(config)).await),
            }
        }
    }

    async fn removed(&self) {
        match self {
            Self::Whole(node) => node.removed().await,
            Self::HardenedOnly(_) => std::future::pending().await,
        }
    }

    async fn stop(self) -> Result<bool, Error> {
        match self {
            Self::Whole(node) => node.stop().await,
            Self::HardenedOnly(node) => node.stop().await,
        }
    }
}

async fn serve(file: ConfigFile, reloads: Reloads, setup: NodeSetup, rebuilds: bool) -> Result<u8, Error> {
    let listen = |kind| signal(kind).map_err(|error| Error::Failed(format!("cannot listen for signals: {error}")));
    let (mut terminate, mut interrupt) = (listen(SignalKind::terminate())?, listen(SignalKind::interrupt())?);
    let hangup = listen(SignalKind::hangup())?;
    if let Some(tls) = setup.tls.clone() {
        tokio::spawn(keep_tls_current(tls, setup.config.tls.reload_period, hangup));
    }
    let node = tokio::select! {
        node = Running::start(setup, rebuilds) => node?,
        () = either(&mut terminate, &mut interrupt) => return Ok(OK),
    };
    // A node becomes ready for clients only with its peers, whose start must not wait for this one's.
    systemd::report_ready("running");
    tokio::select! {
        () = either(&mut terminate, &mut interrupt) => {}
        () = node.follow(file, reloads) => {}
        () = node.removed() => info!("this node was removed from the cluster; its data directory can be deleted"),
    }
    disarm_fallback();
    info!("stopping; send a second signal to exit immediately");
    tokio::select! {
        ended = node.stop() => Ok(if ended? { OK } else { EXIT_LATE }),
        () = either(&mut terminate, &mut interrupt) => {
            warn!("exiting without a clean shutdown; the next start replays the journal");
            std::process::exit(i32::from(EXIT_LATE));
        }
    }
}

async fn either(terminate: &mut Signal, interrupt: &mut Signal) {
    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
}
