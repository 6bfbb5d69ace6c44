//! Checks that the coordinator makes before it submits a DDL statement, which depend on the cluster version.
//!
//! During a rolling upgrade a statement must not succeed on one node and fail on the next, so version 1 accepts all that
//! the first release accepts. These checks are not part of the DDL format and may change between builds.

use super::{Ddl, TableChange, TypeChange, ViewChange, invalid};
use crate::{Column, Commented, Keyspace, Schema, Setting, Storage, Table, TransactionalMode, options};
use cql_value::Type;
use cql_value::error::{At, Class, Error};
use protocol::TableId;
use std::collections::BTreeMap;

/// Keyspaces whose reads the client port answers itself, which would hide the user's tables.
const RESERVED_KEYSPACES: [&str; 3] = ["accord", "system_distributed", "system_views"];

impl Ddl {
    pub(super) fn validate(&self, schema: &Schema) -> Result<(), Error> {
        if let Self::Retaining(removal, _) = self {
            return removal.validate(schema);
        }
        self.validate_storage(schema)?;
        self.validate_v2(schema)
    }

    /// The table that the statement alters, truncates or drops.
    fn target<'s>(&self, schema: &'s Schema) -> Option<(&'s Keyspace, &'s Table)> {
        match self {
            Self::AlterTable { keyspace, name, .. }
            | Self::RenameTable { keyspace, name, .. }
            | Self::Truncate { keyspace, name }
            | Self::CreateIndex { keyspace, table: name, .. }
            | Self::Comment { keyspace, subject: Commented::Column(name, _), .. }
            | Self::DropTable { keyspace, name, .. } => {
                schema.keyspaces.get(keyspace).zip(schema.table(keyspace, name))
            }
            _ => None,
        }
    }

    /// The id and replication group of the quorum table that the statement makes transactional.
    pub fn leaves_quorum(&self, schema: &Schema) -> Option<TableId> {
        let (_, table) = self.target(schema).filter(|(_, table)| table.storage() == Storage::Quorum)?;
        (self.new_mode() == Some(TransactionalMode::Full)).then_some(table.id)
    }

    fn new_mode(&self) -> Option<TransactionalMode> {
        if let Self::AlterTable { change: TableChange::With { mode, .. }, .. } = self { *mode } else { None }
    }

    fn validate_storage(&self, schema: &Schema) -> Result<(), Error> {
        let is_hardened = |table: &&Table| table.storage() == Storage::Hardened;
        let hardened = match self {
            Self::DropKeyspace { name, .. } => {
                schema.keyspaces.get(name).and_then(|keyspace| keyspace.tables.values().find(is_hardened))
            }
            Self::CreateTable { keyspace, table, if_not_exists: false } => schema.table(keyspace, &table.name),
            Self::View { keyspace, name, .. } => schema.table(keyspace, name),
            Self::Undrop { keyspace, table: Some(table), to } => schema.table(keyspace, to.as_ref().unwrap_or(table)),
            Self::RenameTable { keyspace, name, to, .. } => {
                [name, to].into_iter().filter_map(|name| schema.table(keyspace, name)).find(is_hardened)
            }
            _ => self.target(schema).map(|(_, table)| table),
        };
        if let Some(table) = hardened.filter(is_hardened) {
            let message = format!("table {} is hardened; only `accordd hardened ddl` can change it", table.name);
            return Err(Error::new(Class::Unauthorized, At::NOWHERE, message));
        }
        let table =
            if let Self::CreateTable { table, .. } = self { Some(table) } else { self.target(schema).map(|of| of.1) };
        if let Some((feature, table)) = self.transactional_feature().zip(table)
            && table.storage() != Storage::Accord
        {
            return Err(invalid(format!(
                "{feature} needs transactional_mode = 'full', which table {} lacks",
                table.name
            )));
        }
        if let Some((_, table)) = self.target(schema).filter(|(_, table)| table.mode_change().is_some())
            && self.new_mode() == Some(TransactionalMode::Off)
        {
            let name = &table.name;
            return Err(invalid(format!("table {name} is changing to 'full', and that cannot be cancelled")));
        }
        let is_transactional =
            self.target(schema).is_some_and(|(_, table)| table.storage() == Storage::Accord && !table.has_counters());
        if is_transactional && self.new_mode() == Some(TransactionalMode::Off) {
            return Err(invalid(
                "a transactional table cannot become a quorum table, because the two order their writes differently; \
                 create a table with transactional_mode = 'off' and copy the rows"
                    .to_owned(),
            ));
        }
        Ok(())
    }

    /// Validates the statement for the schema of hardened tables, and applies it.
    pub fn apply_signed(&self, schema: &Schema) -> Result<Schema, Error> {
        if self.sets_fast_path() {
            return Err(invalid("fast_path is not supported for hardened tables".to_owned()));
        }
        if matches!(self, Self::CreateIndex { .. }) {
            return Err(invalid(
                "a hardened table cannot have an index, because a lying replica could leave rows out of it".to_owned(),
            ));
        }
        if matches!(self, Self::Comment { subject, .. } if !matches!(subject, Commented::Column(..))) {
            return Err(invalid("the policy holds comments only on hardened tables and their columns".to_owned()));
        }
        if let Some(feature) = self.v7_feature() {
            return Err(invalid(format!("{feature} is not supported for hardened tables")));
        }
        if self.has_checks() {
            return Err(invalid(
                "a hardened table cannot have constraints, because only clients could enforce them".to_owned(),
            ));
        }
        self.validate_v2(schema)?;
        let (mut next, _) = super::apply_ddl(schema, &self.with_strict_as_default().with_v2_order())?;
        if let Self::AlterKeyspace { name, .. } = self
            && let Some((old, new)) = schema.keyspaces.get(name).zip(next.keyspaces.get_mut(name))
        {
            let factor = old.replication.factor;
            if new.replication.factor != factor {
                return Err(invalid(format!(
                    "hardened keyspace {name} has {factor} replicas in all, and only their data centres can change"
                )));
            }
            new.replication.layout.clone_from(&old.replication.layout);
        }
        Ok(next)
    }

    /// A CREATE of an existing object is not validated, so an application that replays its schema at startup keeps
    /// starting after an upgrade.
    fn validate_v2(&self, schema: &Schema) -> Result<(), Error> {
        match self {
            Self::CreateKeyspace { name, .. } | Self::Undrop { table: None, to: Some(name), .. }
                if RESERVED_KEYSPACES.contains(&name.as_str()) && !schema.keyspaces.contains_key(name) =>
            {
                let message = format!("keyspace name {name} is reserved for system tables; choose another name");
                Err(Error::new(Class::Unauthorized, At::NOWHERE, message))
            }
            Self::CreateTable { keyspace, table, .. } if schema.table(keyspace, &table.name).is_none() => {
                check_columns(&table.columns)?;
                let given = table.options.iter().filter(|(name, _)| options::is_known(name));
                check_options(&given.map(|(name, text)| (name.clone(), text.clone())).collect(), BTreeMap::new())?;
                check_unique_id(table, schema)
            }
            Self::AlterTable {
                change: TableChange::Add { columns, .. } | TableChange::AddChecked { columns, .. },
                ..
            } => check_columns(columns),
            Self::AlterTable { keyspace, name, change: TableChange::With { options, .. }, .. } => {
                let current = schema.table(keyspace, name).map(|table| table.options.clone());
                check_options(options, current.unwrap_or_default())
            }
            Self::View {
                keyspace,
                name,
                change:
                    change @ (ViewChange::Create { view: Table { options, .. }, .. } | ViewChange::Alter { options, .. }),
                ..
            } => {
                let current = schema.table(keyspace, name).map(|view| view.options.clone());
                if let (ViewChange::Create { view, .. }, None) = (change, &current) {
                    check_unique_id(view, schema)?;
                }
                let given = options.iter().filter(|(name, _)| options::is_known(name));
                check_options(
                    &given.map(|(name, text)| (name.clone(), text.clone())).collect(),
                    current.unwrap_or_default(),
                )
            }
            Self::CreateType { ty, .. } if schema.user_type(&ty.keyspace, &ty.name).is_none() => {
                ty.fields.iter().try_for_each(|(name, field)| check_field(name, field))
            }
            Self::AlterType { change: TypeChange::Add { name, ty, .. }, .. } => check_field(name, ty),
            _ => Ok(()),
        }
    }
}

