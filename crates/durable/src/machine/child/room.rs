//! Decides whether a record has room for a turn, and explains a record that is full.
//!
//! Queues that can spill take no room, and only their length is limited. The others need the reserves of [`Claimant`].
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use super::Step;
use super::draft::{Draft, Turn};
use super::rejecting::allowance;
use crate::machine::Note;
use crate::record::{ENTRY, Order, Outbox, Outcome, Pending, Record, Sent, Stage};
use crate::wire::{CallKey, Refusal, Why};

/// The work that needs room. Rule 37: outside calls are refused first, since only the other work can free room.
#[derive(Clone, Copy)]
pub(super) enum Claimant {
    Outside,
    /// A message from a child, or an alarm.
    Inside,
    /// The text of the error that a delivery has met, or the result of a request.
    Explanation,
    /// A deletion, an operator's act on a message, the handler of a result or a parked message, or the record of a
    /// failed message.
    Relief,
}

impl Claimant {
    pub(super) fn limit(self, step: &Step<'_>) -> usize {
        let record = step.sizes().record;
        match self {
            Self::Outside => record,
            Self::Inside => record / 4 * 6,
            Self::Explanation => record / 8 * 13,
            Self::Relief => record / 4 * 7,
        }
    }
}

/// Why the effects of a callback (a turn) do not fit into the record.
pub(super) enum TooLarge {
    /// The turn itself is too large.
    Turn(String),
    /// The record's keys and messages leave too little room for the turn, or the store lacks rows.
    Record(Refusal),
}

const LESS_STATE: &str = "keep less in the state, and move what grows to a map or a log";
const FEWER_REQUESTS: &str = "start fewer at once, or spread them over more children";

/// Refuses a turn that needs rows, if the store has none.
fn require_rows(turn: &Turn, step: &Step<'_>) -> Result<(), Refusal> {
    let needs_rows = |order: &Order| match order {
        Order::Publish { .. } => !step.kind().keep_events.is_zero(),
        order => matches!(order, Order::Row { .. } | Order::Log { .. } | Order::Index(_)),
    };
    if !step.has_rows() && turn.orders.iter().any(needs_rows) {
        let text = "it needs rows, but its node cannot use the store's rows: see that node's log";
        return Err(Refusal::new(Why::Store, text));
    }

    Ok(())
}

impl Draft {
    /// Makes room for a callback's effects (`turn`), and for the key and outcome of its call. Only keys give way.
    pub(super) fn make_room(
        &mut self,
        turn: &Turn,
        call: Option<(&CallKey, &Outcome)>,
        claimant: Claimant,
        step: &mut Step<'_>,
    ) -> Result<(), TooLarge> {
        // Dropping a message or a request is the remedy for a full record, so it must never be refused.
        if turn.state.is_none() && matches!(turn.orders[..], [Order::DropMessage(_) | Order::Dismiss { .. }]) {
            return Ok(());
        }

        require_rows(turn, step).map_err(TooLarge::Record)?;
        let own = self.check_turn(turn, call, step)?;
        let limit = claimant.limit(step);

        if matches!(claimant, Claimant::Outside) {
            self.check_length(turn, step).map_err(TooLarge::Record)?;
        }

        let (pending, outbox) = if self.may_spill(step) {
            (0, 0)
        } else {
            self.work_after(turn, call, step)
        };

        let excess = self.shed_keys(own + pending + outbox, limit, step);
        if excess == 0 {
            return Ok(());
        }

        reached!(RoomForCall, if matches!(claimant, Claimant::Outside));
        reached!(RoomForMessage, if matches!(claimant, Claimant::Inside));
        Err(TooLarge::Record(self.explain_excess(excess, (pending, outbox), step)))
    }

    /// Expires keys and moves them to rows, unless they fit beside `others` bytes. Returns the bytes beyond `limit`.
    fn shed_keys(&mut self, others: usize, limit: usize, step: &mut Step<'_>) -> usize {
        let keys = &mut self.record.upkeep().keys;
        if limit.checked_sub(others).is_some_and(|room| keys.fit(room)) {
            return 0;
        }

        keys.expire(step.expiry_ms(), step.keys_early_ms());
        self.move_keys_out(0, step);

        let excess = (others + self.record.keys.size()).saturating_sub(limit);
        // Keys from a release with a longer `KEEP_KEYS` would keep the record full for that long.
        self.record
            .change_if(|record| excess > 0 && record.keys.shorten(step.key_expiry_ms()));
        excess
    }

