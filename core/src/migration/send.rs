//! The sender's side of a transfer: it offers a state, sends its chunks, and commits once the receiver has taken it.

use smol_str::SmolStr;

use crate::api::status::account::Loss;
use crate::config::{HubConfig, Partition};
use crate::driver::StateUse;
use crate::hook::HookEvent;
use crate::migration::{HandoverAction, Header, InstanceRef, Migrations, RESEND_INTERVAL, Sending, Stage};
use crate::registry::{Key, Record, Row};
use crate::site::Site;
use crate::step::{Step, truncate_error};
use crate::time::Time;
use crate::wire::protocol::{HandoverStep, HealRank, HubMessage};

/// The messages of a transfer that [`Migrations::send_chunks`] sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Transmission {
    /// The messages that follow those already sent.
    Next,
    /// A retransmission, because an answer is overdue.
    Repeat,
}

pub(super) fn send_step(
    step: &mut Step<'_>,
    key: &Key,
    source: u64,
    attempt: u32,
    to: &InstanceRef,
    handover_step: HandoverStep,
) {
    let (member, to) = to;
    step.send(member, HubMessage::Handover { id: key.id.clone(), source, to: *to, attempt, step: handover_step });
}

/// Whether this hub merges the states of duplicate copies, and so identifies each state by an id.
pub(super) fn merges_by_id(site: &Site) -> bool {
    site.config().partition == Partition::Divergence
}

fn is_blank(site: &Site, key: &Key) -> bool {
    let rank = site.registry.own_row(key).and_then(|mine| mine.heal_rank);
    rank.is_some_and(HealRank::is_blank)
}

impl Migrations {
    pub(super) fn send_state(
        &mut self,
        step: &mut Step<'_>,
        site: &Site,
        sequence: u64,
        to: InstanceRef,
        why: StateUse,
    ) {
        invariant!(
            !self.proof.is_unproven(sequence),
            "[proven] a state is offered before it is proven to be the newest"
        );

        // Give a merge a new attempt number, so that a late rejection of the earlier handover is not taken as its
        // answer.
        let renewed = if why == StateUse::Handover { None } else { Some(self.next_attempt()) };
        let Some(source) = self.source_mut(sequence) else { return };
        if let Some(attempt) = renewed {
            source.attempt = attempt;
        }

        let rows = site.registry.record(&source.key).map_or(&[][..], Record::rows);
        let its = |row: &&Row| row.sequence == to.1 && site.registry.host(row.host).member == to.0;
        let receiver = rows.iter().find(its);
        let token = receiver.map_or((0, 0), |row| (row.lineage, row.token));

        if source.stage == Stage::Kept && !source.has_successor_started {
            source.has_successor_started = true;
            // Restart the timeout: the state may have waited long for the successor's node to have room for the move.
            source.stage_deadline = Some(step.now + site.move_settings(&source.key).state_ttl);
        }

        source.is_proven_newest = false;
        let mut sending = Sending::new(to, token, why, step.now);
        sending.is_deposited = receiver.is_some_and(|row| row.is_deposit);
        source.sending = Some(sending);
        self.send_chunks(step, site, sequence, Transmission::Next);
    }

    pub(super) fn send_chunks(&mut self, step: &mut Step<'_>, site: &Site, sequence: u64, transmission: Transmission) {
        let now = step.now;
        let again = transmission == Transmission::Repeat;
        if again && self.postpone_repeat(now, site, sequence) {
            return;
        }

        let wait = self.source(sequence).filter(|_| again).map(|source| {
            let kept_for = site.move_settings(&source.key).state_ttl;
            self.resend_interval().min(kept_for / 4).max(RESEND_INTERVAL)
        });
        let past = self.heal.past_to_wire(now, site, sequence).filter(|_| merges_by_id(site));
        let Some(source) = self.source_mut(sequence) else { return };
        let parts = match wait {
            Some(wait) => source.resend(now, wait, past),
            None => source.next_messages(now, past),
        };

        let key = source.key.clone();
        let attempt = source.attempt;
        let Some(sending) = &mut source.sending else { return };
        let to = sending.to.clone();

        // A busy receiver cannot answer sooner, and a repeated offer would send its chunks twice.
        let lag = site.peers.of(&to.0).map(|peer| peer.channel.lag(now) * 2);
        if let Some(lag) = lag
            && lag > RESEND_INTERVAL
            && !parts.is_empty()
        {
            sending.resend_at = sending.resend_at.max(now + lag.min(site.move_settings(&key).state_ttl / 4));
        }

        if again && sabotaged!(site.config(), SayOnce) {
            return;
        }

        if parts.iter().any(|part| matches!(part, HandoverStep::Chunk { .. })) {
            self.chunks_moved_at.insert(to.0.node.clone(), now);
        }
        for part in parts {
            send_step(step, &key, sequence, attempt, &to, part);
        }
    }

