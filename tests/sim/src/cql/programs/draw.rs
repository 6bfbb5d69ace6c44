//! Random requests on the tables of a [`Catalog`].

use super::{BASES, Catalog, DROPPED, Request, UNIQUE};
use crate::checker::Rng;
use crate::cql::table::{Role, Table};
use crate::cql::value::Type;
use cql_txn::Schema;

/// The values of the columns that are in no key are below this number.
const NUMBERS: usize = 4;

struct Draw<'d> {
    rng: &'d mut Rng,
    catalog: &'d Catalog,
}

/// The USING clauses that a write may have. The reference does not break ties by TTL, so no write has both.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Using {
    Ttl,
    Timestamp,
    Either,
}

impl Catalog {
    /// A batch that gives both bases some rows, without duplicates.
    pub(crate) fn draw_first_rows(&self, rng: &mut Rng) -> Request {
        let mut draw = Draw { rng, catalog: self };
        let mut text = "BEGIN BATCH ".to_owned();
        let mut taken = std::collections::BTreeSet::new();
        for nth in 0..self.keys.values.len().min(self.domain(UNIQUE).values.len()) {
            let [p, g, n] = [(); 3].map(|()| draw.key());
            let key = self.keys.literal(nth);
            let unique = self.domain(UNIQUE).literal(nth);
            // An index may take two texts or decimals for one.
            if !taken.insert(("c", self.keys.values[nth].indexed(true)))
                || !taken.insert((UNIQUE, self.domain(UNIQUE).values[nth].indexed(true)))
            {
                continue;
            }
            let (names, values) = if self.is_composite {
                ("u, h, q", format!("{unique}, {}, {}", draw.any("h"), draw.q(0)))
            } else if self.is_varied {
                ("u, h", format!("{unique}, {}", draw.any("h")))
            } else {
                ("u", unique)
            };
            let (amount, zero) = if self.has_transfers { (", f", ", 0") } else { ("", "") };
            let names = format!("{names}{amount}");
            let values = format!("{values}{zero}");
            text += &format!("INSERT INTO owners (p, g, n, {names}) VALUES ({key}, {g}, {n}, {values}); ");
            text += &format!("INSERT INTO items (p, c, g, n, {names}) VALUES ({p}, {key}, {n}, {g}, {values}); ");
        }
        Request::of([text + "APPLY BATCH"], true)
    }

    /// A write of `items` that is likely to meet others in a bundle, because it needs no read before.
    pub(crate) fn draw_insert(&self, rng: &mut Rng) -> Request {
        Request::of([Draw { rng, catalog: self }.insert(&self.tables[0], "", 0)], false)
    }

    /// Requests that change the keys in one row, follow them, or read and write it interactively.
    pub(crate) fn draw_crowd(&self, rng: &mut Rng, count: usize) -> Vec<Request> {
        let mut draw = Draw { rng, catalog: self };
        let table = draw.base();
        let row = draw.row(table, 0);
        let read = format!("SELECT * FROM {} WHERE {row}", table.name);
        let request = |_| {
            let write = format!("UPDATE {} SET g = {}, n = {} WHERE {row}", table.name, draw.term(0), draw.term(0));
            let rest = draw.and_q(table, 1);
            let follow = format!("BEGIN TRANSACTION LET r0 = ({read}); SELECT * FROM owners WHERE p = r0.n{rest};");
            let texts = match draw.rng.below(10) {
                0..3 => vec![write],
                3..5 => vec![format!("{follow} {write}; COMMIT TRANSACTION")],
                5 => vec![format!("{follow} COMMIT TRANSACTION")],
                6 => vec![read.clone(), write],
                _ => vec![draw.write(table, Using::Either, 0)],
            };
            Request::of(texts, draw.rng.percent(40))
        };
        (0..count).map(request).collect()
    }

    /// A request that reads only the views which are built in `schema`.
    pub(crate) fn draw_request(&self, rng: &mut Rng, schema: &Schema) -> Request {
        let mut draw = Draw { rng, catalog: self };
        let choice = draw.rng.below(20);
        loop {
            let texts = match choice {
                _ if self.has_transfers && draw.rng.percent(20) => vec![draw.transfer()],
                0 if self.is_varied => vec![draw.wide_write()],
                0..8 => vec![draw.plain_write(Using::Either)],
                8 => vec![draw.batch()],
                9 => vec![draw.conditional_write()],
                10 => vec![draw.exchange()],
                11..15 => vec![draw.chain()],
                15..17 => vec![draw.read()],
                _ => (0..2 + draw.rng.below(3)).map(|_| draw.interactive_step()).collect(),
            };
            let request = Request::of(texts, draw.rng.percent(40));
            if request.steps.iter().all(|step| step.statement.can_run(schema)) {
                return request;
            }
        }
    }
}

