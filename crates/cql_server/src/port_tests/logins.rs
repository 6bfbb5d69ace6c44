//! Logins, and authorisation of the requests that only the native protocol can express.

use super::*;
use crate::Security;
use access::{Access, Settings};
use cql_txn::roles::Secret;
use std::sync::Arc;

const UNAUTHORIZED: i32 = 0x2100;
const PASSWORD: &str = "s3cret";

fn with_logins<F: Future<Output = ()>>(test: impl FnOnce(Port) -> F) {
    with_logins_and(PortConfig::default(), test);
}

pub(super) fn with_logins_and<F: Future<Output = ()>>(config: PortConfig, test: impl FnOnce(Port) -> F) {
    let admin_password = Some(Secret(PASSWORD.into()));
    let settings = Settings {
        max_staleness: TEST_TIMEOUT,
        serves_unconfirmed: false,
        hash_cost: 4,
        hash_threads: 1,
        admin_password,
        resets_admin: false,
    };
    let security = Security { access: Some(Arc::new(Access::new(settings).unwrap())), ..Security::default() };
    with_node(OneNode::secured(security), config, test);
}

impl Message {
    fn contains(&self, text: &str) -> bool {
        String::from_utf8_lossy(&self.body).contains(text)
    }
}

impl Client {
    async fn challenged(port: &Port, version: u8) -> Self {
        let mut client = Self::connect(port, version).await;
        client.start(&[("CQL_VERSION", "3.0.0")]).await;
        let challenge = client.receive().await;
        assert!(challenge.opcode == opcode::AUTHENTICATE && challenge.contains("PasswordAuthenticator"));
        client.segmented = version >= 5;
        client
    }

    fn token(&self, token: &str) -> Vec<u8> {
        let mut body = Vec::new();
        body.put_bytes(Some(token.as_bytes()));
        self.envelope(1, 0, opcode::AUTH_RESPONSE, &body)
    }

    async fn logged_in(port: &Port, name: &str) -> Self {
        let mut client = Self::challenged(port, 4).await;
        client.send_envelopes(&client.token(&format!("\0{name}\0{PASSWORD}"))).await;
        assert_eq!(client.receive().await.opcode, opcode::AUTH_SUCCESS);
        client
    }

    async fn flagged(&mut self, flags: u8, body: &[u8]) -> Message {
        self.send_envelopes(&self.envelope(2, flags, opcode::QUERY, body)).await;
        self.receive().await
    }

    async fn run(&mut self, text: &str) {
        self.query(text).await.kind();
    }
}

/// Returns the clients of `admin` and of `alice`, who may read and write `k.t`.
pub(super) async fn admin_and_alice(port: &Port) -> (Client, Client) {
    let mut admin = Client::logged_in(port, "admin").await;
    for text in [KEYSPACE, TABLE, "CREATE USER alice WITH PASSWORD 's3cret'", "GRANT SELECT, MODIFY ON k.t TO alice"] {
        admin.run(text).await;
    }
    (admin, Client::logged_in(port, "alice").await)
}

#[test]
fn a_request_pipelined_behind_a_login_runs_only_if_the_login_succeeds() {
    with_logins(|port| async move {
        for version in [4, 5] {
            for token in ["\0admin\0s3cret", "\0admin\0wrong", "\0admin\0s3cret\0", "admin", ""] {
                let mut client = Client::challenged(&port, version).await;
                let query = client.envelope(2, 0, opcode::QUERY, &client.query_body("LIST ROLES"));
                client.send_envelopes(&[client.token(token), query].concat()).await;
                let answer = client.receive().await;
                if token == "\0admin\0s3cret" {
                    assert_eq!((answer.opcode, client.receive().await.kind()), (opcode::AUTH_SUCCESS, 2));
                } else {
                    assert!(answer.error().0 == 0x0100 && client.is_closed().await, "{token:?}");
                }
            }
        }
    });
}

#[test]
fn before_a_login_requests_are_refused_and_limited_in_size() {
    with_logins(|port| async move {
        for version in [4, 5] {
            let mut client = Client::challenged(&port, version).await;
            assert!(client.query(KEYSPACE).await.contains("requires a login") && client.is_closed().await);
            let mut client = Client::challenged(&port, version).await;
            client.send_envelopes(&client.token(&"x".repeat(port.config.handshake_max_bytes))).await;
            assert!(client.receive().await.error().0 == 0x000a && client.is_closed().await);
        }
    });
}