    /// The record is only overloaded if the work under way will free the excess, and otherwise full.
    fn explain_excess(&self, excess: usize, (pending, outbox): (usize, usize), step: &Step<'_>) -> Refusal {
        let is_flowing = outbox > 0 && self.record.backlog().unsent_since_ms.is_none();
        let unsent = if is_flowing {
            self.record.outbox.messages.values().map(Sent::size).sum()
        } else {
            0
        };
        let pending = if self.record.pending.values().all(|it| it.retry.attempts <= 1) {
            pending
        } else {
            0
        };

        if excess <= self.record.keys.awaited_size() + unsent + pending {
            Refusal::new(
                Why::Overloaded,
                "too many of its replies, messages or activities are under way: send fewer calls at once",
            )
        } else {
            Refusal::new(Why::Full, format!("its record is full: {}", self.largest_part(step)))
        }
    }

    /// The sizes of the earlier requests and messages that remain after a turn.
    fn work_after(&self, turn: &Turn, call: Option<(&CallKey, &Outcome)>, step: &Step<'_>) -> (usize, usize) {
        let pending = if turn.orders.contains(&Order::Delete) {
            0
        } else {
            self.record.pending_size()
        };
        let applied = call.and_then(|(key, outcome)| self.own_message(key, outcome));
        let dropped = turn
            .orders
            .iter()
            .filter_map(|it| if let Order::DropMessage(it) = it { Some(*it) } else { None });
        let Outbox { messages, parked, .. } = &self.record.outbox;
        let freed = applied
            .into_iter()
            .chain(dropped)
            .filter_map(|it| messages.get(&it).or(parked.get(&it)));
        let (rejected, freed) = freed.fold((self.record.outbox.rejected_size(), 0), |(rejected, freed), sent| {
            (rejected.saturating_sub(sent.rejected_size()), freed + sent.size())
        });
        // Rejections never fill a sender, because they have room of their own.
        (pending, self.record.outbox.size() - freed - rejected.min(allowance(step)))
    }

    /// Refuses a call from outside that would add to full queues. A call that only cancels or deletes is the remedy.
    fn check_length(&self, turn: &Turn, step: &Step<'_>) -> Result<(), Refusal> {
        let adds = |order: &Order| match order {
            Order::SetAlarm { name, .. } => !self.record.alarms.contains_key(name),
            order => matches!(order, Order::Send { .. } | Order::Request(..)),
        };
        let is_full = self.record.queued() >= step.sizes().queued && !turn.orders.contains(&Order::Delete);
        if !(is_full && turn.orders.iter().any(adds)) {
            return Ok(());
        }

        reached!(FullQueues);
        let (text, is_flowing) = self.longest_queue(step);
        Err(Refusal::new(
            if is_flowing { Why::Overloaded } else { Why::Full },
            format!("its queues are full: {text}"),
        ))
    }

    /// Names the longest queue, and how to shorten it. Also returns whether the queue shortens by itself.
    fn longest_queue(&self, step: &Step<'_>) -> (String, bool) {
        let record = &self.record;
        let [alarms, requests, messages, ..] = record.spilled.as_ref().map_or([0; 5], |spilled| spilled.counts());
        let see_why =
            format!("send fewer, or see why they wait with `process-hub durable messages {}`", step.kind().name);
        let is_flowing = record.backlog().unsent_since_ms.is_none();
        let parts = [
            (alarms.saturating_add(record.alarms.len() as u64), "alarms", "set fewer alarms", false),
            (requests.saturating_add(record.pending.len() as u64), "activities and asks", FEWER_REQUESTS, true),
            (
                messages.saturating_add(record.outbox.messages.len() as u64),
                "unsent messages",
                &see_why,
                is_flowing,
            ),
        ];

        let (count, part, remedy, is_flowing) = parts.into_iter().max().unwrap_or_default();
        (format!("{count} of at most {} queued items are {part}: {remedy}", step.sizes().queued), is_flowing)
    }

