//! The edge values of each type that a key can have. The reference knows their order and encoding only from this list.

use super::value::Value;
use cql_txn::ast::{Term, TermKind};

/// The definition of the user type in the list.
pub(crate) const POINT: &str = "point (a int, b text)";

/// The name of a type, and values in ascending order. Each is a literal and its encoding in hexadecimal digits. A `=` marks
/// another spelling of the value before it.
#[derive(PartialEq, Eq, Debug)]
pub(crate) struct Edges(pub(crate) &'static str, &'static [(&'static str, &'static str)]);

/// One of those values.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Edge {
    /// Its place in the order of its type. The spellings of one value have the same.
    pub(crate) rank: i32,
    written: &'static (&'static str, &'static str),
}

impl Edge {
    pub(crate) fn literal(self) -> &'static str {
        self.written.0.trim_start_matches('=')
    }

    pub(crate) fn encoded(self) -> Vec<u8> {
        let digits = Vec::from_iter(self.written.1.chars().filter_map(|digit| digit.to_digit(16)));
        digits.chunks(2).map(|pair| (16 * pair[0] + pair[1]) as u8).collect()
    }
}

impl Edges {
    pub(crate) fn values(&self) -> impl Iterator<Item = Edge> {
        self.1.iter().scan(0, |rank, written| {
            *rank += i32::from(!written.0.starts_with('='));
            Some(Edge { rank: *rank, written })
        })
    }

    /// The value of a listed literal; `None` for null.
    pub(crate) fn value_of(&self, term: &Term) -> Option<Value> {
        if term.kind == TermKind::Null {
            return None;
        }
        let text = spelled(term);
        Some(Value::Edge(self.values().find(|edge| edge.literal().eq_ignore_ascii_case(&text)).expect(&text)))
    }
}

/// A literal as the list writes it.
fn spelled(term: &Term) -> String {
    let all = |terms: &[Term]| Vec::from_iter(terms.iter().map(spelled)).join(", ");
    let entry = |key: &str, value| format!("{key}: {}", spelled(value));
    match &term.kind {
        TermKind::Null => "null".to_owned(),
        TermKind::Integer(text) | TermKind::Float(text) | TermKind::Uuid(text) => text.clone(),
        TermKind::Text(text) => Value::Text(text.clone()).literal(),
        TermKind::Boolean(truth) => truth.to_string(),
        TermKind::Blob(bytes) => format!("0x{}", String::from_iter(bytes.iter().map(|byte| format!("{byte:02x}")))),
        TermKind::List(terms) => format!("[{}]", all(terms)),
        TermKind::Set(terms) => format!("{{{}}}", all(terms)),
        TermKind::Tuple(terms) => format!("({})", all(terms)),
        TermKind::Map(entries) => {
            format!("{{{}}}", Vec::from_iter(entries.iter().map(|(key, value)| entry(&spelled(key), value))).join(", "))
        }
        TermKind::Fields(fields) => {
            format!("{{{}}}", Vec::from_iter(fields.iter().map(|(name, value)| entry(&name.text, value))).join(", "))
        }
        other => unreachable!("no listed literal has {other:?}"),
    }
}

