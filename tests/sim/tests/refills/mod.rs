//! Scripted moves, lost disks, absences, unfinished batches and dropped messages of quorum and hardened tables. Each injected
//! bug has a script that it fails.

mod absences;
mod batches;
mod drops;
mod losses;
mod moves;
mod script;
