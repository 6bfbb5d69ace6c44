//! The limits on a connection that has claimed to have a client key.

use super::*;
use cql_wire::envelope::KEYED_OPTION;

async fn keyed(port: &Port) -> Client {
    Client::started_with(port, 4, &[("CQL_VERSION", "3.0.0"), (KEYED_OPTION, "1")]).await
}

fn body_of(request: &[u8]) -> Vec<u8> {
    let mut body = Vec::new();
    body.put_bytes(Some(request));
    body
}

/// The node returns each request, and takes one that starts with `valid` for one with a valid MAC.
async fn relay(client: &mut Client, request: &[u8]) {
    client.send(1, opcode::EXTENSION, &body_of(request)).await;
    assert!(client.receive().await.body == request);
}

#[test]
fn only_a_valid_mac_lifts_the_login_timeout() {
    let config = PortConfig { takes_only_keys: true, login_timeout: Duration::from_secs(1), ..PortConfig::default() };
    with_port(config, async |port| {
        let mut proven = keyed(&port).await;
        relay(&mut proven, b"valid").await;
        let mut silent = keyed(&port).await;
        let mut forging = keyed(&port).await;
        relay(&mut forging, b"forged").await;
        assert!(silent.is_closed().await && forging.is_closed().await);
        relay(&mut proven, b"again").await;
    });
}

#[test]
fn large_requests_without_a_proven_key_share_a_small_budget() {
    const SIZE: usize = 1 << 20;
    let config = PortConfig { takes_only_keys: true, envelope_max_bytes: SIZE, ..PortConfig::default() };
    with_port(config, async |port| {
        let large = [&b"valid"[..], &vec![0; SIZE - 9]].concat();
        let mut proven = keyed(&port).await;
        relay(&mut proven, &large).await;
        let partial = &proven.envelope(1, 0, opcode::EXTENSION, &body_of(&large))[..SIZE];
        let mut holders = Vec::new();
        for count in 1..=2 {
            holders.push(keyed(&port).await);
            holders[count - 1].send_bytes(partial).await;
            while port.group.memory().input_bytes < count * SIZE {
                yield_now().await;
            }
        }
        let mut third = keyed(&port).await;
        third.send_bytes(&partial[..SIZE / 4]).await;
        let (code, text) = third.receive().await.error();
        assert!(code == 0x1001 && text.contains("valid key"), "{text}");
        relay(&mut proven, &large).await;
    });
}