impl<'d> Draw<'d> {
    /// Low numbers are more frequent, so that requests meet.
    fn below(&mut self, count: usize) -> usize {
        let bound = if self.rng.percent(50) { 2 } else { count };
        self.rng.index(bound)
    }

    fn number(&mut self) -> usize {
        self.below(NUMBERS)
    }

    fn key(&mut self) -> String {
        let keys = &self.catalog.keys;
        keys.literal(self.below(keys.values.len()))
    }

    fn any(&mut self, column: &str) -> String {
        self.catalog.domain(column).any(self.rng).literal()
    }

    fn base(&mut self) -> &'d Table {
        &self.catalog.tables[usize::from(self.rng.percent(35))]
    }

    fn view(&mut self) -> &'d Table {
        let views = &self.catalog.tables[BASES.len()..];
        &views[self.rng.index(views.len())]
    }

    /// A key, which mostly depends on one of the first `lets` references if there are any.
    fn term(&mut self, lets: u64) -> String {
        if lets == 0 || self.rng.percent(25) {
            return self.key();
        }
        let nth = if self.rng.percent(70) { lets - 1 } else { self.rng.below(lets) };
        match self.rng.below(5) {
            0 => format!("r{nth}.p"),
            1 if self.catalog.keys.ty == Type::BigInt => format!("(r{nth}.n + 1) % {}", self.catalog.keys.values.len()),
            _ => format!("r{nth}.n"),
        }
    }

    fn q(&mut self, lets: u64) -> String {
        if lets > 0 && self.rng.percent(50) {
            return format!("r{}.q", self.rng.below(lets));
        }
        self.catalog.domain("q").literal(usize::from(self.rng.percent(25)))
    }

    /// The restriction on the second column of the partition key, if there is one.
    fn and_q(&mut self, table: &Table, lets: u64) -> String {
        if table.of_role(Role::Partition).count() > 1 { format!(" AND q = {}", self.q(lets)) } else { String::new() }
    }

    fn partition(&mut self, table: &Table, lets: u64) -> String {
        format!("{} = {}{}", table.columns[0].name, self.term(lets), self.and_q(table, lets))
    }

    fn row(&mut self, table: &Table, lets: u64) -> String {
        let partition = self.partition(table, lets);
        if table.has_clustering() { format!("{partition} AND c = {}", self.term(lets)) } else { partition }
    }

    /// The relations that find a row by the unique index.
    fn lookup(&mut self, table: &Table, lets: u64) -> String {
        let catalog = self.catalog;
        let index = catalog.index(&table.name);
        let term = |column: &&str| {
            if catalog.domain(column).ty == catalog.keys.ty { self.term(lets) } else { self.any(column) }
        };
        index.lookup(&Vec::from_iter(index.columns.iter().map(term)))
    }

    /// A range of rows, or a whole partition.
    fn rows(&mut self, table: &Table, lets: u64) -> String {
        let partition = self.partition(table, lets);
        if !table.has_clustering() || self.rng.percent(35) {
            return partition;
        }
        format!("{partition} AND c {} {}", ["<", "<=", ">", ">="][self.rng.index(4)], self.term(lets))
    }

    /// At least one column, each with a value.
    fn values(&mut self, table: &Table, using: &str, percent: u32, lets: u64) -> Vec<(&'static str, String)> {
        let mut all = vec![
            ("g", percent, self.term(lets)),
            ("n", percent, self.term(lets)),
            ("u", 30, self.any(UNIQUE)),
            ("l", 10, format!("[{}]", self.number())),
            ("m", 10, format!("{{{}: {}}}", self.number(), self.number())),
            ("t", 15, format!("{{{}, {NUMBERS}}}", self.number())),
        ];
        if self.catalog.is_varied {
            all.extend([("h", percent, self.any("h")), ("f", 15, self.number().to_string())]);
        }
        // The reference does not know whether an assigned collection that has expired still beats an older timestamp.
        all.retain(|(name, ..)| match *name {
            "t" | "f" => !using.contains("TTL"),
            "l" | "m" => !using.contains("TIMESTAMP"),
            _ => true,
        });
        let sure = self.rng.index(all.len());
        let mut values = Vec::new();
        for (index, (name, percent, value)) in all.into_iter().enumerate() {
            if index == sure || self.rng.percent(percent) {
                values.push((name, if self.rng.percent(8) { "null".to_owned() } else { value }));
            }
        }
        if table.column("s").is_some() && self.rng.percent(15) {
            values.push(("s", self.number().to_string()));
        }
        values
    }

    fn insert(&mut self, table: &Table, using: &str, lets: u64) -> String {
        let mut values = self.values(table, using, 80, lets);
        values.push(("p", self.term(lets)));
        if self.catalog.is_composite {
            values.push(("q", self.q(lets)));
        }
        values.extend(table.has_clustering().then(|| ("c", self.term(lets))));
        let (names, values): (Vec<_>, Vec<_>) = values.into_iter().unzip();
        format!("INSERT INTO {} ({}) VALUES ({}){using}", table.name, names.join(", "), values.join(", "))
    }

    fn update(&mut self, table: &Table, using: &str, lets: u64) -> String {
        let mut assignments = Vec::new();
        for (name, value) in self.values(table, using, 35, lets) {
            let operator = match (name, self.rng.below(4)) {
                ("l" | "m" | "t", 0 | 1) if value != "null" => "+=",
                ("l" | "t", 2) if value != "null" => "-=",
                _ => "=",
            };
            assignments.push(format!("{name} {operator} {value}"));
        }
        format!("UPDATE {}{using} SET {} WHERE {}", table.name, assignments.join(", "), self.row(table, lets))
    }

    fn write(&mut self, table: &Table, using: Using, lets: u64) -> String {
        let choice = self.rng.below(20);
        let using = if using != Using::Ttl && self.rng.percent(20) {
            // Half of them are newer than every transaction.
            format!(" USING TIMESTAMP {}", 1 + self.rng.below(4) + (self.rng.below(2) << 50))
        } else if using != Using::Timestamp && choice < 15 && self.rng.percent(25) {
            format!(" USING TTL {}", 1 + self.rng.below(3))
        } else {
            String::new()
        };
        let from = format!("FROM {}{using} WHERE", table.name);
        if self.catalog.is_varied && self.rng.percent(25) {
            return self.varied_write(table, &using, lets);
        }
        match choice {
            0..7 => self.insert(table, &using, lets),
            7..15 => self.update(table, &using, lets),
            15..17 => format!("DELETE {} {from} {}", ["g", "u", "t", "m[0]"][self.rng.index(4)], self.row(table, lets)),
            17 => format!("DELETE {from} {}", self.row(table, lets)),
            _ => format!("DELETE {from} {}", self.rows(table, lets)),
        }
    }

    fn varied_write(&mut self, table: &Table, using: &str, lets: u64) -> String {
        let name = &table.name;
        match self.rng.below(8) {
            // Often this column alone keeps the row alive.
            0..4 if table.column(DROPPED).is_some() => {
                let value = if self.rng.percent(15) { "null" } else { "1" };
                format!("UPDATE {name}{using} SET {DROPPED} = {value} WHERE {}", self.row(table, lets))
            }
            4 => format!("DELETE f FROM {name} WHERE {}", self.row(table, lets)),
            5 => format!("DELETE FROM {name} WHERE {}", self.lookup(table, 0)),
            _ => {
                let column = ["g", "n", UNIQUE][self.rng.index(3)];
                format!("UPDATE {name}{using} SET {column} = {} WHERE {}", self.any(column), self.lookup(table, 0))
            }
        }
    }

    /// Writes most rows of `owners`, whose keys in the view other clients keep changing.
    fn wide_write(&mut self) -> String {
        let keys = &self.catalog.keys;
        let listed = Vec::from_iter((self.rng.index(2)..keys.values.len()).map(|nth| keys.literal(nth)));
        format!(
            "UPDATE owners SET n = {} WHERE p IN ({}){}",
            self.key(),
            listed.join(", "),
            self.catalog.all_of_q(BASES[1])
        )
    }

    fn plain_write(&mut self, using: Using) -> String {
        let table = self.base();
        self.write(table, using, 0)
    }

    fn batch(&mut self) -> String {
        let writes = Vec::from_iter((0..2 + self.rng.below(2)).map(|_| self.plain_write(Using::Timestamp)));
        format!("BEGIN BATCH {}; APPLY BATCH", writes.join("; "))
    }

    fn conditional_write(&mut self) -> String {
        let table = self.base();
        match self.rng.below(3) {
            0 => self.insert(table, "", 0) + " IF NOT EXISTS",
            1 => self.update(table, "", 0) + " IF EXISTS",
            _ => format!("{} IF g = {}", self.update(table, "", 0), self.key()),
        }
    }

    /// Two rows exchange their unique values.
    fn exchange(&mut self) -> String {
        let keys = &self.catalog.keys;
        let first = self.below(keys.values.len());
        let owners = &self.catalog.tables[1];
        let [one, other] = [first, first + 1].map(|nth| keys.literal(nth) + &self.and_q(owners, 0));
        format!(
            "BEGIN TRANSACTION LET r0 = (SELECT * FROM owners WHERE p = {one}); LET r1 = (SELECT * FROM owners WHERE p = {other}); \
             UPDATE owners SET u = r1.u WHERE p = {one}; UPDATE owners SET u = r0.u WHERE p = {other}; COMMIT TRANSACTION"
        )
    }

    /// Moves an amount from a row of `owners` to one of `items`. Either may be missing, and either value may overflow.
    fn transfer(&mut self) -> String {
        let [items, owners] = [0, 1].map(|nth| &self.catalog.tables[nth]);
        let amount = [1, 2, i64::MAX, i64::MIN][self.rng.index(4)];
        let source = self.row(owners, 0);
        let credit = match self.rng.below(3) {
            0 if amount == 2 => format!("f = r0.f + {amount} WHERE {}", self.lookup(items, 0)),
            0 => format!("f += {amount} WHERE {}", self.lookup(items, 0)),
            1 => format!("f += {amount} WHERE {}", self.row(items, 1)),
            _ => format!("f = r0.f + {amount} WHERE {}", self.row(items, 0)),
        };
        format!(
            "BEGIN TRANSACTION LET r0 = (SELECT * FROM owners WHERE {source}); UPDATE owners SET f -= {amount} WHERE {source}; \
             UPDATE items SET {credit}; COMMIT TRANSACTION"
        )
    }

    /// `limit` follows a SELECT that may find several rows.
    fn select(&mut self, lets: u64, limit: &str) -> String {
        let mut table = self.base();
        let restriction = match self.rng.below(8) {
            0..2 => self.row(table, lets),
            2..4 => self.rows(table, lets) + limit,
            4 => self.lookup(table, lets),
            _ => {
                table = self.view();
                self.partition(table, lets) + limit
            }
        };
        format!("SELECT * FROM {} WHERE {restriction}", table.name)
    }

    fn read(&mut self) -> String {
        let limit = if self.rng.percent(30) { " LIMIT 2" } else { "" };
        self.select(0, limit)
    }

    /// A transaction that follows references through up to three rows. Each of its writes has a table of its own.
    fn chain(&mut self) -> String {
        let lets = 1 + self.rng.below(3);
        let last = lets - 1;
        let mut text = "BEGIN TRANSACTION ".to_owned();
        for nth in 0..lets {
            text += &format!("LET r{nth} = ({}); ", self.select(nth, " LIMIT 1"));
        }
        let returned = if self.rng.percent(50) { self.select(lets, "") } else { format!("SELECT r0.p, r{last}.n") };
        let mut writes = String::new();
        for table in &self.catalog.tables[..BASES.len()] {
            if self.rng.percent(60) {
                writes += &(self.write(table, Using::Ttl, lets) + "; ");
            }
        }
        if !writes.is_empty() && self.rng.percent(70) {
            writes = format!("IF r{last}.n IS NOT NULL THEN {writes}ELSE {}; END IF ", self.plain_write(Using::Ttl));
        }
        format!("{text}{returned}; {writes}COMMIT TRANSACTION")
    }

    fn interactive_step(&mut self) -> String {
        match self.rng.below(10) {
            _ if self.catalog.has_transfers && self.rng.percent(15) => self.transfer(),
            0..4 => self.read(),
            4 => self.conditional_write(),
            5 => self.chain(),
            _ => self.plain_write(Using::Ttl),
        }
    }
}
