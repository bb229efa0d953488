//! "The declared set": dots, the order of anti-entropy, closing incarnations, and disks.

use std::collections::{BTreeMap, BTreeSet};

use process_hub_core::driver::{Effect, Input, Request};
use process_hub_core::id::{Boot, ChildId, Member, NodeId};
use process_hub_core::internals::{HubMessage, WireContext, WireDot, WireSeen};
use process_hub_core::steering::Steer;

use super::record::batch_of;
use super::{CheckContext, Event};
use crate::base::HostId;
use crate::oracles::seen::Seen;

/// The counter by which a context says that an incarnation is closed.
const CLOSED_COUNTER: u64 = u64::MAX;

/// The highest counter of each incarnation's dots.
type VersionVector = BTreeMap<Member, u64>;

fn raise(highest: &mut VersionVector, origin: &Member, counter: u64) {
    match highest.get_mut(origin) {
        Some(last) => *last = counter.max(*last),
        None => drop(highest.insert(origin.clone(), counter)),
    }
}

fn join(highest: &mut VersionVector, seen: &[WireSeen]) {
    for it in seen {
        raise(highest, &it.origin, it.beyond.last().map_or(it.upto, |last| it.upto.max(*last)));
    }
}

#[derive(Debug, Default)]
pub(super) struct Checks {
    nodes: Vec<Replica>,
    dots: BTreeMap<(Member, u64), ChildId>,
    forgotten: BTreeSet<NodeId>,
    tokens: BTreeMap<HostId, HighestTokens>,
}

#[derive(Debug, Default)]
struct Replica {
    /// The last context that the node has sent; `None` until it has sent one since it read its disk.
    context: Option<Vec<WireSeen>>,
    /// The dots that the node has restored or received, or that the context of an earlier comparison covered.
    learned_dots: VersionVector,
    /// The round and the context of the last comparison with each member in which ranges differed.
    comparing: BTreeMap<Member, (u32, Vec<WireSeen>)>,
    /// The question that this step handles: its sender, its round and its digest of incarnations.
    current_pull: Option<(Member, u32, u64)>,
    /// The dots that each name has acknowledged. The other members of all views so far have an entry.
    acknowledged_dots: BTreeMap<NodeId, VersionVector>,
    /// The names that had an entry when the node sent `context`.
    known_names: BTreeSet<NodeId>,
    /// The last closed boot of each name in any context that the node has sent or received.
    closed_boots: BTreeMap<NodeId, Boot>,
    /// The highest token that the host had issued when its restored disk was saved.
    restored_token: Option<(u32, u64)>,
}

/// The highest token that a host's incarnation has issued: by now, and when a save, the last whole save, and the
/// backup's save began.
#[derive(Clone, Copy, Debug, Default)]
struct HighestTokens {
    issued: Option<(u32, u64)>,
    saving: Option<(u32, u64)>,
    saved: Option<(u32, u64)>,
    backup: Option<(u32, u64)>,
}

fn context_of(body: &HubMessage) -> Option<&WireContext> {
    use HubMessage::{Digests, Listing, PullRange, Same};

    match body {
        Same { context, .. } | Digests { context, .. } | PullRange { context, .. } | Listing { context, .. } => {
            Some(context)
        }
        _ => None,
    }
}

impl Checks {
    pub(super) fn see(&mut self, at: &CheckContext<'_>, event: Event<'_>) {
        let own = at.node_entry(&mut self.nodes);
        let host = at.node.host;
        match event {
            Event::Received(from, body) => {
                if let HubMessage::Pull { round, lives: incarnations, .. } = *body {
                    own.current_pull = Some((from.clone(), round, incarnations));
                }
                own.received(from, body);
            }
            Event::StepEnded => own.current_pull = None,
            Event::Sent(to, body) => {
                if let Some(context) = context_of(body) {
                    own.check_names(at, to, body);
                    own.check_context_join(at, to, body);
                    own.check_closing(at, &context.seen, &self.forgotten);
                }

                // DOT: a dot names one child, whichever boot a restarted node has risen to.
                let Some((batch, _)) = batch_of(body) else { return };
                for start in &batch.starts {
                    let dot = (batch.origins[usize::from(start.dot.origin)].clone(), start.dot.counter);
                    let first = self.dots.entry(dot).or_insert_with(|| start.spec.id.clone());
                    at.check("DOT", *first == start.spec.id, || format!("{} has the dot of {first}", start.spec.id));
                }
            }
            Event::Input(Input::Request { request: Request::Steer { act: Steer::Forget { node }, .. }, .. }) => {
                self.forgotten.insert(node.clone());
            }
            Event::Input(Input::Request { request: Request::Restore { .. }, .. }) => {
                own.context = None;
                own.restored_token = self.tokens.entry(host).or_default().saved;
            }
            // TOKEN: a restored node continues its tokens 2^20 higher, and keeps their lineage.
            Event::Effect(Effect::Start { token, .. }) => {
                if let Some((lineage, counter)) = own.restored_token.take() {
                    at.check("TOKEN", token.lineage >= lineage && token.counter > counter + (1 << 20), || {
                        format!("it issues {token} after it has saved {lineage}.{counter}")
                    });
                }
                self.tokens.entry(host).or_default().issued = Some((token.lineage, token.counter));
            }
            Event::Other(seen) => {
                let tokens = self.tokens.entry(host).or_default();
                match *seen {
                    Seen::Booted { .. } => tokens.issued = None,
                    Seen::Saving { .. } => tokens.saving = tokens.issued,
                    Seen::Saved { .. } => tokens.saved = tokens.saving,
                    Seen::BackedUp { .. } => tokens.backup = tokens.saved,
                    Seen::BackupRestored { .. } => tokens.saved = tokens.backup,
                    Seen::View { member, view, .. } => {
                        for other in view.iter().filter(|other| other.node != member.node) {
                            own.acknowledged_dots.entry(other.node.clone()).or_default();
                        }
                    }
                    _ => {}
                }
            }
            _ => {}
        }
    }
}

