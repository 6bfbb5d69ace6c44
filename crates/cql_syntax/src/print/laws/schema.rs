//! Generators of random DDL statements.

use super::{AT, a_name, a_table, relations};
use crate::ast::{
    AlterTable, AlterType, Alteration, ColumnDefinition, CreateIndex, CreateKeyspace, CreateTable, CreateType,
    CreateUniqueIndex, CreateView, DropKeyspace, DropTable, IndexTarget, Name, OptionValue, PrimaryKey, Relation,
    RelationTest, StatementKind, TableOption, TypeAlteration, TypeName, ViewStatement,
};
use proptest::prelude::*;

fn names(from: usize) -> impl Strategy<Value = Vec<Name>> {
    prop::collection::vec(a_name(), from..3)
}

pub(super) fn a_type() -> impl Strategy<Value = TypeName> + Clone {
    let named = |text: &str| TypeName {
        keyspace: None,
        name: Name { text: text.to_owned(), at: AT },
        arguments: Vec::new(),
        dimension: None,
    };
    let leaf = prop_oneof![
        prop::sample::select(vec!["int", "text", "uuid", "person"]).prop_map(named),
        a_table().prop_map(|ty| TypeName {
            keyspace: ty.keyspace,
            name: ty.name,
            arguments: Vec::new(),
            dimension: None
        }),
    ];
    leaf.prop_recursive(3, 8, 3, move |inner| {
        let outer = prop::sample::select(vec!["set", "list", "map", "tuple", "frozen"]);
        (outer, prop::collection::vec(inner, 1..3))
            .prop_map(move |(text, arguments)| TypeName { arguments, ..named(text) })
    })
    .boxed()
}

fn a_column() -> impl Strategy<Value = ColumnDefinition> {
    (a_name(), a_type(), any::<bool>(), any::<bool>()).prop_map(|(name, type_name, is_static, is_primary_key)| {
        ColumnDefinition { name, type_name, is_static, is_primary_key, constraints: Vec::new(), default: None }
    })
}

fn options(from: usize) -> impl Strategy<Value = Vec<TableOption>> {
    let text = || "[a-zA-Z'0-9 .]{0,5}";
    let value = prop_oneof![
        text().prop_map(OptionValue::Scalar),
        prop::collection::vec((text(), text()), 0..3).prop_map(OptionValue::Map),
    ];
    prop::collection::vec((a_name(), value).prop_map(|(name, value)| TableOption { name, value }), from..3)
}

fn a_new_table() -> impl Strategy<Value = CreateTable> {
    let key = (names(1), names(0)).prop_map(|(partition, clustering)| PrimaryKey { partition, clustering });
    let order = prop::collection::vec((a_name(), any::<bool>()), 0..3);
    let columns = prop::collection::vec(a_column(), 1..4);
    (a_table(), any::<bool>(), columns, prop::option::of(key), order, options(0)).prop_map(
        |(table, if_not_exists, columns, primary_key, clustering_order, options)| CreateTable {
            table,
            if_not_exists,
            columns,
            primary_key,
            clustering_order,
            options,
        },
    )
}

fn a_new_view() -> impl Strategy<Value = CreateView> {
    let table = a_new_table().prop_filter("a view has a primary key", |table| table.primary_key.is_some());
    (table, prop::option::of(names(1)), a_table(), relations(), names(0)).prop_map(
        |(table, columns, base, mut relations, not_null)| {
            relations.extend(not_null.into_iter().map(|column| Relation { column, test: RelationTest::NotNull }));
            CreateView { view: CreateTable { columns: Vec::new(), ..table }, columns, base, relations }
        },
    )
}

fn an_alteration() -> impl Strategy<Value = Alteration> {
    prop_oneof![
        (any::<bool>(), prop::collection::vec(a_column(), 1..3), any::<bool>())
            .prop_map(|(if_not_exists, columns, skips_rows)| Alteration::Add { if_not_exists, columns, skips_rows }),
        (a_name(), a_name()).prop_map(|(from, to)| Alteration::Column(from, crate::ast::ColumnAlteration::Rename(to))),
        (a_name(), a_type())
            .prop_map(|(column, ty)| Alteration::Column(column, crate::ast::ColumnAlteration::Type(ty))),
        a_name().prop_map(Alteration::RenameTo),
        (any::<bool>(), names(1), any::<Option<i64>>()).prop_map(|(if_exists, columns, timestamp)| Alteration::Drop {
            if_exists,
            columns,
            timestamp
        }),
        (any::<bool>(), prop::collection::vec((a_name(), a_name()), 1..3))
            .prop_map(|(if_exists, columns)| Alteration::Rename { if_exists, columns }),
        options(1).prop_map(Alteration::With),
    ]
}

