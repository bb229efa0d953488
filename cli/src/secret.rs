//! Reads secrets from files: the cookie (the secret that a cluster's nodes share) and the admin API's token.

use std::fmt;
use std::path::Path;

use process_hub_admin::MIN_SECRET_BYTES;

use crate::failure::{Failure, Outcome};
use crate::input;

/// A secret, redacted in `Debug` output so that it stays out of logs.
#[derive(Clone)]
pub(crate) struct Secret(String);

impl Secret {
    pub(crate) fn expose(&self) -> &str {
        &self.0
    }
}

impl From<String> for Secret {
    fn from(text: String) -> Self {
        Self(text)
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[redacted]")
    }
}

/// Whether the text may include a store's URL with a password.
pub(crate) fn may_have_password(text: &str) -> bool {
    text.contains('@') || text.contains("password")
}

/// The contents of a cookie file, which holds the cluster's shared secret: one line, or two while the secret is being
/// changed.
pub(crate) struct Cookies {
    pub(crate) current: Secret,
    pub(crate) previous: Option<Secret>,
    /// A warning if other users can access the file. A node accepts such a file only if it is restricted to loopback.
    pub(crate) access_warning: Option<String>,
    /// A warning if a cookie is short enough to be guessed. A node accepts such a cookie only if it is restricted to
    /// loopback.
    pub(crate) length_warning: Option<String>,
}

/// Reads a cookie file.
pub(crate) fn cookies(path: &Path) -> Outcome<Cookies> {
    let mut lines = read(path, "cookie", 2)?.into_iter().map(Secret);
    let Some(current) = lines.next() else {
        return Err(Failure::usage(format!("the cookie file {} is empty", path.display()))
            .hint("write a secret into it: openssl rand -hex 32 > FILE && chmod 600 FILE"));
    };

    let previous = lines.next();
    if lines.next().is_some() {
        return Err(Failure::usage(format!("the cookie file {} has more than two lines", path.display()))
            .hint("the first line is the cookie; the second, if any, the previous one while it is being changed"));
    }

    let short = [Some(&current), previous.as_ref()]
        .into_iter()
        .flatten()
        .any(|secret| secret.0.len() < MIN_SECRET_BYTES);
    let short = short.then(|| format!("the cookie in {} is shorter than {MIN_SECRET_BYTES} bytes", path.display()));
    Ok(Cookies { current, previous, access_warning: exposed(path), length_warning: short })
}

/// Reads a token file: one line.
pub(crate) fn token(path: &Path) -> Outcome<Secret> {
    let mut lines = read(path, "token", 1)?.into_iter();
    match (lines.next(), lines.next()) {
        (Some(token), None) if token.bytes().all(|byte| byte.is_ascii_graphic()) => Ok(Secret(token)),
        _ => Err(Failure::usage(format!("the token file {} must hold one line of visible ASCII", path.display()))
            .hint("make one: openssl rand -hex 32 > FILE && chmod 600 FILE")),
    }
}

/// Returns a warning if other users can access the token file, or if the token is too short.
pub(crate) fn token_weakness(path: &Path, token: &Secret) -> Option<String> {
    let short = token.0.len() < MIN_SECRET_BYTES;
    exposed(path)
        .or_else(|| short.then(|| format!("the token in {} is shorter than {MIN_SECRET_BYTES} bytes", path.display())))
}

/// The lines that are not empty, exactly as written: nodes of every release must read the same secret from a file. If
/// there are more than `most`, the caller must refuse the file.
fn read(path: &Path, description: &str, most: usize) -> Outcome<Vec<String>> {
    let unusable = |problem: &str| {
        Failure::usage(format!("cannot read the {description} file {}: {problem}", path.display()))
            .hint("make one: openssl rand -hex 32 > FILE && chmod 600 FILE")
    };
    let text = input::read(path).map_err(|problem| unusable(&problem))?;
    let lines: Vec<_> = text
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty())
        .take(most + 1)
        .collect();

    if lines.len() <= most && lines.iter().any(|line| line.starts_with("# ")) {
        let path = path.display();
        tracing::warn!("the {description} file {path} has a comment, which counts as a secret: remove the comment");
    }

    Ok(lines.into_iter().map(str::to_owned).collect())
}

