//! Prints a policy.

use crate::verify_proof::time_text;
use protocol::Micros;
use quorum::hardened::{CUSTODIAN, Policy, Rules};
use std::fmt::Write;

pub(super) fn text(policy: &Policy, now: Micros) -> String {
    let mut text = format!("policy epoch {}\n", policy.epoch());
    for (node, member) in policy.members() {
        let state = if member.until == 0 { "revoked".to_owned() } else { format!("until {}", time_text(member.until)) };
        let _ = writeln!(text, "node {}  {}  {state}", node.0, member.address);
    }
    if let Some(moving) = policy.moving() {
        let _ = writeln!(text, "a move began in epoch {}; `accordd hardened move` finishes it", moving.since);
    }
    let clients = || policy.clients().iter().filter(|(id, _)| **id != CUSTODIAN);
    for (id, client) in clients() {
        let _ = writeln!(text, "client {id}  {}", client.name);
    }
    for (keyspace, table) in policy.definitions().tables() {
        let Some(rules) = policy.rules(table.id) else { continue };
        let (replicas, quorum) = (rules.replicas, rules.quorum());
        let _ =
            writeln!(text, "table {}.{}  quorum {quorum} of {replicas}  {}", keyspace.name, table.name, rules.options);
        for (client, grant) in clients().filter_map(|(id, client)| Some((client, rules.grants.get(id)?))) {
            let access = match (grant.read_until > now.0, grant.may_write(now)) {
                _ if grant.is_frozen => "is being revoked; `accordd hardened publish` finishes that".to_owned(),
                (_, true) => format!("may read and write until {}", time_text(grant.write_until / 1_000_000)),
                (true, false) => format!("may read until {}", time_text(grant.read_until / 1_000_000)),
                (false, false) => "has no access any more".to_owned(),
            };
            let _ = writeln!(text, "  {} {access}", client.name);
        }
    }
    text
}

/// The clients whose write access to some table has ended only by time, so that they can still backdate writes.
pub(super) fn ended_by_time(policy: &Policy, now: Micros) -> impl Iterator<Item = &str> {
    let has_ended = move |client: u32| {
        let mut grants =
            policy.definitions().tables().filter_map(|(_, table)| Some(policy.rules(table.id)?.grant(client)));
        grants.any(|grant| !grant.is_frozen && (1..=now.0).contains(&grant.write_until))
    };
    policy.clients().iter().filter(move |(id, _)| has_ended(**id)).map(|(_, client)| client.name.as_str())
}

/// The tables in which some partition may lack a quorum of valid members.
pub(super) fn without_quorum(policy: &Policy, now: Micros) -> impl Iterator<Item = String> {
    let invalid = policy.members().values().filter(|member| member.until <= now.0 / 1_000_000).count();
    let lacks = move |rules: &Rules| usize::from(rules.replicas).saturating_sub(invalid) < rules.quorum();
    let tables = policy.definitions().tables().filter(move |(_, table)| policy.rules(table.id).is_some_and(lacks));
    tables.map(|(keyspace, table)| format!("{}.{}", keyspace.name, table.name))
}
