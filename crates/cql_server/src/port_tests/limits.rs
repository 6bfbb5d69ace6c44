//! A misbehaving client gets a clear error or is disconnected, and other clients are unaffected.

use super::*;

/// Asserts that a well-behaved client can still run a query.
async fn is_served(client: &mut Client) {
    assert_eq!(client.query("SELECT a FROM k.t WHERE a = 1").await.kind(), 2);
}

/// Checks the segment flags of a large response, and a large request that arrives in small pieces.
#[test]
fn large_messages_span_segments_in_both_directions() {
    with_port(PortConfig::default(), async |port| {
        let mut client = Client::with_table(&port, 5).await;
        let text = "x".repeat(300_000);
        let body = client.query_body(&format!("INSERT INTO k.t (a, b) VALUES (1, '{text}')"));
        let envelope = client.envelope(1, 0, opcode::QUERY, &body);
        let mut wire = Vec::new();
        put_envelopes(&mut wire, &envelope);
        client.stream.set_nodelay(true).expect("set");
        // Send the bytes around each segment boundary one at a time, and the rest in one write.
        for part in wire.chunks(131_081) {
            let (start, rest) = part.split_at(20);
            let (middle, end) = rest.split_at(rest.len() - 20);
            for piece in start.chunks(1).chain([middle]).chain(end.chunks(1)) {
                client.send_bytes(piece).await;
                yield_now().await;
            }
        }
        assert_eq!(client.receive().await.kind(), 1);
        let query = client.query_body("SELECT b FROM k.t WHERE a = 1");
        client.send(2, opcode::QUERY, &query).await;
        let mut flags = Vec::new();
        let mut payload_bytes = 0;
        while payload_bytes < 300_000 {
            assert_ne!(client.stream.read_buf(&mut client.wire).await.expect("read"), 0);
            while let Some(segment) = Segment::peek(&client.wire).expect("valid") {
                flags.push((segment.self_contained, segment.payload_len == 131_071));
                payload_bytes += segment.payload_len;
                client.wire.drain(..segment.encoded_len());
            }
        }
        assert_eq!(flags, [(false, true), (false, true), (false, false)]);
        is_served(&mut client).await;
    });
}

/// A connection flood from one address stops at the per-address limit, and silent connections time out.
#[test]
fn connections_without_a_handshake_are_limited_and_closed() {
    let config = PortConfig {
        login_timeout: Duration::from_millis(300),
        connections_per_address_max: 150,
        ..PortConfig::default()
    };
    with_port(config, async |port| {
        let mut honest = Client::with_table(&port, 5).await;
        let mut unstarted = Vec::new();
        for nth in 0..200 {
            let mut client = Client::connect(&port, 4).await;
            let first: &[u8] = match nth % 3 {
                0 => &[4, 0, 0, 1, 1, 0x7f, 0xff, 0xff, 0xff],
                1 => b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03",
                _ => b"",
            };
            // The server may already have closed a connection above the limit.
            let _ = client.stream.write_all(first).await;
            unstarted.push(client);
        }
        is_served(&mut honest).await;
        for mut client in unstarted {
            while matches!(client.stream.read_buf(&mut client.wire).await, Ok(len) if len > 0) {}
        }
        while port.handle.connections() > 1 {
            yield_now().await;
        }
        is_served(&mut honest).await;
    });
}

#[test]
fn connections_per_address_are_limited() {
    let config = PortConfig { connections_per_address_max: 2, ..PortConfig::default() };
    with_port(config, async |port| {
        let first = Client::started(&port, 4).await;
        let mut second = Client::with_table(&port, 4).await;
        let mut third = Client::connect(&port, 4).await;
        assert!(matches!(third.stream.read_buf(&mut third.wire).await, Ok(0) | Err(_)));
        drop(first);
        while port.handle.connections() > 1 {
            yield_now().await;
        }
        Client::started(&port, 4).await;
        is_served(&mut second).await;
    });
}

/// Pipelines reads of a large row until the server stops reading requests.
async fn pipeline_until_held_up(port: &Port, client: &mut Client) {
    let body = client.query_body("SELECT b FROM k.t WHERE a = 1");
    let request = client.envelope(1, 0, opcode::QUERY, &body);
    let mut wire = Vec::new();
    put_envelopes(&mut wire, &request.repeat(100));
    let mut idle = 0;
    // The socket stays writable until the server stops reading and the kernel's buffers, several megabytes, are full.
    while idle < 200 {
        match client.stream.try_write(&wire) {
            Ok(len) => {
                let whole = wire.len();
                wire.rotate_left(len % whole);
                idle = 0;
            }
            Err(_) => idle += 1,
        }
        assert!(port.handle.connections() > 0);
        yield_now().await;
    }
}

