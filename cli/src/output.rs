//! Printing that tolerates a closed standard output.

use std::io::{self, ErrorKind, Write};
use std::sync::OnceLock;

use crate::failure::Failure;

/// The first error from writing to standard output.
static FAILED: OnceLock<io::Error> = OnceLock::new();

/// Prints `text` and a newline. [`written`] reports any write error later, except a closed pipe (`| head`).
pub(crate) fn line(text: impl std::fmt::Display) {
    if let Err(error) = writeln!(io::stdout().lock(), "{text}") {
        let _ = FAILED.set(error);
    }
}

/// Whether a write has failed. Commands that stream indefinitely use this to stop.
pub(crate) fn is_closed() -> bool {
    FAILED.get().is_some()
}

/// Fails if an earlier write to standard output failed for a reason other than a closed pipe.
pub(crate) fn written() -> Result<(), Failure> {
    match FAILED.get().filter(|error| error.kind() != ErrorKind::BrokenPipe) {
        Some(error) => Err(Failure::failed(format!("the output cannot be written: {error}"))),
        None => Ok(()),
    }
}

/// Prints a line to standard error, ignoring write errors.
pub(crate) fn complain(text: impl std::fmt::Display) {
    let _ = writeln!(std::io::stderr().lock(), "{text}");
}

/// Prints a warning to standard error, as JSON if `--json` is set.
pub(crate) fn warn(text: impl std::fmt::Display) {
    if is_json() {
        complain(serde_json::json!({ "warning": { "message": text.to_string() } }));
    } else {
        complain(format_args!("warning: {text}"));
    }
}

/// Whether `--json` is on the command line.
pub(crate) fn is_json() -> bool {
    std::env::args_os().take_while(|arg| arg != "--").any(|arg| arg == "--json")
}
