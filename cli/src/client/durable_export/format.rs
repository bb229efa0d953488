//! The format of an export of durable children.
//!
//! An export is JSON lines: `{"durable_export":2}`, then `{"kind":…,"id":…,"record":…}` for each child, and last
//! `{"records":COUNT}`. The last line shows that the export is whole. That of a backup also has `"backup_of":HUB` and
//! `"store":IDENTITY`, `"omitted":COUNT` if children could not be read, and `"settings"` if an operator has made any.
//!
//! In format 2 a child with rows has one line or more. Format 1 has no such children, and is only read.

use std::io::{BufRead, BufReader, Read};

use serde::{Deserialize, Serialize};

use crate::input;

pub(super) const FORMAT: u64 = 2;
/// The longest accepted line of an import, in bytes. This is more than the largest record takes in Base64.
const LONGEST_LINE: u64 = 16 << 20;
/// The first bytes of a file from gzip.
const GZIP: &[u8] = b"\x1f\x8b";

#[derive(Deserialize, Serialize)]
#[serde(untagged, deny_unknown_fields)]
pub(super) enum Line {
    Begin { durable_export: u64 },
    Record { kind: String, id: String, record: String },
    End(Ending),
}

#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Ending {
    pub(super) records: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) backup_of: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) store: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) omitted: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) settings: Option<serde_json::Value>,
}

/// Passes the kind, id and record of each child to `take`. `error` gets a line's number, its problem and a hint. Returns
/// the last line if the source is exactly one export or backup.
pub(super) fn read<E>(
    source: impl Read,
    mut take: impl FnMut(String, String, String) -> Result<(), E>,
    error: impl Fn(u64, String, &str) -> E,
) -> Result<Option<Ending>, E> {
    let mut source = BufReader::new(source);
    let mut bytes = Vec::new();
    // `open` counts the records of the current export, and is `None` between exports. One file may hold several
    // exports.
    let mut open = None;
    let mut ends = Vec::new();
    for number in 1_u64.. {
        let bad =
            |problem| error(number, problem, "give the unchanged output of `process-hub durable export` or `backup`");
        bytes.clear();

        let bytes_read = source
            .by_ref()
            .take(LONGEST_LINE)
            .read_until(b'\n', &mut bytes)
            .map_err(|error| bad(error.to_string()))?;
        match bytes_read {
            0 if open.is_some() || ends.is_empty() => return Err(bad("the export ends too early".to_owned())),
            0 => break,
            len if len as u64 == LONGEST_LINE => {
                return Err(bad(format!("it has more than {} MiB", LONGEST_LINE >> 20)));
            }
            _ => {}
        }

        if bytes.starts_with(GZIP) {
            return Err(error(number, "it is compressed".to_owned(), "unpack it first, with `gunzip`"));
        }

        // The decoder sees one line, so its own count of lines would mislead.
        let text = input::decode(&bytes)
            .map_err(|problem| bad(problem.to_string().replace("line 1 ", "it ")))?
            .trim();
        if text.is_empty() {
            continue;
        }

        let entry =
            serde_json::from_str(text).map_err(|_| bad("it is no line of an export of durable children".to_owned()))?;
        open = match (entry, open) {
            (Line::Begin { durable_export: 1..=FORMAT }, None) => Some(0),
            (Line::Begin { durable_export: format }, None) => {
                let problem = format!("the export has format {format}, and this release reads {FORMAT}");
                return Err(error(number, problem, "upgrade this program"));
            }
            (Line::Record { kind, .. }, _) if kind.is_empty() => return Err(bad("its kind is empty".to_owned())),
            (Line::Record { kind, id, record }, Some(count)) => take(kind, id, record).map(|()| Some(count + 1))?,
            (Line::End(ending), Some(count)) if ending.records == count => {
                ends.push(ending);
                None
            }
            (Line::End(Ending { records, .. }), Some(count)) => {
                let problem = format!("the export had {records} records, and has {count}");
                return Err(error(number, problem, "if you removed some, correct that number"));
            }
            (Line::Begin { .. }, Some(_)) => return Err(bad("the export before this line ends too early".to_owned())),
            (_, None) => return Err(bad("the export lacks its first line".to_owned())),
        };
    }

    Ok(ends.pop().filter(|_| ends.is_empty()))
}
