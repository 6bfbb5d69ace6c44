//! Writes the statements of a case as CQL, for one table and two of its partitions.

use super::path::{Companion, Wrap};
use super::statement::{Access, Body, Case, Guard, Kind, Mutation, Partitions, Select, Statement};
use super::views::{LOGIN, TENANT, UNIQUE};

/// Where a case runs.
pub(super) struct Place<'a> {
    pub(super) case: &'a Case<'a>,
    pub(super) table: String,
    /// The `id` of the first partition. The second has the next one.
    pub(super) id: i64,
    /// Whether the table has or will get a unique index.
    pub(super) has_unique: bool,
}

impl Place<'_> {
    pub(super) fn id_of(&self, partitions: Partitions) -> i64 {
        self.id + i64::from(partitions == Partitions::Second)
    }

    /// The values of a partition's key.
    pub(super) fn key_values(&self, id: i64) -> String {
        self.case.key.map_or_else(|| id.to_string(), |key| format!("{id}, {key}"))
    }

    /// A WHERE clause without its keyword.
    pub(super) fn restriction(&self, partitions: Partitions, rows: &[String]) -> String {
        let mut relations = vec![match partitions {
            Partitions::Both => format!("id IN ({}, {})", self.id, self.id + 1),
            one => format!("id = {}", self.id_of(one)),
        }];
        relations.extend(self.case.key.map(|key| format!("k = {key}")));
        relations.extend_from_slice(rows);
        relations.join(" AND ")
    }

    /// What a mutation writes to the column [`UNIQUE`]. No other row gets that value.
    pub(super) fn unique_value(&self, mutation: &Mutation) -> Option<i64> {
        let inserts_row = mutation.verb == Kind::Insert && mutation.rows.len() == self.case.shape.clustering.len();
        let row = format!("{} {:?}", self.id_of(mutation.partitions), mutation.rows);
        (self.has_unique && inserts_row).then(|| protocol::murmur3(row.as_bytes()))
    }

    fn mutation(&self, mutation: &Mutation) -> String {
        let Self { case, table, .. } = self;
        let mut clauses = Vec::from_iter(mutation.timestamp.map(|(timestamp, _)| format!("TIMESTAMP {timestamp}")));
        clauses.extend(mutation.life.as_ref().map(|(life, _)| life.clone()));
        let using = if clauses.is_empty() { String::new() } else { format!(" USING {}", clauses.join(" AND ")) };
        let conditions = &mutation.conditions;
        let condition = if conditions.is_empty() { String::new() } else { format!(" IF {}", conditions.join(" AND ")) };
        let parts = Vec::from_iter(mutation.parts.iter().map(|part| part.text.as_str()));
        if mutation.verb == Kind::Insert {
            let mut names = vec![case.shape.partition_key()];
            names.extend(case.shape.clustering.iter().take(mutation.rows.len()).map(|column| column.name.as_str()));
            names.extend(mutation.parts.iter().map(|part| case.shape.columns[part.column].name.as_str()));
            let key = self.key_values(self.id_of(mutation.partitions));
            // A batch may insert one row under two spellings of its key. The login sorts like the bytes of the number, so
            // that the same insert wins in both columns.
            let unique = self.unique_value(mutation).map(|value| format!("{value}, 7, 'Änn{value:016x}'"));
            names.extend(unique.iter().flat_map(|_| [UNIQUE, TENANT, LOGIN]));
            let mut values = vec![key.as_str()];
            values.extend(mutation.rows.iter().map(String::as_str));
            values.extend(parts);
            values.extend(unique.as_deref());
            return format!(
                "INSERT INTO {table} ({}) VALUES ({}){condition}{using}",
                names.join(", "),
                values.join(", ")
            );
        }
        let restriction = self.restriction(mutation.partitions, &mutation.rows);
        match mutation.verb {
            Kind::Update => format!("UPDATE {table}{using} SET {} WHERE {restriction}{condition}", parts.join(", ")),
            Kind::DeleteColumns => {
                format!("DELETE {} FROM {table}{using} WHERE {restriction}{condition}", parts.join(", "))
            }
            _ => format!("DELETE FROM {table}{using} WHERE {restriction}{condition}"),
        }
    }

    fn transaction(&self, guard: &Guard, mutation: &Mutation) -> String {
        let name = &self.case.shape.columns[guard.column].name;
        let row = self.restriction(Partitions::First, &guard.row);
        format!(
            "BEGIN TRANSACTION LET a = (SELECT {name} FROM {} WHERE {row}); SELECT a.{name}; IF a.{name} {} THEN {}; \
             END IF COMMIT TRANSACTION",
            self.table,
            guard.test,
            self.mutation(mutation)
        )
    }

    /// The write with this `index` in its case. `wrap` must be able to hold it.
    pub(super) fn write(&self, statement: &Statement, index: usize, wrap: Wrap) -> String {
        if let Body::Transaction(guard, mutation) = &statement.body {
            return self.transaction(guard, mutation);
        }
        let mut members = Vec::from_iter(statement.mutations().iter().map(|mutation| self.mutation(mutation)));
        let has_counters = self.case.shape.has_counters;
        if let Some(companion) = wrap.companion().filter(|_| !has_counters) {
            members.push(format!("UPDATE {} SET seen = seen + {{{index}}} WHERE id = {}", companion.table(), self.id));
        }
        let begin = match wrap {
            Wrap::Alone if members.len() == 1 => return members.remove(0),
            Wrap::Transaction | Wrap::References => {
                return format!("BEGIN TRANSACTION {}; COMMIT TRANSACTION", members[0]);
            }
            Wrap::Conditional => {
                let partition = self.restriction(statement.partitions(), &[]);
                members.push(format!("UPDATE {} SET spare = null WHERE {partition} IF spare = null", self.table));
                "BEGIN BATCH"
            }
            Wrap::Unlogged(_) => "BEGIN UNLOGGED BATCH",
            Wrap::Alone | Wrap::Logged(_) if has_counters => "BEGIN COUNTER BATCH",
            Wrap::Alone | Wrap::Logged(_) => "BEGIN BATCH",
        };
        format!("{begin} {}; APPLY BATCH", members.join("; "))
    }

    /// Reads the indexes of the writes whose batches have written to `companion`.
    pub(super) fn read_companion(&self, companion: Companion) -> String {
        format!("SELECT seen FROM {} WHERE id = {}", companion.table(), self.id)
    }

    fn selectors(&self, has_times: bool) -> String {
        let shape = self.case.shape;
        let mut selectors = vec![shape.partition_key().to_owned()];
        selectors.extend(shape.clustering.iter().map(|column| column.name.clone()));
        for name in self.case.columns.iter().map(|column| &shape.columns[*column].name) {
            selectors.push(if shape.has_counters || !has_times {
                name.clone()
            } else {
                format!("{name}, writetime({name}), ttl({name})")
            });
        }
        selectors.join(", ")
    }

    fn aggregates(&self) -> String {
        let shape = self.case.shape;
        let columns = self.case.columns.iter().map(|column| &shape.columns[*column]);
        let sums = columns.filter(|column| shape.tests_arithmetic && column.is_number());
        sums.fold("count(*)".to_owned(), |text, column| format!("{text}, sum({0}), avg({0})", column.name))
    }

    pub(super) fn read(&self, select: &Select, access: Access, has_times: bool) -> String {
        let shape = self.case.shape;
        let mut relations = Vec::new();
        if !matches!(access, Access::Scan | Access::Index) {
            relations.push(self.restriction(select.partitions, &[]));
        } else if !select.is_unbounded {
            let column = format!("token({})", shape.partition_key());
            let token = format!("token({})", self.key_values(self.id_of(select.partitions)));
            relations.push(format!("{column} >= {token} AND {column} <= {token}"));
        }
        relations.extend(select.slice.iter().chain(&select.filter).cloned());
        let selectors = if select.is_count { self.aggregates() } else { self.selectors(has_times) };
        let mut text = format!("SELECT {selectors} FROM {}", self.table);
        if !relations.is_empty() {
            text += &format!(" WHERE {}", relations.join(" AND "));
        }
        if select.is_grouped {
            text += &format!(" GROUP BY {}", shape.partition_key());
        }
        if let Some(first) = shape.clustering.first().filter(|_| select.is_reversed) {
            text += &format!(" ORDER BY {} {}", first.name, if first.is_descending { "ASC" } else { "DESC" });
        }
        if let Some(limit) = select.limit {
            text += &format!(" LIMIT {limit}");
        }
        match access {
            Access::Transaction => format!("BEGIN TRANSACTION {text}; COMMIT TRANSACTION"),
            Access::Scan if !select.slice.is_empty() => text + " ALLOW FILTERING",
            Access::Point | Access::Serial | Access::Scan if select.filter.is_some() => text + " ALLOW FILTERING",
            _ => text,
        }
    }
}
