//! Turns the rows that the node computes for a virtual table into the response to a SELECT.

use super::select::{Filter, SystemSelect};
use super::tables::SystemColumn;
use crate::backend::{Field, VirtualRow};
use crate::error::Error;
use crate::limits::admission::Permit;
use crate::local_reply::LocalReply;
use crate::statement::Plan;
use crate::wire_type::{Cell, WireType, bigint, boolean, int, text};

/// A pending read of a virtual table. If dropped unanswered, it tells the client that the node is stopping.
pub(crate) struct VirtualRead {
    /// Counts the request as in flight until the response is queued.
    _permit: Permit,
    reply: LocalReply,
    wanted: Filter,
    is_answered: bool,
}

impl VirtualRead {
    pub(crate) fn new(mut permit: Permit, reply: LocalReply, wanted: Filter) -> Self {
        permit.weigh_waiting(reply.held_bytes());
        Self { _permit: permit, reply, wanted, is_answered: false }
    }

    pub(crate) fn warn(&mut self, warning: String) {
        self.reply.warnings.push(warning);
    }

    /// Responds with the rows that match the statement.
    pub(crate) fn deliver(self, rows: &[VirtualRow]) {
        self.respond(|select, wanted| select.pick(wanted, &cells(select, rows)?));
    }

    /// Like [`Self::deliver`], for rows with the table's columns in order.
    pub(crate) fn deliver_cells(self, rows: &[Vec<Cell>]) {
        self.respond(|select, wanted| select.pick(wanted, rows));
    }

    fn respond(mut self, pick: impl FnOnce(&SystemSelect, &Filter) -> Result<Vec<Vec<Cell>>, Error>) {
        let Plan::System(select) = self.reply.statement.plan() else { return };
        self.is_answered = true;
        match pick(select, &self.wanted) {
            Ok(rows) => self.reply.send_rows(&rows),
            Err(error) => self.reply.fail(&error),
        }
    }
}

impl Drop for VirtualRead {
    fn drop(&mut self) {
        if !self.is_answered {
            self.reply.fail(&Error::Stopping("this node is stopping; query another node".into()));
        }
    }
}

/// Serializes the node's rows, with one cell per column of the table.
fn cells(select: &SystemSelect, rows: &[VirtualRow]) -> Result<Vec<Vec<Cell>>, Error> {
    let columns = select.table().columns;
    let place = |row: &VirtualRow| {
        let mut placed = vec![None; columns.len()];
        for (name, field) in row {
            let at = columns.iter().position(|column| column.name == *name && is_of(column, field));
            let at =
                at.ok_or_else(|| Error::Server(format!("internal error: no column matches {name} = {field:?}")))?;
            placed[at] = cell(field);
        }
        Ok(placed)
    };
    rows.iter().map(place).collect()
}

fn is_of(column: &SystemColumn, field: &Field) -> bool {
    column.ty
        == match field {
            Field::Text(_) => WireType::TEXT,
            Field::Int(_) => WireType::INT,
            Field::Bigint(_) => WireType::BIGINT,
            Field::Boolean(_) => WireType::BOOLEAN,
        }
}

fn cell(field: &Field) -> Cell {
    match field {
        Field::Text(value) => text(value),
        Field::Int(value) => int(*value),
        Field::Bigint(value) => bigint(*value),
        Field::Boolean(value) => boolean(*value),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn select(statement: &str) -> SystemSelect {
        crate::system::select::tests::parse(statement, None).expect("a system table").expect("valid")
    }

    #[test]
    fn conditions_filter_rows_and_omitted_columns_are_null() {
        let select = select("SELECT value FROM accord.metrics WHERE name = 'b'");
        let rows: Vec<VirtualRow> = vec![
            vec![("name", Field::Text("a".into())), ("value", Field::Bigint(1))],
            vec![("name", Field::Text("b".into()))],
        ];
        let wanted = Filter::new(&[], crate::system::select::tests::MOMENT);
        assert_eq!(select.pick(&wanted, &cells(&select, &rows).expect("fits")), Ok(vec![vec![None]]));
    }

    #[test]
    fn a_field_without_a_matching_column_is_an_error() {
        let select = select("SELECT * FROM accord.metrics");
        assert!(matches!(cells(&select, &[vec![("value", Field::Boolean(true))]]), Err(Error::Server(_))));
        assert!(matches!(cells(&select, &[vec![("nonsense", Field::Int(1))]]), Err(Error::Server(_))));
    }
}
