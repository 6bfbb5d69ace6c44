//! Generates assignments: plain values, arithmetic and collection operations.

use super::Draw;
use crate::cql::table::{Column, draw_element_key};
use crate::cql::value::{Given, Type, Value};

impl Draw<'_> {
    pub(super) fn assignment(&mut self, column: &Column) {
        let (name, ty) = (&column.name, &column.ty);
        if ty.is_number() && self.allows_arithmetic && self.percent(70) {
            let sign = if self.percent(60) { '+' } else { '-' };
            if self.percent(25) {
                self.emit(&format!("{name} = {name} {sign} "));
                return self.drawn_value(ty);
            }
            self.emit(&format!("{name} {sign}= "));
            return self.operand(ty, 30);
        }
        if *ty == Type::Text && self.allows_arithmetic && self.percent(50) {
            self.emit(&format!("{name} += "));
            return self.operand(ty, 30);
        }
        if ty.is_collection() && self.percent(75) {
            return self.collection(name, ty);
        }
        self.emit(&format!("{name} = "));
        self.new_value(ty);
    }

    /// Adds to a counter or subtracts from it, sometimes twice.
    pub(super) fn increment(&mut self, column: &Column) {
        let name = &column.name;
        let sign = if self.percent(70) { '+' } else { '-' };
        if self.percent(50) {
            self.emit(&format!("{name} = {name} {sign} "));
            self.drawn_value(&column.ty);
        } else {
            self.emit(&format!("{name} {sign}= "));
            self.operand(&column.ty, 30);
        }
        if self.percent(10) {
            self.emit(", ");
            self.increment(column);
        }
    }

    /// A reference, or a constant that is not null.
    fn operand(&mut self, ty: &Type, percent: u32) {
        match self.reference_to(ty).filter(|_| self.rng.percent(percent)) {
            Some(reference) => self.emit(&reference),
            None => self.drawn_value(ty),
        }
    }

    fn collection(&mut self, name: &str, ty: &Type) {
        let is_list = matches!(ty, Type::List(_));
        let may_put = !matches!(ty, Type::Set(_));
        match self.rng.index(8) {
            0 | 1 => {
                self.emit(&format!("{name} += "));
                self.operand(ty, 30);
            }
            2 | 3 => {
                self.emit(&format!("{name} -= "));
                self.operand(&ty.subtracted(), 30);
                if self.percent(30) {
                    self.emit(&format!(", {name} += "));
                    self.operand(ty, 30);
                }
            }
            4 if is_list => {
                self.emit(&format!("{name} = "));
                self.drawn_value(ty);
                self.emit(&format!(" + {name}"));
            }
            4 | 5 if !may_put => {
                let sign = if self.percent(70) { '+' } else { '-' };
                self.emit(&format!("{name} = {name} {sign} "));
                self.drawn_value(&if sign == '+' { ty.clone() } else { ty.subtracted() });
            }
            _ if may_put => {
                self.element(name, ty, 0);
                if self.percent(30) {
                    self.emit(", ");
                    self.element(name, ty, 1);
                }
            }
            _ => {
                self.emit(&format!("{name} = "));
                self.new_value(ty);
            }
        }
    }

    /// Appends `column[key]`. For a list the index is `nth`, so that the indices of one statement differ.
    fn element_name(&mut self, name: &str, ty: &Type, nth: i32) {
        let Some((_, key)) = ty.element() else { return };
        let key = if let Type::List(_) = ty { Value::Int(nth) } else { draw_element_key(self.rng, ty, key) };
        self.emit(&format!("{name}["));
        self.value(key);
        self.emit("]");
    }

    fn element(&mut self, name: &str, ty: &Type, nth: i32) {
        let Some((of, _)) = ty.element() else { return };
        self.element_name(name, ty, nth);
        self.emit(" = ");
        if self.percent(20) {
            return self.term(Given::Null);
        }
        self.operand(of, 30);
    }

    /// Appends a DELETE target: the column, or one or two of its elements.
    pub(super) fn deleted_column(&mut self, column: &Column) {
        if !column.ty.is_collection() || self.percent(50) {
            return self.emit(&column.name);
        }

        self.element_name(&column.name, &column.ty, 0);
        if self.percent(30) {
            self.emit(", ");
            self.element_name(&column.name, &column.ty, 1);
        }
    }
}
