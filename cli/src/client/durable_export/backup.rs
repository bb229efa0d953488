//! `process-hub durable backup`: reads a snapshot of the store, or pauses the hub if the store has none.

use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Seek, SeekFrom, Write};
use std::path::Path;

use process_hub_durable::__private::OperatorSettings;
use process_hub_durable::__private::commands::{Pulled, back_up};
use serde_json::json;
use tempfile::NamedTempFile;

use super::format::{Ending, FORMAT, Line};
use super::session::complete;
use super::{Progress, Source, note, pull, report, spool, take_page};
use crate::api::backup::{ArchiveRow, SnapshotEvent};
use crate::api::durable::RecordRow;
use crate::args::HubArgs;
use crate::client::{HubClient, resolve_hub};
use crate::failure::{Failure, Outcome};
use crate::output::{is_closed, line, warn};
use crate::overwrite::{self, FileKind};

/// Takes a record of a kind.
type Take<'a> = &'a mut dyn FnMut(&str, RecordRow) -> Outcome;

/// The last line of a backup is shorter than this.
const MAX_ENDING_BYTES: u64 = 1 << 20;

pub(crate) fn backup(args: &HubArgs, path: &Path, force: bool) -> Outcome {
    if path == Path::new("-") {
        return print(args);
    }
    if path.exists() && !path.is_file() {
        return Err(Failure::usage(format!("{} is no regular file", path.display()))
            .hint("name the file to write, or - for standard output"));
    }

    overwrite::check(path, FileKind::Backup)?;
    let unwritable = |error: io::Error| Failure::failed(format!("cannot write {}: {error}", path.display()));

    // An earlier backup stays until the new one is complete.
    let real = path.canonicalize().or_else(|_| std::path::absolute(path)).map_err(unwritable)?;
    let dir = real.parent().unwrap_or(&real);
    let name = real.file_name().unwrap_or_default().to_string_lossy();
    let file = NamedTempFile::with_prefix_in(format!("{name}.partial-"), dir)
        .map_err(|error| unwritable(error).hint("create its directory, or choose one that you may write"))?;
    let (children, pulled) = copy(&resolve_hub(args)?, file.as_file(), &unwritable)?;
    file.as_file().sync_all().map_err(unwritable)?;

    if let Err(failure) = pulled.require_all::<Failure>() {
        let beside = real.with_added_extension("incomplete");
        overwrite::check(&beside, FileKind::Backup).map_err(|refusal| refusal.with_context(failure.message()))?;
        file.persist(&beside).map_err(|error| unwritable(error.error))?;
        return Err(failure
            .with_context(format_args!("an incomplete backup of {children} children is in {}", beside.display())));
    }

    if let Some(loss) = loss(&real, file.path())
        && !force
    {
        return Err(Failure::failed(format!("{} is kept: it has children, and {loss}", path.display()))
            .hint("check the hub and the node's store; if they are right, add --force or name another file"));
    }

    file.persist(&real).map_err(|error| unwritable(error.error))?;

    // Makes the new name durable. Some systems cannot sync a directory.
    if let Ok(dir) = File::open(dir) {
        let _ = dir.sync_all();
    }

    report(args, &json!({ "children": children }), format!("{children} children are in {}", path.display()));
    Ok(())
}

/// Why the backup `new` must not replace the file `earlier`. A lone node cannot know that its store was mistyped.
pub(super) fn loss(earlier: &Path, new: &Path) -> Option<&'static str> {
    match (ending(earlier)?, ending(new)?) {
        (Ending { records: 0, .. }, _) => None,
        (_, Ending { records: 0, .. }) => Some("the new backup has none"),
        (earlier, new) if earlier.store.is_some() && earlier.store != new.store => {
            Some("the new backup is of another store")
        }
        (earlier, new) => (earlier.backup_of? != new.backup_of?).then_some("the new backup is of another hub"),
    }
}

/// A file's last line. `None` unless the file ends like an export.
fn ending(path: &Path) -> Option<Ending> {
    let mut file = File::open(path).ok()?;
    let start = file.metadata().ok()?.len().saturating_sub(MAX_ENDING_BYTES);
    file.seek(SeekFrom::Start(start)).ok()?;
    let mut tail = Vec::new();
    file.read_to_end(&mut tail).ok()?;

    let last_line = tail.trim_ascii_end().rsplit(|byte| *byte == b'\n').next()?;
    match serde_json::from_slice(last_line).ok()? {
        Line::End(ending) => Some(ending),
        _ => None,
    }
}

