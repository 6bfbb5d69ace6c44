//! The first epoch, the language and the parameters of a run in which the topology and the schema change.

use crate::checker::Rng;
use crate::cql::programs::Catalog;
use crate::faults::{Fault, FaultClass, Planned, Tail};
use crate::layout::Layout;
use crate::list_append::{self, ListAppend};
use crate::mixed::Mix;
use crate::options::{Language, Options, Overrides, WideCells};
use crate::regions;
use crate::world::stream;
use cluster::{Cluster, Member, Metadata, Site};
use cql_txn::{Action, CqlSemantics, Schema};
use protocol::bundle::{Bundle, Bundling};
use protocol::{
    Blob, Bytes, Entry, Execution, Hlc, IsVoid, Key, NodeId, PartitionReader, Purge, RowFormat, Semantics, Span,
    TableId, Timestamp, TxnId, UnknownFormat,
};
use std::borrow::Cow;
use std::sync::Arc;

/// The percentage of the default list-append seeds that change the cluster. Such a run has a hundred times the events.
const DEFAULT_PERCENT: u32 = 2;

/// The most nodes of a run.
pub(crate) const NODES_MAX: usize = 9;

/// The random stream of a run's founding and faults.
pub(crate) const STREAM: u64 = 40;

/// The CQL table `lists.cells`, whose rows are also deleted. It is the first table of the schema.
pub(crate) const CELLS: TableId = TableId(64);
pub(crate) const CELLS_COLUMNS: &str = "(k int, c int, v int, PRIMARY KEY (k, c))";

/// The table `other.cells` of a run with [`WideCells`].
pub(crate) const OTHER_CELLS: TableId = TableId(CELLS.0 + 1);

/// The kind of a plan on those tables, which joins no bundle. The checkers of the lists take apart only their own.
pub(crate) const CELLS_BODY: u8 = 64;

/// The cluster as it is founded.
#[derive(Debug)]
pub(crate) struct Founding {
    pub(crate) cluster: Arc<Cluster>,
    /// It has the keyspace `lists`, as the first release creates it, with the table [`CELLS`].
    pub(crate) schema: Arc<Schema>,
    /// The capacity of each journal, in records that garbage collection has not passed.
    pub(crate) journal_max: u64,
    /// False in the runs that hold the cluster version of the last release.
    pub(crate) is_upgraded: bool,
    /// The percentage of the agents' disk jobs that fail during the faults.
    pub(crate) job_failure_percent: u32,
    /// It has only the number of the nodes, of which the first are the founders.
    pub(crate) layout: Layout,
    /// The data centre of each node.
    pub(crate) sites: [&'static str; NODES_MAX],
    pub(crate) mix: Option<Mix>,
    /// Whether the nodes serve backups. The schema then decides which writes they keep for the feed.
    pub(crate) has_capture: bool,
    /// Present if clients run programs.
    pub(crate) catalog: Option<Arc<Catalog>>,
    /// The factor by which the intervals of the agents are longer than usual.
    pub(crate) slowness: u64,
}

/// The node `id` in a cluster with one data centre.
#[cfg(test)]
pub(crate) fn member(id: NodeId) -> Member {
    member_in(id, "dc")
}

/// The node `id`. There are two racks.
pub(crate) fn member_in(id: NodeId, data_centre: &str) -> Member {
    let site = Site { data_centre: data_centre.to_owned(), rack: format!("rack{}", id.0 % 2) };
    Member { peer_addr: format!("{id}:1"), client_addr: format!("{id}:2"), site, ..Member::default() }
}

/// The option of a keyspace with `factor` replicas.
pub(crate) fn simple(factor: u64) -> String {
    format!("replication = {{'class': 'SimpleStrategy', 'replication_factor': {factor}}}")
}

pub(crate) fn altered(schema: &Schema, statement: &str) -> Schema {
    let prepared = cql_txn::parse(statement).and_then(|parsed| cql_txn::prepare(&parsed, schema, None));
    let prepared = prepared.expect(statement);
    let Action::Ddl(ddl) = prepared.action() else { unreachable!("{statement} is DDL") };
    cql_txn::apply_ddl(schema, ddl).expect(statement).0
}

impl Founding {
    /// A cluster of the first `count` nodes, with `factor` replicas of the lists and journals that never fill.
    pub(crate) fn new(count: u32, factor: u32) -> Self {
        Self::in_sites(count, factor, ["dc"; NODES_MAX])
    }

