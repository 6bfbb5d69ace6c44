//! Random table definitions and values.

use super::value::{Type, Value};
use super::views_and_indexes::{UniqueIndex, View};
use crate::checker::Rng;

/// The reference retains deletions for ever, and a run with expiries starts twenty years after its first rows.
const GC_GRACE_SECONDS: u32 = 30 * 365 * 86_400;

/// The keyspace of every generated table.
pub(crate) const KEYSPACE: &str = "k";

/// The role of a column, in the order of `SELECT *`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Role {
    Partition,
    Clustering,
    Static,
    Regular,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Column {
    pub(crate) name: String,
    pub(crate) ty: Type,
    pub(crate) role: Role,
    pub(crate) descending: bool,
}

/// A table with its columns in the order of `SELECT *`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Table {
    pub(crate) name: String,
    pub(crate) columns: Vec<Column>,
    /// Whether the columns outside the key are counters. Their values are those of `bigint`.
    pub(crate) has_counters: bool,
    pub(crate) is_strict: bool,
    pub(crate) view: Option<View>,
    pub(crate) unique: Option<UniqueIndex>,
}

impl Table {
    /// Generates one to three tables.
    pub(crate) fn draw_all(rng: &mut Rng) -> Vec<Self> {
        let count = 1 + rng.index(3);
        (0..count).map(|nth| Self::draw(rng, format!("t{nth}"))).collect()
    }

    fn draw(rng: &mut Rng, name: String) -> Self {
        let mut columns = Vec::new();
        let mut add = |name: String, ty: Type, role: Role, descending: bool| {
            columns.push(Column { name, ty, role, descending });
        };
        let key_type = |rng: &mut Rng| [Type::BigInt, Type::BigInt, Type::Text, Type::Int][rng.index(4)].clone();
        add("p0".to_owned(), key_type(rng), Role::Partition, false);
        if rng.percent(15) {
            add("p1".to_owned(), key_type(rng), Role::Partition, false);
        }
        let clustering = if rng.percent(75) { 1 + rng.index(2) } else { 0 };
        for nth in 0..clustering {
            let ty = if rng.percent(8) { Type::Boolean } else { key_type(rng) };
            add(format!("q{nth}"), ty, Role::Clustering, rng.percent(35));
        }
        let statics = if clustering > 0 && rng.percent(65) { 1 + rng.index(2) } else { 0 };
        for nth in 0..statics {
            add(format!("s{nth}"), value_type(rng), Role::Static, false);
        }
        // Every table gets a numeric column, so that arithmetic is always exercised.
        add("v0".to_owned(), Type::BigInt, Role::Regular, false);
        for nth in 1..1 + rng.index(4) {
            add(format!("v{nth}"), value_type(rng), Role::Regular, false);
        }
        Self { name, columns, has_counters: false, is_strict: true, view: None, unique: None }
    }

    /// Generates a table of counters.
    pub(crate) fn draw_counters(rng: &mut Rng) -> Self {
        let mut table = Self { has_counters: true, ..Self::draw(rng, "counts".to_owned()) };
        for column in table.columns.iter_mut().filter(|column| column.role >= Role::Static) {
            column.ty = Type::BigInt;
        }
        table
    }

    /// Gives `strict = false` to some of the `tables` in a third of the runs, and to all in a sixth. Returns whether it is
    /// the first kind of run. It draws from a copy of `rng`, which keeps the meaning of the other seeds.
    pub(crate) fn draw_strictness(rng: &Rng, tables: &mut [Self]) -> bool {
        let mut rng = Rng::from_seed(!rng.clone().next_u64());
        let is_mixed = rng.percent(33);
        let sure = rng.index(tables.len());
        let are_all_lenient = !is_mixed && rng.clone().percent(25);
        for (nth, table) in tables.iter_mut().enumerate() {
            table.is_strict = if is_mixed { nth == sure || rng.percent(50) } else { !are_all_lenient };
        }
        is_mixed
    }

    /// The index of the column called `name`.
    pub(crate) fn column(&self, name: &str) -> Option<usize> {
        self.columns.iter().position(|column| column.name == name)
    }

    /// The indices of all columns of `role`.
    pub(crate) fn of_role(&self, role: Role) -> impl Iterator<Item = usize> {
        (0..self.columns.len()).filter(move |at| self.columns[*at].role == role)
    }

    pub(crate) fn has_clustering(&self) -> bool {
        self.of_role(Role::Clustering).next().is_some()
    }

    /// The CREATE TABLE statement.
    pub(crate) fn ddl(&self) -> String {
        self.ddl_in(KEYSPACE)
    }

