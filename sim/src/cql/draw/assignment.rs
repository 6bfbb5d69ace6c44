//! What a column is assigned: counting, appending, and changes of collections.

use super::Draw;
use crate::cql::reference::Place;
use crate::cql::table::{Column, draw_element_key};
use crate::cql::value::{Given, Type, Value};

impl Draw<'_> {
    pub(super) fn assignment(&mut self, places: &[Place], column: &Column) {
        let (name, ty) = (&column.name, &column.ty);
        if ty.is_number() && self.may_count && self.percent(70) {
            let sign = if self.percent(60) { '+' } else { '-' };
            if self.percent(25) {
                self.say(&format!("{name} = {name} {sign} "));
                return self.drawn_value(ty);
            }
            self.say(&format!("{name} {sign}= "));
            return self.operand(ty, 30);
        }
        if *ty == Type::Text && self.may_count && self.percent(50) {
            self.say(&format!("{name} += "));
            return self.operand(ty, 30);
        }
        if ty.is_collection() && self.percent(75) {
            return self.collection(places, name, ty);
        }
        self.say(&format!("{name} = "));
        self.new_value(ty);
    }

    /// A reference, or a constant that is not null.
    fn operand(&mut self, ty: &Type, percent: u32) {
        match self.reference_to(ty).filter(|_| self.rng.percent(percent)) {
            Some(reference) => self.say(&reference),
            None => self.drawn_value(ty),
        }
    }

    fn collection(&mut self, places: &[Place], name: &str, ty: &Type) {
        let is_list = matches!(ty, Type::List(_));
        let may_put = match ty {
            Type::List(_) => places.iter().all(|place| !self.deleted.contains(place)),
            Type::Map(_) => true,
            _ => false,
        };
        match self.rng.index(8) {
            0 | 1 => {
                self.say(&format!("{name} += "));
                self.operand(ty, 30);
            }
            2 | 3 => {
                self.say(&format!("{name} -= "));
                self.operand(&ty.subtracted(), 30);
                if self.percent(30) {
                    self.say(&format!(", {name} += "));
                    self.operand(ty, 30);
                }
            }
            4 if is_list => {
                self.say(&format!("{name} = "));
                self.drawn_value(ty);
                self.say(&format!(" + {name}"));
            }
            4 | 5 if !may_put => {
                let sign = if self.percent(70) { '+' } else { '-' };
                self.say(&format!("{name} = {name} {sign} "));
                self.drawn_value(&if sign == '+' { ty.clone() } else { ty.subtracted() });
            }
            _ if may_put => {
                self.element(places, name, ty, 0);
                if self.percent(30) {
                    self.say(", ");
                    self.element(places, name, ty, 1);
                }
            }
            _ => {
                self.say(&format!("{name} = "));
                self.new_value(ty);
            }
        }
    }

    /// `column[key]` of the `nth` element of a statement, each another one.
    fn element_name(&mut self, places: &[Place], name: &str, ty: &Type, nth: i32) {
        let Some((_, key)) = ty.element() else { return };
        let key = if let Type::List(_) = ty {
            self.indexed.extend(places.iter().cloned());
            Value::Int(nth)
        } else {
            draw_element_key(self.rng, ty, key)
        };
        self.say(&format!("{name}["));
        self.value(key);
        self.say("]");
    }

    fn element(&mut self, places: &[Place], name: &str, ty: &Type, nth: i32) {
        let Some((of, _)) = ty.element() else { return };
        self.element_name(places, name, ty, nth);
        self.say(" = ");
        if self.percent(20) {
            return self.term(Given::Null);
        }
        self.operand(of, 30);
    }

    /// A column to clear, or an element or two of it.
    pub(super) fn deleted_column(&mut self, place: &Place, column: &Column) {
        let is_refused = matches!(column.ty, Type::List(_)) && self.deleted.contains(place);
        if !column.ty.is_collection() || is_refused || self.percent(50) {
            return self.say(&column.name);
        }
        let places = std::slice::from_ref(place);
        self.element_name(places, &column.name, &column.ty, 0);
        if self.percent(30) {
            self.say(", ");
            self.element_name(places, &column.name, &column.ty, 1);
        }
    }
}
