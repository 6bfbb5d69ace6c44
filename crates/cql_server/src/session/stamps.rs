//! Stamps a client's writes, so that the replicas recognise those that its driver resends or that arrive late.

use super::Attempt;
use crate::request::Parameters;
use crate::statement::Statement;
use cql_txn::{Bound, Schema, Value};
use protocol::stamp::{DriverClock, Stamp};
use protocol::{ClusterVersion, Key, Micros};
use smallvec::SmallVec;
use std::cell::Cell;
use std::net::IpAddr;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// What a connection's STARTUP and timestamps say about its client.
#[derive(Debug)]
pub(super) struct Stamper {
    /// Equal on all connections of one client, to any node.
    client: u64,
    has_id: bool,
    is_gocql: bool,
    /// See [`Stamp::RENEWS`].
    renews: bool,
    /// Whether the client has ever sent a write before it had the answer to an earlier request.
    is_concurrent: Cell<bool>,
    clock: Cell<DriverClock>,
}

impl Stamper {
    /// `now` is the calendar time. `options` are those of STARTUP.
    pub(super) fn new(address: IpAddr, now: Micros, options: &[(&str, &str)]) -> Self {
        let option = |name: &str| options.iter().find(|(key, _)| *key == name).map(|(_, value)| *value);
        // The Java and Node drivers send an id, and their timestamps never fall. Python's and gocql send none.
        let id = option("CLIENT_ID").filter(|id| !id.is_empty());
        let client = match id {
            Some(id) => xxh3_64(id.as_bytes()),
            None => xxh3_64(address.to_canonical().to_string().as_bytes()),
        };
        // gocql's name is empty in a program that lists no modules in its build information, such as a test.
        let is_gocql = option("DRIVER_NAME").is_some_and(|name| name.is_empty() || name.contains("gocql"));
        // Version 3 of the Java driver sends no id, and keeps the timestamp.
        let is_java = id.is_some() && option("DRIVER_NAME").is_some_and(|name| name.contains("Java"));
        Self {
            client,
            has_id: id.is_some(),
            is_gocql,
            renews: is_java || is_gocql,
            is_concurrent: Cell::new(false),
            clock: Cell::new(DriverClock::new(now)),
        }
    }
}

impl Attempt<'_> {
    /// Lets any first request show the client's clock, so that a later write has a certain age.
    pub(super) fn sample_clock(&self, parameters: &Parameters<'_>) {
        let (Some(timestamp), Some(stamper)) = (parameters.quorum.timestamp, &self.session.stamper) else { return };
        let mut clock = stamper.clock.get();
        if !clock.has_sample() {
            clock.age(Micros(self.server.backend().clock().now_us()), timestamp);
            stamper.clock.set(clock);
        }
    }

    /// The stamp of `bound`, a write to transactional tables. A request without a driver's timestamp has none.
    pub(super) fn stamp(
        &self,
        (statement, values): (&Statement, &[Value<'_>]),
        parameters: &Parameters<'_>,
        (bound, schema): (&Bound, &Schema),
        has_request_id: bool,
    ) -> Option<Box<Stamp>> {
        let timestamp = parameters.quorum.timestamp?;
        let stamper = self.session.stamper.as_ref()?;
        let backend = self.server.backend();
        if backend.cluster_version() < ClusterVersion::V7 {
            return None;
        }
        let mut clock = stamper.clock.get();
        let cluster_time = backend.clock().cluster_time();
        let now = Micros(backend.clock().now_us());
        // The cluster time was read first, so a pause in between makes the write seem older.
        let age = clock.age(now, timestamp);
        let highest_age = clock.highest_age(now, age);
        let least_age = clock.least_age(now, timestamp);
        stamper.clock.set(clock);
        if !stamper.has_id && self.outbox.in_flight() > 0 {
            stamper.is_concurrent.set(true);
        }
        // Hosts behind one address have different clocks, so only an id lets timestamps prove an order. A timestamp shows
        // a delay only if it cannot have fallen: gocql's can, and a client that waits for each write needs no such proof.
        let sent_by = if stamper.has_id {
            Micros(0)
        } else if stamper.is_gocql || !stamper.is_concurrent.get() {
            backend.clock().cluster_time()
        } else {
            backend.clock().cluster_time() - least_age
        };
        let flags = if has_request_id { Stamp::HAS_REQUEST_ID } else { Stamp::REPLACEABLE }
            | if stamper.is_gocql { Stamp::SYNCHRONOUS } else { 0 }
            | if stamper.renews { Stamp::RENEWS } else { 0 }
            | if self.is_execute { Stamp::CONFIRMABLE } else { 0 };
        let role = self.outbox.actor().map_or("", |actor| &actor.name);
        let stamp = Stamp {
            client: xxh3_64_with_seed(role.as_bytes(), stamper.client),
            timestamp,
            digest: digest(statement, values),
            sent_at: (cluster_time - age).0,
            sent_after: (cluster_time - highest_age).0,
            sent_by: sent_by.0,
            flags,
            partitions: SmallVec::new(),
        };
        Some(Box::new(bound.stamp(stamp, schema)))
    }
}

/// The `stamp` for a transaction on `keys`. One whose cells are not known names all of them.
pub(crate) fn completed(stamp: Box<Stamp>, keys: &[Key]) -> Box<Stamp> {
    if stamp.partitions.is_empty() { Box::new(stamp.on_whole(keys)) } else { stamp }
}

/// A driver resends the same bytes, unless it also takes a new timestamp. Unlike that of a request id, this digest
/// therefore need not order the elements of a collection, nor resist a forger.
fn digest(statement: &Statement, values: &[Value<'_>]) -> u32 {
    let add = |digest: u64, value: &Value<'_>| match value {
        Value::Null => xxh3_64_with_seed(b"null", !digest),
        Value::NotSet => xxh3_64_with_seed(b"not set", !digest),
        Value::Bytes(bytes) => xxh3_64_with_seed(bytes, digest),
    };
    values.iter().fold(xxh3_64(statement.text().as_bytes()), add) as u32
}
