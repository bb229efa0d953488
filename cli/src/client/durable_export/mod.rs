//! `process-hub durable export` and `import`. Both stream, so the size of an export is not limited by memory.

mod format;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use serde_json::json;

use self::format::{FORMAT, Line};
use super::durable::{WAIT, kinds};
use super::http::segment;
use super::{At, at};
use crate::api::durable::{ImportedRow, RecordRow, RecordsRow};
use crate::args::HubArgs;
use crate::failure::{Failure, Outcome};
use crate::input;
use crate::output::{is_closed, line, warn};

/// An import sends a batch once it has `BATCH_BYTES` bytes or `BATCH_LEN` records.
const BATCH_BYTES: usize = 4 << 20;
const BATCH_LEN: usize = 512;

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
    format::read(
        source,
        |kind, id, record| take(kind, RecordRow { id, record }),
        |number, problem, hint| Failure::usage(format!("{}, line {number}: {problem}", input::name(path))).hint(hint),
    )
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
