//! The variable-length integers of the native protocol: the leading one bits of the first byte count the bytes after it.

use crate::encoding::Reader;

pub(super) fn put(out: &mut Vec<u8>, number: u64) {
    let extra = ((63 - (number | 1).leading_zeros()) / 7).min(8) as usize;
    let bytes = u128::from(number).to_be_bytes();
    out.push(bytes[15 - extra] | !(0xff_u16 >> extra) as u8);
    out.extend_from_slice(&bytes[16 - extra..]);
}

pub(super) fn take(from: &mut Reader<'_>) -> Option<u64> {
    let first = from.u8()?;
    let extra = first.leading_ones() as usize;
    let high = u64::from(first) & 0xff >> extra;
    Some(from.take(extra)?.iter().fold(high, |number, byte| number << 8 | u64::from(*byte)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_at_each_width_round_trip() {
        for bits in 0..64 {
            for number in [(1u64 << bits) - 1, 1 << bits, u64::MAX >> bits] {
                let mut out = Vec::new();
                put(&mut out, number);
                let mut from = Reader(&out);
                assert_eq!((take(&mut from), from.is_empty()), (Some(number), true));
            }
        }
        let mut out = Vec::new();
        put(&mut out, 256_000);
        assert_eq!(out, [0xc3, 0xe8, 0x00]);
    }
}
