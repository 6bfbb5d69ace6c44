//! Generators of random batches and transactions.

use super::{AT, a_comparison, a_limit, a_mutation, a_name, a_selector, a_table, a_term, relations, using};
use crate::ast::{
    Batch, Clauses, Condition, ConditionTest, Let, Name, Operand, Part, Reference, Returning, Select, Selection,
    StatementKind, Transaction,
};
use proptest::prelude::*;

pub(super) fn a_batch() -> impl Strategy<Value = StatementKind> {
    let mutations = prop::collection::vec(a_mutation(a_term().prop_map(Operand::Term).boxed()), 0..3);
    (any::<bool>(), using(), mutations)
        .prop_map(|(unlogged, using, mutations)| StatementKind::Batch(Batch { unlogged, using, mutations, at: AT }))
}

/// A reference to a column of a LET, optionally with an element or field.
fn a_column_reference() -> impl Strategy<Value = Reference> + Clone {
    let part = prop_oneof![a_term().prop_map(Part::Element), a_name().prop_map(Part::Field)];
    (a_name(), a_name(), prop::option::of(part)).prop_map(|(name, column, part)| Reference {
        name,
        column: Some(column),
        part,
    })
}

fn a_reference() -> impl Strategy<Value = Reference> + Clone {
    let row = a_name().prop_map(|name| Reference { name, column: None, part: None });
    prop_oneof![3 => a_column_reference(), 1 => row]
}

/// A SELECT inside a transaction. It selects no field, because `a.b` would parse as a reference there.
fn a_select(is_let: bool) -> impl Strategy<Value = Select> {
    let columns = prop::collection::vec(a_selector(), 1..3);
    let selection = prop_oneof![1 => Just(None), 3 => columns.prop_map(Some)];
    let clauses = (prop::collection::vec((a_name(), any::<bool>()), 0..3), any::<bool>());
    (selection, a_table(), relations(), clauses, prop::option::of(a_limit())).prop_map(
        move |(selection, table, relations, (order_by, allow_filtering), limit)| {
            let clauses = match is_let {
                true => Clauses::default(),
                false => Clauses { order_by, allow_filtering, ..Clauses::default() },
            };
            let selection = selection.map_or(Selection::All, |mut selectors| {
                for selector in &mut selectors {
                    selector.part = selector.part.take().filter(|part| matches!(part, Part::Element(_)) || is_let);
                    selector.alias = selector.alias.take().filter(|_| !is_let);
                }
                Selection::Columns(selectors)
            });
            Select { selection, table, relations, clauses, limit, at: AT }
        },
    )
}

fn a_let() -> impl Strategy<Value = Let> {
    // No keyword starts with `q` and a digit.
    ("q[0-9][a-z0-9_]{0,3}", a_select(true)).prop_map(|(text, select)| Let { name: Name { text, at: AT }, select })
}

fn a_condition() -> impl Strategy<Value = Condition> {
    let test = prop_oneof![
        Just(ConditionTest::Null),
        Just(ConditionTest::NotNull),
        (a_comparison(), a_term()).prop_map(|(comparison, term)| ConditionTest::Compare(comparison, term)),
    ];
    (a_reference(), test).prop_map(|(reference, test)| Condition { reference, test })
}

pub(super) fn a_transaction() -> impl Strategy<Value = StatementKind> {
    let returning = prop_oneof![
        a_select(false).prop_map(|select| Returning::Select(Box::new(select))),
        prop::collection::vec(a_reference(), 1..3).prop_map(|references| Returning::References(references, AT)),
    ];
    let operand =
        prop_oneof![a_term().prop_map(Operand::Term), a_column_reference().prop_map(Operand::Reference)].boxed();
    let mutations = prop::collection::vec(a_mutation(operand), 0..3);
    let conditions = prop::option::of(prop::collection::vec(a_condition(), 1..3));
    (prop::collection::vec(a_let(), 0..3), prop::option::of(returning), conditions, mutations).prop_map(
        |(lets, returning, conditions, mutations)| {
            StatementKind::Transaction(Transaction { lets, returning, conditions, mutations, at: AT })
        },
    )
}
