//! `process-hub replay`: replays a node's flight record (the log of its inputs, written with `--record`) and shows the
//! result.

use std::fs::OpenOptions;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use process_hub_core::driver::{Effect, Effects, Input};
use process_hub_core::wire::record::RecordedStep;
use process_hub_core::{Node, Time};
use process_hub_history::viewer::{About, Recorder, What};
use process_hub_typed::record::{Head, RecordError, Recorded, Replay, ReplayError, Replayed, Segment};

use crate::args::ReplayArgs;
use crate::failure::{Failure, Outcome};
use crate::output::line;
use crate::overwrite::{self, FileKind};

/// The result of a replay.
struct ReplayResult {
    head: Head,
    progress: Replayed,
    /// The file in which reading stopped early, and the error.
    read_error: Option<(PathBuf, RecordError)>,
    diverged: Option<ReplayError>,
    recorder: Option<Recorder>,
    /// The time of the first step. The field `end` is the time of the last step shown, measured from this start.
    start: Option<Time>,
    end: u64,
    /// The number of steps that were read for the HTML page but not replayed.
    unreplayed_steps: usize,
    /// The number of steps after the replay first differed from the record. They are not replayed but still shown,
    /// because the difference may only mean that another release wrote the record.
    steps_after_divergence: u64,
}

pub(crate) fn run(args: &ReplayArgs) -> Outcome {
    let files = find_record_files(&args.paths)?;
    let done = replay(&files, args)?;
    show(&done, args);

    if let Some(recorder) = done.recorder {
        let mut history = recorder.finish(done.end);
        history.began_ms = done.start.and_then(|start| wall_clock_at(&done.head, start));

        let unable = |error| Failure::failed(error);
        if let Some(path) = &args.html {
            write(path, FileKind::ReplayPage, &history.page().map_err(unable)?)?;
        }

        if let Some(path) = &args.history {
            write(path, FileKind::History, &history.json().map_err(unable)?)?;
        }
    }

    match (done.diverged, done.read_error) {
        (Some(error), _) => Err(Failure::failed(error)),
        // A torn record, one that ends in the middle of a write, is not an error: the node may have been killed, which
        // is often the reason for the replay.
        (None, None | Some((_, RecordError::Torn { .. }))) => Ok(()),
        (None, Some((path, error))) => Err(Failure::failed(format!("{}: {error}", path.display()))),
    }
}

/// The wall clock at `start`, the first step that was read, in milliseconds since 1970. The high bits of a boot are the
/// wall clock at the node's start, unless its program chose the boot.
fn wall_clock_at(head: &Head, start: Time) -> Option<u64> {
    const YEAR_2020_MS: u64 = 1_577_836_800_000;

    let booted_ms = head.boot().0 >> 20;
    // If the first files are gone, the node's own clock says how long it had run.
    let uptime_ms = if head.first == 0 { 0 } else { start.0 / 1_000 };
    (booted_ms >= YEAR_2020_MS).then_some(booted_ms + uptime_ms)
}

/// Writes a file that only its owner can read. Like the flight record, it contains the children's messages and
/// arguments.
fn write(path: &Path, sort: FileKind, text: &str) -> Outcome {
    overwrite::check(path, sort)?;
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);

    let written = options.open(path).and_then(|mut file| file.write_all(text.as_bytes()));
    written.map_err(|error| Failure::failed(format!("{} cannot be written: {error}", path.display())))
}

