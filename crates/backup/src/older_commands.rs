//! Tells a backup command that it is too old for the cluster's schema, which it would otherwise report as unreadable,
//! or store in a format that an older cluster would restore.
//!
//! From 0.5.0 on, a command states its newest cluster version in its [`driver_name`]. The earlier releases state nothing,
//! but differ in how often they ask for the cluster version before their first snapshot: 0.2.0 never, 0.3.0 once, and
//! 0.4.0 at least twice.

use crate::wire::{Reply, Request};
use cql_txn::roles::{Catalog, ROLES_TABLE};
use cql_txn::{SCHEMA_TABLE, Schema, SchemaLog};
use protocol::{Bytes, ChangeKey, ChangeKind, ClusterVersion};
use std::collections::BTreeMap;

const NAME_PREFIX: &str = "accordd backup, cluster version ";

/// The most connections that a node remembers. It evicts the oldest.
const CONNECTIONS_MAX: usize = 1024;

/// The `DRIVER_NAME` of this build's backup commands.
pub fn driver_name() -> String {
    format!("{NAME_PREFIX}{}", ClusterVersion::LATEST as u8)
}

/// What a command that states no version has sent.
#[derive(Default)]
struct History {
    version_requests: u8,
    /// Set at the first snapshot, because each further attempt asks for the version again.
    supported: Option<ClusterVersion>,
}

/// The commands that are connected to one node.
#[derive(Default)]
pub struct Commands(BTreeMap<u64, History>);

impl Commands {
    /// Records a request, and returns the newest cluster version that its sender may support.
    pub fn observe(&mut self, connection: u64, driver_name: Option<&str>, request: &Request) -> ClusterVersion {
        if let Some(number) = driver_name.and_then(|name| name.strip_prefix(NAME_PREFIX)?.parse().ok()) {
            return ClusterVersion::at_most(number);
        }
        if self.0.len() >= CONNECTIONS_MAX && !self.0.contains_key(&connection) {
            self.0.pop_first();
        }
        let history = self.0.entry(connection).or_default();
        match request {
            Request::Version => history.version_requests = history.version_requests.saturating_add(1),
            Request::Pin(_) if history.supported.is_none() => {
                history.supported = Some(match history.version_requests {
                    0 => ClusterVersion::V2,
                    1 => ClusterVersion::V3,
                    2.. => ClusterVersion::V4,
                });
            }
            _ => {}
        }
        history.supported.unwrap_or(ClusterVersion::V4)
    }
}

/// The cluster version below which nodes would open `schema`, but ignore a strict table or maintain a view wrongly.
fn version_to_enforce(schema: &Schema) -> Option<ClusterVersion> {
    if schema.tables().any(|(_, table)| table.says_strict()) {
        return Some(ClusterVersion::V6);
    }
    schema.tables().any(|(_, table)| table.is_view_of_v5()).then_some(ClusterVersion::V5)
}

/// Like [`version_to_enforce`], for the stored schema or a write of it. A statement that raises that version writes the
/// whole schema.
fn version_of_stored(stored: &[u8]) -> Option<ClusterVersion> {
    version_to_enforce(&SchemaLog::open(stored)?.replay(None).ok()??)
}

/// Like [`version_to_enforce`], for the changes of a continuous backup.
pub(crate) fn version_of_changes(changes: &[(Bytes, Bytes)]) -> Option<ClusterVersion> {
    let is_schema = |key: &Bytes| ChangeKey::decode(key).is_some_and(|key| key.kind == ChangeKind::WholeSchema);
    changes.iter().filter(|(key, _)| is_schema(key)).filter_map(|(_, write)| version_of_stored(write)).max()
}

/// The cluster version that a command must support to back up the schemas in `reply`.
fn needed_for(reply: &Reply) -> Option<ClusterVersion> {
    let of_schema = |stored: &[u8]| version_of_stored(stored).max(SchemaLog::open(stored)?.version_of_changes());
    match reply {
        Reply::Page(page) => {
            let schemas = page.pieces.iter().filter(|piece| piece.at.key.table == SCHEMA_TABLE);
            schemas.filter_map(|piece| of_schema(&piece.bytes)).max()
        }
        Reply::Changes(changes) => version_of_changes(&changes.changes),
        _ => None,
    }
}

fn has_role_limits(reply: &Reply) -> bool {
    let Reply::Page(page) = reply else { return false };
    let mut roles = page.pieces.iter().filter(|piece| piece.at.key.table == ROLES_TABLE);
    roles.any(|piece| Catalog::decode(&piece.bytes).is_ok_and(|catalog| catalog.needs_version_5()))
}

