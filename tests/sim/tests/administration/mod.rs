//! Scripted changes of the policy of hardened tables, and the listings that revocations and scans rely on.

mod keys;
mod listings;
mod placement;
mod publishing;
mod revocations;
mod script;
