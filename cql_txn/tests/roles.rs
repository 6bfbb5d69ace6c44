//! Role commands as transactions: their formats, their atomicity with DDL, and their limits.

use crate::world::World;
use cql_txn::roles::{
    self, ADMIN, Actor, Catalog, Command, Need, Permission, Resource, RoleStatement, Secret, roles_key,
};
use cql_txn::{Class, CqlSemantics, Outcome, Schema, decode_result, schema_key};
use protocol::{Key, MemoryPartition, RowFormat, SOLE_ENTRY, Semantics, Timestamp, TxnId};
use std::collections::BTreeMap;

const KEYSPACE: &str = "CREATE KEYSPACE k WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}";
const TABLE: &str = "CREATE TABLE k.t (a int PRIMARY KEY)";

#[derive(Default)]
struct Replica {
    rows: BTreeMap<Key, MemoryPartition>,
    /// Every body, result and write so far, in hexadecimal.
    transcript: String,
    /// Whether DDL is bound for cluster version 2 instead of the latest.
    is_v2: bool,
}

impl Replica {
    fn with(statements: &[&str]) -> Self {
        Self::default().after(statements)
    }

    fn after(self, statements: &[&str]) -> Self {
        let mut replica = self;
        assert_eq!(replica.execute(&Command::CreateAdmin(Secret("h".into()))), Ok(Outcome::Void));
        for text in statements {
            replica.run(ADMIN, text).expect(text);
        }
        replica
    }

    fn catalog(&self) -> Catalog {
        Catalog::decode(&self.rows[&roles_key(1)].0[SOLE_ENTRY]).unwrap()
    }

    fn schema(&self) -> Schema {
        self.rows.get(&schema_key(1)).map_or(Schema::new(1), |stored| Schema::decode(&stored.0[SOLE_ENTRY]).unwrap())
    }

    fn command(&self, actor: Option<Actor>, text: &str) -> Command {
        if let Some(statement) = roles::parse(text, None) {
            let RoleStatement::Change { change, .. } = statement.unwrap() else { panic!("{text}") };
            return Command::Change(actor.unwrap(), change);
        }
        let schema = self.schema();
        let prepared = cql_txn::prepare(&cql_txn::parse(text).unwrap(), &schema, None).unwrap();
        let mut body = prepared.bind(&[], &schema).unwrap().body;
        if self.is_v2 {
            // The pinned bodies lack the flag with which the schema logs a statement.
            body.version &= 0x7f;
        }
        Command::Ddl(actor, body)
    }

    fn run(&mut self, role: &str, text: &str) -> Result<Outcome, Class> {
        self.execute(&self.command(self.catalog().actor(role), text))
    }

    /// Runs a GRANT or REVOKE as cluster version 4 does.
    fn grant(&mut self, role: &str, text: &str, has_hardened_tables: bool) -> Result<Outcome, Class> {
        let Command::Change(actor, change) = self.command(self.catalog().actor(role), text) else { panic!("{text}") };
        self.execute(&Command::ChangeGrant(actor, change, has_hardened_tables))
    }

    /// Whether `role` may read a table `k.t` that is ordinary, and one that is hardened.
    fn may_read(&self, role: &str) -> [bool; 2] {
        let catalog = self.catalog();
        let rights = catalog.rights(&catalog.actor(role).unwrap()).unwrap();
        let need = Need::new(Permission::Select, &Resource::Table("k".into(), "t".into()));
        [rights.check(&need).is_ok(), rights.check_hardened(&need, &self.schema()).is_ok()]
    }

    fn execute(&mut self, command: &Command) -> Result<Outcome, Class> {
        let (bound, at) = (command.bind(1), Timestamp::NONE);
        assert!(bound.keys.is_sorted() && CqlSemantics.check_format(&bound.body).is_ok());
        let read = |key| {
            CqlSemantics.read(&bound.body, key, &mut self.rows.get(key).unwrap_or(&MemoryPartition::default()), at)
        };
        let data: Vec<_> = bound.keys.iter().map(|key| (key.clone(), read(key).into())).collect();
        let execution = CqlSemantics.execute(&bound.body, TxnId::NONE, at, &data);
        self.note("body", &bound.body.bytes);
        self.note("result", &execution.result.bytes);
        for (key, write) in &execution.writes {
            self.rows.entry(key.clone()).or_default().apply(&CqlSemantics, key.table, at, write).unwrap();
            self.note("write", write);
        }
        match decode_result(&execution.result).unwrap().outcome {
            Outcome::Rejected(error) => Err(error.class),
            outcome => Ok(outcome),
        }
    }

