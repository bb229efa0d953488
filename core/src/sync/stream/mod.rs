//! The numbered stream of changes from one member to another within a hub. Batches are applied in order and without
//! gaps. After a broken link the stream resumes, or, if that is impossible, restarts as a new *epoch*.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Bound;
use core::time::Duration;

use crate::registry::{HostIx, Key};
use crate::time::Time;
use crate::wire::protocol::{Batch, Mark, Prompt, Snapshot};

/// Without an open link, unacknowledged batches are sent again after this long without progress, then after twice as
/// long, and so on.
pub(crate) const RETRANSMIT_TIMEOUT: Duration = Duration::from_millis(500);

/// The retransmission timeout of a large batch is one [`RETRANSMIT_TIMEOUT`] for every `BYTES_PER_TIMEOUT` of its size,
/// up to the longest timeout. Otherwise a slow link would fill with copies of batches that are still on their way.
const BYTES_PER_TIMEOUT: usize = 16 << 10;

/// How many times the retransmission timeout doubles at most.
const MAX_DOUBLINGS: u32 = 3;

/// The maximum number of batches in one retransmission after a timeout. It is small because an open link loses nothing,
/// so the peer is probably just slow. After a reconnect all unacknowledged batches are sent again.
const MAX_RETRY_BATCHES: usize = 4;

/// How long a batch's author waits for gossip to deliver the batch, before it sends the batch directly.
const GOSSIP_TIMEOUT: Duration = Duration::from_millis(100);

/// How many batches the receiver buffers while an earlier batch is missing.
const MAX_BUFFERED: usize = 16;

/// How many further batches to resend once the peer has acknowledged a retransmission. The peer will have dropped the
/// batches that arrived after the missing one.
const RESEND_BURST: usize = 16;

/// The maximum length of `Outbound::pending_acks`. When it is full, a new acknowledgement replaces the last entry.
const MAX_PENDING_ACKS: usize = 64;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct UnackedBatch {
    number: u64,
    batch: Arc<Batch>,
    bytes: usize,
    op: u64,
    pushed_at: Time,
    /// Whether the batch was sent directly to the peer, rather than left to gossip.
    is_sent: bool,
}

/// The sending end of a stream of changes to one peer.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Outbound {
    stream_epoch: u32,
    next_number: u64,
    unacked: VecDeque<UnackedBatch>,
    bytes: usize,
    /// The send window in bytes. New work waits once half a window is unacknowledged, and the epoch is abandoned once
    /// two windows are.
    window: usize,
    acked_op: u64,
    /// Acknowledged operations, oldest first, each with the position that the peer's own stream had then. An
    /// acknowledgement counts only once this node has applied that stream up to there, so it never overtakes the
    /// reports of instances that the operation caused on the peer.
    pending_acks: VecDeque<(u64, (u32, u64))>,
    /// Changes of open requests that wait for room in the send window. They are sent before the listing of this node's
    /// instances.
    opening: VecDeque<(Arc<Batch>, usize)>,
    /// The request number and child index from which `opening` is refilled; `None` once all changes are queued.
    opening_cursor: Option<(u64, usize)>,
    /// A stream begins with a listing of this node's instances. This is the sequence number of the last instance listed
    /// so far; `None` once the listing is complete.
    listing_cursor: Option<u64>,
    /// Where the listing of this node's reports continues; `None` once the listing has reached the instances.
    pub(super) unfit_reports_cursor: Option<Bound<Key>>,
    /// Since when more than half of the window is unacknowledged.
    full_since: Option<Time>,
    /// The window has overflowed, so nothing more is sent in this epoch.
    has_overflowed: bool,
    progress_at: Time,
    /// Retransmissions since the last acknowledgement.
    tries: u32,
    /// While resending after a gap: the number of the last batch resent, and the number to stop before.
    resend_range: Option<(u64, u64)>,
    /// Whether that gap is certain, and not only suspected after a timeout.
    is_gap_certain: bool,
}

impl Outbound {
    pub(crate) fn new(stream_epoch: u32, window: usize, now: Time) -> Self {
        Self {
            stream_epoch,
            window,
            next_number: 0,
            unacked: VecDeque::new(),
            bytes: 0,
            acked_op: 0,
            pending_acks: VecDeque::new(),
            opening: VecDeque::new(),
            opening_cursor: None,
            listing_cursor: Some(0),
            unfit_reports_cursor: Some(Bound::Unbounded),
            full_since: None,
            has_overflowed: false,
            progress_at: now,
            tries: 0,
            resend_range: None,
            is_gap_certain: false,
        }
    }

