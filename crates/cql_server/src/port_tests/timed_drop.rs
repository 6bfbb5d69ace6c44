//! Schedules of `DROP column USING TIMESTAMP` beside a write of a newer value.
//!
//! The table is empty at first, so the scans need no transaction.

use super::*;
use crate::Backend;

const DROP: &str = "ALTER TABLE k.t DROP c USING TIMESTAMP 1";
const WRITE: &str = "INSERT INTO k.t (a, c) VALUES (1, 7)";
const UNAVAILABLE: i32 = 0x1000;
const WRITE_TIMEOUT: i32 = 0x1100;

async fn until_held(port: &Port, count: usize) {
    while port.node.held() < count {
        yield_now().await;
    }
}

/// Sends a statement on a new connection, and waits until the node holds its first transaction.
async fn begin(port: &Port, text: &str) -> Client {
    let mut client = Client::started(port, 4).await;
    let held = port.node.held();
    port.node.hold();
    client.send(2, opcode::QUERY, &client.query_body(text)).await;
    until_held(port, held + 1).await;
    client
}

fn has_column(port: &Port) -> bool {
    port.node.schema().table("k", "t").expect("the table").column("c").is_some()
}

/// Has a write acknowledged between the first scan and the first change of the schema. Returns the answer to the drop.
async fn overtake(port: &Port) -> Message {
    Client::with_table(port, 4).await;
    let mut dropper = begin(port, DROP).await;
    let mut writer = begin(port, WRITE).await;
    port.node.release_one(1);
    assert_eq!(writer.receive().await.kind(), 1);
    port.node.release();
    dropper.receive().await
}

#[test]
fn a_value_that_is_acknowledged_after_the_first_scan_stops_the_drop() {
    with_port(PortConfig::default(), async |port| {
        assert!(overtake(&port).await.error().1.contains("written after timestamp 1"));
        let mut client = Client::started(&port, 4).await;
        assert!(client.query("SELECT c FROM k.t WHERE a = 1").await.body.ends_with(&7_i64.to_be_bytes()));
        assert_eq!(client.query(WRITE).await.kind(), 1);
    });
}

#[test]
fn a_write_that_ends_after_the_second_scan_is_not_acknowledged() {
    with_port(PortConfig::default(), async |port| {
        let mut client = Client::with_table(&port, 4).await;
        let mut before_drop = begin(&port, WRITE).await;
        let mut after_drop = begin(&port, WRITE).await;
        let mut other_column = begin(&port, "INSERT INTO k.t (a, b, c) VALUES (1, 'b', null)").await;
        let mut dropper = begin(&port, DROP).await;
        port.node.release_one(3);
        until_held(&port, 4).await;
        assert_eq!(client.query(WRITE).await.error().0, UNAVAILABLE);
        port.node.release_one(0);
        port.node.release_one(2);
        assert_eq!(dropper.receive().await.kind(), 5);
        port.node.release();
        assert_eq!(before_drop.receive().await.error().0, WRITE_TIMEOUT);
        assert_eq!(after_drop.receive().await.error().0, WRITE_TIMEOUT);
        assert_eq!(other_column.receive().await.kind(), 1);
        assert_eq!(client.query("ALTER TABLE k.t ADD c bigint").await.kind(), 5);
        assert_eq!(client.query(WRITE).await.kind(), 1);
    });
}

#[test]
fn repeating_an_interrupted_drop_finishes_it() {
    with_port(PortConfig::default(), async |port| {
        let mut client = Client::with_table(&port, 4).await;
        let mut dropper = begin(&port, DROP).await;
        port.node.release_one(0);
        // Neither the last step nor the one that would open the column again gets through.
        for _ in 0..2 {
            port.node.hold();
            until_held(&port, 1).await;
            port.node.drop_held();
        }
        assert_eq!(dropper.receive().await.opcode, opcode::ERROR);
        assert!(client.query(WRITE).await.error().1.contains("repeat it"));
        assert_eq!(client.query(DROP).await.kind(), 5);
        assert!(!has_column(&port));
    });
}

#[test]
fn a_column_stays_unless_the_nodes_confirm_that_it_is_closed() {
    with_port(PortConfig::default(), async |port| {
        let mut client = Client::with_table(&port, 4).await;
        port.node.set_agrees(false);
        assert_eq!(client.query(DROP).await.opcode, opcode::ERROR);
        assert_eq!(client.query(WRITE).await.kind(), 1);
    });
}
