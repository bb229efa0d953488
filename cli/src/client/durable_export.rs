//! `process-hub durable export` and `import`. Both stream, so the size of an export is not limited by memory.
//!
//! An export is JSON lines: `{"durable_export":1}`, then `{"kind":…,"id":…,"record":…}` for each child, and last
//! `{"records":COUNT}`. The last line shows that the export is whole.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;

use serde::{Deserialize, Serialize};
use serde_json::json;

use super::durable::{WAIT, kinds};
use super::http::segment;
use super::{At, at};
use crate::api::durable::{ImportedRow, RecordRow, RecordsRow};
use crate::args::HubArgs;
use crate::failure::{Failure, Outcome};
use crate::input;
use crate::output::{is_closed, line, warn};

const FORMAT: u64 = 1;
/// The longest accepted line of an import, in bytes. This is more than the largest record takes in Base64.
const LONGEST_LINE: u64 = 4 << 20;
/// An import sends a batch once it has `BATCH_BYTES` bytes or `BATCH_LEN` records.
const BATCH_BYTES: usize = 4 << 20;
const BATCH_LEN: usize = 512;

#[derive(Deserialize, Serialize)]
#[serde(untagged, deny_unknown_fields)]
enum Line {
    Begin { durable_export: u64 },
    Record { kind: String, id: String, record: String },
    End { records: u64 },
}

pub(super) fn export(hub: &At, kind: Option<&str>) -> Outcome {
    let kinds = kind.map_or_else(|| kinds(hub), |kind| Ok(vec![kind.to_owned()]))?;
    let print = |entry: Line| serde_json::to_string(&entry).map(line).map_err(Failure::failed);
    print(Line::Begin { durable_export: FORMAT })?;
    let mut records = 0;
    for kind in kinds {
        let mut from = Some(String::new());
        while let Some(after) = from.filter(|_| !is_closed()) {
            let page = hub.get::<RecordsRow>(&format!("/durable/{}?records=true{after}", segment(&kind)));
            let page = page.map_err(|failure| failure.after("the export is incomplete"))?;
            for RecordRow { id, record } in page.records {
                print(Line::Record { kind: kind.clone(), id, record })?;
                records += 1;
            }
            from = page.next.map(|id| format!("&after={}", segment(&id)));
        }
    }
    print(Line::End { records })
}

pub(super) fn import(args: &HubArgs, path: &Path, replace: bool) -> Outcome {
    let open = || File::open(path).map_err(|error| Failure::usage(format!("cannot read {}: {error}", path.display())));
    // Validate a regular file completely before importing anything. A pipe cannot be validated first, because it can be
    // read only once.
    if path != Path::new("-") && path.is_file() {
        read(path, open()?, |_, _| Ok(())).map_err(|failure| failure.after("nothing was imported"))?;
    }
    let mut importer = Importer {
        hub: at(args)?,
        replace,
        kind: String::new(),
        batch: RecordsRow::default(),
        bytes: 0,
        written: 0,
        kept: 0,
    };
    let source: Box<dyn Read> = if path == Path::new("-") { Box::new(io::stdin()) } else { Box::new(open()?) };
    let outcome = read(path, source, |kind, row| importer.add(kind, row)).and_then(|()| importer.send());
    let Importer { written, kept, .. } = importer;
    outcome.map_err(|failure| failure.after(format_args!("the import stopped after {written} children")))?;
    line(if args.client.json {
        json!({"imported": written, "existed": kept}).to_string()
    } else {
        format!("{written} imported, {kept} existed")
    });
    if kept > 0 && replace {
        warn(format_args!("{kept} children were called during the import, and were not replaced: import again"));
    }
    Ok(())
}

/// Passes each record of an export to `take`, with its kind.
fn read(path: &Path, source: impl Read, mut take: impl FnMut(String, RecordRow) -> Outcome) -> Outcome {
    let (mut source, mut bytes) = (BufReader::new(source), Vec::new());
    // `open` counts the records of the current export, and is `None` between exports. One file may hold several
    // exports.
    let (mut open, mut is_empty) = (None, true);
    for number in 1_u64.. {
        let bad = |problem: String| {
            Failure::usage(format!("{}, line {number}: {problem}", input::name(path)))
                .hint("give the unchanged output of `process-hub durable export`")
        };
        bytes.clear();
        match source
            .by_ref()
            .take(LONGEST_LINE)
            .read_until(b'\n', &mut bytes)
            .map_err(|error| bad(error.to_string()))?
        {
            0 if open.is_some() || is_empty => return Err(bad("the export ends too early".to_owned())),
            0 => break,
            len if len as u64 == LONGEST_LINE => {
                return Err(bad(format!("it has more than {} MiB", LONGEST_LINE >> 20)));
            }
            _ => {}
        }
        let text = input::decode(&bytes).map_err(|problem| bad(problem.to_string()))?.trim();
        if text.is_empty() {
            continue;
        }
        let entry =
            serde_json::from_str(text).map_err(|_| bad("it is no line of an export of durable children".to_owned()))?;
        is_empty = false;
        open = match (entry, open) {
            (Line::Begin { durable_export: FORMAT }, None) => Some(0),
            (Line::Begin { durable_export: format }, None) => {
                return Err(bad(format!("the export has format {format}, and this release reads {FORMAT}"))
                    .hint("upgrade this program"));
            }
            (Line::Record { kind, id, record }, Some(count)) => {
                take(kind, RecordRow { id, record }).map(|()| Some(count + 1))?
            }
            (Line::End { records }, Some(count)) if records == count => None,
            (Line::End { records }, Some(count)) => {
                return Err(bad(format!("the export had {records} records, and has {count}"))
                    .hint("if you removed some, correct that number"));
            }
            (Line::Begin { .. }, Some(_)) => return Err(bad("the export before this line ends too early".to_owned())),
            (_, None) => return Err(bad("the export lacks its first line".to_owned())),
        };
    }
    Ok(())
}

struct Importer {
    hub: At,
    replace: bool,
    /// The kind of the records in `batch`.
    kind: String,
    batch: RecordsRow,
    bytes: usize,
    written: usize,
    kept: usize,
}

impl Importer {
    fn add(&mut self, kind: String, row: RecordRow) -> Outcome {
        if kind != self.kind || self.bytes >= BATCH_BYTES || self.batch.records.len() == BATCH_LEN {
            self.send()?;
        }
        (self.kind, self.bytes) = (kind, self.bytes + row.record.len());
        self.batch.records.push(row);
        Ok(())
    }

    fn send(&mut self) -> Outcome {
        if !self.batch.records.is_empty() {
            let path = format!("/durable/{}?replace={}", segment(&self.kind), self.replace);
            let done: ImportedRow = self.hub.post(&path, &std::mem::take(&mut self.batch), 4 * WAIT)?;
            (self.bytes, self.written, self.kept) = (0, self.written + done.written, self.kept + done.kept.len());
        }
        Ok(())
    }
}
