//! Reads arbitrary bytes as an export of durable children. A rejection names a line. An accepted export survives being
//! written again, and is rejected once it lacks any line. The target `durable_record` covers the records themselves.

#![allow(unreachable_pub, reason = "tests include this file as a private module")]

use super::format::{self, Ending, FORMAT, Line};

/// The kind, id and record of each child, or the number of the rejected line.
fn read(bytes: &[u8]) -> Result<Vec<[String; 3]>, u64> {
    let mut children = Vec::new();
    let take = |kind, id, record| {
        children.push([kind, id, record]);
        Ok(())
    };
    format::read(bytes, take, |number, _, _| number).map(|_| children)
}

/// Checks one fuzz input, and returns whether it is an export.
pub fn run(bytes: &[u8]) -> bool {
    let lines: Vec<_> = bytes.split_inclusive(|byte| *byte == b'\n').collect();
    let is_a_line = |number: &u64| assert!((1..=lines.len() as u64 + 1).contains(number), "there is no line {number}");
    let Ok(children) = read(bytes).inspect_err(is_a_line) else { return false };

    for lost in (0..lines.len()).filter(|at| lines[*at].contains(&b'{')) {
        let rest = [lines[..lost].concat(), lines[lost + 1..].concat()].concat();
        assert!(read(&rest).is_err(), "the loss of line {} goes unnoticed", lost + 1);
    }

    let mut again = vec![Line::Begin { durable_export: FORMAT }];
    again.extend(
        children
            .iter()
            .cloned()
            .map(|[kind, id, record]| Line::Record { kind, id, record }),
    );
    again.push(Line::End(Ending { records: children.len() as u64, ..Ending::default() }));

    let text: String = again
        .iter()
        .map(|line| serde_json::to_string(line).expect("a line is JSON") + "\n")
        .collect();
    assert_eq!(read(text.as_bytes()), Ok(children));

    true
}
