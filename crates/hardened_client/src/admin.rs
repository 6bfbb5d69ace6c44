//! The administrator's changes to the policy.

mod placing;

use auth::{AdminSecret, ClusterId, PublicKeys};
use cql_txn::ast::{AlterTable, Alteration, CreateTable, OptionValue, StatementKind};
use cql_txn::{Action, Ddl, Schema, TableChange, Type};
use protocol::{Bytes, GROUP_MAX, Micros, NodeId, TableId, paranoid};
use quorum_protocol::hardened::placement::{Placement, Sites};
use quorum_protocol::hardened::policy::{Body, POLICY_MAX};
use quorum_protocol::hardened::{CUSTODIAN, Client, Grant, Member, Moving, Options, Policy, Rules};
use std::collections::BTreeMap;

/// With fewer replicas, none may be Byzantine.
const REPLICAS_MIN: u8 = 4;

const NAME_MAX: usize = 64;

/// No other client can have this name.
const CUSTODIAN_NAME: &str = "(administrator)";

/// A policy lists this many of the most recently retired keys.
const RETIRED_KEYS_MAX: usize = 256;

/// The next policy, before it is signed.
#[derive(Clone, Debug)]
pub struct Draft {
    body: Body,
    schema: Schema,
    /// The sites as the administrator knows them. They are signed only if the draft `may_place`.
    sites: Sites,
    /// Whether the members can follow a placement.
    may_place: bool,
}

impl Draft {
    /// The first policy of a cluster.
    pub fn new(cluster: ClusterId, members: BTreeMap<NodeId, Member>) -> Self {
        let schema = Schema::hardened(members.len().min(GROUP_MAX) as u8);
        let body = Body {
            cluster: Bytes::copy_of(&cluster.0),
            epoch: 1,
            members,
            clients: BTreeMap::new(),
            tables: BTreeMap::new(),
            schema: Bytes::default(),
            moving: None,
            placement: Placement::default(),
        };
        Self { body, schema, sites: Sites::new(), may_place: false }
    }

    /// The policy that follows `policy`.
    pub fn after(policy: &Policy) -> Self {
        Self {
            body: Body { epoch: policy.epoch() + 1, ..policy.body().clone() },
            schema: Schema::clone(policy.definitions()),
            sites: policy.body().placement.sites.clone(),
            may_place: !policy.body().placement.is_empty(),
        }
    }

    /// The tables, clients and grants of `policy` on the members of this draft, with an epoch above `epoch`. A key that
    /// `policy` has revoked or retired is revoked. Fails if there are too few members.
    pub fn taking_over(self, policy: &Policy, epoch: u64) -> Result<Self, String> {
        let mut draft = Self::after(policy);
        let count = self.body.members.len();
        if let Some(rules) = draft.body.tables.values().find(|rules| usize::from(rules.replicas) > count) {
            return Err(format!("a table has {} replicas, but there are only {count} nodes", rules.replicas));
        }
        for old in std::mem::replace(&mut draft.body.members, self.body.members).into_values() {
            if old.until == 0 && draft.body.members.values().all(|member| member.keys != old.keys) {
                draft.retire(old.keys);
            }
        }
        for member in draft.body.members.values_mut() {
            let is_retired = policy.body().placement.retired_keys.contains(&member.keys);
            if is_retired || policy.members().values().any(|old| old.until == 0 && old.keys == member.keys) {
                member.until = 0;
            }
        }
        draft.body.moving = None;
        draft.sites = self.sites;
        draft.may_place = self.may_place;
        draft.place_on_new_members()?;
        draft.body.epoch = draft.body.epoch.max(epoch + 1);
        draft.schema.largest_group = self.schema.largest_group;
        draft.change(None, |_| {})?;
        Ok(draft)
    }

    /// Signs the policy. Fails if it is too large.
    pub fn sign(mut self, admin: &AdminSecret) -> Result<Policy, String> {
        paranoid!(
            self.body.tables.values().all(|rules| rules.version <= self.body.epoch),
            "a table's version is an epoch that has been reached, so that no later change repeats it"
        );
        self.body.placement.sites = self.signed_sites();
        if !self.may_place {
            self.body.placement.retired_keys.clear();
        }
        let message = self.body.into_message(&self.schema);
        let signed = [&admin.sign(&message), &message[..]].concat();
        if signed.len() > POLICY_MAX {
            return Err(format!("the policy would have {} bytes; the limit is {POLICY_MAX}", signed.len()));
        }
        Policy::open(&signed, &admin.public(), None).map_err(str::to_owned)
    }

