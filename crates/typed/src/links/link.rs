//! An authenticated link: one task reads messages and another writes them, until either end closes it.

use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use process_hub_core::__private::causes::{MAX_LEN, with_causes};
use process_hub_core::__private::host::tcp::LINGER;
use process_hub_core::driver::{Lane, Packet};
use process_hub_core::id::Member;
use process_hub_core::wire::FrameReader;
use smol_str::{SmolStr, format_smolstr};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::sync::oneshot;

use crate::links::outbox::{Outbox, WriterAction};
use crate::links::urgent::Urgent;
use crate::links::writer::Writer;
use crate::links::{LinkId, Received, SessionEvent, SessionEventSender, shortcuts};
use crate::observe::log_backoff::Trouble;
use crate::runtime::Runtime;
use crate::runtime::wait::{unless, within, write_all};
use crate::shared::NodeShared;

/// The most bytes read at a time, or written of one lane. This also limits how much data is written ahead of a newly
/// queued probe or mark. Either is larger only if a single message exceeds this size.
pub(crate) const MAX_CHUNK_BYTES: usize = 64 << 10;
/// The size of the first read after a large frame.
const HEAD_BYTES: usize = 4 << 10;
/// The least that the messages of one read take from the budget.
const MIN_READ_COST: usize = 1_024;
/// The reader's list of messages keeps room for this many after a burst.
const MAX_SPARE_MESSAGES: usize = 64;
/// A write buffer that has grown beyond this size is freed. Shrinking would copy the buffer, and so would growing.
const MAX_BUFFER_BYTES: usize = 256 << 10;

/// The state that a link's reader and writer share.
pub(crate) struct Link<R> {
    pub(crate) runtime: R,
    pub(crate) node: Arc<NodeShared>,
    pub(crate) events: SessionEventSender,
    pub(crate) id: LinkId,
    pub(crate) member: Member,
    /// The protocol version that messages are written in.
    pub(crate) version: u16,
    pub(crate) outbox: Arc<Outbox>,
    pub(crate) urgent: Arc<Urgent>,
    pub(crate) write_timeout: Duration,
}

impl<R: Runtime> Link<R> {
    /// Runs the link until it ends, and reports the reason to the driver. `frames` holds the bytes that arrived after
    /// the handshake.
    pub(crate) async fn run<S>(self, stream: S, frames: FrameReader)
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let (reader, writer) = tokio::io::split(stream);
        let this = Arc::new(self);

        // Each half learns through a channel that the other half has ended.
        let (reading, read) = oneshot::channel();
        let (writing, written) = oneshot::channel();
        let writer = Writer::new(Box::pin(this.clone().write(writer, read, writing)));
        this.outbox.attach(&writer);
        this.node.stall_guard.add(this.id, this.outbox.clone(), this.urgent.clone());
        this.runtime.spawn(writer.run());

        let why = match unless(written, this.read(reader, frames)).await {
            Ok(why) => why,
            Err(written) => written.ok().flatten().unwrap_or(SmolStr::new_static("closed here")),
        };
        this.node.stall_guard.remove(this.id);
        this.outbox.abort();
        drop(reading);

