//! Peer authentication: identities, link keys and the MAC of every frame.
//!
//! The crate does no I/O and has no threads. The caller passes in time and randomness.
//!
//! - [`identity`]: the admin-signed record that binds a node id to its keys.
//! - [`keys`]: a node's secret keys and the [`KeyRing`] that derives link keys.
//! - [`frame`]: sealing and verifying frames.
//! - [`verified`]: the [`Verified`] type, which marks data that passed [`Opener::open`].
//! - [`keygen`]: the text formats of key and identity files.
//!
//! MACs prevent injected, modified, replayed or redirected frames, and prevent one member from impersonating another.
//! They do not protect against a malicious member.

mod client_key;
mod cluster;
mod error;
pub mod frame;
pub mod hkdf;
pub mod identity;
pub mod keygen;
pub mod keys;
mod public_keys;
mod sign;
mod signature_cache;
mod succession;
mod suite;
#[cfg(test)]
mod test_rng;
pub mod verified;

pub use client_key::ClientKey;
pub use cluster::{ClusterDigest, ClusterId};
pub use error::Error;
pub use frame::{Opener, Payload, Refused, Sealer};
pub use identity::{AdminPublic, AdminSecret, Identity, IdentityRecord, Role};
pub use keys::{KeyRing, NodeSecrets, Party, Session};
pub use p256::elliptic_curve::rand_core;
pub use public_keys::PublicKeys;
pub use sign::{SIGNATURE_LEN, SignatureBytes};
pub use signature_cache::cache_verifications_on_this_thread;
pub use succession::{SUCCESSORS_BYTES_MAX, Successors};
pub use suite::Suite;
pub use verified::Verified;
