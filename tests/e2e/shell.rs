//! Runs `accordd cql` against a cluster and checks its output and exit codes.

use crate::e2e::cluster::processes::Processes;
use crate::e2e::cluster::{TempDir, three_nodes};
use settings::Config;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command, Output, Stdio};

/// Runs the shell with fixed contact points.
struct Shell {
    contacts: Vec<String>,
    scratch: TempDir,
}

impl Shell {
    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_accordd"));
        command.arg("cql").stdin(Stdio::null()).env_remove("ACCORDD_PASSWORD");
        for contact in &self.contacts {
            command.args(["--contact", contact]);
        }
        command.args(arguments);
        command
    }

    fn run(&self, arguments: &[&str]) -> Output {
        self.command(arguments).output().expect("starts")
    }

    fn execute(&self, text: &str) -> Output {
        self.run(&["--no-footer", "--execute", text])
    }

    /// Asserts that the statements succeed and returns the standard output.
    fn printed(&self, text: &str) -> String {
        let output = self.execute(text);
        assert_eq!((output.status.code(), err(&output).as_str()), (Some(0), ""), "{text}");
        out(&output)
    }

    fn file(&self, name: &str, text: impl AsRef<[u8]>) -> String {
        let path = self.scratch.path().join(name);
        std::fs::write(&path, text).expect("written");
        path.to_str().expect("UTF-8").to_owned()
    }

    fn piped(&self, text: &str) -> Output {
        let mut command = self.command(&["--keyspace", "bank"]);
        let command = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().expect("starts");
        let mut pipe = child.stdin.take().expect("piped");
        // The write fails if the shell has already exited after an error.
        let _ = pipe.write_all(text.as_bytes());
        drop(pipe);
        child.wait_with_output().expect("ends")
    }
}

