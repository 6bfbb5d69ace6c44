//! What the row store needs to know of a vector search, so that it can skip the rows that cannot be among the nearest.

/// A search for the rows with the highest ranks. A rank depends only on the dot product with the query's vector and on the
/// length of the row's vector, and rises with that product.
pub struct VectorQuery {
    /// The id of the column.
    pub column: u16,
    /// The elements of the query's vector, which are finite.
    pub vector: Vec<f64>,
    /// The number of rows that the search returns.
    pub count: usize,
    /// Finds the big-endian floats of a column in the value of a row's entry, even if they are deleted or expired.
    pub vector_in: fn(&[u8], u16) -> Option<&[u8]>,
    /// An upper bound of the rank, given one of the product, and the length. `None` if no such row is wanted.
    pub rank_max: Box<dyn Fn(f64, f64) -> Option<f64>>,
}

/// What a vector search makes of one row.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Ranked {
    /// The row exists, passes the filters and has this rank.
    Selected(f64),
    /// The search does not return the row.
    Rejected,
    /// The row's partition needs a read of its own.
    Unknown,
}
