//! Rewrites an UPDATE or DELETE so that it names its row by a value of a unique index.

use super::Run;
use crate::equivalence::cluster::Cluster;
use crate::equivalence::outcome::Cell;
use crate::equivalence::path::Wrap;
use crate::equivalence::references;
use crate::equivalence::statement::{Kind, Statement};
use crate::equivalence::views::{UNIQUE, by_login, has_login_index};

impl Run<'_> {
    /// `None` unless `text`, which is the statement in `wrap`, writes one row that has such a value now.
    pub(super) async fn by_unique_value(
        &self,
        cluster: &Cluster,
        statement: &Statement,
        wrap: Wrap,
        text: &str,
    ) -> Option<String> {
        let [mutation] = statement.mutations() else { return None };
        let has_index = self.path.table_in(statement.phase).has_views() && !self.case().shape.has_counters;
        if !has_index || mutation.verb == Kind::Insert || matches!(wrap, Wrap::Conditional | Wrap::References) {
            return None;
        }
        let relations = references::relations(statement, self.case().shape)?;
        if relations.iter().filter(|[_, comparison, _]| *comparison == "=").count() < self.case().shape.clustering.len()
        {
            return None;
        }
        let row = format!("WHERE {}", self.place.restriction(mutation.partitions, &mutation.rows));
        // An outcome hides the column under its own name. In an interactive transaction, an earlier write may fail this read.
        let found =
            self.query(cluster, &format!("SELECT {UNIQUE} AS found FROM {} {row}", self.place.table)).await.ok()?;
        let Cell::Value(Some(value)) = found.rows().first()?.first()? else { return None };
        let value = i64::from_be_bytes(value[..].try_into().expect("a bigint"));
        let (before, after) = text.rsplit_once(&row).expect("it has the key");
        let lookup = if has_login_index(self.case().shape) { by_login(value) } else { format!("{UNIQUE} = {value}") };
        Some(format!("{before}WHERE {lookup}{after}"))
    }
}
