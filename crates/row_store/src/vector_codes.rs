//! Short codes of the vectors in stored rows, from which a search learns which rows are worth reading.
//!
//! A code has each element rounded to 8 bits, and the length of the rounding error. By the Cauchy-Schwarz inequality, that
//! bounds the error of a dot product.

use crate::{Error, key};
use protocol::{HEADER, Span, VectorQuery, paranoid};
use simsimd::SpatialSimilarity;

/// The relative error that a bound allows for the rounding of 64-bit floats, which is far smaller.
const SLACK: f64 = 1e-9;

/// The codes of one column for some rows, in the order of their stored keys.
#[derive(Default)]
pub struct VectorCodes {
    keys: Vec<u8>,
    rows: Vec<CodedRow>,
    /// The elements of all rows.
    rounded: Vec<i8>,
}

#[derive(Clone, Copy)]
struct CodedRow {
    /// The end of its stored key in [`VectorCodes::keys`].
    key_end: usize,
    /// The length of the vector. If it is not finite, the code means nothing and every search reads the row.
    length: f64,
    /// The value of one step of a rounded element, and the length of the difference from the vector.
    scale: f64,
    error: f64,
}

/// Encodes the vectors of the column that a query searches, and compares codes with the query's vector.
pub(crate) struct Coder<'q> {
    pub(crate) query: &'q VectorQuery,
    /// The code of the query's vector.
    own: VectorCodes,
}

impl VectorCodes {
    /// The memory that the codes take, in bytes.
    pub(crate) fn memory(&self) -> usize {
        self.keys.len() + self.rows.len() * size_of::<CodedRow>() + self.rounded.len()
    }

    pub(crate) fn shrink_to_fit(&mut self) {
        self.keys.shrink_to_fit();
        self.rows.shrink_to_fit();
        self.rounded.shrink_to_fit();
    }

    /// The stored key of a row.
    pub(crate) fn key(&self, row: usize) -> &[u8] {
        let start = row.checked_sub(1).map_or(0, |previous| self.rows[previous].key_end);
        &self.keys[start..self.rows[row].key_end]
    }

    /// The rows whose stored keys are in `span`.
    pub(crate) fn rows_in(&self, span: &Span) -> std::ops::Range<usize> {
        let count_below = |bound: &[u8]| {
            let mut rows = 0..self.rows.len();
            while !rows.is_empty() {
                let middle = rows.start.midpoint(rows.end);
                rows = if self.key(middle) < bound { middle + 1..rows.end } else { rows.start..middle };
            }
            rows.start
        };
        count_below(&span.start)..span.end.as_deref().map_or(self.rows.len(), count_below)
    }
}

impl<'q> Coder<'q> {
    pub(crate) fn new(query: &'q VectorQuery) -> Self {
        let coder = Self { query, own: VectorCodes::default() };
        let mut own = VectorCodes::default();
        coder.push(&mut own, &[], query.vector.clone());
        Self { own, ..coder }
    }

    /// Adds a stored entry, unless it is no row or has no vector. An entry without a `value` may have any vector.
    pub(crate) fn add(&self, codes: &mut VectorCodes, stored: &[u8], value: Option<&[u8]>) -> Result<(), Error> {
        let vector = match value {
            Some(value) => (self.query.vector_in)(value, self.query.column),
            None => Some(&[][..]),
        };
        if let Some(vector) = vector
            && key::decode_entry(stored)?.1 != HEADER
        {
            paranoid!(codes.rows.is_empty() || codes.key(codes.rows.len() - 1) < stored, "codes are in key order");
            self.push(codes, stored, self.elements_of(vector));
        }
        Ok(())
    }

    /// A vector of another dimension gets elements that have no code.
    fn elements_of(&self, vector: &[u8]) -> Vec<f64> {
        let (floats, _) = vector.as_chunks();
        if floats.len() != self.query.vector.len() {
            return vec![f64::NAN; self.query.vector.len()];
        }
        floats.iter().map(|bytes| f32::from_be_bytes(*bytes).into()).collect()
    }

