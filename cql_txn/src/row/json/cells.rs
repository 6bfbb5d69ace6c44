//! The members of a change that give a row's values, its edits of elements, and their times.

use super::{put_name, separate};
use crate::row::{Cell, StoredRow};
use cql_schema::{Column, ColumnKind, Table};
use cql_value::encoding::Reader;
use cql_value::{Type, put_string};
use std::fmt::Write as _;

/// The cells of one column.
pub(super) struct ColumnCells<'a> {
    column: &'a Column,
    whole: Option<Cell<'a>>,
    /// In the order of their paths. A merge has removed those that `whole` covers.
    elements: Vec<Cell<'a>>,
    /// Whether the cells replace the column's value, and do not only edit it.
    replaces: bool,
}

/// The path, key and value of an element, and the cell that has its times.
type Element<'a> = (Vec<u8>, &'a [u8], &'a [u8], Cell<'a>);

/// Groups the cells for which `is_current` holds. Those of dropped columns are left out.
pub(super) fn by_column<'a>(
    table: &'a Table,
    mut row: StoredRow<'a>,
    is_current: impl Fn(&Cell<'_>) -> bool,
) -> Option<Vec<ColumnCells<'a>>> {
    let mut columns = Vec::<ColumnCells<'a>>::new();
    for cell in row.cells.by_ref().filter(is_current) {
        if columns.last().is_none_or(|last| last.column.id != cell.column) {
            let is_wanted = |column: &&Column| column.id == cell.column && column.kind >= ColumnKind::Static;
            let Some(column) = table.columns.iter().find(is_wanted) else { continue };
            columns.push(ColumnCells { column, whole: None, elements: Vec::new(), replaces: false });
        }
        let last = columns.last_mut()?;
        if cell.path.is_none() {
            last.whole = Some(cell);
            last.replaces = true;
        } else {
            last.elements.push(cell);
        }
    }
    row.cells.end(columns)
}

impl<'a> ColumnCells<'a> {
    /// Appends the column's name and whole value.
    pub(super) fn put_whole(&self, out: &mut String) -> Option<()> {
        let Column { name, ty, .. } = self.column;
        put_name(out, name);
        if ty.is_open() {
            ty.put_exact_json(out, Some(&ty.join(self.content()?.map(|(path, key, value, _)| (path, key, value)))));
        } else {
            ty.put_exact_json(out, self.whole?.value.map(|value| ty.widened(value)).as_deref());
        }
        Some(())
    }

    /// Takes the cells for the column's whole value. Returns false if that is null.
    pub(super) fn make_whole(&mut self) -> bool {
        self.replaces = true;
        if self.column.ty.is_open() {
            return self.content().is_none_or(|mut content| content.next().is_some());
        }
        self.whole.is_some_and(|whole| whole.value.is_some())
    }

    /// The elements that the cells of a collection or a user type set, in the order of their paths. There may be
    /// millions, so they are not collected.
    fn content(&self) -> Option<impl Iterator<Item = Element<'a>> + Clone> {
        let ty = &self.column.ty;
        if self.elements.iter().filter_map(|cell| cell.value).any(|packed| ty.unpack_element(packed).is_none()) {
            return None;
        }
        let mut assigned = None;
        if let Some(whole @ Cell { value: Some(value), .. }) = self.whole {
            assigned = Some(ty.split(value)?.map(move |of| (of.path, of.key, of.value, whole)));
        }
        let is_edited = |path: &[u8]| self.elements.binary_search_by(|cell| cell.path.cmp(&Some(path))).is_ok();
        let mut assigned = assigned.into_iter().flatten().filter(move |(path, ..)| !is_edited(path)).peekable();
        let edited = self.elements.iter().filter_map(move |cell| {
            let (key, value) = ty.unpack_element(cell.value?)?;
            Some((cell.path?.to_vec(), key, value, *cell))
        });
        let mut edited = edited.peekable();
        Some(std::iter::from_fn(move || {
            assigned.next_if(|first| edited.peek().is_none_or(|other| first.0 < other.0)).or_else(|| edited.next())
        }))
    }
}

/// The members of a change, each without its name and braces.
#[derive(Default)]
struct Members {
    positions: String,
    edits: String,
    write_times: String,
    expiries: String,
}

/// Starts the member `name` in the inside of an object.
fn begin_member(out: &mut String, name: &str) {
    if !out.is_empty() {
        out.push(',');
    }
    put_string(out, name);
    out.push(':');
}

/// Appends one number if all `times` are equal, otherwise an array. Appends nothing if all are `None`.
fn put_times(out: &mut String, name: &str, times: impl Iterator<Item = Option<i64>> + Clone) {
    let Some(first) = times.clone().flatten().next() else { return };
    begin_member(out, name);
    if times.clone().all(|time| time == Some(first)) {
        let _ = write!(out, "{first}");
        return;
    }
    out.push('[');
    for time in times {
        separate(out);
        out.push_str(&time.map_or_else(|| "null".to_owned(), |time| time.to_string()));
    }
    out.push(']');
}

