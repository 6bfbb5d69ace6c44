//! Connects the client port to the workers. Each worker serves some connections, and passes their transactions to the
//! workers of their keys.
//!
//! ```text
//! ClientPort ─ NodeProxy ─ Batcher<ToWorker> ──▶ Worker
//!                      ◀── Batcher<ToPort> ─────┘
//! ```

mod proxy;
mod snapshot_reads;

use crate::workers::{Parts, ToPort};
use cql_server::ClientPort;
use proxy::NodeProxy;
use std::rc::Rc;
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::task::spawn_local;

/// Starts the part of the client port that the worker with this `index` serves. The first has the `listener`. `serving` is dropped once
/// the part has been stopped and has answered every client.
pub(crate) fn serve(
    parts: &Parts,
    index: usize,
    mut told: mpsc::UnboundedReceiver<Vec<ToPort>>,
    listener: Option<TcpListener>,
    serving: mpsc::Sender<()>,
) {
    let proxy = Rc::new(NodeProxy::new(parts, index));
    let port = ClientPort::in_group(Arc::clone(&parts.port), index, Rc::clone(&proxy) as _);
    let port = listener.into_iter().fold(port, ClientPort::with_listener);
    let port = port.with_tls(parts.view.tls.as_ref().and_then(|tls| tls.clients.clone()));
    let handle = port.handle();
    spawn_local(async move {
        while let Some(batch) = told.recv().await {
            for message in batch {
                proxy.take(message, &handle);
            }
        }
    });
    spawn_local(async move {
        tokio::select! {
            () = port.serve() => {}
            // The node was killed, or the drain timeout has expired.
            () = serving.closed() => {}
        }
    });
}
