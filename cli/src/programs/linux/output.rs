//! Reads a program's output continuously, splits it into lines, and logs them up to a rate limit.

use std::sync::Arc;
use std::time::Duration;

use process_hub_typed::{ChildId, HubId};
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe;
use tokio::time::Instant;

use super::calls::{Calls, MAX_REPLY_BYTES};

/// The longest logged line, in bytes.
const MAX_LINE_BYTES: usize = 8 << 10;
/// How many bytes of a program's last output line are quoted in the description of its failure.
const MAX_QUOTE_BYTES: usize = 300;
/// In each window, a stream may log `MAX_WINDOW_LINES` lines and `MAX_WINDOW_BYTES` bytes. A flood would crowd the
/// node's own lines out of the log.
const RATE_LIMIT_WINDOW: Duration = Duration::from_secs(5);
const MAX_WINDOW_LINES: usize = 5_000;
const MAX_WINDOW_BYTES: usize = 1 << 20;
/// How long to pause after reading lines that exceeded the log's rate limit, so that a flood of output does not take a
/// whole CPU core from the node.
const FLOOD_PAUSE: Duration = Duration::from_millis(2);

/// One output stream of a program.
pub(super) struct Stream {
    pub(super) hub: HubId,
    pub(super) id: ChildId,
    pub(super) name: &'static str,
    /// The calls that lines of this stream may answer.
    pub(super) calls: Option<Arc<Calls>>,
}

impl Stream {
    /// Reads the stream to its end. Returns the beginning of the last line that was not blank.
    pub(super) async fn drain(self, mut pipe: pipe::Receiver) -> String {
        let mut lines = Splitter::new(if self.calls.is_some() { MAX_REPLY_BYTES } else { MAX_LINE_BYTES });
        let mut bytes = vec![0; 32 << 10];
        let mut last = Vec::new();
        let mut budget = LogBudget::default();
        let mut window_end = Instant::now() + RATE_LIMIT_WINDOW;
        loop {
            let read = tokio::select! {
                read = pipe.read(&mut bytes) => Some(read.unwrap_or(0)),
                () = tokio::time::sleep_until(window_end), if budget.dropped > 0 => None,
            };

            if Instant::now() >= window_end {
                self.log_dropped(&std::mem::take(&mut budget));
                window_end = Instant::now() + RATE_LIMIT_WINDOW;
            }

            let Some(read) = read else { continue };
            let dropped = budget.dropped;
            lines.push(&bytes[..read], |line, is_cut| {
                if line.trim_ascii().is_empty()
                    || self.calls.as_ref().is_some_and(|calls| calls.try_deliver_reply(line, is_cut))
                {
                    return;
                }

                line[..line.len().min(MAX_QUOTE_BYTES)].clone_into(&mut last);
                let shown = &line[..line.len().min(MAX_LINE_BYTES)];
                if budget.admits(shown.len()) {
                    let text = String::from_utf8_lossy(shown);
                    let cut = is_cut || shown.len() < line.len();
                    let hub = &self.hub;
                    let id = &self.id;
                    let stream = self.name;
                    let cut = cut.then_some(true);
                    tracing::info!(target: "program", %hub, %id, stream, cut, "{}", text.trim_end());
                }
            });

            if read == 0 {
                self.log_dropped(&budget);
                return String::from_utf8_lossy(&last).trim().to_owned();
            }

            if budget.dropped > dropped || lines.is_truncated {
                tokio::time::sleep(FLOOD_PAUSE).await;
            } else {
                tokio::task::yield_now().await;
            }
        }
    }

    fn log_dropped(&self, budget: &LogBudget) {
        if budget.dropped > 0 {
            let hub = &self.hub;
            let id = &self.id;
            let stream = self.name;
            let lines = budget.dropped;
            tracing::warn!(%hub, %id, stream, lines, "the program writes too much, so lines were dropped from the log");
        }
    }
}

/// Counts the output that was logged and dropped in one window.
#[derive(Debug, Default)]
struct LogBudget {
    lines: usize,
    bytes: usize,
    dropped: u64,
}

impl LogBudget {
    fn admits(&mut self, bytes: usize) -> bool {
        let fits = self.lines < MAX_WINDOW_LINES && self.bytes < MAX_WINDOW_BYTES;
        if fits {
            self.lines += 1;
            self.bytes += bytes;
        } else {
            self.dropped += 1;
        }

        fits
    }
}

/// Splits bytes into lines of at most `limit` bytes.
struct Splitter {
    limit: usize,
    line: Vec<u8>,
    /// Whether the current line exceeded `limit`. If so, its beginning has been passed on, and its remaining bytes are
    /// skipped.
    is_truncated: bool,
}

impl Splitter {
    fn new(limit: usize) -> Self {
        Self { limit, line: Vec::new(), is_truncated: false }
    }

    /// Calls `each` for every line that `bytes` completes, with a flag for whether the line was truncated. An empty
    /// `bytes` marks the end of the stream.
    fn push(&mut self, bytes: &[u8], mut each: impl FnMut(&[u8], bool)) {
        if bytes.is_empty() && !self.line.is_empty() {
            each(&std::mem::take(&mut self.line), false);
        }

        for part in bytes.split_inclusive(|byte| *byte == b'\n') {
            let (text, ends) = part.strip_suffix(b"\n").map_or((part, false), |text| (text, true));
            if !self.is_truncated {
                let room = self.limit - self.line.len();
                self.line.extend_from_slice(&text[..text.len().min(room)]);
                self.is_truncated = text.len() > room;

                if ends || self.is_truncated {
                    each(&self.line, self.is_truncated);
                    self.line.clear();
                }
            }
            self.is_truncated &= !ends;
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn budget_counts_dropped_lines() {
        for (length, logged) in [(1, MAX_WINDOW_LINES), (MAX_LINE_BYTES, 128)] {
            let mut budget = LogBudget::default();
            assert_eq!((0..6_000).filter(|_| budget.admits(length)).count(), logged);
            assert_eq!(budget.dropped, 6_000 - logged as u64);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Default::default() })]

        #[test]
        fn lines_do_not_depend_on_reads(text in "[ab\n]{0,40}", size in 1..9_usize) {
            let mut splitter = Splitter::new(4);
            let mut lines = Vec::new();
            for bytes in text.as_bytes().chunks(size).chain([&[][..]]) {
                splitter.push(bytes, |line, is_cut| lines.push((line.to_vec(), is_cut)));
            }

            let expected = text.lines().map(|line| (line.bytes().take(4).collect(), line.len() > 4));
            prop_assert_eq!(lines, expected.collect::<Vec<(Vec<u8>, bool)>>());
        }
    }
}
