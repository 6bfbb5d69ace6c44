//! The open connections of a port, for `system_views.clients`.

use crate::wire::truncate;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The most STARTUP options of a client that are kept, and the most bytes of each name and value.
const OPTIONS_MAX: usize = 16;
const OPTION_BYTES_MAX: usize = 128;

/// By the number of the session. `connections_max` limits them.
#[derive(Default)]
pub(crate) struct Clients(Mutex<BTreeMap<u64, Arc<Client>>>);

/// One connection. Only its own thread changes it.
pub(crate) struct Client {
    pub(crate) address: SocketAddr,
    pub(crate) is_tls: bool,
    requests: AtomicU64,
    state: Mutex<ClientState>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct ClientState {
    /// The protocol version, once STARTUP has arrived.
    pub(crate) version: Option<u8>,
    pub(crate) options: BTreeMap<String, String>,
    /// Whether the handshake is done.
    pub(crate) is_open: bool,
    pub(crate) role: Option<String>,
    pub(crate) keyspace: Option<String>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Clients {
    pub(crate) fn add(&self, session: u64, address: SocketAddr, is_tls: bool) -> Arc<Client> {
        let client = Arc::new(Client { address, is_tls, requests: AtomicU64::new(0), state: Mutex::default() });
        lock(&self.0).insert(session, Arc::clone(&client));
        client
    }

    pub(crate) fn remove(&self, session: u64) {
        lock(&self.0).remove(&session);
    }

    /// Sorted by address.
    pub(crate) fn all(&self) -> Vec<Arc<Client>> {
        let mut all = Vec::from_iter(lock(&self.0).values().cloned());
        all.sort_by_key(|client| client.address);
        all
    }
}

impl Client {
    pub(crate) fn count_request(&self) {
        self.requests.store(self.requests() + 1, Ordering::Relaxed);
    }

    pub(crate) fn requests(&self) -> u64 {
        self.requests.load(Ordering::Relaxed)
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, ClientState> {
        lock(&self.state)
    }

    pub(crate) fn record_startup(&self, version: u8, options: &[(&str, &str)], is_open: bool) {
        let short = |text| truncate(text, OPTION_BYTES_MAX).to_owned();
        let options = options.iter().take(OPTIONS_MAX).map(|(name, value)| (short(name), short(value))).collect();
        *self.state() = ClientState { version: Some(version), options, is_open, ..ClientState::default() };
    }
}
