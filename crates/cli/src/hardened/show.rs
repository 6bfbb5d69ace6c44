//! Prints a policy.

use crate::verify_proof::time_text;
use cql_txn::Keyspace;
use protocol::Micros;
use quorum::hardened::placement::{Sites, replica_sets};
use quorum::hardened::{CUSTODIAN, Policy, Rules};
use std::fmt::Write;

pub(super) fn text(policy: &Policy, sites: &Sites, now: Micros) -> String {
    let mut text = format!("policy epoch {}\n", policy.epoch());
    for (node, member) in policy.members() {
        let state = if member.until == 0 { "revoked".to_owned() } else { format!("until {}", time_text(member.until)) };
        let site = policy.body().placement.sites.get(node).map(|site| format!("  {}/{}", site.data_centre, site.rack));
        let _ = writeln!(text, "node {}  {}  {state}{}", node.0, member.address, site.unwrap_or_default());
    }
    if let Some(moving) = policy.moving() {
        let _ = writeln!(text, "a move began in epoch {}; `accordd hardened move` finishes it", moving.since);
    }
    let clients = || policy.clients().iter().filter(|(id, _)| **id != CUSTODIAN);
    for (id, client) in clients() {
        let _ = writeln!(text, "client {id}  {}", client.name);
    }
    for keyspace in policy.definitions().keyspaces.values() {
        text += &survival(policy, keyspace, sites);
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

/// The line that says which losses a keyspace survives.
fn survival(policy: &Policy, keyspace: &Keyspace, sites: &Sites) -> String {
    let survival = policy.body().ring(sites).survival(&keyspace.replication, policy.topology());
    let mut line = format!("keyspace {}  stays available after {}", keyspace.name, survival.largest_loss(0));
    for liars in 1..=survival.liars {
        let who = if liars == 1 { "a liar".to_owned() } else { format!("{liars} liars") };
        let _ = write!(line, "; with {who}, after {}", survival.largest_loss(liars));
    }
    line + "\n"
}

/// The lines of the keyspaces that survive other losses than `before`, if the members have several sites.
pub(super) fn changes_of_survival(before: Option<&Policy>, policy: &Policy, sites: &Sites) -> String {
    let mut text = String::new();
    if policy.body().ring(sites).is_uniform() {
        return text;
    }
    for keyspace in policy.definitions().keyspaces.values() {
        let line = survival(policy, keyspace, sites);
        let earlier = before.and_then(|of| Some(survival(of, of.definitions().keyspaces.get(&keyspace.name)?, sites)));
        if earlier.as_ref() != Some(&line) {
            text += &line;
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

/// The tables in which some partition lacks a quorum of valid members.
pub(super) fn without_quorum(policy: &Policy, now: Micros) -> impl Iterator<Item = String> {
    let lacks = move |rules: &Rules| {
        let mut shards = replica_sets(policy.topology(), rules.group);
        shards.any(|nodes| nodes.iter().filter(|node| policy.is_member(*node, now)).count() < rules.quorum())
    };
    let tables = policy.definitions().tables().filter(move |(_, table)| policy.rules(table.id).is_some_and(lacks));
    tables.map(|(keyspace, table)| format!("{}.{}", keyspace.name, table.name))
}
