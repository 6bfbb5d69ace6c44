//! Plans and executes CQL statements and transactions, and defines the row format.
//!
//! A statement passes through [`parse`] (grammar), [`prepare`] (names and types) and [`Prepared::bind`] (values, giving
//! keys and a body). Accord orders it, [`CqlSemantics`] executes it on the replicas and the coordinator, and
//! [`decode_result`] reads the result.
//!
//! It re-exports the values (`cql_value`), the grammar (`cql_syntax`) and the schema (`cql_schema`), so other crates
//! need only this one.
//!
//! The crate is deterministic: it uses no clock, randomness, threads or hash iteration order.
#![deny(missing_docs)]

mod allowance;
mod bind;
mod body_kind;
mod caveat;
mod check;
mod explain;
mod expr;
mod grouping;
mod index;
pub mod interactive;
mod narrowing;
mod nearest;
mod once;
mod overflow;
mod plan;
pub mod program;
mod projection;
pub mod register;
mod result;
pub mod roles;
mod row;
mod scan;
mod semantics;
mod template;
#[cfg(test)]
mod testing;
mod touches;
mod version1;

pub use allowance::Allowance;
pub use bind::{Action, Bound, ColumnSpec, Prepared, TableAccess, prepare, prepare_at, prepare_local};
pub use body_kind::BodyKind;
pub use cql_schema::ddl::{
    Change, ChangeKind, Ddl, DropStep, JobChange, Purge, TableChange, TypeChange, ViewChange, apply_ddl,
};
pub use cql_schema::{
    Build, ChangedTables, Column, ColumnKind, Commented, DroppedColumn, Electorate, FeedState, Fence, HARDENED_OPTIONS,
    Index, Job, JobState, JobWork, Keyspace, Layout, Pause, Removal, Replication, SCHEMA_TABLE, Schema, SchemaLog,
    Setting, Storage, Table, TransactionalMode, View, ViewKind, ordered_text, schema_key,
};
pub use cql_syntax::ast::IndexTarget;
pub use cql_syntax::{
    Normalized, Scanner, TEXT_MAX, ast, batch_member, ends_block, explained, explains_block, normalize, parse,
    parse_with_names,
};
pub use cql_value::error::{At, Class, Error};
pub use cql_value::keyword::is_system_keyspace;
pub use cql_value::{Type, UserType, quote_name, quote_text};
pub use explain::Property;
pub use expr::{Interrupt, Moment};
pub use once::{Once, REQUESTS_TABLE};
pub use projection::Projection;
pub use result::{Outcome, Partial, Rejection, TxnResult, decode_result};
pub use row::json::{ChangeJson, members_of};
pub use scan::{CELL_BYTES, HeldValues, Isolation, PAGE_BYTES, Page, PageRows, Paging, Row, Scan, ScanStep, Scanned};
#[cfg(feature = "mutants")]
pub use semantics::MutantSemantics;
pub use semantics::growth::{Growth, assigned_column};
pub use semantics::{CqlSemantics, only_deletes};
pub use template::{Value, is_plan_too_large};

/// Statements and rows of quorum and hardened tables, on which the write with the newest timestamp wins.
pub mod by_timestamp {
    pub use crate::narrowing::{Narrowing, Sieve, Wanted};
    pub use crate::row::by_timestamp::{
        CellChange, Grace, LIVENESS, PartitionChange, RangeChange, RowChange, deleted_spans, entry_due, first_value,
        is_covered, is_deletion, merge_entries, newest_timestamp, purge_entry,
    };
    pub use crate::row::late::trail::Trail;
    pub use crate::row::late::{Receipt, Replay, late_write};
    pub use crate::row::{Undecodable, check_entry, clustering_of, keep_both};
    pub use crate::semantics::by_timestamp::{
        Executed, WriteOrigin, element_count, execute, execute_conditional, rows_wanted, writes,
    };
    pub use crate::template::partition_plans;
}

/// What the change of a table from `'off'` to `'full'` needs of the language.
pub mod mode_change {
    pub use crate::result::with_warning;
    pub use crate::row::{Batch, Converter};
    pub use crate::template::plan_part;
    pub use cql_schema::ddl::mode_change::step_body;
    pub use cql_schema::{Frozen, ModeChange};
}

/// Blob kind of a transaction result.
pub const BLOB_RESULT: u8 = 2;

/// The first format version of every blob kind.
pub const BLOB_VERSION: u8 = 1;

/// Version of a plan, with or without a request id, that has a header.
pub const PLAN_VERSION_2: u8 = 2;

/// Version of the body of a [`by_timestamp::Receipt::replay`].
pub const LATE_WRITE_VERSION_2: u8 = 2;

/// Flag in the version of a plan whose work is limited.
pub const PLAN_METERED: u8 = 0x80;

/// Flag in the version of a plan to which [`protocol::SizeLimits::LARGE`] applies.
pub const PLAN_LARGE: u8 = 0x40;

/// Flag in the version of a plan whose writes replicas keep for the feed.
pub const PLAN_CAPTURED: u8 = 0x20;

/// The bits in the version of a plan that hold its [`Allowance`].
pub const PLAN_ALLOWANCE: u8 = 0x18;
