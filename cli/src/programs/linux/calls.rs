//! Messages as JSON lines: `{"id":1,"message":…}` to the program, and `{"id":1,"reply":…}` back, in any order.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use process_hub_core::config::limits;
use process_hub_typed::{ChildError, Responder};
use serde_json::{Map, Value};
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::sync::Notify;

use crate::echo::AnyJson;

/// The longest line with a reply, in bytes.
pub(super) const MAX_REPLY_BYTES: usize = limits::PAYLOAD + 64;
/// How many bytes of messages may wait for the program to read them.
const MAX_UNREAD_BYTES: usize = 16 << 20;
/// A program that reads nothing for this long counts as hanging. Waiting for it would hold up its child's stop.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);
/// How many messages may wait for a reply. They can pile up, because a cast is tracked like a call here, and a program
/// need not answer it.
const MAX_UNANSWERED: usize = 16_384;

/// The messages for one instance of a program: those still to be written to it, and those that await its reply.
#[derive(Debug, Default)]
pub(super) struct Calls {
    state: Mutex<State>,
    queued: Notify,
    progress: Notify,
}

#[derive(Debug, Default)]
struct State {
    last_id: u64,
    unanswered: BTreeMap<u64, Responder<AnyJson>>,
    /// Queued message lines that `write_queued_messages` has not yet begun to write to the program.
    unread: Vec<u8>,
    /// How many bytes `write_queued_messages` has taken, and has yet to write.
    writing: usize,
    is_stalled: bool,
}

impl State {
    fn is_full(&self) -> bool {
        self.unread.len() + self.writing >= MAX_UNREAD_BYTES
    }
}

impl Calls {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until the queue has room, or the program hangs. The mailbox fills meanwhile, which slows its senders down.
    pub(super) async fn await_room(&self) {
        loop {
            let progress = self.progress.notified();
            if !self.must_wait() {
                return;
            }

            if tokio::time::timeout(STALL_TIMEOUT, progress).await.is_err() {
                self.state().is_stalled = true;
            }
        }
    }

    fn must_wait(&self) -> bool {
        let state = self.state();
        state.is_full() && !state.is_stalled
    }

    /// Notes that this many bytes of the present write remain.
    fn note_progress(&self, writing: usize) {
        let mut state = self.state();
        state.writing = writing;
        state.is_stalled = false;
        self.progress.notify_waiters();
    }

    /// Queues a message for the program.
    pub(super) fn send(&self, message: &Value, responder: Responder<AnyJson>) {
        let mut state = self.state();
        if state.is_full() {
            return responder.fail(ChildError::new("the program does not read its standard input"));
        }

        if state.unanswered.len() >= MAX_UNANSWERED
            && let Some((_, oldest)) = state.unanswered.pop_first()
        {
            oldest.fail(ChildError::new("the program has left too many messages unanswered"));
        }

        state.last_id += 1;
        let id = state.last_id;
        state.unanswered.insert(id, responder);
        state.unread.extend(format!("{{\"id\":{id},\"message\":{message}}}\n").bytes());
        self.queued.notify_one();
    }

    /// Writes the queued messages to the program, for as long as this is polled.
    pub(super) async fn write_queued_messages(&self, mut input: impl AsyncWrite + Unpin) {
        loop {
            let (lines, last_id) = {
                let mut state = self.state();
                state.writing = state.unread.len();
                (std::mem::take(&mut state.unread), state.last_id)
            };
            if lines.is_empty() {
                self.queued.notified().await;
            } else if self.write(&mut input, &lines).await.is_err() {
                self.note_progress(0);

                // Fail only the calls in this write, one per line. The program may still answer earlier ones.
                let count = lines.iter().filter(|byte| **byte == b'\n').count() as u64;
                for id in last_id + 1 - count..=last_id {
                    _ = self.fail(id, "the program has closed its input");
                }
            }
        }
    }

