//! The `process-hub` program: it runs a node, client commands that call a node, or a demo.

#![forbid(unsafe_code)]

mod address;
mod admin;
mod args;
mod authority;
mod certificate;
mod client;
mod demo;
#[cfg(unix)]
mod descriptors;
mod echo;
mod failure;
mod gateway;
mod generate;
mod input;
mod leaving;
mod logging;
mod manifest;
mod metrics;
mod node;
mod output;
mod overwrite;
mod programs;
mod ready;
mod replay;
mod secret;
mod settings;
mod store;
mod systemd;
mod tally;
mod watched;
mod written;

use std::process::ExitCode;

use args::Command;
use process_hub_admin::__private::{api, exact, size};

/// Compared with glibc's allocator, mimalloc cuts memory use and join time by a quarter with a million children.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

// Only tests use this optional dependency.
#[cfg(feature = "linearizability-tests")]
use porcupine_rs as _;

fn main() -> ExitCode {
    if let Some(status) = programs::act_as_helper() {
        return status;
    }

    // The program owns its process. Unlike the libraries' own provider, this one runs on every processor.
    #[expect(deprecated, reason = "rustls's other provider takes a minute of C to build")]
    let _ = tokio_rustls::rustls::crypto::ring::default_provider().install_default();

    match args::parse().and_then(run) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            if output::is_json() {
                output::print_error(failure.to_json());
            } else {
                failure.lines().iter().for_each(output::print_error);
            }
            ExitCode::from(failure.exit as u8)
        }
    }
}

fn run(command: Command) -> failure::Outcome {
    // A node prints only status lines to standard output, so a failed write there does not fail the command.
    let is_node = matches!(command, Command::Node(_) | Command::Run(_));
    let outcome = match command {
        Command::Node(args) => node::run(&args),
        Command::Run(args) => programs::run::node_args(args).and_then(|args| node::run(&args)),
        Command::Demo(args) => demo::run(&args),
        Command::Ready(args) => client::ready(&args),
        Command::Members(args) => client::members(&args),
        Command::Hubs(args) => client::hubs(&args),
        Command::Doctor(args) => client::doctor(&args),
        Command::Top(args) => client::top(&args),
        Command::Page(args) => client::page(&args),
        Command::Ls(args) => client::ls(&args),
        Command::Get(args) => client::get(&args),
        Command::SetMetadata(args) => client::set_metadata(&args),
        Command::Start(args) => client::start(&args),
        Command::Stop(args) => client::stop(&args),
        Command::Call(args) => client::call(&args),
        Command::Durable(command) => client::durable(&command),
        Command::Events(args) => client::events(&args),
        Command::Subscribe(args) => client::subscribe(&args),
        Command::Watch(args) => client::watch(&args),
        Command::Export(args) => client::export(&args),
        Command::Import(args) => client::import(&args),
        Command::Explain(args) => client::explain(&args),
        Command::Plan(args) => client::plan(&args),
        Command::Migrate(args) => client::migrate(&args),
        Command::Unpin(args) => client::unpin(&args),
        Command::DropState(args) => client::drop_state(&args),
        Command::Cordon(args) => client::cordon(&args),
        Command::Uncordon(args) => client::uncordon(&args),
        Command::Drain(args) => client::drain(&args),
        Command::Undrain(args) => client::undrain(&args),
        Command::LeaveHub(args) => client::leave_hub(&args),
        Command::Pause(args) => client::pause(&args),
        Command::Resume(args) => client::resume(&args),
        Command::SetWeight(args) => client::set_weight(&args),
        Command::SetLabels(args) => client::set_labels(&args),
        Command::Settings(args) => client::settings(&args),
        Command::Forget(args) => client::forget(&args),
        Command::ResetClusterSize(args) => client::reset_cluster_size(&args),
        Command::Certificate(args) => certificate::run(&args),
        Command::Replay(args) => replay::run(&args),
        Command::Completions(args) => generate::completions(&args),
        Command::Man(args) => generate::man(&args),
    };
    outcome.and_then(|()| if is_node { Ok(()) } else { output::check_writes() })
}
