//! Resolves UNDROP and PURGE.

use super::{KEYSPACE_NAME_MAX, TABLE_NAME_MAX, check_name, keyspace_of, refuse_system};
use crate::ddl::{Ddl, Purge};
use cql_syntax::ast::{Dropped, Undo};
use cql_value::error::{Class, Error};

pub(super) fn resolve(statement: &Undo, current: Option<&str>) -> Result<Ddl, Error> {
    let names = |dropped: &Dropped| match dropped {
        Dropped::Table(table) => Ok((keyspace_of(table, current)?, Some(table.name.text.clone()))),
        Dropped::Keyspace(name) => Ok::<_, Error>((name.text.clone(), None)),
    };
    Ok(match statement {
        Undo::Undrop { dropped, to } => {
            match (dropped, to) {
                (Dropped::Table(_), Some(to)) => check_name(to, "table", TABLE_NAME_MAX, Class::Invalid)?,
                (Dropped::Keyspace(_), Some(to)) => {
                    check_name(to, "keyspace", KEYSPACE_NAME_MAX, Class::Invalid)?;
                    refuse_system(&to.text, to.at)?;
                }
                (_, None) => {}
            }
            let (keyspace, table) = names(dropped)?;
            Ddl::Undrop { keyspace, table, to: to.as_ref().map(|to| to.text.clone()) }
        }
        Undo::Purge { dropped, if_exists } => {
            let (keyspace, table) = names(dropped)?;
            Ddl::Purge(Purge::Named { keyspace, table, if_exists: *if_exists })
        }
        Undo::PurgeAll => Ddl::Purge(Purge::All),
    })
}
