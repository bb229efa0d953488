//! The secrets of the user who runs this process: the default cookie and the default admin token. This module is no
//! public promise.
//!
//! Each secret is one line in a file of `$PROCESS_HUB_SECRETS`, or else of `~/.process-hub`. Nodes create the files, and
//! commands only read them. The code stands here for the same reason as [`files`](crate::files).

#[cfg(all(test, unix))]
mod tests;

use std::fs::{self, File, Metadata, OpenOptions};
use std::io::{self, ErrorKind, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use process_hub_core::__private::log;

use crate::files;

/// The environment variable that names the directory of the secrets.
pub const VARIABLE: &str = "PROCESS_HUB_SECRETS";
/// The default directory, below the user's home.
const FOLDER: &str = ".process-hub";
/// The length of the shortest secret that is trusted, in bytes.
const SHORTEST: usize = 32;
/// The length of the longest file that is read, in bytes.
const LONGEST: usize = 1_024;

/// One of the user's secrets. Each has its own random bytes, so a scraper that has the token cannot join.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UserSecret {
    /// Admits nodes to the cluster.
    Cookie,
    /// Admits clients to the admin API.
    Token,
}

impl UserSecret {
    /// Reads the secret. Returns `None` if no node has made it yet.
    ///
    /// # Errors
    /// If the file cannot be read, or another user may know or change it. The error names the remedy.
    pub fn read(self) -> io::Result<Option<String>> {
        let Some(place) = Place::of_user() else { return Ok(None) };
        place.read(self)
    }

    /// Reads the secret, or makes it from `random`, which must be fresh bytes of the operating system.
    ///
    /// If the file cannot be made or trusted, this logs why, and returns a secret that only this process knows. So a
    /// lone node always starts, and never with a secret that another user knows.
    #[must_use]
    pub fn read_or_create(self, random: [u8; 32]) -> String {
        static OF_PROCESS: [OnceLock<String>; 2] = [OnceLock::new(), OnceLock::new()];

        let fresh: String = random.iter().map(|byte| format!("{byte:02x}")).collect();
        let error = match Place::of_user() {
            Some(place) => match place.read_or_create(self, &fresh) {
                Ok(secret) => {
                    log::info!(file = ?place.file(self), "using this user's {}", self.name());
                    return secret;
                }
                Err(error) => error.to_string(),
            },
            None => format!("this user has no home directory: name a private directory in {VARIABLE}"),
        };

        let effect = match self {
            Self::Cookie => "no other process can join this node, because this user's cookie cannot be used",
            Self::Token => "the admin API answers only probes, because this user's token cannot be used",
        };
        log::warn!(error, "{effect}");
        OF_PROCESS[self as usize].get_or_init(|| fresh).clone()
    }

    fn name(self) -> &'static str {
        match self {
            Self::Cookie => "cookie",
            Self::Token => "token",
        }
    }
}

/// The directory of the secrets.
#[derive(Debug)]
struct Place {
    dir: PathBuf,
    /// The home directory, if it has determined `dir`.
    home: Option<PathBuf>,
}

impl Place {
    fn of_user() -> Option<Self> {
        if let Some(dir) = std::env::var_os(VARIABLE)
            && !dir.is_empty()
        {
            return Some(Self { dir: dir.into(), home: None });
        }

        let home = std::env::home_dir().filter(|home| home.is_absolute())?;
        Some(Self::in_home(home))
    }

    fn in_home(home: PathBuf) -> Self {
        Self { dir: home.join(FOLDER), home: Some(home) }
    }

    fn file(&self, secret: UserSecret) -> PathBuf {
        self.dir.join(secret.name())
    }

    fn read(&self, secret: UserSecret) -> io::Result<Option<String>> {
        let path = self.file(secret);
        let read = || {
            check_dir(&self.dir)?;
            // Check before opening too, because opening a pipe would block.
            check_file(&path, &fs::metadata(&path)?)?;

            let file = File::open(&path)?;
            check_file(&path, &file.metadata()?)?;
            file.lock_shared()?;
            content(&path, &file)
        };

        match read() {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            read => read.map_err(|error| with_remedy(&path, error)),
        }
    }

    fn read_or_create(&self, secret: UserSecret, fresh: &str) -> io::Result<String> {
        // Reading comes first, since it also works in a read-only directory.
        if let Some(existing) = self.read(secret)? {
            return Ok(existing);
        }

        let path = self.file(secret);
        self.create_dir()
            .and_then(|()| fill(&path, fresh))
            .map_err(|error| with_remedy(&path, error))
    }

