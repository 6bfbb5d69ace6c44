//! A failed write or sync disables the log until the process restarts.

use crate::Error;
use std::sync::{Arc, OnceLock};

/// A failure flag, shared by a handle and its threads, that is never cleared.
///
/// After a failed fsync the kernel may mark the lost pages clean, so a later successful fsync proves nothing.
#[derive(Clone, Debug, Default)]
pub(crate) struct Poison(Arc<OnceLock<Arc<str>>>);

impl Poison {
    /// Records a failure unless one is recorded already. Returns the message of the first failure.
    pub(crate) fn set(&self, why: &Error) -> Arc<str> {
        if let Error::Poisoned(text) = why {
            return self.0.get_or_init(|| text.clone()).clone();
        }
        self.0.get_or_init(|| why.to_string().into()).clone()
    }

    pub(crate) fn check(&self) -> Result<(), Error> {
        match self.0.get() {
            None => Ok(()),
            Some(text) => Err(Error::Poisoned(text.clone())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_failure_is_kept() {
        let poison = Poison::default();
        assert!(poison.check().is_ok());
        poison.set(&Error::Closed("first"));
        poison.set(&Error::Closed("second"));
        let text = poison.clone().check().expect_err("an earlier failure is reported").to_string();
        assert!(text.contains("first") && !text.contains("second"), "{text}");
    }
}
