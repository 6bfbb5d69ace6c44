//! The consumer's copy of one partition.

use super::json::{self, Bound, Change, Members};
use crate::equivalence::render::Place;
use crate::equivalence::shape::{Holds, Shape};
use crate::equivalence::statement::Partitions;
use crate::equivalence::times::now;
use client::Value;
use cql_value::{Type, composite};
use serde_json::value::RawValue;
use std::cmp::Ordering;
use std::collections::BTreeMap;

/// The column of the cell that marks a row as existing.
const MARKER: usize = usize::MAX;

/// Clustering values in a form that sorts as the rows do. The static row has none.
type RowKey = Vec<Vec<u8>>;

/// A whole value, an element or a field.
#[derive(Default)]
struct Element {
    /// Identifies it in its column, and sorts as the elements do.
    path: Vec<u8>,
    /// The element of a set or the key of a map.
    key: Vec<u8>,
    value: Vec<u8>,
}

struct Cell {
    element: Element,
    write_time: i64,
    expiry: Option<i64>,
}

#[derive(Default)]
struct Row {
    /// As they were written.
    clustering: Vec<Vec<u8>>,
    /// By column and path.
    cells: BTreeMap<(usize, Vec<u8>), Cell>,
}

#[derive(Default)]
pub(super) struct Partition(BTreeMap<RowKey, Row>);

/// The leading clustering values in `members`, as they are written and as they sort.
fn clustering(shape: &Shape, members: &Members) -> Result<(Vec<Vec<u8>>, RowKey), String> {
    let mut values = Vec::new();
    let mut key = RowKey::new();
    for column in &shape.clustering {
        let Some(member) = members.get(&column.name) else { break };
        let value = json::bytes(&column.domain.ty, member.get())?;
        let mut ordered = Vec::new();
        column.domain.ty.put_ordered(&mut ordered, &value, column.is_descending);
        values.push(value);
        key.push(ordered);
    }
    Ok((values, key))
}

/// Whether `row` is on the side `inner` of a bound.
fn is_within(shape: &Shape, row: &RowKey, bound: Option<&Bound>, inner: Ordering) -> Result<bool, String> {
    let Some(bound) = bound else { return Ok(true) };
    let (_, limit) = clustering(shape, &bound.key)?;
    let side = row[..limit.len()].cmp(&limit);
    Ok(side == inner || side == Ordering::Equal && bound.inclusive)
}

/// The element that a key of `edits` names, with the JSON of its value if it has one.
fn edited(ty: &Type, key: &str, value: Option<&str>) -> Result<Element, String> {
    let mut element = Element::default();
    let value_type = match ty {
        Type::List(of) => {
            element.path = json::parse::<String>(key)?.into_bytes();
            &**of
        }
        Type::User(user) => {
            let name = json::parse::<String>(key)?;
            let number = user.fields.iter().position(|(field, _)| *field == name).ok_or("an unknown field")?;
            element.path = (number as u16).to_be_bytes().to_vec();
            &user.fields[number].1
        }
        _ => {
            let types = ty.components();
            element.key = json::bytes(types[0], key)?;
            element.path = ty.key_path(&element.key).ok_or("an edit of a value without elements")?;
            types[types.len() - 1]
        }
    };
    if let Some(value) = value {
        element.value = json::bytes(value_type, value)?;
    }
    Ok(element)
}

/// The elements of a member of `values`.
fn assigned(ty: &Type, value: &str, positions: Option<&Vec<String>>) -> Result<Vec<Element>, String> {
    let Some(value) = json::nullable(ty, value)? else { return Ok(Vec::new()) };
    if !ty.is_open() {
        return Ok(vec![Element { value, ..Element::default() }]);
    }
    let mut elements = Vec::new();
    for (index, part) in ty.split(&value).ok_or("a malformed collection")?.enumerate() {
        let path = match ty {
            Type::List(_) => positions.and_then(|all| all.get(index)).ok_or("a position is missing")?.clone().into(),
            _ => part.path,
        };
        elements.push(Element { path, key: part.key.to_vec(), value: part.value.to_vec() });
    }
    Ok(elements)
}

/// The write time or expiry of the element with this index.
fn time_of(times: Option<&serde_json::Value>, index: usize) -> Option<i64> {
    times.and_then(|times| if times.is_array() { times[index].as_i64() } else { times.as_i64() })
}