    pub(crate) fn stream_epoch(&self) -> u32 {
        self.stream_epoch
    }

    /// The operation up to which the peer has applied all changes, and this node has received the changes that the peer
    /// made in response.
    pub(crate) fn acked_op(&self) -> u64 {
        self.acked_op
    }

    /// The operation up to which the peer has applied all changes, whether or not the changes that it made in response
    /// have arrived.
    pub(crate) fn received_op(&self) -> u64 {
        self.pending_acks.iter().map(|(op, _)| *op).fold(self.acked_op, u64::max)
    }

    /// Whether the peer is so far behind that new work should wait for it.
    pub(crate) fn is_full(&self) -> bool {
        !self.has_overflowed && self.bytes > self.window / 2
    }

    /// Whether `bytes` more would leave the stream far from the point where new work waits.
    pub(crate) fn is_far_from_full(&self, bytes: usize) -> bool {
        self.bytes + bytes <= self.window / 8
    }

    pub(crate) fn full_since(&self) -> Option<Time> {
        self.full_since
    }

    /// Whether the listing of this node's instances is complete, and the peer has acknowledged every batch.
    pub(crate) fn has_caught_up(&self) -> bool {
        !self.has_overflowed && self.unacked.is_empty() && self.is_listing_complete()
    }

    /// The sequence number after which the listing of this node's instances continues. `None` if the listing is
    /// complete, or the window has no room.
    pub(crate) fn listing_from(&self) -> Option<u64> {
        if self.has_overflowed || self.is_full() {
            None
        } else {
            self.listing_cursor
        }
    }

    /// Queues batches of the stream's opening, and records the request and child from which to collect the next ones.
    pub(crate) fn open_with(
        &mut self,
        batches: impl IntoIterator<Item = (Arc<Batch>, usize)>,
        restating: Option<(u64, usize)>,
    ) {
        self.opening.extend(batches);
        self.opening_cursor = restating;
    }

    /// The request number and child index from which to collect more changes of open requests. `None` unless the queued
    /// ones are sent and the window has room.
    pub(crate) fn refill_opening_from(&self) -> Option<(u64, usize)> {
        self.opening_cursor
            .filter(|_| self.opening.is_empty() && self.listing_from().is_some())
    }

    /// Takes the next batch of the stream's opening, if the window has room. Also returns its size, and whether it is
    /// the last.
    pub(crate) fn next_opening(&mut self) -> Option<(Arc<Batch>, usize, bool)> {
        self.listing_from()?;
        let (batch, bytes) = self.opening.pop_front()?;
        Some((batch, bytes, !self.is_opening()))
    }

    /// Whether some of the changes of open requests, with which the stream opens, are still unsent.
    pub(crate) fn is_opening(&self) -> bool {
        !self.opening.is_empty() || self.opening_cursor.is_some()
    }

    /// Whether the listing of this node's instances, with which the stream begins, is complete.
    pub(crate) fn is_listing_complete(&self) -> bool {
        self.listing_cursor.is_none()
    }

    pub(crate) fn set_listing_cursor(&mut self, sequence: Option<u64>) {
        self.listing_cursor = sequence;
    }

    /// Appends a batch that completes all operations up to `op`, and returns its number. `None` if the window has
    /// overflowed.
    pub(crate) fn push(&mut self, batch: &Arc<Batch>, bytes: usize, op: u64, now: Time) -> Option<u64> {
        let number = self.push_unsent(batch, bytes, op, now)?;
        if let Some(sent) = self.unacked.back_mut() {
            sent.is_sent = true;
        }
        Some(number)
    }