    /// Runs a statement that creates, alters, truncates or drops a keyspace, type or table. Returns its warnings. A new
    /// keyspace goes to the sites of [`Self::with_sites`].
    pub fn ddl(&mut self, text: &str) -> Result<Vec<String>, String> {
        let mut parsed = cql_txn::parse(text).map_err(|error| error.to_string())?;
        let options = match &mut parsed.kind {
            StatementKind::CreateTable(create) => Some(take_options(create)?),
            StatementKind::AlterTable(AlterTable { change: Alteration::With(options), .. })
                if options.iter().any(|option| option.name.text.starts_with("hardened")) =>
            {
                return Err("hardened and hardened_options cannot change; create a new table".to_owned());
            }
            StatementKind::AlterTable(AlterTable { change: Alteration::Drop { timestamp: Some(_), .. }, .. }) => {
                return Err(
                    "DROP removes all values of a hardened column, also newer ones; remove USING TIMESTAMP".into()
                );
            }
            _ => None,
        };
        let prepared = cql_txn::prepare(&parsed, &self.schema, None).map_err(|error| error.to_string())?;
        let Action::Ddl(ddl) = prepared.action() else {
            return Err("only CREATE, ALTER, TRUNCATE and DROP change the policy; qualify names with a keyspace".into());
        };
        if matches!(ddl, Ddl::AlterTable { change: TableChange::With { mode: Some(_), .. }, .. }) {
            return Err("a hardened table has no transactional_mode".to_owned());
        }
        if let Some(why) = ddl.misleading_clause(&self.schema) {
            return Err(why);
        }
        let mut warnings = ddl.warnings();
        let mut next =
            self.with_group(ddl, &mut warnings)?.apply_signed(&self.schema).map_err(|error| error.to_string())?;
        if let Ddl::CreateTable { keyspace, table, .. } = ddl
            && options.is_some_and(|options| options.is_serial)
            && self.schema.table(keyspace, &table.name).is_none()
            && let Some(created) = next.keyspaces.get_mut(keyspace).and_then(|of| of.tables.get_mut(&table.name))
        {
            created.make_serial();
        }
        if let Ddl::CreateKeyspace { .. } = ddl {
            for keyspace in next.keyspaces.values().filter(|of| !self.schema.keyspaces.contains_key(&of.name)) {
                if keyspace.replication.factor < REPLICAS_MIN {
                    let name = &keyspace.name;
                    warnings
                        .push(format!("keyspace {name} can have no table, because that needs {REPLICAS_MIN} replicas"));
                }
            }
        }
        let mut tables = BTreeMap::new();
        for (keyspace, table) in next.tables() {
            let replicas = keyspace.replication.factor;
            if replicas < REPLICAS_MIN {
                let name = &keyspace.name;
                return Err(format!(
                    "a hardened table needs {REPLICAS_MIN} replicas, but keyspace {name} has {replicas}"
                ));
            }
            if let Some(column) = table.columns.iter().find(|column| column.ty == Type::Counter) {
                return Err(format!("column {}: a hardened table cannot have type counter; use bigint", column.name));
            }
            // TRUNCATE gives the table a new id, so find it by its name.
            let before = self.schema.table(&keyspace.name, &table.name);
            let mut rules = before.and_then(|before| self.body.tables.get(&before.id)).cloned().unwrap_or_else(|| {
                let group = keyspace.replication.group();
                Rules { version: 0, replicas, group, options: options.unwrap_or_default(), grants: BTreeMap::new() }
            });
            if before != Some(table) {
                rules.version = self.body.epoch;
            }
            tables.insert(table.id, rules);
        }
        self.list_groups_of(&next)?;
        warnings.extend(ddl.feed_warning(&self.schema));
        self.schema = next;
        self.body.tables = tables;
        Ok(warnings)
    }

    /// Adds a client without any access, and returns its id.
    pub fn add_client(&mut self, name: &str, keys: &PublicKeys) -> Result<u32, String> {
        let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "_-".contains(letter);
        if !(1..=NAME_MAX).contains(&name.len()) || !name.chars().all(is_plain) {
            return Err(format!("a client's name has 1 to {NAME_MAX} letters, digits, '_' or '-'"));
        }
        if self.client(name).is_ok() {
            return Err(format!("client {name} already exists; a new key needs a new name"));
        }
        let id = self.body.clients.last_key_value().map_or(1, |(last, _)| last + 1);
        self.body.clients.insert(id, Client { name: name.to_owned(), keys: keys.encode().into() });
        Ok(id)
    }

