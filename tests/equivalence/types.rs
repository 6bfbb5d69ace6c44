//! Every type, with its edge values as literals. Neighbours in a list are close or equal in the type's order.

use cql_value::{Type, UserType};
use std::sync::LazyLock;

/// The user type that every keyspace has.
pub(super) const POINT: &str = "point (x int, y text)";

/// A type that fits into one cell.
pub(super) struct Domain {
    pub(super) ty: Type,
    /// The type as DDL writes it.
    pub(super) name: String,
    pub(super) literals: Vec<String>,
}

impl Domain {
    fn new(ty: Type, literals: &[&str]) -> Self {
        let literals = literals.iter().map(|literal| (*literal).to_owned()).collect();
        Self { name: ty.declaration(), ty, literals }
    }

    /// Whether it can be a key, an element of a set, or a bound.
    pub(super) fn is_ordered(&self) -> bool {
        !self.ty.has_duration()
    }

    pub(super) fn int() -> &'static Self {
        DOMAINS.iter().find(|domain| domain.ty == Type::Int).expect("int is a type")
    }

    pub(super) fn text() -> &'static Self {
        DOMAINS.iter().find(|domain| domain.ty == Type::Text).expect("text is a type")
    }
}

pub(super) fn point() -> Type {
    let fields = vec![("x".to_owned(), Type::Int), ("y".to_owned(), Type::Text)];
    Type::User(std::sync::Arc::new(UserType { keyspace: String::new(), name: "point".to_owned(), fields }))
}

pub(super) static DOMAINS: LazyLock<Vec<Domain>> =
    LazyLock::new(|| [numbers(), strings(), times(), composites()].into_iter().flatten().collect());

fn numbers() -> Vec<Domain> {
    let huge = "170141183460469231731687303715884105728";
    let double_max = "1.7976931348623157E308";
    vec![
        Domain::new(Type::Boolean, &["false", "true"]),
        Domain::new(Type::TinyInt, &["-128", "-1", "0", "1", "127"]),
        Domain::new(Type::SmallInt, &["-32768", "-1", "0", "255", "256", "32767"]),
        Domain::new(Type::Int, &["-2147483648", "-1", "0", "1", "255", "256", "2147483647"]),
        Domain::new(Type::BigInt, &["-9223372036854775808", "-1", "0", "255", "256", "9223372036854775807"]),
        Domain::new(Type::VarInt, &[&format!("-{huge}"), "-129", "-128", "-1", "0", "127", "128", "255", huge]),
        Domain::new(
            Type::Decimal,
            &["-1E+30", "-1.5", "0", "0.00", "1E-30", "1", "1.0", "1.00", "10", &format!("{huge}.5")],
        ),
        Domain::new(Type::Float, &["-Infinity", "-1.5", "-0.0", "0.0", "1.4E-45", "3.4028235E38", "Infinity", "NaN"]),
        Domain::new(Type::Double, &["-Infinity", "-1.5", "-0.0", "0.0", "4.9E-324", double_max, "Infinity", "NaN"]),
    ]
}

fn strings() -> Vec<Domain> {
    // An index keeps only the first 256 bytes of a value.
    let long_texts = ["a", "b"].map(|last| format!("'{}{last}'", "x".repeat(256)));
    let all_ones = "'ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff'";
    vec![
        Domain::new(Type::Ascii, &["''", "' '", "'A'", "'a'", "'a\"\\'", "'it''s'", "'~'"]),
        Domain::new(
            Type::Text,
            &["''", "'a'", "blob_as_text(0x6100)", "'ab'", "'null'", &long_texts[0], &long_texts[1], "'é'", "'😀'"],
        ),
        Domain::new(Type::Blob, &["0x", "0x00", "0x0000", "0x0001", "0x00ff", "0x01", "0xfe", "0xff", "0xffff"]),
        Domain::new(Type::Inet, &["'0.0.0.0'", "'::'", "'::ffff:1.2.3.4'", "'1.2.3.4'", "'255.255.255.255'", all_ones]),
        Domain::new(
            Type::Uuid,
            &[
                "00000000-0000-0000-0000-000000000000",
                "ffffffff-0000-1000-8000-000000000000",
                "00000000-0001-1000-8000-000000000000",
                "00000000-0000-4000-8000-0000000000ff",
                "ffffffff-ffff-ffff-ffff-ffffffffffff",
            ],
        ),
    ]
}

fn times() -> Vec<Domain> {
    vec![
        Domain::new(Type::Date, &["0", "'0001-01-01'", "'1969-12-31'", "'1970-01-01'", "'2024-02-29'", "4294967295"]),
        Domain::new(Type::Time, &["'00:00:00'", "'00:00:00.000000001'", "255", "'23:59:59.999999999'"]),
        Domain::new(
            Type::Timestamp,
            &["-9223372036854775808", "-1", "0", "255", "'2024-02-29 23:59:59.999'", "9223372036854775807"],
        ),
        Domain::new(
            Type::TimeUuid.with_v2_order(),
            &[
                "00000000-0000-1000-8080-808080808080",
                "00000000-0000-1000-0000-000000000000",
                "00000000-0000-1000-7f7f-7f7f7f7f7f7f",
                "ffffffff-0000-1000-8000-000000000000",
                "00000000-0001-1000-8000-000000000000",
                "ffffffff-ffff-1fff-7f7f-7f7f7f7f7f7f",
            ],
        ),
        Domain::new(Type::Duration, &["-1d", "0s", "1ns", "24h", "1d", "1y2mo3d4h5ns", "2147483647mo"]),
    ]
}

fn composites() -> Vec<Domain> {
    let frozen = |ty| Type::Frozen(Box::new(ty));
    vec![
        Domain::new(frozen(Type::List(Box::new(Type::Int))), &["[]", "[-1]", "[0]", "[0, 0]", "[2147483647, 1]"]),
        Domain::new(frozen(Type::Set(Box::new(Type::Text))), &["{}", "{''}", "{'a', ''}", "{'a'}", "{'b'}"]),
        Domain::new(
            frozen(Type::Map(Box::new((Type::Int, Type::Text)))),
            &["{}", "{1: 'b', -1: 'a'}", "{0: ''}", "{0: 'a'}"],
        ),
        Domain::new(
            Type::Tuple(vec![Type::Int, Type::Text]),
            &["(null, null)", "(null, 'a')", "(-1, 'a')", "(0, null)", "(0, '')"],
        ),
        Domain::new(frozen(point()), &["{x: null, y: null}", "{y: 'a'}", "{x: 0}", "{x: 0, y: ''}"]),
        Domain::new(
            Type::Vector(Box::new(Type::Float), 2),
            &["[-1.0, 3.4028235E38]", "[-0.0, 1.5]", "[0.0, 0.0]", "[NaN, Infinity]"],
        ),
    ]
}