    /// Like [`Outbound::push`], for a batch that gossip delivers. It is sent directly only after a timeout.
    pub(crate) fn push_unsent(&mut self, batch: &Arc<Batch>, bytes: usize, op: u64, now: Time) -> Option<u64> {
        if self.has_overflowed {
            return None;
        }

        if self.bytes + bytes > self.window * 2 {
            self.has_overflowed = true;
            self.opening.clear();
            self.opening_cursor = None;
            self.unacked.clear();
            self.bytes = 0;
            self.full_since = None;
            return None;
        }

        if self.unacked.is_empty() {
            self.progress_at = now;
        }

        // While the stream's opening is incomplete, record no operation: an acknowledgement of this batch would not
        // show that the peer has the remaining changes of open requests.
        let op = if self.is_opening() { 0 } else { op };
        let number = self.next_number;

        self.next_number += 1;
        self.bytes += bytes;
        self.unacked.push_back(UnackedBatch {
            number,
            batch: batch.clone(),
            bytes,
            op,
            pushed_at: now,
            is_sent: false,
        });

        if self.is_full() {
            self.full_since = self.full_since.or(Some(now));
        }

        Some(number)
    }

    /// The epoch, and the number of the next batch. After an overflow it is the beginning of the next epoch.
    pub(crate) fn position(&self) -> (u32, u64) {
        if self.has_overflowed {
            (self.stream_epoch + 1, 0)
        } else {
            (self.stream_epoch, self.next_number)
        }
    }

    /// The position that the stream will have after `batches` more batches. After an overflow it is the beginning of
    /// the next epoch, whose listing of instances covers those batches.
    pub(crate) fn position_after(&self, batches: u64) -> (u32, u64) {
        let (stream_epoch, next) = self.position();
        (stream_epoch, if self.has_overflowed { next } else { next + batches })
    }

    /// Records that the peer has applied all batches through `number`, with its own stream at `position`. Returns
    /// whether this acknowledges any new batch.
    pub(crate) fn ack(&mut self, stream_epoch: u32, number: u64, position: (u32, u64), now: Time) -> bool {
        if stream_epoch != self.stream_epoch || number >= self.next_number {
            return false;
        }

        let mut acked = None;
        while let Some(sent) = self.unacked.front().filter(|sent| sent.number <= number) {
            self.bytes -= sent.bytes;
            acked = acked.max(Some(sent.op));
            self.unacked.pop_front();
        }
        invariant!(!self.unacked.is_empty() || self.bytes == 0, "an empty window counts {} bytes", self.bytes);

        let Some(op) = acked else { return false };
        if !self.is_full() {
            self.full_since = None;
        }
        self.progress_at = now;
        self.tries = 0;

        if self.pending_acks.len() == MAX_PENDING_ACKS {
            self.pending_acks.pop_back();
        }
        self.pending_acks.push_back((op, position));
        true
    }

    /// Moves pending acknowledgements into `acked_op` once `inbound`, the peer's own stream, is applied up to their
    /// positions. Returns whether `acked_op` grew.
    pub(crate) fn settle_acks(&mut self, inbound: &Inbound) -> bool {
        let before = self.acked_op;
        while let Some((op, _)) = self.pending_acks.front().filter(|(_, position)| inbound.has_reached(*position)) {
            self.acked_op = self.acked_op.max(*op);
            self.pending_acks.pop_front();
        }
        self.acked_op > before
    }

    /// Resumes at the peer's position. Returns false if the batches that the peer lacks are no longer kept.
    pub(crate) fn resume(&mut self, stream_epoch: u32, expected: u64, position: (u32, u64), now: Time) -> bool {
        if stream_epoch != self.stream_epoch || expected > self.next_number || self.has_overflowed {
            return false;
        }

        if expected > 0 {
            self.ack(stream_epoch, expected - 1, position, now);
        }

        self.unacked.front().is_none_or(|sent| sent.number == expected)
    }

    /// Whether the peer has acknowledged nothing, so that the stream can be repeated from its beginning.
    pub(crate) fn is_unanswered(&self) -> bool {
        self.unacked.front().is_some_and(|sent| sent.number == 0)
    }

    /// All unacknowledged batches, oldest first, for a retransmission after a reconnect.
    pub(crate) fn resend_all_unacked(&mut self, now: Time) -> Vec<(u64, Arc<Batch>)> {
        self.progress_at = now;
        self.oldest(usize::MAX)
    }

    fn next_is_unsent(&self) -> bool {
        self.unacked.front().is_some_and(|sent| !sent.is_sent)
    }

