//! `accordd import`: copies a running Cassandra cluster.

use ::import::{Ask, Outcome};
use node::Error;
use operator::Confirm;

/// Exit code if something cannot be carried over, or the clusters differ.
const INCOMPLETE: u8 = 3;

#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Args {
    #[command(flatten)]
    confirm: Confirm,
    #[command(flatten)]
    import: ::import::Args,
}

pub(crate) fn run(args: &Args) -> Result<u8, Error> {
    let ask: Ask<'_> = &|consequence| {
        args.confirm.require_answer(consequence, "Continue?").map_err(|error| match error {
            Error::Config(message) => ::import::Error::Usage(message),
            Error::Failed(message) => ::import::Error::Failed(message),
        })
    };
    match super::runtime()?.block_on(::import::run(&args.import, (!args.confirm.yes).then_some(ask))) {
        Ok(Outcome::Complete) => Ok(super::OK),
        Ok(Outcome::Incomplete) => Ok(INCOMPLETE),
        Err(::import::Error::Usage(message)) => Err(Error::Config(message)),
        Err(error) => Err(Error::Failed(error.to_string())),
    }
}
