//! Encodings. Messages are MessagePack. Bytes that are hashed or signed have fixed big-endian layouts instead, because
//! MessagePack has several encodings of one value.

use serde::{Deserialize, Serialize};

/// Deeper than any valid message.
const DEPTH_MAX: usize = 16;

/// Appends `value` as MessagePack.
pub fn encode(value: &impl Serialize, out: &mut Vec<u8>) {
    rmp_serde::encode::write(out, value).expect("encoding into a vector cannot fail");
}

/// `value` as MessagePack.
pub fn encoded(value: &impl Serialize) -> Vec<u8> {
    let mut out = Vec::with_capacity(256);
    encode(value, &mut out);
    out
}

/// Decodes one MessagePack value.
pub fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Option<T> {
    let mut deserializer = rmp_serde::Deserializer::from_read_ref(bytes);
    deserializer.set_max_depth(DEPTH_MAX);
    T::deserialize(&mut deserializer).ok()
}

/// The bytes that follow the first MessagePack value.
pub(crate) fn after_value(mut bytes: &[u8]) -> Option<&[u8]> {
    let mut deserializer = rmp_serde::Deserializer::new(&mut bytes);
    deserializer.set_max_depth(DEPTH_MAX);
    serde::de::IgnoredAny::deserialize(&mut deserializer).ok()?;
    Some(bytes)
}

/// Appends a length and the bytes.
pub(crate) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    out.extend_from_slice(&length(bytes));
    out.extend_from_slice(bytes);
}

pub(crate) fn length(bytes: &[u8]) -> [u8; 4] {
    u32::try_from(bytes.len()).expect("messages are far below 4 GiB").to_be_bytes()
}
