//! Sets madsim's runtime up: its wall clock, tokio's random choices, and the panics of tasks.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::time::{SystemTime, UNIX_EPOCH};

use madsim::runtime::Runtime;
use process_hub_testkit::platform::{LONGEST, WALL_CLOCK_START};

/// The beginnings of the panics with which madsim gives a run up.
const FATAL_MESSAGES: [&str; 2] = ["time limit exceeded", "no events, all tasks will block"];

pub(crate) fn with_runtime<T>(seed: u64, run: impl FnOnce(&Runtime) -> T) -> T {
    // First, because madsim can seed `HashMap` only before the thread has used one.
    let mut runtime = Runtime::with_seed_and_config(seed, Default::default());
    // madsim begins at a random time in 2022.
    let skipped = runtime.block_on(async {
        let gap = (UNIX_EPOCH + WALL_CLOCK_START)
            .duration_since(SystemTime::now())
            .unwrap_or_default();
        madsim::time::advance(gap);
        gap
    });

    // Without a limit, the nodes' timers would keep the run going forever if its scenario hangs.
    runtime.set_time_limit(skipped + LONGEST);
    runtime.set_allow_system_thread(std::env::var_os("MADSIM_ALLOW_SYSTEM_THREAD").is_some());
    cfg_select! {
        tokio_unstable => with_seeded_tokio(seed, || run(&runtime)),
        _ => run(&runtime),
    }
}

/// `madsim-tokio` re-exports the real `select!` and `watch`, which take a seed only from a real runtime.
#[cfg(tokio_unstable)]
fn with_seeded_tokio<T>(seed: u64, run: impl FnOnce() -> T) -> T {
    let tokio = real_tokio::runtime::Builder::new_current_thread()
        .rng_seed(real_tokio::runtime::RngSeed::from_bytes(&seed.to_le_bytes()))
        // Such a task would never run. The harness knows these words of tokio, and adds its advice.
        .on_task_spawn(|_| panic!("there is no reactor running for a task of the real tokio"))
        .build()
        .unwrap_or_else(|error| unreachable!("a runtime without drivers needs no resources: {error}"));

    // The whole run is one poll, so tokio's budget would never be renewed.
    tokio.handle().block_on(real_tokio::task::unconstrained(async { run() }))
}

/// Runs `main` to its end. As in tokio, another task's panic ends only that task, and the harness judges the panic.
pub(crate) fn run_past_panics(seed: u64, main: impl Future<Output = ()> + 'static) {
    with_runtime(seed, |runtime| {
        let (end, alive) = real_tokio::sync::mpsc::channel::<()>(1);
        let mut main = Some(async move {
            main.await;
            drop(alive);
        });
        loop {
            let main = main.take();
            let end = end.clone();
            let wait = async move {
                let _task = main.map(madsim::task::spawn_local);
                end.closed().await;
            };
            let Err(panic) = catch_unwind(AssertUnwindSafe(|| runtime.block_on(wait))) else { return };

            let text = panic
                .downcast_ref::<String>()
                .map(String::as_str)
                .or_else(|| panic.downcast_ref().copied());
            if text.is_some_and(|text| FATAL_MESSAGES.iter().any(|fatal| text.starts_with(fatal))) {
                resume_unwind(panic);
            }
        }
    });
}
