//! Transactions on the roles key. Their rules and messages are part of the body's format version.

use super::{Actor, Catalog};
use crate::{BLOB_VERSION, BodyKind, Bound, result};
use cql_schema::ddl::{ChangeKind, Ddl, apply_body};
use cql_schema::{SCHEMA_TABLE, Schema, decode_exactly, schema_key, stored_version};
use cql_syntax::roles::{RoleChange, Secret};
use cql_value::error::{At, Error};
use protocol::{Blob, Bytes, Execution, Key, TableId, Token, TxnKind};
use serde::{Deserialize, Serialize};

/// The table id under which the roles are stored.
pub const ROLES_TABLE: TableId = TableId(1);

/// The maximum size of the encoded catalog, which every change rewrites.
const CATALOG_MAX_BYTES: usize = 2 << 20;

/// The key that stores the roles. It has the token of the schema key, so one store applies a change to both at once.
pub fn roles_key(largest_group: u8) -> Key {
    Key::with_token(largest_group, Token(0), ROLES_TABLE, b"roles")
}

/// The body of a transaction on the roles.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Command {
    /// Returns one cell: the encoded catalog if it is newer than this version, and null otherwise.
    ReadIfNewer(u64),
    /// Creates the role `admin` with this hash. It is rejected if the cluster already has roles.
    CreateAdmin(Secret),
    /// Makes `admin` a superuser that can log in, with this hash.
    ResetAdmin(Secret),
    /// Makes a change if the actor is authorised at the transaction's place in the order.
    Change(Actor, RoleChange),
    /// Runs a DDL body and updates the grants on its keyspace or table atomically. The actor becomes the owner.
    Ddl(Option<Actor>, Blob),
    /// Like `Change`, for a grant on hardened tables, which the stored schema lacks. The client port has checked that they
    /// exist.
    ChangeHardened(Actor, RoleChange),
    /// A GRANT or REVOKE in a keyspace, which records whether the grant covers hardened tables. The flag says that the
    /// client port has found such tables there.
    ChangeGrant(Actor, RoleChange, bool),
}

impl Command {
    /// The transaction that runs this command.
    pub fn bind(&self, largest_group: u8) -> Bound {
        let is_read = matches!(self, Self::ReadIfNewer(_));
        let uses_schema =
            matches!(self, Self::Change(..) | Self::Ddl(..) | Self::ChangeHardened(..) | Self::ChangeGrant(..));
        let bytes = rmp_serde::to_vec(self).expect("encoding a role command into a vector cannot fail");
        Bound {
            kind: if is_read { TxnKind::Read } else { TxnKind::Write },
            keys: uses_schema
                .then(|| schema_key(largest_group))
                .into_iter()
                .chain([roles_key(largest_group)])
                .collect(),
            body: Blob { kind: BodyKind::Roles.tag(), version: BLOB_VERSION, bytes: bytes.into() },
            ephemeral_candidate: is_read,
            immediate_result: None,
            projection: None,
            unguarded: Vec::new(),
            program: None,
            warnings: Vec::new(),
        }
    }
}

/// What a replica sends the coordinator for the roles key.
pub(crate) fn read(body: &Blob, stored: &[u8]) -> Vec<u8> {
    match (decode_exactly(&body.bytes), stored_version(stored)) {
        (Some(Command::ReadIfNewer(known)), Some(version)) if version <= known => Vec::new(),
        _ => stored.to_vec(),
    }
}

pub(crate) fn execute(body: &Blob, at: protocol::Timestamp, data: &[(Key, Bytes)]) -> Result<Execution, Error> {
    let malformed = || Error::server("the role command is malformed");
    let find = |table| data.iter().find(|(key, _)| key.table == table).ok_or_else(malformed);
    let schema = || find(SCHEMA_TABLE).and_then(|(key, stored)| Schema::of_stored(key, stored));
    let (key, stored) = find(ROLES_TABLE)?;
    let old = if stored.is_empty() { Catalog::default() } else { Catalog::decode(stored)? };
    let mut new = Catalog { version: old.version + 1, ..old.clone() };
    let mut execution = Execution { writes: Vec::new(), result: result::void(&[]) };
    let command = decode_exactly(&body.bytes).ok_or_else(malformed)?;
    match &command {
        Command::ReadIfNewer(_) => execution.result = one_cell((!stored.is_empty()).then_some(&stored[..])),
        Command::CreateAdmin(_) if old.version > 0 => {
            return Err(Error::invalid(At::NOWHERE, "the cluster already has roles"));
        }
        Command::CreateAdmin(hash) | Command::ResetAdmin(hash) => new = old.clone().with_admin(hash.clone()),
        Command::Change(actor, change) | Command::ChangeHardened(actor, change) => {
            old.rights(actor).ok_or_else(|| actor.revoked())?.check_change(change, &old)?;
            let schema = if matches!(command, Command::Change(..)) { Some(schema()?) } else { None };
            execution.result = result::void(new.apply(actor, change, schema.as_ref())?.as_slice());
        }
        Command::ChangeGrant(actor, change, has_hardened_tables) => {
            let rights = old.rights(actor).ok_or_else(|| actor.revoked())?;
            rights.check_change(change, &old)?;
            let warning = new.change_grant(&rights, change, &schema()?, *has_hardened_tables)?;
            execution.result = result::void(warning.as_slice());
        }
        Command::Ddl(actor, ddl) => {
            let (mut schema, change) = apply_body(&schema()?, ddl)?;
            match Ddl::decode(&ddl.bytes) {
                _ if change.kind == ChangeKind::Nothing => {}
                Some(Ddl::RenameTable { keyspace, name, to, .. }) => new.follow_rename(&keyspace, name, to),
                _ => new.follow_schema(actor.as_ref(), &change),
            }
            if change.kind != ChangeKind::Nothing {
                schema.stamp(&change, at);
                let (key, stored) = find(SCHEMA_TABLE)?;
                execution.writes.push((key.clone(), schema.write_after(stored, ddl)));
            }
            execution.result = result::schema(&change, schema.version);
        }
    }
    if new.roles != old.roles {
        let bytes = new.encode();
        if bytes.len() > CATALOG_MAX_BYTES.max(stored.len()) && !matches!(command, Command::ResetAdmin(_)) {
            let message = format!("roles and grants would exceed {CATALOG_MAX_BYTES} bytes; drop or revoke some first");
            return Err(Error::invalid(At::NOWHERE, message));
        }
        execution.writes.push((key.clone(), bytes.into()));
    }
    Ok(execution)
}

fn one_cell(value: Option<&[u8]>) -> Blob {
    let mut out = result::begin(&[]);
    result::put_rows_head(&mut out, 1, 1);
    result::put_value(&mut out, value);
    result::blob(out)
}
