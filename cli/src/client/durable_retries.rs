//! `process-hub durable limit`, `retry` and `fire`: when scheduled work runs.

use process_hub_durable::Rate;
use serde_json::{Value, json};

use super::durable::{WAIT, path};
use super::http::encode_segment;
use super::{print_json, resolve_hub, table};
use crate::api::activities::{ActivitiesRow, ActivityRow, LimitsBody};
use crate::api::durable::StoredRow;
use crate::args::{DurableId, DurableLimit};
use crate::failure::{Failure, Outcome};
use crate::output::{line, warn};

pub(super) fn limit(args: &DurableLimit) -> Outcome {
    let hub = resolve_hub(&args.at)?;
    let paused = (args.pause || args.resume).then_some(args.pause);
    let body = LimitsBody {
        per_hour: args.rate.map(Rate::hourly),
        concurrency: args.concurrency,
        paused,
        reset: args.reset,
    };

    let changed = args.activity.as_ref().filter(|_| body != LimitsBody::default());
    let mut all: ActivitiesRow = match changed {
        Some(name) => hub.post(&format!("/activities/{}", encode_segment(name)), &body, WAIT)?,
        None => hub.get("/activities")?,
    };

    if let Some(name) = &args.activity {
        all.activities.retain(|row| row.name == *name);
        if all.activities.is_empty() {
            let failure = Failure::failed(format!("this node has no activity `{name}`"));
            return Err(failure.hint("`process-hub durable limit` lists its activities"));
        }
    }

    if args.concurrency == Some(1) {
        warn("a concurrency of 1 is no lock: each node runs one attempt");
    }
    if args.at.client.json {
        return print_json(&all);
    }

    let mut rows = table::borderless(["ACTIVITY", "RATE", "CONCURRENCY", "SET BY", "STATE"]);
    for ActivityRow { name, per_hour, concurrency, paused, overridden } in all.activities {
        let rate = per_hour.map_or("-".to_owned(), |attempts| Rate::per_hour(attempts).to_string());
        let concurrency = concurrency.map_or("-".to_owned(), |attempts| attempts.to_string());
        let source = if overridden { "operator" } else { "program" };
        let state = if paused { "paused" } else { "on" };
        rows.add_row([name.as_str(), rate.as_str(), concurrency.as_str(), source, state]);
    }

    table::print(&rows);
    if changed.is_some() {
        line("the other nodes follow within about 5 s");
    }

    Ok(())
}

pub(super) fn fire(child: &DurableId, alarm: &str) -> Outcome {
    let path = format!("{}/alarms/{}/fire", path(child), encode_segment(alarm));
    let answer: Value = resolve_hub(&child.at)?.post(&path, &json!({}), WAIT)?;
    line(if child.at.client.json {
        answer.to_string()
    } else {
        format!("alarm {alarm} fires now")
    });

    Ok(())
}

/// The warning for a child with more requests than its node lists.
fn unlisted(row: &StoredRow) -> Option<String> {
    let listed = row.pending.len();
    let count = row.unlisted_pending?;
    Some(format!(
        "{count} further requests keep their back-offs: repeat the command once these {listed} have ended"
    ))
}

/// Retries one request, or all listed ones that wait for a retry.
pub(super) fn retry(child: &DurableId, only: Option<&str>) -> Outcome {
    let hub = resolve_hub(&child.at)?;
    let path = path(child);
    let mut retried = Vec::new();
    let requests = match only {
        Some(request) => vec![request.to_owned()],
        None => {
            let row: StoredRow = hub.get(&path)?;
            unlisted(&row).into_iter().for_each(warn);
            let failed = row.pending.into_iter().filter(|it| it.attempts > 0 || it.error.is_some());
            failed.map(|it| it.id).collect()
        }
    };

    for request in requests {
        match hub.post::<Value>(&format!("{path}/requests/{}/retry", encode_segment(&request)), &json!({}), WAIT) {
            Ok(_) => retried.push(request),
            Err(failure) if only.is_none() && failure.code() == "no_request" => {}
            Err(failure) => return Err(failure),
        }
    }

    let text = format!("{} retried", retried.len());
    line(if child.at.client.json {
        json!({ "retried": retried }).to_string()
    } else {
        text
    });

    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_retry_warns_of_the_requests_that_it_cannot_reach() {
        let row = json!({ "deleted": false, "state": 0, "alarms": [], "keys": 0, "unsent": 0, "bytes": 0 });
        let row: StoredRow = serde_json::from_value(row).unwrap();
        assert_eq!(unlisted(&row), None);
        let warning = unlisted(&StoredRow { unlisted_pending: Some(7), ..row }).unwrap();
        assert!(warning.starts_with("7 further requests keep their back-offs"), "{warning}");
    }
}