    pub(crate) fn in_sites(count: u32, factor: u32, sites: [&'static str; NODES_MAX]) -> Self {
        let members = Vec::from_iter((1..=count).map(NodeId).zip(sites).map(|(id, site)| (id, member_in(id, site))));
        let ring = Metadata::even_ring(&Vec::from_iter(members.iter().map(|(id, _)| (*id, Site::default()))), 1);
        let cluster =
            Metadata::first(members.into_iter().collect(), &ring).and_then(Cluster::new).expect("a valid ring");
        let schema = Schema::new(cluster.metadata.group);
        let schema = altered(&schema, &format!("CREATE KEYSPACE lists WITH {}", simple(factor.into())));
        let schema = altered(&schema, &format!("CREATE TABLE lists.cells {CELLS_COLUMNS}"));
        assert!(schema.tables().all(|(_, table)| table.id == CELLS), "the table has the id that selects its format");
        Self {
            cluster: Arc::new(cluster),
            schema: Arc::new(schema),
            journal_max: u64::MAX,
            is_upgraded: true,
            job_failure_percent: 0,
            layout: Layout::Seven,
            sites,
            mix: None,
            has_capture: false,
            catalog: None,
            slowness: 1,
        }
    }

    fn with_cells(mut self, cells: Option<WideCells>) -> Self {
        let Some(WideCells { keeps_deletions, gc_grace_seconds, other_factor, has_absence }) = cells else {
            return self;
        };
        if has_absence {
            self = Self { journal_max: 40, job_failure_percent: self.job_failure_percent, ..Self::new(3, 3) };
        }
        let factor = u64::from(other_factor).min(self.cluster.metadata.members.len() as u64);
        let options = format!("keep_deletions = {keeps_deletions} AND gc_grace_seconds = {gc_grace_seconds}");
        let schema = altered(&self.schema, &format!("ALTER TABLE lists.cells WITH {options}"));
        let schema = altered(&schema, &format!("CREATE KEYSPACE other WITH {}", simple(factor)));
        let schema = altered(&schema, &format!("CREATE TABLE other.cells {CELLS_COLUMNS} WITH {options}"));
        assert!(schema.tables().all(|(_, table)| table.id <= OTHER_CELLS), "the ids select the tables' format");
        Self { schema: Arc::new(schema), ..self }
    }

    fn draw(seed: u64, rng: &mut Rng, has_regions: bool) -> Self {
        let count = [1, 1, 2, 3, 3, 3, 4, 5][rng.index(8)];
        let factor = [1, 2, 3, 3, 3, 5][rng.index(6)].min(count);
        Self {
            journal_max: [40, 150, 600, u64::MAX][rng.index(4)],
            is_upgraded: rng.percent(85) || has_regions,
            job_failure_percent: [0, 5, 30][rng.index(3)],
            ..if has_regions { Self::in_regions(regions::draw_count(seed)) } else { Self::new(count, factor) }
        }
    }
}

impl Options {
    /// Whether `seed`, which has drawn these options, changes the cluster instead. The choice has a random stream of its
    /// own, so that all other seeds keep their meaning.
    pub(crate) fn yields_to_changes(&self, seed: u64, overrides: &Overrides) -> bool {
        let is_free = overrides.generator.is_none() && overrides.layout.is_none();
        is_free && matches!(self.language, Language::ListAppend) && stream(seed, 42).percent(DEFAULT_PERCENT)
    }

    /// Starts from `founding`.
    pub(crate) fn found(&mut self, founding: Founding) {
        let founding = if founding.has_regions() { founding.without_unused_shards() } else { founding };
        self.layout = founding.layout;
        self.topology = Arc::clone(&founding.cluster.topology);
        self.language = Language::Reshape(Arc::new(founding));
    }

    /// Restores the founding of `seed`, which a case file does not store and a run changes.
    pub(crate) fn found_again(&mut self, seed: u64) {
        let rng = &mut stream(seed, STREAM);
        self.found(if self.features.has(crate::Feature::QuorumTables) {
            Founding::draw_mixed(seed, rng, self.features).with_programs_of(seed, self.features, self.mutant)
        } else if self.has_programs {
            Founding::draw_programs(rng, self)
        } else if self.features.is_empty() {
            Founding::draw(seed, rng, self.has_regions).with_cells(self.extremes.wide_cells)
        } else {
            Founding::draw_capture(rng)
        });
    }

