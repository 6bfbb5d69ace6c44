//! New-Order (clause 2.4.2): a read of the immutable items, and one transaction.
//!
//! The order's number is only the clustering key of writes, so the coordinator has nothing to guess.

use std::collections::BTreeMap;

use client::{Response, bigint, boolean, int};

use super::input::{District, Line, NewOrder};
use super::population::list;
use super::terminal::{Cql, Stop, Terminal, complete_row, now, required, rows};

/// The quantity of a stock row stays among the 91 values from 10 to 100. Subtracting, and adding 91 if fewer than 10 would
/// remain, is therefore a subtraction modulo 91, which needs no branch.
const QUANTITY_MIN: i32 = 10;
const REFILL: i32 = 91;

/// The lines that one stock row supplies. They share an update, because a transaction assigns a column only once.
struct Supply {
    w_id: i32,
    i_id: i32,
    price: i64,
    /// The number and the quantity of each line.
    lines: Vec<(i32, i32)>,
}

impl Supply {
    fn quantity(&self) -> i32 {
        self.lines.iter().map(|(_, quantity)| quantity).sum()
    }
}

/// What to add to a stock quantity before the modulo.
fn offset(ordered: i32) -> i32 {
    (-QUANTITY_MIN - ordered).rem_euclid(REFILL)
}

pub(super) async fn run(terminal: &Terminal<'_>, order: &NewOrder) -> Result<Response, Stop> {
    let prices = prices(terminal, &order.lines).await?;
    let mut supplies = Vec::<Supply>::new();
    let mut unused_item = None;
    for (number, &Line { i_id, supply_w_id: w_id, quantity }) in (1..).zip(&order.lines) {
        match (prices.get(&i_id), supplies.iter_mut().find(|supply| (supply.w_id, supply.i_id) == (w_id, i_id))) {
            (Some(_), Some(supply)) => supply.lines.push((number, quantity)),
            (Some(&price), None) => supplies.push(Supply { w_id, i_id, price, lines: vec![(number, quantity)] }),
            (None, _) if i_id > terminal.scale.items => unused_item = Some(i_id),
            (None, _) => return Err(Stop::Violation(format!("item {i_id} is missing"))),
        }
    }
    // In this order, few different texts have to be prepared.
    supplies.sort_by_key(|supply| (supply.w_id != order.home.w_id, supply.lines.len()));
    let response = terminal.send(statement(terminal.keyspace, order, &supplies, unused_item)).await?;
    complete_row(&response)?;
    if unused_item.is_some() {
        terminal.count(|counts| counts.rollbacks += 1);
    }
    Ok(response)
}

async fn prices(terminal: &Terminal<'_>, lines: &[Line]) -> Result<BTreeMap<i32, i64>, Stop> {
    let ks = terminal.keyspace;
    let select = Cql::new(
        format_args!("SELECT i_id, i_price, i_name, i_data FROM {ks}.item WHERE catalog = ? AND i_id IN ?"),
        [int(0), list(lines.iter().map(|line| line.i_id.to_be_bytes()))],
    );
    let response = terminal.send(select).await?;
    let mut prices = BTreeMap::new();
    for row in rows(&response)?.iter() {
        prices.insert(required(row.int(0)?, "i_id")?, required(row.bigint(1)?, "i_price")?);
    }
    Ok(prices)
}

fn statement(ks: &str, order: &NewOrder, supplies: &[Supply], unused_item: Option<i32>) -> Cql {
    let mut cql = Cql::begin();
    // Clause 2.4.2.3 forbids skipping an order that will roll back, so it runs under a condition that fails.
    if let Some(i_id) = unused_item {
        cql.add(format_args!("LET i = (SELECT i_price FROM {ks}.item WHERE catalog = 0 AND i_id = ?);"), [int(i_id)]);
    }
    add_reads(&mut cql, ks, order, supplies);
    if unused_item.is_some() {
        cql.add(format_args!("IF i IS NOT NULL THEN"), []);
    }
    add_order(&mut cql, ks, order, supplies);
    for (index, supply) in supplies.iter().enumerate() {
        add_supply(&mut cql, ks, order.home, index, supply);
    }
    if unused_item.is_some() {
        cql.end_if();
    }
    cql.commit()
}

