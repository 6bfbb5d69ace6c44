//! The clients of hardened tables, which trust no single node.
//!
//! A [`Verifier`] signs writes and checks what the replicas answer. A [`SerialRun`] runs a statement on a serial table.
//! The administrator changes the policy with a [`Draft`] and publishes it with a [`Rollout`].
//!
//! The crate does no I/O; the `client` crate sends the requests. See `docs/reference/hardened.md`.
#![deny(missing_docs)]

mod admin;
mod clock;
mod countersign;
mod current_keys;
mod identities;
mod proof;
mod range_listing;
mod rollout;
mod serial;
mod survey;
mod verifier;

pub use admin::Draft;
pub use clock::{CheckedClock, DriverTime};
pub use current_keys::CurrentKeys;
pub use identities::IdentityReports;
pub use proof::ProvenRead;
pub use range_listing::RangeListing;
pub use rollout::{Command, Plan, Rollout};
pub use serial::{Bodies, SerialError, SerialRun, SerialStep, newly_proposed};
pub use survey::{Survey, Trust};
pub use verifier::{Attempt, Grouped, Listing, Operation, Progress, ProvenListing, Sharing, Unsigned, Verifier};
