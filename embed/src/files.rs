//! The storage of a node, and the writes of one file on it.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use process_hub_core::Time;
use process_hub_core::causes::{MAX_LEN, with_causes};

use crate::BoxError;

/// How often a write in progress is checked, and how long it may take before an error is logged.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
const HANG_THRESHOLD: Duration = Duration::from_secs(10);

/// The files of one node. No other node may use them.
pub trait Files {
    /// The content of a file; `None` if there is no such file. Called only while the node starts, so it may block.
    ///
    /// # Errors
    /// When the file cannot be read. The node then does not start.
    fn read(&mut self, name: &str) -> Result<Option<Vec<u8>>, BoxError>;

    /// Begins to replace a file atomically: a crash leaves the old content or the new. Must not block, and must not
    /// make one file wait for another. Each file has at most one write at a time.
    fn replace(&mut self, name: &str, content: Bytes);

    /// Takes the outcome of the file's write; `None` while the write goes on. `Ok` means that the content survives a
    /// crash of the machine.
    fn outcome(&mut self, name: &str) -> Option<Result<(), BoxError>>;
}

impl<F: Files + ?Sized> Files for Box<F> {
    fn read(&mut self, name: &str) -> Result<Option<Vec<u8>>, BoxError> {
        (**self).read(name)
    }

    fn replace(&mut self, name: &str, content: Bytes) {
        (**self).replace(name, content);
    }

    fn outcome(&mut self, name: &str) -> Option<Result<(), BoxError>> {
        (**self).outcome(name)
    }
}

/// Writes the newest content of one file until that succeeds.
#[derive(Debug)]
pub(crate) struct Writer {
    name: String,
    retry_delay: Duration,
    /// The newest content with its number, until it is written.
    pending: Option<(u64, Bytes)>,
    /// The number of the write in progress, and when that write is logged as hung.
    writing: Option<(u64, Option<Time>)>,
    due: Time,
    failures: u64,
}

impl Writer {
    pub(crate) fn new(name: String, retry_delay: Duration) -> Self {
        Self { name, retry_delay, pending: None, writing: None, due: Time::ZERO, failures: 0 }
    }

    pub(crate) fn set(&mut self, number: u64, content: Vec<u8>) {
        self.pending = Some((number, content.into()));
    }

    /// When to call `poll`; `None` if the file has its newest content.
    pub(crate) fn due(&self) -> Option<Time> {
        self.pending.as_ref().map(|_| self.due)
    }

    /// Advances the writes. Returns the number of a content that has just become durable.
    pub(crate) fn poll(&mut self, now: Time, files: &mut dyn Files) -> Option<u64> {
        let written = self.finish(now, files);
        if let Some((number, content)) = self.pending.as_ref()
            && self.writing.is_none()
            && self.due <= now
        {
            files.replace(&self.name, content.clone());
            self.writing = Some((*number, Some(now + HANG_THRESHOLD)));
        }

        if self.writing.is_some() {
            self.due = now + POLL_INTERVAL;
        }

        written
    }

    fn finish(&mut self, now: Time, files: &mut dyn Files) -> Option<u64> {
        let file = &self.name;
        let (number, hangs_at) = self.writing.as_mut()?;
        let number = *number;
        let outcome = files.outcome(file);
        if outcome.is_none() && hangs_at.take_if(|at| *at <= now).is_some() {
            tracing::error!(file, "a file is not saved: its disk hangs, or is too slow");
        }

        let outcome = outcome?;
        self.writing = None;
        if let Err(error) = outcome {
            self.due = now + self.retry_delay;
            self.failures += 1;
            if self.failures.is_power_of_two() {
                tracing::error!(
                    file,
                    error = with_causes(&*error, MAX_LEN),
                    times = self.failures,
                    "a file is not saved; retrying"
                );
            }
            return None;
        }

        if self.failures > 0 {
            tracing::info!(file, "the file is saved again");
        }

        self.due = now;
        self.failures = 0;
        self.pending.take_if(|(newest, _)| *newest == number);
        Some(number)
    }
}
