//! `process-hub ready`: checks, or waits until, a node is ready.

use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::http::Client;
use super::{print_json, print_unless_json};
use crate::args::ReadyArgs;
use crate::failure::{Exit, Outcome};

/// The polling interval of `--wait`.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Checks whether a node is ready. With `--wait`, retries until the timeout, even if the node is not reachable yet.
pub(crate) fn ready(args: &ReadyArgs) -> Outcome {
    let client = Client::from_args(&args.client)?;
    let until = Instant::now() + Duration::from_millis(args.timeout);
    loop {
        match client.get::<Value>("/v1/ready") {
            Ok(answer) if args.client.json => return print_json(&answer),
            Ok(_) => {
                print_unless_json(false, "ready");
                return Ok(());
            }
            Err(failure) if !args.wait || failure.exit == Exit::Usage || Instant::now() >= until => {
                return Err(failure);
            }
            Err(_) => thread::sleep(POLL_INTERVAL),
        }
    }
}
