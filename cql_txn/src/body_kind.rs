//! The kinds of transaction body that the language defines.
//!
//! Match on them without a catch-all arm. A new kind then does not compile until it says how it is read and executed, and
//! whether it can evade the feed, a view or a size limit.

use protocol::{Blob, bundle};

/// What a body holds. The number is its [`Blob::kind`], which is stored. A result has 2, and `cluster` uses 16 and 17.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum BodyKind {
    /// A plan.
    Plan = 1,
    /// A change of the schema.
    Ddl = cql_schema::BLOB_DDL,
    /// A plan with a request id.
    Once = 4,
    /// A [`crate::roles::Command`].
    Roles = 5,
    /// A plan that only reads, with the index lookup that narrows its reads.
    Indexed = 6,
    /// The range read of a vector search, which is never a transaction.
    Ranked = 7,
    /// A transaction on a [`crate::register`], whose result has the same kind.
    Register = 8,
    /// A [`crate::by_timestamp::late_write`].
    LateWrite = 9,
    /// A [`crate::by_timestamp::Receipt::copy`].
    BatchCopy = 10,
    /// A [`crate::program`].
    Program = 11,
    /// A plan that only reads, with the groups or aggregates that its replica computes.
    Grouped = 12,
    /// A [`crate::mode_change::Batch`].
    ModeCopy = 28,
    /// The bodies of the members of a [`bundle`].
    Bundle = bundle::KIND,
}

impl BodyKind {
    /// The kind of `body`; `None` if the language of this build does not define it.
    #[inline]
    pub fn of(body: &Blob) -> Option<Self> {
        Self::of_tag(body.kind)
    }

    /// The inverse of [`Self::tag`].
    #[inline]
    pub fn of_tag(tag: u8) -> Option<Self> {
        Some(match tag {
            1 => Self::Plan,
            cql_schema::BLOB_DDL => Self::Ddl,
            4 => Self::Once,
            5 => Self::Roles,
            6 => Self::Indexed,
            7 => Self::Ranked,
            8 => Self::Register,
            9 => Self::LateWrite,
            10 => Self::BatchCopy,
            11 => Self::Program,
            12 => Self::Grouped,
            28 => Self::ModeCopy,
            bundle::KIND => Self::Bundle,
            _ => return None,
        })
    }

    /// The [`Blob::kind`] of such a body.
    #[inline]
    pub const fn tag(self) -> u8 {
        self as u8
    }

    /// Whether its version has the flags of a plan, such as [`crate::PLAN_ALLOWANCE`].
    #[inline]
    pub(crate) fn has_plan_flags(self) -> bool {
        match self {
            Self::Plan | Self::Once | Self::Indexed | Self::Grouped | Self::Program => true,
            Self::Ddl | Self::Roles | Self::Ranked | Self::Bundle => false,
            Self::Register | Self::LateWrite | Self::BatchCopy | Self::ModeCopy => false,
        }
    }

    /// Whether its writes to a captured table reach the feed only if it has [`crate::PLAN_CAPTURED`].
    pub(crate) fn needs_capture_flag(self) -> bool {
        match self {
            Self::Plan | Self::Once | Self::Program => true,
            // These write no row of a user's table.
            Self::Ddl
            | Self::Roles
            | Self::Indexed
            | Self::Ranked
            | Self::Grouped
            | Self::Register
            | Self::BatchCopy => false,
            // A late write is always captured, except in a restore. The copy of a change of mode changes no value.
            Self::LateWrite | Self::ModeCopy => false,
            // Each member has its own flag.
            Self::Bundle => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_stored_tag_decodes_to_the_kind_that_has_it() {
        let known = Vec::from_iter((0..=u8::MAX).filter_map(|tag| Some((tag, BodyKind::of_tag(tag)?.tag()))));
        assert_eq!(known, [1, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 28, 32].map(|tag| (tag, tag)));
    }
}