    /// Founds a cluster on some of seven nodes, and spreads a few hundred transactions over a long storm.
    pub(crate) fn with_changes(mut self, seed: u64, overrides: &Overrides) -> Self {
        let rng = &mut stream(seed, STREAM);
        self.has_regions = overrides.has_regions.unwrap_or(stream(seed, 960).percent(regions::PERCENT));
        self.found(Founding::draw(seed, rng, self.has_regions));
        self.keys = [0b1111, 0b0101, 0b0001][rng.index(3)];
        (self.txn_count, self.client_count) = (200 + rng.below(400) as u32, 2 + rng.below(6) as u32);
        (self.lag, self.period) = ([0, 40, 200][rng.index(3)], [20, 100][rng.index(2)]);
        (self.sheds, self.is_eager, self.under_way_max) = (false, false, 0);
        self.make_storm(rng, 12_000);
        self.pause *= 3;
        // Outages that are long enough for a node to be fenced.
        for _ in 0..rng.below(4) {
            let (at, node) = (rng.below(self.fault_end), NodeId(1 + rng.below(5) as u32));
            let fault = Fault::Crash { tail: Tail::Torn(0), down: Some(300 + rng.below(4000)) };
            self.storm.planned.push(Planned { at, node, fault, class: FaultClass::PowerCut });
        }
        if self.has_regions {
            self.add_regional_outages(&mut stream(seed, 962));
        }
        self
    }

    /// The replication group of the lists.
    pub(crate) fn group(&self) -> u8 {
        let Language::Reshape(founding) = &self.language else { return 1 };
        // The new cluster of a restore has no keyspace.
        founding.schema.keyspaces.get("lists").map_or(1, |lists| lists.replication.group())
    }
}

/// List-append, and CQL for the schema, for [`CELLS`] and for the tables of a mixed run.
pub(crate) struct ListsAndSchema {
    /// The tables that are created after this one hold lists.
    last_of_cql: TableId,
    /// If set, those are of CQL too.
    has_capture: bool,
    /// Likewise. Only CQL then forms bundles.
    has_programs: bool,
    /// Whether a write to a captured table needs its flag. For the plain consumer of a mixed run, the stores capture every
    /// table whatever the schema says, so no coordinator could set it.
    needs_capture_flag: bool,
    cql: Arc<dyn Semantics>,
    /// An injected bug.
    trusts_sweep_marks: bool,
}

impl ListsAndSchema {
    pub(crate) fn of(founding: &Founding) -> Self {
        Self {
            last_of_cql: if founding.mix.is_some() {
                founding.mixed_tables()[1]
            } else if founding.schema.keyspaces.contains_key("other") {
                OTHER_CELLS
            } else {
                CELLS
            },
            has_capture: founding.has_capture,
            has_programs: founding.catalog.is_some(),
            needs_capture_flag: founding.has_capture || founding.catalog.is_some() && founding.mix.is_none(),
            trusts_sweep_marks: false,
            cql: match &founding.catalog {
                Some(catalog) => catalog.semantics(),
                None => Arc::new(CqlSemantics),
            },
        }
    }

    /// With the bug [`protocol::Mutant::ForeignSweepTrusted`].
    pub(crate) fn trusting_sweep_marks(founding: &Founding) -> Self {
        Self { trusts_sweep_marks: true, ..Self::of(founding) }
    }

    fn format(&self, table: TableId) -> &'static dyn RowFormat {
        let is_created_later = table > self.last_of_cql && table != cql_txn::REQUESTS_TABLE;
        if table == list_append::table() || (is_created_later && !self.has_capture && !self.has_programs) {
            &ListAppend
        } else {
            &CqlSemantics
        }
    }

    /// The language of `body`, and the body as that language knows it.
    fn language<'b>(&self, body: &'b Blob) -> (&dyn Semantics, Cow<'b, Blob>) {
        match body.kind {
            list_append::BODY => (&ListAppend, Cow::Borrowed(body)),
            CELLS_BODY => (&CqlSemantics, Cow::Owned(Blob { kind: cql_txn::BodyKind::Plan.tag(), ..body.clone() })),
            // All members of a bundle have one replication group, and so one language.
            _ if Bundle::open(body).is_some_and(|of| of.bodies().all(|member| member.kind == list_append::BODY)) => {
                (&ListAppend, Cow::Borrowed(body))
            }
            _ => (&*self.cql, Cow::Borrowed(body)),
        }
    }
}

