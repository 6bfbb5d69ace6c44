//! `accordd probe-rows DIR`: verifies a stopped node's row directory without changing it.

use super::{FAILED, OK};
use crate::Error;
use std::path::PathBuf;

/// Options of `probe-rows`.
#[derive(Debug, Clone, clap::Args)]
pub struct Args {
    #[arg(value_name = "DIR")]
    pub dir: PathBuf,
    /// Exit when standard input is closed, so that the check does not outlive its parent process.
    #[arg(long)]
    pub attached: bool,
}

/// Verifies the checksums and reads every row.
///
/// # Errors
/// [`Error::Failed`] if a file is damaged or unreadable.
pub fn run(args: &Args) -> Result<u8, Error> {
    if args.attached {
        std::thread::spawn(|| {
            // The parent never writes, so this returns when the pipe closes.
            let _ = std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
            std::process::exit(FAILED.into());
        });
    }
    let read = journal::RowSnapshot::read(&args.dir).and_then(|rows| rows.load_all(|_, _| {}));
    read.map_err(|error| Error::Failed(error.to_string()))?;
    Ok(OK)
}
