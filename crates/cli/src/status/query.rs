//! Reads one node's status over CQL, from `system.local` and the `accord` keyspace.

use super::capture::Capture;
use super::problems::Problem;
use super::sites;
use super::vitals::Vitals;
use client::{ConnectOptions, Connection, ErrorCode, RequestOptions, Row, Rows};
use client_args::Security;
use cql_server::{CANNOT_CHECK_LOGINS, WAITS_FOR_NODES};
use node::verdict::{Condition, Dependence, Level, Observed};
use serde::Serialize;
use std::collections::BTreeMap;
use std::time::Duration;

/// The node to query.
pub(super) struct Target {
    pub(super) id: u32,
    pub(super) address: String,
    pub(super) cluster: String,
    pub(super) security: Security,
    pub(super) link: Link,
}

/// The result of the previous query, so that `--watch` does not log in at every interval.
#[derive(Default)]
pub(super) enum Link {
    #[default]
    Closed,
    Open(Connection),
    /// The node refused the login and is not asked again.
    Refused(client::Error),
}

/// The name, labels and value of a row of `accord.metrics`.
pub(super) type Sample = (String, String, i64);

/// The words with which every release refuses a login while no quorum confirms its roles.
const ROLES_UNCONFIRMED: &str = "cannot confirm that its roles are current";

/// Such a node holds a login for 3 s, which is the default timeout, before it says so.
const LOGIN_SLACK: Duration = Duration::from_secs(1);

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// The status of one node.
#[derive(Debug, Clone, PartialEq, Default, Serialize)]
pub(super) struct NodeStatus {
    pub(super) id: u32,
    pub(super) address: String,
    pub(super) up: bool,
    /// The node refused the login or a permission, so its state is unknown.
    pub(super) refused: bool,
    /// The node is up and ready for clients.
    pub(super) ready: bool,
    /// The version of accordd, as the node's `accordd --version` prints it.
    pub(super) version: Option<String>,
    pub(super) cluster_version: Option<i64>,
    /// What a build must support to start on the node's data.
    pub(super) required_cluster_version: Option<i64>,
    /// The values of `accord.settings` by `[section] key`. It is empty if the role may not read them.
    #[serde(skip)]
    pub(super) settings: BTreeMap<String, String>,
    /// The version of Cassandra that the node announces to drivers.
    pub(super) release: Option<String>,
    pub(super) schema_version: Option<String>,
    /// Why the node is down or not ready.
    pub(super) reason: Option<String>,
    pub(super) figures: Option<Metrics>,
    /// The node's own verdict: everything that it knows to be wrong.
    pub(super) problems: Vec<Problem>,
    /// This node's view of the other nodes.
    pub(super) peers: Vec<Peer>,
    /// The tables that are changing their mode.
    #[serde(skip)]
    pub(super) mode_changes: Vec<ModeChange>,
    /// The views and unique indexes that are being built.
    #[serde(skip)]
    pub(super) view_builds: Vec<ViewBuild>,
    /// What it knows of a continuous backup.
    #[serde(skip)]
    pub(super) capture: Option<Capture>,
    /// When its first identity or grant expires, in seconds since 1970.
    #[serde(skip)]
    pub(super) key_expiry: Option<u64>,
    /// The members that this node knows.
    #[serde(skip)]
    pub(super) members: Vec<Member>,
    /// The replication factors of the users' keyspaces. It is empty if the node does not tell them.
    #[serde(skip)]
    pub(super) factors: Vec<usize>,
    /// The nodes that it needs for a quorum.
    #[serde(skip)]
    pub(super) critical: Vec<u32>,
    /// The sites that it needs for a quorum.
    #[serde(skip)]
    pub(super) dependences: Option<Vec<Dependence>>,
    /// The hardened keyspaces whose replicas are not where their definitions say.
    #[serde(skip)]
    pub(super) misplaced: Vec<String>,
    /// The keyspaces that ask for replicas in a data centre without nodes.
    #[serde(skip)]
    pub(super) lack_data_centres: Vec<String>,
    /// Its own data centre.
    #[serde(skip)]
    pub(super) data_centre: Option<String>,
}

/// A row of `accord.mode_changes`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct ModeChange {
    pub(super) keyspace: String,
    pub(super) table: String,
    pub(super) percent: i32,
    pub(super) rows: i64,
    pub(super) waits_for: Option<String>,
}

