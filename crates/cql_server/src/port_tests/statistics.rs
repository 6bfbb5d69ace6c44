//! What the port counts for each statement, and who may read it.

use super::logins::{admin_and_alice, with_logins_and};
use super::*;
use crate::statistics::{Label, StatisticsConfig};
use protocol::{Micros, Waits};

const UNAUTHORIZED: i32 = 0x2100;

/// Every statement is slow.
fn config() -> PortConfig {
    let statistics = StatisticsConfig { slow_threshold: Duration::from_nanos(1), slow_max: 20, ..Default::default() };
    PortConfig { statistics, ..PortConfig::default() }
}

/// The body of the response as text.
async fn shown(client: &mut Client, text: &str) -> String {
    let answer = client.query(text).await;
    assert_eq!(answer.kind(), 2);
    String::from_utf8_lossy(&answer.body).into_owned()
}

fn totals(port: &Port, text: &str) -> crate::Totals {
    let all = port.group.statistics().statements(|_| true);
    let found = all.iter().find(|statement| statement.label.text == text);
    found.unwrap_or_else(|| panic!("{text} is not among {all:?}")).totals.clone()
}

#[test]
fn prepared_and_unprepared_calls_share_a_row_and_a_prepared_one_is_normalized_once() {
    with_port(config(), |port| async move {
        let mut client = Client::with_table(&port, 4).await;
        let insert = client.prepare("INSERT INTO k.t (a, b) VALUES (?, ?)").await.unwrap();
        let before = Label::normalized_count();
        for key in 0..30 {
            client.execute(&insert, &[Some(&bytes(key)), None]).await.kind();
        }
        assert_eq!(Label::normalized_count(), before + 1);
        client.query("insert into k.t(a,b) values (30, 'x');").await.kind();
        // The port itself refuses a null key.
        assert_eq!(client.execute(&insert, &[None, None]).await.error().0, 0x2200);
        let inserts = totals(&port, "INSERT INTO k.t (a, b) VALUES (?, ?)");
        assert_eq!((inserts.calls, inserts.errors, inserts.last_error), (32, 1, Some("Invalid")));
        assert_eq!(Vec::from_iter(inserts.paths()), [("fast", 31)]);

        for list in ["1", "1, 2, 99"] {
            client.query(&format!("SELECT b FROM k.t WHERE a IN ({list})")).await.kind();
        }
        client.query("SELECT b FROM k.t").await.kind();
        let reads = totals(&port, "SELECT b FROM k.t WHERE a IN (...)");
        let scans = totals(&port, "SELECT b FROM k.t");
        assert_eq!((reads.calls, reads.rows, scans.rows), (2, 3, 31));
        assert_eq!(Vec::from_iter(scans.paths()), [("scan", 1)]);

        let slow = port.group.statistics().slow_statements();
        assert_eq!((slow.len(), slow[0].number, &*slow[0].label.text), (20, 37, "SELECT b FROM k.t"));
    });
}

#[test]
fn the_waits_and_the_errors_of_the_node_are_counted() {
    with_port(config(), |port| async move {
        let mut client = Client::with_table(&port, 4).await;
        let body = client.query_body("DELETE FROM k.t WHERE a = 1");
        let waits = Waits { queue: Micros(3), dependencies: Micros(40) };
        let schema = crate::Backend::schema(&*port.node);
        let of_no_key = cql_txn::prepare(&cql_txn::parse("DELETE FROM k.t WHERE a IN ()").unwrap(), &schema, None);
        let result = of_no_key.unwrap().bind(&[], &schema).unwrap().immediate_result.expect("a void result");
        for is_applied in [true, true, false] {
            port.node.hold();
            client.send(2, opcode::QUERY, &body).await;
            while port.node.held() == 0 {
                yield_now().await;
            }
            port.node.release_with(|txn_id| match is_applied {
                true => Answer::Applied { result: result.clone(), txn_id, path: "slow", waits },
                false => Answer::Unknown { txn_id },
            });
            client.receive().await;
        }
        let deletes = totals(&port, "DELETE FROM k.t WHERE a = ?");
        assert_eq!((deletes.calls, deletes.queue_us, deletes.dependency_us), (3, 6, 80));
        assert_eq!((Vec::from_iter(deletes.paths()), deletes.last_error), (vec![("slow", 2)], Some("WriteTimeout")));
    });
}

