//! Scripted changes of the policy of hardened tables.

mod publishing;
mod revocations;
mod script;
