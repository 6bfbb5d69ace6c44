//! Admission by bytes, the turns of large transactions, and scans whose client has left.

use super::*;

async fn until(condition: impl Fn() -> bool) {
    while !condition() {
        yield_now().await;
    }
}

fn impatient() -> PortConfig {
    PortConfig { wait_max: Duration::from_millis(50), ..PortConfig::default() }
}

fn insert(key: i16, size: usize) -> String {
    format!("INSERT INTO k.t (a, b) VALUES ({key}, '{}')", "x".repeat(size))
}

async fn send_query(client: &mut Client, stream: i16, text: &str) {
    let body = client.query_body(text);
    client.send(stream, opcode::QUERY, &body).await;
}

#[test]
fn a_connection_with_large_results_gets_few_reads_admitted() {
    let config = PortConfig { connection_in_flight_max_bytes: 1 << 20, ..PortConfig::default() };
    with_port(config, async |port| {
        let mut client = Client::with_table(&port, 4).await;
        assert_eq!(client.query(&insert(1, 300_000)).await.kind(), 1);
        assert_eq!(client.query(&insert(2, 1)).await.kind(), 1);
        for (key, admitted) in [(2, 100), (1, 4)] {
            let text = format!("SELECT b FROM k.t WHERE a = {key}");
            for _ in 0..60 {
                assert_eq!(client.query(&text).await.kind(), 2);
            }
            port.node.hold();
            let body = client.query_body(&text);
            let all: Vec<u8> = (0..100).flat_map(|stream| client.envelope(stream, 0, opcode::QUERY, &body)).collect();
            client.send_envelopes(&all).await;
            // The requests arrive together, and the connection admits all that it may in one turn.
            until(|| port.node.held() >= admitted).await;
            assert_eq!(port.node.held(), admitted);
            port.node.release();
            for _ in 0..100 {
                assert_eq!(client.receive().await.kind(), 2);
            }
        }
    });
}

#[test]
fn large_transactions_take_turns_and_small_ones_pass_them() {
    let config = PortConfig { large_in_flight_max_bytes: 250_000, ..PortConfig::default() };
    with_port(config, async |port| {
        let mut client = Client::with_table(&port, 4).await;
        port.node.hold();
        for stream in 0..5 {
            send_query(&mut client, stream, &insert(stream, 100_000)).await;
        }
        send_query(&mut client, 5, &insert(5, 1)).await;
        until(|| port.handle.in_flight() == 6 && port.node.held() >= 3).await;
        assert_eq!(port.node.held(), 3);
        port.node.release();
        for _ in 0..6 {
            assert_eq!(client.receive().await.kind(), 1);
        }
    });
}

#[test]
fn a_large_transaction_that_gets_no_turn_is_overloaded_and_has_no_effect() {
    let config = PortConfig { large_in_flight_max_bytes: 50_000, ..impatient() };
    with_port(config, async |port| {
        let mut client = Client::with_table(&port, 4).await;
        port.node.hold();
        send_query(&mut client, 1, &insert(1, 100_000)).await;
        until(|| port.node.held() == 1).await;
        let (code, text) = client.query(&insert(2, 100_000)).await.error();
        assert!(code == 0x1001 && text.contains("queue_max"), "{text}");
        assert_eq!(port.node.held(), 1);
        port.node.release();
        assert_eq!(client.receive().await.kind(), 1);
    });
}

#[test]
fn the_bytes_in_flight_are_limited_over_all_connections() {
    let config = PortConfig { in_flight_max_bytes: 25_000, ..impatient() };
    with_port(config, async |port| {
        let mut first = Client::with_table(&port, 4).await;
        let mut second = Client::started(&port, 4).await;
        port.node.hold();
        send_query(&mut first, 1, &insert(1, 20_000)).await;
        until(|| port.node.held() == 1).await;
        let (code, text) = second.query(&insert(2, 20_000)).await.error();
        assert!(code == 0x1001 && text.contains("in_flight_memory_max"), "{text}");
        send_query(&mut second, 1, &insert(3, 1)).await;
        until(|| port.node.held() == 2).await;
        port.node.release();
        assert_eq!((first.receive().await.kind(), second.receive().await.kind()), (1, 1));
        assert_eq!(second.query(&insert(2, 30_000)).await.kind(), 1, "a request alone may exceed the limit");
    });
}

