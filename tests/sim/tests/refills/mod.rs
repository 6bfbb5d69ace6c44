//! Scripted moves, lost disks and dropped messages of quorum and hardened tables. Each injected bug has a script that it fails.

mod drops;
mod losses;
mod moves;
mod script;
