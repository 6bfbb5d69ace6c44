//! Turns on the logins of `accordd dev`.

use super::{failed, first_start};
use crate::keygen::files::{NewFile, write_all};
use client_args::read_password_file;
use node::Error;
use settings::{Config, read_text};
use std::env::{self, VarError};
use std::fs;
use std::path::{Path, PathBuf};

const PASSWORD_VARIABLE: &str = "ACCORDD_ADMIN_PASSWORD";
const PASSWORD_FILE: &str = "admin.password";

/// The options of `dev` for logins.
#[derive(Debug, Clone, clap::Args)]
#[group(id = "login")]
pub(crate) struct Args {
    /// Turn logins on for good, with the first password of the superuser admin from this file. The variable
    /// ACCORDD_ADMIN_PASSWORD gives the password itself.
    #[arg(long, value_name = "FILE", env = "ACCORDD_ADMIN_PASSWORD_FILE")]
    pub admin_password_file: Option<PathBuf>,
}

impl Args {
    pub(super) fn password(&self) -> Result<Option<String>, Error> {
        let invalid = |why: &str| Error::Config(format!("{PASSWORD_VARIABLE} {why}"));
        let password = match (&self.admin_password_file, env::var(PASSWORD_VARIABLE)) {
            (None, Err(VarError::NotPresent)) => return Ok(None),
            (Some(file), Err(VarError::NotPresent)) => {
                read_password_file(file).map_err(|error| Error::Config(error.to_string()))?
            }
            (Some(_), _) => return Err(invalid("and a password file are both given; remove one")),
            (None, Ok(password)) if !password.contains(['\r', '\n']) => password,
            (None, _) => return Err(invalid("must be one line of UTF-8")),
        };
        access::password::check_new(&password).map_err(|why| Error::Config(format!("the password of admin: {why}")))?;
        Ok(Some(password))
    }
}

/// Stores `password`, and turns logins on in `file`, so that a later start without a password does not open the data.
pub(super) fn turn_on(config: Config, file: &Path, password: &str) -> Result<Config, Error> {
    let stored = file.with_file_name(PASSWORD_FILE);
    if config.auth.enabled && !first_start::is_due(&config) {
        if read_password_file(&stored).is_ok_and(|first| first != password) {
            eprintln!("warning: admin keeps the password that it has; change it with ALTER ROLE");
        }
        return Ok(config);
    }
    let mut text = read_text(file).map_err(failed(file))?;
    let section = format!("\n[auth]\nenabled = true\nsuperuser_password_file = \"{PASSWORD_FILE}\"\n");
    if !text.contains(&section) {
        text += &section;
    }
    if Config::from_text("", &text).is_err() {
        let name = file.display();
        return Err(Error::Config(format!(
            "{name} has its own [auth] section; turn logins on there, and give no password"
        )));
    }
    let staged = file.with_extension("new");
    for old in [&stored, &staged].into_iter().filter(|old| old.exists()) {
        fs::remove_file(old).map_err(failed(old))?;
    }
    write_all(&[NewFile::secret(stored, password), NewFile::public(staged.clone(), &text)])?;
    fs::rename(&staged, file).map_err(failed(file))?;
    Ok(Config::read(file)?)
}