#[test]
fn the_refusal_of_a_large_request_comes_after_that_of_a_later_small_one() {
    let config = PortConfig { in_flight_max_bytes: 25_000, ..impatient() };
    with_port(config, async |port| {
        let mut first = Client::with_table(&port, 4).await;
        let mut second = Client::started(&port, 4).await;
        port.node.hold();
        send_query(&mut first, 1, &insert(1, 20_000)).await;
        until(|| port.node.held() == 1).await;
        send_query(&mut second, 1, &insert(2, 1_000_000)).await;
        send_query(&mut second, 2, &insert(3, 20_000)).await;
        for stream in [2, 1] {
            let answer = second.receive().await;
            assert_eq!((answer.stream, answer.error().0), (stream, 0x1001));
        }
        port.node.release();
        assert_eq!(first.receive().await.kind(), 1);
    });
}

#[test]
fn a_long_text_is_compiled_aside_in_the_keyspace_of_its_arrival() {
    with_port(PortConfig::default(), async |port| {
        let mut client = Client::with_table(&port, 4).await;
        let long = |text: &str| format!("{text}{}", " ".repeat(33_000));
        assert_eq!(client.query("USE k").await.kind(), 3);
        let texts = [long("INSERT INTO t (a, b) VALUES (1, 'x')"), "USE system".to_owned()];
        let bodies = texts.map(|text| client.query_body(&text));
        let both = [0, 1].map(|stream| client.envelope(stream, 0, opcode::QUERY, &bodies[stream as usize])).concat();
        // The second request is complete as soon as the first is, so the worker takes both in one turn.
        let (start, end) = both.split_at(32_000);
        client.send_envelopes(start).await;
        Client::started(&port, 4).await;
        client.send_envelopes(end).await;
        assert_eq!([client.receive().await.kind(), client.receive().await.kind()], [3, 1], "the USE passes it");

        let prepared = client.prepare(&long("SELECT b FROM k.t WHERE a = 1")).await.expect("prepared");
        assert_eq!(client.execute(&prepared, &[]).await.kind(), 2);
        assert_eq!(client.query(&long("SELECT b FROM")).await.error().0, 0x2000);
        let (code, text) = client.query(&long("SELECT a FROM k.absent")).await.error();
        assert!(code == 0x2200 && text.contains("absent"), "{text}");
        assert_eq!(port.handle.in_flight(), 0);
    });
}

#[test]
fn a_scan_stops_soon_after_its_client_has_closed_its_side() {
    with_port(PortConfig::default(), async |port| {
        Client::with_table(&port, 4).await;
        for (rows, is_served) in [(20, true), (5000, false)] {
            let mut client = Client::started(&port, 4).await;
            let keys: Vec<String> = (0..rows).map(|key: i32| key.to_string()).collect();
            assert_eq!(client.query(&format!("UPDATE k.t SET c = 1 WHERE a IN ({})", keys.join(","))).await.kind(), 1);
            port.node.hold();
            send_query(&mut client, 1, "SELECT count(*) FROM k.t").await;
            client.stream.shutdown().await.expect("shut down");
            until(|| port.node.held() > 0).await;
            // The port polls its sockets for this answer, and so sees the end of the other client's input.
            Client::started(&port, 4).await;
            port.node.release();
            let answer = client.receive().await;
            assert!(if is_served { answer.kind() == 2 } else { answer.error().1.contains("disconnected") });
        }
    });
}

