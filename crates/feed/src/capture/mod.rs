//! Serves one request of a continuous backup, which reads all captured tables of some replication groups.
//!
//! Trouble in the shards of one group is reported as that group's, so that the backup can go on with the others. Only
//! trouble with the schema's shard, or with this node, is an [`Error`].

mod changes;
mod start;

use crate::{Batch, Context, Env, Error, Reader};
use changes::ChangesRead;
use cql_txn::{Schema, quote_name};
use protocol::message::Reply;
use protocol::{Hlc, Hooks, Micros, Mutant, NodeId, Timestamp};
use start::StartRead;
use std::collections::BTreeSet;

/// Shards whose resolved time lags by more than this count as blocked. An ordinary recovery takes less.
const STALL_MAX: Micros = Micros::from_secs(5);

/// For how long a request tries again after a refusal, which often means only that the topology has just changed.
const REFUSAL_WAIT: Micros = Micros::from_millis(500);

/// The most keyspaces that the text of a hindrance names.
const NAMES_MAX: usize = 8;

const NO_SHARDS: &str = "the cluster has not assigned its replicas yet";
const BLOCKED: &str = "a transaction is blocked, or a replica lags; see `accordd status`";

/// The result of a [`CaptureRead`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Captured {
    /// A time from which all writes to the groups are captured; `None` if there is none yet.
    Start(Option<Timestamp>),
    /// The changes to the schema and to rows in the order of execution, and the schemas that were in force during them.
    Changes(Batch, Vec<Schema>),
    /// One group cannot be read.
    Hindered {
        /// The group.
        group: u8,
        /// Its keyspaces, and the cause.
        why: String,
        /// Present if its changes before this time are lost for good.
        lost_until: Option<Hlc>,
    },
}

type Outcome = Result<Option<Captured>, Error>;

#[derive(Debug)]
enum Kind {
    Start(Box<StartRead>),
    Changes(Box<ChangesRead>),
}

/// The state of one request. It may have a round open for each group.
#[derive(Debug)]
pub struct CaptureRead {
    kind: Kind,
    began: Micros,
}

impl CaptureRead {
    /// Reads the changes of `groups` from `from` on, or finds a time to start from.
    pub fn new(groups: BTreeSet<u8>, from: Option<Timestamp>, now: Micros) -> Self {
        let kind = match from {
            Some(from) => Kind::Changes(Box::new(ChangesRead::new(groups, from, now))),
            None => Kind::Start(Box::new(StartRead::new(groups, now))),
        };
        Self { kind, began: now }
    }
}

impl Reader for CaptureRead {
    type Output = Captured;

    fn take(&mut self, from: NodeId, reply: Reply) {
        match &mut self.kind {
            Kind::Start(read) => read.take(from, reply),
            Kind::Changes(read) => read.take(from, reply),
        }
    }

    fn due(&self, now: Micros) -> Micros {
        match &self.kind {
            Kind::Start(read) => read.due(now),
            Kind::Changes(read) => read.due(now),
        }
    }

    fn advance<H: Hooks>(
        &mut self,
        env: &mut Env<'_, H>,
        context: &mut Context<'_>,
    ) -> Option<Result<Captured, Error>> {
        let outcome = match &mut self.kind {
            Kind::Start(read) => read.advance(env, context),
            Kind::Changes(read) => read.advance(env, context),
        };
        match outcome.transpose()? {
            Err(Error::Unavailable(_) | Error::NoTime) | Ok(Captured::Hindered { lost_until: None, .. })
                if env.now.mono < self.began + REFUSAL_WAIT =>
            {
                let until = env.now.mono + Micros(REFUSAL_WAIT.0 / 2);
                match &mut self.kind {
                    Kind::Start(read) => read.begin_again_at(until),
                    Kind::Changes(read) => read.begin_again_at(until),
                }
                None
            }
            Ok(Captured::Hindered { why, .. }) if env.hooks.mutant(Mutant::CaptureNeedsAllGroups) => {
                Some(Err(Error::Unavailable(why)))
            }
            result => Some(result),
        }
    }
}

/// Those of `wanted` in which `schema` has a captured table.
fn captured_groups(schema: &Schema, wanted: &BTreeSet<u8>) -> BTreeSet<u8> {
    let keyspaces = schema.keyspaces.values().filter(|of| of.tables.values().any(|table| schema.captures(table)));
    keyspaces.map(|keyspace| keyspace.replication.group()).filter(|group| wanted.contains(group)).collect()
}

/// Names the keyspaces that `group` has in the first of `schemas` that uses it.
fn hindered<'s>(
    group: u8,
    schemas: impl IntoIterator<Item = &'s Schema>,
    cause: &str,
    lost_until: Option<Hlc>,
) -> Captured {
    let names_in = |schema: &Schema| {
        let keyspaces = schema.keyspaces.values().filter(|keyspace| keyspace.replication.group() == group);
        Vec::from_iter(keyspaces.map(|keyspace| quote_name(&keyspace.name)))
    };
    let names = schemas.into_iter().map(names_in).find(|names| !names.is_empty()).unwrap_or_default();
    let subject = match names.len() {
        0 => "a dropped keyspace".to_owned(),
        1 => format!("keyspace {}", names[0]),
        2..=NAMES_MAX => format!("keyspaces {}", names.join(", ")),
        count => format!("keyspaces {} and {} more", names[..NAMES_MAX].join(", "), count - NAMES_MAX),
    };
    Captured::Hindered { group, why: format!("{subject}: {cause}"), lost_until }
}

/// The outcome of a request whose read of `group` alone has failed.
fn blame<'s>(group: u8, schemas: impl IntoIterator<Item = &'s Schema>, error: Error) -> Outcome {
    Ok(Some(match error {
        Error::NoTime => return Err(Error::NoTime),
        Error::Unavailable(why) => hindered(group, schemas, &why, None),
        Error::Gap(end) => hindered(group, schemas, "a node has lost the only replica of some rows", Some(end)),
        other => hindered(group, schemas, &other.to_string(), None),
    }))
}

fn schema_is_blocked() -> Error {
    Error::Unavailable(format!("in the shard of the schema, {BLOCKED}"))
}