    async fn write(&self, input: &mut (impl AsyncWrite + Unpin), mut lines: &[u8]) -> io::Result<()> {
        while !lines.is_empty() {
            let written = input.write(lines).await?;
            if written == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }

            lines = &lines[written..];
            self.note_progress(lines.len());
        }
        Ok(())
    }

    /// If a line of the program's output is the reply to a pending call, passes it to the caller; otherwise returns
    /// false. `is_cut` means that the line was too long and was truncated, which fails the call.
    pub(super) fn try_deliver_reply(&self, line: &[u8], is_cut: bool) -> bool {
        if is_cut {
            let why = format!("the program's reply is longer than {} KiB", limits::PAYLOAD >> 10);
            return leading_id(line).is_some_and(|id| self.fail(id, &why));
        }
        let Some((id, reply)) = parse(line) else { return false };
        let responder = self.state().unanswered.remove(&id);
        responder.map(|responder| responder.send(AnyJson(reply))).is_some()
    }

    fn fail(&self, id: u64, why: &str) -> bool {
        let responder = self.state().unanswered.remove(&id);
        responder.map(|responder| responder.fail(ChildError::new(why))).is_some()
    }

    /// Fails all open calls, and drops their messages so that no later process receives them.
    pub(super) fn fail_all(&self, why: &str) {
        let mut state = self.state();
        state.unread = Vec::new();
        for call in std::mem::take(&mut state.unanswered).into_values() {
            call.fail(ChildError::new(why));
        }

        drop(state);
        self.note_progress(0);
    }
}

fn parse(line: &[u8]) -> Option<(u64, Value)> {
    // Reject most log lines here, which is cheaper than letting the JSON parser fail.
    line.trim_ascii_start().strip_prefix(b"{")?;
    let mut fields: Map<String, Value> = serde_json::from_slice(line).ok()?;
    Some((fields.get("id")?.as_u64()?, fields.remove("reply")?))
}

/// Extracts the call id from a truncated reply, provided that `id` is the first field.
fn leading_id(line: &[u8]) -> Option<u64> {
    let head: String = line
        .iter()
        .take(64)
        .filter(|byte| **byte != b' ')
        .map(|byte| char::from(*byte))
        .collect();

    head.strip_prefix(r#"{"id":"#)?.split_once(r#","reply":"#)?.0.parse().ok()
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tokio::io::AsyncReadExt;

    use super::*;

    #[test]
    fn replies_need_an_id_and_a_reply() {
        assert_eq!(parse(br#" {"reply": null, "id": 7} "#), Some((7, Value::Null)));
        assert_eq!(parse(b"{\"id\":1,\"reply\":[2]}\r"), Some((1, json!([2]))));
        let deep = format!(r#"{{"id":1,"reply":{}"#, "[".repeat(100_000));
        for line in ["", "text", "[1,2]", r#"{"id":1}"#, r#"{"id":"1","reply":2}"#, r#"{"id":-1,"reply":2}"#, &deep] {
            assert_eq!(parse(line.as_bytes()), None);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_message_waits_for_a_slow_program_but_not_for_one_that_hangs() {
        for (pause, finds_room) in [(STALL_TIMEOUT / 2, true), (STALL_TIMEOUT * 2, false)] {
            let calls = Calls::default();
            calls.state().unread = vec![b' '; MAX_UNREAD_BYTES + 10_000];

            let (input, mut program) = tokio::io::duplex(1_000);
            let read = async {
                while program.read(&mut [0; 1_000]).await.is_ok() {
                    tokio::time::sleep(pause).await;
                }
            };
            tokio::select! {
                () = calls.await_room() => assert_eq!(!calls.state().is_full(), finds_room),
                _ = async { tokio::join!(calls.write_queued_messages(input), read) } => panic!("the program has ended"),
            }
        }
    }

    #[test]
    fn cut_reply_still_names_its_call() {
        assert_eq!(leading_id(br#"{"id": 12, "reply": "aaa"#), Some(12));
        assert_eq!(leading_id(br#"{"id":12,"event":"aaa"#), None);
    }
}