#[test]
fn a_named_value_counts_once_for_each_of_its_markers() {
    let config = PortConfig { envelope_max_bytes: 100_000, ..PortConfig::default() };
    with_port(config, async |port| {
        let mut client = Client::with_table(&port, 4).await;
        let mut body = Vec::new();
        body.put_bytes(Some(b"UPDATE k.t SET b = 'x' WHERE a = 1 IF b IN (:v, :v, :v)"));
        // The consistency, and the flags for values with names.
        body.extend([0, 1, 0x41]);
        body.put_u16(1);
        body.put_string("v");
        body.put_bytes(Some(&[b'x'; 40_000]));
        client.send(1, opcode::QUERY, &body).await;
        let (code, text) = client.receive().await.error();
        assert!(code == 0x2200 && text.contains("120000 bytes") && text.contains("envelope_max"), "{text}");
    });
}

#[test]
fn a_node_that_is_short_of_memory_runs_one_large_request_at_a_time() {
    with_port(impatient(), async |port| {
        let mut first = Client::with_table(&port, 4).await;
        let mut second = Client::started(&port, 4).await;
        port.group.set_short_of_memory(true);
        port.node.hold();
        send_query(&mut first, 1, &insert(1, 20_000)).await;
        until(|| port.node.held() == 1).await;
        let (code, text) = second.query(&insert(2, 20_000)).await.error();
        assert!(code == 0x1001 && text.contains("[node] memory_max"), "{text}");
        send_query(&mut second, 1, &insert(2, 1)).await;
        until(|| port.node.held() == 2).await;
        port.node.release();
        assert_eq!([first.receive().await.kind(), second.receive().await.kind()], [1, 1]);
    });
}

#[test]
fn large_writes_beyond_every_limit_of_memory_are_slowed_and_all_applied() {
    let config = PortConfig { in_flight_max_bytes: 100_000, input_max_bytes: 200_000, ..PortConfig::default() };
    with_port(config, async |port| {
        let mut small = Client::with_table(&port, 4).await;
        port.node.hold();
        let mut writers = Vec::new();
        for key in 0..20 {
            let mut client = Client::started(&port, 4 + key as u8 % 2).await;
            writers.push(spawn_local(async move { client.query(&insert(key, 150_000)).await.kind() }));
        }
        until(|| port.node.held() == 1 && port.group.memory().input_bytes > 200_000).await;
        send_query(&mut small, 1, &insert(20, 1)).await;
        until(|| port.node.held() == 2).await;
        assert!(port.group.memory().input_bytes < 600_000);
        port.node.release();
        for writer in writers {
            assert_eq!(writer.await.expect("no panic"), 1);
        }
        assert_eq!(port.group.memory().input_bytes, 0);
    });
}

#[test]
fn large_reads_of_many_connections_start_only_with_a_reservation() {
    let config = PortConfig { in_flight_max_bytes: 4 << 20, ..PortConfig::default() };
    with_port(config, async |port| {
        let mut first = Client::with_table(&port, 4).await;
        assert_eq!(first.query(&insert(1, 100_000)).await.kind(), 1);
        let text = "SELECT b FROM k.t WHERE a = 1";
        // The second run caches the statement, with the allowance that it has needed.
        for _ in 0..2 {
            assert!(first.query(text).await.body.len() > 100_000);
        }
        port.node.hold();
        let mut clients = Vec::new();
        for _ in 0..10 {
            let mut client = Client::started(&port, 4).await;
            send_query(&mut client, 1, text).await;
            clients.push(client);
        }
        send_query(&mut first, 1, "SELECT a FROM k.t WHERE a = 1").await;
        until(|| port.handle.in_flight() == 11 && port.node.held() >= 3).await;
        assert_eq!((port.node.held(), port.group.memory().read_bytes), (3, 4 << 20));
        port.node.release();
        for client in &mut clients {
            assert!(client.receive().await.body.len() > 100_000);
        }
        assert_eq!(port.group.memory().read_bytes, 0);
    });
}

