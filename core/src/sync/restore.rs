//! Saves and restores the set of declared children: see [`crate::saved`].

use alloc::vec::Vec;
use core::time::Duration;

use crate::hub::{Hub, Step};
use crate::id::{Boot, Member};
use crate::protocol::Phase;
use crate::registry::Context;
use crate::saved::{RestoreError, SavedPart, Saving};
use crate::sync::compare::{LISTING_BYTES, Listing};
use crate::sync::outbox::Table;

/// A restore advances the fencing token counter by this much, since tokens may have been issued after the last save.
const TOKENS: u64 = 1 << 20;

/// How long a joining hub waits for the next part of a restore before it assumes that the driver (the code that reads
/// the saved parts) has given up.
const NEXT_PART: Duration = Duration::from_secs(10);

impl Hub {
    /// Starts a save of the declared children. Does not modify the hub.
    #[must_use]
    pub fn begin_saving(&self) -> Saving {
        let by = Member { node: self.me.node.clone(), boot: self.presence.start_boot() };
        Saving { by, contexts: self.whole_context(), next: Some(0) }
    }

    /// Returns the next part of the save, of about 200 KiB; `None` after the last. The hub may handle inputs between
    /// two parts. Does not modify the hub.
    pub fn save_part(&self, saving: &mut Saving) -> Option<SavedPart> {
        let from = saving.next?;
        // If the context (the set of seen starts) needs several parts, those parts are saved ahead of the declared
        // starts.
        let (context, to) = match saving.contexts.len() {
            0 | 1 => (saving.contexts.front().cloned().unwrap_or_default(), u64::MAX),
            _ => (saving.contexts.pop_front().unwrap_or_default(), from),
        };
        let context = if sabotaged!(self, ClaimLater) { self.claim_later(context) } else { context };
        let listing = self.registry.listing(from, to, &Context::default(), LISTING_BYTES, self.config.part());
        saving.next = listing.to.checked_add(1);
        let mut table = Table::default();
        let entries = listing.unseen.into_iter().map(|start| table.entry(&self.registry, start)).collect();
        let assigns = listing.assigned.into_iter().map(|assigned| table.assign(&self.registry, assigned)).collect();
        Some(SavedPart {
            hub: self.config.id.clone(),
            by: saving.by.clone(),
            token: self.quorum.token(),
            lineage: self.quorum.known().lineage,
            range: (from, listing.to),
            context,
            origins: table.into_members(),
            entries,
            assigns,
        })
    }

    /// A digest of the state that a save would write, except for the token counter.
    #[must_use]
    pub fn saved_print(&self) -> u64 {
        let lineage = u64::from(self.quorum.known().lineage).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        self.registry.root() ^ self.registry.context().print() ^ self.presence.incarnations().print() ^ lineage
    }

    /// Restores one saved part. A joining hub stays in the joining phase until it has restored the last part, or has
    /// rejected a part.
    pub(crate) fn restore(&mut self, step: &mut Step<'_>, part: SavedPart) -> Result<(), RestoreError> {
        let is_last = part.is_last();
        let restored = self.merge_part(step, part);
        if restored.is_ok() && !is_last && self.phase == Phase::Joining {
            self.sync.restoring_until = Some(step.now + NEXT_PART);
        } else {
            self.end_restore(step);
        }
        restored
    }

    /// Whether a joining hub is waiting for further saved parts. It accepts no member meanwhile: the member could
    /// declare children that the saved state records as stopped, or mistake the partly restored state for the whole.
    pub(crate) fn is_restoring(&self) -> bool {
        self.sync.restoring_until.is_some()
    }

    /// Stops waiting for saved parts, and sends a `Hello` to the members whose own `Hello` was dropped during the
    /// restore.
    pub(crate) fn end_restore(&mut self, step: &Step<'_>) {
        if self.sync.restoring_until.take().is_some() && !self.peers.is_empty() {
            self.presence.extend_search(step.now, self.phase);
            self.peers.greet_all(step.now);
        }
    }

