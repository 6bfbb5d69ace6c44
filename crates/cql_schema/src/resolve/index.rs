//! Resolves CREATE INDEX and DROP INDEX.

use crate::ddl::Ddl;
use crate::resolve::{TABLE_NAME_MAX, check_name, keyspace_of};
use crate::{SIMILARITY_FUNCTION, Schema, VECTOR_TUNING};
use cql_syntax::ast::{CreateIndex, DropTable};
use cql_value::error::{Class, Error};
use cql_value::{Analyzer, Similarity};

pub(super) fn create(create: &CreateIndex, current: Option<&str>) -> Result<Ddl, Error> {
    let keyspace = keyspace_of(&create.table, current)?;
    let at = create.column.at;
    if let Some(name) = &create.name {
        check_name(name, "secondary index", TABLE_NAME_MAX, Class::Config)?;
    }
    let class = create.class.clone().filter(|class| !class.eq_ignore_ascii_case("legacy_local_table"));
    match class.as_deref().map(|class| class.rsplit('.').next().unwrap_or(class).to_ascii_lowercase()).as_deref() {
        None if !create.options.is_empty() => {
            return Err(Error::invalid(at, "only an index with USING 'sai' takes options"));
        }
        None | Some("sai" | "storageattachedindex") => {}
        Some("sasiindex") => return Err(Error::invalid(at, "SASI indexes are not supported; use 'sai'")),
        Some(_) => return Err(Error::config(at, "custom index classes are not supported; use 'sai'")),
    }
    for (name, value) in &create.options {
        match (&**name, &*value.to_ascii_lowercase()) {
            (name, "true" | "false") if Analyzer::is_option(name) => {}
            (name, _) if Analyzer::is_option(name) => {
                return Err(Error::invalid(
                    at,
                    format!("index option {name} must be 'true' or 'false', not '{value}'"),
                ));
            }
            (SIMILARITY_FUNCTION, measure) if Similarity::named(measure).is_some() => {}
            (SIMILARITY_FUNCTION, _) => {
                let message = format!("{name} must be 'cosine', 'dot_product' or 'euclidean', not '{value}'");
                return Err(Error::invalid(at, message));
            }
            (name, _) if VECTOR_TUNING.contains(&name) => {}
            _ => return Err(Error::config(at, format!("unknown index option {name}"))),
        }
    }
    Ok(Ddl::CreateIndex {
        keyspace,
        table: create.table.name.text.clone(),
        name: create.name.as_ref().map(|name| name.text.clone()),
        if_not_exists: create.if_not_exists,
        column: create.column.text.clone(),
        target: create.target,
        class,
        options: create.options.iter().cloned().collect(),
    })
}

pub(super) fn drop(drop: &DropTable, schema: &Schema, current: Option<&str>) -> Result<Ddl, Error> {
    let keyspace = keyspace_of(&drop.table, current)?;
    let name = drop.table.name.text.clone();
    let table = schema.keyspaces.get(&keyspace).and_then(|of| match of.index(&name) {
        Some((table, _)) => Some(table.name.clone()),
        None => Some(of.unique_index(&name)?.view()?.base.to_owned()),
    });
    Ok(Ddl::DropIndex { keyspace, table, name, if_exists: drop.if_exists })
}
