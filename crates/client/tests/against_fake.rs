//! Tests the client over real sockets, in both protocol versions, against a fake server with an independent codec.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use client::{
    Answer, Class, ConnectOptions, Connection, Credentials, Detail, Error, ErrorCode, Payload, RequestOptions, Session,
    SessionOptions, Version, bigint, decode_bigint, text,
};

use crate::fake::{Ask, Body, FakeServer, Reply};

fn options(version: Version) -> ConnectOptions {
    ConnectOptions { version, ..ConnectOptions::default() }
}

/// A timeout that expires only if the response never arrives.
fn long_timeout() -> RequestOptions {
    RequestOptions { timeout: Some(Duration::from_secs(300)), ..RequestOptions::default() }
}

fn short_timeout() -> RequestOptions {
    RequestOptions { timeout: Some(Duration::from_millis(20)), ..RequestOptions::default() }
}

/// Responds with the request's first value as a single bigint column.
fn echo(ask: &Ask) -> Reply {
    Reply::rows(&[("v", 2)], vec![vec![ask.values.first().cloned().flatten()]])
}

fn single(outcome: Result<client::Response, Error>) -> Option<i64> {
    let response = outcome.expect("an answer");
    response.rows().expect("rows").row(0).expect("one row").bigint(0).expect("a bigint")
}

const BOTH: [Version; 2] = [Version::V4, Version::V5];

#[tokio::test]
async fn values_and_payload_arrive_as_sent_and_come_back() {
    for version in BOTH {
        let server = FakeServer::start(|ask| {
            assert_eq!(ask.values[1..], [text("x"), None]);
            assert_eq!(ask.payload, [("accord.trace".to_owned(), vec![])]);
            let mut reply = echo(ask).with_payload("accord.path", "fast");
            reply.warnings.push("careful".to_owned());
            reply
        })
        .await;
        let connection = Connection::connect(&server.address, &options(version)).await.expect("connected");
        let traced = RequestOptions { payload: Payload::trace(), ..long_timeout() };
        let response = connection.query("SELECT ?", &[bigint(-5), text("x"), None], &traced).await.expect("rows");
        assert_eq!(response.payload.text("accord.path"), Some("fast"));
        assert_eq!(response.warnings, ["careful"]);
        assert_eq!(single(Ok(response)), Some(-5));
    }
}

#[tokio::test]
async fn each_result_kind_is_decoded() {
    let server = FakeServer::start(|ask| match ask.text.as_str() {
        "use" => Reply::new(Body::SetKeyspace("bank".into())),
        "create" => Reply::new(Body::SchemaChange(["CREATED", "TABLE", "bank", "t"].map(str::to_owned).into())),
        _ => Reply::void(),
    })
    .await;
    let connection = Connection::connect(&server.address, &options(Version::V5)).await.expect("connected");
    let answer = async |text: &str| connection.query(text, &[], &long_timeout()).await.expect("an answer").answer;
    assert!(matches!(answer("other").await, Answer::Void));
    assert!(matches!(answer("use").await, Answer::SetKeyspace(keyspace) if keyspace == "bank"));
    assert!(matches!(answer("create").await, Answer::SchemaChange(change) if change.name == "t"));
}

#[tokio::test]
async fn out_of_order_responses_reach_their_callers() {
    for version in BOTH {
        // The server delays all other responses until it has responded to value 63.
        let server = FakeServer::start(|ask| {
            let last = ask.values[0] == bigint(63);
            Reply { held: !last, ..echo(ask) }
        })
        .await;
        let connection = Connection::connect(&server.address, &options(version)).await.expect("connected");
        let mut tasks = tokio::task::JoinSet::new();
        for value in 0..64 {
            let connection = connection.clone();
            tasks.spawn(async move { (value, single(connection.query("?", &[bigint(value)], &long_timeout()).await)) });
        }
        let answers = tasks.join_all().await;
        assert_eq!(answers.len(), 64);
        assert!(answers.iter().all(|(asked, got)| Some(*asked) == *got));
    }
}

#[tokio::test]
async fn large_requests_and_responses_span_segments() {
    for version in BOTH {
        let server = FakeServer::start(echo).await;
        let connection = Connection::connect(&server.address, &options(version)).await.expect("connected");
        for length in [131_000, 131_071, 131_072, 400_000] {
            let value = Some((0..length).map(|at: u32| (at % 251) as u8).collect::<Vec<_>>());
            let response = connection.query("?", std::slice::from_ref(&value), &long_timeout()).await.expect("rows");
            assert_eq!(response.rows().unwrap().row(0).unwrap().bytes(0), value.as_deref());
        }
    }
}

