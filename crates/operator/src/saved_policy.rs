//! The administrator's key, and the last policy that it has signed, which is saved beside it.

use crate::{Administrator, with_tls_defaults};
use auth::keygen::{parse_admin_public, parse_admin_secret};
use client_args::SecurityArgs;
use node::{Error, read_key};
use protocol::NodeId;
use quorum::hardened::Policy;
use settings::{Config, Mac};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// The default path of the administrator's secret key, which is beside the public one.
pub fn admin_secret_path(admin_public: &Path) -> PathBuf {
    admin_public.with_file_name("admin.secret")
}

/// The administrator, and the file of the secret key.
pub fn administrator_of<'c>(
    config: &'c Config,
    secret_file: Option<PathBuf>,
    security: &SecurityArgs,
) -> Result<(Administrator<'c>, PathBuf), Error> {
    if config.security.mac == Mac::Off {
        return Err(Error::Config("hardened tables need the nodes' keys, but [security] mac is off".into()));
    }
    let public_file = config.paths_of(NodeId(0)).admin_public_file;
    let secret_file = secret_file.unwrap_or_else(|| admin_secret_path(&public_file));
    if public_file.exists() && matches!(secret_file.try_exists(), Ok(false)) {
        return Err(Error::Config(format!(
            "{} does not exist; use the administrator's configuration instead of a node's, or pass --admin-secret FILE",
            secret_file.display()
        )));
    }
    let secret = read_key(&secret_file, parse_admin_secret)?;
    if secret.public() != read_key(&public_file, parse_admin_public)? {
        return Err(Error::Config(format!(
            "{} is not the secret key of {}",
            secret_file.display(),
            public_file.display()
        )));
    }
    let tls = |node: NodeId| Some((node, with_tls_defaults(security.clone(), config, node).tls_options()?));
    let tls = config.cluster.nodes.iter().filter_map(|entry| tls(NodeId(entry.id))).collect();
    Ok((Administrator { config, secret, tls }, secret_file))
}

/// The saved policy, if there is one.
pub fn read_saved(admin: &Administrator<'_>, saved_file: &Path) -> Result<Option<Policy>, Error> {
    match fs::read(saved_file) {
        Ok(signed) => {
            admin.open(&signed).map(Some).map_err(|why| Error::Config(format!("{}: {why}", saved_file.display())))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(failed(saved_file)(error)),
    }
}

/// Replaces the saved policy atomically and durably.
pub fn save_policy(saved_file: &Path, policy: &Policy) -> Result<(), Error> {
    files::replace(saved_file, |file| file.write_all(policy.signed())).map_err(failed(saved_file))
}

fn failed(path: &Path) -> impl Fn(io::Error) -> Error {
    move |error| Error::Failed(format!("{}: {error}", path.display()))
}
