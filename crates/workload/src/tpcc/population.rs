//! Generates the initial rows (clause 4.3.3.1).

use client::{Value, bigint, boolean, int, text};

use super::draw::{C_LAST_LOAD, Draw, last_name};
use super::schema::{CUSTOMER_DATA_MAX, DISTRICTS, LINES_MAX, LINES_MIN, Scale};
use crate::random::Purpose;

/// What each customer has paid.
const FIRST_PAYMENT: i64 = 1000;

/// A column's name and value.
type Cell = (&'static str, Value);

/// Rows of one partition that all set the same columns.
pub(super) struct Inserts {
    pub(super) table: &'static str,
    pub(super) columns: Vec<&'static str>,
    /// Row after row.
    pub(super) values: Vec<Value>,
}

/// The rows of a district, with a tenth of its warehouse's stock. Those of the first warehouse also have the items.
struct Part {
    scale: Scale,
    w_id: i32,
    d_id: i32,
    now: i64,
    inserts: Vec<Inserts>,
}

/// The part of the population that is loaded with the district of this index.
pub(super) fn generate(scale: Scale, seed: u64, index: u64, now: i64) -> Vec<Inserts> {
    let (w_id, d_id) = scale.district(index);
    let draw = &mut Draw::new(seed, index, Purpose::Values);
    let mut part = Part { scale, w_id, d_id, now, inserts: Vec::new() };
    if d_id == 1 {
        part.warehouse(draw);
    }
    part.district(draw);
    let mut last_orders = vec![0; scale.customers as usize];
    for (o_id, c_id) in (1..).zip(draw.permutation(scale.customers)) {
        part.order(draw, o_id, c_id);
        last_orders[c_id as usize - 1] = o_id;
    }
    for (c_id, o_id) in (1..).zip(last_orders) {
        part.customer(draw, c_id, o_id);
    }
    for i_id in scale.items * (d_id - 1) / DISTRICTS + 1..=scale.items * d_id / DISTRICTS {
        part.stock(draw, i_id);
        if w_id == 1 {
            part.item(draw, i_id);
        }
    }
    part.inserts
}

fn address(draw: &mut Draw, columns: [&'static str; 5]) -> impl Iterator<Item = Cell> + use<> {
    columns.into_iter().zip(draw.address().map(|part| text(&part)))
}

/// Serializes a CQL list.
pub(super) fn list(elements: impl ExactSizeIterator<Item = impl AsRef<[u8]>>) -> Value {
    let mut bytes = (elements.len() as u32).to_be_bytes().to_vec();
    for element in elements {
        bytes.extend((element.as_ref().len() as u32).to_be_bytes());
        bytes.extend(element.as_ref());
    }
    Some(bytes)
}

impl Part {
    /// Leaves out the null cells, because writing one is a deletion.
    fn add(&mut self, table: &'static str, row: impl IntoIterator<Item = Cell>) {
        let (columns, values): (Vec<_>, Vec<_>) = row.into_iter().filter(|(_, value)| value.is_some()).unzip();
        match self.inserts.iter_mut().find(|inserts| inserts.table == table && inserts.columns == columns) {
            Some(inserts) => inserts.values.extend(values),
            None => self.inserts.push(Inserts { table, columns, values }),
        }
    }

    fn add_to_district(&mut self, table: &'static str, row: impl IntoIterator<Item = Cell>) {
        self.add(table, [("w_id", int(self.w_id)), ("d_id", int(self.d_id))].into_iter().chain(row));
    }

    fn warehouse(&mut self, draw: &mut Draw) {
        let row = [
            ("w_id", int(self.w_id)),
            ("w_name", text(&draw.string(6, 10))),
            ("w_tax", int(draw.uniform(0, 2000))),
            ("w_ytd", bigint(FIRST_PAYMENT * i64::from(self.scale.customers * DISTRICTS))),
        ];
        self.add("warehouse", address(draw, ["w_street_1", "w_street_2", "w_city", "w_state", "w_zip"]).chain(row));
    }

    fn district(&mut self, draw: &mut Draw) {
        let row = [
            ("d_name", text(&draw.string(6, 10))),
            ("d_tax", int(draw.uniform(0, 2000))),
            ("d_ytd", bigint(FIRST_PAYMENT * i64::from(self.scale.customers))),
            ("d_next_o_id", int(self.scale.customers + 1)),
        ];
        let address = address(draw, ["d_street_1", "d_street_2", "d_city", "d_state", "d_zip"]);
        self.add_to_district("district", address.chain(row));
    }

    fn customer(&mut self, draw: &mut Draw, c_id: i32, o_id: i32) {
        let last =
            if c_id <= self.scale.names() { last_name(c_id - 1) } else { draw.last_name(self.scale, C_LAST_LOAD) };
        let name = [("c_id", int(c_id)), ("c_first", text(&draw.string(8, 16))), ("c_last", text(&last))];
        self.add_to_district("customer_by_name", name.clone());
        let row = [
            ("c_middle", text("OE")),
            ("c_phone", text(&draw.digits(16))),
            ("c_since", bigint(self.now)),
            ("c_credit", text(if draw.is_among(10) { "BC" } else { "GC" })),
            ("c_credit_lim", bigint(5_000_000)),
            ("c_discount", int(draw.uniform(0, 5000))),
            ("c_balance", bigint(-FIRST_PAYMENT)),
            ("c_ytd_payment", bigint(FIRST_PAYMENT)),
            ("c_payment_cnt", int(1)),
            ("c_delivery_cnt", int(0)),
            ("c_data", text(&draw.string(300, CUSTOMER_DATA_MAX))),
            ("c_last_o_id", int(o_id)),
        ];
        let address = address(draw, ["c_street_1", "c_street_2", "c_city", "c_state", "c_zip"]);
        self.add_to_district("customer", address.chain(name).chain(row));
        let payment = [
            ("h_id", bigint(c_id.into())),
            ("h_c_w_id", int(self.w_id)),
            ("h_c_d_id", int(self.d_id)),
            ("h_c_id", int(c_id)),
            ("h_date", bigint(self.now)),
            ("h_amount", bigint(FIRST_PAYMENT)),
            ("h_data", text(&draw.string(12, 24))),
        ];
        self.add_to_district("history", payment);
    }

    fn order(&mut self, draw: &mut Draw, o_id: i32, c_id: i32) {
        let is_delivered = o_id <= self.scale.delivered();
        let count = draw.uniform(LINES_MIN, LINES_MAX);
        let order = [
            ("o_id", int(o_id)),
            ("o_c_id", int(c_id)),
            ("o_entry_d", bigint(self.now)),
            ("o_carrier_id", if is_delivered { int(draw.uniform(1, 10)) } else { None }),
            ("o_ol_cnt", int(count)),
            ("o_all_local", boolean(true)),
        ];
        self.add_to_district("orders", order);
        let mut total = 0;
        for number in 1..=count {
            let amount = if is_delivered { 0 } else { i64::from(draw.uniform(1, 999_999)) };
            total += amount;
            let line = [
                ("o_id", int(o_id)),
                ("ol_number", int(number)),
                ("ol_i_id", int(draw.uniform(1, self.scale.items))),
                ("ol_supply_w_id", int(self.w_id)),
                ("ol_delivery_d", if is_delivered { bigint(self.now) } else { None }),
                ("ol_quantity", int(5)),
                ("ol_amount", bigint(amount)),
                ("ol_dist_info", text(&draw.string(24, 24))),
            ];
            self.add_to_district("order_line", line);
        }
        if !is_delivered {
            let row =
                [("o_id", int(o_id)), ("no_c_id", int(c_id)), ("no_ol_cnt", int(count)), ("no_amount", bigint(total))];
            self.add_to_district("new_order", row);
        }
    }

    fn stock(&mut self, draw: &mut Draw, i_id: i32) {
        let row = [
            ("w_id", int(self.w_id)),
            ("i_id", int(i_id)),
            ("s_quantity", int(draw.uniform(10, 100))),
            ("s_dist", list((0..DISTRICTS).map(|_| draw.string(24, 24)))),
            ("s_ytd", int(0)),
            ("s_order_cnt", int(0)),
            ("s_remote_cnt", int(0)),
            ("s_data", text(&draw.brand())),
        ];
        self.add("stock", row);
    }

    fn item(&mut self, draw: &mut Draw, i_id: i32) {
        let row = [
            ("catalog", int(0)),
            ("i_id", int(i_id)),
            ("i_im_id", int(draw.uniform(1, 10_000))),
            ("i_name", text(&draw.string(14, 24))),
            ("i_price", bigint(draw.uniform(100, 10_000).into())),
            ("i_data", text(&draw.brand())),
        ];
        self.add("item", row);
    }
}
