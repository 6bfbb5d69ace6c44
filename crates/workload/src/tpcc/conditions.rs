//! The twelve consistency conditions of clause 3.3.2, and three more for what they leave out.

use std::collections::BTreeMap;

use super::schema::Scale;
use crate::report::CheckLine;

/// The selected columns of a row. No sum of stored values overflows this type.
pub(super) type Numbers<const N: usize> = [i128; N];

/// Stands for null. It is so far below every stored value that a sum which includes it equals none of them.
pub(super) const NULL: i128 = -(1 << 80);

/// The name and the rule of each condition, in the order of their numbers.
const RULES: [(&str, &str); 15] = [
    ("condition_1", "w_ytd = sum(d_ytd)"),
    ("condition_2", "d_next_o_id - 1 = max(o_id) of the orders, and of the new orders if there are any"),
    ("condition_3", "the new orders of a district have consecutive numbers"),
    ("condition_4", "sum(o_ol_cnt) = the order lines of the district"),
    ("condition_5", "an order has a row in new_order if and only if it has no carrier"),
    ("condition_6", "o_ol_cnt = the lines of the order"),
    ("condition_7", "a line has a delivery date if and only if its order has a carrier"),
    ("condition_8", "w_ytd = sum(h_amount)"),
    ("condition_9", "d_ytd = sum(h_amount)"),
    ("condition_10", "c_balance + sum(h_amount) - sum(delivered ol_amount) = 0"),
    ("condition_11", "orders - new orders = initially delivered orders + sum(c_delivery_cnt)"),
    ("condition_12", "c_balance + c_ytd_payment = sum(delivered ol_amount)"),
    ("population", "the tables of a fixed size have all their rows"),
    ("stock", "s_quantity is from 10 to 100, and the stock's counts match the lines ordered since the load"),
    ("copies", "c_last_o_id and the columns of new_order match the orders"),
];
const POPULATION: usize = 13;
const STOCK: usize = 14;
const COPIES: usize = 15;

/// The rows of a district, each table in clustering order.
pub(super) struct DistrictRows {
    pub(super) district: Option<Numbers<2>>,
    pub(super) customers: Vec<Numbers<5>>,
    pub(super) name_count: usize,
    pub(super) history: Vec<Numbers<4>>,
    pub(super) orders: Vec<Numbers<4>>,
    pub(super) new_orders: Vec<Numbers<4>>,
    pub(super) lines: Vec<Numbers<5>>,
}

/// What a condition is evaluated for, with its primary key.
#[derive(Clone, Copy)]
enum Object {
    Items,
    Warehouse(i128),
    District(i128, i128),
    Customer(i128, i128, i128),
    Order(i128, i128, i128),
}

impl Object {
    fn name(self) -> String {
        match self {
            Self::Items => "the items".to_owned(),
            Self::Warehouse(w_id) => format!("warehouse {w_id}"),
            Self::District(w_id, d_id) => format!("warehouse {w_id}, district {d_id}"),
            Self::Customer(w_id, d_id, c_id) => format!("warehouse {w_id}, district {d_id}, customer {c_id}"),
            Self::Order(w_id, d_id, o_id) => format!("warehouse {w_id}, district {d_id}, order {o_id}"),
        }
    }
}

/// Sums over all districts that a warehouse must match.
#[derive(Default)]
struct WarehouseSums {
    d_ytd: i128,
    h_amount: i128,
    supplied_quantity: i128,
    supplied_lines: i128,
    remote_lines: i128,
}

/// Sums over the lines of an order.
#[derive(Default)]
struct LineSums {
    count: i128,
    amount: i128,
    delivered_count: i128,
    delivered_amount: i128,
}

/// What the orders say about a customer.
#[derive(Default)]
struct Purchases {
    delivered_amount: i128,
    last_o_id: i128,
}

/// Takes all districts, and then all warehouses.
pub(super) struct Audit {
    scale: Scale,
    /// By the number of a condition: how often it is violated, and the first example.
    violations: BTreeMap<usize, (u64, String)>,
    warehouses: BTreeMap<i128, WarehouseSums>,
    /// The difference between the sides of condition 10 so far, for the customers that have one. A customer's payments may
    /// be in the history of any district.
    imbalances: BTreeMap<[i128; 3], i128>,
}

