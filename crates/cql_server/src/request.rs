//! Decodes envelope bodies into requests.
//!
//! A request borrows from its body. Trailing bytes are a protocol error.

use crate::backend::QuorumOptions;
use crate::batch::Batch;
use crate::envelope::{Header, flag, opcode};
use crate::error::Error;
use crate::payload::{self, RequestOptions};
use crate::wire::Reader;
use cql_txn::{Page, Value};
use smallvec::SmallVec;

/// Values of one statement, in the order of the request.
pub(crate) type Values<'a> = SmallVec<Value<'a>, 8>;

/// A decoded request message.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Request<'a> {
    Options,
    Startup(Vec<(&'a str, &'a str)>),
    Register(Vec<&'a str>),
    Query { text: &'a str, parameters: Parameters<'a> },
    Prepare { text: &'a str, keyspace: Option<&'a str> },
    Execute { id: &'a [u8], result_metadata_id: Option<&'a [u8]>, parameters: Parameters<'a> },
    Batch(Batch<'a>),
    AuthResponse(&'a [u8]),
    Extension(&'a [u8]),
}

/// The query parameters of QUERY, EXECUTE and BATCH.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Parameters<'a> {
    pub(crate) values: Values<'a>,
    /// Names of the values, one each, if the request named them.
    pub(crate) names: Option<Vec<&'a str>>,
    pub(crate) skip_metadata: bool,
    pub(crate) keyspace: Option<&'a str>,
    pub(crate) page: Page<'a>,
    pub(crate) quorum: QuorumOptions,
    /// Whether the request sets `now_in_seconds`, which the node does not follow.
    pub(crate) sets_now: bool,
    /// The state of an interactive transaction, from the custom payload.
    pub(crate) transaction: Option<&'a [u8]>,
}

const VALUES: u32 = 0x01;
const SKIP_METADATA: u32 = 0x02;
const PAGE_SIZE: u32 = 0x04;
const PAGING_STATE: u32 = 0x08;
const SERIAL_CONSISTENCY: u32 = 0x10;
const TIMESTAMP: u32 = 0x20;
const NAMES: u32 = 0x40;
const KEYSPACE: u32 = 0x80;
const NOW_IN_SECONDS: u32 = 0x100;
const CONSISTENCY_MAX: u16 = 10;
const PREPARE_KEYSPACE: u32 = 0x01;

impl<'a> Request<'a> {
    /// Decodes a request body and the options in its custom payload.
    pub(crate) fn decode(header: &Header, body: &'a [u8]) -> Result<(Self, RequestOptions), Error> {
        if header.flags & flag::COMPRESSED != 0 && header.version < 5 {
            return Err(Error::Protocol("compressed message, but no compression was agreed on in STARTUP".into()));
        }
        let mut reader = Reader::new(body);
        let has_payload = header.flags & flag::PAYLOAD != 0;
        let (mut asked, transaction) = if has_payload { payload::read(&mut reader)? } else { Default::default() };
        asked.session = header.flags & flag::TRACING != 0;
        let mut request = Self::decode_message(header, &mut reader)?;
        if has_payload
            && let Self::Query { parameters, .. }
            | Self::Execute { parameters, .. }
            | Self::Batch(Batch { parameters, .. }) = &mut request
        {
            parameters.transaction = transaction;
        }
        if !reader.is_empty() {
            let left = reader.rest().len();
            return Err(Error::Protocol(format!(
                "{left} unexpected bytes follow the message with opcode {:#04x}",
                header.opcode
            )));
        }
        Ok((request, asked))
    }

    fn decode_message(header: &Header, reader: &mut Reader<'a>) -> Result<Self, Error> {
        let version = header.version;
        Ok(match header.opcode {
            opcode::OPTIONS => Self::Options,
            opcode::STARTUP => Self::Startup(reader.string_map("STARTUP options")?),
            opcode::REGISTER => Self::Register(reader.string_list("REGISTER event types")?),
            opcode::QUERY => {
                let text = reader.long_string("QUERY text")?;
                Self::Query { text, parameters: Parameters::decode(reader, version)? }
            }
            opcode::PREPARE => {
                let text = reader.long_string("PREPARE text")?;
                let flags = if version >= 5 { reader.i32("PREPARE flags")? as u32 } else { 0 };
                if flags & !PREPARE_KEYSPACE != 0 {
                    return Err(Error::Protocol(format!("PREPARE flags {flags:#x}: only 0x1 (keyspace) is known")));
                }
                let named = flags & PREPARE_KEYSPACE != 0;
                let keyspace = if named { Some(reader.string("PREPARE keyspace")?) } else { None };
                Self::Prepare { text, keyspace }
            }
            opcode::EXECUTE => {
                let id = reader.short_bytes("EXECUTE statement id")?;
                let result_metadata_id =
                    if version >= 5 { Some(reader.short_bytes("EXECUTE result metadata id")?) } else { None };
                Self::Execute { id, result_metadata_id, parameters: Parameters::decode(reader, version)? }
            }
            opcode::BATCH => Self::Batch(Batch::decode(reader, version)?),
            opcode::AUTH_RESPONSE => Self::AuthResponse(reader.bytes("AUTH_RESPONSE token")?.unwrap_or_default()),
            opcode::EXTENSION => Self::Extension(reader.bytes("extension request")?.unwrap_or_default()),
            other => return Err(Error::Protocol(format!("opcode {other:#04x} is not a request"))),
        })
    }
}

impl<'a> Parameters<'a> {
    pub(crate) fn decode(reader: &mut Reader<'a>, version: u8) -> Result<Self, Error> {
        let consistency = reader.u16("consistency")?;
        if consistency > CONSISTENCY_MAX {
            return Err(Error::Protocol(format!("unknown consistency {consistency:#06x}")));
        }
        let flags = if version >= 5 { reader.i32("query flags")? as u32 } else { reader.u8("query flags")?.into() };
        let known = if version >= 5 { 2 * NOW_IN_SECONDS - 1 } else { KEYSPACE - 1 };
        if flags & !known != 0 {
            return Err(Error::Protocol(format!("query flags {flags:#x}: unknown in version {version}")));
        }
        let mut parameters = Self { skip_metadata: flags & SKIP_METADATA != 0, ..Self::default() };
        parameters.quorum.consistency = consistency;
        if flags & VALUES != 0 {
            parameters.decode_values(reader, flags & NAMES != 0)?;
        }
        if flags & PAGE_SIZE != 0 {
            let size = reader.i32("page size")?;
            parameters.page.size = u32::try_from(size).ok().filter(|size| *size > 0);
        }
        if flags & PAGING_STATE != 0 {
            parameters.page.state = reader.bytes("paging state")?;
        }
        if flags & SERIAL_CONSISTENCY != 0 {
            parameters.quorum.serial = Some(reader.u16("serial consistency")?);
        }
        parameters.quorum.timestamp = (flags & TIMESTAMP != 0).then(|| reader.i64("timestamp")).transpose()?;
        if parameters.quorum.timestamp.is_some_and(|timestamp| timestamp < 0) {
            return Err(Error::Invalid("timestamp of the request is negative".into()));
        }
        if flags & KEYSPACE != 0 {
            parameters.keyspace = Some(reader.string("keyspace")?);
        }
        if flags & NOW_IN_SECONDS != 0 {
            reader.i32("now in seconds")?;
            parameters.sets_now = true;
        }
        Ok(parameters)
    }

    fn decode_values(&mut self, reader: &mut Reader<'a>, named: bool) -> Result<(), Error> {
        let mut names = Vec::new();
        for _ in 0..reader.u16("number of values")? {
            if named {
                names.push(reader.string("name of a value")?);
            }
            self.values.push(crate::wire::bound_value(reader)?);
        }
        self.names = named.then_some(names);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::Put;
    use proptest::prelude::*;

    fn header(version: u8, opcode: u8) -> Header {
        Header { version, flags: 0, stream: 1, opcode, body_len: 0 }
    }

    fn decode(version: u8, opcode: u8, body: &[u8]) -> Result<Request<'_>, Error> {
        Request::decode(&header(version, opcode), body).map(|(request, _)| request)
    }

    fn query(flags: &[u8], fields: &[u8]) -> Vec<u8> {
        let mut body = vec![0, 0, 0, 1, b'q', 0, 1];
        body.extend_from_slice(flags);
        body.extend_from_slice(fields);
        body
    }

    #[test]
    fn fields_follow_in_the_order_of_their_flags() {
        let mut fields = vec![0, 2, 0, 0, 0, 1, 7, 0xff, 0xff, 0xff, 0xff];
        fields.put_i32(5000);
        fields.put_u16(8);
        fields.extend_from_slice(&9i64.to_be_bytes());
        let body = query(&[0x37], &fields);
        let Ok(Request::Query { text: "q", parameters }) = decode(4, opcode::QUERY, &body) else { panic!("refused") };
        assert_eq!(parameters.values[..], [Value::Bytes(&[7]), Value::Null]);
        assert!(parameters.skip_metadata && parameters.keyspace.is_none());
    }

    #[test]
    fn a_query_keyspace_requires_version_five() {
        let body = query(&[0, 0, 0, 0x80], &[0, 1, b'k']);
        let Ok(Request::Query { parameters, .. }) = decode(5, opcode::QUERY, &body) else { panic!("refused") };
        assert_eq!(parameters.keyspace, Some("k"));
        assert!(decode(4, opcode::QUERY, &query(&[0x80], &[0, 1, b'k'])).is_err());
    }

    #[test]
    fn names_come_before_their_values() {
        let body = query(&[0x41], &[0, 1, 0, 1, b'a', 0xff, 0xff, 0xff, 0xfe]);
        let Ok(Request::Query { parameters, .. }) = decode(4, opcode::QUERY, &body) else { panic!("refused") };
        assert_eq!(parameters.names, Some(vec!["a"]));
        assert_eq!(parameters.values[..], [Value::NotSet]);
    }

    #[test]
    fn truncated_messages_and_trailing_bytes_are_refused() {
        let whole = query(&[0x01], &[0, 1, 0, 0, 0, 2, 1, 2]);
        assert!(decode(4, opcode::QUERY, &whole).is_ok());
        for len in 0..whole.len() {
            assert!(matches!(decode(4, opcode::QUERY, &whole[..len]), Err(Error::Protocol(_))), "{len}");
        }
        let tailed = [&whole[..], &[0]].concat();
        assert!(matches!(decode(4, opcode::QUERY, &tailed), Err(Error::Protocol(_))));
    }

    #[test]
    fn compressed_body_is_refused_in_version_four() {
        let compressed = Header { flags: flag::COMPRESSED, ..header(4, opcode::OPTIONS) };
        assert!(Request::decode(&compressed, &[]).is_err());
    }

    proptest! {
        #[test]
        fn garbage_never_panics(version in 4u8..=5, opcode in 0u8..=0x10, flags: u8, body in any::<Vec<u8>>()) {
            let _ = Request::decode(&Header { version, flags, stream: 0, opcode, body_len: body.len() }, &body);
        }
    }
}
