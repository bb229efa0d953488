//! Metrics reach a recorder that a program has built on the re-exported `metrics` crate.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use process_hub_typed::metrics::{
    self, Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit,
};
use process_hub_typed::{HubConfig, HubId};

use crate::support::{Ask, Counter as Count, Network, Slow, id, node};

#[derive(Default)]
struct Keys(Mutex<Vec<Key>>, Mutex<Vec<(Key, Arc<AtomicU64>)>>);

impl Keys {
    fn keep<T>(&self, key: &Key, metric: T) -> T {
        self.0.lock().unwrap().push(key.clone());
        metric
    }
}

impl Recorder for Keys {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        let count = Arc::<AtomicU64>::default();
        self.1.lock().unwrap().push((key.clone(), count.clone()));
        self.keep(key, Counter::from_arc(count))
    }
    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        self.keep(key, Gauge::noop())
    }
    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
        self.keep(key, Histogram::noop())
    }
}

#[tokio::test(start_paused = true)]
async fn a_custom_recorder_receives_the_metrics() {
    let keys = Keys::default();
    let _installed = metrics::set_default_local_recorder(&keys);
    let node = node(&Network::default(), "n1", &[]).await;
    let _hub = node
        .hub(HubConfig::new(HubId::new("h").unwrap()))
        .child::<Count>()
        .start()
        .await
        .unwrap();

    let _ = node.publish_metrics().await;
    let keys = keys.0.lock().unwrap();
    for name in ["process_hub_nodes", "process_hub_starts_total", "process_hub_call_duration_seconds"] {
        assert!(keys.iter().any(|key| key.name() == name), "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn failed_calls_count_by_kind_and_error() {
    let keys = Keys::default();
    let _installed = metrics::set_default_local_recorder(&keys);
    let node = node(&Network::default(), "n1", &[]).await;
    let hub = node
        .hub(HubConfig::new(HubId::new("h").unwrap()))
        .child::<Count>()
        .start()
        .await
        .unwrap();

    let child = hub.get_or_start::<Count>("c", 0).await.unwrap();
    child.call(Ask::Get).await.unwrap();
    hub.child(child.id()).raw().call("no message".into()).await.unwrap_err();
    child.call(Ask::Panic).await.unwrap_err();

    for name in ["a", "b"] {
        hub.child_ref::<Slow>(name).unwrap().call(()).await.unwrap_err();
    }
    hub.child(&id("a")).raw().call("".into()).await.unwrap_err();

    let counters = keys.1.lock().unwrap();
    let failures = counters
        .iter()
        .filter(|(key, _)| key.name() == "process_hub_call_failures_total");
    let counted = failures
        .filter(|(_, count)| count.load(Ordering::Relaxed) > 0)
        .map(|(key, count)| {
            let labels: Vec<_> = key.labels().map(|label| format!("{}={}", label.key(), label.value())).collect();
            format!("{} {count:?}", labels.join(" "))
        });

    let expected = ["kind=counter error=failed 2", "kind=slow error=not_found 2", "kind= error=not_found 1"];
    assert_eq!(counted.collect::<Vec<_>>(), expected.map(|own| format!("node=n1 hub=h {own}")));
}
