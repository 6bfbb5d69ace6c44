//! Binds LET, and references to its row.

use super::expression::{Scope, Typed};
use super::label::label;
use super::part::Usage;
use super::prepared::Extra;
use super::select::SelectKind;
use super::strict::Site;
use super::{Binder, ColumnSpec, UsedLet};
use crate::expr::{Builtin, Expr};
use crate::template::{ItemUse, PartUse, ReferenceUse, ReturningUse};
use cql_syntax::ast::{Let, Name, Reference, Selection, Selector, Term};
use cql_value::Type;
use cql_value::error::{At, Error};

impl<'a> Binder<'a> {
    pub(super) fn let_clause(&mut self, of: &'a Let) -> Result<(), Error> {
        if self.lets.iter().any(|known| known.name == of.name.text) {
            return Err(Error::invalid(of.name.at, format!("LET {} is given twice", of.name.text)));
        }
        let table = self.table(&of.select.table)?;
        self.tables[table].is_read = true;
        let selectors = self.selectors(table, &of.select);
        let simple = selectors.iter().map(|Selector { term, .. }| {
            let message =
                "a LET selects only columns, elements, fields and their times; put expressions where it is used";
            self.as_simple(table, term).ok_or_else(|| Error::invalid(term.at, message))
        });
        let simple = simple.collect::<Result<Vec<_>, _>>()?;
        let (items, specs) = self.selected(table, &selectors, &simple)?;
        let mut aliases: Vec<(&str, ItemUse, Type)> = Vec::new();
        if let Selection::Columns(selectors) = &of.select.selection {
            for ((selector, item), spec) in selectors.iter().zip(&items).zip(specs) {
                let Some(alias) = &selector.alias else { continue };
                if aliases.iter().any(|(known, ..)| *known == alias.text) {
                    return Err(Error::invalid(alias.at, format!("alias {} is given twice", alias.text)));
                }
                aliases.push((&alias.text, item.clone(), spec.ty));
            }
        }
        let split = self.split(table, &of.select, SelectKind::Let)?;
        let (read, _) = self.read(table, &of.select, &items, SelectKind::Let, &split)?;
        let columns = match of.select.selection {
            Selection::All => None,
            Selection::Columns(_) => {
                let plain = items.iter().filter(|item| item.function.is_none() && item.part == PartUse::Whole);
                Some(plain.filter_map(|item| item.column).collect())
            }
        };
        self.lets.push(UsedLet { name: &of.name.text, read, table, columns, aliases });
        Ok(())
    }

    /// Resolves a reference and returns it with its table's index. The caller resolves any element or field.
    pub(super) fn reference(&mut self, reference: &Reference) -> Result<(ReferenceUse, usize), Error> {
        let name = &reference.name;
        let Some(place) = self.lets.iter().position(|known| known.name == name.text) else {
            return Err(Error::invalid(
                name.at,
                format!("unknown reference {}; no earlier LET has this name", name.text),
            ));
        };
        let UsedLet { read, table, .. } = self.lets[place];
        let of = |column| ReferenceUse { read, column, part: PartUse::Whole, at: name.at };
        let Some(column_name) = &reference.column else { return Ok((of(None), table)) };
        let column = match self.alias(reference).and_then(|(_, item, _)| item.column) {
            Some(column) => column,
            None => self.column(table, column_name)?,
        };
        if self.lets[place].columns.as_ref().is_some_and(|selected| !selected.contains(&column)) {
            let message = format!("column {} is not among those that LET {} selects", column_name.text, name.text);
            return Err(Error::invalid(column_name.at, message));
        }
        Ok((of(Some(column)), table))
    }

    /// Resolves a reference to a column, element or field, and returns it with its name and type.
    pub(super) fn column_reference(
        &mut self,
        reference: &Reference,
        role: &str,
    ) -> Result<(ReferenceUse, ColumnSpec), Error> {
        let (mut of, table) = self.reference(reference)?;
        let Some(column) = of.column else {
            let Name { text, at } = &reference.name;
            return Err(Error::invalid(*at, format!("{role} needs a column: write {text}.column, not the row {text}")));
        };
        let mut spec = self.tables[table].spec(self.column_at(table, column));
        spec.name = reference.column.as_ref().map_or(spec.name, |name| name.text.clone());
        let (part, mut spec) = self.part_of(&spec, reference.part.as_ref(), Usage::Selector)?;
        self.count_result_type(&spec.ty, reference.name.at)?;
        spec.name = format!("{}.{}", reference.name.text, spec.name);
        of.part = part;
        Ok((of, spec))
    }

    /// The read, value and type that the reference's column stands for, if it is an alias.
    fn alias(&self, reference: &Reference) -> Option<(usize, &ItemUse, &Type)> {
        let (of, column) =
            (self.lets.iter().find(|known| known.name == reference.name.text)?, reference.column.as_ref()?);
        of.aliases.iter().find(|(alias, ..)| *alias == column.text).map(|(_, item, ty)| (of.read, item, ty))
    }

    /// Whether the reference names a row, a column or a part of one, rather than an alias of something else.
    pub(super) fn is_plain(&self, reference: &Reference) -> bool {
        self.alias(reference).is_none_or(|(_, item, _)| item.function.is_none() && item.part == PartUse::Whole)
    }

