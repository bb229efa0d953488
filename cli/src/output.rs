//! All of the program's printing. It tolerates a closed standard output, and escapes control characters so that printed
//! text cannot control the terminal or fake an extra line.

use std::borrow::Cow;
use std::fmt::{Display, Write as _};
use std::io::{self, ErrorKind, Write};
use std::sync::OnceLock;

use crate::failure::Failure;

/// The first error from writing to standard output.
static FIRST_WRITE_ERROR: OnceLock<io::Error> = OnceLock::new();

/// Whether a character controls a terminal, breaks a line, or reverses the text after it.
pub(crate) fn is_control(c: char) -> bool {
    c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Escapes control characters as JSON does. A line of JSON therefore keeps its meaning.
pub(crate) fn escaped(text: &str) -> Cow<'_, str> {
    if !text.contains(is_control) {
        return text.into();
    }

    let mut shown = String::new();
    for c in text.chars() {
        match c {
            '\n' => shown.push_str("\\n"),
            '\r' => shown.push_str("\\r"),
            '\t' => shown.push_str("\\t"),
            // Writing into a string cannot fail.
            _ if is_control(c) => _ = write!(shown, "\\u{:04x}", u32::from(c)),
            _ => shown.push(c),
        }
    }

    shown.into()
}

/// Prints `text` as one line. [`check_writes`] reports any write error later, except a closed pipe (`| head`).
pub(crate) fn line(text: impl Display) {
    verbatim(&escaped(&text.to_string()));
}

/// Prints one line: `painted` in the ANSI style `style`, followed by `rest` without a style.
pub(crate) fn painted_line(style: u8, painted: &str, rest: &str) {
    verbatim(&format!("\u{1b}[{style}m{}\u{1b}[0m{}", escaped(painted), escaped(rest)));
}

/// Prints `text` without escaping, followed by a newline. `text` must not contain anything that came from a user or a
/// node.
pub(crate) fn verbatim(text: &str) {
    if let Err(error) = writeln!(io::stdout().lock(), "{text}") {
        let _ = FIRST_WRITE_ERROR.set(error);
    }
}

/// Whether a write has failed. Commands that stream indefinitely use this to stop.
pub(crate) fn is_closed() -> bool {
    FIRST_WRITE_ERROR.get().is_some()
}

/// Fails if an earlier write to standard output failed for a reason other than a closed pipe.
pub(crate) fn check_writes() -> Result<(), Failure> {
    match FIRST_WRITE_ERROR.get().filter(|error| error.kind() != ErrorKind::BrokenPipe) {
        Some(error) => Err(Failure::failed(format!("the output cannot be written: {error}"))),
        None => Ok(()),
    }
}

/// Prints a line to standard error, ignoring write errors.
pub(crate) fn print_error(text: impl Display) {
    let _ = writeln!(io::stderr().lock(), "{}", escaped(&text.to_string()));
}

/// Prints a question to standard error, without a newline.
pub(crate) fn prompt(text: impl Display) {
    let _ = write!(io::stderr().lock(), "{}", escaped(&text.to_string()));
}

/// Prints a warning to standard error, as JSON if `--json` is set.
pub(crate) fn warn(text: impl Display) {
    if is_json() {
        print_error(serde_json::json!({ "warning": { "message": text.to_string() } }));
    } else {
        print_error(format_args!("warning: {text}"));
    }
}

/// Whether `--json` is on the command line.
pub(crate) fn is_json() -> bool {
    std::env::args_os().take_while(|arg| arg != "--").any(|arg| arg == "--json")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn control_characters_are_escaped_as_in_json() {
        let text = "é\\ \u{1b}[2J\r\n\t\u{7f}\u{9b}\u{2028}\u{202e}";
        assert_eq!(escaped(text), r"é\ \u001b[2J\r\n\t\u007f\u009b\u2028\u202e");
        let value = json!({ text: text });
        assert_eq!(serde_json::from_str::<Value>(&escaped(&value.to_string())).unwrap(), value);
    }
}
