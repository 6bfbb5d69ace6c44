//! Evaluates `ttl()`, `writetime()` and `maxwritetime()`.
//!
//! As in Cassandra, the first two return a list for a whole non-frozen collection or user type, with one item for each
//! element or field. An item is null if its element does not expire or its field is null.

use super::slots::{Found, Slots};
use crate::plan::{CELLS, Item, Part, TIME_TO_LIVE, WRITE_TIME};
use crate::row::Cell;
use cql_syntax::ast::Function;
use cql_value::{Type, nullable_list};
use std::borrow::Cow;

/// The result of `item`, one of these functions, for a row that `read` returned.
pub(super) fn of<'p>(slots: &Slots<'p>, read: usize, row: Found<'p>, item: &Item<'_>) -> Option<Cow<'p, [u8]>> {
    let (column, is_ttl) = (item.column?, item.function == Some(Function::Ttl));
    let Some(data) = slots.value_in(read, column | usize::from(CELLS), row) else {
        return slots.value_in(read, column | usize::from(if is_ttl { TIME_TO_LIVE } else { WRITE_TIME }), row);
    };
    let ty = slots.type_of(read, column);
    let cells = || Cell::fetched(&data).filter(|cell| cell.value.is_some());
    let show = |cell: &Cell<'_>| match is_ttl {
        true => Some(i32::try_from(cell.expiry?.saturating_sub(slots.now)).ok()?.to_be_bytes().to_vec()),
        false => Some(cell.write_time().to_be_bytes().to_vec()),
    };
    if item.part == Part::Whole && (!ty.is_open() || item.function == Some(Function::MaxWriteTime)) {
        return show(&cells().max_by_key(Cell::write_time)?).map(Cow::Owned);
    }
    if cells().any(|cell| cell.path.is_none() && cell.value.and_then(|whole| ty.split(whole)).is_none()) {
        return None;
    }
    // A whole value gives its times to each of its elements.
    let mut elements = cells().flat_map(|cell| {
        let whole = cell.value.filter(|_| cell.path.is_none()).and_then(|whole| ty.split(whole));
        let paths = whole.into_iter().flatten().map(|of| Cow::Owned(of.path)).chain(cell.path.map(Cow::Borrowed));
        paths.map(move |path| (path, cell))
    });
    let mut with_path = |wanted: &[u8]| elements.find(|(path, _)| **path == *wanted);
    let element = match (&item.part, ty.unfrozen()) {
        (Part::Whole, Type::User(_)) => {
            return Some(nullable_list(ty.by_field(elements).into_iter().map(|cell| show(&cell?))).into());
        }
        (Part::Whole, _) => return Some(nullable_list(elements.map(|(_, cell)| show(&cell))).into()),
        (Part::Field(number), _) => with_path(&number.to_be_bytes()),
        (Part::Element(index), Type::List(_)) => {
            elements.nth(usize::try_from(i32::from_be_bytes((**index).try_into().ok()?)).ok()?)
        }
        (Part::Element(key), _) => with_path(&ty.key_path(key)?),
    };
    show(&element?.1).map(Cow::Owned)
}
