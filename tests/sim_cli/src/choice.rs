//! Simulation parameters that the user can set instead of deriving them from the seed.

use clap::ValueEnum;
use sim::{Generator, Layout, Overrides, Work};
use std::fmt;

pub(super) const WORKERS_MAX: u16 = 16;

/// Flags that affect a seed's run. A replay needs the same flags.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, clap::Args)]
pub(super) struct Choice {
    /// The fault generator. Chosen by the seed by default.
    #[arg(long, value_enum)]
    pub(super) generator: Option<GeneratorName>,
    /// The layout of nodes and shards. Chosen by the seed by default.
    #[arg(long, value_enum)]
    pub(super) layout: Option<LayoutName>,
    /// The client workload. Chosen by the seed by default.
    #[arg(long, value_enum)]
    pub(super) work: Option<WorkName>,
    /// Enable the privileged coordinator fast path. Chosen by the seed by default.
    #[arg(long)]
    pub(super) privileged: Option<bool>,
    /// Shed load at a small backlog limit. Chosen by the seed by default.
    #[arg(long)]
    pub(super) shedding: Option<bool>,
    /// The most workers of a node. Chosen by the seed by default.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=i64::from(WORKERS_MAX)))]
    pub(super) workers: Option<u16>,
    /// Give a CQL run a table of counters. Chosen by the seed by default.
    #[arg(long)]
    pub(super) counters: Option<bool>,
    /// Hold the faults to check the progress of each healthy majority. Chosen by the seed by default.
    #[arg(long)]
    pub(super) holds: Option<bool>,
    /// Capture all writes, and check a consumer of the feed against the history.
    #[arg(long)]
    pub(super) feed: bool,
    /// Let coordinators form bundles, with more clients. Chosen by the seed by default.
    #[arg(long)]
    pub(super) bundles: Option<bool>,
    /// Allow tiny sizes and retentions, idle stretches and long stalls. Chosen by the seed by default.
    #[arg(long)]
    pub(super) extremes: Option<bool>,
    /// Give mixed runs programs, views and unique indexes. Chosen by the seed by default.
    #[arg(long)]
    pub(super) programs: Option<bool>,
    /// Give the runs with a changing topology three regions, and lose whole ones. Chosen by the seed by default.
    #[arg(long)]
    pub(super) regions: Option<bool>,
    /// Add clients that resend and speculate as Cassandra's drivers do. Chosen by the seed by default.
    #[arg(long)]
    pub(super) drivers: Option<bool>,
    /// Run this variation of the seed, which omits some of its random decisions.
    #[arg(long, value_name = "N")]
    pub(super) variation: Option<u32>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum GeneratorName {
    /// Every fault class with some probability.
    Swarm,
    /// A random subset of all fault classes, including node, journal, link and clock faults.
    Storm,
    /// Conflicting transactions whose coordinators crash on one side of a network partition.
    Island,
    /// Like `island`, with coordinators crashing while they propose, so that ballots compete.
    Duel,
    /// Like `island`, with coordinators crashing after they answer the client and before they notify the replicas.
    Orphan,
    /// Like `duel`, with repeated node restarts.
    Relapse,
    /// Like `swarm`, and a disk is lost, also with one or two replicas, and rebuilt with a wrong clock.
    LostDisk,
    /// No faults.
    Calm,
    /// One replica is always slow, and garbage collection runs as early as possible.
    Lagging,
    /// Storms while nodes join, leave and are fenced, and the schema changes
    Reshape,
    /// Quorum and hardened tables instead of transactions, as `sim hardened` runs them. Other choices do not apply.
    Quorum,
    /// Storms under a subset of all features: every kind of table, conditions, batches, changes of mode, the feed, backups, moves and lost disks.
    Mixed,
    /// Storms while a continuous backup is taken, pruned and restored, with a faulty store and killed commands.
    Capture,
    /// Storms under keys from references, views, unique indexes, their builds, row images and interactive transactions.
    Programs,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum LayoutName {
    Three,
    ThreeTwoShards,
    FourOverlapping,
    FiveOverlapping,
    SixDisjoint,
    Five,
    Seven,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum WorkName {
    /// Clients read lists and append to them.
    ListAppend,
    /// Clients run CQL on random tables, and a reference interpreter checks the results.
    Cql,
}

impl Choice {
    pub(super) fn overrides(self) -> Overrides {
        Overrides {
            generator: self.generator.map(Into::into),
            layout: self.layout.map(Into::into),
            work: self.work.map(Into::into),
            is_privileged: self.privileged,
            sheds: self.shedding,
            workers: self.workers,
            has_counters: self.counters,
            has_holds: self.holds,
            has_feed: self.feed,
            has_bundles: self.bundles,
            has_extremes: self.extremes,
            has_programs: self.programs,
            has_regions: self.regions,
            has_drivers: self.drivers,
            variation: self.variation,
            ..Overrides::default()
        }
    }
}

/// Formats the choices as command-line flags, each with a leading space.
impl fmt::Display for Choice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let generator = self.generator.as_ref().and_then(ValueEnum::to_possible_value);
        let layout = self.layout.as_ref().and_then(ValueEnum::to_possible_value);
        let work = self.work.as_ref().and_then(ValueEnum::to_possible_value);
        generator.map_or(Ok(()), |value| write!(f, " --generator {}", value.get_name()))?;
        layout.map_or(Ok(()), |value| write!(f, " --layout {}", value.get_name()))?;
        work.map_or(Ok(()), |value| write!(f, " --work {}", value.get_name()))?;
        self.privileged.map_or(Ok(()), |value| write!(f, " --privileged {value}"))?;
        self.shedding.map_or(Ok(()), |value| write!(f, " --shedding {value}"))?;
        self.workers.map_or(Ok(()), |value| write!(f, " --workers {value}"))?;
        self.counters.map_or(Ok(()), |value| write!(f, " --counters {value}"))?;
        self.holds.map_or(Ok(()), |value| write!(f, " --holds {value}"))?;
        if self.feed {
            f.write_str(" --feed")?;
        }
        self.bundles.map_or(Ok(()), |value| write!(f, " --bundles {value}"))?;
        self.extremes.map_or(Ok(()), |value| write!(f, " --extremes {value}"))?;
        self.programs.map_or(Ok(()), |value| write!(f, " --programs {value}"))?;
        self.regions.map_or(Ok(()), |value| write!(f, " --regions {value}"))?;
        self.drivers.map_or(Ok(()), |value| write!(f, " --drivers {value}"))?;
        self.variation.map_or(Ok(()), |value| write!(f, " --variation {value}"))
    }
}

impl From<GeneratorName> for Generator {
    fn from(name: GeneratorName) -> Self {
        match name {
            GeneratorName::Swarm => Self::Swarm,
            GeneratorName::Storm => Self::Storm,
            GeneratorName::Island => Self::Island,
            GeneratorName::Duel => Self::Duel,
            GeneratorName::Orphan => Self::Orphan,
            GeneratorName::Relapse => Self::Relapse,
            GeneratorName::LostDisk => Self::LostDisk,
            GeneratorName::Calm => Self::Calm,
            GeneratorName::Lagging => Self::Lagging,
            GeneratorName::Reshape => Self::Reshape,
            GeneratorName::Quorum => Self::Quorum,
            GeneratorName::Mixed => Self::Mixed,
            GeneratorName::Capture => Self::Capture,
            GeneratorName::Programs => Self::Programs,
        }
    }
}

impl From<WorkName> for Work {
    fn from(name: WorkName) -> Self {
        match name {
            WorkName::ListAppend => Self::ListAppend,
            WorkName::Cql => Self::Cql,
        }
    }
}

impl From<LayoutName> for Layout {
    fn from(name: LayoutName) -> Self {
        match name {
            LayoutName::Three => Self::Three,
            LayoutName::ThreeTwoShards => Self::ThreeTwoShards,
            LayoutName::FourOverlapping => Self::FourOverlapping,
            LayoutName::FiveOverlapping => Self::FiveOverlapping,
            LayoutName::SixDisjoint => Self::SixDisjoint,
            LayoutName::Five => Self::Five,
            LayoutName::Seven => Self::Seven,
        }
    }
}
