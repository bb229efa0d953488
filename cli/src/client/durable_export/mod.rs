//! `process-hub durable export`, `import`, `backup`, `restore`, `move` and `retire`. All stream, so the size of a child or of a hub
//! is not limited by memory.

mod backup;
mod format;
mod maintenance;
mod moving;
mod preview;
mod restore;
mod session;
mod target;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::time::{Duration, Instant};

use process_hub_durable::__private::commands::{Pulled, Tally};
use serde_json::{Value, json};

pub(super) use self::backup::backup;
use self::format::{Ending, FORMAT, Line};
pub(super) use self::maintenance::maintenance;
pub(super) use self::moving::{move_store, refuse_empty_store};
pub(super) use self::restore::restore;
use self::target::{BATCH_TIME, Importer, Mode, Target};
use super::http::encode_segment;
use super::{HubClient, resolve_hub};
use crate::api::backup::{ExportRow, RetireBody, RetiredRow};
use crate::api::durable::{KindsRow, RecordRow};
use crate::args::HubArgs;
use crate::failure::{Failure, Outcome};
use crate::input;
use crate::output::{is_closed, is_json, line, print_error, warn};

const REPORT_EVERY: Duration = Duration::from_secs(5);

/// The kinds in the hub's store and on its nodes.
fn stored_kinds(hub: &HubClient) -> Outcome<Vec<String>> {
    Ok(hub.get::<KindsRow>("/archive")?.kinds)
}

pub(super) fn retire(args: &HubArgs, kind: &str, erase: bool) -> Outcome {
    let hub = resolve_hub(args)?;
    let mut shards = 0;
    let mut after = None;
    let is_unknown = erase && stored_kinds(&hub)?.iter().all(|it| it != kind);
    loop {
        let body = RetireBody { erase, after };
        let row: RetiredRow = hub.post(&format!("/retire/{}", encode_segment(kind)), &body, BATCH_TIME)?;
        shards += row.shards;
        after = row.next;

        if row.finished {
            break;
        }

        note(format_args!("erasing the children of {kind}"));
    }

    if shards == 0 && (!erase || is_unknown) {
        warn(format_args!(
            "the hub has no shards of `{kind}`: that kind is retired already, or its name is misspelt"
        ));
    }

    let children = match erase {
        true if is_unknown => "the store has no such children; any inbox messages to that kind are erased",
        true => "its children are erased",
        false => "any children stay in the store",
    };
    report(
        args,
        &json!({"shards": shards, "erased": erase}),
        format!("{shards} shards of {kind} have stopped, and {children}"),
    );

    Ok(())
}

/// The node's own kinds, with a warning of the others. An import would stop halfway at a kind that its hub lacks.
fn exported_kinds(hub: &HubClient) -> Outcome<Vec<String>> {
    let own = super::durable::kinds(hub)?;
    for kind in stored_kinds(hub)?.iter().filter(|kind| !own.contains(kind)) {
        warn(format_args!(
            "the export omits the kind `{kind}`, which this node lacks; name that kind to export it"
        ));
    }

    Ok(own)
}

pub(super) fn export(hub: &HubClient, kind: Option<&str>) -> Outcome {
    let kinds = kind.map_or_else(|| exported_kinds(hub), |kind| Ok(vec![kind.to_owned()]))?;
    let print = |entry: Line| serde_json::to_string(&entry).map(line).map_err(Failure::failed);

    print(Line::Begin { durable_export: FORMAT })?;

    let mut records = 0;
    let mut progress = Progress::new("exported");
    let copied = pull(hub, &kinds, Source::Rows, |kind, row| {
        progress.add(kind, &row);
        records += 1;
        print(Line::Record { kind: kind.to_owned(), id: row.id, record: row.record })?;

        if is_closed() {
            Err(Failure::failed("the output is closed"))
        } else {
            Ok(())
        }
    });

    let whole =
        copied.and_then(|pulled| print(Line::End(Ending { records, ..Ending::default() })).and(pulled.require_all()));
    whole.or_else(|failure| {
        if is_closed() {
            Ok(())
        } else {
            Err(failure.with_context("the export is incomplete"))
        }
    })
}

/// Passes the records of a page to `take`. Returns where the next page begins.
fn take_page(
    pulled: &mut Pulled,
    kind: &str,
    page: ExportRow,
    take: &mut impl FnMut(&str, RecordRow) -> Outcome,
) -> Outcome<Option<String>> {
    page.records.into_iter().try_for_each(|row| take(kind, row))?;
    pulled.add(kind, page.digest.parse().unwrap_or(0), &page.unreadable);
    Ok(page.next)
}

/// The content of exported records.
#[derive(Clone, Copy)]
enum Source {
    Rows,
    RowsAndEvents,
}

