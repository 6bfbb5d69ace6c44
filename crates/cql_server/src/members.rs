//! Checks the nodes and data centres that a statement names against the cluster's membership.

use crate::backend::NodeInfo;
use crate::error::Error;
use cql_txn::{Action, Ddl, Prepared, Replication, Schema};
use protocol::{GROUP_MAX, TxnId};
use std::collections::BTreeMap;

/// Names of data centres are cut to this many characters in a message.
const NAME_SHOWN: usize = 100;

/// A statement that sets a keyspace's replication or electorate.
pub(crate) struct Fitted {
    /// The statement, with a factor for each data centre.
    pub(crate) prepared: Prepared,
    /// What the cluster lacks for it.
    pub(crate) warning: Option<String>,
}

/// The number of nodes with tokens in each data centre.
struct Sizes(BTreeMap<String, usize>);

impl Sizes {
    fn of(nodes: Vec<NodeInfo>) -> Self {
        let mut sizes = BTreeMap::new();
        for node in nodes.into_iter().filter(|node| !node.tokens.is_empty()) {
            *sizes.entry(node.data_centre).or_default() += 1;
        }
        Self(sizes)
    }

    fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    fn get(&self, data_centre: &str) -> Result<usize, Shortage> {
        self.0.get(data_centre).copied().ok_or_else(|| {
            let known = Vec::from_iter(self.names()).join(", ");
            let problem = format!("there is no data centre {data_centre:.NAME_SHOWN$}; this cluster has {known}");
            Shortage { problem, advice: "name one of those".to_owned() }
        })
    }

    fn check(&self, replication: &Replication) -> Result<(), Shortage> {
        for (named, factor) in replication.data_centres().filter(|(_, factor)| *factor > 0) {
            let place = if self.0.len() > 1 { format!(" in {named}") } else { String::new() };
            check_factor(factor, self.get(named)?, &place)?;
        }
        check_factor(replication.factor, self.0.values().sum(), "")
    }

    /// The replicas that each row gets. A keyspace that names no existing data centre is placed on any nodes.
    fn replicas(&self, replication: &Replication) -> usize {
        let placed = |(name, factor): (&str, u8)| Some(usize::from(factor).min(*self.0.get(name)?));
        let in_named = replication.data_centres().filter_map(placed).reduce(|sum, count| sum + count);
        in_named.unwrap_or_else(|| usize::from(replication.factor).min(self.0.values().sum()))
    }
}

/// Nodes or a data centre that a statement needs and the cluster lacks.
struct Shortage {
    problem: String,
    advice: String,
}

fn check_factor(factor: u8, nodes: usize, place: &str) -> Result<(), Shortage> {
    if usize::from(factor) <= nodes {
        return Ok(());
    }
    let count = if nodes == 1 { "is one".to_owned() } else { format!("are {nodes}") };
    let range = if nodes == 1 { "1".to_owned() } else { format!("1 to {nodes}") };
    Err(Shortage {
        problem: format!("replication factor {factor} needs {factor} nodes{place}, but there {count}"),
        advice: format!("choose {range}, or add nodes"),
    })
}

/// The warning for a keyspace that is accepted despite `problem`. Fails if the keyspace cannot be placed at all.
fn tolerate(name: &str, problem: &str, replication: Option<&Replication>, sizes: &Sizes) -> Result<String, Error> {
    let Some(replication) = replication else { return Ok(format!("keyspace {name}: {problem}")) };
    if usize::from(replication.factor) > GROUP_MAX {
        return Err(Error::Config(format!(
            "keyspace {name}: a keyspace has at most {GROUP_MAX} replicas in all data centres together; lower the factors"
        )));
    }
    match sizes.replicas(replication) {
        0 => Err(Error::Config(format!(
            "keyspace {name}: {problem}; no node may store its rows, so give an existing data centre a factor above 0"
        ))),
        count => Ok(format!("keyspace {name}: {problem}; each row has {count} of {} replicas", replication.factor)),
    }
}

/// Checks that the cluster has the data centres and the nodes that a keyspace statement asks for. With
/// `allows_missing`, their lack is only a warning. Returns `None` for any other statement.
pub(crate) fn fit_replication(
    prepared: &Prepared,
    schema: &Schema,
    allows_missing: bool,
    nodes: impl FnOnce() -> Vec<NodeInfo>,
) -> Result<Option<Fitted>, Error> {
    let (name, electorate, mut ddl) = match prepared.action() {
        // An application may repeat its CREATE after the cluster has changed.
        Action::Ddl(Ddl::CreateKeyspace { name, .. }) if schema.keyspaces.contains_key(name) => return Ok(None),
        Action::Ddl(ddl @ Ddl::CreateKeyspace { name, replication, .. }) => {
            (name, replication.electorate(), ddl.clone())
        }
        Action::Ddl(ddl @ Ddl::AlterKeyspace { name, electorate, .. }) => {
            (name, electorate.clone().unwrap_or_default(), ddl.clone())
        }
        _ => return Ok(None),
    };
    let sizes = Sizes::of(nodes());
    let mut replication = None;
    if let Some((_, given)) = ddl.replication_mut() {
        given.expand(sizes.names(), schema.keyspaces.get(name).map(|keyspace| &keyspace.replication));
        replication = Some(&*given);
    }
    let unknown_voters = electorate.data_centres.iter().find_map(|named| sizes.get(named).err());
    let warning = match unknown_voters.or_else(|| sizes.check(replication?).err()) {
        None => None,
        Some(shortage) if allows_missing => Some(tolerate(name, &shortage.problem, replication, &sizes)?),
        Some(Shortage { problem, advice }) => {
            return Err(Error::Config(format!(
                "keyspace {name}: {problem}; {advice}; a cluster for tests may set [cluster] allow_missing_replicas"
            )));
        }
    };
    Ok(Some(Fitted { prepared: prepared.with_ddl(ddl), warning }))
}

/// Checks that the coordinator named in a transaction id is a member of this cluster.
///
/// *Errors*: Invalid if it is not one of `nodes`.
pub(crate) fn check_origin(id: TxnId, nodes: &[NodeInfo]) -> Result<(), Error> {
    if nodes.iter().any(|node| node.id == id.node()) {
        return Ok(());
    }
    Err(Error::Invalid(format!("transaction id {id} names {}, which is not in this cluster; check the id", id.node())))
}
