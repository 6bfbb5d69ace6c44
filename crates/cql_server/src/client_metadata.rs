//! Keeps a client from using the metadata of a prepared statement that a schema change or an upgrade has outdated.
//!
//! A statement id cannot change with the schema, because drivers fail if preparing again returns another id. Evicting the
//! statement is not enough either: the first client to prepare it again would hide the change from all others. So each
//! connection is answered Unprepared until it has prepared the current definition itself.
//!
//! That does not help if the type of a marker has changed, as when a table is created again. Most drivers answer Unprepared
//! by preparing again and sending the same bytes, and keep the old types. Such a statement is therefore Invalid until the
//! application prepares it again.

use crate::cache::BoundedCache;
use crate::clients::Client;
use crate::error::Error;
use crate::response::Metadata;
use crate::statement::{Generation, Plan, Statement, StatementId};
use cql_txn::{ColumnSpec, Type};
use std::cell::{Cell, RefCell};
use std::sync::Arc;

/// Statements tracked per connection. An evicted entry costs the client one more PREPARE.
const TRACKED_MAX: usize = 1024;

/// The most bytes, by [`Type::size`], of the marker types that a connection remembers.
const TYPE_BYTES_MAX: usize = 16 << 10;

/// The types for which a client encodes the values of a statement.
struct HeldTypes {
    types: Vec<Type>,
    /// The last generation of the statement that is known to take them.
    checked_at: Cell<Generation>,
}

fn markers(statement: &Statement) -> &[ColumnSpec] {
    if let Plan::Language(prepared) = statement.plan() { prepared.variables() } else { &[] }
}

/// Whether a value that is encoded as a `held` keeps its meaning as a `current`. ALTER TYPE renames fields and appends them.
fn keeps_meaning(held: &Type, current: &Type) -> bool {
    let (held_parts, parts) = (held.components(), current.components());
    if held_parts.is_empty() {
        return current.accepts(held);
    }
    held.option_id() == current.option_id()
        && held_parts.len() <= parts.len()
        && held_parts.into_iter().zip(parts).all(|(held, current)| keeps_meaning(held, current))
}

/// The statement metadata that one connection has received.
pub(crate) struct ClientMetadata {
    client: Arc<Client>,
    /// Those of the latest PREPARE of each statement with markers, or else of its first EXECUTE.
    held_types: RefCell<BoundedCache<StatementId, HeldTypes>>,
    /// The generation of the latest PREPARE of each statement that is redefined or selects `*`.
    prepared_at: BoundedCache<StatementId, Generation>,
    /// Whether the client has used an id that this connection could not serve, and so holds metadata of unknown age.
    was_unprepared: bool,
}

impl ClientMetadata {
    pub(crate) fn new(client: Arc<Client>) -> Self {
        let held_types = RefCell::new(BoundedCache::new(TRACKED_MAX, TYPE_BYTES_MAX));
        Self { client, held_types, prepared_at: BoundedCache::new(TRACKED_MAX, TRACKED_MAX), was_unprepared: false }
    }

    pub(crate) fn record_prepare(&mut self, statement: &Statement) {
        self.record_types(statement);
        if statement.is_redefined() || statement.selects_wildcard() {
            self.prepared_at.insert(statement.id(), statement.generation(), 1);
        }
    }

    pub(crate) fn record_unprepared(&mut self) {
        self.was_unprepared = true;
    }

    /// Fails if the markers or result columns changed after this connection prepared `statement`.
    pub(crate) fn check(&self, statement: &Statement) -> Result<(), Error> {
        let is_tracked = markers(statement).is_empty() || self.check_types(statement)?;
        if statement.is_redefined() {
            self.require_prepare(statement)?;
        }
        if !is_tracked {
            self.record_types(statement);
        }
        Ok(())
    }

    fn record_types(&self, statement: &Statement) {
        let types = Vec::from_iter(markers(statement).iter().map(|marker| marker.ty.clone()));
        if !types.is_empty() {
            let bytes = types.iter().map(Type::size).sum();
            let held = HeldTypes { types, checked_at: Cell::new(statement.generation()) };
            self.held_types.borrow_mut().insert(statement.id(), held, bytes);
        }
    }

    /// Fails if the client's values would be misread. Returns whether its types are known.
    fn check_types(&self, statement: &Statement) -> Result<bool, Error> {
        let all = self.held_types.borrow();
        let Some(held) = all.get(&statement.id()) else { return Ok(false) };
        if held.checked_at.get() == statement.generation() {
            return Ok(true);
        }
        match held.types.iter().zip(markers(statement)).find(|(held, marker)| !keeps_meaning(held, &marker.ty)) {
            Some((held, marker)) if self.keeps_old_types() => Err(Error::Invalid(format!(
                "the type of {} has changed since the statement was prepared as one with {}, so its bound value would be \
                 misread; prepare the statement again, or restart the application",
                marker.name,
                held.cql_name()
            ))),
            _ => {
                held.checked_at.set(statement.generation());
                Ok(true)
            }
        }
    }

    /// gocql, whose name is empty in some builds, encodes the values again after Unprepared. With the client of accordd,
    /// the application encodes them.
    fn keeps_old_types(&self) -> bool {
        let state = self.client.state();
        !state
            .options
            .get("DRIVER_NAME")
            .is_some_and(|name| name.is_empty() || name.contains("gocql") || name.starts_with("accordd"))
    }

    /// Checks an EXECUTE and chooses the metadata of its result. `held` is the result metadata id that version 5 sends.
    pub(crate) fn for_execute(
        &self,
        statement: &Statement,
        held: Option<&[u8]>,
        skip: bool,
    ) -> Result<Metadata, Error> {
        self.check(statement)?;
        Ok(match held {
            Some(held) if held != statement.result_metadata_id() => Metadata::Changed,
            _ if !skip => Metadata::Full,
            Some(_) => Metadata::Skipped,
            // Some drivers keep their first metadata when they prepare again, but use what a result carries.
            None if statement.is_redefined() => Metadata::Full,
            None if statement.selects_wildcard() => {
                // The table may have changed before a restart or an eviction, which leaves no trace in the cache.
                self.require_prepare(statement)?;
                if self.was_unprepared { Metadata::Full } else { Metadata::Skipped }
            }
            None => Metadata::Skipped,
        })
    }

    fn require_prepare(&self, statement: &Statement) -> Result<(), Error> {
        match self.prepared_at.get(&statement.id()) {
            Some(generation) if *generation >= statement.defined_at() => Ok(()),
            _ => Err(Error::Unprepared(statement.id().to_vec())),
        }
    }
}
