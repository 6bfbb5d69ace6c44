//! List-append transactions for the simulator: each reads lists and appends its own number.
//!
//! A read reveals exactly which writes preceded it, so the history checker can detect every anomaly.

use protocol::bundle::{self, Bundle, Bundling};
use protocol::{
    Blob, Bytes, Entry, Execution, Key, MemoryPartition, PartitionReader, RangeReader, RowFormat, Semantics, Span,
    TableId, Timestamp, TxnId, UnknownFormat,
};

/// Kind byte of a body. CQL has no such kind.
pub(crate) const BODY: u8 = 65;
/// Kind byte of a result.
const RESULT: u8 = 2;

/// What a transaction does: which keys it reads, and to which it appends its number.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Operation {
    /// The number of the transaction, unique in the run.
    pub(crate) number: u32,
    /// Bit set of the keys to read.
    pub(crate) reads: u8,
    /// Bit set of the keys to append to.
    pub(crate) appends: u8,
}

/// The result of one read: the key number and its list.
pub(crate) type Observation = (u32, Vec<u32>);

/// Returns the id of the only table.
pub(crate) fn table() -> TableId {
    TableId(1)
}

/// Returns the key whose partition key is `number`.
pub(crate) fn key_of(number: u32, options: &crate::Options) -> Key {
    let token = options.token_of(number);
    Key::with_token(options.group(), token, table(), &[number as u8])
}

pub(crate) fn number_of(key: &Key) -> u32 {
    key.partition.first().copied().map_or(0, u32::from)
}

impl Operation {
    pub(crate) fn to_body(&self) -> Blob {
        let mut bytes = self.number.to_be_bytes().to_vec();
        bytes.extend([self.reads, self.appends]);
        Blob { kind: BODY, version: 1, bytes: Bytes::from(bytes) }
    }

    fn of_body(body: &Blob) -> Self {
        let bytes = &body.bytes;
        Self {
            number: u32::from_be_bytes([bytes[0], bytes[1], bytes[2], bytes[3]]),
            reads: bytes[4],
            appends: bytes[5],
        }
    }
}

pub(crate) fn decode_list(bytes: &[u8]) -> Vec<u32> {
    bytes.as_chunks::<4>().0.iter().map(|four| u32::from_be_bytes(*four)).collect()
}

/// Decodes the read results of a transaction, or of all members of a bundle.
pub(crate) fn observations(result: &Blob) -> Vec<Observation> {
    if result.kind == bundle::KIND {
        return bundle::results(result).iter().flatten().flat_map(observations).collect();
    }
    let mut rest: &[u8] = &result.bytes;
    let mut observed = Vec::new();
    while let [key, l0, l1, tail @ ..] = rest {
        let length = usize::from(u16::from_be_bytes([*l0, *l1])).min(tail.len());
        observed.push((u32::from(*key), decode_list(&tail[..length])));
        rest = &tail[length..];
    }
    observed
}

/// List-append, as a [`Semantics`].
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ListAppend;

impl Semantics for ListAppend {
    fn read(&self, body: &Blob, key: &Key, rows: &mut dyn PartitionReader, at: Timestamp) -> Vec<u8> {
        if let Some(bundle) = Bundle::open(body) {
            return bundle.reader(self, at)(key, rows);
        }
        let mut list = Vec::new();
        if Operation::of_body(body).reads >> number_of(key) & 1 == 1 {
            rows.scan(&Span { start: Bytes::copy_of(&[0]), end: None }, false, &mut |_, number| {
                list.extend_from_slice(number);
                true
            });
        }
        list
    }

    fn range_reader<'a>(&'a self, body: &'a Blob, at: Timestamp) -> Option<Box<dyn RangeReader + 'a>> {
        Some(Box::new(ListReader { body, at, out: Vec::new() }))
    }

