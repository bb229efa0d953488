//! Checks that a file is a database before the store opens it. Beside an old log, SQLite takes the header from the log,
//! and then writes the log's pages over whatever the file holds.

use std::path::Path;

use rusqlite::{Connection, ErrorCode, OpenFlags};

/// Fails if the file has content, but no header of SQLite. The store's own connection reports any other problem.
///
/// An immutable connection ignores the log. A plain read will not do: closing a file drops all locks that the process has
/// on that file, including those of the application's connections.
pub(super) fn check(path: &Path) -> rusqlite::Result<()> {
    let escaped = String::from_iter(path.as_os_str().as_encoded_bytes().iter().map(|byte| format!("%{byte:02x}")));
    let flags = OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_URI | OpenFlags::SQLITE_OPEN_NO_MUTEX;
    let connection = Connection::open_with_flags(format!("file:{escaped}?immutable=1"), flags);
    match connection.and_then(|it| it.query_row("PRAGMA schema_version", [], |_| Ok(()))) {
        Err(error) if error.sqlite_error_code() == Some(ErrorCode::NotADatabase) => Err(error),
        _ => Ok(()),
    }
}
