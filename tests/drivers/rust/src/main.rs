//! Runs SimpleBank transfers through the `scylla` driver, with its defaults and with each compression. Started by run.py.

use futures::TryStreamExt;
use scylla::client::session_builder::SessionBuilder;
use scylla::client::{Compression, session::Session};
use std::error::Error;

const CUSTOMERS: i64 = 20;
const BALANCE: i64 = 100;
const TRANSFER: &str = "BEGIN TRANSACTION
    LET source = (SELECT balance FROM shop.accounts WHERE id = ? AND kind = ?);
    SELECT source.balance;
    IF source.balance >= ? THEN
        UPDATE shop.accounts SET balance -= ? WHERE id = ? AND kind = ?;
        UPDATE shop.accounts SET balance += ? WHERE id = ? AND kind = ?;
    END IF
COMMIT TRANSACTION";

async fn bank(session: &Session, kind: &str) -> Result<(), Box<dyn Error>> {
    let open = session.prepare("INSERT INTO shop.accounts (id, kind, balance) VALUES (?, ?, ?)").await?;
    for id in 0..CUSTOMERS {
        session.execute_unpaged(&open, (id, kind, BALANCE)).await?;
    }
    let transfer = &session.prepare(TRANSFER).await?;
    let send = async |from: i64| {
        let mut applied = Vec::new();
        for step in 1..=10 {
            let (to, amount) = ((from + step) % CUSTOMERS, (from * 7 + step * 13) % 90);
            let values = (from, kind, amount, amount, from, kind, amount, to, kind);
            let (before,) =
                session.execute_unpaged(transfer, values).await?.into_rows_result()?.single_row::<(i64,)>()?;
            applied.extend((before >= amount).then_some((from, to, amount)));
        }
        Ok::<_, Box<dyn Error>>(applied)
    };
    let mut expected = vec![BALANCE; CUSTOMERS as usize];
    for (from, to, amount) in futures::future::try_join_all((0..CUSTOMERS).map(send)).await?.concat() {
        expected[from as usize] -= amount;
        expected[to as usize] += amount;
    }
    let scan =
        session.query_iter("SELECT id, balance FROM shop.accounts WHERE kind = ? ALLOW FILTERING", (kind,)).await?;
    let mut rows: Vec<_> = scan.rows_stream::<(i64, i64)>()?.try_collect().await?;
    rows.sort_unstable();
    assert!(expected.iter().all(|balance| *balance >= 0) && expected.iter().any(|balance| *balance != BALANCE));
    assert_eq!(rows, (0..).zip(expected).collect::<Vec<_>>());
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let contact = format!("{}:{}", std::env::var("ACCORDD_HOST")?, std::env::var("ACCORDD_PORT")?);
    for compression in [None, Some(Compression::Lz4), Some(Compression::Snappy)] {
        let session = SessionBuilder::new().known_node(&contact).compression(compression).build().await?;
        assert_eq!(session.get_cluster_state().get_nodes_info().len(), 3);
        bank(&session, &format!("{compression:?}")).await?;
    }
    Ok(())
}
