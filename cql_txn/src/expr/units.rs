//! `format_bytes` and `format_time`, which print a quantity with its unit.

use cql_value::arithmetic::convert;
use cql_value::{Type, integer};
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Quantity {
    Bytes,
    Time,
}

/// A symbol, and the size of the unit in the smallest one.
type Unit = (&'static str, f64);

const BYTES: [Unit; 4] = [("B", 1.0), ("KiB", 1024.0), ("MiB", 1_048_576.0), ("GiB", 1_073_741_824.0)];
const TIME: [Unit; 7] = [("ns", 1.0), ("us", 1e3), ("ms", 1e6), ("s", 1e9), ("m", 6e10), ("h", 3.6e12), ("d", 8.64e13)];

impl Quantity {
    /// Prints `value`, an integer or text of type `ty`. `symbols` is empty, or names the unit to print, or the unit of
    /// the value and then the one to print.
    pub(super) fn format(self, ty: &Type, value: &[u8], symbols: &[Option<&[u8]>]) -> Result<Vec<u8>, String> {
        let number = match ty {
            Type::Text | Type::Ascii => String::from_utf8_lossy(value).parse().ok(),
            _ => Some(integer(&convert(ty, &Type::BigInt, value)?)),
        };
        let name = if self == Self::Bytes { "format_bytes" } else { "format_time" };
        let number = match number {
            Some(number @ 0..) => number as f64,
            Some(number) => return Err(format!("{name}() takes no negative value, but got {number}")),
            None => return Err(format!("{name}() takes only text that is an integer of 64 bits")),
        };
        let usual = if self == Self::Bytes { BYTES[0] } else { TIME[2] };
        let (from, to) = match *symbols {
            [from, to] => (self.unit(from)?, self.unit(to)?),
            [to] => (usual, self.unit(to)?),
            _ => {
                // As in Cassandra, 1000 ms are 1 s, but 1024 B stay as they are.
                let fits =
                    |unit: &&Unit| if self == Self::Bytes { number > unit.1 } else { number * usual.1 >= unit.1 };
                (usual, self.units().iter().rfind(fits).copied().filter(|unit| unit.1 > usual.1).unwrap_or(usual))
            }
        };
        let converted = if from.1 >= to.1 { number * (from.1 / to.1) } else { number / (to.1 / from.1) };
        Ok(format!("{} {}", two_decimals(converted), to.0).into_bytes())
    }

    fn units(self) -> &'static [Unit] {
        if self == Self::Bytes { &BYTES } else { &TIME }
    }

    fn unit(self, symbol: Option<&[u8]>) -> Result<Unit, String> {
        let named = |unit: &&Unit| symbol.is_some_and(|symbol| symbol.eq_ignore_ascii_case(unit.0.as_bytes()));
        self.units().iter().find(named).copied().ok_or_else(|| {
            format!("the unit must be one of {}", self.units().iter().map(|unit| unit.0).collect::<Vec<_>>().join(", "))
        })
    }
}

/// Rounds half up, and leaves out trailing zeros.
fn two_decimals(number: f64) -> String {
    let shortest = number.to_string();
    if shortest.split_once('.').is_none_or(|(_, fraction)| fraction.len() <= 2) {
        return shortest;
    }
    // Only an odd number of eighths is exactly halfway, and Rust would round that to even.
    let is_halfway = (number * 8.0).fract() == 0.0;
    let text = format!("{:.2}", if is_halfway { number.next_up() } else { number });
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}
