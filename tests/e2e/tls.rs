//! TLS on the client and peer ports, and the commands that manage certificates.

pub(crate) mod support;

use crate::e2e::cluster::raw::{self, Raw};
use client::{Error, RequestOptions, Session, SessionOptions, TlsOptions};
use settings::Config;
use settings::TlsMode::{Off, Optional, Required};
use std::cell::Cell;
use std::fs;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;
use support::*;
use tokio::io::AsyncReadExt;

const CLIENTS: &str = "tls_connections{port=\"client\"}";
const CLIENT_FAILURES: &str = "tls_handshake_failures_total{port=\"client\"}";
const EXPIRY: &str = "tls_certificate_expiry_seconds";

#[tokio::test]
async fn each_mode_serves_or_refuses_clients_and_peers() {
    let mut cluster = prepare("tls-modes", Required, |_| {});
    cluster.configure(0, |config| (config.tls.clients, config.tls.peers) = (Off, Off));
    cluster.configure(1, |config| (config.tls.clients, config.tls.peers) = (Optional, Optional));
    start_listening(&mut cluster).await;
    let tls = trusting(&cluster);
    assert_contains(connect(&cluster, 0, Some(&tls)).await.unwrap_err(), "does not use TLS on this port");
    assert_contains(connect(&cluster, 2, None).await.unwrap_err(), "this node requires TLS");
    let mut plain = Raw::connect(&cluster.contacts[2]);
    plain.0.write_all(&raw::STARTUP.repeat(2)).unwrap();
    assert_eq!(plain.read().unwrap().error().unwrap().0, raw::PROTOCOL);
    assert!(plain.read().is_err());
    assert_eq!(metric(&cluster, 2, CLIENT_FAILURES), Some(2));

    let mut open = Vec::new();
    for (index, tls) in [(0, None), (1, None), (1, Some(&tls)), (2, Some(&tls))] {
        open.push(connect(&cluster, index, tls).await.unwrap());
    }
    for name in ["tls_connections", "tls_plain_connections"] {
        for port in ["client", "peer"] {
            wait_metric(&cluster, 1, &format!("{name}{{port=\"{port}\"}}"), 1).await;
        }
    }
    drop(open);
    wait_metric(&cluster, 1, CLIENTS, 0).await;

    wait_log(&cluster, 0, "[tls] peers is \"off\" on this node").await;
    wait_log(&cluster, 1, "the link to node 1 is not encrypted").await;
    wait_log(&cluster, 2, "[tls] peers is \"required\" on this node").await;
    wait_log(&cluster, 2, "check that it has TLS turned on").await;
    assert_eq!(metric(&cluster, 0, "link_connected{peer=\"3\"}"), Some(0));
    assert_eq!(metric(&cluster, 2, "link_connected{peer=\"1\"}"), Some(0));
}

#[tokio::test]
async fn two_rolling_restarts_turn_tls_on_without_a_failed_write() {
    let mut cluster = prepare("tls-rolling", Off, |_| {});
    start_with_table(&mut cluster, None).await;
    let (tls, mut written) = (trusting(&cluster), 0);
    for (mode, tls) in [(Optional, None), (Required, Some(&tls))] {
        edit(&cluster, |config| (config.tls.clients, config.tls.peers) = (mode, mode));
        for index in 0..3 {
            let connection = connect(&cluster, (index + 1) % 3, tls).await.unwrap();
            let is_back = Cell::new(false);
            let writing = async {
                while !is_back.get() {
                    write(&connection, written, &written.to_string()).await;
                    written += 1;
                }
            };
            tokio::join!(writing, async {
                restart(&mut cluster, index).await;
                is_back.set(true);
            });
        }
    }
    for index in 0..3 {
        wait_metric(&cluster, index, "tls_connections{port=\"peer\"}", 2).await;
    }
    let session = Session::connect_with_tls(SessionOptions::new(cluster.contacts.clone()), Some(&tls)).await.unwrap();
    let connection = session.connection().unwrap();
    for key in 0..written {
        assert_eq!(read(&connection, key).await, key.to_string());
    }
}