fn sum<const N: usize>(rows: &[Numbers<N>], column: impl Fn(Numbers<N>) -> i128) -> i128 {
    rows.iter().copied().map(column).sum()
}

impl Audit {
    pub(super) fn new(scale: Scale) -> Self {
        Self { scale, violations: BTreeMap::new(), warehouses: BTreeMap::new(), imbalances: BTreeMap::new() }
    }

    fn require(&mut self, condition: usize, object: Object, found: i128, expected: i128) {
        let is_null = |value: i128| value.abs() > -NULL / 2;
        let show = |value: i128| if is_null(value) { "null".to_owned() } else { value.to_string() };
        if found != expected || is_null(found) {
            let example = || (0, format!("{}: {} instead of {}", object.name(), show(found), show(expected)));
            self.violations.entry(condition).or_insert_with(example).0 += 1;
        }
    }

    fn add_imbalance(&mut self, customer: [i128; 3], amount: i128) {
        let imbalance = self.imbalances.remove(&customer).unwrap_or(0) + amount;
        if imbalance != 0 {
            self.imbalances.insert(customer, imbalance);
        }
    }

    pub(super) fn district(&mut self, w_id: i128, d_id: i128, rows: &DistrictRows) {
        let district = Object::District(w_id, d_id);
        self.require(POPULATION, district, rows.district.is_some().into(), 1);
        self.require(POPULATION, district, rows.customers.len() as i128, self.scale.customers.into());
        self.require(POPULATION, district, rows.name_count as i128, self.scale.customers.into());

        let [d_ytd, d_next_o_id] = rows.district.unwrap_or([NULL; 2]);
        let new_order_count = rows.new_orders.len() as i128;
        self.require(2, district, d_next_o_id - 1, rows.orders.last().map_or(NULL, |[o_id, ..]| *o_id));
        if let (Some([oldest, ..]), Some([newest, ..])) = (rows.new_orders.first(), rows.new_orders.last()) {
            self.require(2, district, d_next_o_id - 1, *newest);
            self.require(3, district, new_order_count, newest - oldest + 1);
        }
        self.require(4, district, sum(&rows.orders, |[.., o_ol_cnt]| o_ol_cnt), rows.lines.len() as i128);
        // The specification omits the deliveries, so its form holds only until the first of them.
        let deliveries = sum(&rows.customers, |[.., c_delivery_cnt, _]| c_delivery_cnt);
        let delivered = i128::from(self.scale.delivered()) + deliveries;
        self.require(11, district, rows.orders.len() as i128 - new_order_count, delivered);

        let paid = sum(&rows.history, |[.., h_amount]| h_amount);
        self.require(9, district, d_ytd, paid);
        let warehouse = self.warehouses.entry(w_id).or_default();
        warehouse.d_ytd += d_ytd;
        warehouse.h_amount += paid;
        for &[c_w_id, c_d_id, c_id, h_amount] in &rows.history {
            self.add_imbalance([c_w_id, c_d_id, c_id], h_amount);
        }

        let mut purchases = self.orders(w_id, d_id, rows);
        for &[c_id, c_balance, c_ytd_payment, _, c_last_o_id] in &rows.customers {
            let customer = Object::Customer(w_id, d_id, c_id);
            let Purchases { delivered_amount, last_o_id } = purchases.remove(&c_id).unwrap_or_default();
            self.add_imbalance([w_id, d_id, c_id], c_balance - delivered_amount);
            self.require(12, customer, c_balance + c_ytd_payment, delivered_amount);
            self.require(COPIES, customer, c_last_o_id, last_o_id);
        }
    }

