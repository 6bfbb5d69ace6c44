//! `accordd hardened`: signs and publishes changes to the policy of hardened tables.
//!
//! Each signed policy is saved beside the administrator's key before any node gets it. Otherwise a change that reached
//! only some nodes could be followed by another one with the same epoch.

mod losses;
mod show;

use super::keygen::files::{NewFile, write_all};
use super::{OK, say};
use client_args::SecurityArgs;
use node::Error;
use node::clock::Clock;
use operator::Confirm;
use operator::{Administrator, Current, administrator_of, read_saved, save_policy};
use protocol::{Micros, NodeId};
use quorum::hardened::placement::Sites;
use quorum::hardened::{Command, Draft, Member, Plan, Policy, faults_tolerated};
use settings::Config;
use std::fs::File;
use std::io::{self};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Options of `hardened`.
#[derive(Debug, Clone, clap::Args)]
#[command(mut_args = |option: clap::Arg| option.global(true))]
pub(crate) struct Args {
    /// The cluster's configuration file.
    #[arg(long, value_name = "FILE", global = true)]
    pub config: Option<PathBuf>,
    /// The administrator's secret key; admin.secret beside `[security] admin_public_file` by default.
    #[arg(long, value_name = "FILE", global = true)]
    pub admin_secret: Option<PathBuf>,
    #[command(flatten)]
    pub security: SecurityArgs,
    #[command(flatten)]
    pub confirm: Confirm,
    #[command(subcommand)]
    pub action: Action,
}

/// How long a grant lasts.
#[derive(Debug, Clone, Copy, clap::Args)]
pub(crate) struct Term {
    /// The access expires after this many days.
    #[arg(long, value_name = "DAYS", default_value_t = 365, value_parser = clap::value_parser!(u64).range(1..=36_500))]
    pub days: u64,
}

/// The sub-commands of `hardened`.
#[derive(Debug, Clone, clap::Subcommand)]
pub(crate) enum Action {
    /// Create, alter or drop keyspaces, types and hardened tables, or truncate a table. All statements take effect, or none.
    Ddl {
        /// One CQL statement per argument, with qualified names.
        #[arg(value_name = "STATEMENT", required = true)]
        statements: Vec<String>,
    },
    /// Create a client key.
    AddClient {
        name: String,
        /// The new key file.
        #[arg(long, value_name = "FILE")]
        out: PathBuf,
        /// Let the client read these existing tables.
        #[arg(long, value_name = "KEYSPACE[.TABLE]")]
        read: Vec<String>,
        /// Let the client read and write these existing tables.
        #[arg(long, value_name = "KEYSPACE[.TABLE]")]
        write: Vec<String>,
        #[command(flatten)]
        term: Term,
    },
    /// Let a client read and write existing tables, or renew that.
    Grant {
        name: String,
        #[arg(value_name = "KEYSPACE[.TABLE]")]
        scope: String,
        /// Do not let it write.
        #[arg(long)]
        read_only: bool,
        #[command(flatten)]
        term: Term,
    },
    /// End a client's access to some tables, or to all. What it has written stays; the command reads the tables to countersign it.
    Revoke {
        name: String,
        #[arg(value_name = "KEYSPACE[.TABLE]")]
        scope: Option<String>,
    },
    /// Stop counting a node's answers. It then takes the place of one faulty node.
    RevokeNode { node: u32 },
    /// Take a node's newest identity, and its address from the configuration. This also ends a revocation.
    RenewNode { node: u32 },
    /// Move hardened tables onto a node of the cluster, off one, or from one to another, or move a keyspace to its data
    /// centres. Without options, finish a move.
    Move {
        /// The node that is to store no hardened table any more. It may be dead.
        #[arg(long, value_name = "ID")]
        from: Option<u32>,
        /// The node that is to store its share. The configuration must list it.
        #[arg(long, value_name = "ID")]
        to: Option<u32>,
        /// The keyspace whose rows are to move to the data centres and racks of its definition.
        #[arg(long, value_name = "NAME", conflicts_with_all = ["from", "to"])]
        keyspace: Option<String>,
    },
    /// Send the newest policy to the nodes again, finish an interrupted revocation or key replacement, and revoke expired write access.
    Publish,
    /// Print the members, clients, tables and access lists, and which losses each keyspace survives.
    Show,
}

impl Action {
    /// The node whose identity the change puts into the policy.
    fn entering_node(&self) -> Option<NodeId> {
        match self {
            Self::RenewNode { node } | Self::Move { to: Some(node), .. } => Some(NodeId(*node)),
            _ => None,
        }
    }
}

