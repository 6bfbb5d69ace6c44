//! The data of a replica's response to a [`crate::message::SharedRead`].
//!
//! ```text
//! digest* | answer*        one digest for each read; then no answers, or one for each read, with a u32 length
//! ```
//!
//! The statement has the digest of the digests, so one MAC authenticates all answers, and a quorum can still agree on
//! some reads while it differs on others. A refused read has a digest of zeros, and an answer that is left out is empty.

use super::Crypto;
use crate::codec::put_bytes;
use crate::message::Digest;
use protocol::Bytes;
use protocol::Reader;

/// The most reads in one request.
pub const SHARED_READS_MAX: usize = 64;

/// What a replica says about each read of a request.
#[derive(Clone, Debug)]
pub struct SharedAnswers<'d> {
    digests: &'d [[u8; 32]],
    answers: Vec<&'d [u8]>,
}

impl<'d> SharedAnswers<'d> {
    /// The digest for the statement, and the data. Without `has_answers`, that has only the digests.
    pub fn encode(parts: &[(Digest, Bytes)], has_answers: bool) -> (Digest, Bytes) {
        let mut data = Vec::with_capacity(parts.iter().map(|(_, answer)| 36 + answer.len()).sum());
        for (digest, _) in parts {
            data.extend_from_slice(&digest.0);
        }
        let digest = Crypto::answer_digest(&data);
        for (_, answer) in parts.iter().filter(|_| has_answers) {
            put_bytes(&mut data, answer);
        }
        (digest, data.into())
    }

    /// `None` unless `data` can be the response to so many `reads`.
    pub fn decode(data: &'d [u8], reads: usize) -> Option<Self> {
        let (digests, rest) = data.split_at_checked(32 * reads)?;
        let mut from = Reader(rest);
        let count = if from.is_empty() { 0 } else { reads };
        let answers = (0..count).map(|_| from.u32_prefixed()).collect::<Option<_>>()?;
        from.is_empty().then_some(Self { digests: digests.as_chunks().0, answers })
    }

    /// The digest that the statement must have.
    pub fn statement_digest(&self) -> Digest {
        Crypto::answer_digest(self.digests.as_flattened())
    }

    /// The digest of the answer to the read with this index.
    pub fn digest(&self, index: usize) -> Digest {
        Digest(self.digests[index])
    }

    /// That answer, without signatures. It is not authentic until it has been compared with a digest.
    pub fn answer(&self, index: usize) -> Option<&'d [u8]> {
        self.answers.get(index).copied().filter(|answer| !answer.is_empty())
    }
}
