//! `process-hub top`: the calls and the work of a hub's nodes, by kind.

use super::{print_json, resolve_hub, table};
use crate::api::traffic::{KindTraffic, Point, TrafficRow, WorkTraffic};
use crate::args::TopArgs;
use crate::failure::Outcome;
use crate::output::line;

const BARS: [char; 9] = ['.', '▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];

pub(crate) fn top(args: &TopArgs) -> Outcome {
    let hub = resolve_hub(&args.at)?;
    let mut traffic: TrafficRow = hub.get("/traffic")?;
    traffic
        .kinds
        .retain(|it| args.kind.as_ref().is_none_or(|kind| it.kind == *kind));

    if args.at.client.json {
        return print_json(&traffic);
    }

    let mut rows = table::borderless(["KIND", "CALLS/S", "ERRORS/S", "P50 MS", "P99 MS", "BUSIEST"]);
    for KindTraffic { kind, now, busiest, .. } in &traffic.kinds {
        let figures = [Some(now.calls), Some(now.errors), now.p50_ms, now.p99_ms];
        let [calls, errors, p50, p99] = figures.map(|value| value.map_or("-".to_owned(), format_number));
        let ids = Vec::from_iter(busiest.iter().take(3).map(|child| child.id.as_str()));
        rows.add_row([kind, &calls, &errors, &p50, &p99, &ids.join(" ")]);
    }

    if traffic.kinds.is_empty() {
        line(format_args!("no {} of hub {} was called lately", args.kind.as_deref().unwrap_or("child"), hub.name));
    } else {
        table::print(&rows);
    }

    print_work(&traffic.kinds);
    for kind in &traffic.kinds {
        if args.kind.is_some() {
            details(kind);
        }
        if let Some(error) = &kind.last_error {
            line(format_args!("a recent error of {}: {error}", kind.kind));
        }

        for (work, error) in kind.work.iter().filter_map(|work| Some((work, work.last_error.as_ref()?))) {
            line(format_args!("a recent failure in the {} of {}: {error}", name(work), kind.kind));
        }
    }

    if !traffic.missing.is_empty() {
        line(format_args!("the calls from {} are missing: see process-hub doctor", traffic.missing.join(", ")));
    }

    Ok(())
}

/// Such as `turns`, or `attempts:charge`.
fn name(work: &WorkTraffic) -> String {
    work.activity
        .as_ref()
        .map_or_else(|| work.sort.clone(), |activity| format!("{}:{activity}", work.sort))
}

fn print_work(kinds: &[KindTraffic]) {
    let mut rows = table::borderless(["KIND", "WORK", "COUNT/S", "FAILURES/S", "P99 MS", "OLDEST WAITING"]);
    for (kind, work) in kinds.iter().flat_map(|it| it.work.iter().map(move |work| (&it.kind, work))) {
        let figures = [Some(work.now.calls), Some(work.now.errors), work.now.p99_ms];
        let [count, failures, p99] = figures.map(|value| value.map_or("-".to_owned(), format_number));
        let waiting = format!("{} s{}", work.waiting_ms / 1_000, if work.paused { ", paused" } else { "" });
        rows.add_row([kind.clone(), name(work), count, failures, p99, waiting]);
    }

    if !rows.is_empty() {
        line("");
        table::print(&rows);
    }
}

fn details(kind: &KindTraffic) {
    let mut charts = table::borderless(["SERIES", "THE LAST FIVE MINUTES", "PEAK"]);
    let mut chart = |name: &str, history: &[Point], value: fn(&Point) -> f64| {
        let peak = history.iter().map(value).fold(0.0, f64::max);
        let bars = history
            .iter()
            .map(|point| BARS[((value(point) / peak * 8.0).ceil() as usize).min(8)]);
        charts.add_row([name.to_owned(), bars.collect(), format_number(peak)]);
    };

    chart("calls/s", &kind.history, |point| point.calls);
    chart("errors/s", &kind.history, |point| point.errors);
    chart("p99 ms", &kind.history, |point| point.p99_ms.unwrap_or_default());

    for work in &kind.work {
        chart(&format!("{}/s", name(work)), &work.history, |point| point.calls);
        chart(&format!("failed {}/s", name(work)), &work.history, |point| point.errors);
    }

    let mut children = table::borderless(["CHILD", "CALLS/S"]);
    children.add_rows(kind.busiest.iter().map(|child| [child.id.clone(), format_number(child.calls)]));
    for rows in [charts, children].iter().filter(|rows| !rows.is_empty()) {
        line("");
        table::print(rows);
    }
}

fn format_number(value: f64) -> String {
    let decimals = [0.1, 10.0].iter().filter(|limit| value > 0.0 && value < **limit).count();
    format!("{value:.decimals$}")
}
