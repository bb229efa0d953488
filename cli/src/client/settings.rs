//! `process-hub settings`.

use std::collections::{BTreeMap, BTreeSet};
use std::thread;
use std::time::{Duration, Instant};

use super::{At, at, print_json, table};
use crate::api::steering::{SettingBody, SettingsRow};
use crate::args::SettingsArgs;
use crate::failure::{Failure, Outcome};
use crate::output::line;

/// The interval for polling whether all members have applied a change.
const EVERY: Duration = Duration::from_millis(50);

pub(crate) fn settings(args: &SettingsArgs) -> Outcome {
    let hub = at(&args.at)?;
    let settings = match &args.set {
        Some(change) => set(&hub, change, Duration::from_millis(args.timeout))?,
        None => hub.get("/settings")?,
    };
    if args.at.client.json {
        print_json(&settings)?;
    } else {
        print(&settings);
    }
    match &args.set {
        Some(_) if !settings.behind.is_empty() => {
            let text = format!("the setting has changed, but not yet on {}", settings.behind.join(", "));
            return Err(Failure::failed(text).hint("each follows as soon as it is reached; see process-hub members"));
        }
        Some(_) if !args.at.client.json => {
            line("changed on all nodes. Change their flags too, or it is undone once all have restarted");
        }
        _ => {}
    }
    Ok(())
}

/// Changes a setting, and waits until all members have it or the timeout expires.
fn set(hub: &At, change: &str, timeout: Duration) -> Outcome<SettingsRow> {
    let Some((name, value)) = change.split_once('=') else {
        return Err(Failure::usage(format!("--set `{change}` has no value")).hint("write it as migration=hot:handover"));
    };
    let body = SettingBody { name: name.trim().to_owned(), value: value.trim().to_owned() };
    let (mut settings, began): (SettingsRow, _) = (hub.post("/settings", &body, Duration::ZERO)?, Instant::now());
    while !settings.behind.is_empty() && began.elapsed() < timeout {
        thread::sleep(EVERY);
        settings = hub.get("/settings")?;
    }
    Ok(settings)
}

fn print(settings: &SettingsRow) {
    // List pending changes ("wishes") too: they may name lease times, which are not yet among the effective settings.
    let wished = settings.waiting.values().flat_map(BTreeMap::keys);
    let mut rows = table::plain(["SETTING", "EFFECTIVE", "WISHED"]);
    for name in settings.effective.keys().chain(wished).collect::<BTreeSet<_>>() {
        let mut by_value: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for (node, value) in settings.waiting.iter().filter_map(|(node, wish)| Some((node, wish.get(name)?))) {
            by_value.entry(value).or_default().push(node);
        }
        let wishes: Vec<String> = by_value.iter().map(|(value, by)| format!("{value} by {}", by.join(", "))).collect();
        rows.add_row([name.as_str(), settings.effective.get(name).map_or("-", String::as_str), &wishes.join("; ")]);
    }
    table::print(&rows);
    if let Some(why) = &settings.hindrance {
        line(format_args!("this node's wish waits, because {why}"));
    }
}
