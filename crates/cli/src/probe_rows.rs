//! `accordd probe-rows DIR`: verifies a stopped node's row directory without changing it.

use super::{FAILED, OK};
use node::Error;
use protocol::Span;
use row_store::Snapshot;
use row_store::disk::{Tables, Verify};
use std::path::PathBuf;

/// Options of `probe-rows`.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Args {
    #[arg(value_name = "DIR")]
    pub dir: PathBuf,
    /// Exit when standard input is closed, so that the check does not outlive its parent process.
    #[arg(long)]
    pub attached: bool,
}

/// Verifies the checksums and reads every row.
///
/// # Errors
/// [`Error::Failed`] if a file is damaged or unreadable, or there is no row store.
pub(crate) fn run(args: &Args) -> Result<u8, Error> {
    if args.attached {
        std::thread::spawn(|| {
            // The parent never writes, so this returns when the pipe closes.
            let _ = std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
            std::process::exit(FAILED.into());
        });
    }
    let read_all = |tables: Tables| tables.scan(&Span::default(), false).try_for_each(|entry| entry.map(drop));
    let read = Tables::read(&args.dir, Verify::All).and_then(read_all);
    read.map_err(|error| Error::Failed(error.to_string()))?;
    // A node reads a directory without this file as a new store. Here it means a wrong path, or that all rows are lost.
    if !args.dir.join("current").exists() {
        let dir = args.dir.display();
        return Err(Error::Failed(format!("{dir} holds no row store; give the folder `rows` of a node's data_dir")));
    }
    Ok(OK)
}
