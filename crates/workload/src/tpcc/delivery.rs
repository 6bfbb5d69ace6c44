//! Delivery (clause 2.7.4): one transaction, in which the oldest new order of each district gives all other keys.

use client::{Response, int};

use super::schema::{DISTRICTS, LINES_MAX, LINES_MIN};
use super::terminal::{Cql, Stop, Terminal, first_row, now};

pub(super) async fn run(terminal: &Terminal<'_>, w_id: i32, carrier: i32) -> Result<Response, Stop> {
    let response = terminal.send(statement(terminal.keyspace, w_id, carrier)).await?;
    let delivered = first_row(&response)?;
    let skipped = (0..DISTRICTS as usize).filter(|position| delivered.bytes(*position).is_none()).count();
    terminal.count(|counts| counts.skipped_districts += skipped as u64);
    Ok(response)
}

fn statement(ks: &str, w_id: i32, carrier: i32) -> Cql {
    let mut cql = Cql::begin();
    for d in 1..=DISTRICTS {
        cql.add(
            format_args!("LET n{d} = (SELECT * FROM {ks}.new_order WHERE w_id = ? AND d_id = {d} LIMIT 1);"),
            [int(w_id)],
        );
    }
    let numbers = Vec::from_iter((1..=DISTRICTS).map(|d| format!("n{d}.o_id")));
    cql.add(format_args!("SELECT {};", numbers.join(", ")), []);
    let date = now();
    for d in 1..=DISTRICTS {
        let order = format!("w_id = ? AND d_id = {d} AND o_id = n{d}.o_id");
        cql.add(format_args!("IF n{d} IS NOT NULL THEN DELETE FROM {ks}.new_order WHERE {order};"), [int(w_id)]);
        cql.add(format_args!("UPDATE {ks}.orders SET o_carrier_id = ? WHERE {order};"), [carrier, w_id].map(int));
        cql.add(
            format_args!(
                "UPDATE {ks}.customer SET c_balance += n{d}.no_amount, c_delivery_cnt += 1 \
                 WHERE w_id = ? AND d_id = {d} AND c_id = n{d}.no_c_id;"
            ),
            [int(w_id)],
        );
        // An UPDATE names one row, and would create a line that the order does not have.
        for number in 1..=LINES_MAX {
            if number > LINES_MIN {
                cql.add(format_args!("IF n{d}.no_ol_cnt >= {number} THEN"), []);
            }
            cql.add(
                format_args!("UPDATE {ks}.order_line SET ol_delivery_d = ? WHERE {order} AND ol_number = {number};"),
                [date.clone(), int(w_id)],
            );
            if number > LINES_MIN {
                cql.end_if();
            }
        }
        cql.end_if();
    }
    cql.commit()
}