#[tokio::test]
async fn errors_carry_code_class_and_payload() {
    let server = FakeServer::start(|ask| match ask.text.as_str() {
        "full" => Reply::error(0x1001, "backlog"),
        _ => {
            let extra = [0, 8, 0, 0, 0, 1, 0, 0, 0, 2, 0, 3, b'C', b'A', b'S'].to_vec();
            Reply::new(Body::Error(0x1100, "txn [1,2,3]".into(), extra)).with_payload("accord.txn_id", "[1,2,3]")
        }
    })
    .await;
    let connection = Connection::connect(&server.address, &options(Version::V5)).await.expect("connected");
    let refused = connection.query("full", &[], &long_timeout()).await.expect_err("an error");
    assert_eq!((refused.class(), refused.server().unwrap().code), (Class::DefiniteNo, ErrorCode::Overloaded));
    let unknown = connection.query("slow", &[], &long_timeout()).await.expect_err("an error");
    assert_eq!(unknown.class(), Class::Unknown);
    let server_error = unknown.server().unwrap();
    assert_eq!(server_error.payload.text("accord.txn_id"), Some("[1,2,3]"));
    assert!(matches!(&server_error.detail, Detail::Timeout { write_type, .. } if write_type == "CAS"));
    assert!(connection.is_live(), "an error response must not close the connection");
}

#[tokio::test]
async fn timed_out_stream_id_is_not_reused_before_its_response() {
    // The server delays the response to "hold" until after the next request, when its caller has timed out.
    let server = FakeServer::start(|ask| Reply { held: ask.text == "hold", ..echo(ask) }).await;
    let connect = ConnectOptions { in_flight_max: 8, ..options(Version::V4) };
    let connection = Connection::connect(&server.address, &connect).await.expect("connected");
    for round in 0..100 {
        let late = connection.query("hold", &[bigint(-1)], &short_timeout()).await;
        assert!(matches!(late, Err(Error::Timeout { .. })), "{late:?}");
        assert_eq!(single(connection.query("?", &[bigint(round)], &long_timeout()).await), Some(round));
    }
}

#[tokio::test]
async fn too_many_orphaned_stream_ids_close_the_connection() {
    let server = FakeServer::start(|_| Reply::new(Body::Silence)).await;
    let connect = ConnectOptions { in_flight_max: 8, ..options(Version::V5) };
    let connection = Connection::connect(&server.address, &connect).await.expect("connected");
    for _ in 0..2 {
        let outcome = connection.query("?", &[], &short_timeout()).await;
        assert!(matches!(outcome, Err(Error::Timeout { .. })));
    }
    assert!(connection.ended().await.contains("stream ids"));
    let refused = connection.query("?", &[], &long_timeout()).await.expect_err("the connection is closed");
    assert_eq!(refused.class(), Class::DefiniteNo);
}

#[tokio::test]
async fn callers_wait_while_a_stalled_node_holds_every_stream_id() {
    const STREAM_IDS: usize = 1 << 15;
    const EXCESS: usize = 100;
    let (received, mut count) = tokio::sync::watch::channel(0);
    let server = FakeServer::start(move |_| {
        received.send_modify(|count| *count += 1);
        Reply::new(Body::Silence)
    })
    .await;
    let connect = ConnectOptions { in_flight_max: STREAM_IDS, ..options(Version::V4) };
    let connection = Connection::connect(&server.address, &connect).await.expect("connected");
    let mut callers = tokio::task::JoinSet::new();
    for _ in 0..STREAM_IDS + EXCESS {
        let connection = connection.clone();
        callers.spawn(async move { connection.query("?", &[], &long_timeout()).await });
    }
    count.wait_for(|count| *count == STREAM_IDS).await.expect("the server is running");
    let timed_out = connection.query("?", &[], &short_timeout()).await;
    assert!(matches!(timed_out, Err(Error::NotSent { .. })), "{timed_out:?}");
    assert!(callers.try_join_next().is_none(), "the excess callers must wait");

    server.cut_connections();
    let errors = callers.join_all().await.into_iter().map(|result| result.expect_err("the connection closed"));
    assert_eq!(errors.filter(|error| error.class() == Class::DefiniteNo).count(), EXCESS);
}

#[tokio::test]
async fn callers_take_turns_with_one_stream_id() {
    let server = FakeServer::start(echo).await;
    let connect = ConnectOptions { in_flight_max: 1, ..options(Version::V5) };
    let connection = Connection::connect(&server.address, &connect).await.expect("connected");
    let query = async |value| single(connection.query("?", &[bigint(value)], &long_timeout()).await);
    assert_eq!(tokio::join!(query(1), query(2), query(3)), (Some(1), Some(2), Some(3)));
}

