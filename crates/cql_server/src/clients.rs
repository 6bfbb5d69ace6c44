//! The open connections of a port, for `system_views.clients` and the console.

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
#[derive(Debug)]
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

/// What the console shows of a connection.
#[derive(Clone, Debug)]
pub struct ClientInfo {
    /// The client's address.
    pub address: SocketAddr,
    /// Its role, once it has logged in.
    pub role: Option<String>,
    /// The name that its driver gave.
    pub driver_name: Option<String>,
    /// The version that its driver gave.
    pub driver_version: Option<String>,
    /// The protocol version, once STARTUP has arrived.
    pub protocol_version: Option<u8>,
    /// Whether it uses TLS.
    pub is_tls: bool,
    /// Whether the handshake is done.
    pub is_open: bool,
    /// The keyspace of its last USE.
    pub keyspace: Option<String>,
    /// The requests that it has sent.
    pub requests: u64,
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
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

    pub(crate) fn info(&self) -> ClientInfo {
        let state = self.state();
        ClientInfo {
            address: self.address,
            role: state.role.clone(),
            driver_name: state.options.get("DRIVER_NAME").cloned(),
            driver_version: state.options.get("DRIVER_VERSION").cloned(),
            protocol_version: state.version,
            is_tls: self.is_tls,
            is_open: state.is_open,
            keyspace: state.keyspace.clone(),
            requests: self.requests(),
        }
    }

    pub(crate) fn record_startup(&self, version: u8, options: &[(&str, &str)], is_open: bool) {
        let short = |text| truncate(text, OPTION_BYTES_MAX).to_owned();
        let options = options.iter().take(OPTIONS_MAX).map(|(name, value)| (short(name), short(value))).collect();
        *self.state() = ClientState { version: Some(version), options, is_open, ..ClientState::default() };
    }
}
