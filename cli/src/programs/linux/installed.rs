//! Checks whether this machine has a program's files, without running it.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::File;
use std::io::Read;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use process_hub_typed::Hub;

use crate::programs::allowed::Allowed;

/// The outcome of each program's last check, for callers that must not block.
#[derive(Clone, Default)]
pub(super) struct Problems(Arc<Mutex<BTreeMap<String, Option<String>>>>);

impl Problems {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Option<String>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn of(&self, name: &str) -> Option<String> {
        self.lock().get(name)?.clone()
    }

    pub(super) fn set(&self, name: &str, problem: Option<String>) {
        self.lock().insert(name.to_owned(), problem);
    }

    /// Checks a program every second, until the hub ends.
    pub(super) async fn watch(self, hub: Hub, name: String, program: Allowed) {
        while hub.is_alive() {
            self.set(&name, problem(&program).await);
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }
}

/// Runs [`check`] on a thread that may block.
pub(super) async fn problem(program: &Allowed) -> Option<String> {
    let program = program.clone();
    tokio::task::spawn_blocking(move || check(&program)).await.ok()?.err()
}

/// Fails if the program's directory, file or interpreter is missing.
pub(super) fn check(program: &Allowed) -> Result<(), String> {
    let directory = Path::new(program.directory.as_deref().unwrap_or("."));
    if program.directory.is_some() && !directory.is_dir() {
        return Err(format!("the program's directory `{}` is missing: create it", directory.display()));
    }

    let name = program.command.first().map_or("", String::as_str);
    let files = if name.contains('/') {
        vec![directory.join(name)]
    } else {
        let path = program.environment(std::env::vars_os()).remove(OsStr::new("PATH"));
        let path = path.unwrap_or_else(|| "/bin:/usr/bin".into());
        std::env::split_paths(&path).map(|dir| directory.join(dir).join(name)).collect()
    };

    // Like `execvp`, try the next file on the path if a script lacks its interpreter.
    let found = files
        .iter()
        .filter(|file| is_executable(file))
        .map(|file| check_interpreter(file, name, directory));
    found
        .reduce(Result::or)
        .ok_or_else(|| format!("the program's file `{name}` is missing or not executable: check its path"))?
}

fn check_interpreter(file: &Path, name: &str, directory: &Path) -> Result<(), String> {
    let mut head = Vec::new();
    // Ignore errors: a binary need not be readable. Linux reads this much of a script's first line.
    let _ = File::open(file).and_then(|file| file.take(256).read_to_end(&mut head));

    let line = head
        .strip_prefix(b"#!")
        .and_then(|rest| rest.split(|byte| *byte == b'\n').next())
        .unwrap_or_default();
    let first_word = line
        .split(|byte| b" \t".contains(byte))
        .find(|word| !word.is_empty())
        .map(OsStr::from_bytes);
    match first_word {
        Some(interpreter) if !is_executable(&directory.join(interpreter)) => {
            let remedy = if line.ends_with(b"\r") {
                "save the script with Unix line ends"
            } else {
                "install it"
            };
            Err(format!("the interpreter {interpreter:?} of `{name}` is missing: {remedy}"))
        }
        _ => Ok(()),
    }
}

fn is_executable(path: &Path) -> bool {
    path.metadata()
        .is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
}