#[tokio::test]
async fn a_lost_connection_leaves_sent_requests_unknown() {
    let server = FakeServer::start(|_| Reply::new(Body::Close)).await;
    let connection = Connection::connect(&server.address, &options(Version::V5)).await.expect("connected");
    let lost = connection.query("?", &[], &long_timeout()).await.expect_err("closed");
    assert!(matches!(lost, Error::ConnectionLost { .. }));
    assert_eq!(lost.class(), Class::Unknown);
    let refused = connection.query("?", &[], &long_timeout()).await.expect_err("closed");
    assert!(matches!(refused, Error::NotSent { .. }));
}

#[tokio::test]
async fn authentication_requires_the_right_password() {
    for version in BOTH {
        let server = FakeServer::listen("127.0.0.1:0", Some("org.example.Password"), echo).await;
        let mut connect = options(version);
        let missing = Connection::connect(&server.address, &connect).await.expect_err("needs a login");
        assert!(matches!(&missing, Error::Auth { reason, .. } if reason.contains("org.example.Password")));
        connect.credentials = Some(Credentials { user: "alice".into(), password: "wrong".into() });
        let wrong = Connection::connect(&server.address, &connect).await.expect_err("wrong");
        assert!(matches!(&wrong, Error::Auth { reason, .. } if reason == "wrong password"), "{wrong}");
        connect.credentials = Some(Credentials { user: "alice".into(), password: "secret".into() });
        let connection = Connection::connect(&server.address, &connect).await.expect("logged in");
        assert_eq!(single(connection.query("?", &[bigint(4)], &long_timeout()).await), Some(4));
    }
}

#[tokio::test]
async fn a_login_without_an_answer_is_not_blamed_on_a_node_that_is_down() {
    let server = FakeServer::listen("127.0.0.1:0", Some("org.example.Password"), echo).await;
    let credentials = Some(Credentials { user: "alice".into(), password: "unanswered".into() });
    let connect = ConnectOptions { credentials, connect_timeout: Duration::from_secs(2), ..options(Version::V5) };
    let error = Connection::connect(&server.address, &connect).await.expect_err("no answer").to_string();
    assert!(error.contains("has not answered the login") && !error.contains("is running"), "{error}");
}

#[tokio::test]
async fn session_logs_in_on_reconnect_and_pauses_after_a_refusal() {
    let server = FakeServer::listen("127.0.0.1:0", Some("org.example.Password"), echo).await;
    let mut options = SessionOptions::new(vec![server.address.clone()]);
    options.connect.credentials = Some(Credentials { user: "alice".into(), password: "new".into() });
    let refused = Session::connect(SessionOptions { connections_per_node: 8, ..options.clone() }).await;
    assert!(matches!(refused, Err(Error::Auth { .. })));
    assert_eq!(server.login_count(), 1);

    server.set_password("new");
    let session = Session::connect(options).await.expect("logged in");
    let until = async |condition: &dyn Fn() -> bool| {
        let poll = async {
            while !condition() {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(120), poll).await.expect("the condition holds");
    };
    let skip = async |seconds| {
        tokio::time::pause();
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        tokio::time::resume();
    };
    server.set_password("newer");
    server.cut_connections();
    until(&|| matches!(session.connection(), Err(Error::Auth { .. }))).await;
    server.set_password("new");
    skip(30).await;
    assert!(matches!(session.connection(), Err(Error::Auth { .. })));
    assert_eq!(server.login_count(), 3);
    skip(30).await;
    until(&|| session.live_count() == 1).await;
}

#[tokio::test]
async fn session_caches_statements_and_prepares_again_after_eviction() {
    for version in BOTH {
        let server = FakeServer::start(|ask| {
            assert!(ask.is_execute);
            echo(ask)
        })
        .await;
        let mut session = SessionOptions::new(vec![server.address.clone()]);
        session.connect.version = version;
        let session = Session::connect(session).await.expect("connected");
        let statement = session.prepare("SELECT v FROM t WHERE k = ?").await.expect("prepared");
        session.prepare("SELECT v FROM t WHERE k = ?").await.expect("from the cache");
        assert_eq!(server.prepare_count(), 1);
        assert_eq!(single(session.execute(&statement, &[bigint(1)], &long_timeout()).await), Some(1));
        server.forget_statements();
        assert_eq!(single(session.execute(&statement, &[bigint(2)], &long_timeout()).await), Some(2));
        assert_eq!(server.prepare_count(), 2);
        let columns = &statement.current().columns;
        assert_eq!(columns.len(), if version == Version::V5 { 1 } else { 0 }, "v5 follows changed metadata");
        let short = session.execute(&statement, &[], &long_timeout()).await;
        assert!(matches!(short, Err(Error::ValueCount { wanted: 1, got: 0 })));
    }
}

#[tokio::test]
async fn session_uses_round_robin_and_skips_a_dead_node() {
    let counts = [Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0))];
    let mut servers = vec![];
    for count in &counts {
        let count = count.clone();
        let handler = move |ask: &Ask| {
            count.fetch_add(1, Ordering::Relaxed);
            echo(ask)
        };
        servers.push(FakeServer::start(handler).await);
    }
    let contacts = servers.iter().map(|server| server.address.clone()).collect();
    let session = Session::connect(SessionOptions::new(contacts)).await.expect("connected");
    for value in 0..10 {
        assert_eq!(single(session.query("?", &[bigint(value)], &long_timeout()).await), Some(value));
    }
    assert_eq!(counts.each_ref().map(|count| count.load(Ordering::Relaxed)), [5, 5]);
    let dying = session.connection().expect("live");
    let (at, _) =
        servers.iter().enumerate().find(|(_, server)| server.address == dying.address()).expect("one of them");
    drop(servers.remove(at));
    dying.ended().await;
    for value in 0..4 {
        assert_eq!(single(session.query("?", &[bigint(value)], &long_timeout()).await), Some(value));
    }
}

