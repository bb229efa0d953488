//! Standard output, for whoever still reads it.

use std::io::{self, ErrorKind, Write};
use std::sync::OnceLock;

use crate::failure::Failure;

/// The first error of standard output.
static FAILED: OnceLock<io::Error> = OnceLock::new();

/// Prints `text` and ends the line. A reader that has gone away (`| head`) is no error; any other is told by [`written`].
pub(crate) fn line(text: impl std::fmt::Display) {
    if let Err(error) = writeln!(io::stdout().lock(), "{text}") {
        let _ = FAILED.set(error);
    }
}

/// Whether a line could not be printed, so that a command without an end of its own should stop.
pub(crate) fn is_closed() -> bool {
    FAILED.get().is_some()
}

/// Whether all lines so far could be written.
pub(crate) fn written() -> Result<(), Failure> {
    match FAILED.get().filter(|error| error.kind() != ErrorKind::BrokenPipe) {
        Some(error) => Err(Failure::failed(format!("the output cannot be written: {error}"))),
        None => Ok(()),
    }
}

/// The same on standard error.
pub(crate) fn complain(text: impl std::fmt::Display) {
    let _ = writeln!(std::io::stderr().lock(), "{text}");
}

/// Says on standard error what is not as it should be, and does not keep the command from its work.
pub(crate) fn warn(text: impl std::fmt::Display) {
    if is_json() {
        complain(serde_json::json!({ "warning": { "message": text.to_string() } }));
    } else {
        complain(format_args!("warning: {text}"));
    }
}

/// Whether what this process says is for a program: `--json`.
pub(crate) fn is_json() -> bool {
    std::env::args_os().take_while(|arg| arg != "--").any(|arg| arg == "--json")
}
