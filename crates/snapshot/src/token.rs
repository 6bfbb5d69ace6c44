//! What the client of a snapshot carries, as the state of its transaction or in front of a paging state.
//!
//! ```text
//! 0x80 | length u32 | MessagePack of the fields
//! ```
//!
//! A token needs no MAC. Replicas read only at the time that they were told at the opening, the client port checks the
//! permissions of each statement, and the [binding](crate::binding) covers the role and the tables.

use crate::Error;
use crate::binding::{Binding, Definition};
use cql_txn::roles::{Need, Permission, Resource, Rights};
use cql_txn::{Build, Keyspace, Schema, Storage, Table};
use protocol::message::{SnapshotId, SnapshotLoss};
use protocol::{GroupSet, Hlc, TableId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// No other state of a transaction or of a SELECT starts with it.
const TAG: u8 = 0x80;

/// An open snapshot and its time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Point {
    /// The snapshot.
    pub id: SnapshotId,
    /// The snapshot's time. The snapshot has the transactions that execute below it.
    pub at: Hlc,
}

/// A snapshot that is about to be opened.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Draft {
    /// The snapshot's id.
    pub id: SnapshotId,
    /// The replication groups of its tables.
    pub groups: BTreeSet<u8>,
    tables: Vec<TableId>,
    binding: Option<Binding>,
}

impl Draft {
    /// A snapshot of the wanted tables, for the role with these `rights`. It must open after `schema` was current.
    pub fn new(
        schema: &Schema,
        rights: Option<&Rights>,
        is_wanted: impl Fn(&Keyspace, &Table) -> bool,
        random: u128,
    ) -> Self {
        let readable = Vec::from_iter(schema.tables().filter(|(keyspace, table)| is_wanted(keyspace, table)));
        let tables = Vec::from_iter(readable.iter().map(|(_, table)| table.id));
        let groups = readable.iter().map(|(keyspace, table)| keyspace.group_of(table)).collect();
        let id = SnapshotId { number: (random >> 64) as u64, secret: random as u64 };
        let binding = Binding {
            nonce: id.secret,
            role_id: rights.map(|rights| rights.actor().id),
            schema_version: schema.version,
            definitions: readable.iter().map(|(keyspace, table)| Definition::of(keyspace, table)).collect(),
        };
        Self { id: binding.id(id.number, &tables), groups, tables, binding: Some(binding) }
    }

    /// The token, once the snapshot has opened at this time in these groups.
    pub fn opened(&self, at: Hlc, groups: GroupSet) -> Token {
        Token { point: Point { id: self.id, at }, groups, tables: self.tables.clone(), binding: self.binding.clone() }
    }

    /// The token for the further pages of a local read. A moment is shared, so its id proves nothing about the token.
    pub fn at_moment(&self, point: Point) -> Token {
        Token { point, ..self.opened(point.at, self.groups.iter().copied().collect()) }
    }

    /// Whether a read-only transaction that starts now can read `table`. A later grant must not show the role older rows.
    pub fn is_readable(rights: Option<&Rights>, keyspace: &Keyspace, table: &Table) -> bool {
        // A view or a unique index has the permissions of its base.
        let name = table.view().map_or(&*table.name, |view| view.base);
        let need = || Need::new(Permission::Select, &Resource::Table(keyspace.name.clone(), name.to_owned()));
        table.storage() == Storage::Accord
            && table.build() == Build::Done
            && Keyspace::staged_by(&keyspace.name).is_none()
            && rights.is_none_or(|rights| rights.check(&need()).is_ok())
    }
}

/// An open snapshot, and what may be read in it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Token {
    /// The snapshot.
    pub point: Point,
    /// The replication groups that had enough replicas at the opening.
    groups: GroupSet,
    /// The tables that had all their rows before the opening, and that the role could read. TRUNCATE changes an id.
    tables: Vec<TableId>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    binding: Option<Binding>,
}

impl Token {
    /// Whether the snapshot has an origin, so that its client may repeat requests.
    pub fn has_origin(&self) -> bool {
        self.binding.is_some()
    }

    /// The version of the schema at the opening, if the token has it.
    pub fn schema_version(&self) -> Option<u64> {
        self.binding.as_ref().map(|binding| binding.schema_version)
    }

    /// Fails if another role has opened the snapshot. Where logins are off, every client may read everything.
    pub fn check_role(&self, rights: Option<&Rights>) -> Result<(), Error> {
        match (self.binding.as_ref().and_then(|binding| binding.role_id), rights) {
            (Some(owner), Some(rights)) if owner != rights.actor().id => Err(Error::OtherRole),
            _ => Ok(()),
        }
    }