    fn is_blind(&self, body: &Blob) -> bool {
        Bundle::open(body).map_or_else(|| Operation::of_body(body).reads == 0, |bundle| bundle.is_blind(self))
    }

    fn bundling(&self, body: &Blob) -> Bundling {
        if Operation::of_body(body).number % 8 == 7 { Bundling::Apart } else { Bundling::Shared }
    }

    fn read_after(&self, body: &Blob, key: &Key, data: &[u8], write: &[u8]) -> Option<Vec<u8>> {
        let is_read = Operation::of_body(body).reads >> number_of(key) & 1 == 1;
        Some(if is_read { [data, write].concat() } else { Vec::new() })
    }

    /// A bundle appends at most two numbers to a list, so that some members are deferred.
    fn compose(&self, _body: &Blob, first: &[u8], second: &[u8]) -> Option<Vec<u8>> {
        (first.len() < 8).then(|| [first, second].concat())
    }

    fn execute(&self, body: &Blob, id: TxnId, at: Timestamp, data: &[(Key, Bytes)]) -> Execution {
        if let Some(bundle) = Bundle::open(body) {
            return bundle.execute(self, id, at, data);
        }
        let operation = Operation::of_body(body);
        let mut result = Vec::new();
        let mut writes = Vec::new();
        for (key, list) in data {
            let number = number_of(key);
            if operation.reads >> number & 1 == 1 {
                result.push(number as u8);
                result.extend((list.len() as u16).to_be_bytes());
                result.extend_from_slice(list);
            }
            if operation.appends >> number & 1 == 1 {
                writes.push((key.clone(), Bytes::copy_of(&operation.number.to_be_bytes())));
            }
        }
        Execution { writes, result: Blob { kind: RESULT, version: 1, bytes: Bytes::from(result) } }
    }
}

/// Collects the results of reading each list, for [`observations`].
struct ListReader<'a> {
    body: &'a Blob,
    at: Timestamp,
    out: Vec<u8>,
}

impl RangeReader for ListReader<'_> {
    fn read(&mut self, key: &Key, rows: &mut dyn PartitionReader) -> bool {
        let data = [(key.clone(), ListAppend.read(self.body, key, rows, self.at).into())];
        self.out.extend_from_slice(&ListAppend.execute(self.body, TxnId::NONE, self.at, &data).result.bytes);
        true
    }

    fn size(&self) -> usize {
        self.out.len()
    }

    fn take(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.out)
    }
}

/// Each element is an entry, named after its execution time.
impl RowFormat for ListAppend {
    fn entries(&self, _: TableId, at: Timestamp, write: &[u8]) -> Result<Vec<Entry>, UnknownFormat> {
        Ok(vec![(Bytes::copy_of(&at.to_bytes()), Bytes::copy_of(write))])
    }

    fn split(&self, _: TableId, _: &[u8]) -> Result<Vec<Entry>, UnknownFormat> {
        Err(UnknownFormat("a list that is stored as one value".to_owned()))
    }

    fn merge(&self, _: TableId, _: &[u8], one: &[u8], other: &[u8]) -> Result<Bytes, UnknownFormat> {
        Ok(Bytes::copy_of(one.max(other)))
    }

    fn values_before(&self, table: TableId, name: &[u8], value: &Bytes, before: protocol::Hlc) -> Option<Bytes> {
        self.written_from(table, name, value, before).is_none().then(|| value.clone())
    }

    /// No element is ever deleted, but this way the checkers notice one that is wrongly taken for outdated.
    fn written_from(&self, _: TableId, name: &[u8], value: &Bytes, floor: protocol::Hlc) -> Option<Bytes> {
        let at = Timestamp::from_bytes(name.first_chunk()?).ok()?;
        (at.hlc() >= floor).then(|| value.clone())
    }
}

/// The list that a stored partition holds.
pub(crate) fn stored_list(partition: &MemoryPartition) -> Vec<u32> {
    partition.0.values().flat_map(|number| decode_list(number)).collect()
}