/// A row of `accord.view_builds`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct ViewBuild {
    pub(super) keyspace: String,
    pub(super) name: String,
    pub(super) kind: String,
    pub(super) percent: i32,
    pub(super) rows: i64,
}

/// A row of `accord.nodes`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Member {
    pub(super) id: u32,
    pub(super) address: String,
    /// One of its tokens. A node that is joining has none.
    pub(super) token: Option<i64>,
}

impl NodeStatus {
    /// The part that decides what a further failure would cost.
    pub(super) fn observed(&self) -> Observed {
        Observed {
            id: self.id,
            up: self.up,
            ready: self.ready,
            reason: self.reason.clone(),
            problems: self.problems.clone(),
            factors: self.factors.clone(),
            critical: self.critical.clone(),
            dependences: self.dependences.clone().unwrap_or_default(),
        }
    }

    /// The state of a node that is not ready, and the reason.
    pub(super) fn describe_unready(&self) -> String {
        let state = match (self.up, self.refused) {
            (true, _) => "not ready",
            (false, true) => "refusing access",
            (false, false) => "down",
        };
        format!("node {} is {state}: {}", self.id, self.reason.as_deref().unwrap_or("no reason given"))
    }

    /// Whether the node reports `condition`.
    pub(super) fn has(&self, condition: Condition) -> bool {
        self.problems.iter().any(|problem| problem.is(condition))
    }

    /// Whether the node has refused this command's role, which asking again cannot change.
    pub(super) fn refuses_role(&self) -> bool {
        self.refused && !self.reason.as_ref().is_some_and(|reason| reason.contains(ROLES_UNCONFIRMED))
    }

    /// Whether the node refuses logins only because its cluster has yet to start whole.
    pub(super) fn waits_for_nodes(&self) -> bool {
        self.refused && self.reason.as_ref().is_some_and(|reason| reason.contains(WAITS_FOR_NODES))
    }
}

/// One node's view of a peer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct Peer {
    pub(super) id: u32,
    pub(super) connected: bool,
    /// The peer's clock offset minus the network latency.
    pub(super) clock_lead_us: Option<i64>,
    pub(super) queued_bytes: i64,
    pub(super) dropped_messages: i64,
    pub(super) failure: Option<String>,
}

/// The subset of a node's metrics that the report shows.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
pub(super) struct Metrics {
    /// Applied transactions of the last minute, by path.
    pub(super) last_minute: BTreeMap<String, i64>,
    /// Transactions of the last minute that were not applied or whose outcome is unknown.
    pub(super) last_minute_failed: i64,
    pub(super) p50_us: Option<i64>,
    pub(super) p99_us: Option<i64>,
    pub(super) in_flight: i64,
    pub(super) recoveries_running: i64,
    pub(super) recoveries: i64,
    pub(super) backlog: i64,
    pub(super) blocked: i64,
    pub(super) oldest_blocked_us: i64,
    pub(super) journal_bytes: i64,
    pub(super) journal_max_bytes: i64,
    pub(super) journal_pending_bytes: i64,
    pub(super) journal_segments: i64,
    pub(super) journal_syncs: i64,
    pub(super) rows: i64,
    pub(super) row_bytes: i64,
    pub(super) row_max_bytes: i64,
    pub(super) commands: i64,
    #[serde(flatten)]
    pub(super) vitals: Vitals,
    /// The parties that this node has caught lying, as `node 4` or `client 2`, with its number of records.
    pub(super) caught_lying: BTreeMap<String, i64>,
}

/// Queries a node. It counts as down if a request exceeds `timeout`, or all of them together twice that.
pub(super) async fn query(target: &mut Target, timeout: Duration) -> NodeStatus {
    let nothing = NodeStatus { id: target.id, address: target.address.clone(), ..NodeStatus::default() };
    match tokio::time::timeout(2 * timeout, read_status(target, timeout)).await {
        Ok(Ok(status)) => status,
        Ok(Err(error)) => {
            let (refused, advice) = match error.downcast_ref() {
                Some(client::Error::Auth { .. }) => (true, ""),
                Some(client::Error::Server(error)) if error.code == ErrorCode::Unauthorized => {
                    (true, "; the role needs GRANT SELECT ON KEYSPACE accord")
                }
                _ => ([ROLES_UNCONFIRMED, CANNOT_CHECK_LOGINS].iter().any(|why| error.to_string().contains(why)), ""),
            };
            NodeStatus { refused, reason: Some(format!("{error}{advice}")), ..nothing }
        }
        Err(_) => NodeStatus { reason: Some(format!("no answer within {:?}", 2 * timeout)), ..nothing },
    }
}

