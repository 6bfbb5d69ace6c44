//! The `vector` type. Elements of a fixed width are concatenated; the others each have a variable-length size in front.

use super::{Type, vint};
use crate::encoding::Reader;

/// The most elements that a vector type may have.
pub const DIMENSION_MAX: u16 = 8192;

/// The width of the types that drivers serialize without a size. Some fixed-width types, such as `date`, have one.
fn width(ty: &Type) -> Option<usize> {
    match ty.unfrozen() {
        Type::Boolean => Some(1),
        Type::Int | Type::Float => Some(4),
        Type::BigInt | Type::Double | Type::Timestamp => Some(8),
        Type::Uuid | Type::TimeUuid | Type::SignedTimeUuid => Some(16),
        Type::Vector(of, dimension) => Some(width(of)?.saturating_mul(usize::from(*dimension))),
        _ => None,
    }
}

/// The elements of a vector; `None` if it does not have exactly `dimension` of them.
pub fn items<'v>(of: &Type, dimension: u16, bytes: &'v [u8]) -> Option<Vec<&'v [u8]>> {
    let (mut from, width) = (Reader(bytes), width(of));
    let item = |_| {
        let length = width.or_else(|| vint::take(&mut from)?.try_into().ok())?;
        from.take(length)
    };
    let items = (0..dimension).map(item).collect::<Option<_>>()?;
    from.end(items)
}

pub(super) fn build<T: AsRef<[u8]>>(of: &Type, items: &[T]) -> Vec<u8> {
    let (mut out, is_sized) = (Vec::new(), width(of).is_none());
    for item in items {
        if is_sized {
            vint::put(&mut out, item.as_ref().len() as u64);
        }
        out.extend_from_slice(item.as_ref());
    }
    out
}
