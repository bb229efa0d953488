//! Compares the examples of `docs/internals/values.md` with the code.

use super::*;

pub(super) const PAGE: &str = include_str!("../../../../docs/internals/values.md");

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Point {
    x: u8,
    y: u8,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Shape {
    Dot,
    Circle(u8),
    Line(u8, u8),
    Square { side: u8 },
}

/// A cell of a table, with the bar that ends it.
pub(super) fn cell(bytes: &[u8]) -> String {
    let hex = Vec::from_iter(bytes.iter().map(|byte| format!("{byte:02x}"))).join(" ");
    if bytes.is_empty() { " |".to_owned() } else { format!(" `{hex}` |") }
}

#[test]
fn the_table_of_values_is_true() {
    macro_rules! rows {
        ($($value:expr),* $(,)?) => {[$({
            round_trip($value);
            reads_bincode($value);
            format!("| `{}` |{}{}", stringify!($value), cell(&named(&$value)[PACK_PREFIX.len()..]), cell(&plain(&$value)))
        }),*]};
    }

    let rows = rows![
        (),
        true,
        200_u8,
        -3_i8,
        10_i64,
        -25_i64,
        300_u32,
        70_000_u64,
        1.5_f32,
        'a',
        String::from("hi"),
        Bytes::from("hi"),
        vec![1_u8, 2],
        (1_u8, true),
        BTreeMap::from([(1_u8, true)]),
        None::<u8>,
        Some(7_u8),
        Point { x: 1, y: 2 },
        Shape::Dot,
        Shape::Circle(5),
        Shape::Line(5, 6),
        Shape::Square { side: 5 },
        Err::<u8, u8>(1),
        Some(None::<u8>),
        1_u128 << 64,
    ];

    let table = PAGE
        .lines()
        .skip_while(|line| *line != "| value | MessagePack | bincode |")
        .skip(2);
    assert_eq!(Vec::from_iter(table.take_while(|line| !line.is_empty())), rows);
}

#[test]
fn the_prefixes_and_the_denser_forms_are_true() {
    let shown = |bytes: &[u8]| assert!(PAGE.contains(&cell(bytes)), "the page lacks{}", cell(bytes));
    let dense = dense(&(Point { x: 1, y: 2 }, Shape::Dot));
    let sealed = sealed(&Point { x: 1, y: 2 }).unwrap();
    for bytes in [&dense[..7], &sealed[..6], &dense[PACK_PREFIX.len()..], &sealed[PACK_PREFIX.len()..]] {
        shown(bytes);
    }

    let words = "struct x y u8 u8 end";
    let fingerprint = words
        .split(' ')
        .fold(0, |seed, word| xxhash_rust::xxh3::xxh3_64_with_seed(word.as_bytes(), seed));
    assert!(PAGE.contains(words) && sealed[6..14] == fingerprint.to_be_bytes());
}
