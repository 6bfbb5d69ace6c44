//! The tables (clause 1.3) and the size of the population.
//!
//! Each table has one partition for each warehouse, because Accord's cost grows with the partitions of a transaction and
//! transactions on the same partitions can share a bundle. Amounts are in cents, and rates in hundredths of a percent.

use clap::value_parser;
use client::Session;
use serde::Serialize;

use crate::error::Error;
use crate::retry::{Idempotent, send_with_retry};

pub(super) const DISTRICTS: i32 = 10;
pub(super) const LINES_MIN: i32 = 5;
pub(super) const LINES_MAX: i32 = 15;
pub(super) const CUSTOMER_DATA_MAX: i32 = 500;

const WAREHOUSES_MAX: i32 = 1000;
const CUSTOMERS: i32 = 3000;
const ITEMS: i32 = 100_000;
/// The fewest customers of a district, and the fewest items.
const SCALED_MIN: i32 = 10;

/// What follows `CREATE TABLE keyspace.` for each table.
pub(super) const TABLES: [&str; 11] = [
    "warehouse (w_id int PRIMARY KEY, w_name text, w_street_1 text, w_street_2 text, w_city text, w_state text, \
     w_zip text, w_tax int, w_ytd bigint)",
    "district (w_id int, d_id int, d_name text, d_street_1 text, d_street_2 text, d_city text, d_state text, \
     d_zip text, d_tax int, d_ytd bigint, d_next_o_id int, PRIMARY KEY (w_id, d_id))",
    "customer (w_id int, d_id int, c_id int, c_first text, c_middle text, c_last text, c_street_1 text, \
     c_street_2 text, c_city text, c_state text, c_zip text, c_phone text, c_since timestamp, c_credit text, \
     c_credit_lim bigint, c_discount int, c_balance bigint, c_ytd_payment bigint, c_payment_cnt int, \
     c_delivery_cnt int, c_data text, c_last_o_id int, PRIMARY KEY (w_id, d_id, c_id))",
    "customer_by_name (w_id int, d_id int, c_last text, c_first text, c_id int, \
     PRIMARY KEY (w_id, d_id, c_last, c_first, c_id))",
    "history (w_id int, d_id int, h_id bigint, h_c_w_id int, h_c_d_id int, h_c_id int, h_date timestamp, \
     h_amount bigint, h_data text, PRIMARY KEY (w_id, d_id, h_id))",
    "orders (w_id int, d_id int, o_id int, o_c_id int, o_entry_d timestamp, o_carrier_id int, o_ol_cnt int, \
     o_all_local boolean, PRIMARY KEY (w_id, d_id, o_id))",
    "new_order (w_id int, d_id int, o_id int, no_c_id int, no_ol_cnt int, no_amount bigint, \
     PRIMARY KEY (w_id, d_id, o_id))",
    "order_line (w_id int, d_id int, o_id int, ol_number int, ol_i_id int, ol_supply_w_id int, \
     ol_delivery_d timestamp, ol_quantity int, ol_amount bigint, ol_dist_info text, \
     PRIMARY KEY (w_id, d_id, o_id, ol_number))",
    "stock (w_id int, i_id int, s_quantity int, s_dist frozen<list<text>>, s_ytd int, s_order_cnt int, \
     s_remote_cnt int, s_data text, PRIMARY KEY (w_id, i_id))",
    "item (catalog int, i_id int, i_im_id int, i_name text, i_price bigint, i_data text, PRIMARY KEY (catalog, i_id))",
    "population (id int PRIMARY KEY, warehouses int, customers int, items int)",
];

/// The size of the initial population.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, clap::Args)]
pub struct Scale {
    /// Number of warehouses, each with ten districts.
    #[arg(long, default_value_t = 1, value_parser = value_parser!(i32).range(1..=i64::from(WAREHOUSES_MAX)))]
    pub warehouses: i32,
    /// Customers and initial orders of each district. Lower it only for tests.
    #[arg(long, default_value_t = CUSTOMERS,
          value_parser = value_parser!(i32).range(i64::from(SCALED_MIN)..=i64::from(CUSTOMERS)))]
    pub customers: i32,
    /// Number of items. Lower it only for tests.
    #[arg(long, default_value_t = ITEMS,
          value_parser = value_parser!(i32).range(i64::from(SCALED_MIN)..=i64::from(ITEMS)))]
    pub items: i32,
}

impl Scale {
    pub(super) fn is_scaled_down(self) -> bool {
        self.customers < CUSTOMERS || self.items < ITEMS
    }

    /// The number of different last names.
    pub(super) fn names(self) -> i32 {
        self.customers / 3
    }

    /// How many of a district's initial orders are delivered.
    pub(super) fn delivered(self) -> i32 {
        self.customers * 7 / 10
    }

    pub(super) fn district_count(self) -> u64 {
        (self.warehouses * DISTRICTS) as u64
    }

    /// The warehouse and district with this index. Neighbours have different warehouses, so their requests do not conflict.
    pub(super) fn district(self, index: u64) -> (i32, i32) {
        (index as i32 % self.warehouses + 1, index as i32 / self.warehouses + 1)
    }

    /// Records that the population is complete.
    pub(super) async fn store(self, session: &Session, keyspace: &str) -> Result<(), Error> {
        let Self { warehouses, customers, items } = self;
        let insert = format!(
            "INSERT INTO {keyspace}.population (id, warehouses, customers, items) \
             VALUES (0, {warehouses}, {customers}, {items})"
        );
        send_with_retry(session, Idempotent::Query(&insert), "record the population").await.map(drop)
    }

    pub(super) async fn read(session: &Session, keyspace: &str) -> Result<Self, Error> {
        let select = format!("SELECT warehouses, customers, items FROM {keyspace}.population WHERE id = 0");
        let what = "read the population that `workload tpcc init` loads";
        let response = send_with_retry(session, Idempotent::Query(&select), what).await?;
        let column = |position| response.rows()?.row(0)?.int(position).ok()?;
        match (column(0), column(1), column(2)) {
            (
                Some(warehouses @ 1..=WAREHOUSES_MAX),
                Some(customers @ SCALED_MIN..=CUSTOMERS),
                Some(items @ SCALED_MIN..=ITEMS),
            ) => Ok(Self { warehouses, customers, items }),
            _ => Err(Error::Usage(format!(
                "keyspace {keyspace} has no complete population; drop it and run `workload tpcc init` again"
            ))),
        }
    }
}