impl Row {
    fn write(&mut self, shape: &Shape, change: &Change, time: Option<i64>) -> Result<(), String> {
        if change.op == "insert" {
            let write_time = change.row_writetime.or(time).ok_or("a row has no write time")?;
            let marker = Cell { element: Element::default(), write_time, expiry: change.row_expires };
            self.cells.insert((MARKER, Vec::new()), marker);
        }
        for (number, column) in shape.columns.iter().enumerate() {
            let name = &column.name;
            let mut elements = Vec::new();
            if let Some(value) = change.values.get(name) {
                self.cells.retain(|(of, _), _| *of != number);
                elements = assigned(&column.ty(), value.get(), change.positions.get(name))?;
            } else if let Some(edits) = change.edits.get(name) {
                let ty = column.ty();
                for key in &edits.remove {
                    self.cells.remove(&(number, edited(&ty, key.get(), None)?.path));
                }
                for put in &edits.put {
                    elements.push(if matches!(ty, Type::Set(_)) {
                        edited(&ty, put.get(), None)?
                    } else {
                        let (key, value) = json::parse::<(&RawValue, &RawValue)>(put.get())?;
                        edited(&ty, key.get(), Some(value.get()))?
                    });
                }
            }
            for (index, element) in elements.into_iter().enumerate() {
                let write_time = time_of(change.writetime.get(name), index).or(time);
                let write_time = write_time.ok_or("a value has no write time")?;
                let expiry = time_of(change.expires.get(name), index);
                self.cells.insert((number, element.path.clone()), Cell { element, write_time, expiry });
            }
        }
        Ok(())
    }
}

/// The values of a row by column and path. The elements of a list have no path, because an image shows no positions.
type Image = Vec<(usize, Vec<u8>, Vec<u8>)>;

fn image_of<'e>(shape: &Shape, elements: impl Iterator<Item = (usize, &'e Element)>) -> Image {
    let item = |(column, element): (usize, &Element)| {
        let is_list = matches!(shape.columns[column].holds, Holds::List(_));
        (column, if is_list { Vec::new() } else { element.path.clone() }, element.value.clone())
    };
    elements.filter(|(column, _)| *column != MARKER).map(item).collect()
}

fn parse_image(shape: &Shape, members: &Members) -> Result<Image, String> {
    let mut elements = Vec::new();
    for (number, column) in shape.columns.iter().enumerate() {
        let Some(value) = members.get(&column.name) else { continue };
        let positions = vec![String::new(); value.get().len()];
        elements.extend(assigned(&column.ty(), value.get(), Some(&positions))?.into_iter().map(|of| (number, of)));
    }
    Ok(image_of(shape, elements.iter().map(|(number, element)| (*number, element))))
}

impl Partition {
    /// The rows that a read would return.
    pub(super) fn images(&self, shape: &Shape) -> BTreeMap<RowKey, Image> {
        let mut images = BTreeMap::new();
        for (key, row) in &self.0 {
            let live = row.cells.iter().filter(|(_, cell)| cell.expiry.is_none_or(|expiry| expiry > now()));
            if live.clone().next().is_some() {
                images.insert(key.clone(), image_of(shape, live.map(|((column, _), cell)| (*column, &cell.element))));
            }
        }
        images
    }

    /// Fails unless the `images` of an event start from the `rows` before it, and lead to the present ones.
    pub(super) fn check_images(
        &self,
        shape: &Shape,
        mut rows: BTreeMap<RowKey, Image>,
        images: &[&Change],
    ) -> Result<(), String> {
        for change in images {
            let (_, key) = clustering(shape, &change.key)?;
            let [before, after] = [&change.before, &change.after]
                .map(|side| side.as_ref().map(|members| parse_image(shape, members)).transpose());
            let known = rows.remove(&key);
            if known != before? {
                return Err(format!("the row before it was {known:?}"));
            }
            rows.extend(after?.map(|image| (key, image)));
        }
        let present = self.images(shape);
        if rows == present { Ok(()) } else { Err(format!("its images give {rows:?}, and its changes {present:?}")) }
    }

    /// An interactive transaction may empty a row and create it again with another scale of a decimal in its key. That
    /// change looks like an update, so only its image confirms the scale.
    pub(super) fn respell(&mut self, shape: &Shape, changes: &[&Change], images: &[&Change]) -> Result<(), String> {
        let keys = changes.iter().map(|change| clustering(shape, &change.key)).collect::<Result<Vec<_>, _>>()?;
        for image in images {
            let confirmed = clustering(shape, &image.key)?;
            if let Some(row) = self.0.get_mut(&confirmed.1).filter(|_| keys.contains(&confirmed)) {
                row.clustering = confirmed.0;
            }
        }
        Ok(())
    }

