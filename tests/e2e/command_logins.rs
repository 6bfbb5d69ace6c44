//! Runs the sub-commands against a cluster that requires logins, TLS and client certificates.

use crate::e2e::cluster::processes::{PROGRAM, Processes};
use settings::{Config, TlsMode};
use std::fs;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

/// Part of every password in this file. No output may contain it.
const SECRET: &str = "sesame";
const TLS: &str = "--tls-ca keys/ca.crt --tls-cert keys/client-app.crt --tls-key keys/client-app.key";
const ADMIN: &str = "--user admin --password-file admin.txt";

struct Commands(Processes);

impl Commands {
    async fn start() -> Self {
        let mut commands = Self(Processes::prepare("command-logins"));
        let mut config = Config::read(&commands.0.file).unwrap();
        (config.tls.clients, config.tls.client_certificates) = (TlsMode::Required, TlsMode::Required);
        config.auth.enabled = true;
        config.auth.superuser_password_file = Some("admin.txt".into());
        fs::write(&commands.0.file, config.to_text()).unwrap();
        fs::write(commands.0.dir.path().join("admin.txt"), "\u{feff}open sesame\r\n").unwrap();
        check(commands.command("keygen --config cluster.toml --tls"), 0, "ca.crt");
        check(commands.command("keygen --config cluster.toml --tls --client app"), 0, "client-app");
        (0..3).for_each(|index| commands.0.start(index));
        commands.0.wait_until(|| commands.status(ADMIN).output().unwrap().status.success()).await;
        commands
    }

    /// The environment holds alice's password, which the options must override for other users.
    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(PROGRAM);
        command.current_dir(self.0.dir.path()).args(line.split_whitespace());
        command.env_clear().env("ACCORDD_PASSWORD", "-sesame");
        command
    }

    fn status(&self, options: &str) -> Command {
        self.command(&format!("status --config cluster.toml --timeout 30 {options}"))
    }

    fn client(&self, line: &str) -> Command {
        self.command(&format!("{line} {TLS} --contact {}", self.0.contacts[0]))
    }

    fn cql(&self, options: &str, script: &str) -> Command {
        let mut command = self.client(&format!("cql --format csv {options}"));
        command.args(["--execute", script]);
        command
    }
}

#[track_caller]
fn check(mut command: Command, code: i32, expected: &str) {
    let output = command.output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(code), "{text}");
    assert!(text.contains(expected) && !text.contains(SECRET), "{text}");
}

#[tokio::test]
async fn sub_commands_log_in_over_tls_and_print_no_password() {
    let commands = Commands::start().await;
    check(commands.client(&format!("workload stress write -n 1 {ADMIN}")), 0, "END");
    let script = "CREATE ROLE alice WITH LOGIN = true AND PASSWORD = '-sesame';
        GRANT SELECT ON keyspace1.standard1 TO alice; GRANT MODIFY ON keyspace1.standard1 TO alice;
        LIST ALL PERMISSIONS OF alice";
    check(commands.cql(ADMIN, script), 0, "alice,alice,<table keyspace1.standard1>,MODIFY");
    check(commands.command(&format!("check --config cluster.toml {ADMIN}")), 0, "no difference");
    check(commands.client("check -u alice"), 2, "only a superuser");
    check(commands.client("check -u admin"), 2, "authentication failed");
    workloads_log_in(&commands);
    shell_switches_roles(&commands);
    status_watches_the_cluster(&commands);
    failures_name_their_cause(&commands);
}

fn workloads_log_in(commands: &Commands) {
    check(commands.client("workload stress write -n 20 -u alice --format json"), 0, "\"ok\": 20");
    check(commands.client("workload stress read -n 20 -u alice -p -sesame --protocol 4"), 0, "20 reads returned");
    check(commands.client(&format!("workload stress read -n 20 {ADMIN}")), 0, "storage reads of role data");
    check(commands.client(&format!("workload ycsb init --records 5 {ADMIN}")), 0, "5 records loaded");
    check(commands.client("workload simplebank init --customers 5 -u alice"), 1, "Unauthorized");
}

fn shell_switches_roles(commands: &Commands) {
    let script = "USE keyspace1\nLOGIN alice '-sesame'\nDROP TABLE standard1";
    check(commands.cql(ADMIN, script), 1, "no DROP permission on <table keyspace1.standard1>");
    let script = "LOGIN admin 'not sesame'\nDESCRIBE TABLES";
    check(commands.cql("-u alice --continue", script), 1, "keyspace1.standard1");
    let script = "ALTER ROLE alice WITH PASSWORD 'sesame'; ALTER ROLE alice WITH PASWORD = 'sesame';
        ALTER ROLE alice WITH PASSWORD = sesame; LOGIN alice sesame; ALTER USER alice WITH PASSWORD 'sesame";
    check(commands.cql("-u alice --continue", script), 1, "SyntaxError");
}

fn status_watches_the_cluster(commands: &Commands) {
    let mut watch = commands.status(&format!("{ADMIN} --watch 1")).stdout(Stdio::piped()).spawn().unwrap();
    let lines = BufReader::new(watch.stdout.as_mut().unwrap()).lines().map(Result::unwrap);
    let reports = lines.take(500).filter(|line| line.contains("3 up, 0 down")).take(2).count();
    watch.kill().unwrap();
    watch.wait().unwrap();
    assert_eq!(reports, 2);
}

fn failures_name_their_cause(commands: &Commands) {
    for name in ["cql", "status", "workload stress", "workload ycsb run", "workload simplebank sweep"] {
        check(commands.command(&format!("{name} --help")), 0, "ACCORDD_PASSWORD");
    }
    check(commands.command(&format!("cql --contact {}", commands.0.contacts[0])), 1, "requires TLS");
    check(commands.client("cql --tls-server-name other.example"), 1, "TLS handshake failed");
    check(commands.client("cql"), 1, "requires authentication");
    check(commands.client("cql -u alice --password-file missing.txt"), 2, "password file missing.txt");
    check(commands.status("--tls-ca missing.crt"), 2, "missing.crt");
    check(commands.status("-u alice"), 2, "GRANT SELECT ON KEYSPACE accord");
    check(commands.status("-u admin"), 2, "authentication failed");
    check(commands.client("workload stress write -n 1 -u admin"), 1, "authentication failed");
}
