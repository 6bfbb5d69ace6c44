//! Payment (clause 2.5.2): one transaction for a customer with good credit.
//!
//! For bad credit, that transaction writes nothing and an interactive one follows, because no CQL expression can cut
//! `c_data` to its length. The client then sees only `c_data`, so other payments to the warehouse cause no conflict.

use client::{Response, Transaction, bigint, int, text};

use super::input::{District, Payment};
use super::schema::CUSTOMER_DATA_MAX;
use super::terminal::{Cql, Stop, Terminal, complete_row, first_row, now, required};

const CUSTOMER_KEY: &str = "w_id = ? AND d_id = ? AND c_id = ?";

/// A payment whose customer is known.
struct Booking<'a> {
    terminal: &'a Terminal<'a>,
    payment: &'a Payment,
    customer_key: [i32; 3],
    h_id: i64,
}

pub(super) async fn run(terminal: &Terminal<'_>, payment: &Payment, h_id: i64) -> Result<Response, Stop> {
    let district = payment.customer_district;
    let c_id = terminal.customer_id(district, &payment.customer).await?;
    let booking = Booking { terminal, payment, customer_key: [district.w_id, district.d_id, c_id], h_id };
    let response = terminal.send(booking.with_good_credit()).await?;
    if complete_row(&response)?.text(0)? != Some("GC") {
        terminal.count(|counts| counts.interactive += 1);
        terminal.session.transaction(|txn| booking.with_bad_credit(txn)).await?;
    }
    Ok(response)
}

impl Booking<'_> {
    /// The payment of a customer with good credit. It uses 32 stored values. With one more, its work would be metered,
    /// and it could not join a bundle.
    fn with_good_credit(&self) -> Cql {
        let ks = self.terminal.keyspace;
        let mut cql = self.begin();
        cql.add(
            format_args!("LET c = (SELECT * FROM {ks}.customer WHERE {CUSTOMER_KEY});"),
            self.customer_key.map(int),
        );
        cql.add(
            format_args!(
                "SELECT c.c_credit, c.c_first, c.c_middle, c.c_last, c.c_street_1, c.c_street_2, c.c_city, c.c_state, \
                 c.c_zip, c.c_phone, c.c_since, c.c_credit_lim, c.c_discount, c.c_balance, \
                 w.w_street_1, w.w_street_2, w.w_city, w.w_state, w.w_zip, \
                 d.d_street_1, d.d_street_2, d.d_city, d.d_state, d.d_zip; \
                 IF c.c_credit = 'GC' THEN"
            ),
            [],
        );
        self.add_writes(&mut cql, None);
        cql.end_if();
        cql.commit()
    }

    async fn with_bad_credit(&self, txn: Transaction) -> Result<(), Stop> {
        let Terminal { session, keyspace: ks, .. } = self.terminal;
        if txn.attempt() > 1 {
            self.terminal.count(|counts| counts.client_retries += 1);
        }
        let select = session.prepare(&format!("SELECT c_data FROM {ks}.customer WHERE {CUSTOMER_KEY}")).await?;
        let response = txn.execute(&select, &self.customer_key.map(int)).await?;
        let old = required(first_row(&response)?.text(0)?, "c_data")?;
        let [c_w_id, c_d_id, c_id] = self.customer_key;
        let Payment { home: District { w_id, d_id }, amount, .. } = self.payment;
        let new = format!("{c_id} {c_d_id} {c_w_id} {d_id} {w_id} {amount}|{old}");
        let mut cql = self.begin();
        self.add_writes(&mut cql, Some(&String::from_iter(new.chars().take(CUSTOMER_DATA_MAX as usize))));
        let cql = cql.commit();
        txn.execute(&session.prepare(&cql.text).await?, &cql.values).await?;
        Ok(())
    }

    fn begin(&self) -> Cql {
        let ks = self.terminal.keyspace;
        let District { w_id, d_id } = self.payment.home;
        let mut cql = Cql::begin();
        cql.add(format_args!("LET w = (SELECT * FROM {ks}.warehouse WHERE w_id = ?);"), [int(w_id)]);
        cql.add(
            format_args!("LET d = (SELECT * FROM {ks}.district WHERE w_id = ? AND d_id = ?);"),
            [w_id, d_id].map(int),
        );
        cql
    }

    fn add_writes(&self, cql: &mut Cql, c_data: Option<&str>) {
        let ks = self.terminal.keyspace;
        let Payment { home: District { w_id, d_id }, amount, .. } = *self.payment;
        cql.add(format_args!("UPDATE {ks}.warehouse SET w_ytd += ? WHERE w_id = ?;"), [bigint(amount), int(w_id)]);
        cql.add(
            format_args!("UPDATE {ks}.district SET d_ytd += ? WHERE w_id = ? AND d_id = ?;"),
            [bigint(amount), int(w_id), int(d_id)],
        );
        cql.add(
            format_args!("UPDATE {ks}.customer SET c_balance -= ?, c_ytd_payment += ?, c_payment_cnt += 1"),
            [amount, amount].map(bigint),
        );
        if let Some(c_data) = c_data {
            cql.add(format_args!(", c_data = ?"), [text(c_data)]);
        }
        cql.add(format_args!("WHERE {CUSTOMER_KEY};"), self.customer_key.map(int));
        cql.add(
            format_args!(
                "INSERT INTO {ks}.history (w_id, d_id, h_id, h_date, h_amount, h_c_w_id, h_c_d_id, h_c_id, h_data) \
                 VALUES (?, ?, ?, ?, ?, ?, ?, ?, w.w_name + '    ' + d.d_name);"
            ),
            [int(w_id), int(d_id), bigint(self.h_id), now(), bigint(amount)]
                .into_iter()
                .chain(self.customer_key.map(int)),
        );
    }
}
