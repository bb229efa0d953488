//! Reads arbitrary bytes as a list of ids. A rejection names a line, and accepted ids survive being written as JSON.

#![allow(unreachable_pub, reason = "tests include this file as a private module")]

use super::IdList;

pub fn read(bytes: &[u8]) -> Result<Vec<String>, (u64, String)> {
    IdList::new(bytes).map(|id| id.map(|id| id.to_string())).collect()
}

/// Checks one fuzz input, and returns whether it is a list.
pub fn run(bytes: &[u8]) -> bool {
    let lines = bytes.split(|byte| *byte == b'\n').count() as u64;
    let is_a_line = |(number, _): &(u64, String)| assert!((1..=lines).contains(number), "there is no line {number}");
    let Ok(ids) = read(bytes).inspect_err(is_a_line) else { return false };
    let again: Vec<_> = ids.iter().map(|id| serde_json::json!(id).to_string()).collect();
    assert_eq!(read(again.join("\n").as_bytes()), Ok(ids));
    true
}
