//! `process-hub durable restore`: checks a whole backup, and then makes the store equal to it.

use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::path::Path;

use process_hub_durable::backup::INBOX;
use serde_json::{Value, json};

use super::maintenance::{during, reason};
use super::target::{BATCH_TIME, Importer, Mode, Target};
use super::{is_regular, kinds, open, open_file, read, report, spool};
use crate::api::backup::Reason;
use crate::args::HubArgs;
use crate::client::{At, at};
use crate::failure::{Failure, Outcome};
use crate::input;
use crate::output::warn;

/// Copies a pipe to a file while it is read, since a backup is read twice.
struct Tee<'a>(Box<dyn Read>, &'a File);

impl Read for Tee<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let len = self.0.read(buffer)?;
        let unwritable = |error| io::Error::other(format!("its copy in TMPDIR cannot be written: {error}"));
        self.1.write_all(&buffer[..len]).map(|()| len).map_err(unwritable)
    }
}

pub(crate) fn restore(args: &HubArgs, path: &Path, replace: bool, any_kind: bool) -> Outcome {
    let (hub, untouched) = (at(args)?, |failure: Failure| failure.after("nothing was restored"));
    let (target, mut has_begun) = (Target::Hub(&hub), false);
    let file = check_backup(&hub, path, any_kind).map_err(untouched)?;
    let may_replace = replace || reason(&hub)? == Some(Reason::Restore);
    let require_empty = |kinds: &[String]| {
        let refuse = |kind: &str, id: &String| {
            Err(Failure::failed(format!("the hub has durable children, such as {kind} `{id}`"))
                .hint("add --replace to undo all calls since the backup, and to erase the children that it lacks"))
        };
        let mut kinds = kinds.iter().filter(|kind| !may_replace && *kind != INBOX);
        kinds.try_for_each(|kind| {
            target.versions(kind, |ids| ids.first().map_or(Ok(()), |id| refuse(kind, id))).map(drop)
        })
    };
    // A refusal now spares the callers a pause.
    require_empty(&kinds(&hub)?).map_err(untouched)?;
    let restored = during(&hub, Reason::Restore, |held| {
        require_empty(&held.pause.kinds)?;
        has_begun = true;
        held.hold(Reason::Restore)?;
        let mut importer = Importer::new(target, Mode::Replace);
        importer.any_kind = any_kind;
        // A backup of an earlier release could not contain a retired kind, so the lack of its records proves nothing.
        let mut spared = if any_kind { Vec::new() } else { held.pause.retired.clone() };
        read(&file, path, |kind, row| {
            spared.retain(|retired| retired.as_str() != kind);
            held.check().and_then(|()| importer.add(kind, row))
        })?;
        for kind in &spared {
            warn(format_args!(
                "any children of kind `{kind}` are kept, since neither a node nor the backup has that kind; \
                 `process-hub durable retire {kind} --erase` removes them"
            ));
        }
        // A message that waits in the inbox is committed, and has had no effect that the restore could undo.
        spared.push(INBOX.to_owned());
        let replaced: Vec<_> = held.pause.kinds.iter().filter(|kind| !spared.contains(kind)).cloned().collect();
        let counts = importer.erase_others(&replaced, || held.check())?;
        // The nodes may have been restarted on an empty store, in place of a lost one.
        hub.post::<Value>("/adopt-store", &json!({}), BATCH_TIME)?;
        held.hold(Reason::Backup).map(|()| counts)
    });
    let (written, erased) = restored.map_err(|failure| match has_begun {
        true => failure.after("the restore is unfinished, and the hub stays in maintenance until it is repeated"),
        false => untouched(failure),
    })?;
    report(args, &json!({ "restored": written, "erased": erased }), format!("{written} restored, {erased} erased"));
    Ok(())
}

/// Checks that the input is a whole backup, and that the hub can take each of its children. Returns the checked bytes.
fn check_backup(hub: &At, path: &Path, any_kind: bool) -> Outcome<File> {
    let pipe = (!is_regular(path)).then(|| open(path)).transpose()?;
    let mut file = if pipe.is_some() { spool()? } else { open_file(path)? };
    let mut checker = Importer::new(Target::Hub(hub), Mode::Check);
    checker.any_kind = any_kind;
    let checked = match pipe {
        Some(pipe) => read(Tee(pipe, &file), path, |kind, row| checker.add(kind, row)),
        None => read(&file, path, |kind, row| checker.add(kind, row)),
    };
    let explained = |failure: Failure| match failure.code() {
        "unknown_kind" => failure.hint("ask a node that has the kind, or add --any-kind to store its children anyway"),
        _ => failure,
    };
    let (problem, hint) = match checked.map_err(explained)? {
        Some(name) if name == hub.name => {
            checker.finish().map_err(explained)?;
            return file.rewind().map(|()| file).map_err(Failure::failed);
        }
        Some(name) => {
            (format!("a backup of hub {name}, not of {}", hub.name), "name that hub with --hub, or `import` the file")
        }
        None => ("not one backup".to_owned(), "an export may lack children: use `process-hub durable import` for it"),
    };
    Err(Failure::usage(format!("{} is {problem}", input::name(path))).hint(hint))
}