    /// One large output may exceed every other limit, since only handling results frees a record that is full of requests.
    pub(super) fn has_room_for_result(&self, output: &[u8], step: &Step<'_>) -> bool {
        let growth = Pending::growth(output);
        if self.may_spill(step) {
            // Rule 39: replies arrive even while no turn may begin, up to a record's size beyond the limit of turns.
            let size = self.unwritten_bytes;
            let sizes = step.sizes();
            return growth == 0 || size < sizes.unwritten || size + growth <= sizes.unwritten + sizes.record;
        }

        let limit = if self.has_large_result() {
            Claimant::Explanation.limit(step)
        } else {
            2 * step.sizes().record
        };
        growth == 0 || self.record.size() + growth <= limit
    }

    /// Whether further attempts should wait, because their outputs would find no room. Queues that can spill have room
    /// for outputs, but their running activities all stay in memory.
    pub(super) fn is_behind_with_results(&self, step: &Step<'_>) -> bool {
        if self.may_spill(step) {
            let running = self
                .record
                .pending
                .values()
                .filter(|pending| matches!(pending.stage, Stage::Running(_)));
            return running.map(Pending::size).sum::<usize>() >= step.sizes().record;
        }

        self.has_large_result() && self.record.size() > Claimant::Outside.limit(step)
    }

    fn has_large_result(&self) -> bool {
        self.record.pending.values().any(|pending| pending.output_size() > 0)
    }

    /// The bytes that the record would have without its earlier keys and messages.
    fn check_turn(&self, turn: &Turn, call: Option<(&CallKey, &Outcome)>, step: &Step<'_>) -> Result<usize, TooLarge> {
        let state = turn.state.as_ref().map_or(self.record.state_size(), |state| state.bytes.len());
        let names = self.record.names_size() + if self.may_spill(step) { 0 } else { self.record.alarms_size() };
        let (state, names) = if turn.orders.contains(&Order::Delete) {
            (0, 0)
        } else {
            (state, names)
        };

        let orders = turn.orders.iter().map(Order::size).sum::<usize>();
        let reply = call
            .map_or(0, |(key, outcome)| outcome.size() + if let CallKey::Named(name) = key { name.len() } else { 0 });
        let own = state + names + orders + reply + 4 * ENTRY;
        let limit = step.sizes().record;
        if own <= limit {
            return Ok(own);
        }

        reached!(Turn);
        let parts = [
            (state, "its state", LESS_STATE),
            (names, "its alarms", "set fewer alarms"),
            (orders, "the messages, activities, events and alarms of this turn", "spread them over several turns"),
            (reply, "its reply", "reply with less, and read the rest with a query"),
        ];

        let (bytes, part, remedy) = parts.into_iter().max().unwrap_or_default();
        Err(TooLarge::Turn(format!(
            "its record would have {own} bytes, {bytes} of them for {part}, and the limit is {limit}: {remedy}"
        )))
    }

    /// Names the largest part of the record, and how to make it smaller.
    fn largest_part(&self, step: &Step<'_>) -> String {
        let record = &self.record;
        let kind = step.kind().name;
        let shorter = format!("keep keys for less long with `process-hub durable keep-keys {kind}`");
        let fewer_keys = if step.has_rows() {
            shorter
        } else {
            format!("use a store with rows, such as PostgreSQL, or {shorter}")
        };

        let messages =
            format!("see why with `process-hub durable messages {kind}`, then mend the receiver or drop them");
        let in_head = |bytes: usize| if record.spilled.is_some() { 0 } else { bytes };
        let parts = [
            (record.state_size(), "its state", LESS_STATE),
            (record.names_size() + in_head(record.alarms_size()), "its alarms", "set fewer alarms"),
            (record.keys.size(), "the keys of its calls and senders", &fewer_keys),
            (in_head(record.outbox.size()), "its unsent and parked messages", &messages),
            (in_head(record.pending_size()), "its activities and asks", FEWER_REQUESTS),
        ];

        let (bytes, part, remedy) = parts.into_iter().max().unwrap_or_default();
        format!("{bytes} of at most {} bytes are for {part}: {remedy}", step.sizes().record)
    }

    /// Measures the head for a write, and warns if the head or the queues are more than half full.
    pub(super) fn weigh(&mut self, spilled_head: Option<&Record>, step: &mut Step<'_>) {
        self.head_bytes = spilled_head.unwrap_or(&self.record).size();
        if self.head_bytes > step.sizes().record / 2 {
            step.note(Note::NearlyFull(self.largest_part(step)));
        } else if self.record.queued() > step.sizes().queued / 2 {
            step.note(Note::NearlyFull(self.longest_queue(step).0));
        }
    }
}
