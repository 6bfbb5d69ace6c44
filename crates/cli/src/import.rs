//! `accordd import`: copies a running Cassandra cluster.

use ::import::Outcome;
use node::Error;

pub(crate) use ::import::Args;

/// Exit code if something cannot be carried over, or the clusters differ.
const INCOMPLETE: u8 = 3;

pub(crate) fn run(args: &Args) -> Result<u8, Error> {
    match super::runtime()?.block_on(::import::run(args)) {
        Ok(Outcome::Complete) => Ok(super::OK),
        Ok(Outcome::Incomplete) => Ok(INCOMPLETE),
        Err(::import::Error::Usage(message)) => Err(Error::Config(message)),
        Err(error) => Err(Error::Failed(error.to_string())),
    }
}