    fn push(&self, codes: &mut VectorCodes, stored: &[u8], mut elements: Vec<f64>) {
        codes.keys.extend_from_slice(stored);
        let length = product(&elements, &elements).sqrt();
        let scale = elements.iter().fold(0.0, |largest: f64, element| largest.max(element.abs())) / 127.0;
        let steps = scale.recip();
        for element in &mut elements {
            let rounded = (*element * steps + 0.5f64.copysign(*element)) as i8;
            codes.rounded.push(rounded);
            *element -= f64::from(rounded) * scale;
        }
        let error = product(&elements, &elements).sqrt();
        codes.rows.push(CodedRow { key_end: codes.keys.len(), length, scale, error });
    }

    /// The highest rank that a row can have. `None` if the row is not wanted.
    pub(crate) fn rank_max(&self, codes: &VectorCodes, row: usize) -> Option<f64> {
        let CodedRow { length, scale, error, .. } = codes.rows[row];
        let own = self.own.rows[0];
        if !length.is_finite() {
            return Some(f64::INFINITY);
        }
        let width = self.own.rounded.len();
        let steps = i8::dot(&codes.rounded[row * width..][..width], &self.own.rounded);
        let margin = (length + error) * own.error + (error + SLACK * length) * own.length;
        let product_max = steps.expect("the codes have one width") * scale * own.scale + margin;
        (self.query.rank_max)(product_max, length)
    }

    /// Like [`Self::rank_max`], for the value of an entry that has no code.
    pub(crate) fn rank_max_of_entry(&self, value: &[u8]) -> Option<f64> {
        let elements = self.elements_of((self.query.vector_in)(value, self.query.column)?);
        let length = product(&elements, &elements).sqrt();
        if !length.is_finite() {
            return Some(f64::INFINITY);
        }
        let margin = SLACK * length * self.own.rows[0].length;
        (self.query.rank_max)(product(&elements, &self.query.vector) + margin, length)
    }
}

/// The dot product. Four separate sums let the processor work on several elements at once.
fn product(left: &[f64], right: &[f64]) -> f64 {
    let (left_fours, left_rest) = left.as_chunks::<4>();
    let (right_fours, right_rest) = right.as_chunks::<4>();
    let mut sums = [0.0; 4];
    for (one, other) in left_fours.iter().zip(right_fours) {
        for lane in 0..4 {
            sums[lane] += one[lane] * other[lane];
        }
    }
    sums.into_iter().chain(left_rest.iter().zip(right_rest).map(|(one, other)| one * other)).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn query(vector: &[f32]) -> VectorQuery {
        VectorQuery {
            column: 0,
            vector: vector.iter().map(|element| f64::from(*element)).collect(),
            count: 1,
            vector_in: |value, _| Some(value),
            rank_max: Box::new(|product, _| Some(product)),
        }
    }

    fn vectors() -> impl Strategy<Value = (Vec<f32>, Vec<f32>)> {
        let element = || prop_oneof![-1f32..1.0, prop::num::f32::NORMAL | prop::num::f32::SUBNORMAL, Just(0f32)];
        prop_oneof![
            prop::collection::vec((element(), element()), 1..70),
            prop::collection::vec((-1f32..1.0, -1f32..1.0), 1..400),
        ]
        .prop_map(|pairs| pairs.into_iter().unzip())
    }

    proptest! {
        #[test]
        fn no_product_exceeds_its_bound((stored, asked) in vectors()) {
            let query = query(&asked);
            let coder = Coder::new(&query);
            let value = Vec::from_iter(stored.iter().flat_map(|element| element.to_be_bytes()));
            let mut codes = VectorCodes::default();
            coder.push(&mut codes, b"key", coder.elements_of(&value));
            let exact: f64 = stored.iter().zip(&query.vector).map(|(one, other)| f64::from(*one) * other).sum();
            prop_assert!(coder.rank_max(&codes, 0) >= Some(exact));
            prop_assert!(coder.rank_max_of_entry(&value) >= Some(exact));
        }
    }

    #[test]
    fn a_vector_without_a_code_is_always_read() {
        let query = query(&[1.0]);
        let coder = Coder::new(&query);
        let mut codes = VectorCodes::default();
        for (row, value) in [&f32::INFINITY.to_be_bytes()[..], &f32::NAN.to_be_bytes(), &[]].into_iter().enumerate() {
            coder.push(&mut codes, b"key", coder.elements_of(value));
            assert_eq!([coder.rank_max(&codes, row), coder.rank_max_of_entry(value)], [Some(f64::INFINITY); 2]);
        }
    }
}
