//! A replica whose disk stalls holds a bounded part of what the other nodes decide.

use crate::e2e::catch_up::metric;
use crate::e2e::cluster::TempDir;
use crate::e2e::cluster::processes::{Processes, WAIT_TIMEOUT};
use client::{RequestOptions, bytes};
use std::time::Duration;

/// The smallest `[journal] pending_max`.
const PENDING_MAX: u64 = 13 << 20;

/// The journal has each value twice, so these are three times the limit.
const WRITES: u64 = 50;
const VALUE_BYTES: u64 = 400_000;

#[tokio::test]
#[cfg_attr(not(feature = "mutants"), ignore = "needs --features mutants")]
async fn a_replica_refuses_transactions_while_its_journal_is_behind_and_catches_up_later() {
    let mut processes = Processes::prepare_with("stalled-journal", 3, |config| {
        config.client_port.envelope_max = 1 << 20;
        config.limits.txn_max = 512 << 10;
        config.journal.segment_size = PENDING_MAX;
        config.rows.checkpoint_period = Duration::from_millis(500);
    });
    let stalls = TempDir::new("stalls");
    processes.configure(2, |config| config.journal.pending_max = PENDING_MAX);
    processes.surround(2, vec![("ACCORDD_STALLS_IN".to_owned(), stalls.path().display().to_string())]);
    processes.start_all().await;
    let connection = processes.connect(0).await;
    let options = RequestOptions::default();
    for text in [
        "CREATE KEYSPACE k WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3}",
        "CREATE TABLE k.t (id int PRIMARY KEY, s blob)",
    ] {
        connection.query(text, &[], &options).await.expect(text);
    }

    let stall = stalls.path().join("journal");
    std::fs::write(&stall, "").expect("written");
    let values = [bytes(&vec![7; VALUE_BYTES as usize])];
    for id in 0..WRITES {
        let text = format!("UPDATE k.t SET s = ? WHERE id = {id}");
        connection.query(&text, &values, &options).await.expect("two replicas suffice");
    }
    let pending = metric(&processes, 2, "accordd_journal_pending_bytes").await;
    assert!((PENDING_MAX..2 * PENDING_MAX).contains(&pending), "{pending} bytes wait for the journal");

    std::fs::remove_file(stall).expect("removed");
    let has_all_rows = async {
        while metric(&processes, 2, "accordd_row_stored_bytes").await < WRITES * VALUE_BYTES {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(2 * WAIT_TIMEOUT, has_all_rows).await.expect("the replica catches up");
    processes.wait_healthy().await;
}