    fn merge_part(&mut self, step: &mut Step<'_>, part: SavedPart) -> Result<(), RestoreError> {
        if part.hub != self.config.id {
            return Err(RestoreError::OtherHub { hub: self.config.id.clone(), of: part.hub });
        }
        let (from, to) = part.range;
        if from > to || (from != 0 && from != self.sync.restored_to) {
            return Err(RestoreError::OutOfOrder { begins: from, expected: self.sync.restored_to });
        }
        self.sync.restored_to = to.wrapping_add(1);
        // If a saved boot (incarnation number) of this node is not below the current boot, the clock was set back.
        // Check the saved list of incarnations too: the boot may have been raised above the one in `part.by`.
        let went_by = part.context.names.iter().map(|life| &life.member).chain([&part.by]);
        let earlier = went_by.filter(|by| by.node == self.me.node && by.boot <= Boot::MAX).map(|by| by.boot).max();
        reached!(DiskFromLaterBoot, if earlier >= Some(self.me.boot));
        self.presence.outlive(earlier.filter(|boot| *boot >= self.me.boot));
        if from == 0 {
            if part.by.node == self.me.node {
                self.had_incarnation(part.by.boot);
            }
            self.quorum.saw_token(part.token.saturating_add(TOKENS).min(1 << 62));
            self.quorum.saw_lineage(part.lineage);
        }
        self.presence.merge_incarnations(topology!(self), &self.me.node, &part.context.names);
        let last = part.is_last();
        if (!part.entries.is_empty() || !last)
            && self.presence.await_recovery(step, &self.config, topology!(self), &self.registry)
        {
            self.phase = Phase::Joining;
            self.refresh_view(step);
        }
        let SavedPart { mut context, origins, entries, assigns, .. } = part;
        if from == 0 {
            self.sync.restored_context.clear();
        }
        if !self.sync.restored_context.ends_with(&context.seen) {
            self.sync.restored_context.append(&mut context.seen);
        }
        context.seen = core::mem::take(&mut self.sync.restored_context);
        let listing = Listing { range: (from, to), context, origins, dots: Vec::new(), entries, assigns };
        let mut next = Some(from);
        while let Some(from) = next {
            next = self.take_listing(step, from, to, &listing).to.checked_add(1).filter(|next| *next <= to);
        }
        if last {
            let seen = self.context(&listing.context);
            self.registry.join_context(&seen);
        } else {
            self.sync.restored_context = listing.context.seen;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use alloc::boxed::Box;

    use super::*;
    use crate::config::{HubConfig, Partition};
    use crate::driver::{Effect, Effects, Reply, Request};
    use crate::hub::HubInput;
    use crate::id::{Boot, ChildId, HubId, Kind, NodeId, RequestId};
    use crate::protocol::{WireContext, WireSeen};
    use crate::request::StartOptions;
    use crate::spec::ChildSpec;
    use crate::time::Time;

    fn hub(name: &str, boot: u64) -> Hub {
        let me = Member { node: NodeId::new("n1").unwrap(), boot: Boot(boot) };
        Hub::new(HubConfig::new(HubId::new(name).unwrap()), me, true, Time::ZERO).unwrap()
    }

    fn ask(hub: &mut Hub, request: Request) -> Option<Reply> {
        let mut effects = Effects::new();
        hub.step(Time::from_millis(1), HubInput::Request { id: RequestId(1), request }, &mut effects);
        effects.into_iter().find_map(|effect| match effect {
            Effect::Reply { reply, .. } => Some(reply),
            _ => None,
        })
    }

    fn restore(hub: &mut Hub, part: &SavedPart) -> Result<(), RestoreError> {
        let request = Request::Restore { hub: hub.config().id.clone(), part: Box::new(part.clone()) };
        match ask(hub, request) {
            Some(Reply::Restored(restored)) => restored,
            other => panic!("{other:?}"),
        }
    }

    /// Saves a hub with one child, and checks that the part survives encoding and decoding.
    fn saved() -> SavedPart {
        let mut hub = hub("demo", 7);
        let spec = ChildSpec::new(ChildId::new("c").unwrap(), Kind::new("k").unwrap(), Vec::new());
        let options = StartOptions { wait: false, ..StartOptions::default() };
        let id = hub.config().id.clone();
        ask(&mut hub, Request::Start { hub: id, children: Vec::from([spec]), options });
        let mut saving = hub.begin_saving();
        let part = hub.save_part(&mut saving).unwrap();
        assert!(part.is_last() && hub.save_part(&mut saving).is_none());
        let mut bytes = Vec::new();
        part.encode(&mut bytes).unwrap();
        assert_eq!(SavedPart::decode(&bytes), Ok(part.clone()));
        for cut in 0..bytes.len() {
            assert!(SavedPart::decode(&bytes[..cut]).is_err(), "cut at {cut}");
        }
        bytes.push(0);
        assert!(SavedPart::decode(&bytes).is_err());
        part
    }

    #[test]
    fn restoring_is_idempotent() {
        let part = saved();
        let mut later = hub("demo", 9);
        assert_eq!(restore(&mut later, &part), Ok(()));
        let print = later.saved_print();
        assert_eq!((later.registry().len(), restore(&mut later, &part)), (1, Ok(())));
        assert_eq!((later.registry().len(), later.saved_print()), (1, print));
    }

    /// A node must not return to a lineage (the most significant part of fencing tokens) that an operator's reset has
    /// replaced (check S5 in `simtests/README.md`).
    #[test]
    fn early_tokens_use_the_saved_lineage() {
        let partition = Partition::StaticQuorum { quorum_size: 2, startup_confirm: false };
        let config = HubConfig { partition, ..HubConfig::new(HubId::new("demo").unwrap()) };
        let me = Member { node: NodeId::new("n1").unwrap(), boot: Boot(9) };
        let mut later = Hub::new(config, me, true, Time::ZERO).unwrap();
        assert_eq!(restore(&mut later, &SavedPart { lineage: 3, ..saved() }), Ok(()));
        let mut effects = Effects::new();
        (0..100).for_each(|at| later.step(Time::from_millis(at * 200), HubInput::Tick, &mut effects));
        let tokens = effects.into_iter().filter_map(|effect| match effect {
            Effect::Start { token, .. } => Some(token.lineage),
            _ => None,
        });
        assert_eq!(tokens.collect::<Vec<_>>(), [3]);
    }

    #[test]
    fn invalid_parts_are_rejected_without_effect() {
        let part = saved();
        let mut other = hub("other", 9);
        assert!(matches!(restore(&mut other, &part), Err(RestoreError::OtherHub { .. })));
        let mut later = hub("demo", 9);
        for range in [(5, u64::MAX), (9, 8), (u64::MAX, 0)] {
            let refused = restore(&mut later, &SavedPart { range, ..part.clone() });
            assert!(matches!(refused, Err(RestoreError::OutOfOrder { .. })), "{range:?}: {refused:?}");
        }
        assert_eq!((other.registry().len(), later.registry().len()), (0, 0));
        // An invalid boot is ignored, and the starts are still restored.
        let by = Member { boot: Boot(u64::MAX), ..part.by.clone() };
        assert_eq!(restore(&mut later, &SavedPart { by, ..part }), Ok(()));
        assert_eq!((later.registry().len(), later.presence.clone().take_outlived()), (1, None));
    }

    /// Restoring must apply all removals, even if there are more than one step normally handles.
    #[test]
    fn any_number_of_stopped_children_stay_stopped() {
        let mut hub = hub("demo", 7);
        let id = hub.config().id.clone();
        let names: Vec<ChildId> = (0..5_000).map(|at| ChildId::new(alloc::format!("c{at}")).unwrap()).collect();
        let spec = |id: &ChildId| ChildSpec::new(id.clone(), Kind::new("k").unwrap(), Vec::new());
        let options = StartOptions { wait: false, ..StartOptions::default() };
        let children = names.iter().map(spec).collect();
        let all = |hub: &mut Hub, request: Request| {
            ask(hub, request);
            (0..50).for_each(|_| hub.step(Time::from_millis(1), HubInput::Tick, &mut Effects::new()));
            let mut saving = hub.begin_saving();
            core::iter::from_fn(|| hub.save_part(&mut saving)).collect::<Vec<_>>()
        };
        let before = all(&mut hub, Request::Start { hub: id.clone(), children, options });
        assert_eq!(hub.registry().len(), 5_000);
        let options = crate::request::StopOptions { wait: false, ..crate::request::StopOptions::default() };
        let after = all(&mut hub, Request::Stop { hub: id, ids: names, options });
        let mut later = self::hub("demo", 30);
        for (parts, left) in [(before, 5_000), (after, 0)] {
            parts.iter().for_each(|part| restore(&mut later, part).unwrap());
            assert_eq!(later.registry().len(), left);
        }
    }

    /// Stopped children could return if incarnations beyond the first 4,096 were not saved.
    #[test]
    fn large_contexts_span_several_parts() {
        let member = |at: u64| Member { node: NodeId::new(alloc::format!("gone{at}")).unwrap(), boot: Boot(1 + at) };
        let mut hub = hub("demo", 7);
        let seen = |at, upto, beyond| WireSeen { origin: member(at), upto, beyond };
        let few = (0..9_000).map(|at| seen(at, 3, Vec::from([5, 7])));
        let seen = few.chain([seen(9_000, 1, (3..4_000).step_by(2).collect())]).collect();
        let context = hub.context(&WireContext { seen, ..WireContext::default() });
        hub.registry.join_context(&context);
        let mut saving = hub.begin_saving();
        let parts: Vec<SavedPart> = core::iter::from_fn(|| hub.save_part(&mut saving)).collect();
        assert!(parts.len() > 2 && parts.windows(2).all(|pair| pair[1].follows(&pair[0])));
        let mut later = self::hub("demo", 30);
        for part in &parts {
            let mut bytes = Vec::new();
            part.encode(&mut bytes).unwrap();
            assert_eq!(restore(&mut later, &SavedPart::decode(&bytes).unwrap()), Ok(()));
        }
        let told = |hub: &Hub| hub.whole_context().into_iter().flat_map(|part| part.seen).collect::<Vec<_>>();
        assert_eq!(told(&later), told(&hub));
        assert_eq!(later.sync.restored_context, []);
    }

    /// The hub keeps running between two parts. A child stopped meanwhile is restored only if an earlier part has it,
    /// and a new child only if a later part has it. All parts name the same incarnation as their author, even if the
    /// node raises the incarnation number for its new starts in between.
    #[test]
    fn saving_tolerates_changes_between_parts() {
        let mut hub = hub("demo", 7);
        let id = hub.config().id.clone();
        let start = |hub: &mut Hub, name: &str| {
            let spec = ChildSpec::new(ChildId::new(name).unwrap(), Kind::new("k").unwrap(), alloc::vec![1; 60 << 10]);
            let options = StartOptions { wait: false, ..StartOptions::default() };
            ask(hub, Request::Start { hub: id.clone(), children: Vec::from([spec]), options });
        };
        let before = ["a", "b", "c", "d", "e", "f", "g", "h"];
        before.iter().for_each(|name| start(&mut hub, name));
        let mut saving = hub.begin_saving();
        let mut parts = Vec::from([hub.save_part(&mut saving).unwrap()]);
        assert!(!parts[0].is_last());
        let ids = before.map(|name| ChildId::new(name).unwrap());
        let options = crate::request::StopOptions { wait: false, ..crate::request::StopOptions::default() };
        ask(&mut hub, Request::Stop { hub: id.clone(), ids: ids[..4].to_vec(), options });
        hub.mint_above(Boot(20));
        (0..4).for_each(|at| start(&mut hub, &alloc::format!("later{at}")));
        parts.extend(core::iter::from_fn(|| hub.save_part(&mut saving)));
        assert!(parts.windows(2).all(|pair| pair[1].follows(&pair[0])) && parts.last().unwrap().is_last());

        let mut later = self::hub("demo", 30);
        parts.iter().for_each(|part| restore(&mut later, part).unwrap());
        let restored: Vec<_> = later.registry().iter().map(|(id, _)| id.clone()).collect();
        let first: Vec<_> = parts[0].children().map(|spec| spec.id.clone()).collect();
        for (at, id) in ids.iter().enumerate() {
            assert_eq!(restored.contains(id), at >= 4 || first.contains(id), "{id}");
        }
        let others = restored.iter().filter(|id| !ids.contains(id)).count();
        let listed: usize =
            parts[1..].iter().flat_map(|part| part.children()).filter(|spec| !ids.contains(&spec.id)).count();
        assert_eq!(others, listed);
    }
    /// If two incarnations created equal start ids (dots), each would treat the other's starts as removed.
    #[test]
    fn incarnations_sharing_a_disk_mint_distinct_dots() {
        let by = Member { node: NodeId::new("n1").unwrap(), boot: Boot(50) };
        let seen = Vec::from([WireSeen { origin: by.clone(), upto: u64::MAX, beyond: Vec::new() }]);
        let context = WireContext { seen, ..WireContext::default() };
        let disk = SavedPart { by, context, entries: Vec::new(), ..saved() };
        let mut lives = [(11, "y"), (12, "x")].map(|(boot, name)| {
            let mut hub = hub("demo", boot);
            restore(&mut hub, &disk).unwrap();
            let spec = ChildSpec::new(ChildId::new(name).unwrap(), Kind::new("k").unwrap(), Vec::new());
            let options = StartOptions { wait: false, ..StartOptions::default() };
            let id = hub.config().id.clone();
            ask(&mut hub, Request::Start { hub: id, children: Vec::from([spec]), options });
            hub
        });
        let other = lives[0].begin_saving();
        let other = lives[0].save_part(&mut { other }).unwrap();
        restore(&mut lives[1], &other).unwrap();
        assert_eq!(lives[1].registry().len(), 2);
    }
}