fn add_reads(cql: &mut Cql, ks: &str, order: &NewOrder, supplies: &[Supply]) {
    let District { w_id, d_id } = order.home;
    cql.add(format_args!("LET w = (SELECT w_tax FROM {ks}.warehouse WHERE w_id = ?);"), [int(w_id)]);
    cql.add(
        format_args!("LET d = (SELECT d_tax, d_next_o_id FROM {ks}.district WHERE w_id = ? AND d_id = ?);"),
        [w_id, d_id].map(int),
    );
    cql.add(
        format_args!(
            "LET c = (SELECT c_discount, c_last, c_credit FROM {ks}.customer WHERE w_id = ? AND d_id = ? AND c_id = ?);"
        ),
        [w_id, d_id, order.c_id].map(int),
    );
    for (index, supply) in supplies.iter().enumerate() {
        cql.add(
            format_args!(
                "LET s{index} = (SELECT s_quantity, s_dist, s_data FROM {ks}.stock WHERE w_id = ? AND i_id = ?);"
            ),
            [supply.w_id, supply.i_id].map(int),
        );
    }
    cql.add(format_args!("SELECT"), []);
    for index in 0..supplies.len() {
        cql.add(format_args!("s{index}.s_quantity, s{index}.s_data,"), []);
    }
    cql.add(format_args!("w.w_tax, d.d_tax, d.d_next_o_id, c.c_discount, c.c_last, c.c_credit;"), []);
}

fn add_order(cql: &mut Cql, ks: &str, order: &NewOrder, supplies: &[Supply]) {
    let NewOrder { home: District { w_id, d_id }, c_id, ref lines } = *order;
    let count = lines.len() as i32;
    let is_local = lines.iter().all(|line| line.supply_w_id == w_id);
    let amount = supplies.iter().map(|supply| supply.price * i64::from(supply.quantity())).sum();
    cql.add(
        format_args!("UPDATE {ks}.district SET d_next_o_id += 1 WHERE w_id = ? AND d_id = ?;"),
        [w_id, d_id].map(int),
    );
    cql.add(
        format_args!("UPDATE {ks}.customer SET c_last_o_id = d.d_next_o_id WHERE w_id = ? AND d_id = ? AND c_id = ?;"),
        [w_id, d_id, c_id].map(int),
    );
    cql.add(
        format_args!(
            "INSERT INTO {ks}.orders (w_id, d_id, o_id, o_c_id, o_ol_cnt, o_entry_d, o_all_local) \
             VALUES (?, ?, d.d_next_o_id, ?, ?, ?, ?);"
        ),
        [int(w_id), int(d_id), int(c_id), int(count), now(), boolean(is_local)],
    );
    cql.add(
        format_args!(
            "INSERT INTO {ks}.new_order (w_id, d_id, o_id, no_c_id, no_ol_cnt, no_amount) \
             VALUES (?, ?, d.d_next_o_id, ?, ?, ?);"
        ),
        [int(w_id), int(d_id), int(c_id), int(count), bigint(amount)],
    );
}

fn add_supply(cql: &mut Cql, ks: &str, home: District, index: usize, supply: &Supply) {
    let count = supply.lines.len() as i32;
    cql.add(
        format_args!(
            "UPDATE {ks}.stock SET s_quantity = (s{index}.s_quantity + (int) ?) % {REFILL} + {QUANTITY_MIN}, \
             s_ytd += ?, s_order_cnt += ?"
        ),
        [offset(supply.quantity()), supply.quantity(), count].map(int),
    );
    if supply.w_id != home.w_id {
        cql.add(format_args!(", s_remote_cnt += ?"), [int(count)]);
    }
    cql.add(format_args!("WHERE w_id = ? AND i_id = ?;"), [supply.w_id, supply.i_id].map(int));
    for &(number, quantity) in &supply.lines {
        let numbers = [home.w_id, home.d_id, number, supply.i_id, supply.w_id, quantity, home.d_id - 1].map(int);
        cql.add(
            format_args!(
                "INSERT INTO {ks}.order_line \
                 (w_id, d_id, o_id, ol_number, ol_i_id, ol_supply_w_id, ol_quantity, ol_dist_info, ol_amount) \
                 VALUES (?, ?, d.d_next_o_id, ?, ?, ?, ?, s{index}.s_dist[?], ?);"
            ),
            numbers.into_iter().chain([bigint(supply.price * i64::from(quantity))]),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_modulo_refills_stock_as_the_specification_does_line_by_line() {
        for initial in 10..=100 {
            for ordered in 1..=10 {
                let mut expected = initial;
                for lines in 1..=15 {
                    expected += if expected >= ordered + 10 { -ordered } else { 91 - ordered };
                    assert_eq!((initial + offset(lines * ordered)) % REFILL + QUANTITY_MIN, expected);
                }
            }
        }
    }
}