/// Takes the target's connection, or opens one.
async fn connect(target: &mut Target, timeout: Duration) -> Result<Connection, client::Error> {
    let Security { credentials, tls } = target.security.clone();
    let connect_timeout = if credentials.is_some() { timeout + LOGIN_SLACK } else { timeout };
    let options =
        ConnectOptions { credentials, connect_timeout, request_timeout: timeout, ..ConnectOptions::default() };
    let connected = match std::mem::take(&mut target.link) {
        Link::Open(connection) if connection.is_live() => Ok(connection),
        Link::Refused(error) => Err(error),
        _ => Connection::connect_with_tls(&target.address, &options, tls.as_ref()).await,
    };
    if let Err(error @ client::Error::Auth { .. }) = &connected {
        target.link = Link::Refused(error.clone());
    }
    connected
}

/// The name of the node's cluster, and the members that it knows.
pub(super) async fn members(target: &mut Target, timeout: Duration) -> Result<(String, Vec<Member>), Failure> {
    let connection = connect(target, timeout).await?;
    let local = rows(&connection, "SELECT cluster_name FROM system.local WHERE key = 'local'").await?;
    let name = word(&local.row(0).ok_or("system.local is empty")?, 0)?.unwrap_or_default();
    Ok((name, rows(&connection, MEMBERS).await?.iter().filter_map(member).collect()))
}

async fn read_status(target: &mut Target, timeout: Duration) -> Result<NodeStatus, Failure> {
    let connection = connect(target, timeout).await?;
    let Target { id, address, cluster, .. } = &*target;
    let text =
        "SELECT cluster_name, release_version, schema_version, data_center FROM system.local WHERE key = 'local'";
    let local = rows(&connection, text).await?;
    let row = local.row(0).ok_or("system.local is empty")?;
    let name = word(&row, 0)?.unwrap_or_default();
    if name != *cluster {
        return Err(format!("belongs to cluster {name:?}").into());
    }
    let own = rows(&connection, &format!("SELECT state, reason FROM accord.nodes WHERE node = {id}")).await?;
    let own = own
        .row(0)
        .ok_or("the node does not list this id in accord.nodes; check that it uses the same configuration")?;
    let samples = samples(&rows(&connection, "SELECT name, labels, value FROM accord.metrics").await?)?;
    let figures = metrics_of(&samples);
    let problems = match samples.iter().any(|(name, ..)| name == "accordd_problems") {
        true => read_problems(&connection, *id, &samples).await?,
        false => Vec::new(),
    };
    let mode_changes = match samples.iter().any(|(name, _, count)| name == "accordd_mode_changes" && *count > 0) {
        // A role that was granted each table by name lacks this one.
        true => rows(&connection, MODE_CHANGES).await.map(|rows| rows.iter().filter_map(mode_change).collect()),
        false => Ok(Vec::new()),
    };
    let view_builds = match samples.iter().any(|(name, _, count)| name == "accordd_view_builds" && *count > 0) {
        true => rows(&connection, VIEW_BUILDS).await?.iter().filter_map(view_build).collect(),
        false => Vec::new(),
    };
    let gauge = |wanted: &str| samples.iter().find(|(name, ..)| name == wanted).map(|(.., value)| *value);
    let status = NodeStatus {
        id: *id,
        address: address.clone(),
        up: true,
        refused: false,
        ready: word(&own, 0)?.as_deref() == Some("ready"),
        version: version_of(&samples),
        cluster_version: gauge("accordd_cluster_version"),
        required_cluster_version: gauge("accordd_required_cluster_version"),
        settings: rows(&connection, SETTINGS)
            .await
            .map(|rows| rows.iter().filter_map(setting).collect())
            .unwrap_or_default(),
        release: word(&row, 1)?,
        schema_version: row.bytes(2).map(uuid_text),
        reason: word(&own, 1)?,
        figures: Some(figures),
        problems,
        mode_changes: mode_changes.unwrap_or_default(),
        view_builds,
        capture: Capture::of(&samples),
        key_expiry: samples
            .iter()
            .filter(|(name, ..)| name == "accordd_key_expiry_seconds")
            .map(|(.., at)| at.unsigned_abs())
            .min(),
        critical: critical_nodes(&samples),
        dependences: sites::dependences(&samples),
        misplaced: sites::keyspaces_with(&samples, "accordd_hardened_misplaced"),
        lack_data_centres: sites::keyspaces_with(&samples, "accordd_missing_data_centre"),
        data_centre: word(&row, 3)?,
        peers: peers(&rows(&connection, PEERS).await?)?,
        members: rows(&connection, MEMBERS).await?.iter().filter_map(member).collect(),
        factors: rows(&connection, KEYSPACES)
            .await
            .map(|rows| rows.iter().filter_map(factor).collect())
            .unwrap_or_default(),
    };
    target.link = Link::Open(connection);
    Ok(status)
}

