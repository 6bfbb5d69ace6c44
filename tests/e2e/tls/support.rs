//! Helpers for clusters with TLS.

use crate::e2e::cluster::processes::{PROGRAM, Processes};
use client::{ConnectOptions, Connection, Error, RequestOptions, Response, TlsOptions, Value};
use settings::{Config, TlsMode};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const INSERT: &str = "INSERT INTO ks.t (k, v) VALUES (?, ?)";

/// Prepares three nodes with identities, then adds certificates and sets both ports to `mode`.
pub(super) fn prepare(name: &str, mode: TlsMode, change: impl FnOnce(&mut Config)) -> Processes {
    let cluster = Processes::prepare(name);
    edit(&cluster, |config| {
        (config.tls.clients, config.tls.peers) = (mode, mode);
        config.peer_port.backoff_max = Duration::from_millis(200);
        change(config);
    });
    keygen(&cluster, &[]);
    cluster
}

/// Changes the configuration file that all nodes share.
pub(super) fn edit(cluster: &Processes, change: impl FnOnce(&mut Config)) {
    let mut config = Config::from_text("cluster", &std::fs::read_to_string(&cluster.file).unwrap()).unwrap();
    change(&mut config);
    std::fs::write(&cluster.file, config.to_text()).unwrap();
}

/// Runs `accordd` with the configuration file as its last argument, checks the exit code and returns all output.
#[track_caller]
pub(super) fn accordd(cluster: &Processes, args: &[&str], code: i32) -> String {
    let output = Command::new(PROGRAM).args(args).arg(&cluster.file).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(code), "{text}");
    text
}

#[track_caller]
pub(super) fn keygen(cluster: &Processes, args: &[&str]) -> String {
    accordd(cluster, &[&["keygen", "--tls"], args, &["--config"]].concat(), 0)
}

#[track_caller]
pub(super) fn assert_contains(text: impl ToString, expected: &str) {
    let text = text.to_string();
    assert!(text.contains(expected), "{expected:?} is not in {text:?}");
}

pub(super) fn key_file(cluster: &Processes, name: &str) -> PathBuf {
    cluster.dir.path().join("keys").join(name)
}

pub(super) fn trusting(cluster: &Processes) -> TlsOptions {
    TlsOptions::new(key_file(cluster, "ca.crt"))
}

/// Options that trust `cluster` and send a new client certificate from the CA of `issuer`.
pub(super) fn with_certificate(cluster: &Processes, issuer: &Processes, name: &str) -> TlsOptions {
    keygen(issuer, &["--client", name]);
    let mut tls = trusting(cluster);
    tls.cert_file = Some(key_file(issuer, &format!("client-{name}.crt")));
    tls.key_file = Some(key_file(issuer, &format!("client-{name}.key")));
    tls
}

pub(super) async fn connect(cluster: &Processes, index: usize, tls: Option<&TlsOptions>) -> Result<Connection, Error> {
    let options = ConnectOptions { connect_timeout: Duration::from_secs(60), ..ConnectOptions::default() };
    Connection::connect_with_tls(&cluster.contacts[index], &options, tls).await
}

/// The value of `accordd_{name}`, or `None` if the node is down or lacks the metric.
pub(super) fn metric(cluster: &Processes, index: usize, name: &str) -> Option<u64> {
    let mut socket = TcpStream::connect(cluster.metrics(index)).ok()?;
    socket.write_all(b"GET /metrics HTTP/1.1\r\nConnection: close\r\n\r\n").ok()?;
    let mut body = String::new();
    socket.read_to_string(&mut body).ok()?;
    body.lines().find_map(|line| line.strip_prefix(&format!("accordd_{name} "))?.parse().ok())
}

pub(crate) async fn wait_metric(cluster: &Processes, index: usize, name: &str, value: u64) {
    cluster.wait_until(|| metric(cluster, index, name) == Some(value)).await;
}

pub(super) async fn wait_log(cluster: &Processes, index: usize, text: &str) {
    cluster.wait_until(|| cluster.log(index).contains(text)).await;
}

/// Starts the nodes and waits until their ports are open, whether or not they can link.
pub(super) async fn start_listening(cluster: &mut Processes) {
    (0..3).for_each(|index| cluster.start(index));
    for index in 0..3 {
        wait_log(cluster, index, "is ready").await;
    }
}

pub(super) async fn wait_linked(cluster: &Processes) {
    for index in 0..3 {
        for peer in (1..=3).filter(|peer| *peer != index + 1) {
            wait_metric(cluster, index, &format!("link_connected{{peer=\"{peer}\"}}"), 1).await;
        }
        wait_metric(cluster, index, "ready", 1).await;
    }
}

/// Starts the nodes, creates `ks.t` and returns a connection to the first node.
pub(super) async fn start_with_table(cluster: &mut Processes, tls: Option<&TlsOptions>) -> Connection {
    start_listening(cluster).await;
    wait_linked(cluster).await;
    let connection = connect(cluster, 0, tls).await.unwrap();
    let keyspace = "CREATE KEYSPACE ks WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3}";
    run(&connection, keyspace, &[]).await;
    run(&connection, "CREATE TABLE ks.t (k int PRIMARY KEY, v text)", &[]).await;
    connection
}

pub(super) async fn restart(cluster: &mut Processes, index: usize) {
    cluster.signal(index, "TERM");
    assert!(cluster.wait_ended(index).await.success());
    cluster.start(index);
    wait_linked(cluster).await;
}

async fn run(connection: &Connection, text: &str, values: &[Value]) -> Response {
    connection.query(text, values, &RequestOptions::default()).await.unwrap()
}

pub(super) async fn write(connection: &Connection, key: i32, value: &str) {
    run(connection, INSERT, &[client::int(key), client::text(value)]).await;
}

pub(super) async fn read(connection: &Connection, key: i32) -> String {
    let response = run(connection, "SELECT v FROM ks.t WHERE k = ?", &[client::int(key)]).await;
    response.rows().unwrap().row(0).unwrap().text(0).unwrap().unwrap().to_owned()
}

/// Starts a proxy to `target`. Returns its address and all bytes that it has forwarded to `target`.
pub(super) async fn recording_proxy(target: String) -> (SocketAddr, Arc<Mutex<Vec<u8>>>) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, recorded) = (listener.local_addr().unwrap(), Arc::new(Mutex::new(Vec::new())));
    let shared = Arc::clone(&recorded);
    tokio::spawn(async move {
        while let Ok((mut dialler, _)) = listener.accept().await {
            let Ok(mut acceptor) = tokio::net::TcpStream::connect(&target).await else { continue };
            let ((mut requests, mut to_dialler), (mut replies, mut to_acceptor)) = (dialler.split(), acceptor.split());
            let forward = async {
                let mut buffer = vec![0; 64 << 10];
                while let Ok(len @ 1..) = requests.read(&mut buffer).await
                    && to_acceptor.write_all(&buffer[..len]).await.is_ok()
                {
                    shared.lock().unwrap().extend_from_slice(&buffer[..len]);
                }
            };
            tokio::select! {
                () = forward => {}
                _ = tokio::io::copy(&mut replies, &mut to_dialler) => {}
            }
        }
    });
    (address, recorded)
}