    /// The oldest unacknowledged batches, for a retransmission after a timeout.
    pub(crate) fn resend_oldest(&mut self, now: Time) -> Vec<(u64, Arc<Batch>)> {
        self.progress_at = now;

        // After a lost rumor the peer drops most later ones, so it needs all at once to catch up with a busy origin.
        let most = if self.next_is_unsent() { usize::MAX } else { MAX_RETRY_BATCHES };
        self.tries += u32::from(most == MAX_RETRY_BATCHES);

        let repeated = self.oldest(most);
        self.resend_range = repeated.last().map(|(number, _)| (*number, self.next_number));
        self.is_gap_certain = false;
        repeated
    }

    /// Records that the link has lost the batches that are being resent. Until the gap is closed, the peer drops most
    /// new batches too, so the retransmission includes those.
    pub(crate) fn confirm_gap(&mut self) {
        self.is_gap_certain = self.resend_range.is_some();
    }

    /// Whether the stream only waits for the acknowledgement of batches that it has sent directly.
    fn awaits_ack(&self) -> bool {
        self.unacked.front().is_some_and(|sent| sent.is_sent)
    }

    /// The batch to repeat at the first timeout on an open link: the newest, whose acknowledgement covers all. `None`
    /// if the stream needs a [retry](Self::retry).
    pub(crate) fn probe_tail(&mut self, now: Time) -> Option<(u64, Arc<Batch>)> {
        if self.tries > 0 || !self.awaits_ack() {
            return None;
        }

        self.progress_at = now;
        self.tries = 1;
        self.unacked
            .iter()
            .rfind(|sent| sent.is_sent)
            .map(|sent| (sent.number, sent.batch.clone()))
    }

    /// The next batches to resend, now that the peer has acknowledged a retransmission through `number`.
    pub(crate) fn continue_resend(&mut self, number: u64) -> Vec<(u64, Arc<Batch>)> {
        let Some((repeated, end)) = self.resend_range else { return Vec::new() };
        if number < repeated {
            return Vec::new();
        }

        let left = self
            .unacked
            .iter()
            .take(RESEND_BURST)
            .take_while(|sent| sent.number < end)
            .count();

        let batches = self.oldest(left);
        let end = if self.is_gap_certain { self.next_number } else { end };
        self.resend_range = batches.last().map(|(number, _)| (*number, end));
        self.is_gap_certain &= !batches.is_empty();
        batches
    }

    /// Takes the oldest batches to send. They count as sent from now on, so the caller must send them all.
    fn oldest(&mut self, most: usize) -> Vec<(u64, Arc<Batch>)> {
        let send = |sent: &mut UnackedBatch| {
            sent.is_sent = true;
            // The next part of a retransmission waits for this acknowledgement.
            if sent.batch.prompt != Prompt::All {
                Arc::make_mut(&mut sent.batch).prompt = Prompt::All;
            }
            (sent.number, sent.batch.clone())
        };

        self.unacked.iter_mut().take(most).map(send).collect()
    }

    /// Whether to abandon the epoch: the window has overflowed, or a silent peer's backlog is blocking new work.
    pub(crate) fn is_stuck(&self) -> bool {
        self.has_overflowed || (self.tries > MAX_DOUBLINGS && self.is_full())
    }

    /// When to retransmit, or to begin a new epoch.
    pub(crate) fn deadline(&self) -> Option<Time> {
        if !self.has_overflowed && self.unacked.is_empty() {
            return None;
        }

        let by_size = self
            .unacked
            .front()
            .map_or(0, |sent| u32::try_from(sent.bytes / BYTES_PER_TIMEOUT).unwrap_or(u32::MAX));
        let times = (1 << self.tries.min(MAX_DOUBLINGS)).max(by_size.min(1 << MAX_DOUBLINGS));
        let wait = if self.next_is_unsent() {
            GOSSIP_TIMEOUT
        } else {
            RETRANSMIT_TIMEOUT * times
        };
        Some(self.progress_at + wait)
    }

    /// Like [`Outbound::deadline`], but waits at least `timeout` for an acknowledgement, and twice that after a retry.
    pub(crate) fn deadline_after(&self, timeout: Duration) -> Option<Time> {
        self.deadline()
            .max(self.awaits_ack().then(|| self.progress_at + timeout * (1 + self.tries.min(1))))
    }

    /// When the oldest and the newest unacknowledged batch were appended.
    pub(crate) fn unacked_span(&self) -> Option<(Time, Time)> {
        Some((self.unacked.front()?.pushed_at, self.unacked.back()?.pushed_at))
    }