async fn read_problems(connection: &Connection, id: u32, samples: &[Sample]) -> Result<Vec<Problem>, Failure> {
    let rows = match rows(connection, HEALTH).await {
        Ok(rows) => rows,
        // A role that was granted each table by name lacks this one, which is newer.
        Err(error) if is_unauthorized(&error) => return Ok(counted_problems(id, samples)),
        Err(error) => return Err(error),
    };
    let mut problems = Vec::new();
    for row in rows.iter() {
        problems.push(Problem {
            condition: word(&row, 0)?.unwrap_or_default(),
            level: word(&row, 1)?.unwrap_or_default(),
            node: row.int(2).map_err(|error| error.to_string())?.map(i32::cast_unsigned),
            detail: word(&row, 3)?.unwrap_or_default(),
        });
    }
    Ok(problems)
}

fn is_unauthorized(error: &Failure) -> bool {
    matches!(error.downcast_ref(), Some(client::Error::Server(error)) if error.code == ErrorCode::Unauthorized)
}

/// The problems of a degraded node as its metrics count them, without their details.
fn counted_problems(id: u32, samples: &[Sample]) -> Vec<Problem> {
    let counted = samples.iter().filter(|(name, _, count)| name == "accordd_problems" && *count > 0);
    let names = Vec::from_iter(counted.filter_map(|(_, labels, _)| label(labels, "condition")));
    let conditions = Condition::ALL.iter().filter(|of| of.level() == Level::Degraded && names.contains(&of.name()));
    let problem = |condition: &Condition| Problem {
        condition: condition.name().to_owned(),
        level: Level::Degraded.name().to_owned(),
        // The count does not say which node hangs.
        node: (*condition != Condition::NodeHung).then_some(id),
        detail: format!("node {id} reports {}; the details need GRANT SELECT ON accord.health", condition.name()),
    };
    conditions.map(problem).collect()
}

fn critical_nodes(samples: &[Sample]) -> Vec<u32> {
    let critical = samples.iter().filter(|(name, ..)| name == "accordd_critical_node");
    critical.filter_map(|(_, labels, _)| label(labels, "node")?.parse().ok()).collect()
}

/// The value of one label of a sample.
pub(super) fn label<'l>(labels: &'l str, name: &str) -> Option<&'l str> {
    labels.split(',').find_map(|pair| pair.strip_prefix(name)?.strip_prefix("=\"")?.strip_suffix('"'))
}

const HEALTH: &str = "SELECT condition, level, node, detail FROM accord.health";
const KEYSPACES: &str = "SELECT keyspace_name, toJson(replication) FROM system_schema.keyspaces";
const MEMBERS: &str = r#"SELECT node, client_address, "token" FROM accord.nodes"#;
const MODE_CHANGES: &str = "SELECT keyspace_name, table_name, percent, rows, waits_for FROM accord.mode_changes";
const VIEW_BUILDS: &str = "SELECT keyspace_name, name, kind, percent, rows FROM accord.view_builds \
                           WHERE state IN ('starting', 'copying') ALLOW FILTERING";
const SETTINGS: &str = "SELECT section, name, value FROM accord.settings";
const PEERS: &str = "SELECT node, connected, clock_lead_us, queued_bytes, dropped_messages, failure FROM accord.peers";

async fn rows(connection: &Connection, text: &str) -> Result<Rows, Failure> {
    let response = connection.query(text, &[], &RequestOptions::default()).await?;
    response.rows().cloned().ok_or_else(|| format!("the query returned no result set: {text}").into())
}

