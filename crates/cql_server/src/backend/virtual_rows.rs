//! The virtual tables whose rows a backend computes.

/// A table of keyspace `accord`. Its rows are computed from the node's state on each read.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum VirtualTable {
    /// All nodes, as this one sees them.
    Nodes,
    /// The command stores of this node.
    Stores,
    /// Active transactions on this node.
    Transactions,
    /// Blocked transactions and their blockers.
    BlockedBy,
    /// The state of the journal.
    Journal,
    /// The memory use of caches.
    Caches,
    /// The memory of each part of the node, and its bound.
    Memory,
    /// The links to the other nodes.
    Peers,
    /// The effective configuration.
    Settings,
    /// All metrics.
    Metrics,
    /// The hits and misses of the caches of role data.
    AuthCaches,
    /// Storage reads per table.
    TableReads,
    /// The `keys` and `bytes` that this node stores for each `table_id`. The size estimates are computed from them.
    TableSizes,
    /// What nodes and clients of hardened tables were caught doing.
    Evidence,
    /// The problems that this node knows of.
    Health,
    /// The tables that are changing from `'off'` to `'full'`.
    ModeChanges,
    /// The open snapshots that this node holds.
    Snapshots,
    /// The snapshots that it holds only for repeated requests.
    RetainedSnapshots,
    /// The secondary indexes that this node has not finished.
    IndexBuilds,
    /// What this node stores of each table.
    Sizes(SizeTable),
}

/// A virtual table about the sizes of tables.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum SizeTable {
    /// `accord.table_sizes`
    Tables,
    /// `accord.largest_partitions`
    LargestPartitions,
    /// `system_views.disk_usage`
    DiskUsage,
    /// `system_views.max_partition_size`
    MaxPartitionSize,
}

/// A value of a virtual table.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Field {
    /// A `text`.
    Text(String),
    /// An `int`.
    Int(i32),
    /// A `bigint`.
    Bigint(i64),
    /// A `boolean`.
    Boolean(bool),
}

/// A row of a virtual table, by column; a column left out is null.
pub type VirtualRow = Vec<(&'static str, Field)>;
