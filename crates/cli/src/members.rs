//! `accordd node`: changes and lists the members of a running cluster.
//!
//! The changes of one command are checked together, confirmed, and then committed in one epoch.

mod abandon;
mod contacts;
mod fence;

use super::{OK, say};
use client_args::SecurityArgs;
use cluster::{Change, Listing, Member, NodeRow, Request, State};
use contacts::Contacts;
use node::Error;
use operator::Confirm;
use protocol::{Bytes, NodeId};
use settings::{Config, Mac};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use tokio::time::sleep;

const POLL_PERIOD: Duration = Duration::from_millis(250);
const REPORT_PERIOD: Duration = Duration::from_secs(5);

/// What a node answers to a request that it cannot decode. The releases without [`Request::Check`] give only this text.
const MALFORMED: &str = "the request is malformed";

/// The goal of a node whose removal is cancelled. It may be down, so no state of it is awaited.
const KEPT: &str = "kept";

/// Options of `node`.
#[derive(Debug, clap::Args)]
#[command(mut_args = |option: clap::Arg| option.global(true))]
pub(crate) struct Args {
    /// A configuration file of the cluster. For `add` and `replace`, it must list the new node.
    #[arg(long, value_name = "FILE", global = true)]
    pub config: Option<PathBuf>,
    /// The client address of a member to ask, instead of the nodes in the file. Repeat for several.
    #[arg(long = "contact", value_name = "HOST[:PORT]", value_parser = client_args::parse_contact, global = true)]
    pub contacts: Vec<String>,
    #[command(flatten)]
    pub security: SecurityArgs,
    #[command(flatten)]
    pub confirm: Confirm,
    #[command(subcommand)]
    pub action: Action,
}

/// Whether to follow a change.
#[derive(Debug, clap::Args)]
pub(crate) struct Wait {
    /// Return once the change is committed. The cluster moves the data either way.
    #[arg(long)]
    pub no_wait: bool,
}

/// The sub-commands of `node`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Action {
    /// Add nodes, which get their share of the data once they run. For a member, update its addresses and identity.
    Add {
        #[arg(value_name = "ID", required = true)]
        ids: Vec<u32>,
        /// The number of tokens that each starts with. With the default, six or more nodes form copysets instead.
        #[arg(long, value_name = "N", default_value_t = cluster::TOKENS_DEFAULT, value_parser = clap::value_parser!(u16).range(1..=i64::from(cluster::TOKENS_MAX)))]
        tokens: u16,
        #[command(flatten)]
        wait: Wait,
    },
    /// Move the data of nodes, running or dead, to the others, and remove them for good. Removes all or none.
    Remove {
        #[arg(value_name = "ID", required = true)]
        ids: Vec<u32>,
        #[command(flatten)]
        wait: Wait,
    },
    /// Give the tokens and the data of node OLD, running or dead, to the new node NEW, and remove OLD.
    Replace {
        old: u32,
        new: u32,
        #[command(flatten)]
        wait: Wait,
    },
    /// Cancel the removal or the addition of nodes, unless the new replicas have taken over. For a replacement, name NEW.
    Cancel {
        #[arg(value_name = "ID", required = true)]
        ids: Vec<u32>,
        #[command(flatten)]
        wait: Wait,
    },
    /// Stop waiting for nodes that are down, so that garbage collection resumes. Each compares all its rows on its return.
    Fence(fence::Args),
    /// Remove nodes that are gone for good, and give up the data that has no majority without them. Says first what is lost.
    Abandon(fence::Args),
    /// Print the members, their state and their share of the data.
    List {
        /// Print JSON.
        #[arg(long)]
        json: bool,
        /// First wait until no data is left to move, as after ALTER KEYSPACE.
        #[arg(long)]
        wait: bool,
    },
}

