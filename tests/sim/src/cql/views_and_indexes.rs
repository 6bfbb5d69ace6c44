//! The definitions of views and unique indexes, as the reference knows them.

use super::value::Value;

/// What makes a table a materialized view. Its columns have the names of those of its base.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct View {
    /// The index of the base among the tables.
    pub(crate) base: usize,
    pub(crate) filter: Option<Filter>,
}

/// The unique index that a table may get.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct UniqueIndex {
    /// The first is not in the partition key, so a WHERE clause that starts with it uses the index.
    pub(crate) columns: &'static [&'static str],
    /// Whether it compares its first column in lower case.
    pub(crate) ignores_case: bool,
    pub(crate) filter: Option<Filter>,
}

/// A relation that a row of the base must satisfy to be in a view or index.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Filter {
    pub(crate) column: &'static str,
    pub(crate) test: Test,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Test {
    AtLeast(Value),
    Differs(Value),
    In([Value; 2]),
    Contains(Value),
    ContainsKey(Value),
    Null,
    NotNull,
}

impl Filter {
    pub(crate) fn text(&self) -> String {
        let column = self.column;
        match &self.test {
            Test::AtLeast(value) => format!("{column} >= {}", value.literal()),
            Test::Differs(value) => format!("{column} != {}", value.literal()),
            Test::In([one, other]) => format!("{column} IN ({}, {})", one.literal(), other.literal()),
            Test::Contains(value) => format!("{column} CONTAINS {}", value.literal()),
            Test::ContainsKey(value) => format!("{column} CONTAINS KEY {}", value.literal()),
            Test::Null => format!("{column} IS NULL"),
            Test::NotNull => format!("{column} != NULL"),
        }
    }

    pub(crate) fn accepts(&self, found: Option<&Value>) -> bool {
        let Some(found) = found else { return self.test == Test::Null };
        match (&self.test, found) {
            (Test::AtLeast(least), _) => found >= least,
            (Test::Differs(other), _) => found != other,
            (Test::In(values), _) => values.contains(found),
            (Test::Contains(item), Value::List(items)) => items.contains(item),
            (Test::Contains(key) | Test::ContainsKey(key), _) => found.element(key).is_some(),
            (Test::Null, _) => false,
            (Test::NotNull, _) => true,
        }
    }
}

impl UniqueIndex {
    /// What follows the name of the table in CREATE.
    pub(crate) fn text(&self) -> String {
        let mut columns = Vec::from_iter(self.columns.iter().map(|name| (*name).to_owned()));
        if self.ignores_case {
            columns[0] = format!("lower({})", columns[0]);
        }
        let filter = String::from_iter(self.filter.iter().map(|filter| format!(" WHERE {}", filter.text())));
        format!("({}){filter} WITH OPTIONS = {{'allow_expiry': 'true'}}", columns.join(", "))
    }

    /// The WHERE clause that looks up these terms, one for each column.
    pub(crate) fn lookup(&self, terms: &[String]) -> String {
        let relations = self.columns.iter().zip(terms).map(|(column, term)| format!("{column} = {term}"));
        Vec::from_iter(relations.chain(self.filter.iter().map(Filter::text))).join(" AND ")
    }

    /// The entry for these values of its columns; `None` if one is null.
    pub(crate) fn entry(&self, values: impl IntoIterator<Item = Option<Value>>) -> Option<Vec<Value>> {
        values.into_iter().enumerate().map(|(nth, value)| Some(value?.indexed(self.ignores_case && nth == 0))).collect()
    }
}
