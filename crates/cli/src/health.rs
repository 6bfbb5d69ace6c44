//! `accordd health`: asks a node's HTTP port whether it is ready, for an image that has no other HTTP client.

use super::{OK, say};
use node::Error;
use settings::Address;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// The probe's timeout. It is below that of the image's health check, so that the runtime records the reason.
const TIMEOUT: Duration = Duration::from_secs(4);

/// The bytes of a response that are read.
const RESPONSE_MAX: u64 = 16 << 10;

/// Options of `health`.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Args {
    /// The node's metrics port.
    #[arg(long, value_name = "HOST:PORT", env = "ACCORDD_HEALTH_ADDRESS", default_value = "127.0.0.1:10042")]
    pub address: Address,
}

/// Prints `ready` if the node is.
///
/// # Errors
/// [`Error::Failed`] with the reason if the node is not ready, or does not answer.
pub(crate) fn run(args: &Args) -> Result<u8, Error> {
    let address = &args.address;
    let runtime = super::runtime()?;
    let answered = runtime.block_on(async { timeout(TIMEOUT, fetch(address)).await? });
    // Dropping the runtime would wait for a DNS lookup that has timed out.
    runtime.shutdown_background();
    let response = answered.map_err(|error| Error::Failed(format!("no answer from {address}: {error}")))?;
    let response = String::from_utf8_lossy(&response);
    let (head, body) = response.split_once("\r\n\r\n").unwrap_or_default();
    match (head.split(' ').nth(1), body.trim()) {
        (Some("200"), "ok") => {
            say("ready\n");
            Ok(OK)
        }
        (Some("503"), reason) => Err(Error::Failed(format!("not ready: {}", reason.replace(char::is_control, " ")))),
        _ => Err(Error::Failed(format!("{address} is not the metrics port of a node; check --address"))),
    }
}

async fn fetch(address: &Address) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(address.to_string()).await?;
    // In HTTP/1.0 the body is not chunked, and ends with the connection.
    stream.write_all(b"GET /health/ready HTTP/1.0\r\n\r\n").await?;
    let mut response = Vec::new();
    stream.take(RESPONSE_MAX).read_to_end(&mut response).await?;
    Ok(response)
}
