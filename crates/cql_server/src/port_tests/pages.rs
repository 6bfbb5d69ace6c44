use super::*;

/// Decodes a page with one int column into its values and its paging state.
fn page(message: &Message) -> (Vec<i32>, Option<Vec<u8>>) {
    assert_eq!(message.kind(), 2);
    let mut reader = Reader::new(&message.body);
    let (_, flags, columns) = (reader.i32("kind"), reader.i32("flags").expect("flags"), reader.i32("columns"));
    assert_eq!(columns.ok(), Some(1));
    let next = if flags & 0x02 != 0 { reader.bytes("next").expect("next").map(<[u8]>::to_vec) } else { None };
    for name in ["keyspace", "table", "column"] {
        reader.string(name).expect(name);
    }
    reader.u16("type").expect("type");
    let count = reader.i32("rows").expect("rows");
    let cell = |_| {
        let bytes = reader.bytes("cell").expect("cell").expect("not null");
        i32::from_be_bytes(bytes.try_into().expect("an int"))
    };
    ((0..count).map(cell).collect(), next)
}

async fn ask(client: &mut Client, text: &str, size: i32, state: Option<&[u8]>) -> Message {
    let mut body = Vec::new();
    body.put_bytes(Some(text.as_bytes()));
    body.put_u16(1);
    let flags = 0x04 | if state.is_some() { 0x08 } else { 0 };
    if client.version >= 5 {
        body.put_i32(flags)
    } else {
        body.push(flags as u8)
    }
    body.put_i32(size);
    if state.is_some() {
        body.put_bytes(state);
    }
    client.send(7, opcode::QUERY, &body).await;
    client.receive().await
}

async fn with_rows(port: &Port, version: u8, count: i32) -> Client {
    let mut client = Client::with_table(port, version).await;
    for row in 0..count {
        let text = format!("INSERT INTO k.t (a, b) VALUES ({row}, 'x')");
        assert_eq!(client.query(&text).await.kind(), 1);
    }
    client
}

#[test]
fn every_row_is_on_exactly_one_page() {
    for version in [4, 5] {
        with_port(PortConfig::default(), async |port| {
            let mut client = with_rows(&port, version, 25).await;
            for (size, pages) in [(10, 3), (25, 2), (1, 26), (1000, 1), (-1, 1)] {
                let (mut seen, mut state, mut count) = (Vec::new(), None, 0);
                loop {
                    let (rows, next) = page(&ask(&mut client, "SELECT a FROM k.t", size, state.as_deref()).await);
                    assert!(size < 0 || rows.len() <= size as usize);
                    seen.extend(rows);
                    count += 1;
                    state = next;
                    if state.is_none() {
                        break;
                    }
                }
                assert_eq!(count, pages, "pages of {size}");
                seen.sort_unstable();
                assert_eq!(seen, (0..25).collect::<Vec<_>>());
            }
        });
    }
}

#[test]
fn a_limit_holds_over_all_pages() {
    with_port(PortConfig::default(), async |port| {
        let mut client = with_rows(&port, 5, 25).await;
        let text = "SELECT a FROM k.t LIMIT 12";
        let (first, next) = page(&ask(&mut client, text, 10, None).await);
        let (second, end) = page(&ask(&mut client, text, 10, next.as_deref()).await);
        assert_eq!((first.len(), second.len(), end), (10, 2, None));
    });
}

#[test]
fn named_partitions_are_paged_in_the_order_of_their_keys() {
    with_port(PortConfig::default(), async |port| {
        let mut client = with_rows(&port, 5, 25).await;
        let text = "SELECT a FROM k.t WHERE a IN (9, 3, 70, 5, 1, 7)";
        let (first, next) = page(&ask(&mut client, text, 3, None).await);
        assert_eq!(
            (first, page(&ask(&mut client, text, 3, next.as_deref()).await)),
            (vec![1, 3, 5], (vec![7, 9], None))
        );
        assert_eq!(page(&ask(&mut client, text, 6, None).await), (vec![1, 3, 5, 7, 9], None));
        let (full, next) = page(&ask(&mut client, text, 5, None).await);
        assert_eq!((full, next.is_some()), (vec![1, 3, 5, 7, 9], true));
        assert_eq!(page(&ask(&mut client, text, 5, next.as_deref()).await), (vec![], None));
    });
}

#[test]
fn an_aggregate_returns_one_page() {
    with_port(PortConfig::default(), async |port| {
        let mut client = with_rows(&port, 5, 25).await;
        let (rows, next) = page(&ask(&mut client, "SELECT max(a) FROM k.t", 10, None).await);
        assert_eq!((&rows[..], next), (&[24][..], None));
    });
}

#[test]
fn an_invalid_paging_state_is_refused() {
    with_port(PortConfig::default(), async |port| {
        let mut client = with_rows(&port, 5, 1).await;
        for (text, code) in [
            ("SELECT a FROM k.t", 0x2200),
            ("SELECT a FROM k.t WHERE a IN (1, 2)", 0x2200),
            ("SELECT a FROM k.t WHERE a = 1", 0x000a),
            ("SELECT key FROM system.local", 0x000a),
        ] {
            assert_eq!(ask(&mut client, text, 10, Some(b"noise")).await.error().0, code, "{text}");
        }
        assert_eq!(client.query("SELECT a FROM k.t").await.kind(), 2, "the connection goes on");
    });
}

#[test]
fn result_max_shortens_a_page_and_refuses_an_unpaged_result() {
    let config = PortConfig { result_max_bytes: 20, ..PortConfig::default() };
    with_port(config, async |port| {
        let mut client = with_rows(&port, 5, 25).await;
        let (code, text) = ask(&mut client, "SELECT a FROM k.t", -1, None).await.error();
        assert_eq!(code, 0x2200);
        assert!(text.contains("result_max"), "{text}");
        for text in ["SELECT a FROM k.t", "SELECT a FROM k.t WHERE a IN (1, 2, 3)"] {
            let (rows, next) = page(&ask(&mut client, text, 4, None).await);
            assert_eq!((rows.len(), next.is_some()), (2, true), "{text}");
        }
    });
}

#[test]
fn a_full_page_of_named_partitions_is_followed_by_an_empty_one() {
    with_port(PortConfig::default(), async |port| {
        let mut client = with_rows(&port, 4, 3).await;
        let text = "SELECT a FROM k.t WHERE a IN (0, 1, 7)";
        let (rows, state) = page(&ask(&mut client, text, 2, None).await);
        assert_eq!((rows, state.is_some()), (vec![0, 1], true));
        assert_eq!(page(&ask(&mut client, text, 2, state.as_deref()).await), (vec![], None));
        assert_eq!(page(&ask(&mut client, text, 3, None).await), (vec![0, 1], None));
        assert_eq!(page(&ask(&mut client, &format!("{text} LIMIT 2"), 2, None).await), (vec![0, 1], None));
    });
}
