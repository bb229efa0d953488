//! Reads arbitrary bytes as an encoded value of a child, such as its state, in any encoding. Reading must not panic,
//! loop or overflow the stack. A value that was read must round-trip through each encoding that can write it.

#![allow(unreachable_pub, reason = "tests include this file as a private module")]

use std::collections::BTreeMap;

use bytes::Bytes;
use process_hub_codec::__private::parameters::{self, Parameter, Signature, Style};
use process_hub_codec::{decode_state, encode_bincode, encode_state};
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

/// Reads nearly any map, so that the input reaches the search for unknown fields.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Sparse {
    #[serde(alias = "a")]
    items: Vec<Sparse>,
    #[serde(rename = "b", skip_serializing_if = "Option::is_none")]
    link: Option<Box<Sparse>>,
}

const PARAMETERS: &[Parameter] = &[Parameter::of::<Vec<u8>>("text"), Parameter::of::<Option<Tree>>("flag")];

/// Lets each layout of arguments read the bytes, as those of `start` and as a message.
fn read_as_arguments(bytes: &[u8]) {
    for names in [&[][..], &["Leaf", "Numbers", "Fields", "List", "Map"]] {
        for style in [Style::Usual, Style::Fields, Style::Tuple] {
            for count in 0..=PARAMETERS.len() {
                let signature = Signature { names, style, parameters: &PARAMETERS[..count] };
                let _ = parameters::decode::<Tree>(bytes, &[signature]);
            }
        }
    }
}

/// Checks one fuzz input.
pub fn run(bytes: &[u8]) {
    read_as_arguments(bytes);
    let _ = decode_state::<serde_json::Value>(bytes);
    let _ = decode_state::<Sparse>(bytes);
    let Ok(tree) = decode_state::<Tree>(bytes) else { return };

    // Compare values by their encoded bytes, because a NaN is not equal to itself.
    let plain = |tree: &Tree| encode_bincode(tree, usize::MAX).expect("bincode writes any tree");
    for state in [encode_state(&tree).ok(), Some(plain(&tree))].into_iter().flatten() {
        match decode_state::<Tree>(&state) {
            Ok(read) => assert_eq!(plain(&read), plain(&tree)),
            // Reading may still hit the nesting limit, because the encodings use different amounts of stack per level.
            Err(error) => assert!(error.to_string().contains("nested") && state.len() > 128, "{error}"),
        }
    }
}
