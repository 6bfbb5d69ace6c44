//! Checks reads against a model in which each cell is a register whose highest version wins.

use super::Check;
use super::statement::{COLUMNS, FIRST_ELEMENT, ROWS, Statement};
use super::tables::SECOND;
use protocol::Micros;
use std::collections::{BTreeMap, BTreeSet};

/// The cells of a row: its columns, and the liveness marker of an INSERT.
const CELLS: usize = COLUMNS + 1;
const MARKER: usize = COLUMNS;

/// The static columns are the cells of one further row.
pub(super) const STATIC_ROW: i32 = ROWS;

/// One write to a cell. The order is Cassandra's.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(super) struct Version {
    timestamp: u64,
    is_deletion: bool,
    /// Seconds since 1970.
    expiry: Option<u64>,
    value: i64,
}

impl Version {
    fn deletion(timestamp: u64) -> Self {
        Self { timestamp, is_deletion: true, expiry: None, value: 0 }
    }

    fn value_at(&self, wall: Micros) -> Option<i64> {
        (!self.is_deletion && self.expiry.is_none_or(|expiry| wall.0 / SECOND < expiry)).then_some(self.value)
    }
}

/// For each cell of a partition, the lowest version that a read may return.
pub(super) type Floors = [[Option<Version>; CELLS]; ROWS as usize + 1];

/// The clustering key and the columns of a returned row.
pub(super) type Row = (i32, [Option<i64>; COLUMNS]);

#[derive(Default)]
struct Partition {
    /// The versions of the writes that have begun.
    versions: [[BTreeSet<Version>; CELLS]; ROWS as usize + 1],
    floors: Floors,
}

#[derive(Default)]
pub(super) struct History(BTreeMap<i32, Partition>);

/// The row, cell and version of everything that a statement writes.
fn versions(statement: Statement, timestamp: u64) -> Vec<(usize, usize, Version)> {
    let set =
        |row: i32, cell, value, expiry| (row as usize, cell, Version { timestamp, is_deletion: false, expiry, value });
    let insert = |row, value, expiry| (0..FIRST_ELEMENT).chain([MARKER]).map(move |cell| set(row, cell, value, expiry));
    let delete = |first: i32, last: i32| {
        let rows = first as usize..=last as usize;
        rows.flat_map(|row| (0..CELLS).map(move |cell| (row, cell, Version::deletion(timestamp)))).collect()
    };
    match statement {
        Statement::Insert { row, value } => insert(row, value, None).collect(),
        Statement::Expiring { row, value, expiry } => insert(row, value, Some(expiry)).collect(),
        Statement::Update { row, column, value } => vec![set(row, column, value, None)],
        Statement::Assign { row, key, value } => {
            let cleared = (FIRST_ELEMENT..COLUMNS).map(|cell| (row as usize, cell, Version::deletion(timestamp - 1)));
            cleared.chain([set(row, FIRST_ELEMENT + key, value, None)]).collect()
        }
        Statement::SetStatic { column, value } => vec![set(STATIC_ROW, column, value, None)],
        Statement::DeleteCell { row, column } => vec![(row as usize, column, Version::deletion(timestamp))],
        Statement::DeleteRow { row } => delete(row, row),
        Statement::DeleteRange { first, last } => delete(first, last),
        Statement::DeletePartition => delete(0, STATIC_ROW),
        Statement::Point { .. } | Statement::Slice { .. } | Statement::Static { .. } | Statement::Scan { .. } => {
            Vec::new()
        }
    }
}

impl History {
    /// From now on, reads may return the write.
    pub(super) fn begin(&mut self, partition: i32, statement: Statement, timestamp: u64) {
        let partition = self.0.entry(partition).or_default();
        for (row, cell, version) in versions(statement, timestamp) {
            partition.versions[row][cell].insert(version);
        }
    }

    /// Reads that begin from now on must include the write.
    pub(super) fn complete(&mut self, partition: i32, statement: Statement, timestamp: u64) {
        let floors = &mut self.0.entry(partition).or_default().floors;
        for (row, cell, version) in versions(statement, timestamp) {
            floors[row][cell] = floors[row][cell].max(Some(version));
        }
    }

    pub(super) fn floors(&self, partition: i32) -> Floors {
        self.0.get(&partition).map(|partition| partition.floors).unwrap_or_default()
    }