#[test]
fn a_revocation_stops_the_next_page() {
    with_logins(|port| async move {
        let (mut admin, mut alice) = admin_and_alice(&port).await;
        for key in 0..3 {
            alice.run(&format!("INSERT INTO k.t (a) VALUES ({key})")).await;
        }
        let page = |state: Option<&[u8]>| {
            let mut body = Vec::new();
            body.put_bytes(Some(b"SELECT a FROM k.t"));
            body.extend([0, 1, 0x0c, 0, 0, 0, 1]);
            body.put_bytes(state);
            body
        };
        let first = alice.flagged(0, &page(None)).await;
        let next = page(Reader::new(&first.body[12..]).bytes("paging state").unwrap());
        assert_eq!(alice.flagged(0, &next).await.kind(), 2);
        admin.run("REVOKE SELECT ON k.t FROM alice").await;
        assert_eq!(alice.flagged(0, &next).await.error().0, UNAUTHORIZED);
    });
}

#[test]
fn a_batch_entry_that_another_role_prepared_is_authorised() {
    with_logins(|port| async move {
        let (mut admin, mut alice) = admin_and_alice(&port).await;
        admin.run("CREATE TABLE k.private (a int PRIMARY KEY)").await;
        let mut batch = vec![0, 0, 2];
        for text in ["INSERT INTO k.t (a, b) VALUES (1, 'written')", "INSERT INTO k.private (a) VALUES (1)"] {
            batch.push(1);
            batch.put_short_bytes(&admin.prepare(text).await.unwrap().id);
            batch.put_u16(0);
        }
        alice.send(2, opcode::BATCH, &[&batch[..], &[0, 1, 0]].concat()).await;
        assert!(alice.receive().await.contains("no MODIFY permission on <table k.private>"));
        assert!(!alice.query("SELECT b FROM k.t").await.contains("written"));
    });
}

#[test]
fn a_request_id_belongs_to_the_role_that_used_it() {
    with_logins(|port| async move {
        let (mut admin, mut alice) = admin_and_alice(&port).await;
        let mut body = vec![0, 1];
        body.put_string("accord.request_id");
        body.put_bytes(Some(&[7; 16]));
        body.extend(alice.query_body("INSERT INTO k.t (a) VALUES (1) IF NOT EXISTS"));
        let first = alice.flagged(flag::PAYLOAD, &body).await;
        assert_eq!((first.kind(), &first.body), (2, &alice.flagged(flag::PAYLOAD, &body).await.body));
        assert_eq!(admin.flagged(flag::PAYLOAD, &body).await.error().0, 0x2200);
        admin.run("REVOKE SELECT ON k.t FROM alice").await;
        assert_eq!(alice.flagged(flag::PAYLOAD, &body).await.error().0, UNAUTHORIZED);
    });
}

#[test]
fn traces_hashes_and_node_state_are_private() {
    with_logins(|port| async move {
        let (mut admin, mut alice) = admin_and_alice(&port).await;
        admin.flagged(flag::TRACING, &admin.query_body("CREATE ROLE bob WITH PASSWORD = 's3cret'")).await;
        alice.flagged(flag::TRACING, &alice.query_body("SELECT b FROM k.t WHERE a = 1")).await;
        admin.run("GRANT SELECT ON ALL KEYSPACES TO alice").await;
        let (traces, hashes) = ("SELECT * FROM system_traces.sessions", "SELECT * FROM system_auth.roles");
        let own = alice.query(traces).await;
        assert!(own.contains("SELECT b") && !own.contains("bob"));
        for text in [hashes, "SELECT * FROM accord.settings", "SELECT * FROM accord.outcomes WHERE txn_id = 'x'"] {
            assert_eq!(alice.query(text).await.error().0, UNAUTHORIZED, "{text}");
        }
        for keyspace in ["system_traces", "system_auth", "accord"] {
            admin.run(&format!("GRANT SELECT ON KEYSPACE {keyspace} TO alice")).await;
        }
        let all = alice.query(traces).await;
        assert!(all.contains("CREATE ROLE bob WITH PASSWORD = ***") && !all.contains(PASSWORD));
        let roles = alice.query(hashes).await;
        assert!(roles.contains("bob") && !roles.contains("$2a$") && admin.query(hashes).await.contains("$2a$"));
        alice.run("SELECT * FROM accord.settings").await;
    });
}

#[test]
fn a_connection_does_not_become_a_new_role_of_the_same_name() {
    with_logins(|port| async move {
        let (mut admin, mut alice) = admin_and_alice(&port).await;
        for change in ["ALTER ROLE alice WITH LOGIN = false", "DROP ROLE alice", "CREATE USER alice SUPERUSER"] {
            admin.run(change).await;
            assert_eq!(alice.query("SELECT * FROM k.t").await.error().0, UNAUTHORIZED, "{change}");
        }
        assert!(alice.is_closed().await);
    });
}

#[test]
fn without_logins_roles_can_be_neither_read_nor_changed() {
    with_port(PortConfig::default(), |port| async move {
        let mut client = Client::started(&port, 4).await;
        for text in ["CREATE USER eve SUPERUSER", "LIST ROLES", "SELECT * FROM system_auth.roles"] {
            let (code, message) = client.query(text).await.error();
            assert!(code == UNAUTHORIZED && message.contains("[auth] enabled"), "{message}");
        }
    });
}
