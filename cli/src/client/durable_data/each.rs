//! `process-hub durable call-each` and `delete-each`.

use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Seek, Write};
use std::path::Path;
use std::time::Duration;

use serde::Deserialize;
use serde_json::json;
use serde_json::value::RawValue;

use super::Progress;
use super::id_list::IdList;
use crate::api::durable::LinesRow;
use crate::args::DurableEach;
use crate::client::durable::{WAIT, check_key};
use crate::client::http::encode_segment;
use crate::client::{parse_json_argument, resolve_hub};
use crate::failure::{Failure, Outcome};
use crate::input;
use crate::output::{line, warn};

/// The result for one child. A reply stays unparsed, since it is only printed.
#[derive(Deserialize)]
struct Changed {
    id: String,
    reply: Option<Box<RawValue>>,
    skipped: Option<String>,
    error: Option<String>,
    pending: Option<u64>,
}

fn no_copy(error: io::Error) -> Failure {
    Failure::failed(format!("a temporary copy of the list has failed: {error}")).hint("make room, or set TMPDIR")
}

/// Copies the ids of a list to a temporary file, and counts them. So a bad line is found before any child has changed, and
/// a search that feeds the list has ended by then.
fn checked_copy(path: &Path) -> Outcome<(File, u64)> {
    let bad =
        |problem: String| Failure::usage(format!("{}{problem}", input::display_name(path))).hint("nothing was changed");
    let source: Box<dyn BufRead> = match path == Path::new("-") {
        true => Box::new(io::stdin().lock()),
        false => Box::new(BufReader::new(File::open(path).map_err(|error| bad(format!(": {error}")))?)),
    };
    let mut copy = BufWriter::new(tempfile::tempfile().map_err(no_copy)?);
    let mut count = 0;

    for id in IdList::new(source) {
        let id = id.map_err(|(number, problem)| bad(format!(", line {number}: {problem}")))?;
        writeln!(copy, "{id}").map_err(no_copy)?;
        count += 1;
    }

    let mut copy = copy.into_inner().map_err(|error| no_copy(error.into_error()))?;
    copy.rewind().map_err(no_copy)?;
    Ok((copy, count))
}

/// Sends a message to each child of a list, or deletes each. A closed standard output does not end the work.
pub(in crate::client) fn change_each(args: &DurableEach, message: Option<&str>) -> Outcome {
    check_key(&args.key)?;
    let mut body = json!({"key": args.key, "timeout_ms": args.timeout});
    if let Some(message) = message {
        body["message"] = parse_json_argument("the message", message)?;
    }

    let (copy, total) = checked_copy(&args.ids_from)?;
    if total == 0 {
        warn(format_args!(
            "{} has no id: check the command that has made the list",
            input::display_name(&args.ids_from)
        ));
    }

    let (route, unreplied) = if message.is_some() {
        ("call-each", "null")
    } else {
        ("delete-each", "deleted")
    };
    let hub = resolve_hub(&args.at)?;
    let route = format!("/{route}/{}", encode_segment(&args.kind));
    let mut ids = BufReader::new(copy).lines();
    let mut progress = Progress::new();
    let mut done = 0_u64;
    let mut skipped = 0_u64;
    let mut failed = 0_u64;
    let again = "run the command again with the same --key: no child gets the effect twice";

    // An empty list takes one request too, which checks the kind and the message.
    loop {
        let batch: io::Result<Vec<String>> = ids.by_ref().take(args.at_once.into()).collect();
        let batch = batch.map_err(no_copy)?;
        let is_last = batch.len() < usize::from(args.at_once);
        body["ids"] = batch.into();

        let wait = Duration::from_millis(args.timeout).min(Duration::from_secs(3_600)) + WAIT;
        let page: LinesRow<Box<RawValue>> = hub.post(&route, &body, wait).map_err(|failure| match done {
            0 => failure,
            _ => failure.with_context(format_args!("{done} of {total} are done")).hint(again),
        })?;
        for result in &page.lines {
            let Changed { id, reply, skipped: reason, error, pending } =
                serde_json::from_str(result.get()).map_err(Failure::failed)?;
            if let (Some(count), None) = (pending, &error) {
                warn(format_args!("{} {id} had {count} pending activities and asks", args.kind));
            }

            let (count, text) = match (error, reason) {
                (Some(error), _) => (&mut failed, format!("error: {error}")),
                (None, Some(reason)) => (&mut skipped, format!("skipped: {reason}")),
                (None, None) => (&mut done, reply.as_deref().map_or(unreplied, RawValue::get).to_owned()),
            };
            *count += 1;

            line(if args.at.client.json {
                result.get().to_owned()
            } else {
                format!("{id}  {text}")
            });
        }

        let counts = format!("{done} of {total} done, {skipped} skipped, {failed} failed");
        match (is_last, failed) {
            (false, _) => progress.report_if_due(counts),
            (true, 0) => {
                progress.report(counts);
                return Ok(());
            }
            (true, _) => {
                let hint = format!("mend the causes, and {again}; a rolled-back call needs a new key");
                return Err(Failure::failed(counts).hint(hint));
            }
        }
    }
}
