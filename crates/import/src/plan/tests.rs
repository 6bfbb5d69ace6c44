use super::*;
use crate::catalog::{Build, Cluster, Column, Keyspace, Role, Table, Unsupported, View};
use std::collections::BTreeMap;

const HASH: &str = "$2a$10$.....................................................";

fn map(entries: &[(&str, &str)]) -> BTreeMap<String, String> {
    entries.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

/// A table with the partition key `p` and a column `v` of this type.
fn table(ty: &str) -> Table {
    let column = |name: &str, ty: &str, kind: &str| Column {
        name: name.to_owned(),
        ty: ty.to_owned(),
        kind: kind.to_owned(),
        ..Column::default()
    };
    Table { columns: vec![column("p", "int", "partition_key"), column("v", ty, "regular")], ..Table::default() }
}

/// Three nodes with these tables in keyspace `k`, which exists only if it has any.
fn catalog(tables: Vec<(&str, Table)>) -> Catalog {
    let data_centres = [("dc".to_owned(), 3)].into();
    let cluster = Cluster { partitioner: MURMUR3.to_owned(), data_centres, ..Cluster::default() };
    let keyspace = Keyspace {
        replication: map(&[("class", "SimpleStrategy"), ("replication_factor", "3")]),
        tables: tables.into_iter().map(|(name, table)| (name.to_owned(), table)).collect(),
        ..Keyspace::default()
    };
    let keyspaces = (!keyspace.tables.is_empty()).then(|| ("k".to_owned(), keyspace)).into_iter().collect();
    Catalog { cluster, keyspaces, has_element_times: true, has_frozen_times: true, ..Catalog::default() }
}

fn planned(source: &Catalog, target: &Catalog) -> Plan {
    plan(source, target, &Wishes { has_roles: true, ..Wishes::default() }).unwrap()
}

fn subjects(lines: &[String]) -> Vec<&str> {
    lines.iter().map(|line| line.split(':').next().unwrap()).collect()
}

fn made(steps: &[Step]) -> Vec<&str> {
    steps.iter().map(|step| step.what.as_str()).collect()
}

#[test]
fn types_come_in_the_order_of_their_use_and_a_second_plan_is_empty() {
    let indexes = [("i".to_owned(), map(&[("target", "v"), ("class_name", "sai")]))].into();
    let mut source = catalog(vec![("t", table("frozen<a>")), ("u", Table { indexes, ..table("text") })]);
    let field = |ty: &str| vec![("F \"".to_owned(), ty.to_owned())];
    source.keyspaces.get_mut("k").unwrap().types =
        [("a".to_owned(), field("frozen<b>")), ("b".to_owned(), field("int"))].into();
    let first = planned(&source, &catalog(vec![]));
    assert_eq!(made(&first.steps), ["keyspace k", "type k.b", "type k.a", "table k.t", "table k.u", "index k.i"]);
    assert!(first.losses.is_empty() && first.steps[3].text.ends_with("transactional_mode = 'off'"));
    let second = planned(&source, &source);
    assert!(second.steps.is_empty() && second.losses.is_empty() && second.tables.len() == 2);
}

#[test]
fn comments_follow_their_objects_unless_the_target_has_its_own() {
    let annotated = |texts: &[&str]| {
        let mut catalog = catalog(vec![("t", table("int"))]);
        catalog.keyspaces.get_mut("k").unwrap().annotations = texts.iter().map(ToString::to_string).collect();
        catalog
    };
    let source = annotated(&[
        "COMMENT ON KEYSPACE k IS 'a'",
        "COMMENT ON TABLE k.t IS 'b'",
        "COMMENT ON COLUMN k.t.v IS 'c'",
        "COMMENT ON COLUMN k.left_out.v IS 'd'",
        "SECURITY LABEL ON COLUMN k.t.v IS 'e'",
    ]);
    let first = planned(&source, &catalog(vec![]));
    assert_eq!(
        made(&first.steps),
        ["keyspace k", "table k.t", "the comment on keyspace k", "the comment on column k.t.v"]
    );
    assert_eq!(first.notes[0], "keyspace k: security labels are left out");
    let second = planned(&source, &annotated(&["COMMENT ON KEYSPACE k IS 'its own'"]));
    assert_eq!(made(&second.steps), ["the comment on column k.t.v"]);
}

#[test]
fn everything_that_cannot_be_carried_over_is_reported() {
    let sasi = map(&[("target", "v"), ("class_name", "org.apache.cassandra.index.sasi.SASIIndex")]);
    let options = map(&[("cdc", "true"), ("memtable", "'sharded'"), ("default_time_to_live", "60")]);
    let masked =
        "CREATE TABLE k.masked (p int PRIMARY KEY, v text MASKED WITH mask_replace(') WITH ')) WITH comment = 'kept'";
    let mut source = catalog(vec![
        ("compact", Table { is_compact: true, ..table("int") }),
        ("custom", table("'org.example.Type'")),
        ("masked", Table { is_masked: true, described: Some(masked.to_owned()), ..table("text") }),
        ("other", table("int")),
        ("t", Table { options, indexes: [("i".to_owned(), sasi)].into(), ..table("set<int>") }),
    ]);
    source.has_element_times = false;
    source.cluster.partitioner = "RandomPartitioner".to_owned();
    let trigger = Unsupported { kind: "trigger", name: "m".to_owned(), table: Some("t".to_owned()) };
    source.keyspaces.get_mut("k").unwrap().unsupported.push(trigger);
    let target = catalog(vec![("other", table("text"))]);
    let plan = planned(&source, &target);
    let tables = ["compact", "custom", "masked", "other", "t", "t"].map(|name| format!("table k.{name}"));
    assert_eq!(subjects(&plan.losses)[..6], tables);
    assert_eq!(subjects(&plan.losses)[6..], ["index k.i", "trigger k.m", "partitioner"]);
    assert!(plan.notes.iter().any(|note| note.starts_with("table k.t") && note.contains("memtable")));
    assert_eq!(made(&plan.steps), ["table k.masked", "table k.t"]);
    assert!(plan.steps[0].text.ends_with("comment = 'kept'"));
    assert!(!plan.steps[1].text.contains("cdc"), "a quorum table refuses it: {}", plan.steps[1].text);
    assert!(!plan.tables[1].select().contains("writetime") && plan.tables[1].default_ttl == 60);

    source.login = Some("reader".to_owned());
    assert_eq!(made(&planned(&source, &target).steps), ["table k.t"], "masked values must not be copied as true ones");
}

#[test]
fn constraints_follow_the_rows() {
    let described = "CREATE TABLE k.t (p int PRIMARY KEY, v int CHECK NOT NULL AND v > 0)";
    let source = catalog(vec![("t", Table { described: Some(described.to_owned()), ..table("int") })]);
    let plan = planned(&source, &catalog(vec![]));
    assert!(!plan.steps[1].text.contains("CHECK") && plan.tables[0].columns[1].is_required);
    assert_eq!(plan.constraints[0].text, "ALTER TABLE k.t ALTER v CHECK NOT NULL AND v > 0 NOT VALID");
    assert!(planned(&source, &source).constraints.is_empty());
}

#[test]
fn a_transactional_table_keeps_its_mode_and_is_asked_to_keep_deletions() {
    let source =
        catalog(vec![("t", Table { options: map(&[("transactional_mode", "'mixed_reads'")]), ..table("int") })]);
    assert!(planned(&source, &catalog(vec![])).steps[1].text.contains("transactional_mode = 'full'"));
    for (ty, mode, count) in [("int", Mode::Full, 1), ("int", Mode::Off, 0), ("counter", Mode::Full, 0)] {
        let wanted = schema::wanted_options(&mut definition::plain_table("k", "t", &table(ty)).unwrap(), mode);
        assert_eq!(wanted.iter().filter(|option| option.name.text == "keep_deletions").count(), count);
    }
}

#[test]
fn a_strict_table_stays_strict_in_either_mode() {
    let described = "CREATE TABLE k.t (p int PRIMARY KEY, v int) WITH strict = true AND transactional_mode = 'full'";
    let source = catalog(vec![("t", Table { described: Some(described.to_owned()), ..table("int") })]);
    let text = planned(&source, &catalog(vec![])).steps.remove(1).text;
    assert!(text.contains("strict = 'true'"), "{text}");
    let as_quorum = plan(&source, &catalog(vec![]), &Wishes { mode: Some(Mode::Off), ..Wishes::default() }).unwrap();
    assert!(as_quorum.steps[1].text.contains("strict = 'true'"), "{:?}", as_quorum.losses);
}

#[test]
fn the_operator_chooses_tables_by_names_that_exist() {
    let source = catalog(vec![("a", table("int")), ("b", table("int")), ("c", table("int"))]);
    let names = |text: &str| text.split_whitespace().map(str::to_owned).collect();
    let chosen = |only, exclude| {
        let wishes =
            Wishes { only: names(only), exclude: names(exclude), rows_by_update: names("k.b"), ..Wishes::default() };
        plan(&source, &source, &wishes)
            .map(|plan| Vec::from_iter(plan.tables.iter().map(|table| (table.name.clone(), table.is_inserted))))
    };
    assert_eq!(chosen("k.a k.b", "").unwrap(), [("k.a".to_owned(), true), ("k.b".to_owned(), false)]);
    assert_eq!(chosen("k", "k.a k.b").unwrap(), [("k.c".to_owned(), true)]);
    assert!(chosen("k.A", "").unwrap_err().contains("k.A") && chosen("", "system").is_err());
}

#[test]
fn no_role_gets_more_than_it_had() {
    let role = |member_of: &[&str]| Role {
        can_login: true,
        hash: Some(HASH.to_owned()),
        member_of: member_of.iter().map(|name| (*name).to_owned()).collect(),
        ..Role::default()
    };
    let grants = ["data/k/t", "functions/k", "roles/a/b'"].map(|path| (path.to_owned(), ["ALTER".to_owned()].into()));
    let mut source = catalog(vec![("t", table("int"))]);
    source.login = Some("admin".to_owned());
    source.roles = [
        ("admin", role(&[])),
        ("a/b'", Role { grants: grants.into(), ..role(&["admin", "team", "z"]) }),
        ("team", Role { is_restricted: true, ..role(&["z"]) }),
        ("z", Role { hash: Some("plain".to_owned()), ..role(&[]) }),
    ]
    .map(|(name, role)| (name.to_owned(), role))
    .into();
    let mut target = catalog(vec![("t", table("int"))]);
    target.roles.insert("admin".to_owned(), Role { is_superuser: true, ..role(&[]) });
    let plan = planned(&source, &target);
    assert_eq!(subjects(&plan.losses), ["role admin", "role team", "role z"]);
    let expected = [
        "CREATE ROLE IF NOT EXISTS 'a/b''' WITH LOGIN = true AND SUPERUSER = false AND HASHED PASSWORD = '#'",
        "CREATE ROLE IF NOT EXISTS 'team' WITH LOGIN = false AND SUPERUSER = false AND HASHED PASSWORD = '#'",
        "CREATE ROLE IF NOT EXISTS 'z' WITH LOGIN = true AND SUPERUSER = false",
        "GRANT 'z' TO 'a/b'''",
        "GRANT 'z' TO 'team'",
        "GRANT 'team' TO 'a/b'''",
        "GRANT ALTER ON TABLE \"k\".\"t\" TO 'a/b'''",
        "GRANT ALTER ON ROLE 'a/b''' TO 'a/b'''",
    ];
    assert_eq!(Vec::from_iter(plan.steps.iter().map(|step| step.text.replace(HASH, "#"))), expected);
    assert!(plan.notes.iter().any(|note| note.ends_with("functions/k")));
}

#[test]
fn a_restricted_role_that_can_already_log_in_at_the_target_is_reported() {
    let with_role = |is_restricted| {
        let roles = [("app".to_owned(), Role { can_login: true, is_restricted, ..Role::default() })].into();
        Catalog { login: Some("admin".to_owned()), roles, ..catalog(vec![]) }
    };
    assert!(planned(&with_role(true), &with_role(false)).losses[0].ends_with("can log in from anywhere"));
}

#[test]
fn functions_and_types_are_no_losses_of_single_tables_that_do_not_need_them() {
    let mut source = catalog(vec![("t", table("int")), ("u", table("frozen<odd>"))]);
    let keyspace = source.keyspaces.get_mut("k").unwrap();
    keyspace.unsupported.push(Unsupported { kind: "function", name: "f".to_owned(), table: None });
    keyspace.types.insert("odd".to_owned(), vec![("a".to_owned(), "'org.example.Type'".to_owned())]);
    let all = ["type k.odd", "table k.u", "function k.f"];
    for (only, expected) in [("k.t", &[][..]), ("k.u", &["table k.u"]), ("k k.t", &all), ("", &all)] {
        let wishes = Wishes { only: only.split_whitespace().map(str::to_owned).collect(), ..Wishes::default() };
        assert_eq!(subjects(&plan(&source, &catalog(vec![]), &wishes).unwrap().losses), expected, "{only}");
    }
}

#[test]
fn only_the_option_at_the_target_finishes_a_table() {
    let with = |name, options: &str| {
        let described = Some(format!("CREATE TABLE k.{name} (p int PRIMARY KEY, v int) WITH {options}"));
        (name, Table { described, ..table("int") })
    };
    let target = catalog(vec![
        with("done", "import_finished = true"),
        with("hard", "hardened = true"),
        with("reopened", "import_finished = false"),
        with("text", "comment = ' AND import_finished = true'"),
    ]);
    let tables = imported_tables(&target, &target, &Wishes::default());
    let tables = Vec::from_iter(tables.iter().map(|table| (table.name, table.is_finished)));
    assert_eq!(tables, [("done", true), ("reopened", false), ("text", false)]);
    assert_eq!(planned(&catalog(vec![("done", table("text"))]), &target).finished, ["k.done"]);
    assert!(planned(&catalog(vec![("other", table("int"))]), &target).finished.is_empty());
    let onward = planned(&catalog(vec![with("done", "import_finished = true")]), &catalog(vec![]));
    assert!(onward.finished.is_empty() && !onward.steps[1].text.contains(IMPORT_FINISHED));
}

#[test]
fn a_view_is_planned_until_the_target_has_built_the_same_one() {
    let with_view = |filter: &str, build: Build| {
        let described = "CREATE TABLE k.t (p int PRIMARY KEY, v int) WITH transactional_mode = 'full'";
        let mut catalog = catalog(vec![("t", Table { described: Some(described.to_owned()), ..table("int") })]);
        let mut view =
            View { base: "t".to_owned(), filter: filter.to_owned(), has_all_columns: true, table: table("int") };
        view.table.columns[1].kind = "clustering".to_owned();
        catalog.keyspaces.get_mut("k").unwrap().views.insert("m".to_owned(), view);
        Catalog { builds: [("materialized view k.m".to_owned(), build)].into(), ..catalog }
    };
    let filter = "p > 0 AND v IS NOT NULL";
    let source = with_view(filter, Build::Done);
    for (build, count) in [(Build::Active, 1), (Build::Failed(String::new()), 1), (Build::Done, 0)] {
        let plan = planned(&source, &with_view(filter, build));
        assert_eq!((plan.views.len(), plan.losses), (count, Vec::new()));
    }
    assert!(
        planned(&source, &with_view("p > 1 AND v IS NOT NULL", Build::Done)).losses[0].contains("another definition")
    );
}

#[test]
fn a_view_is_planned_without_the_restriction_that_its_source_ignores() {
    let described = "CREATE TABLE k.t (p int PRIMARY KEY, v int) WITH transactional_mode = 'full'";
    let mut source = catalog(vec![("t", Table { described: Some(described.to_owned()), ..table("int") })]);
    let filter = "p IS NOT NULL AND v IS NOT NULL".to_owned();
    let view = View { base: "t".to_owned(), filter, has_all_columns: true, table: table("int") };
    source.keyspaces.get_mut("k").unwrap().views.insert("m".to_owned(), view);
    let plan = planned(&source, &catalog(vec![]));
    assert!(plan.views[0].text.contains("WHERE p IS NOT NULL PRIMARY KEY"), "{}", plan.views[0].text);
}