    /// Bytes sent and not acknowledged yet.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Batches not acknowledged yet.
    pub(crate) fn in_flight(&self) -> usize {
        self.unacked.len()
    }
}

/// How to handle an arriving batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Arrival {
    /// The first batch of a new epoch: prepare for a new listing of the peer's instances, then apply the batch.
    Begin,
    /// The expected batch: apply it.
    Next,
    /// A duplicate: acknowledge again, up to this number.
    Duplicate(u64),
    /// An earlier batch is missing: buffer this one if possible, or else wait for its retransmission.
    Gap,
    /// This node has missed the beginning of the stream: ask for a new epoch.
    MissedBeginning,
    /// A batch of an older epoch: drop it.
    Old,
}

/// How many incomplete listings of a peer's instances are kept after new epochs have interrupted them. A peer may begin
/// a new epoch once or twice during a reconnect.
const MAX_INTERRUPTED_LISTINGS: usize = 8;

/// The receiving end of a stream of changes from one peer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Inbound {
    stream_epoch: Option<u32>,
    expected_number: u64,
    /// The index under which the registry stores the peer's instances, as of its last complete listing and all later
    /// changes.
    pub(crate) current_host: Option<HostIx>,
    /// The index under which the registry stores the instances of a listing that is still arriving.
    pub(crate) staged_host: Option<HostIx>,
    /// The registry indices of the listings that a new epoch has interrupted. As with `current_host`, their instances
    /// stay until a listing completes.
    interrupted_listings: Vec<HostIx>,
    /// The peer's last announcement, in this epoch of the stream, that it has installed a view.
    pub(crate) last_mark: Option<Mark>,
    /// The hash of the last view whose marks the peer has asked for.
    pub(crate) requested_view: Option<u64>,
    restart_asked_at: Option<Time>,
    /// The offset from a batch's position in the peer's log to its number in this stream, once known.
    log_offset: Option<u64>,
    /// Under gossip, the position in the peer's log up to which `current_host` is current.
    rows_log_position: u64,
    /// Batches that arrived ahead of a gap, by number.
    buffered: BTreeMap<u64, Arc<Batch>>,
}

impl Inbound {
    pub(crate) fn classify_arrival(&self, stream_epoch: u32, number: u64) -> Arrival {
        match self.stream_epoch {
            Some(ours) if stream_epoch < ours => Arrival::Old,
            Some(ours) if stream_epoch == ours => match number.cmp(&self.expected_number) {
                core::cmp::Ordering::Less => Arrival::Duplicate(self.expected_number - 1),
                core::cmp::Ordering::Equal => Arrival::Next,
                core::cmp::Ordering::Greater => Arrival::Gap,
            },
            _ if number == 0 => Arrival::Begin,
            // The first batch of the newer epoch is either still in flight or will be retransmitted.
            Some(_) => Arrival::Gap,
            None => Arrival::MissedBeginning,
        }
    }

    /// Begins an epoch, whose listing of instances is stored under the index `staged`. Returns the indices of the
    /// interrupted listings to discard: the empty ones, and the oldest if there are too many.
    pub(crate) fn begin(
        &mut self,
        stream_epoch: u32,
        staged: HostIx,
        is_empty: impl Fn(HostIx) -> bool,
    ) -> Vec<HostIx> {
        self.stream_epoch = Some(stream_epoch);
        self.expected_number = 0;
        // The mark and the early batches belong to the earlier stream, whose numbers the new one uses again.
        self.last_mark = None;
        self.log_offset = None;
        self.buffered.clear();
        self.interrupted_listings.extend(self.staged_host.replace(staged));

        let mut gone: Vec<HostIx> = self.interrupted_listings.extract_if(.., |host| is_empty(*host)).collect();
        if self.interrupted_listings.len() > MAX_INTERRUPTED_LISTINGS {
            gone.push(self.interrupted_listings.remove(0));
            // Rows are lost with that listing, so repeats of them are news again.
            self.rows_log_position = 0;
        }

        gone
    }

    /// Advances the stream past the expected batch.
    pub(crate) fn note_batch_applied(&mut self, batch: &Batch) {
        if batch.snapshot == Snapshot::Last {
            self.log_offset = Some(self.expected_number.wrapping_sub(batch.log));
        }
        self.expected_number += 1;
    }

