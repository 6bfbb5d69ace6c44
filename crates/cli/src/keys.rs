//! `accordd keys`: renews the identities and replaces the keys of running nodes.
//!
//! Each change goes to the administrator's files first, then to the nodes, and last into the policy of the hardened
//! tables. An interrupted command is finished by running it again. No secret key is sent anywhere.

use super::hardened::{lock, perform, warn_of_replaced_keys};
use super::keygen::DEFAULT_DAYS;
use super::keygen::files::{NewFile, write_all};
use super::{OK, say};
use auth::identity::Claims;
use auth::keygen::{identity_text, node_files};
use auth::rand_core::UnwrapErr;
use auth::{IdentityRecord, NodeSecrets, PublicKeys};
use client_args::SecurityArgs;
use node::identities::{Expiries, NOTICE_SECONDS, unix_seconds};
use node::keys::{SystemRandom, validity};
use node::{Error, read_secrets};
use operator::{Administrator, Confirm, Current, IdentityAnswer, IdentitySurvey, administrator_of, read_saved};
use protocol::{Micros, NodeId};
use settings::{Config, Mac};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::sleep;

const POLL_PERIOD: Duration = Duration::from_millis(500);
const TERM_MAX_SECONDS: u64 = 36_500 * 86_400;

/// Options of `keys`.
#[derive(Debug, Clone, clap::Args)]
#[command(mut_args = |option: clap::Arg| option.global(true))]
pub(crate) struct Args {
    /// The cluster's configuration file. It must list all members.
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// The administrator's secret key; admin.secret beside `[security] admin_public_file` by default.
    #[arg(long, value_name = "FILE")]
    pub admin_secret: Option<PathBuf>,
    #[command(flatten)]
    pub security: SecurityArgs,
    #[command(subcommand)]
    pub action: Action,
}

/// The sub-commands of `keys`.
#[derive(Debug, Clone, Copy, clap::Subcommand)]
pub(crate) enum Action {
    /// Print when the identities and grants expire, and whether the nodes have the newest identities.
    Show,
    /// Renew the identities of all nodes, also after they have expired. The keys stay the same.
    Renew {
        /// How long they are valid from now, such as 90d. Ten years by default.
        #[arg(long, value_name = "DURATION", value_parser = parse_validity)]
        valid_for: Option<Duration>,
        #[command(flatten)]
        confirm: Confirm,
    },
    /// Write new key files for a node, wait until it has them, and have the cluster refuse its old key.
    Replace {
        #[arg(value_name = "ID")]
        node: u32,
        /// Refuse the old key at once, as after a theft or loss. The node is cut off until it has the new files.
        #[arg(long)]
        now: bool,
        /// How long to wait for the node to get its new files.
        #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = humantime::parse_duration)]
        wait: Duration,
    },
}

/// Runs a sub-command.
///
/// # Errors
/// [`Error::Config`] for an invalid file, [`Error::Failed`] unless all nodes confirm the newest identities.
pub(crate) fn run(args: &Args) -> Result<u8, Error> {
    let config = Config::read(args.config.as_deref().ok_or_else(|| Error::Config("keys needs --config FILE".into()))?)?;
    if config.security.mac == Mac::Off {
        return Err(Error::Config("the nodes have no keys, because [security] mac is off".into()));
    }
    let (admin, secret_file) = administrator_of(&config, args.admin_secret.clone(), &args.security)?;
    let _lock = lock(&secret_file).map_err(|error| Error::Failed(format!("{}: {error}", secret_file.display())))?;
    let keys = Keys { admin, policy_file: secret_file.with_extension("policy") };
    super::runtime()?.block_on(async {
        let survey = keys.admin.survey_identities(&[]).await?;
        match args.action {
            Action::Show => keys.show(&survey).await,
            Action::Renew { valid_for, confirm } => keys.renew(&survey, valid_for, confirm).await,
            Action::Replace { node, now, wait } => keys.replace(&survey, NodeId(node), (!now).then_some(wait)).await,
        }
    })?;
    Ok(OK)
}

