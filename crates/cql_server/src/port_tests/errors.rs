use super::*;
use protocol::{Epoch, Hlc, NodeId, TxnId, TxnShape};

const WRITE: &str = "INSERT INTO k.t (a, b) VALUES (1, 'x')";
const READ: &str = "SELECT * FROM k.t WHERE a = 1";

/// Sends `text` with a trace request, and has the backend return the outcome from `make`.
async fn answered_with(port: &Port, text: &str, make: impl Fn(TxnId) -> Answer) -> Message {
    let mut client = Client::started(port, 5).await;
    port.node.hold();
    let mut body = Vec::new();
    body.put_u16(1);
    body.put_string("accord.trace");
    body.put_bytes(Some(b"1"));
    body.extend(client.query_body(text));
    let envelope = client.envelope(1, flag::PAYLOAD, opcode::QUERY, &body);
    client.send_envelopes(&envelope).await;
    while port.node.held() == 0 {
        yield_now().await;
    }
    port.node.release_with(make);
    client.receive().await
}

#[test]
fn unknown_outcome_of_a_write_is_a_timeout_that_names_the_transaction() {
    with_port(PortConfig::default(), async |port| {
        Client::with_table(&port, 4).await;
        let answer = answered_with(&port, WRITE, |txn_id| Answer::Unknown { txn_id }).await;
        let (code, text) = answer.error();
        assert_eq!((code, answer.flags), (0x1100, flag::PAYLOAD));
        assert!(text.contains("unknown") && text.contains("(W),1]"), "{text}");
        let answer = answered_with(&port, READ, |txn_id| Answer::Unknown { txn_id }).await;
        assert_eq!(answer.error().0, 0x1200);
    });
}

#[test]
fn refusals_map_to_error_codes_that_mean_not_applied() {
    with_port(PortConfig::default(), async |port| {
        Client::with_table(&port, 4).await;
        let reasons = [
            (Reason::Overloaded, 0x1001),
            (Reason::Stopping, 0x1002),
            (Reason::Invalidated, 0x1000),
            (Reason::Unavailable { required: 2, alive: 1 }, 0x1000),
            (Reason::Refused, 0x2200),
            (Reason::Internal, 0x0000),
        ];
        for (reason, code) in reasons {
            let make = |txn_id| Answer::NotApplied { reason, text: "why".into(), txn_id: Some(txn_id) };
            assert_eq!(answered_with(&port, WRITE, make).await.error(), (code, "why".into()));
        }
    });
}

#[test]
fn requests_to_a_full_node_are_refused_before_submission() {
    with_port(PortConfig::default(), async |port| {
        let mut client = Client::with_table(&port, 5).await;
        port.node.set_full(true);
        port.node.hold();
        for text in [WRITE, READ] {
            assert_eq!(client.query(text).await.error(), (0x1001, "full".into()));
        }
        assert_eq!(client.query("SELECT key FROM system.local").await.kind(), 2);
        assert_eq!((port.node.held(), port.handle.in_flight()), (0, 0));
        port.node.set_full(false);
        port.node.release();
        assert_eq!(client.query(READ).await.kind(), 2);
    });
}

#[test]
fn a_request_dropped_by_the_node_gets_an_unknown_outcome() {
    with_port(PortConfig::default(), async |port| {
        let mut client = Client::with_table(&port, 4).await;
        port.node.hold();
        let body = client.query_body(WRITE);
        client.send(6, opcode::QUERY, &body).await;
        while port.node.held() == 0 {
            yield_now().await;
        }
        port.node.drop_held();
        let answer = client.receive().await;
        assert_eq!((answer.stream, answer.error().0), (6, 0x1100));
        assert_eq!(port.handle.in_flight(), 0);
    });
}