/// Returns a warning if every user of this machine can read or change the file.
#[cfg(unix)]
pub(crate) fn exposed(path: &Path) -> Option<String> {
    let open = open_to_others(path)?;
    Some(format!(
        "every user of this machine can {open} {}: chmod o-rwx it, or mount it with mode 0440",
        path.display()
    ))
}

/// Returns "read" or "change" if users outside the file's owner and group have that access. Group permissions are not
/// checked: orchestrators share secrets with the process's group, and with an access control list the group bits do not
/// describe the group.
#[cfg(unix)]
fn open_to_others(path: &Path) -> Option<&'static str> {
    use std::os::unix::fs::MetadataExt;

    // Resolve all symbolic links first, because a mounted secret can be a link to a link.
    let path = path.canonicalize().ok()?;
    let file = path.metadata().ok()?;
    let open = match file.mode() {
        mode if mode & 0o004 != 0 => "read",
        mode if mode & 0o002 != 0 => "change",
        _ => return None,
    };

    let is_closed = |dir: &Path| dir.metadata().is_ok_and(|dir| dir.mode() & 0o001 == 0);
    if path.ancestors().skip(1).any(is_closed) { None } else { Some(open) }
}

#[cfg(not(unix))]
pub(crate) fn exposed(_: &Path) -> Option<String> {
    None
}

#[cfg(all(test, unix))]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test")]

    use std::fs::{self, Permissions};
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn file(dir: &Path, mode: u32) -> std::path::PathBuf {
        let path = dir.join(format!("{mode:o}"));
        fs::write(&path, "secret").unwrap();
        fs::set_permissions(&path, Permissions::from_mode(mode)).unwrap();
        path
    }

    #[test]
    fn world_accessible_secrets_are_exposed() {
        // `TMPDIR` may be closed to other users, as on macOS.
        let dir = tempfile::tempdir_in("/tmp").unwrap();
        fs::set_permissions(dir.path(), Permissions::from_mode(0o700)).unwrap();
        let open = |mode| open_to_others(&file(dir.path(), mode));
        assert_eq!(open(0o644), None, "its directory is closed");

        fs::set_permissions(dir.path(), Permissions::from_mode(0o755)).unwrap();
        // Two owner-only modes, two group modes (as from Kubernetes or a systemd ACL), and two modes open to all users.
        assert_eq!(
            [0o400, 0o600, 0o440, 0o640, 0o444, 0o602].map(open),
            [None, None, None, None, Some("read"), Some("change")]
        );
    }

    #[test]
    fn a_link_is_as_exposed_as_its_target() {
        let dir = tempfile::tempdir_in("/tmp").unwrap();
        fs::set_permissions(dir.path(), Permissions::from_mode(0o755)).unwrap();
        let closed = tempfile::tempdir().unwrap();
        fs::set_permissions(closed.path(), Permissions::from_mode(0o700)).unwrap();

        let link = closed.path().join("link");
        std::os::unix::fs::symlink(file(dir.path(), 0o444), &link).unwrap();
        assert_eq!(open_to_others(&link), Some("read"));
    }

    #[test]
    fn secrets_are_taken_as_written() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("secret");
        for text in ["${HOME}", "literal:abc", "$ECRET_1", "%abc%", "<abc>", "{{abc}}", "```abc", "<html>"] {
            fs::write(&path, text).unwrap();
            assert_eq!([cookies(&path).unwrap().current.expose(), token(&path).unwrap().expose()], [text; 2]);
        }
    }

    #[test]
    fn secrets_ignore_a_byte_order_mark() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("cookie");
        fs::write(&path, "\u{feff}a cookie of thirty-two characters\r\n").unwrap();
        assert_eq!(cookies(&path).unwrap().current.expose(), "a cookie of thirty-two characters");
    }
}
