//! The types that a column can change to without a rewrite. Its stored values keep the width that they were written with.

use crate::Type;
use crate::number::{float, integer, put_double};
use crate::overflow::integer_width;
use std::borrow::Cow;

impl Type {
    /// Whether `wider` is another type that has every value of this one.
    pub fn widens_to(&self, wider: &Self) -> bool {
        match (self, wider) {
            (Self::Counter, _) | (_, Self::Counter) => false,
            (Self::Float, Self::Double) | (Self::Ascii, Self::Text) => true,
            (Self::TimeUuid | Self::SignedTimeUuid, Self::Uuid) => true,
            _ => integer_width(self).zip(integer_width(wider)).is_some_and(|(own, other)| own < other),
        }
    }

    /// The size of each value that is not empty, if widening can change that.
    #[inline]
    pub fn number_width(&self) -> Option<usize> {
        match self {
            Self::Float => Some(4),
            Self::Double => Some(8),
            _ => integer_width(self),
        }
    }

    /// A stored value as one of this type. It is returned as it is unless it was written before its column was widened.
    #[inline]
    pub fn widened<'v>(&self, stored: &'v [u8]) -> Cow<'v, [u8]> {
        match (self.number_width(), stored.len()) {
            (Some(8), 4) if *self == Self::Double => put_double(float(stored).into()).into(),
            (Some(width), narrow @ (1 | 2 | 4)) if narrow < width => {
                integer(stored).to_be_bytes()[8 - width..].to_vec().into()
            }
            _ => Cow::Borrowed(stored),
        }
    }

    /// Whether a stored value was written after its column was widened beyond this type.
    #[inline]
    pub fn is_narrower_than(&self, stored: &[u8]) -> bool {
        self.number_width().is_some_and(|width| width < stored.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_narrow_value_keeps_its_number() {
        assert_eq!(*Type::BigInt.widened(&(-2i32).to_be_bytes()), (-2i64).to_be_bytes());
        assert_eq!(*Type::Int.widened(&i8::MIN.to_be_bytes()), (-128i32).to_be_bytes());
        assert_eq!(*Type::SmallInt.widened(&[0x7f]), [0, 0x7f]);
        assert_eq!(*Type::Double.widened(&1.5f32.to_be_bytes()), 1.5f64.to_be_bytes());
        assert!(Type::BigInt.widened(&[]).is_empty() && Type::Text.widened(b"ab").len() == 2);
    }
}
