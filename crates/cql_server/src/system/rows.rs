//! Computes the rows of the system tables from the schema and the node list.

use super::tables::{self, ColumnKind, SystemColumn, SystemTable};
use crate::backend::{Backend, NodeInfo};
use crate::wire_type::{
    Cell, bigint, boolean, double, inet, int, text, text_list, text_map, text_set, uuid, uuid_from_digest,
};
use cql_txn::{Build, Keyspace, Schema, Setting, Table, ViewKind};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The Cassandra version reported to drivers. From 4.0.0 on they read `peers_v2` and the virtual schema.
const RELEASE_VERSION: &str = "6.0.0";
/// The CQL version reported in `system.local` and in SUPPORTED.
pub(crate) const CQL_VERSION: &str = "3.4.8";
pub(super) const PARTITIONER: &str = "org.apache.cassandra.dht.Murmur3Partitioner";
const LOCAL_REPLICATION: &[(&str, &str)] = &[("class", "org.apache.cassandra.locator.LocalStrategy")];

/// A snapshot of the schema and the node list, taken once per statement.
pub(crate) struct View<'a> {
    schema: Arc<Schema>,
    nodes: Vec<NodeInfo>,
    backend: &'a dyn Backend,
    shows_missing_data_centres: bool,
}

impl<'a> View<'a> {
    pub(crate) fn of(backend: &'a dyn Backend) -> Self {
        Self { schema: backend.schema(), nodes: backend.nodes(), backend, shows_missing_data_centres: false }
    }

    /// For DESCRIBE on a node that accepts such keyspaces. Its output then also suits the cluster that they were written for.
    pub(crate) fn showing_missing_data_centres(self, shows_missing_data_centres: bool) -> Self {
        Self { shows_missing_data_centres, ..self }
    }

    pub(super) fn schema(&self) -> &Schema {
        &self.schema
    }

    #[cfg(test)]
    pub(super) fn backend(&self) -> &dyn Backend {
        self.backend
    }

    pub(super) fn cluster_name(&self) -> String {
        self.backend.cluster_name()
    }

    /// The replication options from which drivers compute the replicas of `keyspace`, with `package` before the class.
    ///
    /// A keyspace may name no existing data centre, and is then placed like one with SimpleStrategy. In
    /// a cluster of one rack, that is the same as NetworkTopologyStrategy.
    pub(super) fn replication(&self, keyspace: &Keyspace, package: &str) -> Vec<(String, String)> {
        let (of, sites) = (&keyspace.replication, || self.nodes.iter().map(|node| (&node.data_centre, &node.rack)));
        let only = sites().next().filter(|first| of.is_per_data_centre() && sites().all(|site| site == *first));
        let is_shown = |name: &str| self.shows_missing_data_centres || sites().any(|site| site.0 == name);
        let (class, factors) = match only {
            _ if of.data_centres().any(|(name, _)| is_shown(name)) => {
                ("NetworkTopologyStrategy", of.data_centres().collect())
            }
            Some((data_centre, _)) => ("NetworkTopologyStrategy", vec![(data_centre.as_str(), of.factor)]),
            None => ("SimpleStrategy", vec![("replication_factor", of.factor)]),
        };
        let factors = factors.into_iter().map(|(name, factor)| (name.to_owned(), factor.to_string()));
        std::iter::once(("class".to_owned(), format!("{package}{class}"))).chain(factors).collect()
    }

    fn host_id(&self, node: &NodeInfo) -> Cell {
        let cluster = self.backend.cluster_name();
        uuid(uuid_from_digest("host", &[cluster.as_bytes(), &node.id.0.to_be_bytes()]))
    }

    pub(super) fn host_ids(&self) -> impl Iterator<Item = Cell> {
        self.nodes.iter().map(|node| self.host_id(node))
    }

    fn peers(&self) -> impl Iterator<Item = &NodeInfo> {
        let local = self.backend.local_node();
        // Drivers warn about a peer without an address or tokens, so such peers are left out.
        self.nodes
            .iter()
            .filter(move |node| node.id != local && !node.tokens.is_empty() && !node.address.is_unspecified())
    }

    fn keyspaces(&self) -> impl Iterator<Item = &Keyspace> {
        self.schema.keyspaces.values()
    }

    /// The tables and materialized views.
    fn user_tables(&self) -> impl Iterator<Item = (&Keyspace, &Table)> {
        self.schema.tables().filter(|(_, table)| !table.is_hidden())
    }
}

/// The schema version as a uuid, which drivers compare between nodes to detect schema agreement.
pub(crate) fn schema_uuid(version: u64) -> [u8; 16] {
    uuid_from_digest("schema", &[&version.to_be_bytes()])
}

