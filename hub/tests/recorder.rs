//! Metrics reach a recorder that a program has built on the re-exported `metrics` crate.

use std::sync::Mutex;

use process_hub::metrics::{self, Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit};
use process_hub::{HubConfig, HubId};

use crate::support::{Network, node};

#[derive(Default)]
struct Keys(Mutex<Vec<Key>>);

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
        self.keep(key, Counter::noop())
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
    let _hub = node.hub(HubConfig::new(HubId::new("h").unwrap())).start().await.unwrap();
    let _ = node.publish_metrics().await;
    let keys = keys.0.lock().unwrap();
    for name in ["process_hub_nodes", "process_hub_starts_total", "process_hub_call_duration_seconds"] {
        assert!(keys.iter().any(|key| key.name() == name), "{name}");
    }
}
