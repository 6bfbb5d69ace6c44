//! Hardened tables: signed writes, authenticated answers, and the policy that the administrator signs.

mod admin;
#[cfg(feature = "bench")]
mod bench;
mod crypto;
pub mod envelope;
mod options;
mod policy;
mod policy_schema;
mod proof;
pub(crate) mod screen;
mod verifier;

pub use admin::Draft;
pub use crypto::{Crypto, Mutant};
pub use options::{Mode, Options, Resolver, Scheme, Unit};
pub use policy::{Client, Grant, Member, Moving, Policy, Rules, faults_tolerated, quorum_size};
pub use policy_schema::{PolicyKeyspace, PolicySchema};
pub use proof::ProvenRead;
pub use screen::{Audit, Audited, Auditor};
pub use verifier::{Attempt, Operation, Progress, Refusal, Unsigned, Verifier};

/// The most signed writes in one request, because a replica may have to verify each.
pub(crate) const ENVELOPES_MAX: usize = 1024;