    /// Fails unless the snapshot has the rows of `table`, and they mean what they meant at the opening.
    /// Returns the ids of the columns that were added since, which a statement must not read.
    pub fn check(&self, keyspace: &Keyspace, table: &Table) -> Result<Vec<u16>, Error> {
        let changed = Error::Lost(SnapshotLoss::TableChanged);
        let Some(index) = self.tables.iter().position(|id| *id == table.id) else { return Err(changed) };
        if !self.groups.contains(keyspace.group_of(table)) {
            return Err(Error::Lost(SnapshotLoss::Unknown));
        }
        let Some(binding) = &self.binding else { return Ok(Vec::new()) };
        let definition = binding.definitions[index];
        if !definition.describes(keyspace, table) {
            return Err(changed);
        }
        Ok(table.visible_columns().map(|column| column.id).filter(|id| *id > definition.last_column).collect())
    }

    fn is_intact(&self) -> bool {
        let id = self.point.id;
        match &self.binding {
            Some(binding) => {
                binding.definitions.len() == self.tables.len()
                    && (id == SnapshotId::of_moment(self.point.at) || binding.id(id.number, &self.tables) == id)
            }
            None => !Binding::is_required(id) && !id.is_of_statements(),
        }
    }

    /// Whether `state` is meant to start with a token.
    pub fn starts(state: &[u8]) -> bool {
        state.first() == Some(&TAG)
    }

    /// The token, followed by `rest`.
    pub fn encode(&self, rest: &[u8]) -> Vec<u8> {
        let fields = encoded(self);
        [&[TAG][..], &(fields.len() as u32).to_be_bytes(), &fields, rest].concat()
    }

    /// The token at the start of `state`, and the bytes after it. `None` if it is damaged, or its client has changed it.
    pub fn decode(state: &[u8]) -> Option<(Self, &[u8])> {
        let (length, rest) = state.strip_prefix(&[TAG])?.split_first_chunk()?;
        let (fields, rest) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
        Some((rmp_serde::from_slice(fields).ok().filter(Self::is_intact)?, rest))
    }
}

pub(crate) fn encoded(value: &impl Serialize) -> Vec<u8> {
    rmp_serde::to_vec(value).expect("serializing to memory cannot fail")
}

#[cfg(test)]
mod tests {
    use super::*;
    use cql_txn::{Column, ColumnKind, Type};

    #[test]
    fn a_token_keeps_its_bytes_and_a_truncated_one_is_refused() {
        let point = Point { id: SnapshotId { number: 1, secret: 2 }, at: Hlc(3) };
        let token = Token { point, groups: GroupSet::from_iter([2]), tables: vec![TableId(5)], binding: None };
        let bytes = token.encode(b"p");
        assert_eq!(bytes, b"\x80\0\0\0\x0d\x93\x92\x92\x01\x02\x03\x94\x04\0\0\0\x91\x05p");
        assert_eq!(Token::decode(&bytes), Some((token, &b"p"[..])));
        assert!((0..bytes.len() - 1).all(|end| Token::decode(&bytes[..end]).is_none()));
    }

    fn opened() -> Token {
        let column = |id, name: &str, kind| Column { id, name: name.into(), ty: Type::Int, kind, descending: false };
        let columns = vec![column(0, "p", ColumnKind::PartitionKey), column(1, "v", ColumnKind::Regular)];
        let schema = Schema::of_local_tables([("k", "t", columns)].into_iter());
        Draft::new(&schema, None, |_, _| true, 7 << 96 | 2).opened(Hlc(3), GroupSet::from_iter([1]))
    }

    #[test]
    fn the_bytes_of_a_token_are_pinned() {
        let token = opened();
        let bytes = token.encode(b"");
        let pinned: [&[u8]; 3] = [
            b"\x80\0\0\0\x29\x94\x92\x92\xcf\0\0\0\x07\xb0\xd1\0\x06\xcf\x1f\xd2\x49\x7c\x06\xa5\x78\x3f\x03",
            b"\x94\x02\0\0\0\x91\x40",
            b"\x94\x02\xc0\0\x91\x92\x01\xce\xc5\x0d\xa5\xe2",
        ];
        assert_eq!(bytes, pinned.concat());
        assert_eq!(Token::decode(&bytes), Some((token, &b""[..])));
    }

    #[test]
    fn a_token_with_another_role_or_table_or_without_its_binding_is_refused() {
        let changes: [fn(&mut Token); 4] = [
            |token| token.binding.as_mut().unwrap().role_id = Some(1),
            |token| token.binding.as_mut().unwrap().definitions.clear(),
            |token| token.tables[0].0 += 1,
            |token| token.binding = None,
        ];
        for change in changes {
            let mut token = opened();
            change(&mut token);
            assert_eq!(Token::decode(&token.encode(b"")), None, "{token:?}");
        }
    }
}
