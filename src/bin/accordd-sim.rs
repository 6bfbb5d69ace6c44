//! The `accordd-sim` binary. The `sim_cli` crate has the sub-commands, and the `sim` crate the simulator.

use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: node::memory::Allocator = node::memory::Allocator;

fn main() -> ExitCode {
    sim_cli::main()
}
