//! The mix of transactions (clause 5.2.3) and their inputs (clauses 2.4.1 to 2.8.1).

use super::draw::{C_LAST_RUN, Draw};
use super::schema::{DISTRICTS, LINES_MAX, LINES_MIN, Scale};
use crate::load::{Touched, TxnType};
use crate::random::Purpose;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    NewOrder,
    Payment,
    OrderStatus,
    Delivery,
    StockLevel,
}

impl Kind {
    pub(super) const ALL: [Self; 5] =
        [Self::NewOrder, Self::Payment, Self::OrderStatus, Self::Delivery, Self::StockLevel];
}

impl TxnType for Kind {
    fn name(self) -> &'static str {
        ["new_order", "payment", "order_status", "delivery", "stock_level"][self.index()]
    }

    fn index(self) -> usize {
        self as usize
    }

    /// For local orders of ten lines, and customers that are chosen by id.
    fn touches(self) -> Touched {
        let (partitions, rows) = [(8, 35), (4, 4), (3, 12), (4, 130), (3, 401)][self.index()];
        Touched { partitions, rows }
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) struct District {
    pub(super) w_id: i32,
    pub(super) d_id: i32,
}

#[derive(Debug)]
pub(super) enum Customer {
    Id(i32),
    LastName(String),
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Line {
    pub(super) i_id: i32,
    pub(super) supply_w_id: i32,
    pub(super) quantity: i32,
}

#[derive(Debug)]
pub(super) struct NewOrder {
    pub(super) home: District,
    pub(super) c_id: i32,
    pub(super) lines: Vec<Line>,
}

#[derive(Debug)]
pub(super) struct Payment {
    pub(super) home: District,
    pub(super) customer_district: District,
    pub(super) customer: Customer,
    pub(super) amount: i64,
}

#[derive(Debug)]
pub(super) enum Input {
    NewOrder(NewOrder),
    Payment(Payment),
    OrderStatus { home: District, customer: Customer },
    Delivery { w_id: i32, carrier: i32 },
    StockLevel { home: District, threshold: i32 },
}

impl Input {
    pub(super) fn draw(scale: Scale, seed: u64, cycle: u64) -> Self {
        let draw = &mut Draw::new(seed, cycle, Purpose::Keys);
        let home = District { w_id: draw.uniform(1, scale.warehouses), d_id: draw.uniform(1, DISTRICTS) };
        match draw.uniform(1, 100) {
            1..=45 => Self::NewOrder(new_order(draw, scale, home)),
            46..=88 => Self::Payment(payment(draw, scale, home)),
            89..=92 => Self::OrderStatus { home, customer: customer(draw, scale) },
            93..=96 => Self::Delivery { w_id: home.w_id, carrier: draw.uniform(1, 10) },
            _ => Self::StockLevel { home, threshold: draw.uniform(10, 20) },
        }
    }

    pub(super) fn kind(&self) -> Kind {
        match self {
            Self::NewOrder(_) => Kind::NewOrder,
            Self::Payment(_) => Kind::Payment,
            Self::OrderStatus { .. } => Kind::OrderStatus,
            Self::Delivery { .. } => Kind::Delivery,
            Self::StockLevel { .. } => Kind::StockLevel,
        }
    }
}

fn customer(draw: &mut Draw, scale: Scale) -> Customer {
    if draw.is_among(60) {
        Customer::LastName(draw.last_name(scale, C_LAST_RUN))
    } else {
        Customer::Id(draw.customer(scale))
    }
}

fn new_order(draw: &mut Draw, scale: Scale, home: District) -> NewOrder {
    let count = draw.uniform(LINES_MIN, LINES_MAX);
    let rolls_back = draw.is_among(1);
    let line = |number| Line {
        i_id: if rolls_back && number == count { scale.items + 1 } else { draw.item(scale) },
        supply_w_id: if draw.is_among(1) { draw.remote(scale, home.w_id) } else { home.w_id },
        quantity: draw.uniform(1, 10),
    };
    NewOrder { home, lines: (1..=count).map(line).collect(), c_id: draw.customer(scale) }
}

fn payment(draw: &mut Draw, scale: Scale, home: District) -> Payment {
    let customer_district = if draw.is_among(15) {
        District { w_id: draw.remote(scale, home.w_id), d_id: draw.uniform(1, DISTRICTS) }
    } else {
        home
    };
    Payment { home, customer_district, customer: customer(draw, scale), amount: draw.uniform(100, 500_000).into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn assert_percent<T>(all: &[T], is_counted: impl Fn(&T) -> bool, expected: f64, tolerance: f64) {
        let percent = 100.0 * all.iter().filter(|one| is_counted(one)).count() as f64 / all.len() as f64;
        assert!((percent - expected).abs() <= tolerance, "{percent} % instead of {expected} %");
    }

    /// See clause 5.5.1.5.
    #[test]
    fn the_inputs_have_the_shares_of_the_specification() {
        let scale = Scale { warehouses: 3, customers: 3000, items: 100_000 };
        let inputs = Vec::from_iter((0..200_000).map(|cycle| Input::draw(scale, 1, cycle)));
        for (kind, percent) in Kind::ALL.into_iter().zip([45.0, 43.0, 4.0, 4.0, 4.0]) {
            assert_percent(&inputs, |input| input.kind() == kind, percent, 0.3);
        }
        let mut orders = Vec::new();
        let mut payments = Vec::new();
        for input in inputs {
            match input {
                Input::NewOrder(order) => orders.push(order),
                Input::Payment(payment) => payments.push(payment),
                _ => {}
            }
        }
        let lines = Vec::from_iter(orders.iter().flat_map(|order| order.lines.iter().map(|line| (order.home, line))));
        assert!((lines.len() as f64 / orders.len() as f64 - 10.0).abs() < 0.1);
        assert_percent(&orders, |order| order.lines.iter().any(|line| line.i_id > scale.items), 1.0, 0.1);
        assert_percent(&lines, |(home, line)| line.supply_w_id != home.w_id, 1.0, 0.05);
        assert_percent(&payments, |payment| payment.customer_district.w_id != payment.home.w_id, 15.0, 1.0);
        assert_percent(&payments, |payment| matches!(payment.customer, Customer::LastName(_)), 60.0, 1.0);
    }
}