    fn note(&mut self, what: &str, bytes: &[u8]) {
        let hex: String = bytes.iter().take(1000).map(|byte| format!("{byte:02x}")).collect();
        self.transcript += &format!("{what} {hex}\n");
    }

    fn grants(&self, role: &str) -> Vec<String> {
        self.catalog().role(role).unwrap().grants.keys().map(Resource::path).collect()
    }
}

#[test]
fn the_bytes_of_every_command_and_resource_are_pinned() {
    let mut replica = Replica { is_v2: true, ..Replica::default() }.after(&[
        KEYSPACE,
        TABLE,
        "CREATE ROLE IF NOT EXISTS r WITH HASHED PASSWORD = 'x' AND LOGIN = true",
        "ALTER ROLE r WITH SUPERUSER = false",
        "GRANT ALL ON ALL KEYSPACES TO r",
        "GRANT SELECT ON ALL TABLES IN KEYSPACE k TO r",
        "REVOKE DESCRIBE ON ALL ROLES FROM r",
        "GRANT r TO admin",
        "REVOKE r FROM admin",
        "DROP ROLE r",
    ]);
    for command in [Command::ResetAdmin(Secret("g".into())), Command::ReadIfNewer(0)] {
        replica.execute(&command).unwrap();
    }
    assert_eq!(replica.transcript, include_str!("roles.pinned"));
}

#[test]
fn a_change_is_authorised_at_its_place_in_the_order() {
    for overtaking in [
        &["REVOKE ALTER ON ROLE b FROM a"][..],
        &["ALTER ROLE b WITH SUPERUSER = true"],
        &["GRANT admin TO b"],
        &["ALTER ROLE a WITH LOGIN = false"],
        &["DROP ROLE a", "CREATE USER a SUPERUSER"],
    ] {
        let mut replica = Replica::with(&["CREATE USER a", "CREATE USER b", "GRANT ALTER ON ROLE b TO a"]);
        let change = replica.command(replica.catalog().actor("a"), "ALTER ROLE b WITH HASHED PASSWORD = 'x'");
        assert_eq!(replica.execute(&change), Ok(Outcome::Void));
        for text in overtaking {
            replica.run(ADMIN, text).unwrap();
        }
        assert_eq!(replica.execute(&change), Err(Class::Unauthorized), "{overtaking:?}");
    }
}

#[test]
fn grants_begin_and_end_with_their_table() {
    let mut replica = Replica::with(&[KEYSPACE, "CREATE USER a", "CREATE USER b", "GRANT CREATE ON KEYSPACE k TO a"]);
    replica.run("a", TABLE).unwrap();
    replica.run("b", &TABLE.replace("TABLE", "TABLE IF NOT EXISTS")).unwrap();
    assert_eq!(replica.grants("a"), ["data/k", "data/k/t"]);
    assert!(replica.grants("b").is_empty());
    replica.execute(&replica.command(None, "DROP TABLE k.t")).unwrap();
    assert_eq!(replica.grants("a"), ["data/k"]);
    assert_eq!(replica.run(ADMIN, "GRANT SELECT ON k.t TO b"), Err(Class::Invalid));
    replica.run(ADMIN, "DROP KEYSPACE k").unwrap();
    assert!(replica.grants("a").is_empty());
}

#[test]
fn a_creator_gets_no_right_on_hardened_tables_and_can_pass_none_on() {
    for (created, resource) in [(KEYSPACE, "KEYSPACE k"), (TABLE, "k.t")] {
        let mut replica = Replica::with(&["CREATE USER a", "CREATE USER b", "CREATE USER member", "GRANT a TO member"]);
        if created == TABLE {
            replica.run(ADMIN, KEYSPACE).unwrap();
        }
        // Earlier releases have stored the creator's grant in the same way.
        replica.run("a", created).unwrap();
        assert_eq!(["a", "member"].map(|role| replica.may_read(role)), [[true, false]; 2], "{resource}");

        // The policy does not have the name yet.
        replica.grant("a", &format!("GRANT SELECT ON {resource} TO b"), false).unwrap();
        assert_eq!(replica.may_read("b"), [true, false], "{resource}");
        replica.grant("a", &format!("REVOKE UNMASK ON {resource} FROM a"), false).unwrap();
        replica.grant("a", &format!("REVOKE AUTHORIZE ON {resource} FROM a"), false).unwrap();
        assert_eq!(replica.may_read("a"), [true, false], "{resource}");

        assert_eq!(replica.grant(ADMIN, &format!("GRANT SELECT ON {resource} TO b"), true), Ok(Outcome::Void));
        assert_eq!(["a", "b"].map(|role| replica.may_read(role)), [[true, false], [true, true]], "{resource}");
        replica.grant(ADMIN, &format!("REVOKE SELECT ON {resource} FROM b"), true).unwrap();
        assert_eq!(replica.may_read("b"), [false; 2], "{resource}");
    }
}

