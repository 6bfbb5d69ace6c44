//! Tests the YCSB driver against a fake server that stores records and can reject or lose inserts.

use std::collections::HashMap;
use std::ffi::OsString;
use std::sync::{Arc, Mutex};

use crate::fake::{Ask, FakeServer, Reply};
use clap::Parser;
use workload::{Args, Error, Report, RunReport};

/// How the fake server handles an insert.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Handling {
    Done,
    Rejected,
    /// Acknowledged, but not stored.
    Lost,
}

#[derive(Default)]
struct State {
    /// Field values by record key.
    records: HashMap<String, Vec<String>>,
    insert_count: usize,
}

struct Table {
    server: FakeServer,
    state: Arc<Mutex<State>>,
}

fn parsed(words: impl Iterator<Item = OsString>) -> Args {
    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        args: Args,
    }
    Line::try_parse_from(words).expect("valid").args
}

impl Table {
    /// Starts the server. `handling` receives the zero-based sequence number of each insert.
    async fn start(handling: impl Fn(usize) -> Handling + Send + Sync + 'static) -> Self {
        let state = Arc::<Mutex<State>>::default();
        let shared = state.clone();
        let server = FakeServer::start(move |ask| shared.lock().unwrap().answer(ask, &handling)).await;
        Self { server, state }
    }

    async fn command(&self, line: &str) -> Result<Report, Error> {
        let words = ["workload", "ycsb"].into_iter().chain(line.split(' ')).chain(["--contact", &self.server.address]);
        workload::run(&parsed(words.map(Into::into)), &mut ()).await
    }

    async fn run(&self, line: &str) -> RunReport {
        match self.command(&format!("run {line}")).await.expect("a report") {
            Report::Run(report) => *report,
            other => panic!("{other:?}"),
        }
    }

    fn record_count(&self) -> usize {
        self.state.lock().unwrap().records.len()
    }
}

impl State {
    fn answer(&mut self, ask: &Ask, handling: &impl Fn(usize) -> Handling) -> Reply {
        let text = |value: &Option<Vec<u8>>| String::from_utf8(value.clone().expect("not null")).expect("text");
        let values: Vec<String> = ask.values.iter().map(text).collect();
        match ask.text.split(' ').next() {
            Some("CREATE") => {}
            Some("INSERT") => {
                self.insert_count += 1;
                match handling(self.insert_count - 1) {
                    Handling::Rejected => return Reply::error(0x1001, "backlog"),
                    Handling::Lost => {}
                    Handling::Done => _ = self.records.insert(values[0].clone(), values[1..].to_vec()),
                }
            }
            Some("SELECT") if ask.text.contains("schema_version") => return schema_version(1),
            Some("SELECT") => return self.read(&values[0]),
            Some("UPDATE") => self.write(&ask.text, &values[0], &values[1]),
            Some("BEGIN") => {
                assert!(ask.text.ends_with("; COMMIT TRANSACTION") && values[0] == values[2], "{}", ask.text);
                let found = self.read(&values[0]);
                self.write(&ask.text, &values[1], &values[2]);
                return found;
            }
            _ => panic!("{}", ask.text),
        }
        Reply::void()
    }

    fn read(&self, name: &str) -> Reply {
        let fields = self.records.get(name).map(|fields| vec![Some(fields[0].clone().into_bytes())]);
        Reply::rows(&[("field0", 13)], fields.into_iter().collect())
    }

    fn write(&mut self, text: &str, content: &str, name: &str) {
        let (_, field) = text.split_once("SET field").expect("an update");
        let field: usize = field.split(' ').next().expect("a word").parse().expect("a number");
        content.clone_into(&mut self.records.get_mut(name).expect("the record exists")[field]);
    }
}

#[tokio::test]
async fn records_have_the_names_and_sizes_of_ycsb() {
    let table = Table::start(|_| Handling::Done).await;
    let report = table.command("init --records 200 --fields 3 --field-length 17").await.expect("load the data");
    assert!(report.text().starts_with("ycsb.usertable: 200 records loaded"), "{}", report.text());
    let state = table.state.lock().unwrap();
    assert_eq!(state.records.len(), 200);
    assert!(state.records.contains_key("user6284781860667377211"));
    assert!(state.records.values().all(|fields| fields.len() == 3 && fields.iter().all(|field| field.len() == 17)));
}

