//! `accordd kubernetes`: the controller that adds the new pods of a StatefulSet to the cluster, and replaces outdated ones.
//!
//! The StatefulSet controller cannot roll the pods safely. With the policy `Parallel`, it deletes a pod while another is
//! down. With `OrderedReady`, it creates no pod while an earlier one is not ready, although that one waits for a quorum.

mod api;
mod rollout;

use super::OK;
use api::Api;
use node::Error;
use node::logging::{self, LogFormat};
use rollout::{Next, Rollout};
use serde::Deserialize;
use settings::Config;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};
use tokio::time::sleep;
use tracing::{info, warn};

const POLL_PERIOD: Duration = Duration::from_secs(2);

/// The pause after a failure. Nodes limit the rate of failed logins.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// Options of `kubernetes`.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Args {
    /// The StatefulSet in this pod's namespace. Its update strategy must be OnDelete, and its ordinals the node ids.
    #[arg(long, value_name = "NAME")]
    pub stateful_set: String,
    /// The cluster's configuration file. Each node that it lists is added to the cluster.
    #[arg(long, value_name = "FILE")]
    pub config: PathBuf,
    /// Format of the log on standard error.
    #[arg(long, value_enum, value_name = "FORMAT", env = "ACCORDD_LOG_FORMAT", default_value_t)]
    pub log_format: LogFormat,
    /// The login and TLS options for `accordd status` and `accordd node`.
    #[arg(last = true, value_name = "OPTION")]
    pub connection: Vec<String>,
}

/// The output of `accordd node list --json`.
#[derive(Deserialize)]
struct Members {
    nodes: Vec<Member>,
}

#[derive(Deserialize)]
struct Member {
    id: u32,
}

struct Controller<'a> {
    args: &'a Args,
    api: Api,
    /// The nodes of the configuration that may not have been added yet.
    new_nodes: Vec<u32>,
    rollout: Rollout,
}

/// Runs until SIGTERM or SIGINT.
///
/// # Errors
/// [`Error::Config`] for an invalid configuration, or outside a pod.
pub(crate) fn run(args: &Args) -> Result<u8, Error> {
    logging::start_as(args.log_format, "info");
    let new_nodes = Config::read(&args.config)?.cluster.nodes.iter().map(|entry| entry.id).collect();
    let mut controller = Controller { args, api: Api::of_this_pod()?, new_nodes, rollout: Rollout::default() };
    super::runtime()?.block_on(super::until_signal(controller.run()))?;
    Ok(OK)
}

impl Controller<'_> {
    async fn run(&mut self) {
        let mut logged = String::new();
        loop {
            let (state, has_failed) = match self.step().await {
                Ok(state) => (state, false),
                Err(error) => (error.to_string(), true),
            };
            if state != logged {
                if has_failed {
                    warn!("{state}");
                } else {
                    info!("{state}");
                }
                logged = state;
            }
            sleep(if has_failed { RETRY_PAUSE } else { POLL_PERIOD }).await;
        }
    }

    /// Returns what it has done, or what it waits for.
    async fn step(&mut self) -> Result<String, Error> {
        self.add_new_nodes()?;
        let set = self.api.stateful_set(&self.args.stateful_set).await?;
        Ok(match self.rollout.next(&set, Instant::now()) {
            Next::Done => "all pods are up to date".to_owned(),
            Next::Wait(reason) => format!("waiting for {reason}"),
            Next::Replace(pod) => {
                // The probes lag behind, and know nothing of cut links or of replication factors.
                self.command(&format!("status --safe-to-stop {}", pod.node))?;
                self.api.evict(pod).await?;
                format!("replacing pod {}", pod.name)
            }
        })
    }

    fn add_new_nodes(&mut self) -> Result<(), Error> {
        if self.new_nodes.is_empty() {
            return Ok(());
        }
        let members: Members = serde_json::from_str(&self.command("node list --json")?)
            .map_err(|error| Error::Failed(format!("cannot parse the list of nodes: {error}")))?;
        self.new_nodes.retain(|id| members.nodes.iter().all(|member| member.id != *id));
        if !self.new_nodes.is_empty() {
            let ids = Vec::from_iter(self.new_nodes.iter().map(u32::to_string)).join(" ");
            self.command(&format!("node add {ids} --no-wait"))?;
            info!("added to the cluster: node {ids}");
        }
        Ok(())
    }

    /// Runs a sub-command as an operator would, and returns its output.
    fn command(&self, words: &str) -> Result<String, Error> {
        let failed = |why: String| Error::Failed(format!("accordd {words}: {why}"));
        let mut command = Command::new(super::program()?);
        command.args(words.split(' ')).arg("--config").arg(&self.args.config).args(&self.args.connection);
        let output = command.output().map_err(|error| failed(error.to_string()))?;
        let printed = String::from_utf8_lossy(&output.stdout).into_owned();
        if output.status.success() {
            return Ok(printed);
        }
        let text = format!("{printed} {}", String::from_utf8_lossy(&output.stderr));
        Err(failed(Vec::from_iter(text.split_whitespace()).join(" ")))
    }
}
