//! `accordd backup`: takes, verifies, restores and salvages backups.

use super::OK;
use backup_tool::Args;
use node::Error;

pub(crate) fn run(args: &Args) -> Result<u8, Error> {
    super::runtime()?.block_on(backup_tool::run(args)).map(|()| OK)
}
