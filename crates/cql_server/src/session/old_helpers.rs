//! Limits the harm from two faults in simple helpers for interactive transactions, which would lose writes.
//!
//! Both measures send a marker in place of a state. The helper returns it with its next request. No real state starts
//! with a letter.

use super::Session;
use crate::envelope::{Header, Prefix, flag};
use crate::error::Error;
use crate::payload::{self, CONFLICT, RequestOptions, TRANSACTION_KEY};
use crate::wire::Reader;

/// With speculative execution, the Python driver replaces the payload of a result by that of a later error. If the error
/// had none, the helper would keep its previous state, and COMMIT would not check the read. A node of
/// 0.6.0 may have started such a transaction.
pub(crate) const LOST_STATE: &[u8] = b"lost";

/// The helpers pass on a COMMIT that starts with a comment. If its response had no state, they would then report that
/// nothing was written. A node cannot refuse that COMMIT, because other clients send it on purpose.
pub(super) const COMMITTED_STATE: &[u8] = b"committed";

/// A later result replaces the payload too. Each execution goes to another node, so no node can notice that.
const MAY_SPECULATE: &str = "with speculative execution, the Python driver may return the rows of one response with the \
    state of another, and an interactive transaction then loses updates; use the package accordd, or mark none of the \
    transaction's statements as idempotent and send the payload key accord.no_speculation";

pub(super) fn starts_with_comment(text: &str) -> bool {
    text.trim_start().starts_with(['/', '-'])
}

pub(super) fn refuse_marker(state: &[u8]) -> Result<(), Error> {
    let message = match state {
        LOST_STATE => {
            "transaction conflict: the driver has replaced the state by the payload of an error; nothing was written, \
             so run it again from START TRANSACTION"
        }
        COMMITTED_STATE => {
            "the transaction has already committed, and its writes are applied; a helper's body must not send COMMIT"
        }
        _ => return Ok(()),
    };
    Err(Error::Invalid(message.into()))
}

impl Session {
    /// Whether the client may take the rows and the payload of a request from different responses.
    pub(super) fn may_mix_responses(&self, asked: RequestOptions) -> bool {
        !asked.never_speculates
            && self.client.state().options.get("DRIVER_NAME").is_some_and(|name| name.ends_with("Python Driver"))
    }

    /// Call it for START TRANSACTION.
    pub(super) fn refuse_speculation(&self, asked: RequestOptions) -> Result<(), Error> {
        if self.may_mix_responses(asked) { Err(Error::Invalid(MAY_SPECULATE.into())) } else { Ok(()) }
    }

    /// The prefix of the error for a request that is refused before it has a [`crate::reply::Reply`].
    pub(super) fn error_prefix(&self, header: &Header, body: &[u8], error: &Error) -> Prefix<'static> {
        if header.flags & flag::PAYLOAD != 0
            && let Ok((asked, Some(_))) = payload::read(&mut Reader::new(body))
        {
            const LOST: (&str, &[u8]) = (TRANSACTION_KEY, LOST_STATE);
            let is_conflict = payload::error_code(asked, error) == Some(CONFLICT);
            let payload: &[_] = match (self.may_mix_responses(asked), is_conflict) {
                (true, true) => &[CONFLICT, LOST],
                (true, false) => &[LOST],
                (false, true) => &[CONFLICT],
                (false, false) => &[],
            };
            return Prefix { payload, ..Prefix::NONE };
        }
        Prefix::NONE
    }
}
