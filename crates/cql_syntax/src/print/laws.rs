//! Property test: parsing a printed random syntax tree returns the same tree.

mod schema;
mod whole;

use crate::ast::{
    Assignment, AssignmentOp, Clauses, Comparison, Delete, Insert, Mutation, Name, Operand, Operator, Part, Relation,
    RelationTest, RowCondition, RowConditionKind, RowTest, RowTestKind, Select, Selection, Selector, Statement,
    StatementKind, TableName, Term, TermKind, Update, Using,
};
use cql_value::error::At;
use proptest::prelude::*;

const AT: At = At::NOWHERE;

fn a_name() -> impl Strategy<Value = Name> + Clone {
    let texts =
        prop_oneof!["[a-z][a-z0-9_]{0,6}", "[A-Z\" é]{1,4}", Just("select".to_owned()), Just("true".to_owned())];
    texts.prop_map(|text| Name { text, at: AT })
}

fn a_term() -> impl Strategy<Value = Term> + Clone {
    let kind = |kind| Term { kind, at: AT };
    let leaf = prop_oneof![
        Just(TermKind::Null),
        "-?[1-9][0-9]{0,20}".prop_map(TermKind::Integer),
        "-?[0-9]{1,4}\\.[0-9]{1,4}(e-?[0-9]{1,2})?".prop_map(TermKind::Float),
        prop_oneof![Just("nan"), Just("-infinity")].prop_map(|word| TermKind::Float(word.to_owned())),
        "[a-z'é\n -]{0,8}".prop_map(TermKind::Text),
        any::<bool>().prop_map(TermKind::Boolean),
        prop::collection::vec(any::<u8>(), 0..4).prop_map(TermKind::Blob),
        "[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}".prop_map(TermKind::Uuid),
        "-?[1-9]h[1-9]ms".prop_map(TermKind::Duration),
    ];
    leaf.prop_map(kind).prop_recursive(3, 12, 3, move |inner| {
        let many = |from| prop::collection::vec(inner.clone(), from..3);
        prop_oneof![
            many(0).prop_map(TermKind::List),
            many(0).prop_map(TermKind::Set),
            many(1).prop_map(TermKind::Tuple),
            prop::collection::vec((inner.clone(), inner.clone()), 1..3).prop_map(TermKind::Map),
            prop::collection::vec((a_name(), inner.clone()), 1..3).prop_map(TermKind::Fields),
            ("f_[a-z]{0,3}", many(0)).prop_map(|(text, terms)| TermKind::Call(Name { text, at: AT }, terms)),
            (schema::a_type(), inner.clone()).prop_map(|(ty, term)| match &term.kind {
                // Where names may be columns, `(name) [1]` is an element and `(name) -1` a difference.
                TermKind::List(_) if ty.arguments.is_empty() => term.kind,
                TermKind::Integer(text) | TermKind::Float(text) | TermKind::Duration(text)
                    if text.starts_with('-') && ty.arguments.is_empty() =>
                    term.kind,
                _ => TermKind::Cast(ty, Box::new(term)),
            }),
        ]
        .prop_map(kind)
    })
}

/// Arithmetic, negation and CAST on `leaf`.
fn an_expression(leaf: BoxedStrategy<Term>) -> BoxedStrategy<Term> {
    use Operator::{Add, Divide, Multiply, Remainder, Subtract};
    leaf.prop_recursive(3, 8, 2, |inner| {
        let operator = prop::sample::select(vec![Add, Subtract, Multiply, Divide, Remainder]);
        // Parentheses are a tuple of one term.
let inner = inner.prop_map(|term: Term| match term.kind {
TermKind::Arithmetic(..) | TermKind::Negate(_) => Box::new(Term { kind: TermKind::Tuple(vec![term]), at: AT }),
_ => Box::new(term),
});
        prop_oneof![
            4 => (inner.clone(), operator, inner.clone()).prop_map(|(left, op, right)| TermKind::Arithmetic(left, op, right)),
            1 => inner.clone().prop_map(TermKind::Negate),
            1 => inner.prop_map(|term| TermKind::Convert(term, Name { text: "int".to_owned(), at: AT })),
        ]
        .prop_map(|kind| Term { kind, at: AT })
    })
    .boxed()
}