#[test]
fn the_owner_of_a_keyspace_manages_only_its_ordinary_tables() {
    let mut replica = Replica::with(&["CREATE USER a", "CREATE USER b"]);
    replica.run("a", KEYSPACE).unwrap();
    assert_eq!(replica.grant("a", "GRANT SELECT ON k.t TO a", true), Err(Class::Unauthorized));
    for role in ["a", "b"] {
        replica.grant("a", &format!("GRANT SELECT ON ALL TABLES IN KEYSPACE k TO {role}"), true).unwrap();
        assert_eq!(replica.may_read(role), [true, false], "{role}");
    }
    replica.grant(ADMIN, "GRANT SELECT ON KEYSPACE k TO b", true).unwrap();
    assert_eq!(replica.grant("a", "REVOKE SELECT ON KEYSPACE k FROM b", true), Err(Class::Unauthorized));
    assert_eq!(replica.may_read("b"), [true; 2]);

    replica.grant(ADMIN, "GRANT ALL ON KEYSPACE k TO a", true).unwrap();
    replica.grant("a", "REVOKE SELECT ON KEYSPACE k FROM b", true).unwrap();
    assert_eq!(["a", "b"].map(|role| replica.may_read(role)), [[true, true], [true, false]]);
    replica.run("a", "DROP KEYSPACE k").unwrap();
    assert_eq!(replica.may_read("a"), [false; 2]);
}

#[test]
fn grants_of_cluster_version_3_still_cover_hardened_tables_unless_a_creator_may_have_got_them() {
    let mut replica = Replica::with(&["CREATE USER all_of_k", "CREATE USER reader", "CREATE USER all_of_everything"]);
    replica.run(ADMIN, "GRANT ALL ON ALL KEYSPACES TO all_of_everything").unwrap();
    for text in ["GRANT ALL ON KEYSPACE k TO all_of_k", "GRANT SELECT ON k.t TO reader"] {
        let Command::Change(actor, change) = replica.command(replica.catalog().actor(ADMIN), text) else { panic!() };
        replica.execute(&Command::ChangeHardened(actor, change)).unwrap();
    }
    let roles = ["all_of_k", "reader", "all_of_everything"];
    assert_eq!(roles.map(|role| replica.may_read(role)[1]), [true; 3]);
    replica.run(ADMIN, KEYSPACE).unwrap();
    assert_eq!(roles.map(|role| replica.may_read(role)[1]), [false, true, true]);
}

#[test]
fn the_refusal_of_an_earlier_grant_gives_the_statement_that_extends_it() {
    for resource in ["KEYSPACE k", "TABLE k.t"] {
        let grant = format!("GRANT ALL ON {resource} TO 'A team'");
        let mut replica =
            Replica::with(&[KEYSPACE, TABLE, "CREATE ROLE 'A team'", "CREATE USER a", "GRANT 'A team' TO a", &grant]);
        let refusal = |replica: &Replica| {
            let catalog = replica.catalog();
            let rights = catalog.rights(&catalog.actor("a").unwrap()).unwrap();
            let need = Need::new(Permission::Select, &Resource::Table("k".into(), "t".into()));
            rights.check_hardened(&need, &replica.schema()).unwrap_err().message
        };
        let message = refusal(&replica);
        let (_, statement) = message.split_once("can run: ").expect(&message);
        assert_eq!(statement, format!("GRANT SELECT ON {resource} TO \"A team\""));
        assert_eq!(replica.grant(ADMIN, statement, true), Ok(Outcome::Void));
        assert_eq!(replica.may_read("a"), [true; 2]);
        replica.run(ADMIN, "REVOKE 'A team' FROM a").unwrap();
        assert!(!refusal(&replica).contains("GRANT"));
    }
}

#[test]
fn the_bytes_of_a_grant_of_cluster_version_4_are_pinned() {
    let mut replica = Replica::with(&["CREATE USER r"]);
    replica.run("r", KEYSPACE).unwrap();
    replica.transcript.clear();
    replica.grant(ADMIN, "GRANT SELECT ON KEYSPACE k TO r", true).unwrap();
    let body = "body 81ab4368616e67654772616e749392a561646d696e0181a54772616e74930881a84b65797370616365a16ba172c3";
    assert_eq!(replica.transcript.lines().next(), Some(body));
    let stored = replica.catalog().encode();
    assert!(stored.ends_with(b"\x81\x81\xa8Keyspace\xa1k\xcd\x03\x3f\x81\x81\xa8Keyspace\xa1k\x08"), "{stored:x?}");
}

