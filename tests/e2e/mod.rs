//! End-to-end tests: real nodes, sockets and files.
//!
//! A test that needs an outside program or a privilege is `#[ignore]`d with the reason, and fails if it is run without it.
//! `./test` installs the prerequisites and runs those tests.

mod bank;
mod bundles;
pub(crate) mod catch_up;
mod check;
mod cli;
mod client_examples;
mod clock;
pub(crate) mod cluster;
mod command_logins;
pub(crate) mod conformance;
mod cqlsh;
mod data_dir;
mod disk;
mod drivers;
mod garbage_collection;
mod hardened;
mod heavy;
mod large_rows;
mod limits;
mod logins;
mod lost_disk;
mod membership;
mod moves;
mod names;
mod observability;
mod outcomes;
mod overload;
mod paging;
mod panic;
mod processes;
mod quorum_workers;
mod rebuild;
pub(crate) mod refill;
mod regressions;
mod rows;
mod shell;
mod silence;
mod stalled_journal;
mod stress;
mod systemd;
mod tls;
mod topology;
mod workers;
