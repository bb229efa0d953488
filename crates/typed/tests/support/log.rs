//! Captures log lines for assertions.

use std::cell::RefCell;
use std::fmt::{Debug, Write};

use tracing::field::Field;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

thread_local! {
    /// The captured lines. Each test runs on a separate thread, together with all of its nodes.
    static LINES: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
}

/// Starts capturing log lines.
pub fn listen() {
    // The subscriber is global, because `tracing` would disable a call site first reached by a thread without a
    // subscriber. The call fails harmlessly if another test has already installed the subscriber.
    let _ = tracing::subscriber::set_global_default(Log);
}

/// Takes all lines that this test has logged since the last call, and returns those that contain the given text.
pub fn about(text: &str) -> Vec<String> {
    LINES.take().into_iter().filter(|line| line.contains(text)).collect()
}

struct Log;

impl Subscriber for Log {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() <= Level::INFO
    }
    fn event(&self, event: &Event<'_>) {
        let mut line = event.metadata().level().to_string();
        event.record(&mut |field: &Field, value: &dyn Debug| write!(line, " {field}={value:?}").unwrap());
        LINES.with_borrow_mut(|lines| lines.push(line));
    }
    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }
    fn record(&self, _: &Id, _: &Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}
