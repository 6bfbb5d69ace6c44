//! `check`: reads the database district by district, and verifies the [conditions](super::conditions).

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use client::{Page, RequestOptions, Session, decode_bigint, decode_int};

use super::args::DatabaseArgs;
use super::conditions::{Audit, DistrictRows, NULL, Numbers};
use super::report::{NOTICE, TpccCheckReport};
use super::schema::Scale;
use super::terminal::rows;
use crate::error::Error;
use crate::pool;
use crate::progress::Progress;
use crate::retry::with_retry;

const IN_FLIGHT: u32 = 6;
const PAGE_ROWS: u32 = 5000;

pub(super) async fn check(args: &DatabaseArgs, progress: &mut dyn Progress) -> Result<TpccCheckReport, Error> {
    let session = args.connect(IN_FLIGHT).await?;
    let first = pass(session.clone(), args.keyspace.clone(), progress).await?;
    if first.is_ok() {
        return Ok(first);
    }
    // The reads are not one snapshot, and a transaction with an unknown outcome may have committed between them.
    let second = pass(session, first.keyspace, progress).await?;
    Ok(TpccCheckReport { passes: 2, ..second })
}

async fn pass(session: Session, keyspace: String, progress: &mut dyn Progress) -> Result<TpccCheckReport, Error> {
    let scale = Scale::read(&session, &keyspace).await?;
    let audit = Mutex::new(Audit::new(scale));
    let reader = Arc::new(Reader { session, keyspace: keyspace.clone(), audit, rows: Mutex::default() });

    let shared = reader.clone();
    let district = move |index| shared.clone().district(scale.district(index));
    pool::for_each("districts checked", scale.district_count(), IN_FLIGHT, district, progress).await?;
    let shared = reader.clone();
    let warehouse = move |index| shared.clone().warehouse(index as i32 + 1);
    pool::for_each("warehouses checked", scale.warehouses as u64, IN_FLIGHT, warehouse, progress).await?;
    let items = reader.read("item", ["i_id"], "catalog = 0").await?;

    let checks = lock(&reader.audit).finish(items.len());
    let rows = lock(&reader.rows).clone();
    Ok(TpccCheckReport { notice: NOTICE, keyspace, scale, rows, passes: 1, checks })
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The value of an int, bigint or timestamp.
fn number(cell: &[u8]) -> Result<i128, client::Error> {
    if cell.len() == 4 { decode_int(cell).map(i128::from) } else { decode_bigint(cell).map(i128::from) }
}

struct Reader {
    session: Session,
    keyspace: String,
    audit: Mutex<Audit>,
    rows: Mutex<BTreeMap<&'static str, u64>>,
}

impl Reader {
    async fn district(self: Arc<Self>, (w_id, d_id): (i32, i32)) -> Result<(), Error> {
        let key = &format!("w_id = {w_id} AND d_id = {d_id}");
        let customer = ["c_id", "c_balance", "c_ytd_payment", "c_delivery_cnt", "c_last_o_id"];
        let line = ["o_id", "ol_delivery_d", "ol_amount", "ol_supply_w_id", "ol_quantity"];
        let rows = DistrictRows {
            district: self.read("district", ["d_ytd", "d_next_o_id"], key).await?.pop(),
            customers: self.read("customer", customer, key).await?,
            name_count: self.read("customer_by_name", ["c_id"], key).await?.len(),
            history: self.read("history", ["h_c_w_id", "h_c_d_id", "h_c_id", "h_amount"], key).await?,
            orders: self.read("orders", ["o_id", "o_c_id", "o_carrier_id", "o_ol_cnt"], key).await?,
            new_orders: self.read("new_order", ["o_id", "no_c_id", "no_ol_cnt", "no_amount"], key).await?,
            lines: self.read("order_line", line, key).await?,
        };
        lock(&self.audit).district(w_id.into(), d_id.into(), &rows);
        Ok(())
    }

    async fn warehouse(self: Arc<Self>, w_id: i32) -> Result<(), Error> {
        let key = &format!("w_id = {w_id}");
        let warehouse = self.read("warehouse", ["w_ytd"], key).await?.pop();
        let stock = self.read("stock", ["s_quantity", "s_ytd", "s_order_cnt", "s_remote_cnt"], key).await?;
        lock(&self.audit).warehouse(w_id.into(), warehouse, &stock);
        Ok(())
    }

    /// The rows that match `key`, in clustering order.
    async fn read<const N: usize>(
        &self,
        table: &'static str,
        columns: [&str; N],
        key: &str,
    ) -> Result<Vec<Numbers<N>>, Error> {
        let select = format!("SELECT {} FROM {}.{table} WHERE {key}", columns.join(", "), self.keyspace);
        let malformed = |source| Error::Statement { what: select.clone(), source };
        let options = RequestOptions::default();
        let mut all = Vec::new();
        let mut state: Option<Vec<u8>> = None;
        loop {
            let page = Page { size: Some(PAGE_ROWS), state: state.as_deref() };
            let response = with_retry(&select, || self.session.query_page(&select, &[], &options, page)).await?;
            let found = rows(&response).map_err(malformed)?;
            for row in found.iter() {
                let mut numbers = [0; N];
                for (position, value) in numbers.iter_mut().enumerate() {
                    *value = row.bytes(position).map_or(Ok(NULL), number).map_err(malformed)?;
                }
                all.push(numbers);
            }
            state = found.paging_state().map(<[u8]>::to_vec);
            if state.is_none() {
                *lock(&self.rows).entry(table).or_default() += all.len() as u64;
                return Ok(all);
            }
        }
    }
}
