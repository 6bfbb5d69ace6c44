//! The similarity of two vectors of floats.

use super::Type;
use serde::{Deserialize, Serialize};

/// Below this squared distance of two unit vectors, their cosine has too few significant digits to rank them.
const CLOSE_DIRECTIONS: f64 = 1e-6;

/// Far more than the relative rounding error of a sum over the longest vector.
const ROUNDING_MAX: f64 = 1e-9;

/// A measure of similarity. A higher score means more similar.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum Similarity {
    /// The cosine of the angle between the vectors.
    #[default]
    Cosine,
    /// The dot product.
    DotProduct,
    /// The Euclidean distance.
    Euclidean,
}

impl Similarity {
    /// The measure with this name in an index option or after `similarity_`.
    pub fn named(name: &str) -> Option<Self> {
        match &*name.to_ascii_lowercase() {
            "cosine" => Some(Self::Cosine),
            "dot_product" => Some(Self::DotProduct),
            "euclidean" => Some(Self::Euclidean),
            _ => None,
        }
    }

    /// Cassandra's score of two serialized vectors of one dimension. It is NaN for the cosine of a zero vector.
    pub fn score(self, left: &[u8], right: &[u8]) -> f32 {
        let pairs = floats(left).zip(floats(right));
        let score = match self {
            Self::Cosine => {
                let (product, left_square, right_square) = products(pairs);
                (1.0 + product / f64::sqrt(left_square * right_square)) / 2.0
            }
            Self::DotProduct => (1.0 + pairs.map(|(left, right)| left * right).sum::<f64>()) / 2.0,
            Self::Euclidean => 1.0 / (1.0 + squared_distance(pairs)),
        };
        score as f32
    }

    /// A number that rises with the similarity. Unlike a score, it tells close vectors apart, because it is not added
    /// to 1 and not rounded to 32 bits. It is NaN if the score is.
    pub fn rank(self, left: &[u8], right: &[u8]) -> f64 {
        let pairs = || floats(left).zip(floats(right));
        match self {
            Self::Cosine => {
                let (product, left_square, right_square) = products(pairs());
                let rank = 2.0 * product / f64::sqrt(left_square * right_square) - 2.0;
                if rank.is_nan() || rank < -CLOSE_DIRECTIONS {
                    return rank;
                }
                // The same number is the squared distance of the unit vectors, which loses no digits by cancellation.
                let left_length = left_square.sqrt();
                let right_length = right_square.sqrt();
                -squared_distance(pairs().map(|(left, right)| (left / left_length, right / right_length)))
            }
            Self::DotProduct => pairs().map(|(left, right)| left * right).sum(),
            Self::Euclidean => -squared_distance(pairs()),
        }
    }

    /// An upper bound of the [rank](Self::rank) of two vectors with these finite `lengths`, whose dot product is at most
    /// `product_max`. `None` if they have no rank.
    pub fn rank_max(self, product_max: f64, [left, right]: [f64; 2]) -> Option<f64> {
        match self {
            Self::Cosine if left == 0.0 || right == 0.0 => None,
            Self::Cosine => Some(2.0 * product_max / (left * right) - 2.0 + ROUNDING_MAX),
            Self::DotProduct => Some(product_max),
            Self::Euclidean => Some(2.0 * product_max - (left * left + right * right) * (1.0 - ROUNDING_MAX)),
        }
    }

    /// The score of two vectors with this [rank](Self::rank), apart from rounding. It never falls as the rank rises,
    /// also beyond the ranks that vectors can have, because a search compares the score of a [bound](Self::rank_max).
    pub fn score_of_rank(self, rank: f64) -> f32 {
        let score = match self {
            Self::Cosine => 1.0 + rank / 4.0,
            Self::DotProduct => (1.0 + rank) / 2.0,
            Self::Euclidean => 1.0 / (1.0 - rank.min(0.0)),
        };
        score as f32
    }

    /// Fails if no vector has a score against `vector`.
    pub fn check(self, vector: &[u8]) -> Result<(), String> {
        if self == Self::Cosine && floats(vector).all(|element| element == 0.0) {
            return Err("a vector of zeros has no cosine similarity".to_owned());
        }
        Ok(())
    }
}

/// The dot product of two vectors, and that of each with itself.
fn products(pairs: impl Iterator<Item = (f64, f64)>) -> (f64, f64, f64) {
    let mut product = 0.0;
    let mut left_square = 0.0;
    let mut right_square = 0.0;
    for (left, right) in pairs {
        product += left * right;
        left_square += left * left;
        right_square += right * right;
    }
    (product, left_square, right_square)
}

fn squared_distance(pairs: impl Iterator<Item = (f64, f64)>) -> f64 {
    pairs.map(|(left, right)| (left - right) * (left - right)).sum()
}

fn floats(vector: &[u8]) -> impl Iterator<Item = f64> {
    vector.as_chunks().0.iter().map(|bytes| f32::from_be_bytes(*bytes).into())
}

/// Whether no element of a vector of floats is infinite or NaN.
pub fn is_finite_vector(vector: &[u8]) -> bool {
    floats(vector).all(f64::is_finite)
}

impl Type {
    /// Whether this is `vector<float, N>`.
    pub fn is_float_vector(&self) -> bool {
        matches!(self.unfrozen(), Self::Vector(of, _) if **of == Self::Float)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Two vectors that lie near one point, at any distance from the origin and from each other.
    fn vectors() -> impl Strategy<Value = [Vec<u8>; 2]> {
        let elements = prop::collection::vec([-1f32..1.0, -1f32..1.0, -1f32..1.0], 1..40);
        (elements, -44..38, -44..38).prop_map(|(elements, offset, spread)| {
            let place = |centre: f32, own: f32| centre * 10f32.powi(offset) + own * 10f32.powi(spread);
            [1, 2].map(|side| elements.iter().flat_map(|of| place(of[0], of[side]).to_be_bytes()).collect())
        })
    }

    proptest! {
        #[test]
        fn no_rank_or_score_exceeds_that_of_its_bound([left, right] in vectors(), looseness in -9..3) {
            let (product, left_square, right_square) = products(floats(&left).zip(floats(&right)));
            let lengths = [left_square.sqrt(), right_square.sqrt()];
            let product_max = product + lengths[0] * lengths[1] * 10f64.powi(looseness);
            for similarity in [Similarity::Cosine, Similarity::DotProduct, Similarity::Euclidean] {
                let rank = similarity.rank(&left, &right);
                let bound = similarity.rank_max(product_max, lengths);
                prop_assert_eq!(bound.is_none(), rank.is_nan());
                if let Some(bound) = bound {
                    prop_assert!(bound >= rank, "{:?}", similarity);
                    prop_assert!(similarity.score_of_rank(bound) >= similarity.score_of_rank(rank), "{:?}", similarity);
                }
            }
        }
    }
}