/// A client that does not read its responses delays no other client, and is closed after the write timeout.
#[test]
fn a_client_that_never_reads_is_paused_then_closed() {
    let config = PortConfig {
        write_timeout: Duration::from_millis(200),
        output_pause_bytes: 64 << 10,
        output_max_bytes: 4 << 20,
        ..PortConfig::default()
    };
    with_port(config, async |port| {
        let mut normal = Client::with_table(&port, 5).await;
        let text = "x".repeat(50_000);
        assert_eq!(normal.query(&format!("INSERT INTO k.t (a, b) VALUES (1, '{text}')")).await.kind(), 1);
        let mut stalled = Client::started(&port, 5).await;
        pipeline_until_held_up(&port, &mut stalled).await;
        for _ in 0..20 {
            is_served(&mut normal).await;
        }
        while port.handle.connections() > 1 {
            is_served(&mut normal).await;
        }
        assert_eq!(port.handle.in_flight(), 0);
    });
}

/// The client receives an error before its connection is closed.
#[test]
fn an_incomplete_request_times_out() {
    let config = PortConfig { request_timeout: Duration::from_millis(60), ..PortConfig::default() };
    with_port(config, async |port| {
        for version in [4, 5] {
            let mut slow = Client::started(&port, version).await;
            let body = slow.query_body("SELECT a FROM k.t WHERE a = 1");
            let mut wire = slow.envelope(1, 0, opcode::QUERY, &body);
            if version == 5 {
                let envelope = std::mem::take(&mut wire);
                put_envelopes(&mut wire, &envelope);
            }
            slow.send_bytes(&wire[..wire.len() - 1]).await;
            let (code, text) = slow.receive().await.error();
            assert!(code == 0x000a && text.contains("had not arrived in full"), "{text}");
            assert!(slow.is_closed().await);
        }
    });
}

/// No timeout applies to an established connection without a request in flight.
#[test]
fn idle_client_outlives_the_deadlines_of_requests() {
    let config = PortConfig {
        request_timeout: Duration::from_millis(20),
        write_timeout: Duration::from_millis(20),
        login_timeout: Duration::from_millis(1000),
        ..PortConfig::default()
    };
    with_port(config, async |port| {
        let mut client = Client::with_table(&port, 5).await;
        let mut silent = Client::connect(&port, 4).await;
        assert!(silent.is_closed().await, "the login timeout, fifty times the other timeouts, has expired");
        is_served(&mut client).await;
    });
}

#[test]
fn malformed_messages_get_an_error() {
    with_port(PortConfig::default(), async |port| {
        let mut honest = Client::with_table(&port, 4).await;
        // A declared length of 4 GiB is too large to skip, so the connection is closed.
        let mut client = Client::started(&port, 4).await;
        client.send_bytes(&[4, 0, 0, 3, 7, 0xff, 0xff, 0xff, 0xff]).await;
        let answer = client.receive().await;
        assert_eq!((answer.stream, answer.error().0), (3, 0x000a));
        assert!(client.is_closed().await);
        // A request slightly above the limit is refused and skipped, and the connection stays usable.
        let mut client = Client::started(&port, 4).await;
        let too_large = vec![b'x'; (16 << 20) + 1];
        client.send(5, opcode::QUERY, &too_large).await;
        assert_eq!(client.receive().await.error().0, 0x2200);
        is_served(&mut client).await;
        for (code, body, expected) in [
            (0x77, &b""[..], 0x000a),
            (opcode::QUERY, b"", 0x000a),
            (opcode::QUERY, b"\0\0\0\x02\xc3\x28\0\x01\0", 0x000a),
            (opcode::QUERY, b"\x7f\xff\xff\xff\0\x01\0", 0x000a),
            (opcode::QUERY, b"\xff\xff\xff\xff\0\x01\0", 0x000a),
            (opcode::EXECUTE, b"\xff\xff", 0x000a),
            (opcode::RESULT, b"", 0x000a),
            (opcode::BATCH, b"\0\xff\xff", 0x000a),
        ] {
            client.send(9, code, body).await;
            let answer = client.receive().await;
            assert_eq!((answer.stream, answer.error().0), (9, expected), "{code:#x} {body:?}");
        }
        // After a header checksum mismatch the next segment cannot be located, so the connection is closed.
        let mut five = Client::started(&port, 5).await;
        five.send_bytes(&[0xff; 32]).await;
        assert_eq!(five.receive().await.error().0, 0x000a);
        assert!(five.is_closed().await);
        is_served(&mut honest).await;
    });
}

