//! Changes the rows of a stopped node behind its back, with valid checksums.

use node::LANGUAGE;
use protocol::{Bytes, Entry, Hlc, Key, Token};
use row_store::disk::{RowOptions, RowStore};
use row_store::{Checkpoint, JobRunner, Rows, RowsConfig};
use std::fs;
use std::path::Path;
use std::sync::{Arc, mpsc};

pub(super) struct Damage {
    store: RowStore,
    rows: Rows,
    position: u64,
    schema: cql_txn::Schema,
}

impl Damage {
    pub(super) fn open(data_dir: &Path) -> Self {
        let marker = fs::read(data_dir.join("rows.marker")).unwrap();
        let position = u64::from_be_bytes(marker[12..20].try_into().unwrap());
        let options = RowOptions::new(data_dir, marker[20..52].try_into().unwrap());
        let store = RowStore::open(&options, Arc::new(LANGUAGE), Arc::new(journal::RealDisk)).unwrap();
        let tokens = Token(i64::MIN)..=Token(i64::MAX);
        let rows =
            Rows::new(RowsConfig { format: Arc::new(LANGUAGE), semantics: Arc::new(LANGUAGE), tokens, cache_bytes: 0 });
        let schema = rows.partition(&*store.snapshot(), &cql_txn::schema_key(3)).unwrap();
        Self { store, rows, position, schema: cql_txn::Schema::decode(&schema.0[protocol::SOLE_ENTRY]).unwrap() }
    }

    fn key(&self, table: &str, partition: i32) -> Key {
        let keyspace = &self.schema.keyspaces["k"];
        let table = &keyspace.tables[table];
        Key::new(keyspace.group_of(table), table.id, &partition.to_be_bytes())
    }

    pub(super) fn first_row(&self, table: &str, partition: i32) -> Entry {
        self.rows.partition(&*self.store.snapshot(), &self.key(table, partition)).unwrap().0.pop_first().unwrap()
    }

    pub(super) fn remove_first_row(&mut self, table: &str, partition: i32) -> Entry {
        let (name, value) = self.first_row(table, partition);
        self.rows.outdate(&self.key(table, partition), &name, Hlc(u64::MAX));
        (name, value)
    }

    pub(super) fn add(&mut self, table: &str, partition: i32, row: Entry) {
        self.rows.merge(&self.key(table, partition), &[row]).unwrap();
    }

    /// Flips a bit in the row's last value.
    pub(super) fn change_first_row(&mut self, table: &str, partition: i32) {
        let (name, value) = self.remove_first_row(table, partition);
        let mut value = value.to_vec();
        *value.last_mut().unwrap() ^= 1;
        self.add(table, partition, (name, Bytes::from(value)));
    }

    pub(super) fn save(mut self) {
        let checkpoint = Checkpoint {
            number: 1,
            buffers: vec![self.rows.seal(1)],
            position: self.position,
            horizon: Hlc(0),
            ..Checkpoint::default()
        };
        let (sender, receiver) = mpsc::channel();
        self.store.checkpoint(checkpoint, move |result| sender.send(result).unwrap());
        receiver.recv().unwrap().unwrap();
    }
}
