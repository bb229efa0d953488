//! Benchmarks that compare ProcessHub with kameo, ractor, bare tokio and an earlier commit of ProcessHub. `hub/benches/run`
//! builds and runs them.
//!
//! Each measurement runs in fresh processes with tokio's default runtime or one thread, and prints its figures as `name value` lines.
//! The code uses only the API of the commit in `.ci/previous-release`, so that it builds against that commit too.

mod calls;
mod cluster;
mod echo;
mod floor;
mod placement;
mod plot;
mod process;
mod serial;
mod subscriptions;
mod survey;
mod sweep;
mod table;
mod turns;

use std::error::Error;
use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let result = match &args.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["measure", "one-thread", measurement @ ..] => measure_on_one_thread(measurement),
        ["measure", "survey", shape, name, size] => survey::measure(shape, name, size),
        ["measure", measurement @ ..] => measure(measurement),
        options => turns::run(options),
    };

    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

/// Runs one measurement, or one of the processes that a measurement starts.
#[tokio::main]
async fn measure(measurement: &[&str]) -> Result<()> {
    match *measurement {
        ["local"] => calls::local().await,
        ["remote"] => calls::remote().await,
        ["serial"] => serial::remote_calls().await,
        ["callers", callers, calls] => calls::fixed(callers.parse()?, calls.parse()?).await,
        ["floor"] => floor::client().await,
        ["floor-cold"] => floor::cold().await,
        ["floor-server"] => floor::server().await,
        ["starts"] => cluster::starts_join_and_kill(),
        ["starts", count] => cluster::starts_only(count.parse()?),
        ["takeover"] => cluster::small_takeover(),
        ["visible"] => cluster::visible().await,
        ["rest", nodes] => cluster::rest(nodes.parse()?),
        ["sweep"] => sweep::seeds(),
        ["node", name, ref join @ ..] => process::serve(process::node(name, join).await?).await,
        ["timed-node", name, join] => process::serve(serial::node(name, Some(join)).await?).await,
        _ => Err(format!("there is no measurement `{}`", measurement.join(" ")).into()),
    }
}

/// Runs a measurement of processor time, to which idle threads would add.
#[tokio::main(flavor = "current_thread")]
async fn measure_on_one_thread(measurement: &[&str]) -> Result<()> {
    match *measurement {
        ["quiet"] => subscriptions::quiet().await,
        ["events", nodes] => subscriptions::events(nodes.parse()?).await,
        ["kameo-events"] => subscriptions::kameo_events().await,
        _ => Err(format!("there is no measurement `{}` on one thread", measurement.join(" ")).into()),
    }
}

fn report(name: &str, value: f64) {
    println!("{name} {value}");
}

fn median(values: impl IntoIterator<Item = f64>) -> f64 {
    let mut values: Vec<f64> = values.into_iter().collect();
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}
