//! The limits of a role, which CREATE ROLE and ALTER ROLE set with OPTIONS.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::num::NonZeroU32;

/// The units of a timeout with their milliseconds, the largest first.
const UNITS: [(&str, u32); 4] = [("h", 3_600_000), ("m", 60_000), ("s", 1000), ("ms", 1)];

/// What the clients of a role may ask of each node. `None` is unlimited.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct RoleLimits {
    /// The most requests that have not been answered.
    pub requests_in_flight: Option<NonZeroU32>,
    /// The most requests that start in a second.
    pub requests_per_second: Option<NonZeroU32>,
    /// The time after which a request is cancelled.
    pub statement_timeout_ms: Option<NonZeroU32>,
}

fn parse_timeout(text: &str) -> Option<NonZeroU32> {
    let (count, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit())?);
    let (_, milliseconds) = UNITS.into_iter().find(|(name, _)| *name == unit)?;
    NonZeroU32::new(count.parse::<u32>().ok()?.checked_mul(milliseconds)?)
}

fn timeout_text(timeout_ms: NonZeroU32) -> String {
    let total = timeout_ms.get();
    let (unit, size) = UNITS.into_iter().find(|(_, size)| total.is_multiple_of(*size)).expect("the last unit is 1");
    format!("{}{unit}", total / size)
}

impl RoleLimits {
    /// Whether no limit is set.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The lower value of each limit.
    #[must_use]
    pub fn strictest(self, other: Self) -> Self {
        let lower = |one: Option<NonZeroU32>, another: Option<NonZeroU32>| one.into_iter().chain(another).min();
        Self {
            requests_in_flight: lower(self.requests_in_flight, other.requests_in_flight),
            requests_per_second: lower(self.requests_per_second, other.requests_per_second),
            statement_timeout_ms: lower(self.statement_timeout_ms, other.statement_timeout_ms),
        }
    }

    /// The entries of OPTIONS, sorted by name.
    pub fn options(&self) -> Vec<(&'static str, String)> {
        let all = [
            ("requests_in_flight", self.requests_in_flight.map(|count| count.to_string())),
            ("requests_per_second", self.requests_per_second.map(|count| count.to_string())),
            ("statement_timeout", self.statement_timeout_ms.map(timeout_text)),
        ];
        all.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
    }

    /// Takes one entry of OPTIONS. The error quotes no unknown text, which could be a misplaced password.
    pub(crate) fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        const COUNT: &str = "a whole number from 1 to 4294967295";
        const TIME: &str = "a time from 1 ms to 49 days, such as '500ms', '30s', '5m' or '1h'";
        const KNOWN: &str = "'requests_in_flight', 'requests_per_second' and 'statement_timeout'";
        let count = value.parse::<NonZeroU32>().ok();
        let (limit, parsed, wanted) = match name {
            "requests_in_flight" => (&mut self.requests_in_flight, count, COUNT),
            "requests_per_second" => (&mut self.requests_per_second, count, COUNT),
            "statement_timeout" => (&mut self.statement_timeout_ms, parse_timeout(value), TIME),
            _ => return Err(format!("the OPTIONS of a role are {KNOWN}")),
        };
        if limit.is_some() {
            return Err(format!("{name} is given twice"));
        }
        *limit = Some(parsed.ok_or_else(|| format!("{name} must be {wanted}; leave it out for no limit"))?);
        Ok(())
    }
}

/// The value of OPTIONS.
impl fmt::Display for RoleLimits {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let entries = Vec::from_iter(self.options().iter().map(|(name, value)| format!("'{name}': '{value}'")));
        write!(out, "{{{}}}", entries.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use crate::roles::{RoleStatement, parse};

    fn printed(options: &str) -> String {
        match parse(&format!("ALTER ROLE r WITH OPTIONS = {options}"), None).unwrap() {
            Ok(RoleStatement::Change { change, .. }) => change.to_string(),
            Ok(other) => panic!("{other:?}"),
            Err(error) => error.message,
        }
    }

    #[test]
    fn limits_are_printed_in_one_form_and_wrong_ones_are_explained() {
        for (options, expected) in [
            ("{}", "WITH OPTIONS = {}"),
            ("{'statement_timeout': '1500ms'}", "{'statement_timeout': '1500ms'}"),
            (
                "{'statement_timeout': 120s, 'requests_per_second': '7', 'requests_in_flight': 3}",
                "{'requests_in_flight': '3', 'requests_per_second': '7', 'statement_timeout': '2m'}",
            ),
            ("{'requests_in_flight': 0}", "must be a whole number"),
            ("{'requests_per_second': -1}", "must be a whole number"),
            ("{'requests_per_second': 0.5}", "must be a whole number"),
            ("{'statement_timeout': 30}", "must be a time"),
            ("{'statement_timeout': '2000h'}", "must be a time"),
            ("{'requests_in_flight': 1, 'requests_in_flight': 2}", "given twice"),
            ("{} AND OPTIONS = {}", "given twice"),
            ("{'a': 'b'}", "the OPTIONS of a role are"),
        ] {
            assert!(printed(options).contains(expected), "{options}: {}", printed(options));
        }
    }
}
