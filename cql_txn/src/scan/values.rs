//! Bound values that outlive their request, or are compared with those of another.

use crate::bind::Prepared;
use crate::template::Value;
use cql_value::Type;
use protocol::ClusterVersion;
use std::borrow::Cow;

impl Prepared {
    /// The `bytes` that are bound to the marker with this `index`, in a form that is the same for equal values. Some drivers
    /// send a map or a set in another order each time.
    ///
    /// Before cluster version 7 the bytes stay as they are, because an older node may get the next copy of the request.
    pub fn comparable_value<'v>(&self, index: usize, bytes: &'v [u8], version: ClusterVersion) -> Cow<'v, [u8]> {
        match self.variables().get(index) {
            Some(marker)
                if version >= ClusterVersion::V7 && marker.ty.has(&|ty| matches!(ty, Type::Set(_) | Type::Map(_))) =>
            {
                // Binding refuses a malformed value.
                marker.ty.canonical_or_empty(bytes).unwrap_or(Cow::Borrowed(bytes))
            }
            _ => Cow::Borrowed(bytes),
        }
    }
}

/// A copy of some bound values. `None` is unset.
#[derive(Clone, PartialEq, Debug)]
pub struct HeldValues(Vec<Option<Option<Vec<u8>>>>);

impl HeldValues {
    /// Copies `values`.
    pub fn of(values: &[Value<'_>]) -> Self {
        let held = |value: &Value<'_>| match value {
            Value::NotSet => None,
            Value::Null => Some(None),
            Value::Bytes(bytes) => Some(Some(bytes.to_vec())),
        };
        Self(values.iter().map(held).collect())
    }

    /// The values.
    pub fn get(&self) -> Vec<Value<'_>> {
        let values = self.0.iter().map(|value| match value {
            None => Value::NotSet,
            Some(None) => Value::Null,
            Some(Some(bytes)) => Value::Bytes(bytes),
        });
        values.collect()
    }
}