/// Runs a sub-command.
///
/// # Errors
/// [`Error::Config`] for an invalid file or option, [`Error::Failed`] if no node answers or the change is refused.
pub(crate) fn run(args: &Args) -> Result<u8, Error> {
    let config = args.config.as_deref().map(Config::read).transpose()?;
    if config.as_ref().is_some_and(|config| config.quorum.hardened_only) {
        return Err(Error::Failed(
            "the members of a hardened_only cluster are the nodes in its files: change all files, restart the nodes one \
             at a time, and use `accordd hardened move`; `accordd status --wide` lists the nodes"
                .to_owned(),
        ));
    }
    let add =
        |id: u32, state| joining(config.as_ref(), NodeId(id), state).map(|member| Change::Add(NodeId(id), member));
    // Each change comes with the state in which its node ends.
    let (changes, mut goals, waits): (Vec<_>, Vec<_>, _) = match &args.action {
        Action::Add { ids, tokens, wait } => (
            ids.iter().map(|id| add(*id, State::Joining(*tokens))).collect(),
            ids.iter().map(|id| (*id, "normal")).collect(),
            !wait.no_wait,
        ),
        Action::Remove { ids, wait } => (
            ids.iter().map(|id| Ok(Change::Remove(NodeId(*id)))).collect(),
            ids.iter().map(|id| (*id, "left")).collect(),
            !wait.no_wait,
        ),
        Action::Replace { old, new, wait } => {
            (vec![add(*new, State::Replacing(NodeId(*old)))], vec![(*new, "normal"), (*old, "left")], !wait.no_wait)
        }
        Action::Cancel { wait, .. } => (Vec::new(), Vec::new(), !wait.no_wait),
        Action::Fence(_) => (Vec::new(), Vec::new(), false),
        Action::Abandon(args) => (Vec::new(), Vec::new(), !args.wait.no_wait),
        Action::List { wait, .. } => (Vec::new(), Vec::new(), *wait),
    };
    let mut changes = changes.into_iter().collect::<Result<Vec<Change>, Error>>()?;
    let mut contacts = Contacts::of(args, config.as_ref())?;
    super::runtime()?.block_on(async {
        let mut listing = contacts.ask(&Request::List).await?;
        if let Action::Cancel { ids, .. } = &args.action {
            for id in ids {
                let (change, goal) = cancellation(&listing, *id).map_err(|why| refusal(&why))?;
                changes.push(change);
                goals.push((*id, goal));
            }
        }
        if let Action::Fence(fence) = &args.action {
            listing = fence::run(fence, &mut contacts, &listing).await?;
        }
        if let Action::Abandon(abandoned) = &args.action {
            let nodes;
            (nodes, listing) = abandon::run(abandoned, &mut contacts, &listing, args.confirm).await?;
            goals.extend(nodes.iter().map(|node| (node.0, "left")));
        }
        // This is no error, so that a script can repeat a removal whose end it has missed.
        for node in listing.nodes.iter().filter(|node| node.state == "left") {
            let removal = Change::Remove(NodeId(node.id));
            if changes.contains(&removal) {
                eprintln!("node {} has already left the cluster, so nothing was done for it", node.id);
                changes.retain(|change| *change != removal);
            }
        }
        if !changes.is_empty() {
            listing = contacts.commit(&listing, changes, args.confirm).await?;
            if waits {
                // Said beforehand, because a handler of SIGINT would let a shell's loop go on to the next node.
                eprintln!(
                    "the change is committed, and interrupting this command does not cancel it; \
                     `accordd node list --wait` follows it too"
                );
            }
        }
        if waits {
            listing = contacts.follow(listing, &goals).await?;
        }
        match args.action {
            Action::List { json: true, .. } => {
                say(&(serde_json::to_string_pretty(&listing).unwrap_or_default() + "\n"))
            }
            _ if listing.phase == "stable" => say(&format!("{}\n", table(&listing))),
            _ => say(&format!("{}{}\n", table(&listing), contacts.explanation().await.unwrap_or_default())),
        }
        Ok(OK)
    })
}

fn joining(config: Option<&Config>, node: NodeId, state: State) -> Result<Member, Error> {
    let unlisted =
        || Error::Config(format!("pass --config with a file that has node {} among [cluster] nodes", node.0));
    let (config, entry) = config.and_then(|config| Some((config, config.entry(node)?))).ok_or_else(unlisted)?;
    let path = config.paths_of(node).identity_file;
    let identity = match config.security.mac {
        Mac::Off => Bytes::default(),
        _ if path.try_exists().is_ok_and(|exists| !exists) => {
            return Err(Error::Config(format!(
                "{} is missing; create it with `accordd keygen --config FILE --add {}`",
                path.display(),
                node.0
            )));
        }
        _ => Bytes::copy_of(&node::read_key(&path, auth::keygen::parse_identity)?.encode()),
    };
    Ok(Member { state, ..config.member(entry, identity) })
}