#[tokio::test]
async fn session_reconnects_after_a_lost_connection() {
    let server = FakeServer::start(echo).await;
    let session = Session::connect(SessionOptions::new(vec![server.address.clone()])).await.expect("connected");
    let first = session.connection().expect("live");
    server.cut_connections();
    first.ended().await;
    let back = async {
        while session.live_count() == 0 {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), back).await.expect("reconnected");
    assert_eq!(single(session.query("?", &[bigint(9)], &long_timeout()).await), Some(9));
}

#[tokio::test]
async fn session_sends_no_requests_to_a_node_of_another_cluster() {
    let server = FakeServer::start(echo).await;
    let session = Session::connect(SessionOptions::new(vec![server.address.clone()])).await.expect("connected");
    let first = session.connection().expect("live");
    server.join_cluster("another");
    server.cut_connections();
    first.ended().await;
    let refused = async {
        while !session.query("?", &[bigint(1)], &long_timeout()).await.is_err_and(|error| {
            assert_eq!(error.class(), Class::DefiniteNo);
            error.to_string().contains("belongs to cluster \"another\", not \"fake\"")
        }) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), refused).await.expect("refused");
    assert_eq!(session.live_count(), 0);
    server.join_cluster("fake");
    let back = async {
        while session.live_count() == 0 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), back).await.expect("reconnected");
}

#[tokio::test]
async fn a_session_tries_one_further_node_only_if_the_first_cannot_serve() {
    let hung: fn(&Ask) -> Reply = |_| Reply::error(0x1002, "hung");
    let cut_off: fn(&Ask) -> Reply =
        |_| Reply::new(Body::Error(0x1000, "cut off".into(), vec![0, 4, 0, 0, 0, 2, 0, 0, 0, 1]));
    let unknown: fn(&Ask) -> Reply = |_| Reply::error(0, "it may have been applied");
    for (handlers, expected) in [([hung, echo], 4), ([cut_off, echo], 4), ([unknown, echo], 2), ([hung, hung], 0)] {
        let servers = [FakeServer::start(handlers[0]).await, FakeServer::start(handlers[1]).await];
        let contacts = servers.iter().map(|server| server.address.clone()).collect();
        let session = Session::connect(SessionOptions::new(contacts)).await.expect("connected");
        let statement = session.prepare("SELECT ?").await.expect("prepared");
        let mut served = 0;
        for _ in &servers {
            served += usize::from(session.query("SELECT ?", &[bigint(1)], &long_timeout()).await.is_ok());
        }
        for _ in &servers {
            served += usize::from(session.execute(&statement, &[bigint(1)], &long_timeout()).await.is_ok());
        }
        assert_eq!(served, expected);
    }
}

#[tokio::test]
async fn connect_fails_when_no_node_listens() {
    let unused = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
    let error = Session::connect(SessionOptions::new(vec![unused.to_string()])).await.expect_err("no node listens");
    assert!(matches!(&error, Error::Connect { address, .. } if *address == unused.to_string()), "{error}");
    assert!(matches!(Session::connect(SessionOptions::new(vec![])).await, Err(Error::Options { .. })));
}

#[test]
fn a_session_may_move_between_threads() {
    fn needs_send<T: Send + Sync>() {}
    needs_send::<Session>();
    assert!(decode_bigint(&bigint(3).unwrap()).is_ok());
}