#[test]
fn nothing_is_measured_or_normalized_with_statistics_off() {
    let statistics = StatisticsConfig { is_enabled: false, ..config().statistics };
    with_port(PortConfig { statistics, ..config() }, |port| async move {
        let before = Label::normalized_count();
        Client::with_table(&port, 4).await.query("SELECT b FROM k.t").await.kind();
        let statistics = port.group.statistics();
        assert!(statistics.statements(|_| true).is_empty() && statistics.slow_statements().is_empty());
        assert_eq!(Label::normalized_count(), before);
    });
}

#[test]
fn a_role_sees_only_its_own_statements_until_it_may_describe_all_roles() {
    with_logins_and(config(), |port| async move {
        let (mut admin, mut alice) = admin_and_alice(&port).await;
        alice.query("SELECT c FROM k.t WHERE a = 1").await.kind();
        let steps = [
            ("GRANT DESCRIBE ON ALL ROLES TO alice", false),
            ("GRANT SELECT ON KEYSPACE accord TO alice", true),
            ("REVOKE DESCRIBE ON ALL ROLES FROM alice", false),
        ];
        for (change, sees_all) in steps {
            admin.query(change).await.kind();
            for table in ["statements", "slow_statements"] {
                let seen = shown(&mut alice, &format!("SELECT * FROM accord.{table}")).await;
                assert!(seen.contains("SELECT c FROM k.t WHERE a = ?"), "{seen}");
                assert_eq!([seen.contains("CREATE TABLE"), seen.contains("admin")], [sees_all; 2], "{change}: {seen}");
            }
        }
    });
}

#[test]
fn no_password_is_kept() {
    with_logins_and(config(), |port| async move {
        let (mut admin, _) = admin_and_alice(&port).await;
        admin.query("ALTER ROLE alice WITH PASSWORD = $$s3cret$$").await.kind();
        for wrong in ["ALTER ROLE nobody WITH HASHED PASSWORD = 's3cret'", "ALTER ROLE alice WITH PASSWORD s3cret"] {
            admin.query(wrong).await.error();
        }
        for table in ["statements", "slow_statements"] {
            let seen = shown(&mut admin, &format!("SELECT * FROM accord.{table}")).await;
            assert!(seen.contains("ALTER ROLE alice WITH PASSWORD = ***") && !seen.contains("s3cret"), "{seen}");
        }
    });
}

#[test]
fn truncate_resets_one_table_and_needs_alter() {
    with_logins_and(config(), |port| async move {
        let (mut admin, mut alice) = admin_and_alice(&port).await;
        let statistics = port.group.statistics();
        assert_eq!(alice.query("TRUNCATE accord.statements").await.error().0, UNAUTHORIZED);
        admin.query("GRANT ALTER ON accord.statements TO alice").await.kind();
        assert_eq!(alice.query("TRUNCATE accord.statements").await.kind(), 1);
        assert!(statistics.statements(|_| true).is_empty() && !statistics.slow_statements().is_empty());
        assert_eq!(alice.query("TRUNCATE accord.slow_statements").await.error().0, UNAUTHORIZED);
        admin.query("USE accord").await.kind();
        assert_eq!(admin.query("TRUNCATE TABLE slow_statements").await.kind(), 1);
        assert!(statistics.slow_statements().is_empty());
        assert_eq!(admin.query("TRUNCATE accord.nodes").await.opcode, opcode::ERROR);
    });
}
