//! Encoding primitives for plans, rows, writes and results.

pub use protocol::Reader;

/// Appends a count or length, at most `u32::MAX`.
pub fn put_count(out: &mut Vec<u8>, count: usize) {
    let mut rest = u32::try_from(count).expect("statements, rows and values are bounded far below 4 GiB");
    while rest >= 0x80 {
        out.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}

/// Appends a count and the bytes.
pub fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_count(out, bytes.len());
    out.extend_from_slice(bytes);
}

/// Appends a value that may be null, for [`Reader::nullable`].
pub fn put_nullable(out: &mut Vec<u8>, value: Option<&[u8]>) {
    match value {
        None => out.push(0),
        Some(bytes) => {
            put_count(out, bytes.len() + 1);
            out.extend_from_slice(bytes);
        }
    }
}

/// Appends the bytes if present, in one copy. `extend` over the option would copy them one at a time.
pub fn put_some<const N: usize>(out: &mut Vec<u8>, bytes: Option<&[u8; N]>) {
    if let Some(bytes) = bytes {
        out.extend_from_slice(bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn counts_round_trip_and_arbitrary_bytes_never_panic(count: u32, noise: Vec<u8>) {
            let mut out = Vec::new();
            put_count(&mut out, count as usize);
            let mut reader = Reader(&out);
            prop_assert_eq!(reader.count(), Some(count as usize));
            prop_assert!(reader.is_empty());
            let mut reader = Reader(&noise);
            while reader.count().is_some() && !reader.is_empty() {}
        }
    }

    #[test]
    fn a_padded_count_is_refused() {
        assert_eq!(Reader(&[0x80, 0x00]).count(), None);
        assert_eq!(Reader(&[0xff, 0xff, 0xff, 0xff, 0x1f]).count(), None);
    }

    #[test]
    fn null_and_empty_differ() {
        let mut out = Vec::new();
        put_nullable(&mut out, None);
        put_nullable(&mut out, Some(b""));
        let mut reader = Reader(&out);
        assert_eq!(reader.nullable(), Some(None));
        assert_eq!(reader.nullable(), Some(Some(&b""[..])));
    }
}