impl Members {
    fn add_times<'a>(&mut self, name: &str, cells: impl Iterator<Item = Cell<'a>> + Clone, usual: Option<i64>) {
        let write_times = cells.clone().map(|cell| Some(cell.write_time()).filter(|time| Some(*time) != usual));
        put_times(&mut self.write_times, name, write_times);
        put_times(&mut self.expiries, name, cells.map(|cell| cell.expiry.map(u64::cast_signed)));
    }
}

/// Appends what identifies an element: the position in a list, the member of a set, the key of a map or a field's name.
fn put_element_key(out: &mut String, ty: &Type, path: &[u8], key: Option<&[u8]>) -> Option<()> {
    let of = match ty {
        Type::Set(of) => &**of,
        Type::Map(of) => &of.0,
        Type::User(user) => {
            put_string(out, &user.fields.get(usize::from(Reader(path).u16()?))?.0);
            return Some(());
        }
        _ => {
            put_string(out, &hex::encode(path));
            return Some(());
        }
    };
    if key.is_some() {
        of.put_exact_json(out, key);
        return Some(());
    }
    if path.is_empty() && of.may_be_empty() {
        of.put_exact_json(out, Some(&[]));
        return Some(());
    }
    // A path lacks the null fields at the end of a user type, each of which is a zero byte.
    let fields = if let Type::User(user) = of.unfrozen() { user.fields.len() } else { 0 };
    let padded = [path, &vec![0; fields]].concat();
    of.put_exact_json(out, Some(&of.take_ordered(&mut Reader(&padded), false)?));
    Some(())
}

fn put_edits(out: &mut String, cells: &ColumnCells<'_>) -> Option<()> {
    let ty = &cells.column.ty;
    begin_member(out, &cells.column.name);
    out.push_str("{\"put\":[");
    for (ref path, key, value, _) in cells.content()? {
        separate(out);
        let of = match ty {
            Type::List(of) => &**of,
            Type::Map(of) => &of.1,
            Type::User(user) => &user.fields.get(usize::from(Reader(path).u16()?))?.1,
            _ => {
                put_element_key(out, ty, path, Some(key))?;
                continue;
            }
        };
        out.push('[');
        put_element_key(out, ty, path, Some(key))?;
        out.push(',');
        of.put_exact_json(out, Some(value));
        out.push(']');
    }
    out.push_str("],\"remove\":[");
    for cell in cells.elements.iter().filter(|cell| cell.value.is_none()) {
        separate(out);
        put_element_key(out, ty, cell.path?, None)?;
    }
    out.push_str("]}");
    Some(())
}

/// Appends the members for the `columns` of a row. A write time is left out if it is the `usual` one.
pub(super) fn put(
    out: &mut String,
    columns: &[ColumnCells<'_>],
    live: Option<Cell<'_>>,
    usual: Option<i64>,
) -> Option<()> {
    let mut members = Members::default();
    out.push_str(",\"values\":{");
    for cells in columns {
        let Column { name, ty, .. } = cells.column;
        if !ty.is_open() {
            let whole = cells.whole?;
            put_name(out, name);
            ty.put_exact_json(out, whole.value.map(|value| ty.widened(value)).as_deref());
            members.add_times(name, whole.value.map(|_| whole).into_iter(), usual);
            continue;
        }
        let content = cells.content()?;
        members.add_times(name, content.clone().map(|(.., cell)| cell), usual);
        if !cells.replaces {
            put_edits(&mut members.edits, cells)?;
            continue;
        }
        put_name(out, name);
        let has_elements = content.clone().next().is_some();
        let value = ty.join(content.clone().map(|(path, key, value, _)| (path, key, value)));
        ty.put_exact_json(out, has_elements.then_some(&value[..]));
        if matches!(ty, Type::List(_)) && has_elements {
            begin_member(&mut members.positions, name);
            members.positions.push('[');
            for (path, ..) in content {
                separate(&mut members.positions);
                put_string(&mut members.positions, &hex::encode(path));
            }
            members.positions.push(']');
        }
    }
    out.push('}');
    let Members { positions, edits, write_times, expiries } = members;
    for (name, inside) in
        [("positions", positions), ("edits", edits), ("writetime", write_times), ("expires", expiries)]
    {
        if !inside.is_empty() {
            let _ = write!(out, ",\"{name}\":{{{inside}}}");
        }
    }
    if let Some(time) = live.map(|live| live.write_time()).filter(|time| Some(*time) != usual) {
        let _ = write!(out, ",\"row_writetime\":{time}");
    }
    if let Some(expiry) = live.and_then(|live| live.expiry) {
        let _ = write!(out, ",\"row_expires\":{expiry}");
    }
    Some(())
}
