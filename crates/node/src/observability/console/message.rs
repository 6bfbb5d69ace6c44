//! The messages by which a console asks the other nodes for their reports.
//!
//! ```text
//! request   0xde 1 | 0 | page u8 | number u64 | 1 if the console has asked its viewer for a login, else 0
//! reply     0xde 1 | 1 | page u8 | number u64 | a JSON object with "report" or "error"
//! ```

use super::report::Page;
use protocol::message::Service;

/// The kind and version bytes that start these messages on a peer link.
pub(crate) const CONSOLE_PREFIX: [u8; 2] = Service::Console.prefix(1);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Message<'a> {
    pub(super) page: Page,
    /// A reply repeats that of its request.
    pub(super) number: u64,
    pub(super) body: Body<'a>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Body<'a> {
    Request { has_login: bool },
    Reply(&'a [u8]),
}

impl<'a> Message<'a> {
    pub(super) fn encode(&self) -> Vec<u8> {
        let (kind, rest): (u8, &[u8]) = match self.body {
            Body::Request { has_login: false } => (0, &[0]),
            Body::Request { has_login: true } => (0, &[1]),
            Body::Reply(json) => (1, json),
        };
        [&CONSOLE_PREFIX[..], &[kind, self.page as u8], &self.number.to_be_bytes(), rest].concat()
    }

    pub(super) fn decode(bytes: &'a [u8]) -> Option<Self> {
        let ([kind, page], rest) = bytes.strip_prefix(&CONSOLE_PREFIX)?.split_first_chunk()?;
        let (number, rest) = rest.split_first_chunk()?;
        let body = match (kind, rest) {
            (0, [flag @ (0 | 1)]) => Body::Request { has_login: *flag == 1 },
            (1, json) => Body::Reply(json),
            _ => return None,
        };
        Some(Self { page: Page::ALL.get(usize::from(*page))?.0, number: u64::from_be_bytes(*number), body })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_are_pinned_and_others_are_refused() {
        let request = Message { page: Page::Tables, number: 258, body: Body::Request { has_login: true } };
        let pinned = b"\xde\x01\0\x04\0\0\0\0\0\0\x01\x02\x01";
        assert_eq!(request.encode(), pinned);
        assert_eq!(Message::decode(pinned), Some(request));
        assert!((0..pinned.len()).all(|end| Message::decode(&pinned[..end]).is_none()));
        assert_eq!(Message::decode(b"\xde\x01\0\x06\0\0\0\0\0\0\x01\x02\x01"), None);
        for (number, (page, _)) in (0..).zip(Page::ALL) {
            let reply = Message { page, number: 3, body: Body::Reply(b"{}") };
            assert_eq!(reply.encode(), [0xde, 1, 1, number, 0, 0, 0, 0, 0, 0, 0, 3, b'{', b'}']);
            assert_eq!(Message::decode(&reply.encode()), Some(reply));
        }
    }
}
