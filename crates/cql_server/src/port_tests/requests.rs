//! Listing and stopping requests, and the limits and shares of roles, with a node that holds its transactions.

use super::logins::{admin_and_alice, with_logins_and};
use super::*;
use crate::RequestInfo;

const OVERLOADED: i32 = 0x1001;
const INVALID: i32 = 0x2200;
const WRITE: &str = "UPDATE k.t SET b = 'private' WHERE a = 1";
const READ: &str = "SELECT b FROM k.t WHERE a = 1";

fn has(message: &Message, text: &str) -> bool {
    String::from_utf8_lossy(&message.body).contains(text)
}

#[track_caller]
fn assert_error(message: &Message, code: i32, text: &str) {
    assert!(message.error().0 == code && has(message, text), "{:?}", message.error());
}

async fn listed(port: &Port) -> Vec<RequestInfo> {
    port.group.requests().await.unwrap().requests
}

/// Sends a request, and returns its entry once it is listed.
async fn launch(port: &Port, client: &mut Client, stream: i16, text: &str) -> RequestInfo {
    let before = listed(port).await;
    let body = client.query_body(text);
    client.send(stream, opcode::QUERY, &body).await;
    loop {
        if let Some(new) = listed(port).await.into_iter().find(|one| before.iter().all(|old| old.id != one.id)) {
            return new;
        }
        yield_now().await;
    }
}

async fn cancel(client: &mut Client, request: &RequestInfo) -> Message {
    client.query(&format!("CANCEL REQUEST '{}';", request.id)).await
}

#[test]
fn a_cancelled_read_is_answered_once_and_a_submitted_write_keeps_its_outcome() {
    with_logins_and(PortConfig::default(), |port| async move {
        let (mut admin, mut alice) = admin_and_alice(&port).await;
        port.node.hold();
        let read = launch(&port, &mut alice, 10, READ).await;
        let write = launch(&port, &mut alice, 11, WRITE).await;
        assert_eq!([&write.role, &write.statement], ["alice", "UPDATE k.t SET b = ? WHERE a = ?"]);
        assert!(has(&cancel(&mut alice, &write).await, "finishing"));
        assert!(has(&cancel(&mut admin, &read).await, "cancelled"));
        assert_error(&alice.receive().await, INVALID, "role admin has run CANCEL REQUEST");
        port.node.release();
        let outcome = alice.receive().await;
        assert_eq!((outcome.stream, outcome.kind()), (11, 1));
        assert!(has(&alice.query(READ).await, "private"));
        assert_error(&cancel(&mut admin, &read).await, INVALID, "no such running request");
    });
}

#[test]
fn a_cancelled_write_that_waits_for_its_turn_or_its_keys_has_no_effect() {
    with_port(PortConfig { large_in_flight_max_bytes: 1, ..PortConfig::default() }, |port| async move {
        let mut operator = Client::with_table(&port, 4).await;
        let mut client = Client::started(&port, 4).await;
        operator.query("CREATE TABLE k.links (a int PRIMARY KEY, target int)").await.kind();
        operator.query("UPDATE k.links SET target = 1 WHERE a = 0").await.kind();
        let large = |key: i32| format!("UPDATE k.t SET b = '{}' WHERE a = {key}", "private".repeat(6000));
        let program = "BEGIN TRANSACTION LET l = (SELECT target FROM k.links WHERE a = 0); \
                       UPDATE k.t SET b = 'private' WHERE a = l.target; COMMIT TRANSACTION";
        port.node.hold();
        launch(&port, &mut client, 10, &large(2)).await;
        for (stream, text) in [(11, large(1)), (12, program.to_owned())] {
            let request = launch(&port, &mut client, stream, &text).await;
            assert_eq!(cancel(&mut operator, &request).await.opcode, opcode::RESULT);
        }
        assert_error(&client.receive().await, INVALID, "it had no effect");
        port.node.release();
        assert_eq!(client.receive().await.kind(), 1);
        assert_error(&client.receive().await, INVALID, "it had no effect");
        assert!(!has(&client.query(READ).await, "private"));
    });
}

#[test]
fn a_write_that_has_waited_for_its_turn_still_says_that_its_schema_was_unconfirmed() {
    with_port(PortConfig { large_in_flight_max_bytes: 1, ..PortConfig::default() }, |port| async move {
        let mut client = Client::with_table(&port, 4).await;
        let large = |key: i32| format!("UPDATE k.t SET b = '{}' WHERE a = {key}", "private".repeat(6000));
        let flags = || Vec::from_iter(port.node.held_txns().iter().map(|txn| txn.is_schema_unconfirmed));
        port.node.hold();
        launch(&port, &mut client, 10, &large(1)).await;
        port.node.schema_state.set(crate::SchemaState::Unconfirmed);
        launch(&port, &mut client, 11, &large(2)).await;
        port.node.schema_state.set(crate::SchemaState::Current);
        launch(&port, &mut client, 12, WRITE).await;
        assert_eq!(flags(), [false, false]);
        port.node.release_one(0);
        assert_eq!(client.receive().await.stream, 10);
        while port.node.held() < 2 {
            yield_now().await;
        }
        assert_eq!(flags(), [false, true]);
        port.node.release();
    });
}

