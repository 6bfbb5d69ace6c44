//! `accordd health`: asks a node's HTTP port whether it is ready, for an image that has no other HTTP client.

use super::{OK, http, say};
use node::Error;
use reqwest::StatusCode;
use settings::Address;
use std::time::Duration;
use tls::Connector;

/// The probe's timeout. It is below that of the image's health check, so that the runtime records the reason.
const TIMEOUT: Duration = Duration::from_secs(4);

const RESPONSE_MAX: usize = 16 << 10;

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
    let answered = runtime.block_on(fetch(address));
    // Dropping the runtime would wait for a DNS lookup that has timed out.
    runtime.shutdown_background();
    let (status, body) = answered.map_err(|why| {
        Error::Failed(format!(
            "no answer from {address}: {why}; --address must name the metrics port of a running node"
        ))
    })?;
    match (status, String::from_utf8_lossy(&body).trim()) {
        (StatusCode::OK, "ok") => {
            say("ready\n");
            Ok(OK)
        }
        (StatusCode::SERVICE_UNAVAILABLE, reason) => {
            Err(Error::Failed(format!("not ready: {}", reason.replace(char::is_control, " "))))
        }
        _ => Err(Error::Failed(format!("{address} is not the metrics port of a node; check --address"))),
    }
}

async fn fetch(address: &Address) -> Result<(StatusCode, Vec<u8>), String> {
    let client = http::client(&Connector::without_roots().map_err(|error| error.to_string())?, TIMEOUT)?;
    http::send(client.get(format!("http://{address}/health/ready")), RESPONSE_MAX).await
}
