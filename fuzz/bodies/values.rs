//! Reads arbitrary bytes as an encoded value of a child, such as its state, in any encoding. Reading must not panic,
//! loop or overflow the stack. A value that was read must round-trip through each encoding that can write it.

use std::collections::BTreeMap;

use bytes::Bytes;
use process_hub::{Encoding, State};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
enum Tree {
    Leaf,
    Numbers(u8, i8, u64, i64, f32, f64),
    Fields { text: String, letter: char, flag: Option<bool>, blob: Bytes },
    List(Vec<Tree>),
    Map(BTreeMap<i32, Tree>),
    Link(Option<Box<Tree>>),
    Array(Vec<u8>),
}

/// Checks one fuzz input.
pub(crate) fn run(bytes: &[u8]) {
    let Ok(state) = State::from_bytes(bytes.to_vec()) else { return };
    let _ = state.read::<serde_json::Value>();
    let Ok(tree) = state.read::<Tree>() else { return };
    // Compare values by their encoded bytes, because a NaN is not equal to itself.
    let plain = |tree: &Tree| State::encoded(tree, Encoding::Bincode).expect("bincode writes any tree");
    for state in [State::of(&tree).ok(), Some(plain(&tree))].into_iter().flatten() {
        match state.read::<Tree>() {
            Ok(read) => assert_eq!(plain(&read), plain(&tree)),
            // Reading may still hit the nesting limit, because the encodings use different amounts of stack per level.
            Err(error) => assert!(error.as_str().contains("nested") && state.bytes().len() > 128, "{error}"),
        }
    }
}