/// Runs a sub-command.
///
/// # Errors
/// [`Error::Config`] for an invalid file or change, [`Error::Failed`] if too few nodes answer.
pub(crate) fn run(args: &Args) -> Result<u8, Error> {
    let config =
        Config::read(args.config.as_deref().ok_or_else(|| Error::Config("hardened needs --config FILE".into()))?)?;
    let (admin, secret_file) = administrator_of(&config, args.admin_secret.clone(), &args.security)?;
    let _lock = lock(&secret_file).map_err(failed(&secret_file))?;
    super::runtime()?.block_on(administer(&admin, &secret_file.with_extension("policy"), args)).map(|()| OK)
}

/// Keeps two commands from signing different policies with the same epoch.
pub(super) fn lock(secret_file: &Path) -> io::Result<File> {
    let file = File::open(secret_file)?;
    if file.try_lock().is_err() {
        eprintln!("waiting for another `accordd hardened` command that uses {}", secret_file.display());
        file.lock()?;
    }
    Ok(file)
}

fn failed(path: &Path) -> impl Fn(io::Error) -> Error {
    move |error| Error::Failed(format!("{}: {error}", path.display()))
}

async fn administer(admin: &Administrator<'_>, saved_file: &Path, args: &Args) -> Result<(), Error> {
    let action = &args.action;
    let current = admin.fetch(read_saved(admin, saved_file)?.map(Arc::new)).await?;
    let survey = &current.keys.survey;
    let newest = survey.newest().cloned();
    let none = || Error::Config("there is no policy yet; create a table with `accordd hardened ddl`".into());
    let now = survey.time().unwrap_or_else(|| Clock::start().now().wall);
    let has_expired = newest.as_ref().is_some_and(|policy| show::ended_by_time(policy, now).next().is_some());
    let policy = match action {
        Action::Show => {
            let policy = newest.ok_or_else(none)?;
            let sites = sites_of(admin, &policy);
            say(&show::text(&policy, &sites, now));
            warn_of_misplaced(&policy, &sites);
            warn_of_expired(&policy, now);
            warn_of_replaced_keys(&current);
            return Ok(());
        }
        Action::Publish if has_expired => {
            for name in show::ended_by_time(&*newest.ok_or_else(none)?, now) {
                eprintln!("revoking the write access of client {name} that has ended by time");
            }
            let mut draft = current.draft()?;
            draft.freeze_expired(now, &admin.secret).map_err(Error::Config)?;
            Arc::new(draft.sign(&admin.secret).map_err(Error::Config)?)
        }
        Action::Publish | Action::Move { from: None, to: None, keyspace: None }
            if current.keys.replaced_keys().is_empty() =>
        {
            newest.ok_or_else(none)?
        }
        Action::Publish | Action::Move { from: None, to: None, keyspace: None } => {
            Arc::new(current.draft()?.sign(&admin.secret).map_err(Error::Config)?)
        }
        _ => {
            let mut draft = current.draft()?;
            let entering = action.entering_node().map(|node| current.member(node)).transpose()?;
            if let Action::Move { to: Some(node), .. } = action {
                check_linked(admin, &current, NodeId(*node))?;
            }
            let key_file = change(admin, &mut draft, action, now, entering).map_err(Error::Config)?;
            let policy = draft.sign(&admin.secret).map_err(Error::Config)?;
            if let Some(losses) = newest.and_then(|before| losses::between(&before, &policy)) {
                args.confirm.ask(&losses)?;
            }
            say(&write_all(key_file.as_slice())?);
            Arc::new(policy)
        }
    };
    for (node, identity) in current.keys.replaced_keys() {
        eprintln!("node {} runs with key {}, which this policy takes in", node.0, identity.claims().key_number());
    }
    let plan = Plan {
        ends_revocations: matches!(
            action,
            Action::Revoke { .. } | Action::Grant { read_only: true, .. } | Action::Publish
        ),
        ends_move: matches!(action, Action::Move { .. }),
        ..admin.plan()?
    };
    warn_of_expired(&policy, now);
    let was_frozen = policy.has_frozen();
    let ends_revocations = plan.ends_revocations;
    if was_frozen && ends_revocations {
        eprintln!(
            "freezing the key and countersigning its writes; if this is interrupted, run `accordd hardened publish`"
        );
    }
    let mut published = Arc::clone(&policy);
    let follow = |command| {
        if let Command::Published { policy, .. } = &command {
            published = Arc::clone(policy);
        }
        perform(command, saved_file, now)
    };
    let copied = admin.roll_out(policy, plan, follow).await?;
    let sites = sites_of(admin, &published);
    say(&show::changes_of_survival(survey.newest().map(Arc::as_ref), &published, &sites));
    warn_of_misplaced(&published, &sites);
    if was_frozen && ends_revocations {
        say(&format!("the revocation is complete; countersigned {copied} writes\n"));
    } else if was_frozen {
        eprintln!("warning: a revocation has not ended; run `accordd hardened publish`");
    }
    Ok(())
}