        let event = SessionEvent::Down { link: this.id, member: this.member.clone(), why };
        let _ = this.events.send(event).await;
    }

    /// Reads until the stream ends or a frame is invalid. Returns the reason.
    async fn read<S: AsyncRead>(&self, mut stream: ReadHalf<S>, mut frames: FrameReader) -> SmolStr {
        let mut chunk = vec![0; MAX_CHUNK_BYTES].into_boxed_slice();
        let mut shortcuts = shortcuts::Receiver::new(&self.node, self.id);
        let mut follows_large_frame = false;
        let mut messages = Vec::new();
        loop {
            match self.decode(&mut frames, &mut messages) {
                Ok(bytes) => {
                    let is_driver_alive = self.forward_to_driver(&mut messages, bytes, &mut shortcuts).await;
                    if !is_driver_alive {
                        return SmolStr::new_static("the node has ended");
                    }
                    messages.shrink_to(MAX_SPARE_MESSAGES);
                }
                Err(why) => {
                    self.node.stats.frames_bad.increment();
                    return why;
                }
            }

            // Read the rest of a large frame straight into its buffer, which saves the copy from `chunk`.
            let direct = match frames.rest_of_frame(MAX_CHUNK_BYTES) {
                Some(mut rest) => Some(stream.read_buf(&mut rest).await),
                None => None,
            };

            // A large frame is often followed by another, of which the chunk should take only the head.
            let chunk_len = if follows_large_frame { HEAD_BYTES } else { MAX_CHUNK_BYTES };
            follows_large_frame = direct.is_some();

            let read = match direct {
                Some(read) => read,
                None => {
                    let read = stream.read(&mut chunk[..chunk_len]).await;
                    if let Ok(count) = read {
                        frames.push(&chunk[..count]);
                    }
                    read
                }
            };

            match read {
                Ok(0) => return SmolStr::new_static("closed there"),
                Ok(count) => {
                    self.urgent.pulse().note_read(count);
                    self.node.stats.bytes_received.add(count as u64);
                }
                // Treat this error as an ordinary close: a peer that is killed does not shut down its TLS stream
                // properly.
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                    return SmolStr::new_static("closed there");
                }
                Err(error) => return format_smolstr!("read: {}", with_causes(&error, MAX_LEN)),
            }
        }
    }

    /// Sends the messages that no shortcut takes to the driver, and waits for room if necessary. Leaves `messages`
    /// empty. Returns false if the driver has ended.
    async fn forward_to_driver(
        &self,
        messages: &mut Vec<Packet>,
        bytes: usize,
        shortcuts: &mut shortcuts::Receiver<'_>,
    ) -> bool {
        let must_answer = self
            .urgent
            .pulse()
            .answer_pings(messages, || self.node.stall_guard.stall(self.runtime.now()));
        if must_answer {
            self.outbox.push(self.runtime.now(), Lane::Probe, Packet::KEEPALIVE);
            self.outbox.flush();
        }

        let has_urgent = self.urgent.extract_urgent(messages);
        let must_wake_driver = has_urgent && self.node.urgent.add(&self.member);
        if must_wake_driver {
            // If the channel is full, the driver is busy and checks for urgent messages anyway.
            let _ = self.events.try_send(SessionEvent::Urgent);
        }

        let handled = shortcuts.take(&self.runtime, messages).await;
        if messages.is_empty() {
            return true;
        }

        let budget = &self.node.read_budget.0;
        let cost = bytes.clamp(MIN_READ_COST, MAX_CHUNK_BYTES) as u32;
        let mut room = budget.clone().try_acquire_many_owned(cost).ok();
        if room.is_none() {
            self.urgent.pulse().set_reader_blocked(true);
            room = budget.clone().acquire_many_owned(cost).await.ok();
            self.urgent.pulse().set_reader_blocked(false);
        }

        let Some(room) = room else { return false };

        // Most reads bring one message, and the room for several would be a large allocation.
        let messages = std::mem::replace(messages, Vec::with_capacity(1));
        let event = SessionEvent::Messages(Received {
            link: self.id,
            from: self.member.clone(),
            version: self.version,
            messages,
            handled,
            room: Some(room),
        });
        let Err(refused) = self.events.try_send(event) else { return true };
        self.events.send(refused.into_inner()).await.is_ok()
    }

    /// Decodes all complete frames that have arrived into the empty list `messages`. Returns their size.
    fn decode(&self, frames: &mut FrameReader, messages: &mut Vec<Packet>) -> Result<usize, SmolStr> {
        let mut bytes = 0;
        while let Some(payload) = frames.next().map_err(|error| format_smolstr!("bad frame: {error}"))? {
            bytes += payload.len();
            let message = Packet::decode_shared(&payload).map_err(|error| format_smolstr!("bad frame: {error}"))?;
            messages.push(message);
        }

        self.node.stats.frames_received.add(messages.len() as u64);
        Ok(bytes)
    }

    /// Writes the outbox's messages until the outbox is closed, the stream fails, or the reader ends. Sending on
    /// `ended` stops the reader; the value sent is the failure reason, if a write failed.
    async fn write<S: AsyncWrite>(
        self: Arc<Self>,
        mut stream: WriteHalf<S>,
        mut reader: oneshot::Receiver<()>,
        ended: oneshot::Sender<Option<SmolStr>>,
    ) {
        let Ok(result) = unless(&mut reader, self.write_all(&mut stream)).await else { return };
        // Use a timeout, so that a peer that does not read cannot keep this task alive.
        let closed = within(&self.runtime, self.write_timeout, stream.shutdown()).await;
        if result.is_ok() && matches!(closed, Some(Ok(()))) {
            // Closing a socket with unread data resets it and discards unsent data (RFC 1122, 4.2.2.13), such as the
            // last messages of a leaving node. So keep reading for a while.
            let _ = within(&self.runtime, LINGER, reader).await;
        }

        let why = result.err().map(|error| match error.kind() {
            io::ErrorKind::TimedOut => SmolStr::new_static("the peer reads nothing"),
            _ => format_smolstr!("write: {}", with_causes(&error, MAX_LEN)),
        });
        let _ = ended.send(why);
    }

    async fn write_all<S: AsyncWrite>(&self, stream: &mut WriteHalf<S>) -> io::Result<()> {
        let mut messages = Vec::new();
        let mut buffer = Vec::new();
        let mut unsent = Trouble::default();
        loop {
            match poll_fn(|cx| self.outbox.poll_take(cx, self.runtime.now(), MAX_CHUNK_BYTES, &mut messages)).await {
                WriterAction::Close => return Ok(()),
                WriterAction::Write { drained } => {
                    self.urgent.pulse().note_write();
                    let payloads = self.encode(&mut messages, &mut buffer, &mut unsent);
                    let len = buffer.len() + payloads.iter().map(|(_, payload)| payload.len()).sum::<usize>();

                    let mut written = 0;
                    for (at, payload) in payloads {
                        write_all(&self.runtime, self.write_timeout, stream, &buffer[written..at]).await?;
                        write_all(&self.runtime, self.write_timeout, stream, &payload).await?;
                        written = at;
                    }
                    write_all(&self.runtime, self.write_timeout, stream, &buffer[written..]).await?;

                    self.node.stats.bytes_sent.add(len as u64);
                    if drained {
                        let event = SessionEvent::Drained { link: self.id, member: self.member.clone() };
                        let _ = self.events.send(event).await;
                    }
                }
            }

            buffer.clear();
            if buffer.capacity() > MAX_BUFFER_BYTES {
                buffer = Vec::new();
            }
        }
    }

    /// Moves `messages` into `buffer`, as frames. Returns the large payloads instead of copying them, each with the
    /// position in `buffer` at which it belongs.
    fn encode(&self, messages: &mut Vec<Packet>, buffer: &mut Vec<u8>, unsent: &mut Trouble) -> Vec<(usize, Bytes)> {
        self.node.stats.frames_sent.add(messages.len() as u64);
        let mut payloads = Vec::new();
        for message in messages.drain(..) {
            match message.encode_frame_head(self.version, buffer) {
                Ok(None) => {}
                Ok(Some(payload)) => payloads.push((buffer.len(), payload)),
                // The core keeps resending a message that cannot be encoded, so limit the log rate.
                Err(error) => {
                    if let Some(times) = unsent.happened(self.runtime.now()) {
                        crate::log::error!(peer = %self.member, error = error.to_string(), times, "a message could not be sent");
                    }
                }
            }
        }

        payloads
    }
}
