//! Hardened tables: signed writes, authenticated answers, and the policy that the administrator signs.

mod admin;
mod attestation;
#[cfg(feature = "bench")]
mod bench;
mod clock;
mod countersign;
mod coverage;
mod crypto;
pub mod envelope;
pub(crate) mod growth;
mod options;
mod policy;
mod policy_format;
mod policy_schema;
mod proof;
mod range_listing;
mod rollout;
pub(crate) mod screen;
mod serial;
mod shared;
mod survey;
mod verifier;

pub use admin::Draft;
pub use attestation::{Attestation, Order};
pub use clock::CheckedClock;
pub use crypto::{Crypto, Mutant};
pub use options::{Mode, Options, Resolver, Scheme, Unit};
pub(crate) use policy::Standing;
pub use policy::{CUSTODIAN, Client, Grant, Member, Moving, Policy, Rules, faults_tolerated, quorum_size};
pub use policy_format::PolicyFormat;
pub use policy_schema::{PolicyKeyspace, PolicySchema};
pub use proof::ProvenRead;
pub use range_listing::RangeListing;
pub use rollout::{Command, Plan, Rollout};
pub use screen::{Audit, Audited, Auditor};
pub(crate) use serial::is_register;
pub use serial::{Bodies, SerialError, SerialRun, SerialStep};
pub use shared::{SHARED_READS_MAX, SharedAnswers};
pub use survey::{Survey, Trust};
pub use verifier::{
    Attempt, Grouped, Listing, Operation, Progress, ProvenListing, Refusal, Sharing, Unsigned, Verifier,
};

/// The most signed writes in one request, because a replica may have to verify each.
pub(crate) const ENVELOPES_MAX: usize = 1024;
