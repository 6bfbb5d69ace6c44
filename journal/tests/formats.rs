//! Pins the bytes of each record kind, and checks that unknown formats are errors. See `docs/internals/formats.md`.

use crate::harness::{OWNER, dir, id, open_log, options, records, segment, write_synced};
use journal::{Batch, Error, FaultDisk, HlcReservation, Inspection, Kind, Marker};

fn with_checksum(body: &[u8]) -> Vec<u8> {
    [body, &crc32fast::hash(body).to_be_bytes()].concat()
}

#[test]
fn record_bytes_are_pinned() {
    let mut batch = Batch::new(&options());
    batch.push(Kind::COMMAND_DELTA, 1, 2, &id(7), b"delta").expect("the record fits");
    HlcReservation { upto: 0x0102_0304_0506_0708 }.push(&mut batch).expect("the record fits");
    batch.push(Kind::NODE_META, 1, 0, &id(0), &[0, 2]).expect("the record fits");
    let pinned = [
        "000000050101000200000000000000000000000000000000000000078d03038f64656c7461",
        "000000080201000000000000000000000000000000000000000000006a9981640102030405060708",
        "00000002040100000000000000000000000000000000000000000000bc0d6fcb0002",
    ];
    assert_eq!(hex::encode(batch.as_bytes()), pinned.concat());
    assert_eq!([Kind::CHECKPOINT_MARKER, Kind::CFK_SNAPSHOT].map(Kind::byte), [3, 0x20]);
}

#[test]
fn unknown_last_record_is_never_a_torn_tail() {
    let unknown = (0..=255).flat_map(|kind| [0, 1, 200].map(|version| (kind, version)));
    for (kind, version) in unknown.filter(|pair| !matches!(pair, (1 | 2 | 4 | 0xff, 1))) {
        let disk = FaultDisk::new(1);
        let mut log = open_log(&disk, &options()).expect("a new log opens").log;
        write_synced(&mut log, &options(), 1, 10).expect("the write succeeds");
        let mut header = [0; 28];
        header[4..6].copy_from_slice(&[kind, version]);
        let bytes = [records(&disk, &log), with_checksum(&header)].concat();
        disk.replace(&segment(1), bytes.clone());
        let damage = Inspection::of(dir(), &*disk.mount()).expect("the read succeeds").damage;
        assert!(matches!(damage[..], [Error::Unknown { .. }]), "kind {kind}, version {version}: {damage:?}");
        let replayed = open_log(&disk, &options()).and_then(|mut opened| {
            opened
                .replay
                .try_for_each(|record| record.and_then(|record| record.kind.check_version(record.version, dir())))
        });
        assert!(matches!(replayed, Err(Error::Unknown { .. })), "kind {kind}, version {version}: {replayed:?}");
        assert_eq!(disk.contents(&segment(1)), Some(bytes));
    }
}

#[test]
fn unknown_marker_formats_are_errors() {
    for format in [0, 5] {
        let disk = FaultDisk::new(1);
        let marker = |magic: &[u8]| with_checksum(&[magic, &[0, 0, 0, format], b"another layout"].concat());
        disk.replace(&dir().join("closed.mark"), marker(b"accordE\n"));
        assert!(matches!(open_log(&disk, &options()), Err(Error::Unknown { what: "shutdown marker format", .. })));
        disk.replace(&dir().join("rows.marker"), marker(b"accordM\n"));
        let read = Marker::new(dir(), OWNER).read(&*disk.mount());
        assert!(matches!(read, Err(Error::Unknown { .. })), "{read:?}");
    }
}