    /// Lets a client read, and optionally write, the tables of `scope` before `until`. `scope` is `keyspace` or
    /// `keyspace.table`.
    pub fn grant(
        &mut self,
        client: &str,
        scope: &str,
        may_write: bool,
        (now, until): (Micros, Micros),
    ) -> Result<(), String> {
        let client = self.client(client).map_err(|why| format!("{why}; create it with add-client"))?;
        self.change(Some(scope), |rules| {
            let grant = rules.grants.entry(client).or_default();
            grant.read_until = until.0;
            if may_write {
                grant.write_until = until.0;
                grant.is_frozen = false;
            } else {
                end_writing(grant, now);
            }
        })
    }

    /// Begins to revoke a client's write access to the tables of `scope`, or to all tables, without a clock. A
    /// [`super::Rollout`] countersigns its writes and ends the revocation.
    pub fn freeze(&mut self, client: &str, scope: Option<&str>, admin: &AdminSecret) -> Result<(), String> {
        let client = self.client(client)?;
        self.freeze_grants(scope, admin, |holder, _| holder == client)
    }

    /// Like [`Self::freeze`], for all write access that has ended by time before `now`. The holder of such a key can still
    /// sign a write with an earlier timestamp, which no replica or reader can tell from one that was made in time.
    pub fn freeze_expired(&mut self, now: Micros, admin: &AdminSecret) -> Result<(), String> {
        self.freeze_grants(None, admin, |_, grant| grant.write_until <= now.0)
    }

    /// Freezes the grants of write access that `is_chosen` accepts with the id of their client.
    fn freeze_grants(
        &mut self,
        scope: Option<&str>,
        admin: &AdminSecret,
        is_chosen: impl Fn(u32, &Grant) -> bool,
    ) -> Result<(), String> {
        let mut has_frozen = false;
        self.change(scope, |rules| {
            let mut needs_custodian = false;
            for (client, grant) in &mut rules.grants {
                if grant.write_until > 0 && is_chosen(*client, grant) {
                    grant.is_frozen = true;
                    needs_custodian = true;
                }
            }
            if needs_custodian {
                has_frozen = true;
                rules.grants.insert(CUSTODIAN, Grant { read_until: u64::MAX, write_until: u64::MAX, is_frozen: false });
            }
        })?;
        if has_frozen {
            let cluster = ClusterId((*self.body.cluster).try_into().expect("a draft has a cluster id"));
            let keys = admin.client_secrets(cluster).public_keys().encode().into();
            self.body.clients.insert(CUSTODIAN, Client { name: CUSTODIAN_NAME.to_owned(), keys });
        }
        Ok(())
    }

    /// Makes the writes of all frozen clients void. Those that count must have been countersigned.
    pub(super) fn end_revocations(&mut self) {
        for rules in self.body.tables.values_mut() {
            for grant in rules.grants.values_mut().filter(|grant| grant.is_frozen) {
                grant.write_until = 0;
                grant.is_frozen = false;
                rules.version = self.body.epoch;
            }
        }
    }

    /// Ends a client's access to the tables of `scope`, or to all tables. Unless it is frozen, its writes stay valid if
    /// they are dated before `now`.
    pub fn revoke(&mut self, client: &str, scope: Option<&str>, now: Micros) -> Result<(), String> {
        let client = self.client(client)?;
        self.change(scope, |rules| {
            if let Some(grant) = rules.grants.get_mut(&client) {
                grant.read_until = 0;
                end_writing(grant, now);
            }
        })
    }

    /// Replaces the keys, address or validity of a member.
    pub fn set_member(&mut self, node: NodeId, member: Member) -> Result<(), String> {
        let known = self.body.members.get_mut(&node).ok_or_else(|| format!("node {} is not a member", node.0))?;
        let is_replaced = known.keys != member.keys;
        let old = std::mem::replace(known, Member { token: known.token, ..member });
        if is_replaced {
            self.retire(old.keys);
        }
        self.change(None, |_| {})
    }

    fn retire(&mut self, keys: Bytes) {
        let retired = &mut self.body.placement.retired_keys;
        if !retired.contains(&keys) {
            retired.push(keys);
        }
        retired.drain(..retired.len().saturating_sub(RETIRED_KEYS_MAX));
    }