#[tokio::test]
async fn both_sides_verify_certificates() {
    let mut cluster = prepare("tls-verify", Required, |config| {
        config.tls.client_certificates = Required;
        config.tls.extra_names = vec!["db-{id}.example".into()];
    });
    let other = prepare("tls-other-ca", Required, |_| {});
    cluster.configure(1, |config| config.tls.client_certificates = Optional);
    cluster.configure(2, |config| config.tls.client_ca_file = Some(key_file(&other, "ca.crt")));
    start_listening(&mut cluster).await;
    let (own, foreign) = (with_certificate(&cluster, &cluster, "app"), with_certificate(&cluster, &other, "app"));
    let named = |name: &str| {
        let mut tls = own.clone();
        tls.server_name = Some(name.into());
        tls
    };
    for (index, tls) in [(0, &own), (0, &named("db-1.example")), (1, &own), (1, &trusting(&cluster)), (2, &foreign)] {
        connect(&cluster, index, Some(tls)).await.unwrap();
    }
    for (index, tls, reason) in [
        (0, &trusting(&cluster), "the server requires a client certificate"),
        (0, &trusting(&other), "not signed by a trusted CA"),
        (0, &named("db-2.example"), "not valid for name \"db-2.example\""),
        (0, &foreign, "does not trust the CA"),
        (1, &foreign, "does not trust the CA"),
        (2, &own, "does not trust the CA"),
    ] {
        let error = connect(&cluster, index, Some(tls)).await.unwrap_err();
        assert!(matches!(error, Error::Tls { .. }), "{error}");
        assert_contains(error, reason);
    }
    wait_metric(&cluster, 0, CLIENT_FAILURES, 4).await;
}

#[tokio::test]
async fn a_peer_from_another_ca_gets_no_link_even_if_tls_is_optional() {
    let mut cluster = prepare("tls-peer-ca", Optional, |_| {});
    let other = prepare("tls-peer-other-ca", Optional, |_| {});
    // Node 3 trusts both CAs, so only the other nodes can refuse a link.
    let both = [&cluster, &other].map(|owner| fs::read(key_file(owner, "ca.crt")).unwrap());
    fs::write(key_file(&other, "ca.crt"), both.concat()).unwrap();
    cluster.configure(2, |config| config.tls = Config::read(&other.file).unwrap().tls);
    start_listening(&mut cluster).await;
    for (index, peer, reason) in [(0, 3, "not signed by a trusted CA"), (2, 1, "does not trust the CA")] {
        let is_refusal = |line: &str| line.contains(&format!("no link to node {peer}")) && line.contains(reason);
        cluster.wait_until(|| cluster.log(index).lines().any(is_refusal)).await;
        assert_eq!(metric(&cluster, index, &format!("link_connected{{peer=\"{peer}\"}}")), Some(0));
    }
}

#[tokio::test]
async fn changed_files_are_reloaded_and_bad_ones_are_not() {
    let mut cluster = prepare("tls-reload", Required, |config| config.tls.reload_period = Duration::from_millis(50));
    cluster.start(0);
    wait_metric(&cluster, 0, "tls_reloads_total", 0).await;
    let (tls, before) = (trusting(&cluster), metric(&cluster, 0, EXPIRY).unwrap());
    let open = connect(&cluster, 0, Some(&tls)).await.unwrap();

    fs::copy(key_file(&cluster, "node-2.tls.key"), key_file(&cluster, "node-1.tls.key")).unwrap();
    wait_log(&cluster, 0, "the private key does not match").await;
    assert!(metric(&cluster, 0, "tls_reload_failures_total") > Some(0));
    connect(&cluster, 0, Some(&tls)).await.unwrap();

    edit(&cluster, |config| config.tls.extra_names = vec!["renewed.example".into()]);
    keygen(&cluster, &["--renew", "--node", "1", "--days", "90"]);
    wait_metric(&cluster, 0, "tls_reloads_total", 1).await;
    assert!(metric(&cluster, 0, EXPIRY).unwrap() < before);
    let mut renewed = tls;
    renewed.server_name = Some("renewed.example".into());
    connect(&cluster, 0, Some(&renewed)).await.unwrap();
    open.query("SELECT key FROM system.local", &[], &RequestOptions::default()).await.unwrap();
}

