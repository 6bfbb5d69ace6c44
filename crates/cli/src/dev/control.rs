//! `accordd dev cut` and `accordd dev heal`, which change the links of a running `accordd dev`.
//!
//! The command sends its line to a socket in the directory. The answer is `ok`, or the reason for a refusal.

use super::failed;
use super::regions::Regions;
use crate::{OK, say};
use node::Error;
use std::io::{self, ErrorKind, Read, Write};
use std::net::Shutdown;
use std::path::Path;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::time::{sleep, timeout};

const SOCKET_FILE: &str = "links.sock";
const REQUEST_BYTES_MAX: u64 = 1024;
const ACCEPTED: &str = "ok";

/// How long each side waits for the other.
const TIMEOUT: Duration = Duration::from_secs(30);
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// A change to the links between the regions.
#[derive(Debug, Clone, clap::Subcommand)]
pub(crate) enum Command {
    /// Cut a region of the running cluster off from the others. Its clients still reach it.
    Cut {
        /// One of the names of --regions.
        region: String,
        /// Cut only the link to this region.
        other: Option<String>,
    },
    /// Connect all regions of the running cluster again.
    Heal,
}

/// Asks the `accordd dev` that runs in `dir` for the change.
pub(super) fn send(command: &Command, dir: &Path) -> Result<u8, Error> {
    let (request, report) = match command {
        Command::Cut { region, other: Some(other) } => (
            format!("cut {region} {other}"),
            format!("the link between {region} and {other} is cut until `accordd dev heal --dir {}`\n", dir.display()),
        ),
        Command::Cut { region, other: None } => {
            (format!("cut {region}"), format!("{region} is cut off until `accordd dev heal --dir {}`\n", dir.display()))
        }
        Command::Heal => ("heal".to_owned(), "all regions are connected\n".to_owned()),
    };
    let socket = dir.join(SOCKET_FILE);
    match exchange(&socket, &request) {
        Ok(answer) if answer == ACCEPTED => say(&report),
        Ok(answer) if answer.is_empty() => return Err(Error::Failed("`accordd dev` has not answered".to_owned())),
        Ok(refusal) => return Err(Error::Config(refusal)),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::ConnectionRefused) => {
            let dir = dir.display();
            return Err(Error::Failed(format!(
                "no `accordd dev --regions` runs in {dir}; start it with that option, or pass another --dir"
            )));
        }
        Err(error) => return Err(failed(&socket)(error)),
    }
    Ok(OK)
}

fn exchange(socket: &Path, request: &str) -> io::Result<String> {
    let mut stream = std::os::unix::net::UnixStream::connect(socket)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(request.as_bytes())?;
    stream.shutdown(Shutdown::Write)?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    Ok(answer)
}

/// Opens the socket. The caller has locked `dir`, so an existing one is left from an earlier start.
pub(super) fn listen(dir: &Path) -> Result<UnixListener, Error> {
    let socket = dir.join(SOCKET_FILE);
    if socket.exists() {
        std::fs::remove_file(&socket).map_err(failed(&socket))?;
    }
    UnixListener::bind(&socket).map_err(|error| match error.kind() {
        ErrorKind::InvalidInput => {
            Error::Config(format!("{} is too long for a socket; pass a shorter --dir", socket.display()))
        }
        _ => failed(&socket)(error),
    })
}

/// Serves the commands one at a time, until the task is dropped.
pub(super) async fn serve(listener: UnixListener, regions: Regions) {
    loop {
        match listener.accept().await {
            // A command that gets no answer reports that itself.
            Ok((stream, _)) => drop(timeout(TIMEOUT, answer(stream, &regions)).await),
            Err(_) => sleep(ACCEPT_PAUSE).await,
        }
    }
}

async fn answer(mut stream: UnixStream, regions: &Regions) -> io::Result<()> {
    let mut request = String::new();
    (&mut stream).take(REQUEST_BYTES_MAX).read_to_string(&mut request).await?;
    let outcome = if let Some(names) = request.strip_prefix("cut ") {
        match names.split_once(' ') {
            Some((region, other)) => regions.cut(region, Some(other)),
            None => regions.cut(names, None),
        }
    } else if request == "heal" {
        regions.heal();
        Ok(())
    } else {
        Err("the running `accordd dev` does not know this command".to_owned())
    };
    stream.write_all(outcome.err().as_deref().unwrap_or(ACCEPTED).as_bytes()).await
}
