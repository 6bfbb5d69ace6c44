//! Executes the statements on keyspaces, and gives a new one its replication group.

use super::{Change, ChangeKind, Ddl, KEYSPACES_MAX, exists, invalid};
use crate::{Electorate, Keyspace, Layout, Replication, Schema};
use cql_value::error::{At, Error};
use imbl::OrdMap;
use protocol::GROUP_MAX;
use std::collections::BTreeSet;

/// The groups below this one are those of the first release, in which the group was the replication factor.
const FIRST_GROUP: u8 = GROUP_MAX as u8 + 1;

/// With this many groups, a new keyspace shares the group of one with the same replication, because every group adds
/// shards to the metadata.
const GROUPS_UNSHARED: usize = 32;

impl Ddl {
    /// Makes CREATE KEYSPACE allocate a group.
    pub(super) fn with_layout(mut self) -> Self {
        if let Self::CreateKeyspace { replication, .. } = &mut self {
            replication.layout.get_or_insert_default();
        }
        self
    }

    /// The part of a keyspace statement that needs the cluster's metadata, if any.
    pub(crate) fn v2_keyspace_feature(&self) -> Option<&'static str> {
        match self {
            Self::AlterKeyspace { .. } => Some("ALTER KEYSPACE"),
            Self::CreateKeyspace { replication, .. } if replication.layout.is_some() => Some("fast_path"),
            Self::CreateKeyspace { replication, .. } if replication.data_centres().count() > 1 => {
                Some("replication in several data centres")
            }
            _ => None,
        }
    }

    /// Whether the statement has a `fast_path` other than the default.
    pub(super) fn sets_fast_path(&self) -> bool {
        match self {
            Self::CreateKeyspace { replication, .. } => replication.electorate() != Electorate::default(),
            Self::AlterKeyspace { electorate, .. } => {
                electorate.as_ref().is_some_and(|of| *of != Electorate::default())
            }
            _ => false,
        }
    }

    /// The keyspace and the replication that the statement gives it.
    pub fn replication_mut(&mut self) -> Option<(&str, &mut Replication)> {
        match self {
            Self::CreateKeyspace { name, replication, .. }
            | Self::AlterKeyspace { name, replication: Some(replication), .. } => Some((name, replication)),
            _ => None,
        }
    }
}

fn check_factor(name: &str, factor: u8, most: u8) -> Result<(), Error> {
    if (1..=most).contains(&factor) {
        return Ok(());
    }
    // The first release has the same text.
    let message = format!("keyspace {name}: replication factor {factor} needs {factor} nodes; choose 1 to {most}");
    Err(Error::config(At::NOWHERE, message))
}

impl Schema {
    /// The replication to store for a new keyspace.
    pub(super) fn placed(&self, name: &str, given: &Replication) -> Result<Replication, Error> {
        let Some(Layout { electorate, .. }) = given.layout.clone() else {
            return check_factor(name, given.factor, self.largest_group).map(|()| given.clone());
        };
        check_factor(name, given.factor, GROUP_MAX as u8)?;
        let mut all = self.keyspaces.values().map(|keyspace| &keyspace.replication);
        let used: BTreeSet<u8> = self.placed_keyspaces().map(|keyspace| keyspace.replication.group()).collect();
        let alike = all.rfind(|other| other.options == given.options && other.electorate() == electorate);
        // Groups are taken in rotation, so that the shards of a dropped keyspace are gone before its group is reused.
        let groups = FIRST_GROUP..=u8::MAX;
        let mut rotation = groups.clone().cycle().skip(self.next_keyspace as usize % groups.len()).take(groups.len());
        let shared = alike.filter(|_| used.len() >= GROUPS_UNSHARED).map(Replication::group);
        let group = shared.or_else(|| rotation.find(|group| !used.contains(group)));
        let full = || invalid("too many keyspaces differ in their replication; use that of an existing one".to_owned());
        Ok(Replication { layout: Some(Layout { group: group.ok_or_else(full)?, electorate }), ..given.clone() })
    }

    pub(super) fn create_keyspace(
        &mut self,
        name: &str,
        if_not_exists: bool,
        replication: &Replication,
        durable_writes: bool,
    ) -> Result<Change, Error> {
        if self.keyspaces.contains_key(name) {
            let nothing = Change::of(ChangeKind::Nothing, name, "");
            return if if_not_exists { Ok(nothing) } else { Err(exists(name, "")) };
        }
        let replication = self.placed(name, replication)?;
        if self.keyspaces.len() >= KEYSPACES_MAX {
            return Err(invalid(format!("there are {KEYSPACES_MAX} keyspaces already; drop one first")));
        }
        let keyspace = Keyspace {
            id: self.next_keyspace,
            name: name.to_owned(),
            replication,
            durable_writes,
            tables: OrdMap::new(),
            types: OrdMap::new(),
            comments: OrdMap::new(),
        };
        self.next_keyspace += 1;
        self.keyspaces.insert(name.to_owned(), keyspace);
        Ok(Change::of(ChangeKind::Created, name, ""))
    }

