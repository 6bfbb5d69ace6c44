//! Decodes the command deltas of the journal, and completes them from their [shared records](protocol::shared_record).

use journal::{RecordId, RecordReader, Replayed, Stored, VerifiedLog};
use protocol::shared_record::{Content, Sharing};
use protocol::{Command, CommandDiff, Timestamp, TxnId, codec};
use std::path::Path;

/// What shared records have in place of a store's tag.
pub(super) const SHARED_TAGS: [u16; 2] = [tag_of(Content::Definition), tag_of(Content::Outcome)];

pub(super) const fn tag_of(content: Content) -> u16 {
    match content {
        Content::Definition => 0xfffe,
        Content::Outcome => 0xffff,
    }
}

/// The transaction that a record is about.
pub(super) fn txn_id(id: &RecordId) -> Option<TxnId> {
    Timestamp::from_bytes(id).ok().and_then(TxnId::from_timestamp)
}

/// Reads the deltas of a journal that is not open for writing.
pub(crate) struct DeltaReader<'a> {
    log: &'a VerifiedLog,
    records: RecordReader,
}

impl<'a> DeltaReader<'a> {
    pub(crate) fn new(log: &'a VerifiedLog) -> Self {
        Self { log, records: log.record_reader() }
    }

    /// The transaction and the delta of a store's `record`; `None` for a shared record.
    pub(crate) fn read(&mut self, record: &Replayed) -> Result<Option<(TxnId, CommandDiff)>, String> {
        if SHARED_TAGS.contains(&record.store) {
            return Ok(None);
        }
        let id = txn_id(&record.id).ok_or("a command delta has an invalid transaction id")?;
        let mut diff = codec::decode_diff(id, &record.payload).map_err(|error| error.to_string())?;
        let mut shared = Vec::new();
        for content in diff.lacking() {
            let found = self.records.read(self.log.index(), tag_of(*content), &record.id);
            if let Some(stored) = found.map_err(|error| error.to_string())?.first() {
                shared.push(decode(id, stored)?);
            }
        }
        diff.resolve(&shared);
        Ok(Some((id, diff)))
    }
}

/// Reconstructs a command from its shared records, followed by the deltas of one store.
pub(super) fn fold(id: TxnId, records: &[Stored]) -> Result<Command, String> {
    let mut command = Command::default();
    let mut shared = Vec::new();
    for record in records {
        let mut diff = decode(id, record)?;
        if diff.sharing == Some(Sharing::Shared) {
            shared.push(diff);
        } else {
            diff.resolve(&shared);
            command.fold(&diff);
        }
    }
    Ok(command)
}

fn decode(id: TxnId, record: &Stored) -> Result<CommandDiff, String> {
    record.kind.check_version(record.version, Path::new("journal")).map_err(|error| format!("{id}: {error}"))?;
    codec::decode_diff(id, &record.payload)
        .map_err(|error| format!("{id}: cannot decode a command delta in the journal: {error}"))
}
