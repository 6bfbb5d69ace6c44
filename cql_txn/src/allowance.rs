//! Limits a plan to the memory that its coordinator has reserved for it.
//!
//! The size of a read is unknown until a replica has made it. A plan therefore carries an allowance. Each of its
//! partitions may have an equal share of that as data, and its result and writes may have all of it. A plan that needs
//! more has no effect, and its coordinator runs it again with a larger allowance.
//!
//! These rules decide outcomes, so they are part of the plan format.

use crate::{BodyKind, PLAN_ALLOWANCE, result};
use cql_value::error::{At, Error};
use protocol::message::ReadOk;
use protocol::{Blob, Bytes, Execution, Key, SizeLimits};
use std::sync::LazyLock;

/// A client sees this only if it looks up an attempt whose outcome was unknown.
const EXCEEDED: &str = "the statement needed more memory than was reserved for it, and had no effect; try again";

static EXCEEDED_RESULT: LazyLock<Blob> = LazyLock::new(|| result::rejected(&Allowance::error()));

/// How much a plan may read and produce.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Allowance {
    /// 64 KiB.
    Small,
    /// 2 MiB.
    Medium,
    /// 8 MiB, which is enough for a full page.
    Large,
    /// Only the plan's [`SizeLimits`] apply.
    Full,
}

impl Allowance {
    /// In ascending order.
    pub const ALL: [Self; 4] = [Self::Small, Self::Medium, Self::Large, Self::Full];

    /// Its size.
    pub const fn bytes(self) -> usize {
        match self {
            Self::Small => 64 << 10,
            Self::Medium => 2 << 20,
            Self::Large => 8 << 20,
            Self::Full => SizeLimits::LARGE.read,
        }
    }

    const fn flags(self) -> u8 {
        match self {
            Self::Small => 0x08,
            Self::Medium => 0x10,
            Self::Large => 0x18,
            Self::Full => 0,
        }
    }

    /// The smallest that has `bytes`.
    #[inline]
    pub fn covering(bytes: usize) -> Self {
        Self::ALL.into_iter().find(|allowance| bytes <= allowance.bytes()).unwrap_or(Self::Full)
    }

    /// Whether `body` can carry an allowance.
    #[inline]
    pub fn applies_to(body: &Blob) -> bool {
        BodyKind::of(body).is_some_and(BodyKind::has_plan_flags)
    }

    /// Replaces the allowance of the plan `body`.
    #[inline]
    pub fn grant(self, body: &mut Blob) {
        body.version = body.version & !PLAN_ALLOWANCE | self.flags();
    }

    /// The size of the allowance of the plan `body`; `None` for [`Self::Full`].
    #[inline]
    pub fn limit_of(body: &Blob) -> Option<usize> {
        let flags = body.version & PLAN_ALLOWANCE;
        [Self::Small, Self::Medium, Self::Large].into_iter().find(|known| known.flags() == flags).map(Self::bytes)
    }

    /// The result of a plan that needs more than its allowance.
    #[inline]
    pub fn exceeded() -> &'static Blob {
        &EXCEEDED_RESULT
    }

    pub(crate) fn error() -> Error {
        Error::invalid(At::NOWHERE, EXCEEDED)
    }
}

/// Whether a replica has withheld the data of some key.
pub(crate) fn lacks_data(data: &[(Key, Bytes)]) -> bool {
    data.iter().any(|(_, bytes)| **bytes == *ReadOk::WITHHELD)
}

/// Whether `execution` has more than `limit` bytes.
pub(crate) fn is_above(execution: &Execution, limit: usize) -> bool {
    execution.writes.iter().map(|(_, write)| write.len()).sum::<usize>() + execution.result.bytes.len() > limit
}
