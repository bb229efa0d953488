use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::id_list::IdList;

#[path = "../../../../fuzz/bodies/id_list.rs"]
mod body;

#[test]
fn lists_are_read_as_people_and_programs_write_them() {
    for list in [
        "a b\né",
        "a b  \né\t \r\n",
        "\u{feff}a b\r\n\r\n \t\r\né\r\n\r\n",
        "\"a b\"\n\"\\u00e9\"\n",
        "{\"id\":\"a b\",\"state\":{\"id\":\"x\"}}\r\n\"é\" \r\n",
    ] {
        assert_eq!(body::read(list.as_bytes()), Ok(vec!["a b".to_owned(), "é".to_owned()]), "{list:?}");
    }
}

#[test]
fn a_bad_line_is_named() {
    let utf_16 = Vec::from_iter("a\n".encode_utf16().flat_map(u16::to_le_bytes));
    let long = vec![b'a'; 257];
    let lists: [(&[u8], u64, &str); 12] = [
        (&utf_16, 1, "not UTF-8"),
        (&long, 1, "at most 256 bytes"),
        (b"a\n\ncaf\xe9\n", 3, "it holds bytes that are not UTF-8"),
        (b"\"a\"\n\"b\\nc\"\n", 2, "control characters"),
        (b"a\rb\r", 1, "control characters"),
        (b"a\n b\n", 2, "space"),
        (b"a\n\"b\"\n", 2, "mixes"),
        (b"a  {\"n\":1}\n", 1, "--json"),
        (b"[\"a\",\"b\"]", 1, "array"),
        (b"{\"id\":7.5}", 1, "expected a string"),
        (b"{\"name\":\"a\"}", 1, "missing field `id`"),
        (b"\"a\"\n\"b", 2, "column 2"),
    ];

    for (list, line, words) in lists {
        let (number, problem) = body::read(list).unwrap_err();
        assert!(number == line && problem.contains(words), "{list:?}: line {number}: {problem}");
    }
}

#[test]
fn mutated_lists_are_read_or_rejected() {
    let mut random = ChaCha8Rng::seed_from_u64(1);
    let accepted = (0..1_000).filter(|_| {
        let mut bytes = b"{\"id\":\"acme:1\"}\r\n\"acme:2\"\n".to_vec();
        let at = random.random_range(0..bytes.len());
        bytes[at] = random.random();
        body::run(&bytes)
    });
    assert!((50..900).contains(&accepted.count()));
}