#[tokio::test]
async fn the_ca_is_rotated_with_sighup() {
    let mut cluster = prepare("tls-rotate", Required, |config| {
        (config.tls.client_certificates, config.tls.reload_period) = (Required, Duration::ZERO);
    });
    let old = with_certificate(&cluster, &cluster, "old");
    let open = start_with_table(&mut cluster, Some(&old)).await;
    for (reloads, step) in [(1, "--new-ca"), (2, "--renew"), (3, "--drop-old-ca")] {
        connect(&cluster, 0, Some(&old)).await.unwrap();
        keygen(&cluster, &[step]);
        // The restarted node has the new files, and must link with peers that still use the previous ones.
        restart(&mut cluster, 2).await;
        for index in 0..2 {
            cluster.signal(index, "HUP");
            wait_metric(&cluster, index, "tls_reloads_total", reloads).await;
        }
        write(&open, 1, step).await;
    }
    assert_contains(connect(&cluster, 0, Some(&old)).await.unwrap_err(), "does not trust the CA");
    let old_ca = TlsOptions::new(key_file(&cluster, "ca.crt.old1"));
    assert_contains(connect(&cluster, 0, Some(&old_ca)).await.unwrap_err(), "not signed by a trusted CA");
    let new = with_certificate(&cluster, &cluster, "new");
    assert_eq!(read(&connect(&cluster, 2, Some(&new)).await.unwrap(), 1).await, "--drop-old-ca");
}

#[tokio::test]
async fn large_responses_reach_a_slow_reader_and_a_stalled_one_is_closed() {
    const READS: usize = 12;
    let mut cluster = prepare("tls-large", Required, |_| {});
    cluster.configure(2, |config| config.client_port.write_timeout = Duration::from_millis(200));
    let tls = trusting(&cluster);
    let connection = start_with_table(&mut cluster, Some(&tls)).await;
    let value: String = (0..200_000).map(|number| number.to_string()).collect();
    write(&connection, 1, &value).await;
    assert!(read(&connection, 1).await == value);

    let request_reads = async |index: usize| {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.set_recv_buffer_size(64 << 10).unwrap();
        let socket = socket.connect(cluster.contacts[index].parse().unwrap()).await.unwrap();
        let connector = tls::Connector::from_files(tls.ca_file.as_deref(), None).unwrap();
        let mut stream = connector.connect(socket, "localhost").await.unwrap();
        tls::send(&mut stream, raw::STARTUP).await.unwrap();
        stream.read_exact(&mut [0; 9]).await.unwrap();
        let select = raw::envelope(raw::QUERY, &raw::query(b"SELECT v FROM ks.t WHERE k = 1"));
        tls::send(&mut stream, &select.repeat(READS)).await.unwrap();
        stream
    };
    let (mut slow, _stalled) = (request_reads(1).await, request_reads(2).await);
    wait_log(&cluster, 2, "closed a client that does not read").await;
    for _ in 0..READS {
        slow.read_exact(&mut [0; 5]).await.unwrap();
        let mut body = vec![0; slow.read_u32().await.unwrap() as usize];
        slow.read_exact(&mut body).await.unwrap();
        assert!(body.ends_with(value.as_bytes()));
    }
}

#[tokio::test]
async fn unfinished_handshakes_time_out_hold_a_slot_and_do_not_delay_shutdown() {
    let mut cluster = prepare("tls-stalled", Required, |_| {});
    let (short, long) = (Duration::from_millis(200), Duration::from_secs(600));
    cluster
        .configure(0, |config| (config.client_port.login_timeout, config.peer_port.handshake_timeout) = (short, short));
    cluster.configure(1, |config| {
        (config.client_port.login_timeout, config.client_port.connections_per_address_max) = (long, 1);
    });
    start_listening(&mut cluster).await;
    let stall = |address: &str, bytes: &[u8]| {
        let mut raw = Raw::connect(address);
        raw.0.write_all(bytes).unwrap();
        raw
    };
    let peer_port = Config::read(&cluster.file).unwrap().cluster.nodes[0].peer_addr.to_string();
    for address in [&cluster.contacts[0], &peer_port] {
        for bytes in [&b""[..], b"\x16\x03\x01", b"\x04"] {
            assert!(stall(address, bytes).is_closed());
        }
    }
    let _held = stall(&cluster.contacts[1], b"\x16\x03\x01");
    assert!(Raw::connect(&cluster.contacts[1]).is_closed());
    assert!(cluster.terminate().iter().all(|status| status.success()));
}