/// The change that cancels what node `id` is doing, and the state in which the node ends.
fn cancellation(listing: &Listing, id: u32) -> Result<(Change, &'static str), String> {
    match listing.nodes.iter().find(|node| node.id == id).map(|node| node.state.as_str()) {
        Some("leaving" | "left") => Ok((Change::Keep(NodeId(id)), KEPT)),
        Some("joining" | "replacing") => Ok((Change::Withdraw(NodeId(id)), "left")),
        Some(_) => Err(format!("node {id} is neither joining nor leaving; to cancel a replacement, name the new node")),
        None => Err(format!("node {id} is not a member")),
    }
}

/// The node that `change` takes out of the cluster.
fn leaver(change: &Change) -> Option<u32> {
    match change {
        Change::Remove(node)
        | Change::Withdraw(node)
        | Change::Add(_, Member { state: State::Replacing(node), .. }) => Some(node.0),
        _ => None,
    }
}

/// The checks that need only the listing. They are all that is possible beforehand if every node runs a release
/// without [`Request::Check`].
fn check_listed(listing: &Listing, changes: &[Change]) -> Result<(), String> {
    let state_of = |id: u32| listing.nodes.iter().find(|node| node.id == id).map(|node| node.state.as_str());
    let mut removed = Vec::new();
    for change in changes {
        if let Some(id) = leaver(change).filter(|id| state_of(*id).is_none()) {
            return Err(format!("node {id} is not a member"));
        }
        match change {
            Change::Add(NodeId(id), _) if state_of(*id) == Some("leaving") => {
                return Err(format!(
                    "node {id} is leaving; `accordd node cancel {id}` keeps it, unless the others have taken its data over"
                ));
            }
            Change::Add(NodeId(id), _) if state_of(*id) == Some("left") => {
                return Err(format!("node {id} was removed; give the new node another id"));
            }
            Change::Remove(NodeId(id)) => removed.push(*id),
            _ => {}
        }
    }
    let stays = |node: &NodeRow| !removed.contains(&node.id) && !matches!(&*node.state, "joining" | "leaving" | "left");
    match removed.last() {
        Some(id) if !listing.nodes.iter().any(stays) => {
            Err(format!("node {id} is the last one; add another and let it join first"))
        }
        _ => Ok(()),
    }
}

/// What the operator must confirm, or `None` if `changes` take no further node out of the cluster.
fn consequence(listing: &Listing, changes: &[Change]) -> Option<String> {
    let leavers = Vec::from_iter(changes.iter().filter_map(leaver));
    let mut text = String::new();
    for node in listing.nodes.iter().filter(|node| leavers.contains(&node.id)) {
        if !matches!(&*node.state, "leaving" | "left") {
            let health = if node.up { "up" } else { "down" };
            let address = node.client_addr.replace(char::is_control, " ");
            text += &format!("Node {} ({address}, {health}) leaves the cluster for good.\n", node.id);
        }
    }
    if text.is_empty() {
        return None;
    }
    // The operator may have meant one of these.
    for node in listing.nodes.iter().filter(|node| !node.up && !leavers.contains(&node.id)) {
        if !matches!(&*node.state, "leaving" | "left") {
            text += &format!("Node {} is down, and stays a member.\n", node.id);
        }
    }
    Some(text + "A node that has left cannot return, and its id cannot be used again.")
}

fn refusal(why: &str) -> Error {
    Error::Failed(format!("{}; nothing was changed", why.replace(char::is_control, " ")))
}

impl Contacts {
    /// Checks all `changes`, has them confirmed, and commits them.
    async fn commit(&mut self, listing: &Listing, changes: Vec<Change>, confirm: Confirm) -> Result<Listing, Error> {
        check_listed(listing, &changes).map_err(|why| refusal(&why))?;
        let whole = if let [only] = &changes[..] { only.clone() } else { Change::All(changes.clone()) };
        let is_checked = self.check(&whole).await?;
        if !is_checked && changes.iter().any(|change| matches!(change, Change::Keep(_) | Change::Withdraw(_))) {
            return Err(refusal("no member that has answered runs a release with `accordd node cancel`"));
        }
        if let Some(consequence) = consequence(listing, &changes) {
            // The node may close the connection while the operator thinks.
            self.connection = None;
            confirm.ask(&consequence)?;
        }
        if is_checked {
            return self.ask(&Request::Change(whole)).await;
        }
        let count = changes.len();
        let mut listing = listing.clone();
        for (done, change) in changes.into_iter().enumerate() {
            listing = self.ask(&Request::Change(change)).await.map_err(|error| match done {
                0 => error,
                _ => Error::Failed(format!(
                    "{error}\nThe first {done} of the {count} nodes were changed, because this cluster's release takes \
                     one change at a time. See `accordd node list`."
                )),
            })?;
        }
        Ok(listing)
    }