fn a_part() -> impl Strategy<Value = Option<Part>> + Clone {
    prop::option::of(prop_oneof![a_term().prop_map(Part::Element), a_name().prop_map(Part::Field)])
}

fn a_table() -> impl Strategy<Value = TableName> {
    (prop::option::of(a_name()), a_name()).prop_map(|(keyspace, name)| TableName { keyspace, name })
}

fn a_comparison() -> impl Strategy<Value = Comparison> {
    use Comparison::{Eq, Ge, Gt, Le, Lt, Ne};
    prop::sample::select(vec![Eq, Ne, Lt, Le, Gt, Ge])
}

fn relations() -> impl Strategy<Value = Vec<Relation>> {
    let test = prop_oneof![
        (a_comparison(), a_term()).prop_map(|(comparison, term)| RelationTest::Compare(comparison, term)),
        prop::collection::vec(a_term(), 0..3).prop_map(RelationTest::In),
        prop::collection::vec(a_term(), 0..3).prop_map(RelationTest::NotIn),
        (any::<bool>(), any::<bool>(), a_term()).prop_map(|(is_key, is_negated, term)| RelationTest::Contains {
            is_key,
            is_negated,
            term
        }),
        (a_term(), a_comparison(), a_term())
            .prop_map(|(key, comparison, term)| RelationTest::Entry(key, comparison, term)),
        a_term().prop_map(RelationTest::Like),
    ]
    .boxed();
    prop::collection::vec((a_name(), test).prop_map(|(column, test)| Relation { column, test }), 1..3)
}

fn using() -> impl Strategy<Value = Using> {
    let time = || prop::option::weighted(0.2, a_term());
    (time(), time(), any::<bool>()).prop_map(|(timestamp, ttl, is_expiry)| Using {
        is_expiry: is_expiry && ttl.is_some(),
        timestamp,
        ttl,
    })
}

fn a_limit() -> impl Strategy<Value = Term> {
    "[1-9]{1,3}".prop_map(|digits| Term { kind: TermKind::Integer(digits), at: AT })
}

fn a_row_test() -> impl Strategy<Value = RowTest> {
    let kind = prop_oneof![
        (a_comparison(), a_term()).prop_map(|(comparison, term)| RowTestKind::Compare(comparison, term)),
        prop::collection::vec(a_term(), 0..3).prop_map(RowTestKind::In),
        a_term().prop_map(RowTestKind::Contains),
        a_term().prop_map(RowTestKind::ContainsKey),
    ];
    (a_name(), a_part(), kind).prop_map(|(column, part, kind)| {
        let is_of_whole = matches!(kind, RowTestKind::Contains(_) | RowTestKind::ContainsKey(_));
        RowTest { column, part: part.filter(|_| !is_of_whole), kind }
    })
}

fn a_row_condition() -> impl Strategy<Value = Option<RowCondition>> {
    let tests = prop::collection::vec(a_row_test(), 1..3).prop_map(RowConditionKind::Columns);
    let kind = prop_oneof![1 => Just(RowConditionKind::Exists), 3 => tests];
    prop::option::weighted(0.3, kind.prop_map(|kind| RowCondition { kind, at: AT }))
}

fn an_assignment(operand: BoxedStrategy<Operand>) -> impl Strategy<Value = Assignment> {
    let ops =
        prop::sample::select(vec![AssignmentOp::Set, AssignmentOp::Add, AssignmentOp::Subtract, AssignmentOp::Prepend]);
    (a_name(), a_part(), ops, operand).prop_map(|(column, part, op, operand)| {
        let is_term = matches!(operand, Operand::Term(_));
        let op = if part.is_some() || op == AssignmentOp::Prepend && !is_term { AssignmentOp::Set } else { op };
        Assignment { column, part, op, operand }
    })
}