    /// `time` is that of the event.
    pub(super) fn apply(&mut self, shape: &Shape, change: &Change, time: Option<i64>) -> Result<(), String> {
        let (values, key) = clustering(shape, &change.key)?;
        if matches!(change.op.as_str(), "insert" | "update") {
            let row = self.0.entry(key).or_default();
            // Of two equal decimals, a row keeps the one with which it was created. Later changes lack that scale,
            // and in a snapshot they may come before the stored row, which has it.
            let is_stored_row = time.is_none();
            if is_stored_row || row.cells.values().all(|cell| cell.expiry.is_some_and(|expiry| expiry <= now())) {
                row.clustering = values;
            }
            return row.write(shape, change, time);
        }
        for (known, row) in &mut self.0 {
            let is_deleted = match change.op.as_str() {
                "delete" => *known == key,
                "delete_partition" => true,
                "delete_static" => known.is_empty(),
                "delete_range" => {
                    !known.is_empty()
                        && is_within(shape, known, change.from.as_ref(), Ordering::Greater)?
                        && is_within(shape, known, change.to.as_ref(), Ordering::Less)?
                }
                other => return Err(format!("unknown op {other}")),
            };
            if is_deleted {
                row.cells.retain(|_, cell| change.up_to_writetime.is_some_and(|limit| cell.write_time > limit));
            }
        }
        Ok(())
    }

    /// A batch that writes every cell with its times, and the values of its markers; `None` if there is no cell.
    pub(super) fn batch(&self, place: &Place<'_>, id: i64, partition: Partitions) -> Option<(String, Vec<Value>)> {
        let shape = place.case.shape;
        let table = &place.table;
        let mut text = String::new();
        let mut values = Vec::new();
        for row in self.0.values() {
            let names = Vec::from_iter(shape.clustering.iter().take(row.clustering.len()).map(|column| &column.name));
            let relations = Vec::from_iter(names.iter().map(|name| format!("{name} = ?")));
            let restriction = place.restriction(partition, &relations);
            for ((column, _), Cell { element, write_time, expiry }) in &row.cells {
                let using = match shape.has_counters {
                    true => String::new(),
                    false => format!("USING TIMESTAMP {write_time} AND EXPIRY {}", expiry.unwrap_or(0)),
                };
                if *column == MARKER {
                    let columns = String::from_iter(names.iter().map(|name| format!(", {name}")));
                    let key = place.key_values(id) + &", ?".repeat(names.len());
                    text +=
                        &format!("INSERT INTO {table} ({}{columns}) VALUES ({key}) {using}; ", shape.partition_key());
                } else {
                    let (assignment, operands) = assignment(shape, *column, element);
                    text += &format!("UPDATE {table} {using} SET {assignment} WHERE {restriction}; ");
                    values.extend(operands.into_iter().map(Some));
                }
                values.extend(row.clustering.iter().cloned().map(Some));
            }
        }
        (!text.is_empty()).then(|| (format!("BEGIN UNLOGGED BATCH {text}APPLY BATCH"), values))
    }
}

/// The assignment that writes one element, and the values of its markers.
fn assignment(shape: &Shape, column: usize, Element { path, key, value }: &Element) -> (String, Vec<Vec<u8>>) {
    let column = &shape.columns[column];
    let name = &column.name;
    let singleton = |item: &[u8]| composite(&column.ty(), vec![Some(item.into())]).expect("an element");
    match column.holds {
        Holds::Whole(_) => (format!("{name} = ?"), vec![value.clone()]),
        Holds::Counter => (format!("{name} = {name} + ?"), vec![value.clone()]),
        Holds::List(_) => (format!("{name} = {name} + ?"), vec![singleton(value)]),
        Holds::Set(_) => (format!("{name} = {name} + ?"), vec![singleton(key)]),
        Holds::Map(..) => (format!("{name}[?] = ?"), vec![key.clone(), value.clone()]),
        Holds::Fields => (format!("{name}.{} = ?", ["x", "y"][usize::from(path[1])]), vec![value.clone()]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::equivalence::shape::{Clustering, draw_shapes};
    use crate::equivalence::types::DOMAINS;
    use sim::checker::Rng;

    #[test]
    fn the_row_of_a_snapshot_gives_the_scale_of_its_key_even_after_a_change() {
        let domain = DOMAINS.iter().find(|domain| domain.ty == Type::Decimal).unwrap();
        let mut shape = draw_shapes(&mut Rng::from_seed(1)).remove(0);
        shape.clustering = vec![Clustering { name: "c0".to_owned(), domain, is_descending: false }];
        let mut partition = Partition::default();
        for (key, time) in [("1E+1", Some(5)), ("10", None), ("1E+1", Some(6))] {
            let change = format!(r#"{{"op":"insert","key":{{"c0":{key}}},"row_writetime":5}}"#);
            partition.apply(&shape, &json::parse(&change).unwrap(), time).unwrap();
        }
        let keys = Vec::from_iter(partition.0.into_values().flat_map(|row| row.clustering));
        assert_eq!(keys, [[0, 0, 0, 0, 10]]);
    }
}