fn tokens(node: &NodeInfo) -> Cell {
    text_set(node.tokens.iter().map(i64::to_string).collect())
}

pub(super) fn local(view: &View<'_>) -> Vec<Vec<Cell>> {
    let local = view.backend.local_node();
    let Some(node) = view.nodes.iter().find(|node| node.id == local) else { return Vec::new() };
    vec![vec![
        text("local"),
        text("COMPLETED"),
        inet(node.address),
        int(node.peer_port.into()),
        text(view.backend.cluster_name()),
        text(CQL_VERSION),
        text(&node.data_centre),
        None,
        view.host_id(node),
        inet(node.address),
        int(node.peer_port.into()),
        text(crate::envelope::VERSION_MAX.to_string()),
        text(PARTITIONER),
        text(&node.rack),
        text(RELEASE_VERSION),
        inet(node.address),
        int(node.port.into()),
        uuid(schema_uuid(view.schema.version)),
        tokens(node),
        None,
    ]]
}

pub(super) fn peers(view: &View<'_>) -> Vec<Vec<Cell>> {
    let row = |node: &NodeInfo| {
        vec![
            inet(node.address),
            text(&node.data_centre),
            view.host_id(node),
            inet(node.address),
            text(&node.rack),
            text(RELEASE_VERSION),
            inet(node.address),
            uuid(schema_uuid(node.schema_version)),
            tokens(node),
        ]
    };
    view.peers().map(row).collect()
}

pub(super) fn peers_v2(view: &View<'_>) -> Vec<Vec<Cell>> {
    let row = |node: &NodeInfo| {
        vec![
            inet(node.address),
            int(node.peer_port.into()),
            text(&node.data_centre),
            view.host_id(node),
            inet(node.address),
            int(node.port.into()),
            inet(node.address),
            int(node.peer_port.into()),
            text(&node.rack),
            text(RELEASE_VERSION),
            uuid(schema_uuid(node.schema_version)),
            tokens(node),
        ]
    };
    view.peers().map(row).collect()
}

pub(super) fn keyspaces(view: &View<'_>) -> Vec<Vec<Cell>> {
    // The first release let users create `system_distributed`.
    let own = tables::described_keyspaces().filter(|name| !view.schema.keyspaces.contains_key(*name));
    let own = own.map(|name| vec![text(name), boolean(true), text_map(LOCAL_REPLICATION)]);
    let users = view.keyspaces().map(|keyspace| {
        let options = view.replication(keyspace, "org.apache.cassandra.locator.");
        let replication = Vec::from_iter(options.iter().map(|(name, value)| (name.as_str(), value.as_str())));
        vec![text(&keyspace.name), boolean(keyspace.durable_writes), text_map(&replication)]
    });
    own.chain(users).collect()
}

pub(super) fn tables(view: &View<'_>) -> Vec<Vec<Cell>> {
    let defaults = Setting::defaults();
    let own = tables::ordinary().map(|table| {
        let id = uuid_from_digest("system table", &[table.keyspace.as_bytes(), table.name.as_bytes()]);
        table_row(table.keyspace, table.name, id, &defaults, "off", false)
    });
    let users = view.user_tables().filter(|(_, table)| table.view().is_none()).map(|(keyspace, table)| {
        let id = table_uuid(table);
        table_row(&keyspace.name, &table.name, id, &table.settings(), table.mode().name(), table.has_counters())
    });
    own.chain(users).collect()
}

fn table_row(
    keyspace: &str,
    name: &str,
    id: [u8; 16],
    settings: &[(&str, Setting)],
    mode: &str,
    has_counters: bool,
) -> Vec<Cell> {
    let cell = |column: &SystemColumn| {
        let setting = settings.iter().find(|(option, _)| *option == column.name).map(|(_, setting)| setting);
        match (column.name, setting) {
            ("fast_path", Some(Setting::Text(kind))) if kind == "keyspace" => text_map(&[("kind", "INHERIT_KEYSPACE")]),
            ("fast_path", Some(Setting::Text(kind))) => text_map(&[("kind", &kind.to_ascii_uppercase())]),
            (_, Some(setting)) => setting_cell(setting),
            ("keyspace_name", _) => text(keyspace),
            ("table_name", _) => text(name),
            ("id", _) => uuid(id),
            ("flags", _) => {
                text_set(["compound"].into_iter().chain(has_counters.then_some("counter")).map(str::to_owned).collect())
            }
            // These options no longer exist, but some drivers fail on a null.
            ("dclocal_read_repair_chance" | "read_repair_chance", _) => double(0.0),
            ("transactional_migration_from", _) => text("none"),
            ("transactional_mode", _) => text(mode),
            _ => None,
        }
    };
    tables::SCHEMA_TABLES.iter().map(cell).collect()
}

