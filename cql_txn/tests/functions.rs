//! Built-in functions. The expected values are those of Cassandra 6.

use crate::world::World;
use cql_txn::Class;

fn world() -> World {
    let mut world = World::new();
    world.ok("INSERT INTO accounts (id, kind, balance) VALUES (1, '2048', 1234567)");
    world
}

fn select(expression: &str) -> String {
    format!("SELECT {expression} FROM accounts WHERE id = 1")
}

#[test]
fn exact_numbers_have_powers_and_logarithms_of_32_digits() {
    let mut world = world();
    for (expression, expected) in [
        ("exp((decimal) 1.5)", "4.4816890703380648226020554601193"),
        ("exp((decimal) -1)", "0.36787944117144232159552377016146"),
        ("exp((decimal) 0.00)", "1"),
        ("exp((decimal) -100000)", "3.5629495653093731210711744187487E-43430"),
        ("exp((decimal) 1.000000000000000000000000000000000000001)", "2.718281828459045235360287471352662497760"),
        ("exp((varint) 50)", "5184705528587072464087"),
        ("log((decimal) 1.5)", "0.40546510810816438197801311546435"),
        ("log((decimal) 1e-50)", "-115.12925464970228420089957273422"),
        ("log((decimal) 1.0000000000000000001)", "9.9999999999999999995000000000000E-20"),
        ("log((decimal) 1.00)", "0"),
        ("log10((decimal) 1.5)", "0.17609125905568124208128900853062"),
        ("log10((decimal) 0.01)", "-2"),
        ("log10((varint) 1000)", "3"),
        ("log10((varint) 999)", "2"),
    ] {
        assert_eq!(world.rows_of(&select(&format!("toJson({expression})"))), [[expected]], "{expression}");
    }
}

#[test]
fn sizes_and_times_are_printed_with_a_unit() {
    let mut world = world();
    for (expression, expected) in [
        ("format_bytes(balance)", "1.18 MiB"),
        ("format_bytes(kind)", "2 KiB"),
        ("format_bytes(1024)", "1024 B"),
        ("format_bytes(1152)", "1.13 KiB"),
        ("format_bytes(balance, 'kib')", "1205.63 KiB"),
        ("format_bytes(balance, 'GiB', 'B')", "1325606222430208 B"),
        ("format_bytes((int) null)", "null"),
        ("format_time(balance)", "20.58 m"),
        ("format_time(0)", "0 ms"),
        ("format_time((timestamp) '1970-01-02Z')", "1 d"),
        ("format_time(1000)", "1 s"),
        ("format_time(1005)", "1 s"),
        ("format_time(59999)", "60 s"),
        ("format_time(balance, 'd', 'ns')", "106666588800000000000 ns"),
    ] {
        assert_eq!(world.rows_of(&select(expression)), [[expected]], "{expression}");
    }
}

#[test]
fn arguments_outside_the_domain_are_refused() {
    let mut world = world();
    for expression in [
        "log((decimal) 0)",
        "log10((varint) -1)",
        "exp((decimal) 1e10)",
        "exp((varint) 1000000)",
        &format!("log((varint) {})", "7".repeat(201)),
        "format_bytes(-1)",
        "format_bytes('x')",
        "format_bytes(1.5)",
        "format_bytes(1, 'TiB')",
        "format_time(1, null)",
    ] {
        assert_eq!(world.error(&select(expression)).class, Class::Invalid, "{expression}");
    }
}

#[test]
fn a_refused_size_or_time_is_explained() {
    let mut world = world();
    for (expression, expected) in [
        ("format_time((timestamp) -5000)", "format_time() takes no negative value, but got -5000"),
        ("format_bytes('x')", "format_bytes() takes only text that is an integer"),
        ("format_time((date) '2020-01-01')", "takes an integer, a timestamp or text"),
        ("format_time()", "check the name and the number of arguments"),
    ] {
        let message = world.error(&select(expression)).message;
        assert!(message.contains(expected), "{expression}: {message}");
    }
}

#[test]
fn a_duration_in_iso_form_can_be_negative() {
    let mut world = World::new();
    world.ok("CREATE TABLE d (k int PRIMARY KEY, v duration)");
    world.ok("INSERT INTO d (k, v) VALUES (1, -P3D)");
    assert_eq!(world.rows_of("SELECT toJson(v) FROM d WHERE k = 1"), [["\"-3d\""]]);
}

#[test]
fn a_plan_adds_floats_with_compensation() {
    let mut world = world();
    world.ok("CREATE TABLE f (k int PRIMARY KEY, l list<float>)");
    world.ok("INSERT INTO f (k, l) VALUES (1, [16777216, 1, 1])");
    let text =
        "BEGIN TRANSACTION LET a = (SELECT l FROM f WHERE k = 1); SELECT collection_sum(a.l); COMMIT TRANSACTION";
    let function = b"\x81\xaaFloatTotal\x92\xa5Float\xc2";
    let body = world.prepare(text).unwrap().bind(&[], &world.schema()).unwrap().body.bytes;
    assert!(body.windows(function.len()).any(|bytes| bytes == function), "{}", body.escape_ascii());
    assert_eq!(world.rows_of(text), [[hex::encode(16_777_218f32.to_be_bytes())]]);
}