/// Expands the paths into flight record files. For a directory, selects the files of the node's most recent run.
fn find_record_files(paths: &[PathBuf]) -> Outcome<Vec<PathBuf>> {
    let mut files = Vec::new();
    for path in paths {
        if !path.is_dir() {
            files.push(path.clone());
            continue;
        }

        let unreadable = |error| Failure::usage(format!("{} cannot be read: {error}", path.display()));
        let mut found = Vec::new();
        for entry in std::fs::read_dir(path).map_err(unreadable)? {
            let file = entry.map_err(unreadable)?.path();
            if file.extension().is_some_and(|extension| extension == "phrec") {
                found.push(file);
            }
        }

        // Files are named `NAME-BOOT-NUMBER`, where `BOOT` identifies one run of the node and is highest for the newest
        // run. It has a fixed width, so it can be compared as text.
        let incarnation = |file: &Path| {
            file.to_string_lossy()
                .rsplit_once('-')
                .map(|(incarnation, _)| incarnation.to_owned())
        };
        let boot = |file: &Path| incarnation(file)?.rsplit_once('-').map(|(_, boot)| boot.to_owned());
        let newest = found.iter().max_by_key(|file| boot(file)).and_then(|file| incarnation(file));
        found.retain(|file| incarnation(file) == newest);
        found.sort();

        if found.is_empty() {
            let hint = "name the directory that the node was given with --record, or files of it";
            return Err(Failure::usage(format!("{} holds no flight records (*.phrec)", path.display())).hint(hint));
        }

        files.extend(found);
    }

    Ok(files)
}

fn replay(files: &[PathBuf], args: &ReplayArgs) -> Outcome<ReplayResult> {
    let mut under_way: Option<(Replay, ReplayResult)> = None;
    for path in files {
        let bytes = std::fs::read(path)
            .map_err(|error| Failure::usage(format!("{} cannot be read: {error}", path.display())))?;
        let wrong = |error: &dyn std::fmt::Display| Failure::usage(format!("{}: {error}", path.display()));
        let segment = match (Segment::open(&bytes), &mut under_way) {
            (Ok(segment), _) => segment,
            // The node was killed just as it began its last file. The earlier files are still valid.
            (Err(error @ RecordError::Torn { .. }), Some((_, done))) if files.last() == Some(path) => {
                done.read_error = Some((path.clone(), error));
                break;
            }
            (Err(error @ (RecordError::Damaged { .. } | RecordError::Unreadable { .. })), _) => {
                return Err(Failure::failed(format!("{}: {error}", path.display())));
            }
            (Err(error), _) => return Err(wrong(&error)),
        };

        let (replay, done) = match &mut under_way {
            Some((replay, done)) => {
                replay.go_on(segment.head()).map_err(|error| wrong(&error))?;
                (replay, done)
            }
            None => {
                let head = segment.head().clone();
                let replay = Replay::begin(&head).map_err(|error| wrong(&error))?;
                let recorder = (args.html.is_some() || args.history.is_some()).then(|| new_recorder(&head, files));
                let progress = Replayed::default();
                let done = ReplayResult {
                    head,
                    progress,
                    read_error: None,
                    diverged: None,
                    recorder,
                    start: None,
                    end: 0,
                    unreplayed_steps: 0,
                    steps_after_divergence: 0,
                };
                let (replay, done) = under_way.insert((replay, done));
                (replay, done)
            }
        };

        replay_file(path, segment, replay, done);
        done.progress = replay.progress();
        // The replay counted the steps after its first difference from the record as missing. Count them as read but
        // not replayed (`unreplayed_steps`) instead.
        done.progress.missing = done.progress.missing.saturating_sub(done.steps_after_divergence);
        done.progress.beyond += done.steps_after_divergence;

        // Keep going after a torn file (one that ends in the middle of a write): after a failed write, the record
        // continues in the next file, following a gap.
        let is_torn = matches!(done.read_error, Some((_, RecordError::Torn { .. })));
        if done.read_error.is_some() && !is_torn {
            break;
        }
    }

    let (_, done) = under_way.ok_or_else(|| Failure::usage("no files were named"))?;
    Ok(done)
}

