//! Bound values that outlive their request.

use crate::template::Value;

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
