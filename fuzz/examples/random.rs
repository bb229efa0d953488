//! Runs a fuzz target without a fuzzer, on numbered random inputs or on a file, and shrinks the first failure.

#![allow(unused_attributes, unused_imports, reason = "the targets are written as programs, and are modules here")]

use std::ops::Range;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use fuzz_bodies::random_input;
use process_hub_core::driver::testing::shrink;

// The targets get the macro below in place of libFuzzer's.
extern crate self as libfuzzer_sys;

macro_rules! as_function {
    (|$bytes:ident: &[u8]| $body:expr) => {
        pub(crate) fn run($bytes: &[u8]) {
            $body
        }
    };
}
pub(crate) use as_function as fuzz_target;

type Target = fn(&[u8]);

macro_rules! targets {
    ($($core:ident)*; $embed:ident; $($full:ident)*) => {
        #[path = "../fuzz_targets"]
        mod targets {
            $(pub(crate) mod $core;)*
            #[cfg(feature = "embed")] pub(crate) mod $embed;
            $(#[cfg(feature = "full")] pub(crate) mod $full;)*
        }

        const TARGETS: &[(&str, Target)] = &[
            $((stringify!($core), targets::$core::run),)*
            #[cfg(feature = "embed")] (stringify!($embed), targets::$embed::run),
            $(#[cfg(feature = "full")] (stringify!($full), targets::$full::run),)*
        ];
    };
}

targets! {
    config_text core_sequence frame_codec handshake hostile_peer migration_fsm names quorum registry_merge ring
    wire_decode;
    embedded;
    cert_identity core_cluster cron_text datagrams decisions_load durable_export durable_operations durable_record hooks
    file_values id_list persist_load saved_load trace_load values
}

const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
const USAGE: &str = "usage: random TARGET FROM..TO [SECONDS]    runs these random inputs, for at most so long
       random TARGET FILE                  runs one input, such as a fuzzer's artifact";

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    match run(&args) {
        Ok(report) => {
            println!("{report}");
            ExitCode::SUCCESS
        }
        Err(failure) => {
            println!("{failure}");
            ExitCode::FAILURE
        }
    }
}

fn run(args: &[String]) -> Result<String, String> {
    let (name, inputs, limit) = match args {
        [name, inputs] => (name, inputs, Duration::MAX),
        [name, inputs, seconds] => (name, inputs, Duration::from_secs(seconds.parse().map_err(|_| USAGE)?)),
        _ => return Err(USAGE.into()),
    };
    let Some((_, target)) = TARGETS.iter().find(|(known, _)| known == name) else {
        return Err(format!("there is no target {name:?}: build with `--features full`, or add it to {}", file!()));
    };

    let check = |input: &dyn std::fmt::Display, bytes: &[u8]| match shrink(bytes, target) {
        Some(failure) => Err(format!("{name} fails on input {input}. Shrunk:\n{failure:#}")),
        None => Ok(()),
    };

    let Some(numbers) = range(inputs) else {
        let bytes = std::fs::read(inputs).map_err(|error| format!("cannot read {inputs:?}: {error}\n{USAGE}"))?;
        check(inputs, &bytes)?;
        return Ok(format!("{name}: {inputs} passes"));
    };

    let began = Instant::now();
    let mut passed = 0;
    let mut shown_at = began;
    for number in numbers.take_while(|_| began.elapsed() < limit) {
        check(&number, &random_input::random_input(number))?;
        passed += 1;

        if shown_at.elapsed() >= PROGRESS_INTERVAL {
            shown_at = Instant::now();
            eprintln!("{name}: {passed} inputs pass so far");
        }
    }

    Ok(format!("{name}: {passed} inputs of {inputs} pass in {:.1?}", began.elapsed()))
}

fn range(text: &str) -> Option<Range<u64>> {
    let (from, to) = text.split_once("..")?;
    Some(from.parse().ok()?..to.parse().ok()?)
}