/// The schema in a node's files after its agent has persisted `value`, which must leave no gap.
pub(crate) fn persisted_schema(before: &Schema, value: &[u8]) -> Arc<Schema> {
    let schema = Schema::newest(Some(before), value).ok().flatten().expect("a valid schema");
    assert!(
        schema.version >= cluster::Register::version_of(value),
        "the persisted changes follow the persisted schema"
    );
    schema.into()
}

impl Semantics for ListsAndSchema {
    fn read(&self, body: &Blob, key: &Key, rows: &mut dyn PartitionReader, at: Timestamp) -> Vec<u8> {
        let (language, body) = self.language(body);
        language.read(&body, key, rows, at)
    }

    fn range_reader<'a>(&'a self, body: &'a Blob, at: Timestamp) -> Option<Box<dyn protocol::RangeReader + 'a>> {
        self.language(body).0.range_reader(body, at)
    }

    fn is_bulk(&self, body: &Blob) -> bool {
        self.language(body).0.is_bulk(body)
    }

    fn is_blind(&self, body: &Blob) -> bool {
        let (language, body) = self.language(body);
        language.is_blind(&body)
    }

    fn bundling(&self, body: &Blob) -> Bundling {
        let runs_alone = body.kind == CELLS_BODY || self.has_programs && body.kind == list_append::BODY;
        if runs_alone { Bundling::Never } else { self.language(body).0.bundling(body) }
    }

    fn evades_capture(&self, body: &Blob, keys: &[Key], is_captured: &dyn Fn(TableId) -> bool) -> bool {
        let (language, body) = self.language(body);
        self.needs_capture_flag && language.evades_capture(&body, keys, is_captured)
    }

    fn evades_views(&self, body: &Blob, keys: &[Key], generation: &dyn Fn(TableId) -> Option<u32>) -> bool {
        let (language, body) = self.language(body);
        language.evades_views(&body, keys, generation)
    }

    fn size_limits(&self, body: &Blob) -> protocol::SizeLimits {
        let (language, body) = self.language(body);
        language.size_limits(&body)
    }

    fn execute(&self, body: &Blob, id: TxnId, at: Timestamp, data: &[(Key, Bytes)]) -> Execution {
        let (language, body) = self.language(body);
        language.execute(&body, id, at, data)
    }
}

impl RowFormat for ListsAndSchema {
    fn entries(&self, table: TableId, at: Timestamp, write: &[u8]) -> Result<Vec<Entry>, UnknownFormat> {
        self.format(table).entries(table, at, write)
    }

    fn captured_as(&self, table: TableId, write: &[u8]) -> Option<protocol::ChangeKind> {
        if self.has_capture { self.format(table).captured_as(table, write) } else { None }
    }

    fn split(&self, table: TableId, partition: &[u8]) -> Result<Vec<Entry>, UnknownFormat> {
        self.format(table).split(table, partition)
    }

    fn merge(&self, table: TableId, name: &[u8], one: &[u8], other: &[u8]) -> Result<Bytes, UnknownFormat> {
        self.format(table).merge(table, name, one, other)
    }

    fn deleted_spans(&self, table: TableId, header: &[u8], horizon: Hlc) -> Vec<Span> {
        // These bytes of a header have the time of its oldest deletion that is not marked as swept.
        if self.trusts_sweep_marks && header.get(1..9) == Some(&[u8::MAX; 8]) {
            return Vec::new();
        }
        self.format(table).deleted_spans(table, header, horizon)
    }

    fn without_sweep_marks(&self, table: TableId, header: &[u8]) -> Option<Bytes> {
        self.format(table).without_sweep_marks(table, header).filter(|_| !self.trusts_sweep_marks)
    }

    fn is_void<'h>(&self, table: TableId, header: Option<&'h [u8]>) -> IsVoid<'h> {
        self.format(table).is_void(table, header)
    }

    fn purge<'h>(&self, table: TableId, header: Option<&'h [u8]>, horizon: Hlc) -> Purge<'h> {
        self.format(table).purge(table, header, horizon)
    }

    fn values_before(&self, table: TableId, name: &[u8], value: &Bytes, before: Hlc) -> Option<Bytes> {
        self.format(table).values_before(table, name, value, before)
    }

    fn written_from(&self, table: TableId, name: &[u8], value: &Bytes, floor: Hlc) -> Option<Bytes> {
        self.format(table).written_from(table, name, value, floor)
    }

    fn purge_due(&self, table: TableId, name: &[u8], value: &[u8], purged: Hlc) -> Option<Hlc> {
        self.format(table).purge_due(table, name, value, purged)
    }
}
