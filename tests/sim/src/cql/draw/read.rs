//! Generates SELECT, LET, references and transaction conditions.

use super::{Draw, DrawnLet};
use crate::cql::reference::PartitionId;
use crate::cql::table::{Column, Role, draw_element_key, draw_key, draw_value};
use crate::cql::value::{Type, Value};

/// A column or element that a reference may name.
#[derive(Clone)]
pub(super) struct Referable {
    name: String,
    ty: Type,
    /// False for a set element, which can only be tested for null.
    is_comparable: bool,
}

impl Draw<'_> {
    /// `p = … AND …` for the partition key.
    pub(super) fn partition(&mut self, place: &PartitionId) {
        let table = self.table(place);
        for (nth, (at, value)) in table.of_role(Role::Partition).zip(place.1.clone()).enumerate() {
            if nth > 0 {
                self.emit(" AND ");
            }
            self.emit(&table.columns[at].name);
            self.emit(" = ");
            self.value(value);
        }
    }

    /// The partitions that IN may name together with `place`, if there are others.
    pub(super) fn alike(&self, place: &PartitionId) -> Vec<PartitionId> {
        let is_single = self.table(place).of_role(Role::Partition).count() == 1;
        self.places.iter().filter(|other| is_single && other.0 == place.0).cloned().collect()
    }

    /// `p IN (…)`
    pub(super) fn partitions(&mut self, places: &[PartitionId]) {
        self.emit(&format!("{} IN (", self.table(&places[0]).columns[0].name));
        self.listed(places.iter().rev().map(|place| place.1[0].clone()).collect());
        self.emit(")");
    }

    /// ` AND q = …` for the first columns of a clustering key.
    pub(super) fn clustering(&mut self, place: &PartitionId, row: &[Value]) {
        let table = self.table(place);
        for (at, value) in table.of_role(Role::Clustering).zip(row.to_vec()) {
            self.emit(" AND ");
            self.emit(&table.columns[at].name);
            self.emit(" = ");
            self.value(value);
        }
    }

    /// The WHERE clause of one random row, without markers.
    pub(in crate::cql) fn row_text(mut self, place: &PartitionId) -> String {
        self.marker_percent = 0;
        let row = self.row(self.table(place));
        self.partition(place);
        self.clustering(place, &row);
        self.text
    }

    /// Appends random clustering restrictions: a prefix, a range, an IN list, or none.
    pub(super) fn some_rows(&mut self, place: &PartitionId) {
        let table = self.table(place);
        let columns: Vec<usize> = table.of_role(Role::Clustering).collect();
        if columns.is_empty() || self.percent(35) {
            return;
        }
        let row = self.row(table);
        let fixed = self.rng.index(columns.len());
        if fixed > 0 && self.percent(25) {
            self.one_of(&table.columns[columns[0]]);
        } else {
            self.clustering(place, &row[..fixed]);
        }
        let column = &table.columns[columns[fixed]];
        match self.rng.index(6) {
            0 => {}
            1 => self.one_of(column),
            2 => {
                self.emit(&format!(" AND {} BETWEEN ", column.name));
                self.key_of(column);
                self.emit(" AND ");
                self.key_of(column);
            }
            _ => {
                for _ in 0..1 + self.rng.index(2) {
                    let comparison = ["<", "<=", ">", ">="][self.rng.index(4)];
                    self.emit(&format!(" AND {} {comparison} ", column.name));
                    self.key_of(column);
                }
            }
        }
    }

    fn key_of(&mut self, column: &Column) {
        let value = draw_key(self.rng, &column.ty);
        self.value(value);
    }

    /// Appends ` AND column IN (…)`, sometimes with an empty list.
    fn one_of(&mut self, column: &Column) {
        self.emit(&format!(" AND {} IN (", column.name));
        let count = usize::from(!self.percent(10)) + self.rng.index(3);
        let values = (0..count).map(|_| draw_key(self.rng, &column.ty)).collect();
        self.listed(values);
        self.emit(")");
    }

    /// Values, separated by commas.
    pub(super) fn listed(&mut self, values: Vec<Value>) {
        for (nth, value) in values.into_iter().enumerate() {
            if nth > 0 {
                self.emit(", ");
            }
            self.value(value);
        }
    }

    pub(super) fn let_clause(&mut self, nth: usize) {
        let place = self.place();
        let table = self.table(&place);
        let name = format!("r{nth}");
        self.emit(&format!("LET {name} = (SELECT "));
        let is_whole = self.percent(60);
        let prefix = if !is_whole && self.percent(30) { "as_" } else { "" };
        let columns: Vec<usize> = if is_whole {
            self.emit("*");
            (0..table.columns.len()).collect()
        } else {
            let count = 1 + self.rng.index(table.columns.len());
            let start = self.rng.index(table.columns.len());
            let columns: Vec<usize> = (start..start + count).map(|at| at % table.columns.len()).collect();
            let named =
                |name: &String| if prefix.is_empty() { name.clone() } else { format!("{name} AS {prefix}{name}") };
            let names: Vec<String> = columns.iter().map(|at| named(&table.columns[*at].name)).collect();
            self.emit(&names.join(", "));
            columns
        };
        self.emit(&format!(" FROM {} WHERE ", table.name));
        self.partition(&place);
        if self.percent(70) {
            let row = self.row(table);
            self.clustering(&place, &row);
        } else {
            self.some_rows(&place);
            self.emit(" LIMIT 1");
        }
        self.emit(")");
        self.lets.push(DrawnLet { name, table: place.0, columns, prefix });
    }

    /// `SELECT … FROM …` inside or outside a transaction, without ORDER BY.
    pub(super) fn select(&mut self) {
        let place = self.place();
        self.selection(&place);
        let alike = self.alike(&place);
        if alike.len() > 1 && self.percent(50) {
            self.partitions(&alike);
            self.some_rows(&place);
            return;
        }
        self.partition(&place);
        self.some_rows(&place);
        self.limit(30);
    }

    /// `SELECT … FROM table WHERE `
    fn selection(&mut self, place: &PartitionId) {
        let table = self.table(place);
        self.emit("SELECT ");
        if self.percent(50) {
            self.emit("*");
        } else {
            for nth in 0..1 + self.rng.index(3) {
                if nth > 0 {
                    self.emit(", ");
                }
                let column = &table.columns[self.rng.index(table.columns.len())];
                self.selector(column);
            }
        }
        self.emit(&format!(" FROM {} WHERE ", table.name));
    }

    /// Appends a column, one of its elements, or its write time.
    fn selector(&mut self, column: &Column) {
        let is_cell = matches!(column.role, Role::Static | Role::Regular);
        if let Some((_, key)) = column.ty.element()
            && self.percent(50)
        {
            self.emit(&format!("{}[", column.name));
            let key = draw_element_key(self.rng, &column.ty, key);
            self.value(key);
            self.emit("]");
        } else if is_cell && self.percent(25) {
            let function = if column.ty.is_collection() { "maxwritetime" } else { "writetime" };
            self.emit(&format!("{function}({})", column.name));
        } else {
            self.emit(&column.name);
        }
    }

    /// Selects `count`, `sum`, `min` and `max`, sometimes with a plain column.
    fn aggregates(&mut self, place: &PartitionId) {
        let table = self.table(place);
        self.emit("SELECT ");
        for nth in 0..1 + self.rng.index(3) {
            if nth > 0 {
                self.emit(", ");
            }
            let column = &table.columns[self.rng.index(table.columns.len())];
            let name = &column.name;
            match self.rng.index(5) {
                0 if column.ty.is_number() => self.emit(&format!("count(*), sum({name})")),
                0 => self.emit("count(*)"),
                1 => self.emit(&format!("count({name})")),
                2 if !column.ty.is_collection() => self.emit(&format!("min({name})")),
                3 if !column.ty.is_collection() => self.emit(&format!("max({name})")),
                _ if nth > 0 => self.emit(name),
                _ => self.emit("count(*)"),
            }
        }
        self.emit(&format!(" FROM {} WHERE ", table.name));
    }

    pub(super) fn plain_select(&mut self) {
        let place = self.place();
        if self.percent(25) {
            self.aggregates(&place);
        } else {
            self.selection(&place);
        }
        self.partition(&place);
        self.some_rows(&place);
        let table = self.table(&place);
        let clustering: Vec<usize> = table.of_role(Role::Clustering).collect();
        if !clustering.is_empty() && self.percent(40) {
            let is_turned = self.percent(70);
            let named = 1 + self.rng.index(clustering.len());
            for (nth, at) in clustering.into_iter().take(named).enumerate() {
                let column = &table.columns[at];
                let turn = if is_turned != column.descending { "DESC" } else { "ASC" };
                let before = if nth == 0 { " ORDER BY" } else { "," };
                self.emit(&format!("{before} {} {turn}", column.name));
            }
        }
        self.limit(40);
    }

    fn limit(&mut self, percent: u32) {
        if self.percent(percent) {
            self.emit(" LIMIT ");
            let limit = 1 + self.rng.below(3) as i32;
            self.value(Value::Int(limit));
        }
    }

    /// A column that a LET has read, or an element of one.
    fn referable(&mut self, wanted: Option<&Type>) -> Option<Referable> {
        let mut all = Vec::new();
        for clause in &self.lets {
            for at in &clause.columns {
                let column = &self.tables[clause.table].columns[*at];
                let name = format!("{}.{}{}", clause.name, clause.prefix, column.name);
                if let Some((element, key)) = column.ty.element() {
                    let key = draw_element_key(self.rng, &column.ty, key);
                    let name = format!("{name}[{}]", key.literal());
                    let is_comparable = !matches!(column.ty, Type::Set(_));
                    all.push(Referable { name, ty: element.clone(), is_comparable });
                }
                all.push(Referable { name, ty: column.ty.clone(), is_comparable: true });
            }
        }
        all.retain(|of| wanted.is_none_or(|wanted| *wanted == of.ty));
        self.one(&all)
    }

    pub(super) fn references(&mut self) {
        self.emit("SELECT ");
        for nth in 0..1 + self.rng.index(3) {
            if let Some(of) = self.referable(None) {
                self.emit(if nth > 0 { ", " } else { "" });
                let text = if of.ty == Type::BigInt { self.computed(of.name, false) } else { of.name };
                self.emit(&text);
                if self.percent(15) {
                    self.emit(&format!(" AS c{nth}"));
                }
            }
        }
    }

    /// A reference to a value of `ty`, if any LET has read one.
    pub(super) fn reference_to(&mut self, ty: &Type) -> Option<String> {
        let name = self.referable(Some(ty))?.name;
        Some(if *ty == Type::BigInt { self.computed(name, true) } else { name })
    }

    /// Sometimes extends a `bigint` reference to an arithmetic expression. With `may_fail`, a divisor can be zero.
    fn computed(&mut self, mut text: String, may_fail: bool) -> String {
        for _ in 0..3 {
            if self.percent(65) {
                break;
            }
            let operator = ["+", "+", "-", "*", "/", "%"][self.rng.index(6)];
            let constant = ["-1", "2", "3"][self.rng.index(3)].to_owned();
            let may_refer = self.percent(50) && (may_fail || !matches!(operator, "/" | "%"));
            let right = self.referable(Some(&Type::BigInt)).filter(|_| may_refer).map_or(constant, |of| of.name);
            text = format!("{text} {operator} {right}");
            if self.percent(30) {
                text = format!("({text})");
            }
        }
        text
    }

    /// One test of a row, a reference or an expression.
    pub(super) fn test(&mut self) {
        let names: Vec<String> = self.lets.iter().map(|clause| clause.name.clone()).collect();
        let test = if self.percent(60) { "IS NOT NULL" } else { "IS NULL" };
        if let Some(name) = self.one(&names)
            && self.percent(20)
        {
            return self.emit(&format!("{name} {test}"));
        }
        let Some(Referable { name, ty, is_comparable }) = self.referable(None) else { return };
        if !is_comparable || self.percent(25) {
            return self.emit(&format!("{name} {test}"));
        }
        let comparison = ["=", "!=", "!=", "<", "<=", ">", ">=", ">="][self.rng.index(8)];
        let name = if ty == Type::BigInt { self.computed(name, false) } else { name };
        if let Some(other) = self.referable(Some(&ty)).filter(|of| of.is_comparable)
            && self.percent(25)
        {
            return self.emit(&format!("{name} {comparison} {}", other.name));
        }
        let value = draw_value(self.rng, &ty);
        if !ty.is_collection() && self.percent(10) {
            self.emit(&format!("{name} IN ("));
            let other = draw_value(self.rng, &ty);
            self.listed(vec![value, other]);
            return self.emit(")");
        }
        if self.percent(20) {
            self.value(value);
            return self.emit(&format!(" {comparison} {name}"));
        }
        self.emit(&format!("{name} {comparison} "));
        self.value(value);
    }

    /// Appends a condition that is always false.
    pub(super) fn failing_condition(&mut self) {
        let number = self.referable(Some(&Type::BigInt)).filter(|of| of.is_comparable);
        let Some(Referable { name, ty, is_comparable }) = number.or_else(|| self.referable(None)) else { return };
        if is_comparable && ty == Type::BigInt {
            self.emit(&format!("{name} = -777"));
        } else {
            self.emit(&format!("{name} IS NULL AND {name} IS NOT NULL"));
        }
    }
}
