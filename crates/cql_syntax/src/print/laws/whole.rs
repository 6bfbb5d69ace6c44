//! Generators of random batches and transactions.

use super::{
    AT, a_comparison, a_limit, a_mutation, a_name, a_selector, a_table, a_term, an_expression, relations, using,
};
use crate::ast::{
    Batch, BatchKind, BodyStatement, Branch, Clauses, Condition, ConditionTest, Control, Let, Name, Operand, Part,
    Reference, Relation, RelationTest, Returning, Select, Selection, Selector, StatementKind, Term, Transaction,
};
use proptest::prelude::*;

pub(super) fn a_batch() -> impl Strategy<Value = StatementKind> {
    let mutations = prop::collection::vec(a_mutation(a_term().prop_map(Operand::Term).boxed()), 0..3);
    (prop::sample::select(vec![BatchKind::Logged, BatchKind::Unlogged, BatchKind::Counter]), using(), mutations)
        .prop_map(|(kind, using, mutations)| StatementKind::Batch(Batch { kind, using, mutations, at: AT }))
}

pub(super) fn a_control() -> impl Strategy<Value = StatementKind> {
    prop::sample::select(vec![Control::Start, Control::StartReadOnly, Control::Commit, Control::Rollback])
        .prop_map(StatementKind::Control)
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
    let columns = prop::collection::vec(a_selector(is_let), 1..3);
    let selection = prop_oneof![1 => Just(None), 3 => columns.prop_map(Some)];
    let clauses = (prop::collection::vec((a_name(), any::<bool>()), 0..3), any::<bool>());
    let derived = (a_name(), a_comparison(), a_value())
        .prop_map(|(column, comparison, term)| Relation { column, test: RelationTest::Compare(comparison, term) });
    let relations = prop_oneof![relations(), prop::collection::vec(derived, 1..3)].boxed();
    (selection, a_table(), relations, clauses, prop::option::of(a_limit())).prop_map(
        move |(selection, table, relations, (order_by, allow_filtering), limit)| {
            let clauses = match is_let {
                true => Clauses::default(),
                false => Clauses { order_by, allow_filtering, ..Clauses::default() },
            };
            let selection = selection.map_or(Selection::All, Selection::Columns);
            Select { selection, table, relations, clauses, limit, at: AT }
        },
    )
}

fn a_let() -> impl Strategy<Value = Let> {
    // No keyword starts with `q` and a digit.
    ("q[0-9][a-z0-9_]{0,3}", a_select(true)).prop_map(|(text, select)| Let { name: Name { text, at: AT }, select })
}

/// An expression on references.
fn a_value() -> BoxedStrategy<Term> {
    an_expression(a_column_reference().prop_map(|reference| reference.to_term()).boxed())
}

fn a_condition() -> BoxedStrategy<Condition> {
    let test = prop_oneof![
        Just(ConditionTest::Null),
        Just(ConditionTest::NotNull),
        (a_comparison(), prop_oneof![a_term(), a_value()])
            .prop_map(|(comparison, term)| ConditionTest::Compare(comparison, term)),
        prop::collection::vec(a_term(), 0..3).prop_map(ConditionTest::In),
        a_term().prop_map(ConditionTest::Contains),
        a_value().prop_map(ConditionTest::ContainsKey),
    ];
    let left = prop_oneof![a_reference().prop_map(|reference| reference.to_term()), a_value()];
    let leaf = (left, test).prop_map(|(left, test)| Condition::Test(left, test)).boxed();
    leaf.prop_recursive(2, 4, 2, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 2..4).prop_map(Condition::All),
            prop::collection::vec(inner.clone(), 2..4).prop_map(Condition::Any),
            inner.prop_map(|condition| Condition::Not(Box::new(condition))),
        ]
    })
    .boxed()
}

fn a_step() -> BoxedStrategy<BodyStatement> {
    let operand = |term: Term| term.as_reference().map_or(Operand::Computed(term), Operand::Reference);
    let operand = prop_oneof![a_term().prop_map(Operand::Term), a_value().prop_map(operand)].boxed();
    let leaf = a_mutation(operand).prop_map(|mutation| BodyStatement::Mutation(Box::new(mutation))).boxed();
    leaf.clone()
        .prop_recursive(2, 4, 2, move |inner| {
            // An ELSE that starts with a block would parse as ELSE IF.
            let otherwise = prop::collection::vec(leaf.clone(), 1..3);
            let body = prop::collection::vec(inner, 1..3);
            let tested =
                (a_condition(), body).prop_map(|(condition, body)| Branch { condition: Some(condition), body });
            (prop::collection::vec(tested, 1..3), prop::option::of(otherwise)).prop_map(|(mut branches, otherwise)| {
                branches.extend(otherwise.map(|body| Branch { condition: None, body }));
                BodyStatement::If(branches)
            })
        })
        .boxed()
}

pub(super) fn a_transaction() -> impl Strategy<Value = StatementKind> {
    let selector = (a_value(), prop::option::of(a_name())).prop_map(|(term, alias)| Selector { term, alias });
    let returning = prop_oneof![
        a_select(false).prop_map(|select| Returning::Select(Box::new(select))),
        prop::collection::vec(selector, 1..3).prop_map(|references| Returning::References(references, AT)),
    ];
    (prop::collection::vec(a_let(), 0..3), prop::option::of(returning), prop::collection::vec(a_step(), 0..3))
        .prop_map(|(lets, returning, body)| StatementKind::Transaction(Transaction { lets, returning, body, at: AT }))
        .boxed()
}