    /// Maps a position in the peer's log to this stream's epoch and batch number.
    pub(crate) fn stream_position_of(&self, log: u64) -> Option<(u32, u64)> {
        Some((self.stream_epoch?, log.wrapping_add(self.log_offset?)))
    }

    /// Buffers an early batch of this epoch until the gap before it is filled, if there is room.
    pub(crate) fn buffer(&mut self, stream_epoch: u32, number: u64, batch: &Arc<Batch>) {
        if self.stream_epoch == Some(stream_epoch) && self.has_room(number) {
            self.buffered.insert(number, batch.clone());
        }
    }

    fn has_room(&self, number: u64) -> bool {
        number - self.expected_number.min(number) <= MAX_BUFFERED as u64
    }

    /// Whether an early batch fits the buffer and is not in it yet.
    pub(crate) fn would_buffer(&self, number: u64) -> bool {
        self.has_room(number) && !self.buffered.contains_key(&number)
    }

    #[cfg(feature = "buggify")]
    pub(crate) fn buffered_changes(&self) -> usize {
        self.buffered.values().map(|batch| batch.changes()).sum()
    }

    /// Takes the next expected batch from the buffer, if it is there.
    pub(crate) fn next_buffered(&mut self) -> Option<(u64, Arc<Batch>)> {
        while let Some(stale) = self.buffered.first_entry().filter(|first| *first.key() < self.expected_number) {
            stale.remove();
        }
        let batch = self.buffered.remove(&self.expected_number)?;
        Some((self.expected_number, batch))
    }

    /// Whether a batch is older than this node's current record of the peer's instances. A new stream may repeat
    /// changes that gossip has already delivered.
    pub(crate) fn is_stale_batch(&self, batch: &Batch) -> bool {
        batch.log < self.rows_log_position
    }

    /// If the new listing of the peer's instances is complete and up to date, makes it the current one. Returns the
    /// registry indices of the listings that it replaces.
    pub(crate) fn finish_listing(&mut self, batch: &Batch) -> Vec<HostIx> {
        if self.log_offset.is_none() || self.is_stale_batch(batch) {
            return Vec::new();
        }

        self.rows_log_position = batch.log;
        let Some(staged) = self.staged_host.take() else { return Vec::new() };
        let mut older = core::mem::take(&mut self.interrupted_listings);
        older.extend(self.current_host.replace(staged));
        older
    }

    /// All registry indices under which the peer's instances are stored: those of the arriving, the current and the
    /// interrupted listings.
    pub(crate) fn all_hosts(&self) -> impl Iterator<Item = HostIx> {
        self.staged_host
            .into_iter()
            .chain(self.current_host)
            .chain(self.interrupted_listings.iter().copied())
    }

    /// The registry index under which arriving reports of the peer's instances are stored.
    pub(crate) fn host(&self) -> Option<HostIx> {
        self.staged_host.or(self.current_host)
    }

    /// The peer's last announcement that it has installed a view, provided that the listing of its instances is
    /// complete.
    pub(crate) fn mark(&self) -> Option<Mark> {
        self.last_mark.filter(|_| self.has_complete_listing())
    }

    /// Whether a complete listing of the peer's instances has arrived, and no newer one is under way.
    pub(crate) fn has_complete_listing(&self) -> bool {
        self.staged_host.is_none() && self.current_host.is_some()
    }

    /// Whether the peer's stream is applied up to `wanted`, and no listing of the peer's instances is still arriving.
    fn has_reached(&self, wanted: (u32, u64)) -> bool {
        let position = self.position().unwrap_or_default();
        self.staged_host.is_none() && position >= wanted
    }

    pub(crate) fn position(&self) -> Option<(u32, u64)> {
        self.stream_epoch.map(|stream_epoch| (stream_epoch, self.expected_number))
    }

    pub(crate) fn stream_epoch(&self) -> u32 {
        self.stream_epoch.unwrap_or(0)
    }

    /// Whether to ask for a new epoch now. Requests are limited to one per half retransmission timeout.
    pub(crate) fn may_ask_restart(&mut self, now: Time) -> bool {
        let may = self.restart_asked_at.is_none_or(|asked| now >= asked + RETRANSMIT_TIMEOUT / 2);
        if may {
            self.restart_asked_at = Some(now);
        }
        may
    }
}

#[cfg(test)]
mod tests;
