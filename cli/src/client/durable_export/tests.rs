use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::format;

#[path = "../../../../fuzz/bodies/durable_export.rs"]
mod body;

const EXPORT: &[u8] = include_bytes!("../../../tests/data/durable-export-1.jsonl");
const BACKUP: &[u8] = include_bytes!("../../../tests/data/durable-export-2.jsonl");

#[test]
fn truncated_exports_are_rejected() {
    for export in [EXPORT, BACKUP] {
        for len in 0..=export.len() {
            assert_eq!(body::run(&export[..len]), len >= export.trim_ascii_end().len(), "{len} bytes");
        }
    }
}

#[test]
fn mutated_exports_are_read_or_rejected() {
    let mut random = ChaCha8Rng::seed_from_u64(1);
    let accepted = (0..1_000).filter(|_| {
        let mut bytes = EXPORT.repeat(2);
        bytes[random.random_range(0..2 * EXPORT.len())] = random.random();
        body::run(&bytes)
    });
    assert!((100..900).contains(&accepted.count()));
}

#[test]
fn a_file_that_is_no_text_is_explained() {
    let problem = |bytes: &[u8]| {
        format::read(bytes, |_, _, _| Ok(()), |number, problem, hint| format!("{number}: {problem}; {hint}"))
            .unwrap_err()
    };
    assert_eq!(problem(b"\x1f\x8b\x08\0"), "1: it is compressed; unpack it first, with `gunzip`");
    assert!(problem(b"\n\ncaf\xe9\n").starts_with("3: it holds bytes that are not UTF-8"));
}

#[test]
fn a_snapshot_that_breaks_off_is_no_backup() {
    let page = r#"{"page":{"kind":"k","page":{"records":[{"id":"a","record":""}],"digest":"","next":null}}}"#;
    let stream = format!(":\n\ndata: {page}\n\ndata: \"end\"");
    for len in 0..=stream.len() {
        let received = super::backup::receive(&stream.as_bytes()[..len], &mut |_, _| Ok(()));
        assert_eq!(received.is_ok(), len == stream.len(), "{len} bytes");
    }
}

#[test]
fn a_backup_that_names_its_store_is_kept_from_one_that_names_none() {
    let path = |name: &str| std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data").join(name);
    let named = path("durable-export-2-store.jsonl");
    let unnamed = path("durable-export-2.jsonl");
    assert!(body::run(&std::fs::read(&named).unwrap()));
    assert_eq!(super::backup::loss(&named, &unnamed), Some("the new backup is of another store"));

    for earlier in [named.clone(), unnamed, path("store-that-is-absent"), path("../../Cargo.toml")] {
        assert_eq!(super::backup::loss(&earlier, &named), None, "{earlier:?}");
    }
}
