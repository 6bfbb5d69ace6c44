//! The transactions that only read: Order-Status (clause 2.6.2) and Stock-Level (clause 2.8.2).

use std::collections::BTreeSet;

use client::{Response, Row, int};

use super::input::{Customer, District};
use super::population::list;
use super::schema::LINES_MAX;
use super::terminal::{Cql, Stop, Terminal, first_row, required, rows};

/// How many columns of Order-Status describe the order, and how many each line.
const ORDER_COLUMNS: usize = 9;
const LINE_COLUMNS: usize = 5;

/// Stock-Level examines this many of a district's latest orders.
const RECENT_ORDERS: i32 = 20;

/// One transaction, in which the customer gives the key of the order and its lines.
pub(super) async fn order_status(
    terminal: &Terminal<'_>,
    home: District,
    customer: &Customer,
) -> Result<Response, Stop> {
    let c_id = terminal.customer_id(home, customer).await?;
    let response = terminal.send(order_status_statement(terminal.keyspace, home, c_id)).await?;
    verify_order(first_row(&response)?, c_id)?;
    Ok(response)
}

fn order_status_statement(ks: &str, District { w_id, d_id }: District, c_id: i32) -> Cql {
    let mut cql = Cql::begin();
    cql.add(
        format_args!(
            "LET c = (SELECT c_balance, c_first, c_middle, c_last, c_last_o_id FROM {ks}.customer \
             WHERE w_id = ? AND d_id = ? AND c_id = ?);"
        ),
        [w_id, d_id, c_id].map(int),
    );
    let order = "w_id = ? AND d_id = ? AND o_id = c.c_last_o_id";
    cql.add(format_args!("LET o = (SELECT * FROM {ks}.orders WHERE {order});"), [w_id, d_id].map(int));
    // A transaction returns either references or the rows of one table, so each possible line needs a reference.
    for n in 1..=LINES_MAX {
        cql.add(
            format_args!("LET l{n} = (SELECT * FROM {ks}.order_line WHERE {order} AND ol_number = {n});"),
            [w_id, d_id].map(int),
        );
    }
    cql.add(format_args!("SELECT o.o_c_id, o.o_ol_cnt, o.o_carrier_id, o.o_id, o.o_entry_d,"), []);
    cql.add(format_args!("c.c_balance, c.c_first, c.c_middle, c.c_last"), []);
    for n in 1..=LINES_MAX {
        cql.add(
            format_args!(", l{n}.ol_i_id, l{n}.ol_delivery_d, l{n}.ol_supply_w_id, l{n}.ol_quantity, l{n}.ol_amount"),
            [],
        );
    }
    cql.add(format_args!(";"), []);
    cql.commit()
}

/// Fails if the transaction has seen only a part of a New-Order or Delivery.
fn verify_order(row: Row<'_>, c_id: i32) -> Result<(), Stop> {
    if row.int(0)? != Some(c_id) {
        return Err(Stop::Violation(format!("the last order of customer {c_id} is missing or has another customer")));
    }
    let count = required(row.int(1)?, "o_ol_cnt")?;
    let is_delivered = row.bytes(2).is_some();
    for (number, position) in (1..=LINES_MAX).zip((ORDER_COLUMNS..).step_by(LINE_COLUMNS)) {
        let exists = row.bytes(position).is_some();
        let has_date = row.bytes(position + 1).is_some();
        if exists != (number <= count) || has_date != (exists && is_delivered) {
            return Err(Stop::Violation(format!("line {number} does not match the last order of customer {c_id}")));
        }
    }
    Ok(())
}

/// Three reads, which clause 2.8.2.3 allows. In one transaction, each New-Order of the district would change the keys.
pub(super) async fn stock_level(terminal: &Terminal<'_>, home: District, threshold: i32) -> Result<Response, Stop> {
    let District { w_id, d_id } = home;
    let ks = terminal.keyspace;
    let district = Cql::new(
        format_args!("SELECT d_next_o_id FROM {ks}.district WHERE w_id = ? AND d_id = ?"),
        [w_id, d_id].map(int),
    );
    let next = required(first_row(&terminal.send(district).await?)?.int(0)?, "d_next_o_id")?;
    let lines = Cql::new(
        format_args!("SELECT ol_i_id FROM {ks}.order_line WHERE w_id = ? AND d_id = ? AND o_id >= ? AND o_id < ?"),
        [w_id, d_id, next.saturating_sub(RECENT_ORDERS), next].map(int),
    );
    let mut items = BTreeSet::new();
    for line in rows(&terminal.send(lines).await?)?.iter() {
        items.insert(required(line.int(0)?, "ol_i_id")?);
    }
    let low_stock = Cql::new(
        format_args!("SELECT count(*) FROM {ks}.stock WHERE w_id = ? AND i_id IN ? AND s_quantity < ? ALLOW FILTERING"),
        [int(w_id), list(items.into_iter().map(i32::to_be_bytes)), int(threshold)],
    );
    Ok(terminal.send(low_stock).await?)
}
