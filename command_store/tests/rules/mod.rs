//! Tests of the replica's state transitions. Each puts a command into a state, sends a request, and checks the new
//! state and the reply. `PreCommitted` is not covered, because no message leads to it.

mod decisions;
mod evidence;
mod floors;
mod garbage_collection;
mod memory;
mod orphans;
mod partial_scopes;
mod reorder;
mod restart;
mod stage;
mod votes;
mod withdrawals;