fn a_type_alteration() -> impl Strategy<Value = StatementKind> {
    let change = prop_oneof![
        (any::<bool>(), (a_name(), a_type()))
            .prop_map(|(if_not_exists, field)| TypeAlteration::Add { if_not_exists, field }),
        (any::<bool>(), prop::collection::vec((a_name(), a_name()), 1..3))
            .prop_map(|(if_exists, fields)| TypeAlteration::Rename { if_exists, fields }),
    ];
    (a_table(), any::<bool>(), change)
        .prop_map(|(name, if_exists, change)| StatementKind::AlterType(AlterType { name, if_exists, change }))
}

fn an_index() -> impl Strategy<Value = CreateIndex> {
    use IndexTarget::{Entries, Full, Keys, Values};
    let target = prop::option::of(prop::sample::select(vec![Keys, Values, Entries, Full]));
    (prop::option::of(a_name()), any::<[bool; 2]>(), a_table(), a_name(), target).prop_map(
        |(name, [if_not_exists, is_attached], table, column, target)| {
            let class = is_attached.then(|| "sai".to_owned());
            CreateIndex { name, if_not_exists, table, column, target, class, options: Vec::new() }
        },
    )
}

fn a_unique_index() -> impl Strategy<Value = CreateUniqueIndex> {
    let columns = prop::collection::vec((a_name(), any::<bool>()), 1..3);
    (an_index(), columns, relations(), names(0)).prop_map(|(index, columns, mut relations, nulls)| {
        relations.extend(nulls.into_iter().map(|column| Relation { column, test: RelationTest::IsNull }));
        let CreateIndex { name, if_not_exists, table, options, .. } = index;
        CreateUniqueIndex { name, if_not_exists, table, columns, relations, options }
    })
}

pub(super) fn a_schema_statement() -> impl Strategy<Value = StatementKind> {
    let fields = prop::collection::vec((a_name(), a_type()), 1..3);
    let dropped = || (a_table(), any::<bool>()).prop_map(|(table, if_exists)| DropTable { table, if_exists });
    prop_oneof![
        a_name().prop_map(StatementKind::Use),
        (a_name(), any::<bool>(), options(0)).prop_map(|(name, if_not_exists, options)| {
            StatementKind::CreateKeyspace(CreateKeyspace { name, if_not_exists, options })
        }),
        (a_name(), any::<bool>())
            .prop_map(|(name, if_exists)| StatementKind::DropKeyspace(DropKeyspace { name, if_exists })),
        a_new_table().prop_map(StatementKind::CreateTable).boxed(),
        dropped().prop_map(StatementKind::DropTable),
        dropped().prop_map(StatementKind::DropType),
        dropped().prop_map(StatementKind::DropIndex),
        an_index().prop_map(StatementKind::CreateIndex).boxed(),
        a_unique_index().prop_map(StatementKind::CreateUniqueIndex).boxed(),
        a_new_view().prop_map(|create| StatementKind::View(ViewStatement::Create(Box::new(create)))).boxed(),
        (dropped(), options(1)).prop_map(|(view, options)| StatementKind::View(ViewStatement::Alter(view, options))),
        dropped().prop_map(|view| StatementKind::View(ViewStatement::Drop(view))),
        a_type_alteration().boxed(),
        (a_table(), any::<bool>(), an_alteration().boxed())
            .prop_map(|(table, if_exists, change)| StatementKind::AlterTable(AlterTable { table, if_exists, change })),
        a_table().prop_map(StatementKind::Truncate),
        (a_table(), any::<bool>(), fields).prop_map(|(name, if_not_exists, fields)| StatementKind::CreateType(
            CreateType { name, if_not_exists, fields }
        )),
    ]
    // Unboxed, the generator's state overflows the stack of a debug build.
    .boxed()
}