#[test]
fn a_read_dropped_by_the_node_is_sent_to_the_next_node() {
    with_port(PortConfig::default(), async |port| {
        let mut client = Client::with_table(&port, 4).await;
        port.node.hold();
        let body = client.query_body(READ);
        client.send(6, opcode::QUERY, &body).await;
        while port.node.held() == 0 {
            yield_now().await;
        }
        port.node.drop_held();
        assert_eq!(client.receive().await.error().0, 0x1002);
    });
}

#[test]
fn a_request_that_sets_now_in_seconds_is_served_with_a_warning() {
    with_port(PortConfig::default(), async |port| {
        let mut client = Client::with_table(&port, 5).await;
        for text in [WRITE, READ, "SELECT * FROM k.t"] {
            let mut body = Vec::new();
            body.put_bytes(Some(text.as_bytes()));
            body.put_u16(1);
            body.put_i32(0x100);
            body.put_i32(1_700_000_000);
            client.send(6, opcode::QUERY, &body).await;
            let answer = client.receive().await;
            assert_eq!((answer.opcode, answer.flags), (opcode::RESULT, flag::WARNINGS), "{text}");
            let warnings = Reader::new(&answer.body).string_list("warnings").expect("warnings");
            assert!(matches!(warnings[..], [only] if only.starts_with("now_in_seconds is ignored")), "{warnings:?}");
            assert_eq!(client.query(text).await.flags, 0, "{text}");
        }
        // A logged batch of one statement as text.
        let mut batch = vec![0, 0, 1, 0];
        batch.put_bytes(Some(WRITE.as_bytes()));
        batch.put_u16(0);
        batch.put_u16(1);
        batch.put_i32(0x100);
        batch.put_i32(1_700_000_000);
        client.send(6, opcode::BATCH, &batch).await;
        let answer = client.receive().await;
        assert_eq!((answer.opcode, answer.flags), (opcode::RESULT, flag::WARNINGS));
    });
}

#[test]
fn an_undecodable_result_is_a_server_error() {
    with_port(PortConfig::default(), async |port| {
        Client::with_table(&port, 4).await;
        let make = |txn_id| Answer::Applied {
            result: protocol::Blob::default(),
            txn_id,
            path: "fast",
            waits: protocol::Waits::default(),
        };
        assert_eq!(answered_with(&port, WRITE, make).await.error().0, 0x0000);
    });
}

#[test]
fn an_untraced_request_gets_no_trace() {
    with_port(PortConfig::default(), async |port| {
        let mut client = Client::with_table(&port, 4).await;
        assert_eq!(client.query(WRITE).await.flags, 0);
    });
}

