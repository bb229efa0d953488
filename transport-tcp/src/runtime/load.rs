//! How busy this process is, for hubs that place children by load.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use cpu_time::ProcessTime;
use process_hub_core::driver::LoadSample;
use tokio::runtime::Handle;

use super::processors;

/// The minimum interval between CPU measurements. Shorter ones mostly measure clock granularity, so the
/// previous value is reused.
const MIN_INTERVAL: Duration = Duration::from_millis(20);

/// Measures the CPU usage of this process between consecutive samples.
#[derive(Debug)]
pub(crate) struct LoadMeter(Mutex<LastSample>);

#[derive(Debug)]
struct LastSample {
    at: Instant,
    cpu_used: ProcessTime,
    cpu_permille: u32,
}

impl LoadMeter {
    /// Creates a meter. The first sample covers the time since this call.
    pub(crate) fn new() -> Self {
        Self(Mutex::new(LastSample { at: Instant::now(), cpu_used: ProcessTime::now(), cpu_permille: 0 }))
    }

    /// Samples the load of this process. `run_queue` counts only tasks in tokio's global queue, because tokio does not
    /// expose the workers' local queues.
    pub(crate) fn sample(&self, runtime: &Handle) -> LoadSample {
        let memory = memory_stats::memory_stats().map_or(0, |stats| stats.physical_mem as u64);
        let run_queue = u32::try_from(runtime.metrics().global_queue_depth()).unwrap_or(u32::MAX);
        LoadSample { cpu_permille: self.cpu_permille(), run_queue, children: 0, memory_bytes: memory }
    }

    fn cpu_permille(&self) -> u32 {
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        let used = ProcessTime::now();
        let elapsed = now - last.at;
        if elapsed >= MIN_INTERVAL {
            last.cpu_permille = cpu_share(used.duration_since(last.cpu_used), elapsed, processors::available());
            last.at = now;
            last.cpu_used = used;
        }

        last.cpu_permille
    }
}

/// Returns `used` CPU time in thousandths of the CPU time available during `elapsed`. `available` is in
/// thousandths of a processor.
fn cpu_share(used: Duration, elapsed: Duration, available: u32) -> u32 {
    let all = elapsed.as_micros().saturating_mul(available.into()).max(1);
    u32::try_from((used.as_micros().saturating_mul(1_000_000) / all).min(1_000)).unwrap_or(1_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_share_is_scaled_and_capped() {
        let ms = Duration::from_millis;
        assert_eq!(cpu_share(ms(50), ms(100), 1_000), 500);
        assert_eq!(cpu_share(ms(50), ms(100), 2_000), 250);
        assert_eq!(cpu_share(ms(50), ms(100), 500), 1_000, "a quota of half a processor is fully used");
        assert_eq!(cpu_share(ms(500), ms(100), 2_000), 1_000);
        assert_eq!(cpu_share(ms(0), ms(0), 0), 0);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn busy_process_reports_cpu_load() {
        let meter = LoadMeter::new();
        let begin = Instant::now();
        // Spin until 60 ms of CPU time are used, however long that takes on the wall clock.
        let used = ProcessTime::now();
        while used.elapsed() < Duration::from_millis(60) || begin.elapsed() < MIN_INTERVAL {
            std::hint::black_box(begin.elapsed());
        }

        let sample = meter.sample(&Handle::current());
        // On a heavily loaded machine, the share can round down to zero.
        assert!(sample.cpu_permille > 0 || begin.elapsed() > Duration::from_secs(10), "{sample:?}");
        assert!(sample.memory_bytes > 1 << 20, "{sample:?}");
    }
}
