//! Resolves the options of CREATE KEYSPACE and ALTER KEYSPACE.

use crate::ddl::Ddl;
use crate::resolve::refuse_system;
use crate::{Electorate, Layout, Replication, options};
use cql_syntax::ast::{AlterKeyspace, CreateKeyspace, Name, OptionValue, TableOption};
use cql_value::error::{At, Class, Error};
use std::collections::BTreeMap;

/// The options that a statement sets.
#[derive(Default)]
struct Given {
    replication: Option<Replication>,
    electorate: Option<Electorate>,
    durable_writes: Option<bool>,
}

pub(super) fn create(create: &CreateKeyspace) -> Result<Ddl, Error> {
    let Given { replication, electorate, durable_writes } = given(&create.name, &create.options)?;
    let Some(mut replication) = replication else {
        let class = if create.options.is_empty() { Class::Syntax } else { Class::Invalid };
        let message = "a keyspace needs WITH replication = {'class': 'SimpleStrategy', 'replication_factor': n}";
        return Err(Error::new(class, create.name.at, message));
    };
    let electorate = electorate.filter(|electorate| *electorate != Electorate::default());
    replication.layout = electorate.map(|electorate| Layout { group: 0, electorate });
    let (name, if_not_exists) = (create.name.text.clone(), create.if_not_exists);
    Ok(Ddl::CreateKeyspace { name, if_not_exists, replication, durable_writes: durable_writes.unwrap_or(true) })
}

pub(super) fn alter(alter: &AlterKeyspace) -> Result<Ddl, Error> {
    let Given { replication, electorate, durable_writes } = given(&alter.name, &alter.options)?;
    let (name, if_exists) = (alter.name.text.clone(), alter.if_exists);
    Ok(Ddl::AlterKeyspace { name, if_exists, replication, electorate, durable_writes })
}

fn given(keyspace: &Name, options: &[TableOption]) -> Result<Given, Error> {
    refuse_system(&keyspace.text, keyspace.at)?;
    let mut given = Given::default();
    for TableOption { name: Name { text, at }, value } in options {
        match (text.as_str(), value) {
            ("replication", OptionValue::Map(entries)) => given.replication = Some(replication(entries, *at)?),
            ("replication", _) => return Err(Error::syntax(*at, "keyspace option replication must be a map")),
            ("durable_writes", _) => {
                let invalid = || Error::syntax(*at, "keyspace option durable_writes must be true or false");
                given.durable_writes = Some(options::parse_boolean(&value.to_string()).ok_or_else(invalid)?);
            }
            ("fast_path", _) => {
                let usage =
                    "keyspace option fast_path must be 'simple' or a map such as {'size': 3, 'dcs': 'east,west'}";
                given.electorate = Some(electorate(value).ok_or_else(|| Error::config(*at, usage))?);
            }
            _ => return Err(Error::syntax(*at, format!("unknown keyspace option {text}"))),
        }
    }
    Ok(given)
}

/// A data centre in `dcs` may have a weight, as in `east:2`. The lowest weight is preferred.
fn electorate(value: &OptionValue) -> Option<Electorate> {
    let mut electorate = Electorate::default();
    let OptionValue::Map(entries) = value else {
        return value.to_string().eq_ignore_ascii_case("simple").then_some(electorate);
    };
    for (key, value) in entries {
        match key.as_str() {
            "size" => electorate.size = value.parse().ok().filter(|size| *size > 0)?,
            "dcs" => {
                let weighted = value.split(',').map(|entry| {
                    let (name, weight) = entry.split_once(':').unwrap_or((entry, "0"));
                    Some((weight.trim().parse::<u32>().ok()?, name.trim().to_owned()))
                });
                let mut weighted = weighted.collect::<Option<Vec<_>>>()?;
                weighted.sort_by_key(|(weight, _)| *weight);
                electorate.data_centres = weighted.into_iter().map(|(_, name)| name).collect();
            }
            _ => return None,
        }
    }
    Some(electorate)
}

fn replication(entries: &[(String, String)], at: At) -> Result<Replication, Error> {
    const FACTOR: &str = Replication::FACTOR;
    let refuse = |problem: &str| Error::config(at, format!("keyspace option replication: {problem}"));
    let mut options = BTreeMap::new();
    let (mut factor, mut data_centres) = (1, Vec::new());
    for (key, value) in entries {
        let value = if key == "class" { value.rsplit('.').next().unwrap_or(value) } else { value };
        if options.insert(key.clone(), value.to_owned()).is_some() {
            return Err(refuse(&format!("{key} is given twice")));
        }
        if key != "class" {
            let number = value.parse::<u8>().ok().filter(|number| *number > 0 || key != FACTOR);
            let number = number.ok_or_else(|| refuse(&format!("{key} must be a number from 1 to 255, not {value}")))?;
            if key == FACTOR { factor = number } else { data_centres.push(number) }
        }
    }
    let sum = data_centres.iter().copied().fold(0, u8::saturating_add);
    match (options.get("class").map(String::as_str), data_centres.is_empty()) {
        (Some("SimpleStrategy" | "NetworkTopologyStrategy"), true) => {
            options.entry(FACTOR.to_owned()).or_insert_with(|| factor.to_string());
            Ok(Replication { factor, options, layout: None })
        }
        (Some("NetworkTopologyStrategy"), _) if sum == 0 && !options.contains_key(FACTOR) => {
            Err(refuse("at least one data centre must have a replica"))
        }
        (Some("NetworkTopologyStrategy"), _) => Ok(Replication { factor: sum, options, layout: None }),
        (Some("SimpleStrategy"), _) => Err(refuse("SimpleStrategy takes only replication_factor")),
        (Some(class), _) => {
            Err(refuse(&format!("unknown class {class}; use SimpleStrategy or NetworkTopologyStrategy")))
        }
        (None, _) => Err(refuse("class is missing; add 'class': 'SimpleStrategy'")),
    }
}
