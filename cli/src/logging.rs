//! The node's log. Each event takes exactly one line, even if its fields contain line breaks.

use std::ffi::OsStr;
use std::fmt;
use std::io::{self, IsTerminal};

use tracing::level_filters::LevelFilter;
use tracing_appender::non_blocking::WorkerGuard;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::{DefaultFields, Writer};

use crate::args::{LogFormat, NodeArgs};
use crate::failure::{Failure, Outcome};
use crate::output::escaped;

/// Logs to standard error through a background thread, so that a stalled or closed reader cannot block or end the node.
/// New lines are dropped while the queue (over 100,000 lines) is full. Dropping the returned guard flushes the queue.
pub(crate) fn start(args: &NodeArgs) -> Outcome<WorkerGuard> {
    let filter =
        EnvFilter::try_new(&args.log).map_err(|error| Failure::usage(format!("--log {}: {error}", args.log)))?;

    // Turn off the tracing spans of children's callbacks, unless `--log` names them: this program exports no traces, so
    // the spans would only slow calls down.
    let filter = match "process_hub::callback=off".parse() {
        Ok(off) if !args.log.contains("process_hub::callback") => filter.add_directive(off),
        _ => filter,
    };
    let (writer, flushed) = tracing_appender::non_blocking(io::stderr());
    let builder = tracing_subscriber::fmt().with_env_filter(filter).log_internal_errors(false);
    let set = match args.log_format {
        LogFormat::Text => builder
            .with_writer(writer)
            .with_ansi(has_colours(io::stderr().is_terminal(), std::env::var_os("NO_COLOR").as_deref()))
            .fmt_fields(EscapedFields)
            .try_init(),
        LogFormat::Json => builder.with_writer(move || EscapedJson(writer.clone())).json().try_init(),
    };

    set.map_err(Failure::failed)?;
    Ok(flushed)
}

/// Checks the value of `--log`.
pub(crate) fn parse_filter(filter: &str) -> Result<String, String> {
    const REMEDY: &str = "give off, error, warn, info, debug or trace, or a filter such as info,process_hub=debug";

    // One word that is no level selects only the module of that name, so the log would usually stay empty.
    let word = filter.trim();
    let is_word = !word.contains([',', '=', ':', '[']) && !word.starts_with("process_hub");
    if is_word && word.parse::<LevelFilter>().is_err() {
        return Err(format!("there is no such level: {REMEDY}"));
    }

    EnvFilter::try_new(filter).map_err(|error| format!("{error}: {REMEDY}"))?;
    Ok(filter.to_owned())
}

/// Follows the convention of `NO_COLOR`, under which an empty value counts as unset.
fn has_colours(is_terminal: bool, no_color: Option<&OsStr>) -> bool {
    is_terminal && no_color.is_none_or(OsStr::is_empty)
}

/// Escapes control characters in the message and fields of a text log line. The timestamp, level and other parts are
/// left alone, so they can contain colour codes.
struct EscapedFields;

impl<'writer> FormatFields<'writer> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, mut line: Writer<'writer>, fields: R) -> fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        line.write_str(&escaped(&text))
    }
}

/// A writer for the JSON log that escapes the control characters which JSON itself leaves unescaped. Each `write` call
/// must hold exactly one log event.
struct EscapedJson<W>(W);

impl<W: io::Write> io::Write for EscapedJson<W> {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let line = format!("{}\n", escaped(String::from_utf8_lossy(event).trim_end_matches('\n')));
        self.0.write_all(line.as_bytes()).map(|()| event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_color_turns_a_terminals_colours_off() {
        let on_terminal = [None, Some(""), Some("1")].map(|value| has_colours(true, value.map(OsStr::new)));
        assert_eq!(on_terminal, [true, true, false]);
        assert!(!has_colours(false, None));
    }
}