    /// Checks each order, and returns the purchases by customer.
    fn orders(&mut self, w_id: i128, d_id: i128, rows: &DistrictRows) -> BTreeMap<i128, Purchases> {
        let mut all_lines = self.lines(w_id, rows);
        let mut new_orders = BTreeMap::from_iter(rows.new_orders.iter().map(|&[o_id, copies @ ..]| (o_id, copies)));
        let mut purchases = BTreeMap::<_, Purchases>::new();
        for &[o_id, o_c_id, o_carrier_id, o_ol_cnt] in &rows.orders {
            let order = Object::Order(w_id, d_id, o_id);
            let lines = all_lines.remove(&o_id).unwrap_or_default();
            let new_order = new_orders.remove(&o_id);
            let is_new = o_carrier_id == NULL;
            self.require(5, order, new_order.is_some().into(), is_new.into());
            self.require(6, order, o_ol_cnt, lines.count);
            self.require(7, order, lines.delivered_count, if is_new { 0 } else { lines.count });
            if let Some([no_c_id, no_ol_cnt, no_amount]) = new_order {
                self.require(COPIES, order, no_c_id, o_c_id);
                self.require(COPIES, order, no_ol_cnt, o_ol_cnt);
                self.require(COPIES, order, no_amount, lines.amount);
            }
            let customer = purchases.entry(o_c_id).or_default();
            customer.delivered_amount += lines.delivered_amount;
            customer.last_o_id = o_id;
        }
        // The remaining rows belong to no order.
        for o_id in new_orders.into_keys() {
            self.require(5, Object::Order(w_id, d_id, o_id), 1, 0);
        }
        for (o_id, lines) in all_lines {
            self.require(6, Object::Order(w_id, d_id, o_id), NULL, lines.count);
        }
        purchases
    }

    /// Adds the lines to the sums of their suppliers, and returns their sums by order.
    fn lines(&mut self, w_id: i128, rows: &DistrictRows) -> BTreeMap<i128, LineSums> {
        let mut orders = BTreeMap::<_, LineSums>::new();
        for &[o_id, ol_delivery_d, ol_amount, ol_supply_w_id, ol_quantity] in &rows.lines {
            let order = orders.entry(o_id).or_default();
            order.count += 1;
            order.amount += ol_amount;
            if ol_delivery_d != NULL {
                order.delivered_count += 1;
                order.delivered_amount += ol_amount;
            }
            // The initial orders have taken no stock.
            if o_id > i128::from(self.scale.customers) {
                let supplier = self.warehouses.entry(ol_supply_w_id).or_default();
                supplier.supplied_quantity += ol_quantity;
                supplier.supplied_lines += 1;
                supplier.remote_lines += i128::from(ol_supply_w_id != w_id);
            }
        }
        orders
    }

    pub(super) fn warehouse(&mut self, w_id: i128, row: Option<Numbers<1>>, stock: &[Numbers<4>]) {
        let warehouse = Object::Warehouse(w_id);
        let sums = self.warehouses.remove(&w_id).expect("its districts were checked");
        let [w_ytd] = row.unwrap_or([NULL]);
        self.require(POPULATION, warehouse, row.is_some().into(), 1);
        self.require(POPULATION, warehouse, stock.len() as i128, self.scale.items.into());
        self.require(1, warehouse, w_ytd, sums.d_ytd);
        self.require(8, warehouse, w_ytd, sums.h_amount);
        self.require(STOCK, warehouse, sum(stock, |[_, s_ytd, ..]| s_ytd), sums.supplied_quantity);
        self.require(STOCK, warehouse, sum(stock, |[.., s_order_cnt, _]| s_order_cnt), sums.supplied_lines);
        self.require(STOCK, warehouse, sum(stock, |[.., s_remote_cnt]| s_remote_cnt), sums.remote_lines);
        for &[s_quantity, ..] in stock {
            self.require(STOCK, warehouse, s_quantity, s_quantity.clamp(10, 100));
        }
    }

    pub(super) fn finish(&mut self, item_count: usize) -> Vec<CheckLine> {
        self.require(POPULATION, Object::Items, item_count as i128, self.scale.items.into());
        for ([w_id, d_id, c_id], imbalance) in std::mem::take(&mut self.imbalances) {
            self.require(10, Object::Customer(w_id, d_id, c_id), imbalance, 0);
        }
        let line = |(number, (name, rule)): (usize, (&'static str, &str))| match self.violations.get(&number) {
            None => CheckLine::new(name, true, rule.to_owned()),
            Some((count, first)) => {
                CheckLine::new(name, false, format!("{rule}; violations: {count}, first for {first}"))
            }
        };
        (1..).zip(RULES).map(line).collect()
    }
}
