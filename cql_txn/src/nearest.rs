//! Vector search: ranks rows by their similarity to a vector.
//!
//! The coordinator keeps the best rows of the whole scan. The body of each range read carries the ranking, so that a
//! replica returns only rows that can still be among them.
//!
//! ```text
//! body   length | ranking in MessagePack | kind of the inner body | inner body      kind 7, with the version of the plan
//! ```

use crate::BodyKind;
use crate::result::Portion;
use crate::row::stored_values;
use cql_schema::decode_exactly;
use cql_value::Similarity;
use cql_value::encoding::{Reader, put_bytes};
use protocol::{Blob, VectorQuery};
use serde::{Deserialize, Serialize};

/// The highest LIMIT of a vector search, as in Cassandra.
pub(crate) const NEAREST_MAX: u32 = 1000;

/// `ORDER BY column ANN OF vector LIMIT count`
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Ranking {
    /// The position of the column in the rows that the plan returns.
    pub(crate) position: usize,
    pub(crate) similarity: Similarity,
    #[serde(with = "serde_bytes")]
    pub(crate) vector: Vec<u8>,
    pub(crate) count: u32,
    /// The bits of a score that `count` earlier rows have exceeded, if any have.
    pub(crate) floor: Option<u32>,
    /// Only a coordinator of the previous release sets it, to allow a search that misses rows.
    #[serde(default, skip_serializing)]
    pub(crate) _may_miss: bool,
}

impl Ranking {
    /// Returns `None` for a row that no search finds, such as one without a vector.
    pub(crate) fn rank<'v>(&self, mut row: impl Iterator<Item = Option<&'v [u8]>>) -> Option<f64> {
        let rank = self.similarity.rank(row.nth(self.position)??, &self.vector);
        (!rank.is_nan()).then_some(rank)
    }

    /// The ranking for further rows, once `count` rows have reached `rank`.
    pub(crate) fn above(self, rank: f64) -> Self {
        // A better row may have the same score, so the floor is the score below it.
        let floor = self.similarity.score_of_rank(rank).next_down();
        Self { floor: floor.is_finite().then_some(floor.to_bits()), ..self }
    }

    /// The search for a row store, if the ranked value is that of the column with this id.
    pub(crate) fn query(&self, column: u16) -> VectorQuery {
        let vector =
            Vec::from_iter(self.vector.as_chunks().0.iter().map(|bytes| f64::from(f32::from_be_bytes(*bytes))));
        let own_length = vector.iter().map(|element| element * element).sum::<f64>().sqrt();
        let floor = self.floor.map(f32::from_bits);
        let similarity = self.similarity;
        let rank_max = move |product_max, length| {
            let rank = similarity.rank_max(product_max, [length, own_length])?;
            floor.is_none_or(|floor| similarity.score_of_rank(rank) > floor).then_some(rank)
        };
        VectorQuery {
            column,
            vector,
            count: self.count as usize,
            vector_in: |entry, column| stored_values(entry, column).next().map(|(_, value)| value),
            rank_max: Box::new(rank_max),
        }
    }

    pub(crate) fn attach(&self, inner: &Blob) -> Blob {
        let mut bytes = Vec::new();
        put_bytes(&mut bytes, &rmp_serde::to_vec(self).expect("encoding into a vector cannot fail"));
        bytes.push(inner.kind);
        bytes.extend_from_slice(&inner.bytes);
        Blob { kind: BodyKind::Ranked.tag(), version: inner.version, bytes: bytes.into() }
    }

    /// Splits the bytes of a body of [`Self::attach`] into the ranking, and the kind and bytes of the inner body.
    pub(crate) fn open(bytes: &[u8]) -> Option<(Self, u8, &[u8])> {
        let mut from = Reader(bytes);
        let ranking: Self = decode_exactly(from.bytes()?)?;
        (1..=NEAREST_MAX).contains(&ranking.count).then_some((ranking, from.u8()?, from.0))
    }
}

/// The best ranks among consecutive rows at a replica.
pub(crate) struct Leaders {
    pub(crate) ranking: Ranking,
    /// In descending order.
    ranks: Vec<f64>,
}

impl Leaders {
    pub(crate) fn new(ranking: Ranking) -> Self {
        Self { ranking, ranks: Vec::new() }
    }

    /// Removes the rows that enough earlier ones beat or equal. Among equal ranks the coordinator prefers the earlier
    /// row too.
    pub(crate) fn prune(&mut self, portion: &mut Portion) {
        let count = self.ranking.count as usize;
        let floor = self.ranking.floor.map(f32::from_bits);
        portion.retain(|row| {
            let Some(rank) = self.ranking.rank(row.values()) else { return false };
            let place = self.ranks.partition_point(|better| *better >= rank);
            if place == count || floor.is_some_and(|floor| self.ranking.similarity.score_of_rank(rank) <= floor) {
                return false;
            }
            self.ranks.insert(place, rank);
            self.ranks.truncate(count);
            true
        });
    }

    /// Starts another part of the result. The coordinator may discard the earlier parts, so their rows do not count.
    pub(crate) fn restart(&mut self) {
        self.ranks.clear();
    }
}
