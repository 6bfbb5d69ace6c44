//! `serve --rebuild-if-lost`: rebuilds a data directory without an operator.
//!
//! Only the peers can tell a lost directory from that of a new node. So the node first starts as usual. If they refuse
//! its empty directory, it replaces its process by one that runs `accordd rebuild` before it serves.

use node::{Error, is_being_rebuilt};
use protocol::NodeId;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use std::{env, io};
use tokio::time::sleep;
use tracing::{error, warn};

/// Tells the new process that the directory is lost.
const LOST_VARIABLE: &str = "ACCORDD_DATA_IS_LOST";

const POLL_PERIOD: Duration = Duration::from_millis(500);

/// The exit code of a rebuild that needs an operator's consent.
const NEEDS_OPERATOR: i32 = 2;

/// Replaces the process if `why`, a fatal error, is that the peers have refused an empty directory.
pub(super) fn restart_if_lost(why: &str) {
    if node::is_lost_directory(why)
        && let Ok(program) = env::current_exe()
    {
        warn!("the peers know this node, but its data directory is empty; rebuilding it");
        let failure = Command::new(program).args(env::args_os().skip(1)).env(LOST_VARIABLE, "1").exec();
        error!("cannot start the rebuild: {failure}");
    }
}

/// Rebuilds `dir` if it is lost, or if its rebuild was interrupted. Returns false after SIGTERM or SIGINT.
pub(super) fn rebuild(config: &Path, id: NodeId, dir: &Path) -> Result<bool, Error> {
    // A later fallback to the hardened tables inherits the variable.
    let is_lost = env::var_os(LOST_VARIABLE).is_some() && node::fallback_reason().is_none();
    if !is_lost && !is_being_rebuilt(dir) {
        return Ok(true);
    }
    let mut command = Command::new(crate::program()?);
    command.args(["rebuild", "--refuse-loss", "--config"]).arg(config).arg(format!("--node={}", id.0));
    let runtime = crate::runtime()?;
    let mut child = command.stdin(Stdio::null()).spawn().map_err(failed)?;
    let outcome = runtime.block_on(crate::until_signal(wait_until_rebuilt(&mut child, dir)));
    child.kill().and_then(|()| child.wait()).map_err(failed)?;
    Ok(outcome?.transpose()?.is_some())
}

async fn wait_until_rebuilt(child: &mut Child, dir: &Path) -> Result<(), Error> {
    let status = loop {
        if let Some(status) = child.try_wait().map_err(failed)? {
            break status;
        }
        sleep(POLL_PERIOD).await;
    };
    if status.success() {
        return Ok(());
    }
    if status.code() != Some(NEEDS_OPERATOR) || !is_being_rebuilt(dir) {
        return Err(Error::Failed(format!("the rebuild has failed ({status})")));
    }
    // An operator can run a command only in a container that is running.
    error!("the rebuild would lose data; to accept that, run `accordd rebuild` beside this process, which then serves");
    while is_being_rebuilt(dir) {
        sleep(POLL_PERIOD).await;
    }
    // That command holds the peer port until it has exited.
    sleep(POLL_PERIOD).await;
    Ok(())
}

fn failed(error: io::Error) -> Error {
    Error::Failed(format!("cannot run `accordd rebuild`: {error}"))
}