/// Returns `reply`, unless a command that supports only this cluster version could not back up the schema or roles in it.
pub fn if_readable(reply: Reply, supported: ClusterVersion) -> Result<Reply, String> {
    if supported == ClusterVersion::LATEST {
        return Ok(reply);
    }
    if supported < ClusterVersion::V5 && has_role_limits(&reply) {
        return Err(format!(
            "this `accordd backup` is too old for roles with limits; nothing is damaged: upgrade the command to accordd {}",
            env!("CARGO_PKG_VERSION")
        ));
    }
    match needed_for(&reply) {
        Some(needed) if needed > supported => Err(format!(
            "this `accordd backup` is too old for the schema, which needs cluster version {}; nothing is damaged: \
             upgrade the command to accordd {}",
            needed as u8,
            env!("CARGO_PKG_VERSION")
        )),
        _ => Ok(reply),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::BackupId;
    use ClusterVersion::{V2, V3, V4, V5, V6};
    use cql_txn::{Action, apply_ddl, schema_key};
    use protocol::message::{EntriesFetched, EntryPosition, Piece};
    use protocol::{Hlc, SOLE_ENTRY};

    /// The page with the stored schema, whose log has these statements.
    fn page_after(statements: &[&str], is_captured: bool) -> Reply {
        let keyspace = "CREATE KEYSPACE k WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}";
        // Statements are logged only while they are much smaller than the snapshot.
        let table = format!("CREATE TABLE t (p int PRIMARY KEY, v int) WITH comment = '{}'", "c".repeat(1000));
        let mut schema = Schema::new(1);
        schema.feed.changed_at = Hlc(is_captured.into());
        let mut stored = schema.encode();
        for text in [keyspace, &table].iter().chain(statements) {
            let prepared = cql_txn::prepare(&cql_txn::parse(text).unwrap(), &schema, Some("k")).unwrap();
            let Action::Ddl(ddl) = prepared.action() else { panic!("{text} is no DDL") };
            let body = ddl.encode(&schema, V6).unwrap();
            schema = apply_ddl(&schema, ddl).unwrap().0;
            stored = SchemaLog::merge(&stored, &schema.write_after(&stored, &body)).unwrap();
        }
        let at = EntryPosition { key: schema_key(1), name: Bytes::copy_of(SOLE_ENTRY), offset: 0 };
        let pieces = vec![Piece { at, bytes: stored.into(), whole: None }];
        Reply::Page(EntriesFetched { pieces, ..EntriesFetched::default() })
    }

    #[test]
    fn only_a_command_that_cannot_replay_the_log_is_told_to_upgrade() {
        let add = "ALTER TABLE t ADD w int";
        for (statements, needed) in [
            (&[][..], V2),
            (&[add], V3),
            (&["COMMENT ON COLUMN t.v IS 'c'", add], V4),
            (&[add, "CREATE UNIQUE INDEX ON t (v)"], V4),
        ] {
            for (supported, is_captured) in [(V2, false), (V3, false), (V3, true), (V4, true)] {
                let refusal = if_readable(page_after(statements, is_captured), supported).err();
                let has_advice = refusal.map(|why| why.contains("upgrade the command"));
                assert_eq!(has_advice, (supported < needed).then_some(true), "{statements:?} {supported:?}");
            }
        }
    }

    #[test]
    fn a_command_that_would_lose_the_strictness_of_a_table_is_told_to_upgrade() {
        let [strict, ordinary] = ["ALTER TABLE t WITH strict = true", "ALTER TABLE t WITH strict = false"];
        let refusal = if_readable(page_after(&[strict, "ALTER TABLE t ADD w int"], false), V5).unwrap_err();
        assert!(refusal.contains("needs cluster version 6"), "{refusal}");
        assert!(if_readable(page_after(&[strict], false), V6).is_ok());
        assert!(if_readable(page_after(&[strict, ordinary], false), V5).is_ok());
    }

    #[test]
    fn a_release_is_known_by_its_name_or_its_first_attempt() {
        let pin = Request::Pin(BackupId(1));
        let mut commands = Commands::default();
        for (asked, supported) in [(0, V2), (1, V3), (2, V4), (300, V4)] {
            assert_eq!(commands.observe(asked, None, &Request::Describe), V4);
            for _attempt in 0..2 {
                for _ in 0..asked {
                    commands.observe(asked, None, &Request::Version);
                }
                assert_eq!(commands.observe(asked, Some("accordd client"), &pin), supported);
            }
        }
        assert_eq!(commands.observe(7, Some(&driver_name()), &pin), ClusterVersion::LATEST);
        assert_eq!(commands.observe(8, Some("accordd backup, cluster version 5"), &pin), V5);
    }
}