impl Replica {
    /// NAMES: the answer to a question with another digest of incarnations lists incarnations.
    fn check_names(&self, at: &CheckContext<'_>, to: &Member, body: &HubMessage) {
        let (HubMessage::Same { round, context } | HubMessage::Digests { round, context, .. }) = body else { return };
        let Some((from, asked, digest)) = &self.current_pull else { return };
        if (from, asked) == (to, round) && *digest != context.lives {
            at.check("NAMES", !context.names.is_empty(), || format!("it lists no names to {to}, which knows others"));
        }
    }

    fn note_closed(&mut self, seen: &[WireSeen]) {
        for Member { node, boot } in seen.iter().filter(|it| it.upto == CLOSED_COUNTER).map(|it| &it.origin) {
            self.closed_boots
                .entry(node.clone())
                .and_modify(|last| *last = *boot.max(last))
                .or_insert(*boot);
        }
    }

    fn learn<'a>(&mut self, origins: &[Member], dots: impl Iterator<Item = &'a WireDot>) {
        for dot in dots {
            raise(&mut self.learned_dots, &origins[usize::from(dot.origin)], dot.counter);
        }
    }

    fn received(&mut self, from: &Member, body: &HubMessage) {
        if let Some((batch, _)) = batch_of(body) {
            let stopped = batch.stops.iter().flat_map(|stop| &stop.dots);
            return self.learn(&batch.origins, batch.starts.iter().map(|start| &start.dot).chain(stopped));
        }
        let Some(WireContext { seen, .. }) = context_of(body) else { return };

        self.note_closed(seen);
        match body {
            HubMessage::Listing { origins, entries, .. } => {
                return self.learn(origins, entries.iter().map(|it| &it.dot));
            }
            HubMessage::Same { .. } => join(&mut self.learned_dots, seen),
            HubMessage::Digests { round, .. } => {
                let (last, held) = self.comparing.entry(from.clone()).or_default();
                if std::mem::replace(last, *round) != *round {
                    join(&mut self.learned_dots, &std::mem::take(held));
                }
                held.extend_from_slice(seen);
            }
            _ => return,
        }
        join(self.acknowledged_dots.entry(from.node.clone()).or_default(), seen);
    }

    /// JOIN: while a node still asks a member for ranges, its context covers nothing that only that member's context
    /// has shown it.
    fn check_context_join(&self, at: &CheckContext<'_>, to: &Member, body: &HubMessage) {
        let HubMessage::PullRange { round, context, .. } = body else { return };
        if self.context.is_none() || self.comparing.get(to).is_none_or(|(last, _)| last != round) {
            return;
        }

        let mut learned = self.learned_dots.clone();
        for (_, (_, seen)) in self.comparing.iter().filter(|(other, _)| *other != to) {
            join(&mut learned, seen);
        }

        let is_mine = |origin: &Member| origin.node == crate::base::names::node_name(at.node.host);
        let is_early =
            |it: &&WireSeen| it.upto != CLOSED_COUNTER && it.upto > learned.get(&it.origin).copied().unwrap_or(0);
        let early = context.seen.iter().filter(is_early).find(|it| !is_mine(&it.origin));
        at.check("JOIN", early.is_none(), || format!("it covers {early:?} before the last range of {to}"));
    }

    /// CLOSE: a node is the first to close incarnations only once every name that it has met, and that no operator has
    /// forgotten, has acknowledged all their dots that it had seen.
    fn check_closing(&mut self, at: &CheckContext<'_>, seen: &[WireSeen], forgotten: &BTreeSet<NodeId>) {
        let Some(before) = self.context.take() else {
            join(&mut self.learned_dots, seen);
            self.note_closed(seen);
            return self.context = Some(seen.to_vec());
        };

        let is_first = |it: &&WireSeen| {
            it.upto == CLOSED_COUNTER && self.closed_boots.get(&it.origin.node) < Some(&it.origin.boot)
        };
        for closed in seen.iter().filter(is_first).map(|it| &it.origin) {
            let is_closed = |it: &&WireSeen| it.origin.node == closed.node && it.origin.boot <= closed.boot;
            let problem = |dots: &VersionVector| {
                let mut open = before.iter().filter(is_closed).filter(|it| it.upto != CLOSED_COUNTER);
                open.any(|it| dots.get(&it.origin).copied().unwrap_or(0) < it.upto)
            };
            let silent = self
                .acknowledged_dots
                .iter()
                .filter(|(name, _)| self.known_names.contains(*name))
                .find(|(name, dots)| !forgotten.contains(*name) && problem(dots));
            at.check("CLOSE", silent.is_none(), || format!("it closes {closed} after {before:?}, despite {silent:?}"));
        }

        self.note_closed(seen);
        if self.known_names.len() < self.acknowledged_dots.len() {
            self.known_names = self.acknowledged_dots.keys().cloned().collect();
        }
        self.context = Some(if before == seen { before } else { seen.to_vec() });
    }
}
