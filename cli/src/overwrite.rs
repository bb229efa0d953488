//! The guard of every command that writes a file: a command replaces only a file of its own sort.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use process_hub_history::viewer::History;

use crate::failure::{Failure, Outcome};

/// How much of a file shows its sort. Some tools write a description before a certificate.
const HEAD_BYTES: u64 = 16 << 10;

/// A sort of file that the program writes.
#[derive(Clone, Copy)]
pub(crate) enum FileKind {
    Backup,
    Certificate,
    Key,
    ManPage,
    ReplayPage,
    History,
}

impl FileKind {
    /// The sort's name, and whether a file that begins with `text` is of this sort.
    fn recognise(self, text: &str) -> (&'static str, bool) {
        let is_json_with = |start: &str| String::from_iter(text.split_whitespace()).starts_with(start);
        let has_key = text.contains("PRIVATE KEY-----");
        match self {
            Self::Backup => ("backup", is_json_with(r#"{"durable_export":"#)),
            Self::Certificate => ("plain certificate", text.contains("-----BEGIN CERTIFICATE") && !has_key),
            Self::Key => ("private key", has_key),
            Self::ManPage => ("man page", text.lines().any(|line| line.starts_with(".TH "))),
            Self::ReplayPage => ("page of a replay", text.contains("ProcessHub</title>\n<style>")),
            Self::History => ("history", is_json_with(&format!(r#"{{"format":"{}""#, History::FORMAT))),
        }
    }
}

/// Fails if writing `path` would destroy a file of another sort. A missing or empty file, a pipe and a device pass.
pub(crate) fn check(path: &Path, sort: FileKind) -> Outcome {
    let refusal = |cause: String| Failure::usage(format!("{} is not written: {cause}", path.display()));
    // A live database needs these files even while they are empty.
    let real = path.canonicalize().unwrap_or_else(|_| path.to_owned());
    let database = ["-wal", "-shm", "-journal"]
        .iter()
        .find_map(|suffix| real.to_str()?.strip_suffix(suffix));
    if let Some(database) = database.filter(|it| head(Path::new(it)).is_ok_and(|it| it.starts_with("SQLite format 3")))
    {
        return Err(refusal(format!("the name belongs to the database {database}")).hint("write to a new file"));
    }

    let hint = "write to a new file, or move this one away if nothing needs it";
    let head = head(path).map_err(|error| refusal(format!("it exists, and cannot be read: {error}")).hint(hint))?;
    let (name, is_own) = sort.recognise(head.trim_start_matches('\u{feff}'));
    // A database or an archive can contain any text.
    if head.trim().is_empty() || is_own && !head.contains('\0') {
        return Ok(());
    }

    Err(refusal(format!("it exists, and is no {name}")).hint(hint))
}

/// The beginning of a regular file, and nothing for any other path.
fn head(path: &Path) -> std::io::Result<String> {
    let mut bytes = Vec::new();
    if path.is_file() {
        File::open(path)?.take(HEAD_BYTES).read_to_end(&mut bytes)?;
    }
    Ok(String::from_utf8_lossy(&bytes).replace('\r', ""))
}