/// The id of a table that has no option `id`.
fn table_uuid(table: &Table) -> [u8; 16] {
    uuid_from_digest("table", &[&table.id.0.to_be_bytes()])
}

pub(super) fn views(cluster: &View<'_>) -> Vec<Vec<Cell>> {
    let mut rows = Vec::new();
    for (keyspace, table, view) in cluster.schema.views() {
        let ViewKind::Materialized { has_all_columns, .. } = view.kind else { continue };
        let as_table = |table: &Table| {
            let row = table_row(&keyspace.name, &table.name, table_uuid(table), &table.settings(), "full", false);
            BTreeMap::from_iter(tables::SCHEMA_TABLES.iter().map(|column| column.name).zip(row))
        };
        let mut cells = as_table(table);
        cells.extend([
            ("view_name", text(view.name)),
            ("base_table_id", keyspace.tables.get(view.base).and_then(|base| as_table(base).remove("id")?)),
            ("base_table_name", text(view.base)),
            ("include_all_columns", boolean(has_all_columns)),
            ("where_clause", text(table.effective_filter())),
        ]);
        rows.push(tables::SCHEMA_VIEWS.iter().map(|column| cells.remove(column.name).flatten()).collect());
    }
    rows
}

fn setting_cell(setting: &Setting) -> Cell {
    match setting {
        Setting::Boolean(value) => boolean(*value),
        Setting::Int(value) => int(*value),
        Setting::Double(value) => double(*value),
        Setting::Text(value) => text(value),
        Setting::Uuid(value) => uuid(*value),
        Setting::Map(entries) => text_map(&entries.iter().map(|(name, value)| (&**name, &**value)).collect::<Vec<_>>()),
    }
}

pub(super) fn types(view: &View<'_>) -> Vec<Vec<Cell>> {
    let mut rows = Vec::new();
    for keyspace in view.keyspaces() {
        let by_name: BTreeMap<_, _> =
            keyspace.types_in_dependency_order().into_iter().map(|ty| (&ty.name, ty)).collect();
        for (name, ty) in by_name {
            let names = text_list(ty.fields.iter().map(|(field, _)| field.clone()));
            let types = text_list(ty.field_declarations().map(|(_, declaration)| declaration));
            rows.push(vec![text(&keyspace.name), text(name), names, types]);
        }
    }
    rows
}

pub(super) fn indexes(view: &View<'_>) -> Vec<Vec<Cell>> {
    let mut rows = Vec::new();
    for (keyspace, table) in view.user_tables() {
        for index in &table.indexes {
            let target = index.target_text(table);
            let options = index.options.iter().map(|(name, value)| (&**name, &**value));
            let options: Vec<_> = options
                .chain([("target", &*target)])
                .chain(index.class.as_deref().map(|class| ("class_name", class)))
                .collect();
            let kind = if index.class.is_some() { "CUSTOM" } else { "COMPOSITES" };
            rows.push(vec![text(&keyspace.name), text(&table.name), text(&index.name), text(kind), text_map(&options)]);
        }
        for (_, name, index) in keyspace.unique_indexes_of(table).filter(|(index, ..)| !index.is_failed_index()) {
            let target = index.target_text(table);
            let mut options: Vec<(&str, &str)> = index.options();
            options.extend([("target", &*target), ("unique", "true")]);
            if !index.filter.is_empty() {
                options.push(("where", index.filter));
            }
            // Drivers fail on a kind that Cassandra does not have.
            rows.push(vec![
                text(&keyspace.name),
                text(&table.name),
                text(name),
                text("COMPOSITES"),
                text_map(&options),
            ]);
        }
    }
    rows
}

pub(super) fn dropped_columns(view: &View<'_>) -> Vec<Vec<Cell>> {
    let mut rows = Vec::new();
    for (keyspace, table) in view.user_tables() {
        for column in table.dropped_columns() {
            let time = bigint(column.micros.div_euclid(1000));
            rows.push(vec![
                text(&keyspace.name),
                text(&table.name),
                text(column.name),
                time,
                text(column.kind),
                text(column.ty),
            ]);
        }
    }
    rows
}