fn check_options(given: &BTreeMap<String, String>, mut current: BTreeMap<String, String>) -> Result<(), Error> {
    given.iter().try_for_each(|(name, text)| options::parse(name, text).map(drop))?;
    let bounds = ["min_index_interval", "max_index_interval"];
    current.extend(given.clone());
    let settings = BTreeMap::from_iter(options::settings(&current));
    match bounds.map(|name| &settings[name]) {
        [Setting::Int(min), Setting::Int(max)] if min > max && bounds.iter().any(|name| given.contains_key(*name)) => {
            Err(Error::config(At::NOWHERE, format!("max_index_interval {max} is less than min_index_interval {min}")))
        }
        _ => Ok(()),
    }
}

fn check_unique_id(table: &Table, schema: &Schema) -> Result<(), Error> {
    let id_of = |table: &Table| options::parse("id", table.options.get("id")?).ok();
    let Some(id) = id_of(table) else { return Ok(()) };
    let mut tables = schema.keyspaces.values().flat_map(|keyspace| keyspace.tables.values());
    match tables.find(|other| id_of(other).as_ref() == Some(&id)) {
        Some(other) => Err(invalid(format!("table {} already has id {id}; omit the id option", other.name))),
        None => Ok(()),
    }
}

fn check_field(name: &str, ty: &Type) -> Result<(), Error> {
    match ty {
        Type::User(_) => Err(invalid(format!(
            "field {name}: a user type inside another must be frozen; write frozen<{}>",
            ty.declaration()
        ))),
        _ => check_type(ty),
    }
}

fn check_columns(columns: &[Column]) -> Result<(), Error> {
    columns.iter().try_for_each(|column| check_type(&column.ty))
}

fn check_type(ty: &Type) -> Result<(), Error> {
    let components = ty.components();
    match ty {
        _ if matches!(ty.unfrozen(), Type::User(_)) => Ok(()),
        Type::Frozen(scalar) if components.is_empty() => Err(Error::syntax(
            At::NOWHERE,
            format!("only collections, tuples and user types can be frozen, not {}", scalar.declaration()),
        )),
        _ if components.contains(&&Type::Counter) => {
            Err(invalid(format!("type {} is invalid: a counter cannot be part of another type", ty.declaration())))
        }
        _ => components.into_iter().try_for_each(check_type),
    }
}