/// `text` is absent, because the reference has that type.
pub(crate) static EDGES: &[Edges] = &[
    Edges("boolean", &[("false", "00"), ("true", "01")]),
    Edges("tinyint", &[("-128", "80"), ("-1", "ff"), ("0", "00"), ("127", "7f")]),
    Edges("smallint", &[("-32768", "8000"), ("-1", "ffff"), ("0", "0000"), ("256", "0100"), ("32767", "7fff")]),
    Edges(
        "int",
        &[
            ("-2147483648", "80000000"),
            ("-1", "ffffffff"),
            ("0", "00000000"),
            ("255", "000000ff"),
            ("2147483647", "7fffffff"),
        ],
    ),
    Edges(
        "bigint",
        &[
            ("-9223372036854775808", "8000000000000000"),
            ("-1", "ffffffffffffffff"),
            ("0", "0000000000000000"),
            ("9223372036854775807", "7fffffffffffffff"),
        ],
    ),
    Edges(
        "varint",
        &[
            ("-18446744073709551616", "ff0000000000000000"),
            ("-129", "ff7f"),
            ("-1", "ff"),
            ("0", "00"),
            ("128", "0080"),
            ("18446744073709551616", "010000000000000000"),
        ],
    ),
    Edges(
        "decimal",
        &[
            ("-1E+30", "ffffffe2 ff"),
            ("0", "00000000 00"),
            ("=0.00", "00000002 00"),
            ("1E-30", "0000001e 01"),
            ("1.0", "00000001 0a"),
            ("=1.00", "00000002 64"),
            ("10", "00000000 0a"),
        ],
    ),
    Edges(
        "float",
        &[
            ("-Infinity", "ff800000"),
            ("-0.0", "80000000"),
            ("0.0", "00000000"),
            ("1.4E-45", "00000001"),
            ("Infinity", "7f800000"),
            ("NaN", "7fc00000"),
        ],
    ),
    Edges(
        "double",
        &[
            ("-Infinity", "fff0000000000000"),
            ("-0.0", "8000000000000000"),
            ("0.0", "0000000000000000"),
            ("1.7976931348623157E308", "7fefffffffffffff"),
            ("NaN", "7ff8000000000000"),
        ],
    ),
    Edges("ascii", &[("''", ""), ("' '", "20"), ("'a'", "61"), ("'a''s'", "612773"), ("'~'", "7e")]),
    Edges(
        "blob",
        &[("0x", ""), ("0x00", "00"), ("0x0000", "0000"), ("0x00ff", "00ff"), ("0xff", "ff"), ("0xffff", "ffff")],
    ),
    Edges(
        "inet",
        &[
            ("'0.0.0.0'", "00000000"),
            ("'::'", "00000000000000000000000000000000"),
            ("'1.2.3.4'", "01020304"),
            ("'255.255.255.255'", "ffffffff"),
        ],
    ),
    Edges(
        "uuid",
        &[
            ("00000000-0000-0000-0000-000000000000", "00000000000000000000000000000000"),
            ("ffffffff-0000-1000-8000-000000000000", "ffffffff000010008000000000000000"),
            ("00000000-0001-1000-8000-000000000000", "00000000000110008000000000000000"),
            ("ffffffff-ffff-ffff-ffff-ffffffffffff", "ffffffffffffffffffffffffffffffff"),
        ],
    ),
    Edges(
        "timeuuid",
        &[
            ("00000000-0000-1000-8080-808080808080", "00000000000010008080808080808080"),
            ("00000000-0000-1000-7f7f-7f7f7f7f7f7f", "00000000000010007f7f7f7f7f7f7f7f"),
            ("ffffffff-0000-1000-8000-000000000000", "ffffffff000010008000000000000000"),
            ("00000000-0001-1000-8000-000000000000", "00000000000110008000000000000000"),
        ],
    ),
    Edges(
        "date",
        &[("0", "00000000"), ("'1969-12-31'", "7fffffff"), ("'1970-01-01'", "80000000"), ("4294967295", "ffffffff")],
    ),
    Edges(
        "time",
        &[
            ("'00:00:00'", "0000000000000000"),
            ("255", "00000000000000ff"),
            ("'23:59:59.999999999'", "00004e94914effff"),
        ],
    ),
    Edges(
        "timestamp",
        &[
            ("-9223372036854775808", "8000000000000000"),
            ("-1", "ffffffffffffffff"),
            ("0", "0000000000000000"),
            ("9223372036854775807", "7fffffffffffffff"),
        ],
    ),
    Edges(
        "frozen<list<int>>",
        &[
            ("[]", "00000000"),
            ("[-1]", "00000001 00000004ffffffff"),
            ("[0]", "00000001 0000000400000000"),
            ("[0, 0]", "00000002 0000000400000000 0000000400000000"),
        ],
    ),
    Edges(
        "frozen<set<text>>",
        &[
            ("{}", "00000000"),
            ("{''}", "00000001 00000000"),
            ("{'a', ''}", "00000002 00000000 0000000161"),
            ("{'a'}", "00000001 0000000161"),
        ],
    ),
    Edges(
        "frozen<map<int, text>>",
        &[
            ("{}", "00000000"),
            ("{-1: 'a'}", "00000001 00000004ffffffff 0000000161"),
            ("{0: ''}", "00000001 0000000400000000 00000000"),
        ],
    ),
    Edges(
        "tuple<int, text>",
        &[
            ("(null, null)", "ffffffff ffffffff"),
            ("(null, 'a')", "ffffffff 0000000161"),
            ("(-1, 'a')", "00000004ffffffff 0000000161"),
            ("(0, null)", "0000000400000000 ffffffff"),
            ("(0, '')", "0000000400000000 00000000"),
        ],
    ),
    Edges(
        "frozen<point>",
        &[
            ("{a: null, b: null}", "ffffffff ffffffff"),
            ("{a: null, b: 'a'}", "ffffffff 0000000161"),
            ("{a: 0, b: null}", "0000000400000000 ffffffff"),
            ("{a: 0, b: ''}", "0000000400000000 00000000"),
        ],
    ),
    Edges(
        "vector<float, 2>",
        &[
            ("[-1.0, 1.5]", "bf8000003fc00000"),
            ("[-0.0, 1.5]", "800000003fc00000"),
            ("[0.0, 0.0]", "0000000000000000"),
            ("[NaN, Infinity]", "7fc000007f800000"),
        ],
    ),
];
