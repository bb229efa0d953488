//! Adds up the calls and the work of a hub's nodes, by kind. Periods are matched by their age, so clocks need not agree.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use process_hub_typed::__private::layer::{Period, Traffic};

use crate::shared::api::traffic::{BusyChild, KindTraffic, NodeWork, Point, WorkTraffic};

const MAX_BUSIEST: usize = 10;

/// Adds up the workloads of one kind, by sort and activity.
pub(crate) fn add_up_work(workloads: Vec<NodeWork>) -> Vec<WorkTraffic> {
    let mut sorts = BTreeMap::<_, (Vec<Traffic>, u64, bool)>::new();
    for NodeWork { sort, activity, traffic, waiting_ms, is_paused, .. } in workloads {
        let (nodes, longest_ms, paused) = sorts.entry((sort, activity)).or_default();
        nodes.extend(traffic);
        *longest_ms = waiting_ms.max(*longest_ms);
        *paused = *paused || is_paused;
    }

    let rows = sorts.into_iter().map(|((sort, activity), (nodes, waiting_ms, paused))| {
        let KindTraffic { now, history, last_error, .. } = add_up("", true, &nodes);
        WorkTraffic { sort, activity, now, history, waiting_ms, paused, last_error }
    });
    rows.collect()
}

pub(crate) fn add_up(kind: &str, durable: bool, nodes: &[Traffic]) -> KindTraffic {
    let point = |age, len| Sum::from_iter(nodes.iter().flat_map(|it| it.periods.iter().skip(age).take(len))).point(len);
    let mut children = BTreeMap::<_, u64>::new();
    for (id, calls) in nodes.iter().flat_map(|node| &node.busiest) {
        children
            .entry(id)
            .and_modify(|sum| *sum = sum.saturating_add(*calls))
            .or_insert(*calls);
    }

    let mut children = Vec::from_iter(children);
    children.sort_by_key(|(_, calls)| Reverse(*calls));

    let busiest = children
        .iter()
        .map(|(id, calls)| BusyChild { id: id.to_string(), calls: rate(*calls, Traffic::RECENT) });
    let errors = nodes
        .iter()
        .filter_map(|it| it.periods.iter().position(|it| it.errors > 0).zip(it.last_error.as_ref()));
    KindTraffic {
        kind: kind.to_owned(),
        durable,
        now: point(0, Traffic::RECENT),
        history: (0..Traffic::PERIODS).rev().map(|age| point(age, 1)).collect(),
        busiest: busiest.take(MAX_BUSIEST).collect(),
        last_error: errors.min().map(|(_, error)| error.clone()),
        work: Vec::new(),
    }
}

fn rate(count: u64, periods: usize) -> f64 {
    count as f64 / (Traffic::PERIOD.as_secs_f64() * periods as f64)
}

/// The calls of several periods or nodes.
#[derive(Default)]
pub(crate) struct Sum {
    pub(crate) calls: u64,
    pub(crate) errors: u64,
    durations: BTreeMap<u32, u64>,
}

impl<'a> FromIterator<&'a Period> for Sum {
    fn from_iter<T: IntoIterator<Item = &'a Period>>(periods: T) -> Self {
        let mut sum = Self::default();
        for period in periods {
            sum.errors += u64::from(period.errors);
            for &(micros, calls) in &period.durations {
                sum.calls += u64::from(calls);
                *sum.durations.entry(micros).or_default() += u64::from(calls);
            }
        }

        sum
    }
}

impl Sum {
    fn point(&self, periods: usize) -> Point {
        let [p50_ms, p99_ms] = [2, 100].map(|one_in| {
            let mut slower = self.calls;
            self.durations.iter().find_map(|(micros, calls)| {
                slower -= calls;
                (slower <= self.calls / one_in).then(|| f64::from(*micros) / 1e3)
            })
        });

        Point {
            calls: rate(self.calls, periods),
            errors: rate(self.errors, periods),
            p50_ms,
            p99_ms,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn percentiles_and_children_are_those_of_all_nodes() {
        let fast = json!([[1_000, 980]]);
        let slow = json!([[1_000, 5], [8_000, 5], [64_000, 10]]);
        let nodes = json!([
            {"periods": [{"durations": fast, "errors": 0}], "busiest": [["a", 30], ["b", 25]]},
            {"periods": [{"durations": slow, "errors": 10}], "busiest": [["b", 15]], "last_error": "e"},
        ]);
        let mut sum = add_up("cart", true, &serde_json::from_value::<Vec<_>>(nodes).unwrap());
        assert_eq!(sum.history.pop(), Some(Point { calls: 200.0, errors: 2.0, p50_ms: Some(1.0), p99_ms: Some(8.0) }));
        assert_eq!(sum.history.pop(), Some(Point { calls: 0.0, errors: 0.0, p50_ms: None, p99_ms: None }));
        assert_eq!(json!(sum.busiest), json!([{"id": "b", "calls": 4.0}, {"id": "a", "calls": 3.0}]));
        assert_eq!((sum.now.calls, sum.last_error.as_deref()), (100.0, Some("e")));
    }

    #[test]
    fn work_is_added_up_by_activity_and_waits_as_long_as_on_the_slowest_node() {
        let workload = |activity, waiting_ms: u64| {
            let traffic = json!({"periods": [{"durations": [[1_000, 20]], "errors": 5}], "busiest": []});
            json!({
                "kind": "cart", "sort": "attempts", "activity": activity, "traffic": traffic, "waiting_ms": waiting_ms,
                "is_paused": false,
            })
        };

        let nodes = json!([workload("pay", 700), workload("mail", 0), workload("pay", 9)]);
        let sums = add_up_work(serde_json::from_value(nodes).unwrap());
        let figures = Vec::from_iter(sums.iter().map(|it| (it.now.calls, it.now.errors, it.waiting_ms)));
        assert_eq!(figures, [(2.0, 0.5, 0), (4.0, 1.0, 700)]);
    }
}
