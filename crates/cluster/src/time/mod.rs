//! The cluster time, which every state machine of a node gets in place of the system clock. See
//! `docs/internals/protocol.md`.
//!
//! It is the monotonic clock plus an offset, so a jump of a system clock does not move it. The nodes probe each other,
//! and each one's [`Timekeeper`] changes its offset only in these ways:
//!
//! | change | when |
//! |---|---|
//! | slew, by at most 5 % | towards the system time on which a majority agrees |
//! | step forward to that time | at a start, if no peer has confirmed a time; or after ten minutes without a jump |
//! | step forward to a peer's time | whenever that is ahead |
//! | step forward to the logical clocks | if two are ahead, or one that every majority needs |
//! | step forward to a journal | at a start, if the journal took its timestamps from the cluster time |
//! | step forward to a peer's journal | without a majority, if the system clock has passed it |
//!
//! No step to a system time exceeds [`Config::jump_max`], unless the operator accepts it.
//!
//! It never steps back, because replicas refuse ids from below the timestamps in their journals. So nodes that can talk
//! to each other agree within a round trip, whatever their system clocks show, and one wrong system clock moves
//! nothing. The monotonic clocks are trusted not to leap forward.
//!
//! Agreement on transactions does not depend on any of this: ids are unique by the reservations of the [`NodeClock`].
//!
//! [`NodeClock`]: protocol::NodeClock

mod keeper;
mod message;
mod offsets;
mod status;
#[cfg(test)]
mod tests;

pub use keeper::{Config, Timekeeper};
pub use message::{Message, PREFIX, Reading};
pub use offsets::Offsets;
pub use status::ClockStatus;
