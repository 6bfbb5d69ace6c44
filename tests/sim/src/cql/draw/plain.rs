//! Generates statements that read and assign one value of single rows, so that members of a bundle can share their keys.

use super::Draw;
use crate::checker::Rng;
use crate::cql::EXPIRY_START;
use crate::cql::reference::PartitionId;
use crate::cql::table::{Role, draw_key};
use crate::cql::value::Value;

/// Their percentage in a run with bundles.
pub(super) const PERCENT: u32 = 55;

impl Draw<'_> {
    pub(super) fn on_plain_values(&mut self, is_read: bool) {
        let place = self.place();
        let table = self.table(&place);
        match self.rng.index(10) {
            0..7 if is_read => self.select_value(&place),
            _ if is_read => self.on_values_in_transaction(false),
            0..3 => self.update_value(&place, false),
            3..5 if !table.has_counters => {
                self.update_value(&place, true);
                let comparison = ["=", "!=", "<", ">="][self.rng.index(4)];
                self.emit(&format!(" IF v0 {comparison} "));
                self.small_value();
            }
            5 if !table.has_counters => {
                let row = self.busy_row(&place);
                self.insert(&place, Some(&row), &Vec::from_iter(table.column("v0")));
            }
            _ => self.on_values_in_transaction(true),
        }
    }

    /// Returns the value at each partition, and with `writes` also changes it.
    fn on_values_in_transaction(&mut self, writes: bool) {
        let places = self.places.clone();
        self.emit("BEGIN TRANSACTION ");
        for (nth, place) in places.iter().enumerate() {
            self.emit(&format!("LET a{nth} = ("));
            self.select_value(place);
            self.emit("); ");
        }
        let values = Vec::from_iter((0..places.len()).map(|nth| format!("a{nth}.v0")));
        self.emit(&format!("SELECT {}; ", values.join(", ")));
        for place in places.iter().filter(|_| writes) {
            let adds = self.percent(60);
            self.update_value(place, adds);
            self.emit("; ");
        }
        self.emit("COMMIT TRANSACTION");
    }

    fn select_value(&mut self, place: &PartitionId) {
        self.emit(&format!("SELECT v0 FROM {}", self.table(place).name));
        self.where_busy_row(place);
    }

    fn update_value(&mut self, place: &PartitionId, adds: bool) {
        let table = self.table(place);
        self.emit(&format!("UPDATE {}", table.name));
        match self.rng.index(12) {
            _ if table.has_counters => {}
            0 | 1 => self.emit(&format!(" USING EXPIRY {EXPIRY_START}")),
            2 => self.emit(&format!(" USING EXPIRY {}", 2 * EXPIRY_START)),
            // A second passes in many runs.
            3 => self.emit(" USING TTL 1"),
            4 => self.emit(" USING TTL 3600"),
            _ => {}
        }
        self.emit(if adds || table.has_counters { " SET v0 = v0 + " } else { " SET v0 = " });
        self.small_value();
        self.where_busy_row(place);
    }

    fn small_value(&mut self) {
        let value = self.rng.below(4) as i64;
        self.value(Value::Integer(value));
    }

    fn where_busy_row(&mut self, place: &PartitionId) {
        let row = self.busy_row(place);
        self.emit(" WHERE ");
        self.partition(place);
        self.clustering(place, &row);
    }

    /// Usually the same row of each partition.
    fn busy_row(&mut self, place: &PartitionId) -> Vec<Value> {
        let table = self.table(place);
        if self.percent(15) {
            return self.row(table);
        }
        let fixed = &mut Rng::from_seed(0);
        table.of_role(Role::Clustering).map(|at| draw_key(fixed, &table.columns[at].ty)).collect()
    }
}
