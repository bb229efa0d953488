//! `process-hub completions` and `man`: generated from the definition of the command line.

use std::path::Path;

use clap::{Command, CommandFactory};

use crate::args::{Cli, CompletionsArgs, ManArgs};
use crate::failure::{Failure, Outcome};
use crate::output::verbatim;
use crate::overwrite::{self, FileKind};

pub(crate) fn completions(args: &CompletionsArgs) -> Outcome {
    // Generate into a buffer, because the generator panics on write errors such as a closed pipe.
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut Cli::command(), "process-hub", &mut script);

    // Unify the program's name in the bash script: the generator spells a hyphenated name in two ways, which breaks the
    // completion of flags.
    verbatim(
        String::from_utf8_lossy(&script)
            .replace("process__subcmd__hub", "process__hub")
            .trim_end(),
    );

    Ok(())
}

fn check_pages(command: &Command, dir: &Path) -> Outcome {
    overwrite::check(&dir.join(clap_mangen::Man::new(command.clone()).get_filename()), FileKind::ManPage)?;
    command.get_subcommands().try_for_each(|command| check_pages(command, dir))
}

pub(crate) fn man(args: &ManArgs) -> Outcome {
    let mut command = Cli::command().disable_help_subcommand(true);
    let Some(dir) = &args.out else {
        let mut page = Vec::new();
        clap_mangen::Man::new(command).render(&mut page).map_err(Failure::failed)?;
        verbatim(String::from_utf8_lossy(&page).trim_end());
        return Ok(());
    };

    command.build();
    check_pages(&command, dir)?;
    std::fs::create_dir_all(dir)
        .and_then(|()| clap_mangen::generate_to(command, dir))
        .map_err(|error| {
            Failure::failed(format!("cannot write man pages to {}: {error}", dir.display()))
                .hint("name a writable directory with --out")
        })
}