/// The indexes that can be queried. Only a unique index has to wait for its build.
pub(super) fn index_info(view: &View<'_>) -> Vec<Vec<Cell>> {
    let all = view
        .keyspaces()
        .flat_map(|keyspace| keyspace.indexes().map(|(_, index)| vec![text(&keyspace.name), text(&index.name), None]));
    let unique = view.schema.views().filter(|(_, table, index)| index.is_unique() && table.build() == Build::Done);
    all.chain(unique.map(|(keyspace, _, index)| vec![text(&keyspace.name), text(index.name), None])).collect()
}

pub(super) fn columns(view: &View<'_>) -> Vec<Vec<Cell>> {
    let mut rows: Vec<_> = tables::ordinary().flat_map(system_columns).collect();
    for (keyspace, table) in view.user_tables() {
        let mut positions = KeyPositions::default();
        for column in table.visible_columns() {
            let kind = kind_of(column.kind);
            let of = (keyspace.name.as_str(), table.name.as_str());
            rows.push(column_row(
                of,
                &column.name,
                &column.ty.declaration(),
                (kind, positions.next(kind), column.descending),
            ));
        }
    }
    // The first three cells are the primary key.
    rows.sort_unstable_by(|left, right| left[..3].cmp(&right[..3]));
    rows
}

pub(super) fn declared_columns(view: &View<'_>) -> Vec<Vec<Cell>> {
    let mut rows = Vec::new();
    for (keyspace, table) in view.user_tables() {
        let mut columns = Vec::from_iter(table.visible_columns());
        columns.sort_by_key(|column| column.id);
        for (position, column) in (1..).zip(columns) {
            rows.push(vec![text(&keyspace.name), text(&table.name), int(position), text(&column.name)]);
        }
    }
    rows.sort_unstable();
    rows
}

fn system_columns(table: &SystemTable) -> Vec<Vec<Cell>> {
    let mut positions = KeyPositions::default();
    let of = (table.keyspace, table.name);
    let row = |column: &SystemColumn| {
        let kind = column.kind;
        column_row(of, column.name, &column.ty.cql_name(), (kind, positions.next(kind), false))
    };
    table.columns.iter().map(row).collect()
}

pub(super) fn virtual_keyspaces(_: &View<'_>) -> Vec<Vec<Cell>> {
    tables::VIRTUAL_KEYSPACES.map(|name| vec![text(name)]).into()
}

pub(super) fn virtual_tables(_: &View<'_>) -> Vec<Vec<Cell>> {
    let row = |table: &SystemTable| vec![text(table.keyspace), text(table.name), text(table.comment)];
    tables::of_node().map(row).collect()
}

pub(super) fn virtual_columns(_: &View<'_>) -> Vec<Vec<Cell>> {
    tables::of_node().flat_map(system_columns).collect()
}

/// Counts positions within the partition key and within the clustering key.
#[derive(Default)]
struct KeyPositions {
    partition: i32,
    clustering: i32,
}

impl KeyPositions {
    fn next(&mut self, kind: ColumnKind) -> i32 {
        let counter = match kind {
            ColumnKind::Partition => &mut self.partition,
            ColumnKind::Clustering => &mut self.clustering,
            ColumnKind::Static | ColumnKind::Regular => return -1,
        };
        *counter += 1;
        *counter - 1
    }
}

pub(super) fn kind_of(kind: cql_txn::ColumnKind) -> ColumnKind {
    match kind {
        cql_txn::ColumnKind::PartitionKey => ColumnKind::Partition,
        cql_txn::ColumnKind::Clustering => ColumnKind::Clustering,
        cql_txn::ColumnKind::Static => ColumnKind::Static,
        _ => ColumnKind::Regular,
    }
}