    pub(crate) fn ddl_in(&self, keyspace: &str) -> String {
        let of_role = |role| self.of_role(role).map(|at| self.columns[at].name.as_str()).collect::<Vec<_>>().join(", ");
        let column = |column: &Column| {
            let role = if column.role == Role::Static { " static" } else { "" };
            let is_counter = self.has_counters && column.role >= Role::Static;
            let ty = if is_counter { "counter".to_owned() } else { column.ty.name() };
            format!("{} {ty}{role}, ", column.name)
        };
        let columns: String = self.columns.iter().map(column).collect();
        let (mut behind, mut order) = (String::new(), String::new());
        if self.has_clustering() {
            let turn = |at: usize| if self.columns[at].descending { "DESC" } else { "ASC" };
            let turned = self.of_role(Role::Clustering).map(|at| format!("{} {}", self.columns[at].name, turn(at)));
            behind = format!(", {}", of_role(Role::Clustering));
            order = format!("CLUSTERING ORDER BY ({}) AND ", turned.collect::<Vec<_>>().join(", "));
        }
        let key = of_role(Role::Partition);
        // Counters are transactional in either mode.
        let mode = if self.has_counters { "off" } else { "full" };
        let strict = if self.is_strict { "" } else { "AND strict = false " };
        format!(
            "CREATE TABLE {keyspace}.{} ({columns}PRIMARY KEY (({key}){behind})) WITH {order}transactional_mode = '{mode}' \
             {strict}AND gc_grace_seconds = {GC_GRACE_SECONDS}",
            self.name
        )
    }
}

fn value_type(rng: &mut Rng) -> Type {
    let simple = |rng: &mut Rng| [Type::BigInt, Type::Text, Type::Int][rng.index(3)].clone();
    match rng.index(10) {
        0 | 1 => Type::BigInt,
        2 => Type::Int,
        3 => Type::Text,
        4 => Type::Boolean,
        5 => Type::List(Box::new(Type::BigInt)),
        6 => Type::List(Box::new(Type::Text)),
        7 | 8 => Type::Set(Box::new(simple(rng))),
        _ => Type::Map(Box::new((simple(rng), simple(rng)))),
    }
}

/// A random value of `ty`, from a small domain so that values repeat.
pub(crate) fn draw_value(rng: &mut Rng, ty: &Type) -> Value {
    match ty {
        Type::BigInt => Value::Integer(match rng.index(20) {
            0 => i64::MAX,
            1 => i64::MIN,
            2 => -1,
            _ => rng.below(6) as i64,
        }),
        Type::Int => Value::Int(match rng.index(15) {
            0 => i32::MAX,
            1 => i32::MIN,
            _ => rng.below(5) as i32 - 1,
        }),
        Type::Text => Value::Text(["", "a", "b", "ab", "it's", "é"][rng.index(6)].to_owned()),
        Type::Boolean => Value::Boolean(rng.percent(50)),
        Type::Edges(_) => unreachable!("only programs have these types"),
        Type::List(of) => Value::List((0..rng.index(4)).map(|_| draw_value(rng, of)).collect()),
        Type::Set(of) => Value::Set((0..rng.index(4)).map(|_| draw_value(rng, of)).collect()),
        Type::Map(of) => {
            Value::Map((0..rng.index(4)).map(|_| (draw_value(rng, &of.0), draw_value(rng, &of.1))).collect())
        }
    }
}

/// A random index or key for an element of `ty`.
pub(crate) fn draw_element_key(rng: &mut Rng, ty: &Type, key: &Type) -> Value {
    match ty {
        Type::List(_) => Value::Int(rng.below(3) as i32),
        _ => draw_value(rng, key),
    }
}

/// A random clustering value, from a very small domain so that statements hit the same rows.
pub(crate) fn draw_key(rng: &mut Rng, ty: &Type) -> Value {
    match ty {
        Type::Text => Value::Text(["", "a", "ab"][rng.index(3)].to_owned()),
        Type::Boolean => Value::Boolean(rng.percent(50)),
        Type::Int => Value::Int(rng.below(4) as i32 - 1),
        _ => Value::Integer(rng.below(4) as i64 - 1),
    }
}

/// Serializes a partition key. In a composite key each value has a length prefix and a trailing zero byte.
pub(crate) fn partition_bytes(key: &[Value]) -> Vec<u8> {
    if let [only] = key {
        return only.encoded();
    }
    let mut out = Vec::new();
    for part in key {
        let part = part.encoded();
        out.extend((part.len() as u16).to_be_bytes());
        out.extend(part);
        out.push(0);
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_columns_are_in_select_star_order() {
        let mut rng = Rng::from_seed(1);
        for table in (0..200).flat_map(|_| Table::draw_all(&mut rng)) {
            let order: Vec<(Role, &str)> = table.columns.iter().map(|of| (of.role, of.name.as_str())).collect();
            assert!(order.is_sorted(), "{order:?}");
        }
    }

    #[test]
    fn deletions_are_retained_beyond_the_latest_start_of_a_run() {
        let overrides = crate::Overrides {
            generator: Some(crate::Generator::Storm),
            work: Some(crate::Work::Cql),
            has_bundles: Some(true),
            ..Default::default()
        };
        let mut options = crate::Options::of_seed(1, &overrides);
        options.storm.keeps_time = true;
        let node = crate::node::SimNode::new(protocol::NodeId(1), &options, Default::default());
        let start = node.true_time(0) / 1_000_000;
        for table in Table::draw_all(&mut Rng::from_seed(1)) {
            let retention: u64 = table.ddl().split_once("gc_grace_seconds = ").unwrap().1.parse().unwrap();
            assert!(retention > start + 365 * 86_400, "a run starts at {start}");
        }
    }
}
