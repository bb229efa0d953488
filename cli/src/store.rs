//! Opens the store of durable children that the flags of `process-hub node` name. The store's URL may contain a
//! password, so no message quotes it.

use std::path::Path;

use process_hub_durable::store::AnyStore;
use process_hub_durable::{Budget, DurableBuilder};
use process_hub_typed::HubBuilder;

use crate::args::NodeArgs;
use crate::failure::{Failure, Outcome};
use crate::tally::Tally;
use crate::written::{self, Role, ValueResolver};
use crate::{input, secret};

pub(crate) const URL_VARIABLE: &str = "PROCESS_HUB_STORE";

/// The store that the flags or the environment name, if any.
pub(crate) fn configured_store(args: &NodeArgs) -> Outcome<Option<AnyStore>> {
    let (source, url) = match (&args.store, &args.store_file) {
        (Some(url), _) => ("--store", url.expose().to_owned()),
        (None, Some(path)) => ("--store-file", read(path)?),
        (None, None) => match std::env::var_os(URL_VARIABLE).filter(|url| !url.is_empty()) {
            Some(url) => (
                URL_VARIABLE,
                url.into_string()
                    .map_err(|_| Failure::usage(format!("{URL_VARIABLE} is not UTF-8")))?,
            ),
            None => return Ok(None),
        },
    };

    // A pipe or standard input can be read only once.
    let store = match args.store_file.clone().filter(|path| path != Path::new("-") && path.is_file()) {
        Some(path) => AnyStore::from_rotating_url(url.trim(), move || reread_url(&path)),
        None => AnyStore::from_url(url.trim()),
    };
    store.map(Some).map_err(|error| Failure::usage(error).with_context(source))
}

/// The URL that the file has now, for a new connection.
fn reread_url(path: &Path) -> Option<String> {
    let url = input::read(path).and_then(|text| url_in(&text, &mut ValueResolver::default()));
    if let Err(problem) = &url {
        tracing::warn!(?path, problem, "--store-file has no URL now, so the store keeps the previous one");
    }
    url.ok()
}

fn url_in(text: &str, values: &mut ValueResolver) -> Result<String, String> {
    let text = text.trim();
    if text.lines().count() != 1 {
        Err("it must have one line".to_owned())
    } else if text.starts_with(['"', '\'']) {
        Err("the URL is in quotes: remove them".to_owned())
    } else {
        values.resolve("the URL", text, Role::Store)
    }
}

pub(crate) fn read(path: &Path) -> Outcome<String> {
    let failure = |problem: &str| {
        Failure::usage(format!("--store-file {}: {problem}", path.display())).hint("write the store's URL into it")
    };
    let text = input::read(path).map_err(|problem| failure(&problem))?;

    let mut values = ValueResolver::default();
    let url = url_in(&text, &mut values).map_err(|problem| failure(&problem))?;
    if let Some(file) = written::sqlite_file(&url) {
        values
            .check_relative_path("the URL", file, path)
            .map_err(|problem| failure(&problem))?;
    }

    values.log(path.display());
    if let Some(exposed) = secret::exposed(path)
        && secret::may_have_password(&text)
    {
        tracing::warn!("{exposed}");
    }

    Ok(url)
}

/// Adds the store and the built-in durable kind `tally` to a hub, if the node has a store.
pub(crate) fn register(hub: HubBuilder, store: Option<&AnyStore>, args: &NodeArgs) -> HubBuilder {
    let Some(store) = store else { return hub };
    let mut budget = Budget::default();
    budget.children = args.awake_children as usize;
    budget.bytes = (args.awake_mb as usize).saturating_mul(1 << 20);
    hub.state_store(store.clone()).durable_budget(budget).durable::<Tally>()
}
