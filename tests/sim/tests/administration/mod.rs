//! Scripted changes of the policy of hardened tables, and the listings that revocations and scans rely on.

mod listings;
mod publishing;
mod revocations;
mod script;