#[tokio::test]
async fn every_workload_runs_its_operations() {
    for (letter, operations) in [
        ("a", &["read", "update"][..]),
        ("b", &["read", "update"]),
        ("c", &["read"]),
        ("d", &["insert", "read"]),
        ("f", &["read", "read-modify-write"]),
        ("f --ycsb-f paper", &["read-modify-write", "update"]),
    ] {
        let table = Table::start(|_| Handling::Done).await;
        table.command("init").await.expect("load the data");
        let report = table.run(&format!("--workload {letter} --ops 2000")).await;
        assert_eq!((report.totals.ok, report.totals.failed_percent), (2000, 0.0));
        assert_eq!(report.by_type.keys().copied().collect::<Vec<_>>(), operations, "{letter}");
        let inserted = report.by_type.get("insert").map_or(0, |inserts| inserts.ok as usize);
        assert_eq!(table.record_count(), 1000 + inserted);
        assert!(report.checks.iter().all(|check| check.ok), "{:?}", report.checks);
        let text = Report::Run(Box::new(report)).text();
        assert!(text.contains(&format!("workload: ycsb {}", &letter[..1])), "{text}");
    }
}

#[tokio::test]
async fn reads_never_target_rejected_inserts() {
    let table =
        Table::start(|number| if number > 1000 && number % 3 == 0 { Handling::Rejected } else { Handling::Done }).await;
    table.command("init").await.expect("load the data");
    let report = table.run("--workload d --ops 20000").await;
    assert!(report.totals.rejected() > 200 && report.checks[0].ok, "{:?}", report.checks);
}

#[tokio::test]
async fn a_lost_insert_is_found() {
    let table = Table::start(|number| if number == 1100 { Handling::Lost } else { Handling::Done }).await;
    table.command("init").await.expect("load the data");
    let report = table.run("--workload d --ops 1000000").await;
    let check = &report.checks[0];
    assert!(!check.ok && check.detail.contains("was inserted in this run and is not found"), "{check:?}");
    assert_eq!(Report::Run(Box::new(report)).exit_code(), 3);
}

#[tokio::test]
async fn missing_records_are_reported() {
    let table = Table::start(|_| Handling::Done).await;
    table.command("init --records 10").await.expect("load the data");
    let error = table.command("run --workload c --records 1000 --ops 5000").await.expect_err("most are missing");
    assert!(error.to_string().contains("run `workload ycsb init` with the same --records"), "{error}");
}

#[tokio::test]
async fn report_can_be_plotted() {
    let table = Table::start(|_| Handling::Done).await;
    table.command("init").await.expect("load the data");
    let report = table.run("--workload a --warmup 0s --duration 2s --interval 250ms").await;
    let dir = std::path::Path::new(env!("CARGO_TARGET_TMPDIR"));
    let (json, out) = (dir.join("ycsb.json"), dir.join("ycsb.svg"));
    std::fs::write(&json, Report::Run(Box::new(report)).json()).expect("write the output");
    for (kind, texts) in [
        ("cdf", &[">YCSB · workload a · 1,000 records · 32 clients<", ">read<", ">update<", ">Service time (ms)<"][..]),
        ("timeline", &[">99th percentile<"]),
        ("tput-latency", &[">Mean service time (ms)<"]),
    ] {
        let words = ["workload", "plot", "--kind", kind, "-o"].map(Into::into);
        let files = [&out, &json].map(|path| path.clone().into_os_string());
        workload::run(&parsed(words.into_iter().chain(files)), &mut ()).await.expect("render the plot");
        let svg = std::fs::read_to_string(&out).expect("read the plot").replace('\n', "");
        for text in texts {
            assert!(svg.contains(text), "{kind}: {text}");
        }
    }
}

fn schema_version(version: u8) -> Reply {
    Reply::rows(&[("schema_version", 12)], vec![vec![Some(vec![version; 16])]])
}

#[tokio::test]
async fn init_waits_until_every_contact_has_the_schema() {
    /// Two nodes. A schema change reaches the other node only after that node has been polled three times.
    #[derive(Default)]
    struct Cluster {
        version: u8,
        stale_polls: [u8; 2],
        inserts: usize,
    }
    let cluster = Arc::<Mutex<Cluster>>::default();
    let start = |node: usize| {
        let cluster = cluster.clone();
        FakeServer::start(move |ask| {
            let mut cluster = cluster.lock().unwrap();
            let is_stale = cluster.stale_polls[node] > 0;
            if ask.text.contains("schema_version") {
                cluster.stale_polls[node] -= u8::from(is_stale);
                return schema_version(cluster.version - u8::from(is_stale));
            }
            if is_stale {
                return Reply::error(0x2200, "unknown keyspace or table");
            }
            if ask.text.starts_with("CREATE") {
                cluster.version += 1;
                cluster.stale_polls[1 - node] = 3;
            } else {
                cluster.inserts += 1;
            }
            Reply::void()
        })
    };
    let (first, second) = (start(0).await, start(1).await);
    let line = format!("workload ycsb init --records 20 --contact {} --contact {}", first.address, second.address);
    workload::run(&parsed(line.split(' ').map(Into::into)), &mut ()).await.expect("load the data");
    let cluster = cluster.lock().unwrap();
    assert_eq!((cluster.version, cluster.stale_polls, cluster.inserts), (2, [0, 0], 20));
}