    /// Begins to add a member, remove one, or both. A new member takes the token of the leaving one, or else halves the
    /// widest range.
    pub fn begin_move(&mut self, joining: Option<(NodeId, Member)>, leaving: Option<NodeId>) -> Result<(), String> {
        self.check_no_move()?;
        let before = self.body.clone();
        let members = &mut self.body.members;
        let freed = leaving
            .map(|node| {
                members.get(&node).map(|member| member.token).ok_or_else(|| format!("node {} is not a member", node.0))
            })
            .transpose()?;
        let count = members.len() + usize::from(joining.is_some()) - usize::from(leaving.is_some());
        let needed = self.schema.keyspaces.values().map(|keyspace| keyspace.replication.factor).max().unwrap_or(1);
        if count < needed.into() {
            return Err(format!("a keyspace has {needed} replicas, but only {count} members would be left"));
        }
        let moving = Moving { since: self.body.epoch, joining: joining.as_ref().map(|(node, _)| *node), leaving };
        if let Some((node, member)) = joining {
            if members.contains_key(&node) {
                return Err(format!("node {} is a member already", node.0));
            }
            let mut tokens = Vec::from_iter(members.values().map(|member| member.token.0));
            tokens.sort_unstable();
            let arcs = tokens
                .iter()
                .zip(tokens.iter().cycle().skip(1))
                .map(|(start, end)| (end.wrapping_sub(*start).cast_unsigned().wrapping_sub(1), *start));
            let middle = arcs.max().map_or(0, |(width, start)| start.wrapping_add_unsigned(width / 2));
            members.insert(node, Member { token: freed.unwrap_or(protocol::Token(middle)), ..member });
        }
        self.body.moving = Some(moving);
        self.schema.largest_group = count.min(GROUP_MAX) as u8;
        self.list_groups_that_would_stray(&before);
        self.step_lists()?;
        self.change(None, |_| {})
    }

    fn check_no_move(&self) -> Result<(), String> {
        if self.body.moving.is_some() {
            return Err("another move has not ended; run `accordd hardened move` without options to finish it".into());
        }
        Ok(())
    }

    /// Ends the move. Every correct member must have received its rows.
    pub fn end_move(&mut self) {
        let leaving = self.body.moving.take().and_then(|moving| moving.leaving);
        if let Some(member) = leaving.and_then(|node| self.body.members.remove(&node))
            && member.until == 0
        {
            self.retire(member.keys);
        }
        self.end_step();
    }

    /// The members.
    pub fn members(&self) -> &BTreeMap<NodeId, Member> {
        &self.body.members
    }

    fn client(&self, name: &str) -> Result<u32, String> {
        let found = self.body.clients.iter().find(|(id, client)| **id != CUSTODIAN && client.name == name);
        found.map(|(id, _)| *id).ok_or_else(|| format!("there is no client {name:?} among those that `show` lists"))
    }

    fn change(&mut self, scope: Option<&str>, mut change: impl FnMut(&mut Rules)) -> Result<(), String> {
        let named = self.schema.tables().filter(|(keyspace, table)| {
            scope.is_none_or(|scope| quorum_protocol::hardened::is_in_scope(scope, &keyspace.name, &table.name))
        });
        let named: Vec<TableId> = named.map(|(_, table)| table.id).collect();
        if let Some(scope) = scope
            && named.is_empty()
        {
            return Err(format!("{scope:?} names no hardened table; write keyspace or keyspace.table"));
        }
        for (_, rules) in self.body.tables.iter_mut().filter(|(id, _)| named.contains(id)) {
            change(rules);
            rules.version = self.body.epoch;
        }
        Ok(())
    }
}

fn end_writing(grant: &mut Grant, now: Micros) {
    if !grant.is_frozen {
        grant.write_until = grant.write_until.min(now.0);
    }
}

/// Removes the options that only the policy knows.
fn take_options(create: &mut CreateTable) -> Result<Options, String> {
    let mut is_hardened = false;
    let mut options = Options::default();
    for option in std::mem::take(&mut create.options) {
        match (&*option.name.text, &option.value) {
            ("hardened", value) => is_hardened = value.to_string().eq_ignore_ascii_case("true"),
            ("hardened_options", OptionValue::Map(entries)) => options = Options::parse(entries)?,
            ("hardened_options", _) => return Err("hardened_options must be a map".to_owned()),
            ("transactional_mode", _) => return Err("a hardened table has no transactional_mode".to_owned()),
            _ => create.options.push(option),
        }
    }
    create.default_to_off();
    if is_hardened {
        Ok(options)
    } else {
        Err("the policy holds only hardened tables; add WITH hardened = true".into())
    }
}
