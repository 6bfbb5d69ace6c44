//! The integration tests of this crate. They are one program, so that shared code is compiled and linked once.

mod branches;
mod budgets;
mod bundles;
mod checks;
mod counters;
mod damage;
mod expiry;
mod functions;
mod golden;
mod hostile;
mod kept_deletions;
mod language;
mod late_writes;
mod mode_change;
mod nulls;
mod once;
mod paging;
mod replayed;
mod roles;
mod search;
mod simple_bank;
mod surface;
mod timestamps;
mod unknown_formats;
mod versions;
mod world;