/// A selector. It names no field if `has_fields` is false.
fn a_selector(has_fields: bool) -> impl Strategy<Value = Selector> {
    let term = |kind| Term { kind, at: AT };
    let column = move || a_name().prop_map(move |name| Box::new(term(TermKind::Column(name))));
    let bound = || prop::option::of(a_limit().prop_map(Box::new));
    let leaf = prop_oneof![
        a_name().prop_map(TermKind::Column),
        a_limit().prop_map(|number| number.kind),
        Just(TermKind::CountRows),
        ("max|ttl|f_", column()).prop_map(|(text, of)| TermKind::Call(Name { text, at: AT }, vec![*of])),
        (column(), a_term()).prop_map(|(of, key)| TermKind::Element(of, Box::new(key))),
        (column(), a_limit(), bound()).prop_map(|(of, low, high)| TermKind::Slice(of, Some(Box::new(low)), high)),
        (column(), a_name()).prop_map(move |(of, field)| if has_fields { TermKind::Field(of, field) } else { of.kind }),
    ];
    (an_expression(leaf.prop_map(term).boxed()), prop::option::of(a_name()))
        .prop_map(|(term, alias)| Selector { term, alias })
}

fn a_select() -> impl Strategy<Value = StatementKind> {
    let selectors = prop::collection::vec(a_selector(true), 1..3).prop_map(Selection::Columns);
    let order = prop::collection::vec((a_name(), any::<bool>()), 0..3);
    let limits = (prop::option::of(a_limit()), prop::option::of(a_limit()));
    (selectors, a_table(), relations(), order, limits, any::<[bool; 3]>()).prop_map(
        |(selection, table, relations, order_by, (limit, per_partition), [json, distinct, allow_filtering])| {
            let clauses = Clauses { json, distinct, order_by, per_partition, allow_filtering, ..Clauses::default() };
            StatementKind::Select(Select { selection, table, relations, clauses, limit, at: AT })
        },
    )
}

fn a_mutation(operand: BoxedStrategy<Operand>) -> impl Strategy<Value = Mutation> {
    let values = prop::collection::vec((a_name(), operand.clone()), 1..4);
    let insert = (a_table(), values, any::<bool>(), using()).prop_map(|(table, values, if_not_exists, using)| {
        let condition = if_not_exists.then_some(RowCondition { kind: RowConditionKind::NotExists, at: AT });
        Mutation::Insert(Insert { table, values, json: None, condition, using, at: AT })
    });
    let assignments = prop::collection::vec(an_assignment(operand), 1..3);
    let update = (a_table(), using(), assignments, relations(), a_row_condition()).prop_map(
        |(table, using, assignments, relations, condition)| {
            Mutation::Update(Update { table, using, assignments, relations, condition, at: AT })
        },
    );
    let columns = prop::collection::vec((a_name(), a_part()), 0..3);
    let delete = (columns, a_table(), using(), relations(), a_row_condition()).prop_map(
        |(columns, table, using, relations, condition)| {
            let using = Using { ttl: None, is_expiry: false, ..using };
            Mutation::Delete(Delete { columns, table, using, relations, condition, at: AT })
        },
    );
    prop_oneof![insert, update, delete]
}

fn a_statement() -> impl Strategy<Value = StatementKind> {
    let mutation = a_mutation(a_term().prop_map(Operand::Term).boxed()).prop_map(StatementKind::Mutation);
    let transaction = prop_oneof![4 => whole::a_transaction(), 1 => whole::a_control()];
    prop_oneof![a_select(), mutation, whole::a_batch(), transaction, schema::a_schema_statement()]
}

proptest! {
    #[test]
    fn a_printed_tree_parses_to_itself(kind in a_statement()) {
        let statement = Statement { kind, markers: Vec::new() };
        let printed = statement.to_string();
        let again = crate::parse(&printed).map_err(|error| TestCaseError::fail(format!("{printed}: {error}")))?;
        prop_assert_eq!(super::tests::without_positions(&again), super::tests::without_positions(&statement), "{}", printed);
    }
}