fn word(row: &Row<'_>, at: usize) -> Result<Option<String>, String> {
    row.text(at).map(|text| text.map(str::to_owned)).map_err(|error| error.to_string())
}

fn number(row: &Row<'_>, at: usize) -> Result<Option<i64>, String> {
    row.bigint(at).map_err(|error| error.to_string())
}

fn setting(row: Row<'_>) -> Option<(String, String)> {
    Some((format!("[{}] {}", word(&row, 0).ok()??, word(&row, 1).ok()??), word(&row, 2).ok()??))
}

fn member(row: Row<'_>) -> Option<Member> {
    Some(Member { id: row.int(0).ok()??.try_into().ok()?, address: word(&row, 1).ok()??, token: number(&row, 2).ok()? })
}

fn mode_change(row: Row<'_>) -> Option<ModeChange> {
    Some(ModeChange {
        keyspace: word(&row, 0).ok()??,
        table: word(&row, 1).ok()??,
        percent: row.int(2).ok()??,
        rows: number(&row, 3).ok()??,
        waits_for: word(&row, 4).ok()?,
    })
}

fn view_build(row: Row<'_>) -> Option<ViewBuild> {
    Some(ViewBuild {
        keyspace: word(&row, 0).ok()??,
        name: word(&row, 1).ok()??,
        kind: word(&row, 2).ok()??,
        percent: row.int(3).ok()??,
        rows: number(&row, 4).ok()??,
    })
}

fn factor(row: Row<'_>) -> Option<usize> {
    word(&row, 0).ok()?.filter(|name| !matches!(name.as_str(), "accord" | "system") && !name.starts_with("system_"))?;
    let options: BTreeMap<String, String> = serde_json::from_str(&word(&row, 1).ok()??).ok()?;
    Some(options.values().filter_map(|value| value.parse::<u8>().ok()).map(usize::from).sum())
}

fn peers(rows: &Rows) -> Result<Vec<Peer>, String> {
    let peer = |row: Row<'_>| {
        Ok(Peer {
            id: row.int(0).map_err(|error| error.to_string())?.and_then(|id| u32::try_from(id).ok()).unwrap_or(0),
            connected: row.boolean(1).map_err(|error| error.to_string())?.unwrap_or(false),
            clock_lead_us: number(&row, 2)?,
            queued_bytes: number(&row, 3)?.unwrap_or(0),
            dropped_messages: number(&row, 4)?.unwrap_or(0),
            failure: word(&row, 5)?,
        })
    };
    rows.iter().map(peer).collect()
}

fn samples(rows: &Rows) -> Result<Vec<Sample>, String> {
    let mut samples = Vec::new();
    for row in rows.iter() {
        let (name, labels) = (word(&row, 0)?.unwrap_or_default(), word(&row, 1)?.unwrap_or_default());
        samples.push((name, labels, number(&row, 2)?.unwrap_or(0)));
    }
    Ok(samples)
}

/// `None` if the node is stopping, and so has no metrics, or if its label is not a version.
fn version_of(samples: &[Sample]) -> Option<String> {
    let (_, labels, _) = samples.iter().find(|(name, ..)| name == "accordd_build_info")?;
    let (version, _) = labels.split_once("version=\"")?.1.split_once('"')?;
    // A lying node must not write control characters to the operator's terminal.
    let is_version = version.chars().all(|letter| letter.is_ascii_alphanumeric() || ".+-".contains(letter));
    is_version.then(|| version.to_owned())
}