#[test]
fn admin_is_created_once_and_a_replayed_write_changes_nothing() {
    let mut replica = Replica::with(&["CREATE USER root SUPERUSER"]);
    let earlier = replica.catalog().encode();
    replica.run("root", "DROP ROLE admin").unwrap();
    assert_eq!(replica.execute(&Command::CreateAdmin(Secret("h".into()))), Err(Class::Invalid));
    let (stored, version) = (replica.catalog().encode(), replica.catalog().version());
    assert_eq!(CqlSemantics.merge(roles_key(1).table, SOLE_ENTRY, &stored, &earlier).unwrap(), stored.into());
    assert_eq!(replica.execute(&Command::ReadIfNewer(version)), Ok(Outcome::Rows(vec![vec![None]])));
}

#[test]
fn a_full_catalog_refuses_growth_and_allows_removal() {
    let large = |name: &str| format!("CREATE ROLE {name} WITH HASHED PASSWORD = '{}'", "x".repeat(1 << 20));
    let mut replica = Replica::with(&[&large("a")]);
    assert_eq!(replica.run(ADMIN, &large("b")), Err(Class::Invalid));
    replica.run(ADMIN, "DROP ROLE a").unwrap();
    replica.run(ADMIN, &large("b")).unwrap();
}

#[test]
fn no_mistyped_statement_echoes_its_password() {
    for text in
        ["CREATE ROLE r WITH LOGIN = true AND PASSWORD = 'zq~zq'", "ALTER USER r WITH HASHED PASSWORD $$zq zq$$"]
    {
        let start = text.find("WITH").unwrap();
        for (from, to) in (start..text.len()).flat_map(|from| (from..=text.len()).map(move |to| (from, to))) {
            let mistyped = format!("{}{}", &text[..from], &text[to..]);
            let shown = format!("{:?}", roles::parse(&mistyped, None).unwrap());
            assert!(!shown.contains("zq") && !shown.contains('~'), "{mistyped}: {shown}");
        }
    }
}

#[test]
fn a_copy_needs_select_on_its_source_and_a_comment_needs_alter() {
    let tables = Resource::AllTables("bank".into());
    let table = Resource::Table("bank".into(), "t".into());
    let mut world = World::new();
    world.ok("CREATE TABLE t (a int PRIMARY KEY)");
    for (text, expected) in [
        ("CREATE TABLE u LIKE t", vec![Need::new(Permission::Create, &tables), Need::new(Permission::Select, &table)]),
        ("COMMENT ON KEYSPACE bank IS 'x'", vec![Need::new(Permission::Alter, &Resource::Keyspace("bank".into()))]),
        ("COMMENT ON FIELD u.a IS 'x'", vec![Need::new(Permission::Alter, &tables)]),
        ("COMMENT ON COLUMN t.a IS 'x'", vec![Need::new(Permission::Alter, &table)]),
    ] {
        assert_eq!(Need::of(&world.prepare(text).unwrap()), expected, "{text}");
    }
}

#[test]
fn limits_are_inherited_pinned_and_leave_no_trace_once_removed() {
    let mut replica = Replica::with(&[
        "CREATE ROLE g WITH OPTIONS = {'requests_in_flight': 2, 'statement_timeout': '9ms'}",
        "CREATE ROLE r WITH LOGIN = true AND OPTIONS = {'requests_in_flight': 5, 'requests_per_second': 7}",
        "GRANT g TO r",
        "GRANT ALTER ON ALL ROLES TO r",
        "ALTER ROLE r WITH HASHED PASSWORD = 'x'",
    ]);
    assert!(replica.transcript.contains("a167c294c0c0c09302c009"), "the statement: {}", replica.transcript);
    assert!(replica.transcript.contains("a1679802c2c2c09080809302c009"), "the role: {}", replica.transcript);
    let catalog = replica.catalog();
    assert_eq!(
        catalog.rights(&catalog.actor("r").unwrap()).unwrap().limits().to_string(),
        "{'requests_in_flight': '2', 'requests_per_second': '7', 'statement_timeout': '9ms'}"
    );
    for role in ["r", "g"] {
        let lift = format!("ALTER ROLE {role} WITH OPTIONS = {{}}");
        assert_eq!(replica.run("r", &lift), Err(Class::Unauthorized));
        assert_eq!(replica.run(ADMIN, &lift), Ok(Outcome::Void));
    }
    assert!(replica.transcript.contains("a1679602c2c2c09080a172"), "{}", replica.transcript);
}