#[test]
fn a_role_neither_sees_nor_stops_the_requests_of_another() {
    with_logins_and(PortConfig::default(), |port| async move {
        let (mut admin, mut alice) = admin_and_alice(&port).await;
        port.node.hold();
        let foreign = launch(&port, &mut admin, 10, READ).await;
        let own = launch(&port, &mut alice, 10, READ).await;
        let seen = alice.query("SELECT * FROM accord.requests").await;
        assert!(has(&seen, &own.id) && !has(&seen, &foreign.id));
        assert!(has(&admin.query("SELECT * FROM accord.requests").await, &own.id));
        assert_error(&cancel(&mut alice, &foreign).await, INVALID, "only a superuser");
        let close = format!("CLOSE CONNECTION '{}'", foreign.client);
        assert_error(&alice.query(&close).await, INVALID, "only a superuser");
        for text in ["CANCEL", "CANCEL REQUEST 'x'", "CANCEL REQUEST '1-1' 'a", "CLOSE CONNECTION '127.0.0.1'"] {
            assert_error(&alice.query(text).await, 0x2000, "accord.requests");
        }
        port.node.release();
        assert_eq!(admin.receive().await.kind(), 2);
    });
}

#[test]
fn a_closed_connection_first_gets_the_outcomes_of_its_writes() {
    with_logins_and(PortConfig::default(), |port| async move {
        let (mut admin, mut alice) = admin_and_alice(&port).await;
        port.node.hold();
        launch(&port, &mut alice, 10, READ).await;
        let write = launch(&port, &mut alice, 11, WRITE).await;
        assert!(has(&admin.query(&format!("CLOSE CONNECTION '{}'", write.client)).await, "finishing"));
        assert_error(&alice.query("DELETE FROM k.t WHERE a = 1").await, INVALID, "CLOSE CONNECTION");
        port.node.release();
        assert_eq!(alice.receive().await.kind(), 1);
        assert!(alice.is_closed().await);
        assert!(has(&admin.query(READ).await, "private"), "the DELETE came too late");
    });
}

#[test]
fn limits_apply_to_open_connections_and_never_reach_the_node() {
    with_logins_and(PortConfig::default(), |port| async move {
        let (mut admin, mut alice) = admin_and_alice(&port).await;
        let alter = "ALTER ROLE alice WITH OPTIONS = {'requests_in_flight': 2, 'statement_timeout': '1ms'}";
        admin.query(alter).await.kind();
        port.node.hold();
        launch(&port, &mut alice, 10, WRITE).await;
        assert_error(&alice.query(READ).await, INVALID, "statement_timeout of role alice, which is 1ms");
        assert_error(
            &alice.query(READ).await,
            OVERLOADED,
            "role alice has reached its limit of requests_in_flight = 2",
        );
        assert_eq!(alice.query("SELECT * FROM system.local").await.kind(), 2);
        assert_eq!(port.node.held(), 2);
        port.node.release();
        assert_eq!(alice.receive().await.kind(), 1, "the write is late, and applied");
        assert!(has(&alice.query(READ).await, "private"));
    });
}

#[test]
fn a_role_beyond_its_share_waits_or_is_refused_while_another_starts_at_once() {
    let config =
        PortConfig { shared_in_flight_max: Some(1), in_flight_max: 8, wait_max: TEST_TIMEOUT, ..PortConfig::default() };
    with_logins_and(config, |port| async move {
        let (mut admin, mut alice) = admin_and_alice(&port).await;
        admin.query(READ).await.kind();
        port.node.hold();
        assert_eq!(launch(&port, &mut alice, 10, READ).await.state, "running");
        let queued = launch(&port, &mut alice, 11, WRITE).await;
        assert_eq!(launch(&port, &mut alice, 12, READ).await.state, "waiting");
        assert_error(&alice.query(READ).await, OVERLOADED, "more than its share");
        assert_eq!(launch(&port, &mut admin, 10, READ).await.state, "running");
        assert!(has(&cancel(&mut admin, &queued).await, "cancelled"));
        assert_error(&alice.receive().await, INVALID, "it had no effect");
        port.node.release();
        for stream in [10, 12] {
            let rows = alice.receive().await;
            assert_eq!((rows.stream, rows.kind(), has(&rows, "private")), (stream, 2, false));
        }
    });
}

#[test]
fn the_wait_for_a_share_is_limited() {
    let wait_max = Duration::from_millis(4);
    with_logins_and(
        PortConfig { shared_in_flight_max: Some(1), wait_max, ..PortConfig::default() },
        |port| async move {
            let (mut admin, mut alice) = admin_and_alice(&port).await;
            admin.query(READ).await.kind();
            port.node.hold();
            launch(&port, &mut alice, 10, READ).await;
            assert_error(&alice.query(WRITE).await, OVERLOADED, "more than its share");
            port.node.release();
            alice.receive().await.kind();
            let rows = alice.query(READ).await;
            assert!(rows.kind() == 2 && !has(&rows, "private"));
        },
    );
}
