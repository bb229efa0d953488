//! `process-hub durable restore`: checks a whole backup, and then makes the store equal to it.

use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::path::Path;

use process_hub_durable::__private::OperatorSettings;
use process_hub_durable::__private::commands::{Held, Restore, Restorer, Tally};
use serde_json::{Value, json};

use super::format::Ending;
use super::maintenance::reason;
use super::preview::Preview;
use super::session::complete;
use super::target::{BATCH_TIME, Importer, Mode, Target};
use super::{is_regular, open, open_file, read, report, spool};
use crate::api::backup::{ArchiveRow, Reason};
use crate::args::DurableRestore;
use crate::client::{HubClient, resolve_hub};
use crate::failure::{Failure, Outcome};
use crate::input;

/// Copies a pipe to a file while it is read, since a backup is read twice.
struct Tee<'a>(Box<dyn Read>, &'a File);

impl Read for Tee<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let len = self.0.read(buffer)?;
        let unwritable = |error| io::Error::other(format!("its copy in TMPDIR cannot be written: {error}"));
        self.1.write_all(&buffer[..len]).map(|()| len).map_err(unwritable)
    }
}

/// A checked backup, and the hub that gets its children.
struct Backup<'a> {
    hub: &'a HubClient,
    options: &'a DurableRestore,
    file: File,
    settings: Option<OperatorSettings>,
}

impl Restorer<Failure> for Backup<'_> {
    async fn import(&self, held: &Held) -> Outcome<Tally> {
        let mut importer = Importer::new(Target::Hub(self.hub), Mode::Replace);
        importer.any_kind = self.options.any_kind;
        read(&self.file, &self.options.file, |kind, row| held.check().and_then(|()| importer.add(kind, row)))?;
        importer.flush().map(|()| importer.tally)
    }

    async fn adopt_store(&self) -> Outcome {
        self.hub.post::<Value>("/adopt-store", &json!({}), BATCH_TIME)?;
        if let Some(settings) = &self.settings {
            self.hub.post::<Value>("/archive", settings, BATCH_TIME)?;
        }

        Ok(())
    }
}

/// Refuses a restore that is probably a mistake, unless it is forced.
fn refuse_mistake(options: &DurableRestore, ending: &Ending, before: Option<Reason>) -> Outcome {
    let (problem, remedy) = if options.force {
        return Ok(());
    } else if ending.omitted.is_some() || options.file.extension().is_some_and(|it| it == "incomplete") {
        ("the backup is incomplete, and the children that it lacks would be lost", "take a complete backup")
    } else if before == Some(Reason::Moved) {
        ("the children have moved from this node's store", "ask a node that has the new store")
    } else {
        return Ok(());
    };

    Err(Failure::failed(problem).hint(format_args!("{remedy}, or add --force")))
}

fn settings_in(ending: &Ending) -> Outcome<Option<OperatorSettings>> {
    let Some(settings) = ending.settings.clone() else { return Ok(None) };
    let settings: OperatorSettings = serde_json::from_value(settings).map_err(Failure::usage)?;
    settings.check().map(|()| Some(settings)).map_err(Failure::usage)
}

pub(crate) fn restore(options: &DurableRestore) -> Outcome {
    let &DurableRestore { at: ref args, file: ref path, replace, any_kind, hold, .. } = options;
    let hub = resolve_hub(args)?;
    let untouched = |failure: Failure| failure.with_context("nothing was restored");
    let (file, ending, preview) = check_backup(&hub, path, any_kind).map_err(untouched)?;

    let archive: ArchiveRow = hub.get("/archive")?;
    let before = reason(&hub)?;
    let is_own = archive.store.is_some() && archive.store == ending.store;

    refuse_mistake(options, &ending, before).map_err(untouched)?;
    let settings = settings_in(&ending).map_err(|failure| untouched(failure.with_context("the backup's last line")))?;

    // A lone node on a mistyped store writes such a backup.
    let is_suspect = ending.records == 0 && ending.store.is_some() && !is_own && !options.force;
    let may_replace = !is_suspect && (replace || before == Some(Reason::Restore));
    let remedy = match is_suspect {
        true => {
            "the backup is empty and of another store: check the file, or erase all children with --replace --force"
        }
        false => "add --replace to undo all calls since the backup, and to erase the children that it lacks",
    };
    let restore = Restore::new((!may_replace).then_some(remedy), any_kind, hold);

    // A refusal now spares the callers a pause.
    complete(restore.require_empty(&hub, &archive.kinds)).map_err(untouched)?;
    if is_own {
        preview.warn_of_revivals();
    } else if !hold {
        preview.warn_of_work();
    }

    // The backup's own store has later settings.
    let backup = Backup { hub: &hub, options, file, settings: settings.filter(|_| !is_own) };
    let (written, erased) = complete(restore.run(&hub, &backup))?;
    let mut text = format!("{written} restored, {erased} erased");
    if hold {
        text += &format!("; {} wait for `process-hub durable maintenance --end`", preview.work_in_words());
    }

    report(args, &json!({ "restored": written, "erased": erased, "pending": preview.work, "held": hold }), text);
    Ok(())
}

/// Checks that the input is a whole backup, and that the hub can take each of its children. Returns the checked bytes.
fn check_backup(hub: &HubClient, path: &Path, any_kind: bool) -> Outcome<(File, Ending, Preview)> {
    let pipe = (!is_regular(path)).then(|| open(path)).transpose()?;
    let mut file = if pipe.is_some() { spool()? } else { open_file(path)? };
    let mut checker = Importer::new(Target::Hub(hub), Mode::Check);
    checker.any_kind = any_kind;

    let mut preview = Preview::default();
    let take = |kind: &str, row| {
        preview.add(hub, kind, &row);
        checker.add(kind, row)
    };
    let checked = match pipe {
        Some(pipe) => read(Tee(pipe, &file), path, take),
        None => read(&file, path, take),
    };
    let explained = |failure: Failure| match failure.code() {
        "unknown_kind" => failure.hint("ask a node that has the kind, or add --any-kind to store its children anyway"),
        _ => failure,
    };
    let ending = checked.map_err(explained)?.unwrap_or_default();
    let (problem, hint) = match &ending.backup_of {
        Some(name) if *name == hub.name => {
            checker.flush().map_err(explained)?;
            return file.rewind().map(|()| (file, ending, preview)).map_err(Failure::failed);
        }
        Some(name) => (
            format!("a backup of hub {name}, not of {}", hub.name),
            "name that hub with --hub, or `import` the file",
        ),
        None => ("not one backup".to_owned(), "an export may lack children: use `process-hub durable import` for it"),
    };

    Err(Failure::usage(format!("{} is {problem}", input::display_name(path))).hint(hint))
}
