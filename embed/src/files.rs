//! The storage of a node, and the writes of one file on it.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use process_hub_core::__private::causes::{MAX_LEN, with_causes};
use process_hub_core::__private::host::saves::{Due, File, Write};
use process_hub_core::__private::log_backoff::Trouble;
use process_hub_core::Time;

use crate::BoxError;

/// How often a write in progress is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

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
    file: File,
    /// The newest content with its number, until it is written.
    pending: Option<(u64, Bytes)>,
    /// The write that is in progress or has failed, with its number.
    write: Option<(u64, Write)>,
    due: Time,
    trouble: Trouble,
}

impl Writer {
    pub(crate) fn new(name: String, file: File) -> Self {
        Self {
            name,
            file,
            pending: None,
            write: None,
            due: Time::ZERO,
            trouble: Trouble::default(),
        }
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
        let job = self.write.as_mut().map_or(Some(Due::Repeat), |(_, write)| write.poll(now));
        match (job, &self.pending) {
            (Some(Due::Repeat), Some((number, content))) => {
                files.replace(&self.name, content.clone());
                self.write = Some((*number, Write::begin(now, self.file)));
            }
            (Some(Due::LogHang), _) if self.trouble.happened(now).is_some() => {
                crate::log::error!(file = self.name, "a file is not saved: its disk hangs, or is too slow");
            }
            _ => {}
        }

        self.due = match &self.write {
            Some((_, write)) if write.has_failed() => write.due_at(),
            Some(_) => now + POLL_INTERVAL,
            None => now,
        };
        written
    }

    fn finish(&mut self, now: Time, files: &mut dyn Files) -> Option<u64> {
        let file = &self.name;
        let (number, write) = self.write.as_mut().filter(|(_, write)| !write.has_failed())?;
        let number = *number;
        if let Err(error) = files.outcome(file)? {
            write.fail(now);
            if let Some(times) = self.trouble.happened(now) {
                crate::log::error!(file, error = with_causes(&*error, MAX_LEN), times, "a file is not saved; retrying");
            }
            return None;
        }

        if self.trouble.over(now).is_some() {
            crate::log::info!(file, "the file is saved again");
        }

        self.write = None;
        self.pending.take_if(|(newest, _)| *newest == number);
        Some(number)
    }
}
