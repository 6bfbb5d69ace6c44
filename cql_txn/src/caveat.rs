//! Warnings for valid statements whose rows or values differ from Cassandra's on purpose.
//!
//! The client's node adds them. They are not part of a transaction's outcome, so they need no cluster version.

use crate::template::{Source, Value};
use crate::{Prepared, Row};
use cql_value::error::At;
use std::net::Ipv6Addr;

/// A construct that has another result in Cassandra.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Caveat {
    DecimalAverage,
    EditWithIn,
    MappedAddress,
    NumberAsTimestamp,
    StaticListWithIn,
    StaticsInFailedInsert,
    UuidBound,
}

impl Caveat {
    fn warning(self) -> &'static str {
        match self {
            Self::DecimalAverage => {
                "an average of decimals is rounded once, where Cassandra rounds after each value; divide the sum by \
                 the count to get the same result from both"
            }
            Self::EditWithIn => {
                "an edit of an old value applies to every row that IN names, where a transaction in Cassandra \
                 changes only one; write one statement for each row"
            }
            Self::MappedAddress => {
                "an IPv4-mapped address such as ::ffff:1.2.3.4 stays IPv6, where Cassandra converts it to IPv4; \
                 write 1.2.3.4 for the IPv4 address"
            }
            Self::NumberAsTimestamp => {
                "toTimestamp() takes a number as milliseconds, where Cassandra takes it as a date; write \
                 (timestamp) or (date) before the number"
            }
            Self::StaticListWithIn => {
                "a static list is changed once, where Cassandra changes it for each row that IN names; change the \
                 list in a statement of its own"
            }
            Self::StaticsInFailedInsert => {
                "the result of IF NOT EXISTS has the stored static values, where Cassandra returns null for them"
            }
            Self::UuidBound => {
                "minTimeuuid() and maxTimeuuid() follow the order of type uuid here, where Cassandra follows that \
                 of timeuuid; use a timeuuid column to get the same value from both"
            }
        }
    }
}

/// The caveats of one statement.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct Caveats {
    /// Those that follow from the text alone, without duplicates.
    of_text: Vec<Caveat>,
    /// The JSON texts that are parsed at bind time into a type with an `inet`.
    pub(crate) json_with_addresses: Vec<Source>,
    /// The positions in the result of the static columns for which Cassandra returns null.
    pub(crate) returned_statics: Vec<usize>,
}

impl Caveats {
    pub(crate) fn add(&mut self, caveat: Caveat) {
        if !self.of_text.contains(&caveat) {
            self.of_text.push(caveat);
        }
    }
}

pub(crate) fn is_mapped_address(text: &str) -> bool {
    text.parse::<Ipv6Addr>().is_ok_and(|address| address.to_ipv4_mapped().is_some())
}

fn has_mapped_address(json: &Source, values: &[Value<'_>]) -> bool {
    let Ok(Some(json)) = json.bytes(values, At::NOWHERE) else { return false };
    String::from_utf8_lossy(&json).split(['"', '\\']).any(is_mapped_address)
}

impl Prepared {
    /// Calls `warn` for each way in which Cassandra would answer the statement with these values differently.
    #[inline]
    pub fn warn_of_differences(&self, values: &[Value<'_>], mut warn: impl FnMut(&'static str)) {
        let caveats = &self.template().caveats;
        for caveat in &caveats.of_text {
            warn(caveat.warning());
        }
        if caveats.json_with_addresses.iter().any(|json| has_mapped_address(json, values)) {
            warn(Caveat::MappedAddress.warning());
        }
    }

    /// The warning for a result of the statement that has values which Cassandra would not return.
    #[inline]
    pub fn warning_for(&self, rows: &[Row]) -> Option<&'static str> {
        let has_value = |position: &usize| rows.iter().any(|row| matches!(row.get(*position), Some(Some(_))));
        let statics = &self.template().caveats.returned_statics;
        statics.iter().any(has_value).then(|| Caveat::StaticsInFailedInsert.warning())
    }
}
