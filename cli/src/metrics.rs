//! The node's metrics, in the Prometheus text format.

use std::fmt::Write;
use std::time::Duration;

use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};

use crate::failure::{Failure, Outcome};

/// The upper bounds of the histogram buckets for all duration metrics, in seconds. They range from the time of a call
/// within the process to that of a slow migration.
const BUCKETS: [f64; 16] =
    [1e-5, 2.5e-5, 5e-5, 1e-4, 2.5e-4, 5e-4, 1e-3, 2.5e-3, 5e-3, 0.01, 0.025, 0.1, 0.25, 1.0, 5.0, 30.0];
/// The interval at which buffered duration samples are sorted into their histogram buckets.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(1);

/// The process-wide metrics recorder.
pub(crate) struct Recorder {
    handle: PrometheusHandle,
}

impl Recorder {
    /// Installs the global recorder, which collects all metrics from now on. Call it only once per process.
    pub(crate) fn install() -> Outcome<Self> {
        let builder = PrometheusBuilder::new().set_buckets(&BUCKETS).map_err(Failure::failed)?;
        let handle = builder.install_recorder().map_err(Failure::failed)?;
        let sorted = handle.clone();
        tokio::spawn(async move {
            loop {
                tokio::time::sleep(UPKEEP_INTERVAL).await;
                sorted.run_upkeep();
            }
        });

        Ok(Self { handle })
    }

    /// All metrics as text.
    pub(crate) fn render(&self) -> String {
        let mut text = self.handle.render();
        append_process_metrics(&mut text);
        text
    }
}

/// Appends the process metrics, under the names that the official Prometheus client libraries use. The library's own
/// collector would cut the processor time to whole seconds.
fn append_process_metrics(text: &mut String) {
    let mut append = |name: &str, kind: &str, help: &str, value: Option<f64>| {
        if let Some(value) = value {
            // Writing into a string cannot fail.
            let _ = write!(text, "# HELP {name} {help}\n# TYPE {name} {kind}\n{name} {value}\n\n");
        }
    };

    let process = metrics_process::collector::collect();
    let seconds = process.cpu_seconds_total;
    append(
        "process_cpu_seconds_total",
        "counter",
        "Time that all processors have spent on the process",
        seconds,
    );
    append(
        "process_start_time_seconds",
        "gauge",
        "When the process began, since 1970",
        number(process.start_time_seconds),
    );
    append(
        "process_resident_memory_bytes",
        "gauge",
        "Memory that the process takes",
        number(process.resident_memory_bytes),
    );

    // Manual: On Windows, handles
    append("process_open_fds", "gauge", "File descriptors that are open", number(process.open_fds));
    // Manual: On Windows, handles
    append("process_max_fds", "gauge", "File descriptors that may be open", number(process.max_fds));
}

#[expect(clippy::cast_precision_loss, reason = "no memory or table has 53 bits")]
fn number(value: Option<u64>) -> Option<f64> {
    value.map(|value| value as f64)
}