/// Prints a backup once it is complete. So a slow reader prolongs neither a snapshot nor a pause.
fn print(args: &HubArgs) -> Outcome {
    let unusable = |error: io::Error| {
        Failure::failed(format!("cannot use the temporary file: {error}"))
            .hint("set TMPDIR to a directory with room for the backup")
    };

    let mut file = spool()?;
    let (children, pulled) = copy(&resolve_hub(args)?, &file, &unusable)?;
    pulled
        .require_all::<Failure>()
        .map_err(|failure| failure.with_context("no backup was written; a file would get the other children"))?;

    file.rewind().map_err(unusable)?;
    for text in BufReader::new(file).lines() {
        line(text.map_err(unusable)?);
        if is_closed() {
            return Err(Failure::failed("the backup is incomplete: the output is closed, or cannot be written"));
        }
    }

    note(format_args!("{children} children are in the backup"));
    Ok(())
}

/// Writes a backup to `file`, and returns the number of its children.
fn copy(hub: &HubClient, file: &File, unwritable: &dyn Fn(io::Error) -> Failure) -> Outcome<(usize, Pulled)> {
    let unwritten = |failure: Failure| failure.with_context("no backup was written");
    let store: &ArchiveRow = &hub.get("/archive").map_err(unwritten)?;

    let copied = match hub.client.stream(&format!("{}/snapshot", hub.path_prefix)) {
        Ok(stream) => write(hub, store, file, unwritable, |take| receive(BufReader::new(stream), take)),
        Err(failure) if failure.code() == "no_snapshot" => complete(back_up(hub, |kinds| async move {
            let (children, pulled) = write(hub, store, file, unwritable, |take| pull(hub, &kinds, Source::Rows, take))?;
            let digest = pulled.digest;
            Ok(((children, pulled), digest))
        })),
        Err(failure) => Err(failure),
    };

    if matches!(copied, Ok((0, _))) {
        warn("the backup is empty: if the hub should have durable children, check the node's store");
    }

    copied.map_err(unwritten)
}

/// Replaces the content of `file` by the records that `source` gives.
fn write(
    hub: &HubClient,
    store: &ArchiveRow,
    mut file: &File,
    unwritable: &dyn Fn(io::Error) -> Failure,
    source: impl FnOnce(Take<'_>) -> Outcome<Pulled>,
) -> Outcome<(usize, Pulled)> {
    // `back_up` may copy more than once, so the file can hold an earlier attempt.
    file.set_len(0).map_err(unwritable)?;
    file.rewind().map_err(unwritable)?;

    let mut file = BufWriter::new(file);
    let mut progress = Progress::new("copied");
    let mut records = 0;

    let mut write = |entry: Line| {
        serde_json::to_writer(&mut file, &entry).map_err(|error| unwritable(error.into()))?;
        writeln!(file).map_err(unwritable)
    };

    write(Line::Begin { durable_export: FORMAT })?;
    let pulled = source(&mut |kind, row| {
        progress.add(kind, &row);
        records += 1;
        write(Line::Record { kind: kind.to_owned(), id: row.id, record: row.record })
    })?;

    let has_settings = store.settings != OperatorSettings::default();
    write(Line::End(Ending {
        records,
        backup_of: Some(hub.name.clone()),
        store: store.store.clone(),
        omitted: (pulled.unreadable > 0).then_some(pulled.unreadable),
        settings: has_settings.then(|| json!(store.settings)),
    }))?;

    file.flush().map_err(unwritable)?;
    Ok((progress.children, pulled))
}

/// Passes the records of a snapshot's stream to `take`. Fails unless the node has marked the end.
pub(super) fn receive(stream: impl BufRead, mut take: Take<'_>) -> Outcome<Pulled> {
    let broken = |why: &dyn std::fmt::Display| {
        Failure::unreachable(format!("the snapshot broke off: {why}")).hint("check that the node runs, and try again")
    };

    let mut pulled = Pulled::default();
    for text in stream.lines() {
        let text = text.map_err(|error| broken(&error))?;
        let Some(data) = text.strip_prefix("data:") else { continue };
        match serde_json::from_str(data).map_err(|error| broken(&error))? {
            SnapshotEvent::Page { kind, page } => {
                take_page(&mut pulled, &kind, page, &mut take)?;
            }
            SnapshotEvent::Error(error) => return Err(Failure::from_node(error)),
            SnapshotEvent::End => return Ok(pulled),
        }
    }

    Err(broken(&"the node has closed the connection"))
}