struct Keys<'c> {
    admin: Administrator<'c>,
    policy_file: PathBuf,
}

impl Keys<'_> {
    async fn show(&self, survey: &IdentitySurvey) -> Result<(), Error> {
        for (node, identity) in &survey.newest {
            let claims = identity.claims();
            say(&format!("node {}  key {}  until {}\n", node.0, claims.key_number(), tls::date(claims.not_after)));
        }
        let current = self.current(survey).await?;
        let policy = current.as_ref().and_then(|current| current.keys.survey.newest());
        let expiries = Expiries::new(survey.newest.values(), policy.map(|policy| &**policy), unix_seconds());
        for (name, end) in &expiries.clients {
            say(&format!("client {name}  until {}\n", tls::date(*end)));
        }
        for warning in expiries.warnings(unix_seconds()) {
            eprintln!("warning: {warning}");
        }
        if let Some(current) = &current {
            warn_of_replaced_keys(current);
        }
        check_confirmed(survey, None)
    }

    async fn renew(&self, survey: &IdentitySurvey, term: Option<Duration>, confirm: Confirm) -> Result<(), Error> {
        let seconds = term.map_or(DEFAULT_DAYS * 86_400, |term| term.as_secs());
        if !(1..=TERM_MAX_SECONDS).contains(&seconds) {
            return Err(Error::Config("--valid-for must be from 1s to 36500d".into()));
        }
        // Publishing an identity whose key the node lacks would cut the node off.
        if let Some((NodeId(id), _)) =
            survey.answers.iter().find(|(_, answer)| matches!(answer, IdentityAnswer::OtherKey))
        {
            return Err(unchanged(&format!(
                "node {id} does not run with its newest key; finish `accordd keys replace {id}`"
            )));
        }
        check_renewable(survey)?;
        if seconds < NOTICE_SECONDS {
            let term = humantime::format_duration(Duration::from_secs(seconds));
            confirm.ask(&format!("All identities expire in {term}. No node starts then, and hardened tables stop."))?;
        }
        let (not_before, now) = validity(0).into_inner();
        let mut records = Vec::new();
        let mut files = Vec::new();
        for (node, identity) in &survey.newest {
            let record = self.issue(identity.claims().renewed(not_before, now + seconds))?;
            files.push(
                NewFile::public(self.admin.config.paths_of(*node).identity_file, &identity_text(&record))
                    .replacing(true),
            );
            records.push(record);
        }
        say(&write_all(&files)?);
        self.publish(&records, None).await?;
        say(&format!(
            "all {} nodes have identities that are valid until {}\n",
            records.len(),
            tls::date(now + seconds)
        ));
        Ok(())
    }

    /// Without `wait`, the node need not have its new key.
    async fn replace(&self, survey: &IdentitySurvey, node: NodeId, wait: Option<Duration>) -> Result<(), Error> {
        let id = node.0;
        let unlisted = || Error::Config(format!("node {id} is not among [cluster] nodes"));
        let claims = survey.newest.get(&node).ok_or_else(unlisted)?.claims();
        check_replaceable(survey, node, wait.is_some())?;
        let policy = self.current(survey).await?.and_then(|current| current.keys.survey.newest().cloned());
        let keys = PublicKeys::from(claims);
        let is_unfinished = match survey.report(node) {
            Some(_) => policy.as_ref().and_then(|policy| policy.member_keys(node)).is_some_and(|named| *named != keys),
            // If the files of the earlier attempt are gone, there must be new ones.
            None => read_secrets(self.admin.config, node).is_ok_and(|secrets| secrets.public_keys() == keys),
        };
        let record = if is_unfinished && wait.is_some() && claims.key_number() > 0 {
            eprintln!("finishing the earlier replacement of the key of node {id}");
            self.issue(Ok(claims.clone()))?
        } else {
            self.write_new_key(node, claims)?
        };
        if let Some(wait) = wait {
            self.await_new_key(node, wait).await?;
        } else {
            // The node may be cut off even if publishing fails.
            say(&format!("Copy the three new files to node {id}, unless it reads them here.\n"));
        }
        let number = record.claims().key_number();
        self.publish(&[record], wait.is_none().then_some(node)).await?;
        say(&format!("the cluster accepts only key {number} of node {id}\n"));
        Ok(())
    }

    fn issue(&self, claims: Result<Claims, auth::Error>) -> Result<IdentityRecord, Error> {
        claims.and_then(|claims| self.admin.secret.issue(claims)).map_err(|error| unchanged(&error.to_string()))
    }

    fn write_new_key(&self, node: NodeId, old: &Claims) -> Result<IdentityRecord, Error> {
        let config = self.admin.config;
        let paths = config.paths_of(node);
        // A node's own file may give paths without `{id}`, which then hold the keys of that node.
        let mut others = config
            .cluster
            .nodes
            .iter()
            .filter(|entry| entry.id != node.0)
            .map(|entry| config.paths_of(NodeId(entry.id)));
        if config.node.id != Some(node.0)
            && others.any(|other| other.key_file == paths.key_file || other.ecdh_key_file == paths.ecdh_key_file)
        {
            return Err(unchanged("[security] gives several nodes the same key file; put {id} into the paths"));
        }
        let secrets = NodeSecrets::generate(&mut UnwrapErr(SystemRandom));
        let record = self.issue(old.with_keys(&secrets))?;
        let texts = node_files(&secrets, &record).map_err(|error| unchanged(&error.to_string()))?;
        // The identity is last, because the node reads its keys when that changes.
        let files = [
            NewFile::secret(paths.key_file, texts.signing.expose()),
            NewFile::secret(paths.ecdh_key_file, texts.agreement.expose()),
            NewFile::public(paths.identity_file, &texts.identity),
        ];
        say(&write_all(&files.map(|file| file.replacing(true)))?);
        Ok(record)
    }

    async fn await_new_key(&self, node: NodeId, wait: Duration) -> Result<(), Error> {
        let id = node.0;
        eprintln!("waiting for node {id}; copy its two key files and its identity to it, unless it reads them here");
        let began = Instant::now();
        while self.admin.survey_identities(&[]).await?.report(node).is_none() {
            if began.elapsed() >= wait {
                // Files that are copied first can complete this replacement, and the next run would start another.
                return Err(Error::Failed(format!(
                    "node {id} has not taken its new key, so the old one is still valid; run this command again, and \
                     copy the three files while it waits. If you did, see the node's log"
                )));
            }
            sleep(POLL_PERIOD).await;
        }
        Ok(())
    }

    /// Gives `records` to the nodes and to the policy. Fails unless all nodes but `excused` confirm them.
    async fn publish(&self, records: &[IdentityRecord], excused: Option<NodeId>) -> Result<(), Error> {
        let encoded: Vec<u8> = records.iter().flat_map(IdentityRecord::encode).collect();
        let survey = self.admin.survey_identities(&encoded).await?;
        if survey.newest.keys().all(|node| survey.report(*node).is_none()) {
            eprintln!(
                "only the files were changed; copy them to the nodes, start the nodes, and run `accordd keys renew`"
            );
            return check_confirmed(&survey, None);
        }
        self.update_policy(&survey, records).await.map_err(|error| {
            Error::Failed(format!(
                "the policy of the hardened tables is not up to date, so run this command again: {error}"
            ))
        })?;
        check_confirmed(&survey, excused)
            .inspect_err(|_| eprintln!("a node that is down gets the new identities from its peers when it starts"))
    }

    async fn update_policy(&self, survey: &IdentitySurvey, records: &[IdentityRecord]) -> Result<(), Error> {
        let Some(current) = self.current(survey).await? else { return Ok(()) };
        let Some(policy) = current.keys.survey.newest() else { return Ok(()) };
        let mut draft = current.draft()?;
        for claims in records.iter().map(IdentityRecord::claims) {
            let node = NodeId(claims.id);
            if policy.is_revoked(node) {
                eprintln!("warning: node {0} stays revoked; `accordd hardened renew-node {0}` ends that", node.0);
            }
            current.keys.take_in(&mut draft, claims).map_err(Error::Failed)?;
        }
        let next = Arc::new(draft.sign(&self.admin.secret).map_err(Error::Config)?);
        let now = Micros::from_secs(unix_seconds());
        self.admin.roll_out(next, self.admin.plan()?, |command| perform(command, &self.policy_file, now)).await?;
        Ok(())
    }

    /// `None` if the cluster has no policy.
    async fn current(&self, survey: &IdentitySurvey) -> Result<Option<Current<'_>>, Error> {
        let admin = &self.admin;
        let saved = read_saved(admin, &self.policy_file)?.map(Arc::new);
        if saved.is_none()
            && !survey.newest.keys().any(|node| survey.report(*node).is_some_and(|report| report.has_policy))
        {
            return Ok(None);
        }
        admin.fetch(saved).await.map(Some)
    }
}