/// Replays one file, up to the first unreadable block.
fn replay_file(path: &Path, segment: Segment<'_>, replay: &mut Replay, done: &mut ReplayResult) {
    for item in segment.items() {
        let item = match item {
            Ok(item) => item,
            Err(error) => {
                done.read_error = Some((path.to_owned(), error));
                return;
            }
        };

        let exact = replay.is_exact();
        let mut watch = |_, entry: RecordedStep, outcome: Option<(&Effects, &Node)>| {
            let start = *done.start.get_or_insert(entry.now);
            let t = entry.now.0.saturating_sub(start.0);
            let Some(recorder) = &mut done.recorder else { return };

            if exact && outcome.is_none() {
                recorder.phase(t, "steps are missing or differ: the rest was not replayed");
                recorder.happens(t, 0, What::Crash, "its state is unknown from here on", None);
                recorder.happens(t, 0, What::Boot, "continues with the following inputs", None);
            }

            // Steps that were not replayed may take at most half of the HTML page's step limit, to leave room for the
            // replayed steps.
            done.unreplayed_steps += usize::from(outcome.is_none());
            if done.unreplayed_steps <= About::MOST_STEPS / 2 {
                done.end = t;
                record(recorder, t, &entry, outcome);
            }
        };

        let item = match item {
            Recorded::Step(number, entry) if done.diverged.is_some() => {
                watch(number, entry, None);
                done.steps_after_divergence += 1;
                Recorded::Gap { first: number, count: 1 }
            }
            item => item,
        };

        if let Err(error) = replay.play(item, &mut watch) {
            done.diverged = Some(error);
        }
    }
}

fn new_recorder(head: &Head, files: &[PathBuf]) -> Recorder {
    let member = format!("{}/{}", head.beginning.config.name, head.boot());
    let named: Vec<_> = files.iter().map(|file| file.display().to_string()).collect();
    let mut recorder = Recorder::new(About {
        title: format!("flight record of {member}"),
        key: head.boot().to_string(),
        repeat: format!("process-hub replay {}", named.join(" ")),
        about: format!("recorded by {}", head.program),
        late_after: u64::MAX,
        lanes: vec![(head.beginning.config.name.as_str().to_owned(), false)],
        most_steps: About::MOST_STEPS,
    });

    recorder.happens(0, 0, What::Boot, &format!("boots as {member}"), None);
    recorder
}

/// Adds one step to the viewer's history.
fn record(recorder: &mut Recorder, t: u64, entry: &RecordedStep, outcome: Option<(&Effects, &Node)>) {
    if let Input::Message { from, message } = &entry.input {
        let lane = recorder.lane(from.node.as_str());
        let number = recorder.add_packet(t, lane, 0, message);
        recorder.arriving(number);
    }
    recorder.begin_step(t, 0, &entry.input);

    let Some((effects, node)) = outcome else { return recorder.end(None) };
    for effect in effects {
        if let Effect::Send { to, message, .. } = effect {
            let lane = recorder.lane(to.node.as_str());
            recorder.add_packet(t, 0, lane, message);
        }
        recorder.add_effect(effect);
    }
    recorder.end(Some(node));
}

fn show(done: &ReplayResult, args: &ReplayArgs) {
    let ReplayResult { head, progress, read_error: cut, diverged, .. } = done;
    let Replayed { steps, beyond, missing, .. } = *progress;
    let span = progress.to.since(progress.from);

    let equal = diverged.is_none();
    if args.json {
        let torn = cut.as_ref().map(|(_, error)| error.to_string());
        line(serde_json::json!({
            "node": head.beginning.config.name.as_str(), "boot": head.boot().to_string(), "program": head.program,
            "replayed": steps, "missing": missing, "not_replayed": beyond, "seconds": span.as_secs_f64(),
            "equal": equal, "ends_early": torn,
        }));
        return;
    }

    line(format_args!(
        "node {} boot {}, recorded by {}",
        head.beginning.config.name,
        head.boot(),
        head.program
    ));

    let verdict = if equal {
        "all with the effects that were recorded"
    } else {
        "up to one whose effects differ"
    };
    line(format_args!("{steps} steps over {:.3} s were replayed, {verdict}", span.as_secs_f64()));

    if missing > 0 {
        line(format_args!("{missing} steps are missing; {beyond} after them were read, but not replayed"));
    } else if beyond > 0 {
        line(format_args!("{beyond} later steps were read, but not replayed"));
    }

    if let Some((path, error)) = cut {
        line(format_args!("{}: {error}", path.display()));
    }
}
