//! One HTTP request with a limit on the time and on the response.

use reqwest::{Client, RequestBuilder, StatusCode, redirect};
use std::error::Error;
use std::time::Duration;
use tls::Connector;

/// A client that talks only to the host that it is asked for, because a request may carry a token.
pub(crate) fn client(tls: &Connector, timeout: Duration) -> Result<Client, String> {
    let builder = Client::builder().tls_backend_preconfigured(tls.config()).timeout(timeout);
    builder.no_proxy().redirect(redirect::Policy::none()).build().map_err(cause)
}

/// Returns the status and the body, which may have `bytes_max`.
pub(crate) async fn send(request: RequestBuilder, bytes_max: usize) -> Result<(StatusCode, Vec<u8>), String> {
    let mut response = request.send().await.map_err(cause)?;
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(cause)? {
        if body.len() + chunk.len() > bytes_max {
            return Err(format!("the response has more than {bytes_max} bytes"));
        }
        body.extend_from_slice(&chunk);
    }
    Ok((response.status(), body))
}

/// The outer errors say only that a request has failed.
fn cause(error: reqwest::Error) -> String {
    let mut innermost: &dyn Error = &error;
    while let Some(source) = innermost.source() {
        innermost = source;
    }
    innermost.to_string()
}