    /// Puts off the repetition of chunks that wait on an open link, behind others that still move. A link reports its
    /// losses, so a repetition would only add to its backlog. Returns whether it does.
    fn postpone_repeat(&mut self, now: Time, site: &Site, sequence: u64) -> bool {
        let Some(source) = self.sources.get_mut(sequence) else { return false };
        let Some(sending) = source.sending.as_mut().filter(|sending| sending.has_chunks_under_way()) else {
            return false;
        };
        let Some(peer) = site.peers.of(&sending.to.0) else { return false };
        let Some(&moved_at) = self.chunks_moved_at.get(&peer.member.node) else { return false };

        let is_moving = now < moved_at + peer.channel.resend_timeout();
        if is_moving {
            sending.resend_at = now + RESEND_INTERVAL;
        }
        is_moving
    }

    /// Whether an answer belongs to a transfer that is not committed yet.
    pub(super) fn awaits_answer(&self, header: Header<'_>) -> bool {
        let source = self.source(header.source).filter(|source| source.attempt == header.attempt);
        source
            .and_then(|source| source.sending.as_ref())
            .is_some_and(|sending| (&sending.to.0, sending.to.1) == (header.from, header.to) && !sending.committed)
    }

    /// Handles `Ack`: the receiver has the bytes up to `upto`, and room up to `granted`.
    pub(super) fn chunks_acknowledged(
        &mut self,
        step: &mut Step<'_>,
        site: &Site,
        sequence: u64,
        upto: u64,
        granted: u64,
    ) {
        let Some(source) = self.source_mut(sequence) else { return };
        let has_advanced = source.acknowledged(step.now, upto, granted);
        if granted == 0 && source.stage == Stage::Kept {
            // The receiver has no room yet: keep the state longer.
            source.stage_deadline = Some(step.now + site.move_settings(&source.key).state_ttl);
        }

        if has_advanced && let Some(node) = source.receiver().map(|receiver| receiver.node.clone()) {
            self.chunks_moved_at.insert(node, step.now);
        }
        self.send_chunks(step, site, sequence, Transmission::Next);
    }

    pub(super) fn receiver_answered(
        &mut self,
        step: &mut Step<'_>,
        site: &Site,
        sequence: u64,
        result: Result<(), SmolStr>,
    ) -> Option<HandoverAction> {
        let source = self.source_mut(sequence)?;
        let key = source.key.clone();
        let sending = source.sending.as_mut()?;
        let to = sending.to.clone();
        let handover = sending.purpose == StateUse::Handover;
        match result {
            Ok(()) if handover => {
                reached!(CommitSent);
                sending.committed = true;
                sending.resend_at = step.now + RESEND_INTERVAL;
                if source.stage == Stage::Frozen {
                    source.stage_deadline = site.move_settings(&key).retention.map(|retention| step.now + retention);
                }

                let attempt = source.attempt;
                send_step(step, &key, sequence, attempt, &to, HandoverStep::Commit);
                None
            }
            Ok(()) => {
                step.handed_over.push((to.0.node, key.id.clone()));
                Some(HandoverAction::Release)
            }
            // No caller has changed a blank state, so its end is no loss.
            Err(_) if !handover && is_blank(site, &key) => Some(HandoverAction::Release),
            Err(reason) => {
                let id = key.id.clone();
                let node = to.0.node;
                if handover {
                    step.report_state_refused(&key, &node, &reason);
                }
                step.emit_hook(HookEvent::MigrationFailed { id, node, reason: truncate_error(reason) });

                match self.source_mut(sequence) {
                    Some(source) if source.stage == Stage::Frozen => self.abort_move(step.now, &site.view, sequence),
                    // Keep the state: the child's new owner starts another copy, which may accept it. If the state
                    // expires first, a copy starts without it.
                    Some(source) if handover => {
                        source.sending = None;
                        None
                    }
                    _ => {
                        self.lost_states += 1;
                        step.losses.push((key.id.clone(), Loss::State));
                        Some(HandoverAction::Release)
                    }
                }
            }
        }
    }

    /// Handles `Keeps`: the receiver's node no longer needs this node's copy of the state.
    pub(super) fn deposit_confirmed(&mut self, step: &mut Step<'_>, header: Header<'_>) {
        let Some(source) = self.source_mut(header.source).filter(|source| source.attempt == header.attempt) else {
            return;
        };
        let its =
            |sending: &&mut Sending| (&sending.to.0, sending.to.1) == (header.from, header.to) && sending.committed;
        let Some(sending) = source.sending.as_mut().filter(its) else { return };

        sending.has_receiver_served = Some(true);
        sending.is_deposited = true;
        step.queue_reconcile(&source.key);
    }

    /// Ends the transfer, and sends `Abort` to the receiver unless it was sent `Commit`.
    pub(crate) fn abort_sending(&mut self, step: &mut Step<'_>, config: &HubConfig, sequence: u64) {
        let Some(source) = self.source_mut(sequence) else { return };
        let sending = source.sending.take();
        if let Some(sending) = sending.filter(|sending| !sending.committed) {
            let key = source.key.clone();
            let attempt = source.attempt;
            send_step(step, &key, sequence, attempt, &sending.to, HandoverStep::Abort);
            if sabotaged!(config, ReuseStandby) {
                return;
            }

            if sending.purpose == StateUse::Handover {
                // `Abort` may be lost, so `eligible_standby()` resends it whenever an order to move names this receiver
                // again.
                self.abandon_standby(sequence, sending.to);
            }
        }
    }
}