    /// Checks the result of a read that began at `floors`, at the client's time `wall`. If it `is_binding`, later reads must
    /// not be older.
    pub(super) fn check(
        &mut self,
        (partition, statement): (i32, Statement),
        (floors, wall): (&Floors, Micros),
        rows: &[Row],
        is_binding: bool,
    ) -> Result<(), (Check, String)> {
        let (mut asked, limit): (Vec<i32>, usize) = match statement {
            Statement::Point { row } => (vec![row], 1),
            Statement::Slice { first, last, limit, .. } => ((first..=last).collect(), limit as usize),
            Statement::Static { .. } => (vec![STATIC_ROW], 1),
            _ => (Vec::new(), 0),
        };
        if matches!(statement, Statement::Slice { is_reversed: true, .. }) {
            asked.reverse();
        }
        let failed =
            |check, why: String| (check, format!("{statement:?} of partition {partition} gave {rows:?}: {why}"));
        let (state, mut matched) = (self.0.entry(partition).or_default(), 0);
        for row in asked {
            if matched == limit {
                break;
            }
            let found = rows.get(matched).filter(|(of, _)| *of == row).map(|(_, columns)| *columns);
            matched += usize::from(found.is_some());
            for (cell, versions) in state.versions[row as usize].iter().enumerate() {
                if matches!(statement, Statement::Static { column } if column != cell) {
                    continue;
                }
                let fits = |version: &Version| match found {
                    None => version.value_at(wall).is_none(),
                    Some(columns) if cell == MARKER => version.value_at(wall).is_some() || columns != [None; COLUMNS],
                    Some(columns) => columns[cell] == version.value_at(wall),
                };
                let may_be_unwritten = fits(&Version::deletion(0));
                let floor = floors[row as usize][cell];
                if floor.is_none() && may_be_unwritten {
                    continue;
                }
                let Some(lowest) = versions.range(floor.unwrap_or_default()..).copied().find(fits) else {
                    return Err(match may_be_unwritten || versions.iter().any(fits) {
                        true => failed(Check::Freshness, format!("cell {cell} of row {row} is older than {floor:?}")),
                        false => failed(Check::Authenticity, format!("no client wrote cell {cell} of row {row}")),
                    });
                };
                let floor = &mut state.floors[row as usize][cell];
                *floor = (*floor).max(is_binding.then_some(lowest));
            }
        }
        if matched < rows.len() {
            return Err(failed(Check::Authenticity, "a row is out of range or out of order".to_owned()));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INSERTED: [Option<i64>; COLUMNS] = [Some(7), Some(7), None, None];

    fn read(history: &mut History, statement: Statement, rows: &[Row]) -> Result<(), Check> {
        history.check((0, statement), (&history.floors(0), Micros(0)), rows, true).map_err(|(check, _)| check)
    }

    #[test]
    fn an_unfinished_write_binds_once_it_was_read() {
        let (history, point) = (&mut History::default(), Statement::Point { row: 1 });
        history.begin(0, Statement::Insert { row: 1, value: 7 }, 10);
        assert_eq!(read(history, point, &[]), Ok(()));
        assert_eq!(read(history, point, &[(1, [Some(8), None, None, None])]), Err(Check::Authenticity));
        assert_eq!(read(history, point, &[(1, INSERTED)]), Ok(()));
        assert_eq!(read(history, point, &[]), Err(Check::Freshness));
        history.begin(0, Statement::DeletePartition, 10);
        assert_eq!(read(history, point, &[]), Ok(()));
        assert_eq!(read(history, point, &[(1, INSERTED)]), Err(Check::Freshness));
    }

    #[test]
    fn a_limit_excuses_only_the_rows_after_the_last() {
        let history = &mut History::default();
        for row in [1, 2] {
            history.begin(0, Statement::Insert { row, value: 7 }, 10);
            history.complete(0, Statement::Insert { row, value: 7 }, 10);
        }
        let slice = |limit, is_reversed| Statement::Slice { first: 0, last: 3, limit, is_reversed };
        assert_eq!(read(history, slice(1, false), &[(1, INSERTED)]), Ok(()));
        assert_eq!(read(history, slice(1, true), &[(1, INSERTED)]), Err(Check::Freshness));
        assert_eq!(read(history, slice(2, false), &[(1, INSERTED)]), Err(Check::Freshness));
    }
}