    pub(super) fn drop_keyspace(&mut self, name: &str, if_exists: bool) -> Result<Change, Error> {
        match self.keyspaces.remove(name) {
            Some(_) => Ok(Change::of(ChangeKind::Dropped, name, "")),
            None if if_exists => Ok(Change::of(ChangeKind::Nothing, name, "")),
            None => Err(invalid(format!("keyspace {name} does not exist"))),
        }
    }

    pub(super) fn alter_keyspace(&mut self, ddl: &Ddl) -> Result<Change, Error> {
        let Ddl::AlterKeyspace { name, if_exists, replication, electorate, durable_writes } = ddl else {
            return Err(Error::server("internal error: the statement is not ALTER KEYSPACE"));
        };
        if *if_exists && !self.keyspaces.contains_key(name) {
            return Ok(Change::of(ChangeKind::Nothing, name, ""));
        }
        let keyspace = self.keyspace_mut(name)?;
        let old = &keyspace.replication;
        let layout = Layout { group: old.group(), electorate: electorate.clone().unwrap_or_else(|| old.electorate()) };
        let new = Replication { layout: Some(layout), ..replication.as_ref().unwrap_or(old).clone() };
        check_factor(name, new.factor, GROUP_MAX as u8)?;
        (keyspace.replication, keyspace.durable_writes) = (new, durable_writes.unwrap_or(keyspace.durable_writes));
        Ok(Change::of(ChangeKind::Updated, name, ""))
    }
}

#[cfg(test)]
mod tests {
    use crate::ddl::apply_body;
    use crate::{Electorate, Schema, testing};

    const SIMPLE: &str = "WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3}";

    fn run(schema: &Schema, text: &str) -> Result<Schema, cql_value::error::Error> {
        apply_body(schema, &testing::ddl(schema, text).encode(schema)?).map(|(schema, _)| schema)
    }

    #[test]
    fn alter_keeps_the_group_and_the_options_that_it_does_not_name() {
        let create = testing::ddl(&Schema::new(3), &format!("CREATE KEYSPACE k {SIMPLE}"));
        let (old, _) = apply_body(&Schema::new(3), &create.body(1)).unwrap();
        assert_eq!(old.keyspaces["k"].replication.layout, None);
        let alter = "ALTER KEYSPACE k WITH fast_path = {'size': 3, 'dcs': 'a:2, b:1'}";
        let spread = "ALTER KEYSPACE k WITH replication = {'class': 'NetworkTopologyStrategy', 'a': 2, 'b': 3}";
        let new = run(&run(&old, alter).unwrap(), spread).unwrap();
        let replication = &Schema::decode(&new.encode()).unwrap().keyspaces["k"].replication;
        assert_eq!((replication.group(), replication.factor), (3, 5));
        assert_eq!(replication.electorate(), Electorate { size: 3, data_centres: vec!["b".into(), "a".into()] });
        assert!(run(&new, &spread.replace("3}", "8}")).unwrap_err().to_string().contains("choose 1 to 9"));
    }

    #[test]
    fn keyspaces_get_groups_of_their_own_until_there_are_many() {
        let create = |schema, nth| run(&schema, &format!("CREATE KEYSPACE k{nth} {SIMPLE}")).unwrap();
        let schema = (0..40).fold(Schema::new(1), create);
        let groups = schema.keyspaces.values().map(|keyspace| keyspace.replication.group());
        assert_eq!(std::collections::BTreeSet::from_iter(groups), (11..43).collect());
    }

    #[test]
    fn a_factor_for_all_data_centres_does_not_change_those_that_have_one() {
        let replication = |options: &str| {
            let text =
                format!("CREATE KEYSPACE k WITH replication = {{'class': 'NetworkTopologyStrategy', {options}}}");
            testing::ddl(&Schema::new(3), &text).replication_mut().unwrap().1.clone()
        };
        let mut new = replication("'replication_factor': 3, 'a': 1");
        new.expand(["a", "b", "c"].into_iter(), Some(&replication("'a': 2, 'b': 2")));
        assert_eq!((new.factor, Vec::from_iter(new.data_centres())), (6, vec![("a", 1), ("b", 2), ("c", 3)]));
    }
}