fn column_row(
    (keyspace, table): (&str, &str),
    name: &str,
    ty: &str,
    (kind, position, descending): (ColumnKind, i32, bool),
) -> Vec<Cell> {
    let (kind, order) = match (kind, descending) {
        (ColumnKind::Partition, _) => ("partition_key", "none"),
        (ColumnKind::Clustering, false) => ("clustering", "asc"),
        (ColumnKind::Clustering, true) => ("clustering", "desc"),
        (ColumnKind::Static, _) => ("static", "none"),
        (ColumnKind::Regular, _) => ("regular", "none"),
    };
    let bytes = Some(name.as_bytes().to_vec());
    vec![text(keyspace), text(table), text(name), text(order), bytes, text(kind), int(position), text(ty)]
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::backend::{Answered, NewTxn};
    use crate::traces::Traces;
    use protocol::NodeId;
    use std::net::{IpAddr, Ipv4Addr};

    /// A cluster of the local node, one peer, and a third node without tokens.
    struct Two(Arc<Schema>);

    impl Backend for Two {
        fn schema(&self) -> Arc<Schema> {
            Arc::clone(&self.0)
        }

        fn submit(&self, _: NewTxn, _: Answered) {}

        fn nodes(&self) -> Vec<NodeInfo> {
            let node = |id: u8, tokens: Vec<i64>| NodeInfo {
                id: NodeId(id.into()),
                address: IpAddr::V4(Ipv4Addr::new(10, 0, 0, id)),
                port: 9042,
                peer_port: 7000,
                tokens,
                is_up: true,
                schema_version: self.0.version,
                data_centre: "dc1".into(),
                rack: "r1".into(),
            };
            vec![node(1, vec![0]), node(2, vec![5, -5]), node(3, vec![])]
        }

        fn local_node(&self) -> NodeId {
            NodeId(1)
        }

        fn cluster_name(&self) -> String {
            "two".into()
        }
    }

    pub(in crate::system) fn with_view<T>(run: impl FnOnce(&View<'_>) -> T) -> T {
        let mut schema = Schema::new(2);
        for text in [
            "CREATE KEYSPACE bank WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 2}",
            "CREATE TABLE bank.t (a int, b text, c bigint, d boolean, PRIMARY KEY ((a, b), c)) \
             WITH CLUSTERING ORDER BY (c DESC) AND transactional_mode = 'full'",
        ] {
            let parsed = cql_txn::parse(text).expect("text");
            let prepared = cql_txn::prepare(&parsed, &schema, None).expect("statement");
            let cql_txn::Action::Ddl(ddl) = prepared.action() else { panic!("not DDL") };
            schema = cql_txn::apply_ddl(&schema, ddl).expect("applies").0;
        }
        with_schema(schema, run)
    }

    pub(in crate::system) fn with_schema<T>(schema: Schema, run: impl FnOnce(&View<'_>) -> T) -> T {
        let two = Two(Arc::new(schema));
        run(&View::of(&two))
    }

    #[test]
    fn every_row_has_a_cell_for_every_column() {
        with_schema(crate::system::view_builds::tests::announced(), |view| {
            for table in tables::all() {
                let rows = match table.source {
                    tables::Source::Port(rows) => rows(view),
                    tables::Source::Roles(_) | tables::Source::Estimates => continue,
                    tables::Source::Traces(rows) => rows(&Traces::with_one()),
                    _ if tables::VIRTUAL_KEYSPACES.contains(&table.keyspace) => continue,
                    _ => panic!("{} is not computed by the port", table.name),
                };
                assert!(rows.iter().all(|row| row.len() == table.columns.len()), "{}.{}", table.keyspace, table.name);
            }
        });
    }

    #[test]
    fn virtual_tables_are_described_apart_from_the_others() {
        with_view(|view| {
            let names: Vec<Cell> = virtual_tables(view).into_iter().map(|row| row[1].clone()).collect();
            assert!(names.contains(&text("blocked_by")) && names.len() == tables::of_node().count(), "{names:?}");
            let keyspaces = [text("accord"), text("system_views"), text("system_virtual_schema")];
            assert!(virtual_columns(view).iter().all(|row| keyspaces.contains(&row[0]) && row[7].is_some()));
            let ordinary = [super::keyspaces(view), tables(view), columns(view)].concat();
            assert!(ordinary.iter().all(|row| !keyspaces.contains(&row[0])));
        });
    }

    #[test]
    fn peers_leave_out_this_node_and_incomplete_ones() {
        with_view(|view| {
            assert_eq!(local(view).len(), 1);
            let peers = peers_v2(view);
            assert_eq!(peers.iter().map(|row| row[0].clone()).collect::<Vec<_>>(), [Some(vec![10, 0, 0, 2])]);
            assert_ne!(peers[0][3], None);
            assert_ne!(peers[0][3], local(view)[0][8]);
            assert_eq!(peers[0][10], local(view)[0][17]);
        });
    }

    #[test]
    fn columns_report_their_key_position() {
        let shown = with_view(|view| {
            let own = columns(view).into_iter().filter(|row| row[0] == text("bank"));
            own.map(|row| (row[2].clone(), row[3].clone(), row[5].clone(), row[6].clone())).collect::<Vec<_>>()
        });
        let row = |name, order, kind, position| (text(name), text(order), text(kind), int(position));
        let expected = [
            row("a", "none", "partition_key", 0),
            row("b", "none", "partition_key", 1),
            row("c", "desc", "clustering", 0),
            row("d", "none", "regular", -1),
        ];
        assert_eq!(shown, expected);
    }

    #[test]
    fn the_schema_uuid_depends_only_on_the_version() {
        assert_eq!(schema_uuid(3), schema_uuid(3));
        assert_ne!(schema_uuid(3), schema_uuid(4));
    }
}