/// A move to a node that the members do not know cannot end until they do. On a cluster without Accord that takes restarts,
/// which are unsafe during the move.
fn check_linked(admin: &Administrator<'_>, current: &Current<'_>, node: NodeId) -> Result<(), Error> {
    let unlinked = Vec::from_iter(current.keys.lacking_link_to(node).iter().map(|member| member.0.to_string()));
    let finding = format!("nodes {} do not know node {}", unlinked.join(", "), node.0);
    // One of them may lie, and must not keep the move from replacing it.
    if admin.config.quorum.hardened_only && unlinked.len() > faults_tolerated(current.keys.survey.members().len()) {
        let cure = "add it to their files, and restart them one at a time";
        return Err(Error::Failed(format!("nothing was changed: {finding}; {cure}")));
    }
    if !unlinked.is_empty() {
        eprintln!("warning: {finding}; the move cannot end until they do");
    }
    Ok(())
}

/// The sites in the configuration, and for other members those in the policy.
fn sites_of(admin: &Administrator<'_>, policy: &Policy) -> Sites {
    let mut sites = policy.body().placement.sites.clone();
    sites.extend(node::configured_sites(admin.config));
    sites
}

fn warn_of_misplaced(policy: &Policy, sites: &Sites) {
    for keyspace in policy.body().ring(sites).misplaced(policy.definitions(), policy.topology()) {
        eprintln!("warning: {}", node::misplaced_warning(keyspace));
    }
}

fn warn_of_expired(policy: &Policy, now: Micros) {
    for name in show::ended_by_time(policy, now) {
        eprintln!(
            "warning: write access of client {name} has ended by time; `revoke` it to stop backdated writes, or run \
             `publish`, which revokes all such access"
        );
    }
}

pub(super) fn warn_of_replaced_keys(current: &Current<'_>) {
    for (node, _) in current.keys.replaced_keys() {
        eprintln!("warning: the policy has an older key of node {}; run `accordd hardened publish`", node.0);
    }
}

pub(super) fn perform(command: Command, saved_file: &Path, now: Micros) -> Result<(), Error> {
    match command {
        Command::Save(policy) => save_policy(saved_file, &policy)?,
        Command::Published { policy, lacking, holders } => {
            say(&format!("policy epoch {} is on {holders} of {} nodes\n", policy.epoch(), holders + lacking.len()));
            for (node, why) in lacking {
                eprintln!("warning: node {}: {why}; it gets the policy from its peers", node.0);
            }
            for name in show::without_quorum(&policy, now) {
                eprintln!("warning: too many nodes are revoked or expired; {name} is unavailable");
            }
        }
        Command::Report(text) => eprintln!("{text}"),
        Command::Ask(..) | Command::End(_) => unreachable!("the administrator performs these"),
    }
    Ok(())
}

/// Changes the draft. `entering` is the entry of [`Action::entering_node`]. Returns the key file of a new client.
fn change(
    admin: &Administrator<'_>,
    draft: &mut Draft,
    action: &Action,
    now: Micros,
    entering: Option<Member>,
) -> Result<Option<NewFile>, String> {
    let period = |term: &Term| (now, now + Micros::from_secs(term.days * 86_400));
    match action {
        Action::Ddl { statements } => {
            for (number, text) in (1..).zip(statements) {
                for warning in draft.ddl(text).map_err(|why| format!("statement {number}: {why}"))? {
                    eprintln!("warning: statement {number}: {warning}");
                }
            }
        }
        Action::AddClient { name, out, read, write, term } => {
            let key = admin.add_client(draft, name)?;
            read.iter().try_for_each(|scope| draft.grant(name, scope, false, period(term)))?;
            write.iter().try_for_each(|scope| draft.grant(name, scope, true, period(term)))?;
            return Ok(Some(NewFile::secret(out.clone(), key.to_text().expose())));
        }
        Action::Grant { name, scope, read_only, term } => {
            if *read_only {
                draft.freeze(name, Some(scope), &admin.secret)?;
            }
            draft.grant(name, scope, !read_only, period(term))?;
        }
        Action::Revoke { name, scope } => {
            draft.freeze(name, scope.as_deref(), &admin.secret)?;
            draft.revoke(name, scope.as_deref(), now)?;
        }
        Action::RevokeNode { node } => {
            let member = draft.members().get(&NodeId(*node)).ok_or_else(|| format!("node {node} is not a member"))?;
            draft.set_member(NodeId(*node), Member { until: 0, ..member.clone() })?;
        }
        Action::RenewNode { node } => draft.set_member(NodeId(*node), entering.expect("the node enters"))?,
        Action::Move { keyspace: Some(keyspace), .. } => {
            draft.follow_definition(keyspace)?;
            draft.begin_step()?;
        }
        Action::Move { from, to, .. } => draft.begin_move(to.map(NodeId).zip(entering), from.map(NodeId))?,
        Action::Publish | Action::Show => {}
    }
    Ok(None)
}