    fn create_dir(&self) -> io::Result<()> {
        // Root must neither create a home such as `/nonexistent`, nor leave its files in the home that `sudo` has kept.
        if let Some(home) = &self.home
            && !is_own(&fs::metadata(home)?)?
        {
            return Err(untrusted(home, "belongs to another user", &format!("name a private directory in {VARIABLE}")));
        }

        files::create_dir(&self.dir)?;
        check_dir(&self.dir)
    }
}

/// Writes `fresh` unless the file has a secret, and returns the file's secret. The lock makes nodes that start together
/// agree. A crash can leave an empty file, which the next node fills.
fn fill(path: &Path, fresh: &str) -> io::Result<String> {
    let mut options = OpenOptions::new();
    options.read(true).write(true).create(true).truncate(false);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);

    let mut file = options.open(path)?;
    check_file(path, &file.metadata()?)?;
    file.lock()?;
    if let Some(existing) = content(path, &file)? {
        return Ok(existing);
    }

    let written = file.write_all(format!("{fresh}\n").as_bytes()).and_then(|()| file.sync_all());
    if let Err(error) = written {
        // A part of the secret must not pass for the whole.
        let _ = file.set_len(0);
        return Err(error);
    }

    Ok(fresh.to_owned())
}

/// The secret in a locked file, or `None` if the file is empty.
fn content(path: &Path, file: &File) -> io::Result<Option<String>> {
    let mut bytes = Vec::new();
    file.take(LONGEST as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.is_empty() {
        return Ok(None);
    }

    let secret = bytes.trim_ascii();
    let is_usable = bytes.len() <= LONGEST && secret.len() >= SHORTEST && secret.iter().all(u8::is_ascii_graphic);
    if !is_usable {
        let problem = format!("is not one line of {SHORTEST} to {LONGEST} visible ASCII characters");
        return Err(untrusted(path, &problem, "delete it, and the next node makes a new one"));
    }

    Ok(Some(String::from_utf8_lossy(secret).into_owned()))
}

fn check_dir(dir: &Path) -> io::Result<()> {
    let metadata = fs::metadata(dir)?;
    if !is_own(&metadata)? {
        return Err(untrusted(dir, "belongs to another user", &format!("name a private directory in {VARIABLE}")));
    }
    if has_any_mode(&metadata, 0o022) {
        let remedy = format!("chmod 700 it, or name a private directory in {VARIABLE}");
        return Err(untrusted(dir, "can be changed by other users", &remedy));
    }

    Ok(())
}

fn check_file(path: &Path, metadata: &Metadata) -> io::Result<()> {
    let problem = if !metadata.is_file() {
        "is not a plain file"
    } else if !is_own(metadata)? {
        "belongs to another user"
    } else if has_any_mode(metadata, 0o077) {
        "is open to other users"
    } else {
        return Ok(());
    };

    // Changing its mode or owner would not help, since another user may have read it.
    Err(untrusted(path, problem, "delete it, and the next node makes a new one"))
}

#[cfg(unix)]
fn is_own(metadata: &Metadata) -> io::Result<bool> {
    use std::os::unix::fs::MetadataExt;

    // The standard library has no `geteuid`, but a new pipe belongs to the user who has made it.
    let (pipe, _) = io::pipe()?;
    let user = File::from(std::os::fd::OwnedFd::from(pipe)).metadata()?.uid();
    Ok(metadata.uid() == user)
}

#[cfg(unix)]
fn has_any_mode(metadata: &Metadata, bits: u32) -> bool {
    std::os::unix::fs::MetadataExt::mode(metadata) & bits != 0
}

/// On Windows, the files inherit the access list of the user's profile.
#[cfg(not(unix))]
fn is_own(_: &Metadata) -> io::Result<bool> {
    Ok(true)
}

#[cfg(not(unix))]
fn has_any_mode(_: &Metadata, _: u32) -> bool {
    false
}

fn untrusted(path: &Path, problem: &str, remedy: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, format!("{} {problem}: {remedy}", path.display()))
}

/// Adds the path and a remedy to an error of the operating system.
fn with_remedy(path: &Path, error: io::Error) -> io::Error {
    if error.kind() == ErrorKind::InvalidData {
        return error;
    }

    let text = format!("{} cannot be used ({error}): name a private, writable directory in {VARIABLE}", path.display());
    io::Error::new(error.kind(), text)
}