#[test]
fn a_traced_request_returns_the_id_of_a_readable_session() {
    with_port(PortConfig::default(), async |port| {
        let mut client = Client::with_table(&port, 4).await;
        for (text, told) in [
            (WRITE, &b"answered"[..]),
            ("SELECT key FROM system.local", b"answered"),
            ("SELECT * FROM system_views.settings", b"answered"),
            ("DESCRIBE KEYSPACES", b"answered"),
            ("USE k", b"answered"),
            ("INSERT INTO k.t (a) VALUES ('x')", b""),
        ] {
            let envelope = client.envelope(1, flag::TRACING, opcode::QUERY, &client.query_body(text));
            client.send_envelopes(&envelope).await;
            let answer = client.receive().await;
            // A statement refused before it becomes a transaction has no trace session.
            assert_eq!(answer.flags, if told.is_empty() { 0 } else { flag::TRACING });
            let Some(id) = answer.body.first_chunk::<16>().filter(|_| !told.is_empty()) else { continue };
            let hex = format!("{:032x}", u128::from_be_bytes(*id));
            let id = [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-");
            let sessions = client.query(&format!("SELECT * FROM system_traces.sessions WHERE session_id = {id}")).await;
            assert!(sessions.body.windows(text.len()).any(|part| part == text.as_bytes()), "{text}");
            let events = client.query(&format!("SELECT * FROM system_traces.events WHERE session_id = {id}")).await;
            assert!(events.body.windows(told.len()).any(|part| part == told));
            let other = id.replace(&hex[..8], "00000000");
            let statement = format!("SELECT request FROM system_traces.sessions WHERE session_id = {other}");
            assert!(client.query(&statement).await.body.ends_with(&[0; 4]));
        }
    });
}

#[test]
fn refusals_leave_the_connection_open() {
    let config = PortConfig { envelope_max_bytes: 1000, ..PortConfig::default() };
    with_port(config, async |port| {
        for version in [4, 5] {
            let mut client = Client::started(&port, version).await;
            for code in [0x00, 0x08, 0x0f, 0x55] {
                client.send(1, code, &[]).await;
                assert_eq!(client.receive().await.error().0, 0x000a, "{code:x}");
            }
            let long = client.query_body(&"x".repeat(port.config.envelope_max_bytes * 300));
            client.send(3, opcode::QUERY, &long).await;
            let answer = client.receive().await;
            assert_eq!((answer.stream, answer.error().0), (3, 0x2200));
            assert_eq!(client.query("SELEC").await.error().0, 0x2000);
            assert_eq!(client.query("USE nowhere").await.error().0, 0x2200);
            assert_eq!(client.query("SELECT key FROM system.local").await.kind(), 2);
        }
    });
}

#[test]
fn random_bytes_do_not_affect_other_connections() {
    with_port(PortConfig::default(), async |port| {
        let mut state = 1u64;
        let mut random = || {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (state >> 33) as u32
        };
        for round in 0..60 {
            let version = 4 + round % 2;
            let mut client = Client::started(&port, version).await;
            let mut garbage: Vec<u8> = (0..random() % 300).map(|_| random() as u8).collect();
            if round % 3 == 0 {
                let envelope = client.envelope(1, (random() % 32) as u8, (random() % 17) as u8, &garbage);
                client.send_envelopes(&envelope).await;
            } else {
                garbage.extend([0; 600]);
                client.send_bytes(&garbage).await;
            }
            client.stream.shutdown().await.expect("shutdown");
            while client.try_receive().await.is_some() {}
        }
        assert_eq!(Client::started(&port, 4).await.query("USE system").await.kind(), 3);
    });
}

#[test]
fn damaged_segment_closes_the_connection() {
    with_port(PortConfig::default(), async |port| {
        for offset in [2, 20] {
            let mut client = Client::started(&port, 5).await;
            let mut wire = Vec::new();
            put_envelopes(&mut wire, &client.envelope(1, 0, opcode::QUERY, &client.query_body("USE system")));
            wire[offset] ^= 0x10;
            client.send_bytes(&wire).await;
            assert_eq!(client.receive().await.error().0, 0x000a);
            assert!(client.is_closed().await);
        }
    });
}

#[test]
fn unknown_nodes_and_data_centres_are_refused() {
    with_port(PortConfig::default(), async |port| {
        let mut client = Client::started(&port, 5).await;
        let keyspace = |name: &str, centre: &str| {
            format!("CREATE KEYSPACE {name} WITH replication = {{'class': 'NetworkTopologyStrategy', '{centre}': 1}}")
        };
        let (code, text) = client.query(&keyspace("far", "dc9")).await.error();
        assert_eq!((code, text.contains("dc9; this cluster has dc1")), (0x2300, true), "{text}");
        for name in ["dc1", "replication_factor"] {
            client.query(&keyspace(&format!("in_{name}"), name)).await.kind();
        }
        let of = |node| TxnId::new(Epoch(1), Hlc(7), NodeId(node), TxnShape::default());
        let asked = |node| format!("SELECT outcome FROM accord.outcomes WHERE txn_id = '{}'", of(node));
        let (code, text) = client.query(&asked(7)).await.error();
        assert_eq!((code, text.contains("not in this cluster")), (0x2200, true), "{text}");
        assert_eq!(client.query(&asked(1)).await.kind(), 2);
    });
}
