//! `process-hub page`: prints a link to a node's live page.

use serde_json::json;

use super::http::Client;
use super::print_json;
use crate::args::ClientArgs;
use crate::failure::Outcome;
use crate::output::line;

/// Starts no browser, because every user can read the arguments of a process.
pub(crate) fn page(args: &ClientArgs) -> Outcome {
    let client = Client::from_args(args)?;
    client.health()?;

    // A browser keeps the link in its history. So the link may hold a pass, which ends with the node, but no token.
    let url = match client.pass() {
        Some(pass) => format!("{}/v1/page/#pass={}", pass.base_url, pass.secret.expose()),
        None => format!("{}/v1/page/", client.base_url()),
    };

    if args.json {
        return print_json(&json!({ "url": url }));
    }
    line(url);
    Ok(())
}