fn out(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn err(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

const SCHEMA: &str = "
-- the bank; it has ; in a comment
CREATE KEYSPACE bank WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3};
USE bank
CREATE TABLE accounts (owner text, kind text, balance bigint, note text, PRIMARY KEY (owner, kind))
  WITH CLUSTERING ORDER BY (kind DESC) AND transactional_mode = 'full';
";

const PAYMENT: &str = "
BEGIN TRANSACTION
  LET a = (SELECT balance FROM bank.accounts WHERE owner = 'Ann' AND kind = 'main;');
  SELECT a.balance;
  IF a.balance >= 10 THEN
    UPDATE bank.accounts SET balance -= 10 WHERE owner = 'Ann' AND kind = 'main;';
  END IF
COMMIT TRANSACTION
SELECT owner, balance FROM bank.accounts WHERE owner = 'Ann';
";

#[tokio::test]
async fn shell_runs_arguments_files_and_pipes() {
    let dir = TempDir::new("shell");
    let cluster = three_nodes(&dir, Config::default()).await;
    let shell = Shell { contacts: cluster.contacts(), scratch: TempDir::new("shell-scripts") };
    let checks = tokio::task::spawn_blocking(move || {
        file_creates_the_schema(&shell);
        formats_show_the_same_rows(&shell);
        footer_shows_the_consensus_path(&shell);
        error_stops_a_script_and_shows_its_position(&shell);
        a_pipe_runs_commands_of_the_shell(&shell);
        scripts_run_in_any_line_ending_and_unicode_encoding(&shell);
        described_keyspace_loads_again(&shell);
        a_transaction_commits_whole_or_not_at_all(&shell);
        the_longest_numbers_are_printed_whole(&shell);
        usage_and_connection_errors_end_the_shell(&shell);
    });
    checks.await.expect("all checks hold");
    assert!(cluster.stop().expect("stopped"), "the nodes did not drain before the timeout");
}

fn file_creates_the_schema(shell: &Shell) {
    let file = shell.file("schema.cql", SCHEMA);
    let output = shell.run(&["--file", &file]);
    assert_eq!((output.status.code(), err(&output).as_str()), (Some(0), ""));
    let printed = out(&output);
    for line in ["created keyspace bank  ", "using keyspace bank  ", "created table bank.accounts  "] {
        assert!(printed.contains(line), "{printed}");
    }
    let table = shell.printed("DESC TABLE bank.accounts");
    assert!(table.starts_with("CREATE TABLE bank.accounts (\n    owner text,\n    kind text,\n"), "{table}");
    assert!(table.contains("CLUSTERING ORDER BY (kind DESC)"), "{table}");
    assert_eq!(shell.printed("USE bank; DESCRIBE TABLES"), "bank.accounts\n");
    let described = shell.printed("DESC KEYSPACE bank");
    assert!(described.starts_with("CREATE KEYSPACE bank WITH replication = {"), "{described}");
    assert!(described.ends_with(&table), "{described}");
}

fn formats_show_the_same_rows(shell: &Shell) {
    shell.printed(
        "INSERT INTO bank.accounts (owner, kind, balance, note) VALUES ('Ann', 'main;', 100, 'it''s, \n銀');
         INSERT INTO bank.accounts (owner, kind) VALUES ('Ann', $$a\"b$$)",
    );
    let text = "SELECT * FROM bank.accounts WHERE owner = 'Ann'";
    let table = " owner | kind  | balance | note\n text  | text  |  bigint | text\n\
        -------+-------+---------+------------\n Ann   | main; |     100 | it's, \\n銀\n \
        Ann   | a\"b   |    null | null\n";
    assert_eq!(shell.printed(text), table);
    let json = shell.run(&["--format", "json", "-e", text]);
    let wanted = "{\"owner\":\"Ann\",\"kind\":\"main;\",\"balance\":100,\"note\":\"it's, \\n銀\"}\n\
        {\"owner\":\"Ann\",\"kind\":\"a\\\"b\",\"balance\":null,\"note\":null}\n";
    assert_eq!((out(&json).as_str(), err(&json).as_str()), (wanted, ""));
    let csv = shell.run(&["--format", "csv", "-e", text]);
    let wanted = "owner,kind,balance,note\nAnn,main;,100,\"it's, \n銀\"\nAnn,\"a\"\"b\",,\n";
    assert_eq!((out(&csv).as_str(), err(&csv).as_str()), (wanted, ""));
    let text = "SELECT flags, caching FROM system_schema.tables WHERE keyspace_name = 'bank'";
    let json = shell.run(&["--format", "json", "-e", text]);
    assert_eq!(
        out(&json),
        "{\"flags\":[\"compound\"],\"caching\":{\"keys\":\"ALL\",\"rows_per_partition\":\"NONE\"}}\n"
    );
    let table = shell.printed(text);
    assert!(table.ends_with(" {'compound'} | {'keys': 'ALL', 'rows_per_partition': 'NONE'}\n"), "{table}");
}

fn footer_shows_the_consensus_path(shell: &Shell) {
    let output = shell.run(&["--execute", PAYMENT]);
    assert_eq!((output.status.code(), err(&output).as_str()), (Some(0), ""));
    let printed = out(&output);
    assert!(printed.starts_with(" a.balance\n    bigint\n-----------\n       100\n(1 row)  "), "{printed}");
    let footer = printed.lines().nth(4).expect("a footer");
    // If the coordinator stalled, another node may have recovered the transaction.
    assert!(
        ["fast", "medium", "slow", "recovery"].iter().any(|path| footer.contains(&format!("  {path} path, "))),
        "{footer}"
    );
    assert!(printed.contains(" Ann   |      90\n") && footer.ends_with(" ms; branch 1 ran"), "{printed}");
    let failing = PAYMENT.replace("  SELECT a.balance;\n", "").replace(">= 10", ">= 1000");
    let printed = out(&shell.run(&["--execute", &failing]));
    assert!(printed.starts_with("condition not met  ") && printed.contains(" ms; no branch ran\n"), "{printed}");
}

fn error_stops_a_script_and_shows_its_position(shell: &Shell) {
    let text = "SELECT owner FROM bank.accounts WHERE owner = 'nobody';\n  SELECT owner\n  FRM bank.accounts;\nHELP";
    let file = shell.file("wrong.cql", text);
    let output = shell.run(&["-f", &file]);
    let error = err(&output);
    assert_eq!(output.status.code(), Some(1), "{error}");
    assert!(error.starts_with(&format!("SyntaxError (0x2000): {file}:3:3: ")), "{error}");
    assert!(error.ends_with("\n 3 |   FRM bank.accounts\n   |   ^\n"), "{error}");
    assert!(!out(&output).contains("HELP"), "the script must stop at the error");
    let output = shell.run(&["-f", &file, "--continue"]);
    assert_eq!(output.status.code(), Some(1));
    assert!(out(&output).contains("HELP"), "--continue must run the remaining statements");
    let output = shell.execute("SELECT * FROM bank.nothing;");
    assert_eq!(output.status.code(), Some(1));
    assert!(err(&output).starts_with("Invalid (0x2200): "), "{}", err(&output));
    let output = shell.run(&[
        "--continue",
        "-e",
        "BEGIN TRANSACTION DELETE FROM bank.accounts WHERE owner = 'Ann'; COMMIT; HELP",
    ]);
    assert!(err(&output).contains("TRANSACTION") && err(&output).starts_with("SyntaxError"), "{}", err(&output));
    assert!(out(&output).contains("HELP"), "COMMIT; must not swallow what follows");
    let output = shell.execute("BEGIN TRANSACTION SELECT 1;");
    assert_eq!(output.status.code(), Some(1));
    assert!(err(&output).contains("transaction or batch that began in line 1 is not closed"), "{}", err(&output));
}

fn a_pipe_runs_commands_of_the_shell(shell: &Shell) {
    let file = shell.file("more.cql", "SELECT kind FROM accounts WHERE owner = 'Ann' AND kind = 'main;';");
    let text = format!(
        "CONSISTENCY one\nEXPAND ON\nSOURCE '{file}'\nSELECT balance\nFROM accounts WHERE owner = 'nobody';\nEXIT\nno CQL;"
    );
    let output = shell.piped(&text);
    assert_eq!((output.status.code(), err(&output).as_str()), (Some(0), ""));
    let printed = out(&output);
    let starts = "consistency level ONE; transactional tables ignore it\nexpanded rows on\n@ row 1\n------+------\n \
        kind | main;\n(1 row)  ";
    assert!(printed.starts_with(starts), "{printed}");
    assert!(printed.contains("\n(0 rows)  "), "{printed}");
    let delete = "DELETE FROM accounts WHERE owner = 'nobody';";
    let traces = err(&shell.piped(&format!("TRACING ON\n{delete}\nTRACING OFF\n{delete}")));
    assert_eq!(traces.matches("trace: txn_id: ").count(), 1, "{traces}");
    let itself = shell.file("itself.cql", "");
    std::fs::write(&itself, format!("SOURCE '{itself}'")).expect("written");
    let output = shell.run(&["-f", &itself]);
    assert_eq!(output.status.code(), Some(1));
    assert!(err(&output).contains("8 files deep"), "{}", err(&output));
}

fn scripts_run_in_any_line_ending_and_unicode_encoding(shell: &Shell) {
    let script = "-- title\nUSE bank\nINSERT INTO accounts (owner, kind) VALUES ('Zoë', '=1\n+1');\n\
        SELECT owner, kind FROM accounts -- one row\nWHERE owner = 'Zoë';\n";
    let windows = format!("\u{feff}{}", script.replace('\n', "\r\n"));
    let utf16 = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [script.replace('\n', "\r").into_bytes(), windows.into_bytes(), utf16] {
        let output = shell.run(&["--format", "csv", "--escape-formulas", "-f", &shell.file("saved.cql", bytes)]);
        assert_eq!((out(&output).as_str(), err(&output).as_str()), ("owner,kind\nZoë,\"'=1\n+1\"\n", ""));
    }
}

fn described_keyspace_loads_again(shell: &Shell) {
    shell.printed("CREATE TYPE bank.\"Owner\" (name text)");
    shell.printed("CREATE TABLE bank.cards (id int PRIMARY KEY, o frozen<\"Owner\">) WITH default_time_to_live = 60");
    shell.printed(
        "-- Text that starts like an option.
         COMMENT ON KEYSPACE bank IS 'it''s; all'; COMMENT ON TYPE bank.\"Owner\" IS 'a type';
         COMMENT ON FIELD bank.\"Owner\".name IS 'a field'; COMMENT ON COLUMN bank.cards.o IS 'a column';",
    );
    let copy = shell.printed("DESCRIBE KEYSPACE bank").replace(" bank", " copy");
    assert_eq!(copy.matches("\nCOMMENT ON ").count(), 4, "{copy}");
    assert_eq!(shell.run(&["-e", "-- only a comment"]).status.code(), Some(0));
    assert!(copy.contains("default_time_to_live = 60"), "{copy}");
    shell.printed(&copy);
    assert_eq!(shell.printed("DESCRIBE KEYSPACE copy"), copy);
}

fn a_transaction_commits_whole_or_not_at_all(shell: &Shell) {
    shell.printed("CREATE TABLE bank.log (p int, c int, PRIMARY KEY (p, c))");
    // The script, its exit code, and the rows that it leaves without and with --continue. `+n` inserts a row.
    let cases = [
        ("START TRANSACTION; +1; SELECT key FROM system.local; USE bank; +2; COMMIT; +3", 0, ["123", "123"]),
        ("start /* a */ transaction; +1; rollback transaction; +2", 0, ["2", "2"]),
        ("+1; START TRANSACTION; +2", 1, ["1", "1"]),
        ("START TRANSACTION; +1; EXIT; COMMIT", 1, ["", ""]),
        ("START TRANSACTION; +1; SELEC; +2; COMMIT; +3", 1, ["", "3"]),
        ("START TRANSACTION; +1; SOURCE; +2; COMMIT", 1, ["", ""]),
        ("START TRANSACTION; +1; TRUNCATE log; +2; ROLLBACK; +3", 1, ["", "3"]),
        ("START TRANSACTION; +1; START TRANSACTION; +2; COMMIT", 1, ["", ""]),
        ("START TRANSACTION\n +1; +2; COMMIT", 1, ["", ""]),
        ("USE copy; START TRANSACTION; SELEC; USE bank; COMMIT; +1", 1, ["", "1"]),
        ("+1; ROLLBACK", 1, ["1", "1"]),
        ("BEGIN; +1; ROLLBACK; +2", 0, ["2", "2"]),
        ("/* a */ begin work; +1; /* b */ commit work; +2", 0, ["12", "12"]),
        ("BEGIN TRANSACTION; BEGIN BATCH +1; APPLY BATCH; +2; ROLLBACK WORK; +3", 0, ["3", "3"]),
        ("BEGIN\n +1; +2; ROLLBACK; +3", 1, ["", "3"]),
        ("BEGIN ISOLATION LEVEL SERIALIZABLE; +1; ROLLBACK; +3", 1, ["", "3"]),
        ("BEGIN TRANSACTION READ WRITE; BEGIN BATCH +1; APPLY BATCH; +2; ROLLBACK; +3", 1, ["", "3"]),
        ("BEGIN TRANSACTION +1; SELEC; COMMIT TRANSACTION; BEGIN BATCH +2; APPLY BATCH", 1, ["", "2"]),
    ];
    let mut partition = 0;
    for (script, code, rows) in cases {
        for (flag, rows) in ["--no-footer", "--continue"].into_iter().zip(rows) {
            partition += 1;
            let mut text = script.to_owned();
            for row in 1..=3 {
                text = text.replace(&format!("+{row}"), &format!("INSERT INTO log (p, c) VALUES ({partition}, {row})"));
            }
            let output = shell.run(&["-k", "bank", flag, "-e", &text]);
            assert_eq!(output.status.code(), Some(code), "{script} {flag}: {}", err(&output));
            let left = shell.run(&["--format", "csv", "-e", &format!("SELECT c FROM bank.log WHERE p = {partition}")]);
            assert_eq!(out(&left).replace('\n', ""), format!("c{rows}"), "{script} {flag}");
        }
    }
}

fn the_longest_numbers_are_printed_whole(shell: &Shell) {
    let digits = "1234567890".repeat(1970);
    shell.printed("CREATE TABLE bank.numbers (p int PRIMARY KEY, v varint, d decimal, l list<varint>)");
    shell.printed(&format!("INSERT INTO bank.numbers (p, v, d, l) VALUES (1, -{digits}, {digits}.5, [{digits}])"));
    for format in ["table", "csv", "json"] {
        let printed = out(&shell.run(&["--format", format, "-e", "SELECT * FROM bank.numbers"]));
        for value in [format!("-{digits}"), format!("{digits}.5"), format!("[{digits}]")] {
            assert!(printed.contains(&value), "{format}: {printed:.200}");
        }
    }
}

/// Returns once the shell has run `text`, with what it has printed.
fn converse(child: &mut Child, text: &str) -> String {
    writeln!(child.stdin.as_mut().expect("piped"), "{text}\nTRACING").expect("the shell is running");
    let lines = BufReader::new(child.stdout.as_mut().expect("piped")).lines().map(|line| line.expect("UTF-8"));
    Vec::from_iter(lines.take_while(|line| line != "tracing off")).join(" ")
}

#[tokio::test]
async fn a_transaction_reports_a_conflict_and_outlives_its_node() {
    let mut processes = Processes::prepare("shell-transaction");
    processes.start_all().await;
    let shell = Shell { contacts: processes.contacts.clone(), scratch: TempDir::new("shell-transaction-scripts") };
    shell.printed(&format!("{SCHEMA} INSERT INTO accounts (owner, kind, balance) VALUES ('Ann', 'main;', 100)"));
    let mut command = shell.command(&["--keyspace", "bank", "--format", "csv", "--continue"]);
    let mut child =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("starts");
    let select = "SELECT balance FROM accounts WHERE owner = 'Ann';";
    let update = "UPDATE accounts SET balance += 1 WHERE owner = 'Ann' AND kind = 'main;';";
    let deposit = format!("START TRANSACTION; BEGIN TRANSACTION {update} COMMIT TRANSACTION; {select}");

    assert_eq!(converse(&mut child, &deposit), "balance 101");
    shell.printed(PAYMENT);
    assert_eq!(converse(&mut child, &format!("COMMIT; {select}")), "balance 90");

    assert_eq!(converse(&mut child, &deposit), "balance 91");
    processes.kill_together(&[0]);
    assert_eq!(converse(&mut child, &format!("COMMIT; {select}")), "balance 91");

    let output = child.wait_with_output().expect("ends");
    let error = err(&output);
    assert!(error.starts_with("Invalid (0x2200): transaction conflict:") && error.lines().count() == 1, "{error}");
    assert_eq!(output.status.code(), Some(1));
}

fn usage_and_connection_errors_end_the_shell(shell: &Shell) {
    for arguments in [&["--format", "xml"][..], &["--user", "ann"], &["-e", "x", "-f", "y"], &["-f", "/nonexistent"]] {
        assert_eq!(shell.run(arguments).status.code(), Some(2), "{arguments:?}");
    }
    let mut unused = shell.command(&["-e", "HELP"]);
    let output = unused.env("ACCORDD_PASSWORD", "nobody's").output().expect("starts");
    assert_eq!(output.status.code(), Some(0), "{}", err(&output));
    shell.printed("CREATE KEYSPACE \"order\" WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3}");
    let reserved = shell.run(&["--keyspace", "order", "-e", "CREATE TABLE lines (id int PRIMARY KEY)"]);
    assert_eq!(reserved.status.code(), Some(0), "{}", err(&reserved));
    shell.printed("SELECT * FROM \"order\".lines; DROP KEYSPACE \"order\";");
    let output = shell.run(&["--keyspace", "nothing", "-e", "SELECT * FROM t;"]);
    assert_eq!(output.status.code(), Some(1));
    assert!(err(&output).contains("Invalid (0x2200)"), "{}", err(&output));
    // A port that is bound but does not listen refuses connections, and no other program can take it.
    let socket = tokio::net::TcpSocket::new_v4().expect("a socket");
    socket.bind(([127, 0, 0, 1], 0).into()).expect("a free port");
    let address = socket.local_addr().expect("bound");
    let unreachable = Shell { contacts: vec![address.to_string()], scratch: TempDir::new("shell-unreachable") };
    let output = unreachable.execute("SELECT 1");
    assert_eq!(output.status.code(), Some(1));
    assert!(err(&output).starts_with(&format!("accordd: cql: {address}: cannot connect: ")), "{}", err(&output));
}
