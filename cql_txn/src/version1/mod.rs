//! Code that only serves cluster version 1 and the data that it stored.
//!
//! Version 1 plans are not here: a statement that needs nothing newer is encoded as one at every cluster version.

pub(crate) mod rows;
pub(crate) mod scan;