fn metrics_of(samples: &[Sample]) -> Metrics {
    let labelled = |name: &str, label: &str| {
        let found = samples.iter().find(|(of, labels, _)| of == name && labels == label);
        found.map(|(_, _, value)| *value)
    };
    let of = |name: &str| labelled(name, "").unwrap_or(0);
    let mut figures = Metrics {
        p50_us: labelled("accordd_last_minute_latency_microseconds", "quantile=\"0.5\""),
        p99_us: labelled("accordd_last_minute_latency_microseconds", "quantile=\"0.99\""),
        in_flight: of("accordd_coordinations_live"),
        recoveries_running: of("accordd_recoveries_running"),
        recoveries: of("accordd_recoveries_total"),
        backlog: of("accordd_progress_backlog"),
        blocked: of("accordd_blocked"),
        oldest_blocked_us: of("accordd_oldest_blocked_microseconds"),
        journal_bytes: of("accordd_journal_live_bytes"),
        journal_max_bytes: of("accordd_journal_max_bytes"),
        journal_pending_bytes: of("accordd_journal_pending_bytes"),
        journal_segments: of("accordd_journal_segments"),
        journal_syncs: of("accordd_journal_syncs_total"),
        rows: of("accordd_rows"),
        row_bytes: of("accordd_row_bytes"),
        row_max_bytes: of("accordd_row_max_bytes"),
        commands: of("accordd_commands"),
        vitals: Vitals::of(samples),
        ..Metrics::default()
    };
    for (_, labels, count) in samples.iter().filter(|(name, ..)| name == "accordd_last_minute_transactions") {
        match labels.strip_prefix("outcome=\"applied\",path=\"").and_then(|rest| rest.strip_suffix('"')) {
            Some(path) => drop(figures.last_minute.insert(path.to_owned(), *count)),
            None => figures.last_minute_failed += count,
        }
    }
    for (_, labels, count) in samples.iter().filter(|(name, ..)| name == "accordd_caught_lying") {
        figures.caught_lying.extend(culprit(labels).map(|culprit| (culprit, *count)));
    }
    figures
}

/// Accepts only the labels that a correct node sends.
fn culprit(labels: &str) -> Option<String> {
    let (kind, id) = labels.split_once('=').filter(|(kind, _)| ["node", "client"].contains(kind))?;
    Some(format!("{kind} {}", id.trim_matches('"').parse::<u32>().ok()?))
}

/// Formats 16 bytes as a UUID, and fewer as plain hex.
fn uuid_text(bytes: &[u8]) -> String {
    let digits = auth::keygen::to_hex(bytes);
    let groups = [0..8, 8..12, 12..16, 16..20, 20..32];
    let groups: Option<Vec<&str>> = groups.into_iter().map(|group| digits.get(group)).collect();
    groups.map_or(digits.clone(), |groups| groups.join("-"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn schema_version_is_written_as_a_uuid() {
        assert_eq!(uuid_text(&[0xab; 16]), "abababab-abab-abab-abab-abababababab");
        assert_eq!(uuid_text(&[1]), "01");
    }

    #[test]
    fn the_version_comes_from_the_build_info_or_from_its_absence() {
        let version = |name: &str, labels: &str| version_of(&[(name.to_owned(), labels.to_owned(), 1)]);
        assert_eq!(version("accordd_build_info", "version=\"0.4.0-rc.1\"").as_deref(), Some("0.4.0-rc.1"));
        assert_eq!(version("accordd_build_info", "version=\"\x1b[2J\""), None);
        assert_eq!(version("accordd_ready", ""), None);
        assert_eq!(version_of(&[]), None);
    }

    #[test]
    fn the_metrics_give_the_critical_nodes_and_the_names_of_the_problems() {
        let sample = |name: &str, labels: &str, value| (format!("accordd_{name}"), labels.to_owned(), value);
        let samples = [
            sample("problems", "condition=\"disk_full\",level=\"degraded\"", 0),
            sample("problems", "condition=\"gc_stalled\",level=\"degraded\"", 1),
            sample("critical_node", "node=\"12\"", 1),
        ];
        let conditions = Vec::from_iter(counted_problems(1, &samples).into_iter().map(|problem| problem.condition));
        assert_eq!((conditions, critical_nodes(&samples)), (vec!["gc_stalled".to_owned()], vec![12]));
    }

    #[test]
    fn last_minute_paths_and_failures_are_counted_separately() {
        let sample = |name: &str, labels: &str, value| (format!("accordd_{name}"), labels.to_owned(), value);
        let figures = metrics_of(&[
            sample("last_minute_transactions", "outcome=\"applied\",path=\"fast\"", 600),
            sample("last_minute_transactions", "outcome=\"unknown\",path=\"unknown\"", 2),
            sample("last_minute_transactions", "outcome=\"not_applied\",path=\"overloaded\"", 3),
            sample("last_minute_latency_microseconds", "quantile=\"0.5\"", 900),
            sample("blocked", "", 4),
        ]);
        assert_eq!((figures.last_minute["fast"], figures.last_minute_failed), (600, 5));
        assert_eq!((figures.p50_us, figures.p99_us, figures.blocked), (Some(900), None, 4));
    }
}