/// Fails if the running nodes all refuse, as during an upgrade. Expired files are renewed even then, because no node
/// can restart with them.
fn check_renewable(survey: &IdentitySurvey) -> Result<(), Error> {
    let has_expired = survey.newest.values().any(|identity| identity.claims().not_after < unix_seconds());
    if has_expired || survey.newest.keys().any(|node| survey.report(*node).is_some()) {
        return Ok(());
    }
    for (NodeId(id), answer) in &survey.answers {
        if let IdentityAnswer::Refused(why) = answer {
            return Err(unchanged(&format!("node {id}: {why}")));
        }
    }
    Ok(())
}

fn check_replaceable(survey: &IdentitySurvey, node: NodeId, needs_node: bool) -> Result<(), Error> {
    let claims = survey.newest[&node].claims();
    if claims.not_after < unix_seconds() && needs_node {
        return Err(unchanged("the identity has expired; run `accordd keys renew` first"));
    }
    for (NodeId(id), answer) in &survey.answers {
        let why = match answer {
            // A node whose key is stolen must not be able to prevent its replacement.
            _ if *id == node.0 && !needs_node => continue,
            IdentityAnswer::Refused(why) => why.clone(),
            IdentityAnswer::Silent(why) if *id == node.0 => format!("{why}; start it, or pass --now"),
            IdentityAnswer::OtherKey if *id != node.0 && needs_node => {
                "finish the replacement of its key first".to_owned()
            }
            IdentityAnswer::OtherKey if *id == node.0 && claims.key_number() == 0 => {
                "it does not run with the key of the identity file here".to_owned()
            }
            _ => continue,
        };
        return Err(unchanged(&format!("node {id}: {why}")));
    }
    Ok(())
}