    /// Reports progress until each node of `goals` has its state and no data moves. It outlasts restarts of the nodes.
    async fn follow(&mut self, mut listing: Listing, goals: &[(u32, &str)]) -> Result<Listing, Error> {
        let mut checked: Option<(String, Instant)> = None;
        let mut printed = String::new();
        let members = listing.nodes.iter().filter(|node| node.state != "left").map(|node| node.id);
        let mut cancellable = BTreeSet::from_iter(members.filter(|id| goals.contains(&(*id, "left"))));
        loop {
            // A leaving node has its tokens until the cut-over.
            for node in &listing.nodes {
                if node.tokens == 0 && cancellable.remove(&node.id) {
                    eprintln!("node {} is past the point of no return: its removal cannot be cancelled", node.id);
                }
            }
            let has =
                |(id, state): &(u32, &str)| listing.nodes.iter().any(|node| node.id == *id && node.state == *state);
            if let Some((id, _)) = goals.iter().find(|(id, state)| *state != "left" && has(&(*id, "left"))) {
                return Err(Error::Failed(format!("node {id} was removed before it had joined")));
            }
            if let Some((id, _)) = goals.iter().find(|(id, state)| *state == "left" && is_staying(&listing, *id)) {
                return Err(Error::Failed(format!("the removal of node {id} was cancelled")));
            }
            let is_reached = goals.iter().all(|goal| goal.1 == KEPT || has(goal));
            if is_reached && (listing.phase == "stable" || !goals.is_empty() && waits_for_a_node(&listing)) {
                return Ok(listing);
            }
            sleep(POLL_PERIOD).await;
            let line = match self.ask(&Request::List).await {
                // A node that has just restarted may be behind.
                Ok(newer) => {
                    listing = if newer.epoch >= listing.epoch { newer } else { listing };
                    progress(&listing)
                }
                Err(error) => format!("waiting for a member to answer: {error}"),
            };
            if checked.as_ref().is_none_or(|(phase, at)| *phase != listing.phase || at.elapsed() > REPORT_PERIOD) {
                let line = line + &self.explanation().await.unwrap_or_default();
                if line != printed {
                    eprintln!("{line}");
                    printed = line;
                }
                checked = Some((listing.phase.clone(), Instant::now()));
            }
        }
    }
}

/// Whether no move runs, and the next depends on a node that is down or changing. Otherwise the next move begins by
/// itself, like the one in which the metadata follows the rows.
fn waits_for_a_node(listing: &Listing) -> bool {
    let is_awaited = |node: &NodeRow| node.state != "left" && (!node.up || node.state != "normal");
    listing.phase == "waiting" && listing.nodes.iter().any(is_awaited)
}

/// Whether node `id` is not leaving, and no node could be replacing it.
fn is_staying(listing: &Listing, id: u32) -> bool {
    let goes = |node: &NodeRow| match &*node.state {
        "leaving" | "left" => node.id == id,
        state => state == "replacing",
    };
    !listing.nodes.iter().any(goes)
}

fn streamed(node: &NodeRow) -> Option<String> {
    let NodeRow { streamed_shards, streaming_shards, streamed_bytes, .. } = node;
    (*streaming_shards > 0)
        .then(|| format!("{streamed_shards} of {streaming_shards} shards, {} MiB", streamed_bytes >> 20))
}

/// One line about the phase, and the nodes that it depends on.
fn progress(listing: &Listing) -> String {
    let phase = match &*listing.phase {
        "draining" => "waiting for earlier transactions to finish",
        "waiting" if waits_for_a_node(listing) => "waiting until each node is up or fenced",
        "waiting" => "waiting for the next move",
        other => other,
    };
    let notes = listing.nodes.iter().filter(|node| node.state != "left").filter_map(|node| match streamed(node) {
        _ if !node.up => Some(format!("; node {} is down", node.id)),
        streamed => streamed
            .filter(|_| listing.phase == "streaming")
            .map(|streamed| format!("; node {} has {streamed}", node.id)),
    });
    format!("epoch {}: {phase}{}", listing.epoch, String::from_iter(notes))
}

