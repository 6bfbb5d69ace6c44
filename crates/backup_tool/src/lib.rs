//! `accordd backup`: the options, and the effects of `backup_commands` on a real machine.

mod args;
mod keys;
mod losses;
mod network;
mod process;
mod salvage;
mod store;
mod until;

pub use args::Args;

use args::{Action, ContinuousArgs, CreateArgs, LocationArgs, ReadArgs, RestoreArgs};
use backup::Cipher;
use backup_commands::effects::Administrator;
use backup_commands::{Env, Error, Location, capture, create, list, prune, restore, verify};
use keys::Keys;
use network::KeyHolder;
use std::rc::Rc;
use store::Storage;

/// Runs a sub-command.
///
/// # Errors
/// [`node::Error::Config`] for an invalid option or location, [`node::Error::Failed`] for a damaged backup or too few nodes.
pub async fn run(args: &Args) -> Result<(), node::Error> {
    dispatch(&process::env(), &args.action).await.map_err(|error| match error {
        Error::Config(why) => node::Error::Config(why),
        error => node::Error::Failed(error.to_string()),
    })
}

fn from_node(error: node::Error) -> Error {
    match error {
        node::Error::Config(why) => Error::Config(why),
        node::Error::Failed(why) => Error::Failed(why),
    }
}

async fn dispatch(env: &Env, action: &Action) -> Result<(), Error> {
    match action {
        Action::Create { create: args, skip_unavailable, resume, accept_loss } => {
            let location = args.open(env)?;
            let target = args.target.resolve(env)?;
            let options = create::Options { pace: args.pace, resumes: *resume, accepts_blamed: *accept_loss };
            if *skip_unavailable {
                create::run_on_available(&location, &target, options).await.map(drop)
            } else {
                create::run(&location, &target, options).await.map(drop)
            }
        }
        Action::Continuous(ContinuousArgs { period, full_period, create }) => {
            let options = capture::Options { period: *period, full_period: *full_period, pace: create.pace };
            let target = create.target.resolve_for_capture(env)?;
            capture::run(&create.open(env)?, &target, options, process::interrupt()?).await.map(drop)
        }
        Action::Stop(target) => capture::stop(&target.resolve_for_capture(env)?).await,
        Action::Retire { id, target } => capture::retire(&target.resolve_for_capture(env)?, *id).await,
        Action::List(args) => {
            let options = list::Options { json: args.json, quick: args.quick };
            list::run(&args.location.open(env, false, None)?, options).await.map(drop)
        }
        Action::Prune(args) => {
            let options = prune::Options { keep: args.keep, dry_run: args.dry_run };
            prune::run(&args.location.open(env, false, None)?, options).await
        }
        Action::Verify(args) => verify::run(&args.open(env)?).await,
        Action::Restore(args) => run_restore(env, args).await,
        Action::Salvage(args) => salvage::run(env, args).await,
        Action::Keygen { file } => keys::generate(file),
    }
}

async fn run_restore(env: &Env, args: &RestoreArgs) -> Result<(), Error> {
    let options = args.options()?;
    let config = args.target.config()?;
    let administrator = config.as_ref().map(|config| {
        let secret_file = args.admin_secret.clone();
        Box::new(KeyHolder { config, secret_file, security: &args.target.security, prepared: None })
            as Box<dyn Administrator>
    });
    restore::run(&args.read.open(env)?, &args.target.resolve(env)?, &options, administrator).await.map(drop)
}

impl LocationArgs {
    fn open(&self, env: &Env, creates: bool, keys: Option<Keys>) -> Result<Location, Error> {
        let options = store::Options { creates, instance_credentials: self.instance_credentials };
        let store = Storage::open(&self.location, options).map_err(Error::Config)?;
        Ok(Location::new(env.clone(), Rc::new(store), keys.map(|keys| Rc::new(keys) as Rc<dyn Cipher>)))
    }
}

impl CreateArgs {
    fn open(&self, env: &Env) -> Result<Location, Error> {
        self.location.open(env, true, self.encrypt_for.as_deref().map(Keys::of_public).transpose()?)
    }
}

impl ReadArgs {
    fn open(&self, env: &Env) -> Result<Location, Error> {
        self.location.open(env, false, self.secret_key.as_deref().map(Keys::read).transpose()?)
    }
}
