//! `accordd probe-hints DIR`: reads a hints directory in a process of its own, because damaged files can crash sled.
//!
//! Only hints and evidence are stored in sled, because a node can afford to lose both.

use super::OK;
use node::Error;
use std::path::PathBuf;

/// Options of `probe-hints`.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Args {
    #[arg(value_name = "DIR")]
    pub dir: PathBuf,
}

/// Reads every hint and all evidence.
///
/// # Errors
/// [`Error::Failed`] if the directory is damaged or in use.
pub(crate) fn run(args: &Args) -> Result<u8, Error> {
    node::probe_hints(&args.dir).map(|()| OK).map_err(Error::Failed)
}
