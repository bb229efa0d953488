//! The launcher: the code that runs first in a program's process. It asks Linux to kill the process when its parent,
//! the keeper, dies, and then executes the program. It is a separate step because doing this between `fork` and `exec`
//! would need unsafe code.

use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};

use rustix::process::{
    Resource, Rlimit, Signal, getppid, getrlimit, getsid, set_parent_process_death_signal, setrlimit,
};

use super::protocol::{PLAN_VARIABLE, Plan};
use crate::output::print_error;

/// Replaces this process with the program. Returns only if the program cannot be run, with the exit status that a shell
/// would give.
pub(super) fn launch(plan: &Plan) -> io::Result<ExitCode> {
    set_parent_process_death_signal(Some(Signal::KILL))?;

    // Check that the parent is still the keeper, which is the session leader. Any other parent means that the keeper
    // died before the death signal was set up.
    if getppid() != Some(getsid(None)?) {
        return Err(io::Error::other("the keeper has ended"));
    }

    setrlimit(Resource::Nofile, Rlimit { current: plan.open_files, ..getrlimit(Resource::Nofile) })?;
    let (file, args) = plan
        .command
        .split_first()
        .ok_or_else(|| io::Error::other("the command is empty"))?;
    let mut command = Command::new(file);
    if let Some(directory) = &plan.directory {
        if let Err(error) = std::env::set_current_dir(directory) {
            print_error(format_args!("cannot enter the directory `{directory}`: {error}"));
            return Ok(ExitCode::from(126));
        }
        command.env("PWD", std::env::current_dir()?);
    }

    let error = command.args(args).env_remove(PLAN_VARIABLE).exec();
    let (status, remedy) = match error.kind() {
        io::ErrorKind::NotFound => (127, "check its path, and the interpreter on its first line"),
        _ => (126, "check that the node's user may execute it"),
    };
    print_error(format_args!("cannot run `{file}`: {error}: {remedy}"));
    Ok(ExitCode::from(status))
}