fn check_confirmed(survey: &IdentitySurvey, excused: Option<NodeId>) -> Result<(), Error> {
    let nodes = survey.newest.keys().filter(|node| Some(**node) != excused);
    let problems: Vec<String> =
        nodes.filter_map(|node| Some(format!("node {}: {}", node.0, survey.problem(*node)?))).collect();
    if problems.is_empty() {
        return Ok(());
    }
    Err(Error::Failed(format!("not all nodes confirm the newest identities\n  {}", problems.join("\n  "))))
}

fn unchanged(why: &str) -> Error {
    Error::Failed(format!("{why}; nothing was changed"))
}

/// Identities that were meant to last twelve months must not expire in twelve minutes.
fn parse_validity(text: &str) -> Result<Duration, String> {
    if let Ok(count) = text.trim().parse::<u64>() {
        return Err(format!("add a unit, as in {count}d"));
    }
    if let Some(count) = text.strip_suffix('m').and_then(|count| count.trim().parse::<u64>().ok()) {
        return Err(format!("write {count}months or {count}min"));
    }
    humantime::parse_duration(text).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn months_are_not_mistaken_for_minutes() {
        assert_eq!(parse_validity("12m").unwrap_err(), "write 12months or 12min");
        assert_eq!(parse_validity("365").unwrap_err(), "add a unit, as in 365d");
        assert_eq!(parse_validity("12min"), Ok(Duration::from_secs(720)));
        assert!(parse_validity("12months").unwrap() >= Duration::from_secs(365 * 86_400));
    }
}
