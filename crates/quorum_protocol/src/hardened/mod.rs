//! Hardened tables: signed writes, authenticated answers, and the policy that the administrator signs.

mod attestation;
#[cfg(feature = "bench")]
mod bench;
pub mod bodies;
mod coverage;
pub mod crypto;
pub mod envelope;
pub(crate) mod growth;
pub mod identity_report;
mod options;
pub mod placement;
pub mod policy;
mod policy_schema;
mod refusal;
pub mod register_names;
pub mod screen;
mod shared;

pub use crate::mutant::Mutant;
pub use attestation::{Attestation, Order};
pub use crypto::{Crypto, Roots};
pub use options::{Mode, Options, Resolver, Scheme, Unit};
pub use policy::WriteValidity;
pub use policy::{CUSTODIAN, Client, Grant, Member, Moving, Policy, Rules, faults_tolerated, is_in_scope, quorum_size};
pub use policy_schema::{PolicyKeyspace, PolicySchema};
pub use refusal::Refusal;
pub use register_names::is_register;
pub use shared::{SHARED_READS_MAX, SharedAnswers};

/// The most signed writes in one request, because a replica may have to verify each.
pub const ENVELOPES_MAX: usize = 1024;
