//! `accordd probe-rows DIR`: opens and reads a row directory, in a process that may die of it.

use super::{FAILED, OK};
use crate::Error;
use std::path::PathBuf;

/// Options of `probe-rows`.
#[derive(Debug, Clone, clap::Args)]
pub struct Args {
    #[arg(value_name = "DIR")]
    pub dir: PathBuf,
    /// End as soon as standard input does: with the node that asks, however it ends.
    #[arg(long)]
    pub attached: bool,
}

/// Reads every row.
///
/// *Errors*: [`Error::Failed`] if one cannot be read.
pub fn run(args: &Args) -> Result<u8, Error> {
    if args.attached {
        std::thread::spawn(|| {
            // nothing is ever sent: this returns once the other end has gone
            let _ = std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
            std::process::exit(FAILED.into());
        });
    }
    let read = journal::RowSnapshot::read(&args.dir).and_then(|rows| rows.load_all(|_, _| {}));
    read.map_err(|error| Error::Failed(error.to_string()))?;
    Ok(OK)
}