/// Passes each readable record of these kinds to `take`.
fn pull(
    hub: &HubClient,
    kinds: &[String],
    source: Source,
    mut take: impl FnMut(&str, RecordRow) -> Outcome,
) -> Outcome<Pulled> {
    let option = match source {
        Source::Rows => "",
        Source::RowsAndEvents => "events=true&",
    };
    let mut pulled = Pulled::default();
    for kind in kinds {
        let mut query = Some(String::new());
        while let Some(after) = query {
            let page: ExportRow = hub.get(&format!("/archive/{}?{option}{after}", encode_segment(kind)))?;
            query =
                take_page(&mut pulled, kind, page, &mut take)?.map(|next| format!("after={}", encode_segment(&next)));
        }
    }

    Ok(pulled)
}

pub(super) fn import(args: &HubArgs, path: &Path, replace: bool) -> Outcome {
    // Validate a regular file completely before importing anything. A pipe cannot be validated first, because it can be
    // read only once.
    if is_regular(path) {
        read(open(path)?, path, |_, _| Ok(())).map_err(|failure| failure.with_context("nothing was imported"))?;
    }

    let hub = resolve_hub(args)?;
    let mut importer = Importer::new(Target::Hub(&hub), if replace { Mode::Replace } else { Mode::Keep });
    let outcome = read(open(path)?, path, |kind, row| importer.add(kind, row)).and_then(|_| importer.flush());
    let outcome = outcome.and_then(|()| importer.tally.require_whole());
    let Tally { written, kept, differing, examples, .. } = importer.tally;
    outcome.map_err(|failure| failure.with_context(format_args!("the import stopped after {written} children")))?;

    line(if args.client.json {
        json!({"imported": written, "existed": kept, "differing": differing}).to_string()
    } else {
        format!("{written} imported, {kept} existed")
    });

    let (problem, hint) = match replace {
        _ if differing == 0 => return Ok(()),
        true => ("were called during the import", "import again, or use `process-hub durable restore`"),
        false => (
            "have a different record already",
            "add --replace to undo their calls, or use `process-hub durable restore`",
        ),
    };

    Err(Failure::failed(format!(
        "{differing} children were NOT imported, because they {problem}: {}",
        examples.join(", ")
    ))
    .hint(hint))
}

fn is_regular(path: &Path) -> bool {
    path != Path::new("-") && path.is_file()
}

fn open_file(path: &Path) -> Outcome<File> {
    File::open(path).map_err(|error| Failure::usage(format!("cannot read {}: {error}", path.display())))
}

fn open(path: &Path) -> Outcome<Box<dyn Read>> {
    Ok(if path == Path::new("-") {
        Box::new(io::stdin())
    } else {
        Box::new(open_file(path)?)
    })
}

/// A private file without a name, which is gone when this process ends.
fn spool() -> Outcome<File> {
    tempfile::tempfile().map_err(|error| {
        Failure::failed(format!("cannot create a temporary file: {error}"))
            .hint("set TMPDIR to a directory with room for the backup")
    })
}

/// Passes each record of the export from `path` to `take`, with its kind. Returns the last line of a single export.
fn read(source: impl Read, path: &Path, mut take: impl FnMut(&str, RecordRow) -> Outcome) -> Outcome<Option<Ending>> {
    let name = input::display_name(path);
    format::read(
        source,
        |kind, id, record| take(&kind, RecordRow { id, record }),
        |number, problem, hint| Failure::usage(format!("{name}, line {number}: {problem}")).hint(hint),
    )
}

/// Counts the children that pass, and reports them on standard error every few seconds.
struct Progress {
    verb: &'static str,
    children: usize,
    bytes: usize,
    /// The kind and id of the last record. A large child has several in a row.
    last: (String, String),
    reported: Instant,
}

impl Progress {
    fn new(verb: &'static str) -> Self {
        Self { verb, children: 0, bytes: 0, last: Default::default(), reported: Instant::now() }
    }

    fn add(&mut self, kind: &str, row: &RecordRow) {
        self.bytes += row.record.len();
        if self.last.0 != kind || self.last.1 != row.id {
            self.last = (kind.to_owned(), row.id.clone());
            self.children += 1;
        }
        self.report();
    }

    fn report(&mut self) {
        if self.reported.elapsed() >= REPORT_EVERY {
            self.reported = Instant::now();
            let size = if self.bytes > 0 {
                format!(", {} MB", self.bytes / 1_000_000)
            } else {
                String::new()
            };
            note(format_args!("{} {} children{size}", self.verb, self.children));
        }
    }
}

/// Reports progress to a person.
fn note(text: impl std::fmt::Display) {
    if !is_json() {
        print_error(text);
    }
}

fn report(args: &HubArgs, json: &Value, text: String) {
    line(if args.client.json { json.to_string() } else { text });
}