/// Covers deep nesting, too many statements, a huge IN list and too many keys.
#[test]
fn oversized_statements_are_refused() {
    with_port(PortConfig { txn_keys_max: 1_024, ..PortConfig::default() }, async |port| {
        let mut client = Client::with_table(&port, 5).await;
        let list = (0..100_000).map(|key| key.to_string()).collect::<Vec<_>>().join(", ");
        let many = "UPDATE k.t SET b = 'x' WHERE a = 1; ".repeat(300_000);
        let writes = |keys: usize| {
            let insert = |key| format!("INSERT INTO k.t (a, b) VALUES ({key}, 'x'); ");
            format!("BEGIN TRANSACTION {}COMMIT TRANSACTION", (0..keys).map(insert).collect::<String>())
        };
        for (text, words) in [
            (format!("SELECT * FROM k.t WHERE a = {}", "(".repeat(100_000)), ""),
            (format!("BEGIN TRANSACTION {many}COMMIT TRANSACTION"), "more than 65535"),
            (format!("SELECT * FROM k.t WHERE a IN ({list})"), ""),
            (writes(1_025), "1025 keys"),
        ] {
            let (code, message) = client.query(&text).await.error();
            assert!(matches!(code, 0x2000 | 0x2200) && message.contains(words), "{code:#x} {message:.200}");
            assert!(message.len() < 1000, "{message:.200}");
        }
        assert_eq!(client.query(&writes(1_024)).await.kind(), 1);
    });
}

#[test]
fn transaction_and_result_have_their_bounds() {
    let config = PortConfig { txn_max_bytes: 20_000, result_max_bytes: 10_000, ..PortConfig::default() };
    with_port(config, async |port| {
        let mut client = Client::with_table(&port, 4).await;
        let insert = |size| format!("INSERT INTO k.t (a, b) VALUES (1, '{}')", "x".repeat(size));
        let (code, text) = client.query(&insert(20_000)).await.error();
        assert!(code == 0x2200 && text.contains("txn_max"), "{text}");
        assert_eq!(client.query(&insert(15_000)).await.kind(), 1);
        let (code, text) = client.query("SELECT b FROM k.t WHERE a = 1").await.error();
        assert!(code == 0x2200 && text.contains("result_max"), "{text}");
        is_served(&mut client).await;
    });
}

/// Requests above the in-flight limits are refused, and the counters return to zero afterwards.
#[test]
fn a_request_flood_gets_overloaded_and_leaks_no_permits() {
    let config = PortConfig { in_flight_max: 64, connection_in_flight_max: 32, ..PortConfig::default() };
    with_port(config, async |port| {
        Client::with_table(&port, 4).await;
        port.node.hold();
        let options = [("CQL_VERSION", "3.0.0"), ("THROW_ON_OVERLOAD", "1")];
        let mut clients = Vec::new();
        for _ in 0..8 {
            let mut client = Client::started_with(&port, 4, &options).await;
            let body = client.query_body("INSERT INTO k.t (a, b) VALUES (1, 'x')");
            let all: Vec<u8> = (0..500).flat_map(|stream| client.envelope(stream, 0, opcode::QUERY, &body)).collect();
            client.send_envelopes(&all).await;
            clients.push(client);
        }
        // The limits are 32 per connection and 64 in total, so only the first two connections get requests admitted.
        for (nth, client) in clients.iter_mut().enumerate() {
            for _ in 0..if nth < 2 { 468 } else { 500 } {
                assert_eq!(client.receive().await.error().0, 0x1001);
            }
        }
        assert_eq!((port.node.held(), port.handle.in_flight()), (64, 64));
        port.node.release();
        for client in &mut clients[..2] {
            for _ in 0..32 {
                assert_eq!(client.receive().await.kind(), 1);
            }
        }
        assert_eq!(port.handle.in_flight(), 0);
        is_served(&mut clients[7]).await;
    });
}