#[test]
fn a_scan_that_finds_no_shared_memory_starts_again_and_returns_the_same_rows() {
    with_port(PortConfig::default(), async |port| {
        let mut client = Client::with_table(&port, 4).await;
        for key in 0..12 {
            assert_eq!(client.query(&insert(key, 10_000 * key as usize)).await.kind(), 1);
        }
        let expected = client.query("SELECT * FROM k.t").await.body;
        port.group.set_short_of_memory(true);
        assert!(expected.len() > 660_000 && client.query("SELECT * FROM k.t").await.body == expected);
        assert_eq!(port.group.memory().read_bytes, 0);
    });
}

#[test]
fn a_large_plan_and_a_long_text_after_a_schema_change_are_prepared_aside() {
    with_port(PortConfig::default(), async |port| {
        let mut client = Client::with_table(&port, 4).await;
        let keys = Vec::from_iter((0..100).map(|key| key.to_string())).join(",");
        let wide = format!("UPDATE k.t SET b = '{}' WHERE a IN ({keys})", "x".repeat(10_000));
        let bodies = [&wide, "USE k"].map(|text| client.query_body(text));
        let both = [0, 1].map(|stream| client.envelope(stream, 0, opcode::QUERY, &bodies[stream as usize])).concat();
        let turn = port.group.turn_to_start(0).await;
        client.send_envelopes(&both).await;
        assert_eq!(client.receive().await.kind(), 3);
        assert_eq!(port.group.memory().in_flight_bytes, 0, "the worker has not bound it");
        drop(turn);
        assert_eq!(client.receive().await.kind(), 1);

        let long = format!("SELECT b FROM k.t WHERE a = 99{}", " ".repeat(300_000));
        let prepared = client.prepare(&long).await.expect("prepared");
        assert_eq!(client.query("CREATE TABLE k.other (a int PRIMARY KEY)").await.kind(), 5);
        assert!(client.execute(&prepared, &[]).await.body.len() > 10_000);
    });
}

#[test]
fn a_long_statement_is_not_bound_while_another_request_waits() {
    with_port(PortConfig::default(), async |port| {
        let mut client = Client::with_table(&port, 4).await;
        let long = format!("SELECT b FROM k.t WHERE a = 1{}", " ".repeat(40_000));
        // The second run caches the statement.
        for _ in 0..2 {
            assert_eq!(client.query(&long).await.kind(), 2);
        }
        let turn = port.group.turn_to_start(0).await;
        assert_eq!(client.query(&long).await.kind(), 2, "alone it needs no turn");
        send_query(&mut client, 1, &insert(1, 40_000)).await;
        send_query(&mut client, 2, &long).await;
        assert_eq!(client.query("USE k").await.kind(), 3);
        assert!(port.group.memory().input_bytes > 80_000, "both wait");
        drop(turn);
        assert_eq!([client.receive().await.kind(), client.receive().await.kind()], [1, 2]);
    });
}

mod exhaustive {
    use super::*;

    #[test]
    fn a_result_of_many_small_values_is_limited_by_the_memory_of_the_node() {
        for (scan_max_bytes, is_served) in [(33 << 20, false), (96 << 20, true)] {
            let config = PortConfig { scan_max_bytes, result_max_bytes: 4 << 20, ..PortConfig::default() };
            with_port(config, async |port| {
                let mut client = Client::with_table(&port, 4).await;
                // A null takes four bytes, which result_max does not count.
                for key in 0..2200 {
                    assert_eq!(client.query(&format!("INSERT INTO k.t (a) VALUES ({key})")).await.kind(), 1);
                }
                port.group.set_short_of_memory(true);
                let body = client.query(&format!("SELECT {} FROM k.t", ["b"; 4000].join(","))).await.body;
                if is_served {
                    assert!(body.len() > 2200 * 4000 * 4);
                } else {
                    assert!(body.ends_with(b"raise [node] memory_max"));
                }
            });
        }
    }
}