fn table(listing: &Listing) -> String {
    let head =
        ["node", "state", "up", "data centre", "rack", "tokens", "owns", "clients", "received"].map(str::to_owned);
    let rows = listing.nodes.iter().filter(|node| node.state != "left").map(|node| {
        let [state, data_centre, rack, clients] = [&node.state, &node.data_centre, &node.rack, &node.client_addr]
            .map(|text| text.replace(char::is_control, " "));
        let (up, owns) = (if node.up { "yes" } else { "no" }.to_owned(), format!("{:.1} %", node.owns * 100.0));
        [
            node.id.to_string(),
            state,
            up,
            data_centre,
            rack,
            node.tokens.to_string(),
            owns,
            clients,
            streamed(node).unwrap_or_default(),
        ]
    });
    let rows = Vec::from_iter(std::iter::once(head).chain(rows));
    let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
    let line = |row: &[String; 9]| {
        String::from_iter(row.iter().enumerate().map(|(at, cell)| format!("{cell:0$}  ", width(at))))
    };
    String::from_iter(rows.iter().map(|row| line(row).trim_end().to_owned() + "\n")) + &progress(listing)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listing(states: &[&str]) -> Listing {
        let row = |(id, state): (u32, &&str)| NodeRow {
            id,
            peer_addr: String::new(),
            client_addr: format!("db{id}:9042"),
            data_centre: String::new(),
            rack: String::new(),
            state: (*state).to_owned(),
            up: true,
            tokens: 1,
            owns: 0.0,
            streamed_shards: 0,
            streaming_shards: 0,
            streamed_bytes: 0,
        };
        Listing { epoch: 2, phase: "stable".to_owned(), nodes: (1..).zip(states).map(row).collect() }
    }

    fn remove(ids: &[u32]) -> Vec<Change> {
        ids.iter().map(|id| Change::Remove(NodeId(*id))).collect()
    }

    #[test]
    fn a_command_follows_a_second_move_unless_that_waits_for_another_node() {
        let waiting = |states: &[&str]| Listing { phase: "waiting".to_owned(), ..listing(states) };
        assert!(waits_for_a_node(&waiting(&["normal", "joining"])));
        let mut between_moves = waiting(&["normal", "normal", "left"]);
        between_moves.nodes[2].up = false;
        assert!(!waits_for_a_node(&between_moves));
        between_moves.nodes[0].up = false;
        assert!(waits_for_a_node(&between_moves));
    }

    #[test]
    fn a_wrong_id_is_refused_wherever_it_stands() {
        let listing = listing(&["normal", "normal", "left"]);
        for ids in [[2, 9], [9, 2]] {
            assert_eq!(check_listed(&listing, &remove(&ids)), Err("node 9 is not a member".to_owned()));
        }
        assert!(check_listed(&listing, &remove(&[1, 2])).is_err_and(|why| why.contains("the last one")));
        let add = [4, 3].map(|id| Change::Add(NodeId(id), Member::default()));
        assert!(check_listed(&listing, &add).is_err_and(|why| why.contains("node 3 was removed")));
        assert_eq!(check_listed(&listing, &remove(&[2, 3])), Ok(()));
    }

    #[test]
    fn a_leaving_node_is_not_called_removed() {
        let refusal = check_listed(&listing(&["normal", "leaving"]), &[Change::Add(NodeId(2), Member::default())]);
        assert!(refusal.is_err_and(|why| why.starts_with("node 2 is leaving; `accordd node cancel 2` keeps it")));
    }

    #[test]
    fn the_question_names_the_dead_nodes_that_stay() {
        let mut listing = listing(&["normal", "normal", "left"]);
        listing.nodes[1].up = false;
        listing.nodes[2].up = false;
        let text = |id| consequence(&listing, &remove(&[id])).expect("a question");
        assert!(text(1).contains("for good.\nNode 2 is down, and stays a member.\nA node"), "{}", text(1));
        assert!(!text(2).contains("stays a member"), "{}", text(2));
    }

    #[test]
    fn only_a_change_that_removes_a_further_node_is_confirmed() {
        let listing = listing(&["normal", "normal", "leaving"]);
        let add = |state| [Change::Add(NodeId(4), Member { state, ..Member::default() })];
        assert_eq!(consequence(&listing, &add(State::Joining(4))), None);
        assert_eq!(consequence(&listing, &remove(&[3])), None);
        for changes in [remove(&[2, 3]), add(State::Replacing(NodeId(2))).to_vec()] {
            let text = consequence(&listing, &changes).expect("a question");
            assert!(text.starts_with("Node 2 (db2:9042, up) leaves the cluster for good.\nA node"), "{text}");
        }
    }
}