    /// The term as a reference that a plan can hold without expressions.
    pub(super) fn plain_reference(&self, term: &Term) -> Option<Reference> {
        term.as_reference().filter(|reference| self.is_plain(reference))
    }

    /// Binds `term` as an input of the transaction's expressions, if it is a reference.
    pub(super) fn reference_input(&mut self, term: &Term) -> Result<Option<Typed>, Error> {
        let Some(reference) = term.as_reference() else { return Ok(None) };
        if self.is_plain(&reference) {
            let (of, spec) = self.column_reference(&reference, "an expression")?;
            return Ok(Some(Typed { expr: self.logic_input(of), ty: spec.ty }));
        }
        let Some((read, item, ty)) = self.alias(&reference).filter(|_| reference.part.is_none()) else {
            return Ok(None);
        };
        let (input, ty) = ((read, item.clone()), ty.clone());
        self.template.logic.inputs.push(input);
        Ok(Some(Typed { expr: Expr::Input(self.template.logic.inputs.len() - 1), ty }))
    }

    pub(super) fn logic_input(&mut self, ReferenceUse { read, column, part, at }: ReferenceUse) -> Expr {
        self.template.logic.inputs.push((read, ItemUse { function: None, column, part, at }));
        Expr::Input(self.template.logic.inputs.len() - 1)
    }

    /// Binds an expression on references as a value for `spec`, and returns its index in the logic.
    pub(super) fn logic_value_for(&mut self, spec: &ColumnSpec, term: &Term) -> Result<usize, Error> {
        let expr = self.in_scope(Scope::References, |binder| binder.expression_for(spec, term))?;
        self.add_logic_value(expr, Some(spec), term.at)
    }

    /// Adds a condition or a selected value to the logic, and returns its index.
    pub(super) fn logic_value(&mut self, expr: Expr, at: At) -> Result<usize, Error> {
        self.add_logic_value(expr, None, at)
    }

    fn add_logic_value(&mut self, mut expr: Expr, target: Option<&ColumnSpec>, at: At) -> Result<usize, Error> {
        self.prefers_v2 = true;
        let site = self.site_within(&expr, target);
        self.hoist(&mut expr, &site, at)?;
        self.template.logic.plan.values.push(expr);
        Ok(self.template.logic.plan.values.len() - 1)
    }

    /// Moves the parts of `expr` that use no reference out of the plan. They are evaluated when values are bound.
    pub(super) fn hoist(&mut self, expr: &mut Expr, site: &Site, at: At) -> Result<(), Error> {
        let has_input = expr.has_input();
        match expr {
            Expr::Call(..) if !has_input => {
                *expr = Expr::Marker(self.hide(1, Extra::Expression(expr.clone(), at, site.clone()), at)?, Type::Blob)
            }
            Expr::Call(function, arguments) if Builtin::is_replicable(function) => {
                arguments.iter_mut().try_for_each(|argument| self.hoist(argument, site, at))?;
            }
            Expr::Call(..) => {
                return Err(Error::invalid(
                    at,
                    "toJson(), CAST to text, the format_ and similarity_ functions, exp() and logarithms \
                     cannot take a reference",
                ));
            }
            _ => {}
        }
        Ok(())
    }

    /// A table and keyspace for the markers and results of expressions on references.
    pub(super) fn logic_place(&self, term: &Term) -> ColumnSpec {
        let place = self.tables.first().map(|used| used.spec(used.columns[0])).unwrap_or_default();
        ColumnSpec { name: label(term), ..place }
    }

    pub(super) fn returning_references(&mut self, selectors: &[Selector]) -> Result<Vec<ColumnSpec>, Error> {
        let references = selectors.iter().map(|selector| self.plain_reference(&selector.term));
        let (is_plain, mut columns, mut specs) = (references.clone().all(|of| of.is_some()), Vec::new(), Vec::new());
        for (reference, Selector { term, alias }) in references.collect::<Vec<_>>().into_iter().zip(selectors) {
            let mut spec;
            if let Some(reference) = reference {
                let of;
                (of, spec) = self.column_reference(&reference, "SELECT")?;
                if is_plain {
                    columns.push(of);
                } else {
                    let input = self.logic_input(of);
                    self.return_value(input, term.at)?;
                }
            } else if term.reads_rows() {
                spec = self.logic_place(term);
                let typed = self.in_scope(Scope::References, |binder| binder.expression(&spec, term, None))?;
                spec.ty = typed.ty;
                self.return_value(typed.expr, term.at)?;
            } else {
                return Err(Error::invalid(
                    term.at,
                    "a SELECT without FROM returns references, or expressions that use them",
                ));
            }
            specs.push(ColumnSpec { name: alias.as_ref().map_or(spec.name, |alias| alias.text.clone()), ..spec });
        }
        if is_plain {
            self.template.returning = ReturningUse::References(columns);
        }
        Ok(specs)
    }

    fn return_value(&mut self, expr: Expr, at: At) -> Result<(), Error> {
        let value = self.logic_value(expr, at)?;
        self.template.logic.plan.returned.push(value);
        Ok(())
    }
}
