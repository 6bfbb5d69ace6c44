//! The effects of a table's change from `'off'` to `'full'`. [`quorum::mode_change`] has the decisions.

mod alter;
mod copying;
mod routing;

pub(crate) use alter::alter_mode;
pub(crate) use copying::{Report, Reports, run_copier};
