//! Selectors of a system table that read no column, as in the health check `SELECT now() FROM system.local`.

use super::scanner::Scanner;
use crate::wire_type::{Cell, WireType, bigint, uuid};
use cql_txn::Moment;

const DAY_MILLIS: i64 = 86_400_000;

/// Parses a call of `name` after its opening parenthesis, and returns the result column's name and type.
///
/// Every function but `uuid()` returns the current time, so the type alone determines the value.
pub(super) fn parse(name: &str, scan: &mut Scanner<'_>) -> Option<(String, WireType)> {
    let ty = match name {
        "totimestamp" | "to_timestamp" => WireType::TIMESTAMP,
        "tounixtimestamp" | "to_unix_timestamp" => WireType::BIGINT,
        "todate" | "to_date" => WireType::DATE,
        _ => return without_arguments(name, scan),
    };
    let inner = scan.name().filter(|_| scan.symbol('('))?;
    let (argument, from) = without_arguments(&inner, scan)?;
    let is_instant = from == WireType::TIMEUUID || from == WireType::TIMESTAMP;
    (is_instant && scan.symbol(')')).then(|| (format!("system.{name}({argument})"), ty))
}

fn without_arguments(name: &str, scan: &mut Scanner<'_>) -> Option<(String, WireType)> {
    let ty = match name {
        "uuid" => WireType::UUID,
        "now" | "currenttimeuuid" | "current_timeuuid" => WireType::TIMEUUID,
        "currenttimestamp" | "current_timestamp" => WireType::TIMESTAMP,
        "currentdate" | "current_date" => WireType::DATE,
        "currenttime" | "current_time" => WireType::TIME,
        _ => return None,
    };
    scan.symbol(')').then(|| (format!("system.{name}()"), ty))
}

/// Evaluates a function of result type `ty`. Calls with different `nth` return different uuids.
pub(super) fn evaluate(ty: WireType, moment: &Moment, nth: u64) -> Cell {
    let millis = (moment.micros / 1_000) as i64;
    match ty {
        WireType::UUID => uuid(moment.random_uuid(nth)),
        WireType::TIMEUUID => uuid(moment.time_uuid(nth)),
        // A date counts days from 2^31 at the Unix epoch.
        WireType::DATE => Some(((millis / DAY_MILLIS + (1 << 31)) as u32).to_be_bytes().to_vec()),
        WireType::TIME => bigint(millis % DAY_MILLIS * 1_000_000),
        _ => bigint(millis),
    }
}