#[tokio::test]
async fn a_peer_link_shows_its_handshake_and_rows_only_without_tls() {
    const MARKER: &str = "a confidential value";
    for mode in [Off, Required] {
        let mut cluster = prepare("tls-wire", Off, |config| config.tls.peers = mode);
        let target = Config::read(&cluster.file).unwrap().cluster.nodes[1].peer_addr.to_string();
        let (proxy, recorded) = recording_proxy(target).await;
        cluster.configure(0, |config| config.cluster.nodes[1].peer_addr = proxy.into());
        let connection = start_with_table(&mut cluster, None).await;
        // Without node 3, the write can reach a quorum only through the proxy.
        cluster.kill(2);
        write(&connection, 1, MARKER).await;
        let recorded = recorded.lock().unwrap();
        let shows = |text: &str| recorded.windows(text.len()).any(|bytes| bytes == text.as_bytes());
        // If node 2 listens first, node 1 asks it for the directory before the link's handshake.
        assert_eq!(shows("ACHI"), mode == Off);
        assert!(mode == Off || !shows("ACDR"), "TLS also covers the request for the directory");
        assert_eq!(shows(MARKER), mode == Off);
    }
}

#[test]
fn keygen_replaces_files_only_on_request_and_keeps_backups() {
    let cluster = prepare("tls-keygen", Required, |_| {});
    let contents = |name| fs::read(key_file(&cluster, name)).unwrap();
    let refused = |flag, code| accordd(&cluster, &["keygen", "--tls", flag, "--config"], code);
    let (first, second) = (contents("node-1.tls.key"), contents("node-2.tls.key"));
    assert_contains(keygen(&cluster, &[]), "--renew replaces it");
    assert_contains(keygen(&cluster, &["--renew", "--node", "1"]), "node-1.tls.key.old1");
    assert_ne!(contents("node-1.tls.key"), first);
    assert_eq!((contents("node-1.tls.key.old1"), contents("node-2.tls.key")), (first, second));
    for name in ["ca.key", "node-1.tls.key", "node-1.tls.key.old1"] {
        assert_eq!(key_file(&cluster, name).metadata().unwrap().permissions().mode() & 0o777, 0o600);
    }
    assert_contains(refused("--node=7", 2), "node 7 is not among");
    assert_contains(refused("--client=a/b", 2), "letters, digits");
    fs::remove_file(key_file(&cluster, "ca.key")).unwrap();
    assert_contains(refused("--renew", 1), "ca.key: cannot be read");
    keygen(&cluster, &["--new-ca"]);
    assert_contains(refused("--drop-old-ca", 1), "run --renew first");
    edit(&cluster, |config| config.tls.key_file = "keys/shared.key".into());
    assert_contains(refused("--renew", 1), "two files have this path");
}

#[test]
fn check_config_and_serve_check_the_files() {
    let cluster = prepare("tls-check", Required, |_| {});
    assert!(!accordd(&cluster, &["check-config"], 0).contains("warning: node"));
    fs::remove_dir_all(key_file(&cluster, "")).unwrap();
    assert_contains(accordd(&cluster, &["check-config"], 2), "create it with `accordd keygen --config FILE --tls`");
    accordd(&cluster, &["keygen", "--days", "7", "--config"], 0);
    assert_contains(accordd(&cluster, &["check-config"], 0), "node 3: the TLS certificate is valid only until");
    fs::remove_file(key_file(&cluster, "node-2.tls.key")).unwrap();
    assert_contains(accordd(&cluster, &["check-config"], 0), "node 2: its TLS key is not on this machine");
    for args in [&["check-config", "--node=2"][..], &["serve", "--node=2", "--config"]] {
        assert_contains(accordd(&cluster, args, 2), "node-2.tls.key: cannot be read");
    }
}
