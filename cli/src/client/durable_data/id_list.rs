//! Reads a list of child ids, one on each line: all as plain text, or all as JSON strings or objects with an `id`.

use std::io::{BufRead, Read};

use process_hub_typed::ChildId;
use serde::Deserialize;

use crate::input::decode;

/// The most bytes of a line. One with a child's state may be several times as long as its record.
const LONGEST_LINE: u64 = 16 << 20;

#[derive(Deserialize)]
struct WithId {
    id: Id,
}

/// A database prints a numeric column without quotes.
#[derive(Deserialize)]
#[serde(untagged, expecting = "expected a string, or an integer of 64 bits")]
enum Id {
    Text(String),
    Signed(i64),
    Unsigned(u64),
}

/// The ids of a list. An error has the number of its line.
pub(super) struct IdList<R> {
    input: R,
    buffer: Vec<u8>,
    number: u64,
    /// Whether the first id was JSON.
    is_json: Option<bool>,
}

impl<R: BufRead> IdList<R> {
    pub(super) fn new(input: R) -> Self {
        Self { input, buffer: Vec::new(), number: 0, is_json: None }
    }

    fn read(&mut self) -> Result<Option<ChildId>, String> {
        loop {
            self.buffer.clear();
            self.number += 1;

            let read = self.input.by_ref().take(LONGEST_LINE + 1).read_until(b'\n', &mut self.buffer);
            match read.map_err(|error| error.to_string())? as u64 {
                0 => return Ok(None),
                1..=LONGEST_LINE => {}
                _ => return Err(format!("it has more than {} MiB: give one id on each line", LONGEST_LINE >> 20)),
            }

            // The decoder counts lines itself, and gets only one.
            let text =
                decode(&self.buffer).map_err(|problem| problem.to_string().replace("line 1 holds", "it holds"))?;
            if !text.trim().is_empty() {
                let text = text.trim_end();
                let is_json = text.starts_with(['"', '{']);
                if *self.is_json.get_or_insert(is_json) != is_json {
                    return Err("the list mixes plain ids and JSON: write every id as a JSON string".to_owned());
                }

                let id = if is_json { json_id(text)? } else { plain_id(text)?.to_owned() };
                return ChildId::new(id).map(Some).map_err(|error| error.to_string());
            }
        }
    }
}

impl<R: BufRead> Iterator for IdList<R> {
    type Item = Result<ChildId, (u64, String)>;

    fn next(&mut self) -> Option<Self::Item> {
        self.read().map_err(|problem| (self.number, problem)).transpose()
    }
}

fn json_id(text: &str) -> Result<String, String> {
    let id = match text.starts_with('"') {
        true => serde_json::from_str::<String>(text),
        false => serde_json::from_str::<WithId>(text).map(|object| match object.id {
            Id::Text(text) => text,
            Id::Signed(number) => number.to_string(),
            Id::Unsigned(number) => number.to_string(),
        }),
    };

    id.map_err(|error| {
        let column = error.column();
        let text = error.to_string();
        let problem = text.rsplit_once(" at line ").map_or(text.as_str(), |(problem, _)| problem);
        format!("column {column} is not JSON with an id ({problem}): write \"ID\" or {{\"id\":\"ID\"}} on one line")
    })
}

/// Refuses the lines that could be ids, but are more likely mistakes.
fn plain_id(text: &str) -> Result<&str, &'static str> {
    if text.starts_with(char::is_whitespace) {
        Err("the id begins with a space: remove it, or write every id as a JSON string")
    } else if text.contains("  {") && text.ends_with('}') {
        Err("it has values after its id: give the command that has printed it --json")
    } else if text.starts_with('[') {
        Err("it looks like a JSON array: write each id as a JSON string on a line of its own")
    } else {
        Ok(text)
    }
}
