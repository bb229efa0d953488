//! Keeps the registry's starts in step with the incarnations that issued them.

use alloc::collections::BTreeSet;

use crate::coordinator::Hub;
use crate::id::{Boot, Member};
use crate::registry::{ALL_STARTS, Dot};
use crate::wire::protocol::WireContext;

/// Once the registry tracks more node incarnations than this, unused entries are freed even while requests are open.
const MANY_INCARNATIONS: usize = 20_000;

impl Hub {
    /// Whether `context` says exactly which starts of this node's current boot a member has seen.
    pub(super) fn lists_own_starts(&self, context: &WireContext) -> bool {
        let is_own =
            |origin: &Member| origin.node == self.site.me.node && origin.boot == self.site.presence().start_boot();
        context.seen.iter().any(|seen| is_own(&seen.origin) && seen.upto != ALL_STARTS)
    }

    /// Reissues this node's starts if closing `incarnation` would cover them. A member has seen the starts of that
    /// incarnation up to the counter `upto`.
    pub(super) fn rise_above(&mut self, incarnation: &Member, upto: u64) {
        // Closing an incarnation closes all lower boots too. So move above an earlier incarnation even if it is open
        // here: an absent node may have closed it already.
        let boot = incarnation.boot;
        let mine = self.site.presence().start_boot();
        let covers_mine = boot > mine || (boot == mine && upto == ALL_STARTS);
        if incarnation.node == self.site.me.node && covers_mine && boot <= Boot::MAX {
            self.reissue_starts_above(boot);
        }
    }

    /// Reissues this node's starts if its registry has seen a start from a higher boot of this node.
    pub(super) fn rise_above_seen_boots(&mut self) {
        let registry = &self.site.registry;
        let seen = registry
            .context()
            .iter()
            .map(|(origin, upto, _)| (registry.origin_at(origin), upto));
        let own = seen.filter(|(incarnation, _)| incarnation.node == self.site.me.node);
        if let Some((highest, upto)) = own.max() {
            self.rise_above(&highest.clone(), upto);
        }
    }

    /// Reissues this node's child starts under a boot above `closed`; otherwise they would count as removed once a node
    /// compacts the incarnations up to `closed`. Needed when this node's clock was set back.
    pub(super) fn reissue_starts_above(&mut self, closed: Boot) {
        let (former, new) = self.site.membership.raise_start_boot(closed);
        self.outbox.close_batch();

        let Some((live, known_as)) = self.site.registry.rename_origin(&former, &new) else { return };
        if former.boot == closed && !live.is_empty() {
            crate::util::log::warn!(
                hub = %self.site.config().id, children = live.len(),
                "other nodes have forgotten this node and dropped the record of its starts, so it declares its children \
                 again: stop those again that were stopped while it was away"
            );
        }

        for (key, dot) in live {
            self.outbox.advance_op();
            let Some(start) = self.site.registry.start(&key, dot) else { continue };
            self.outbox.add_start_with_attachments(&self.site.registry, start);

            let former = Dot::new(known_as, dot.counter());
            self.outbox.add_stop(&self.site.registry, &key.id, &[former]);
            self.placement.rename_start(&key, dot, former);
            self.placement.announce_unfit(&self.site, &mut self.outbox, &key);

            if let Some(row) = self.site.registry.own_row(&key)
                && row.published
                && row.dot() == dot
            {
                self.outbox.add_row(&self.site.registry, &key.id, row);
            }
        }

        self.work.reconcile_all();
        self.requests.await_rebroadcast(self.outbox.op());
        self.metadata.send_again();
    }

    /// Closes the past incarnations for which all nodes have acknowledged the same child starts, and frees their
    /// indices in the registry.
    pub(super) fn compact_incarnations(&mut self) {
        self.site.membership.close_past_incarnations(&mut self.site.registry);

        // An incarnation's index (origin) cannot be freed while a request, move or grant refers to one of its child
        // starts. Finding those references takes a scan, so a node with open requests, moves or grants waits until it
        // tracks more than `MANY_INCARNATIONS` incarnations.
        let idle = self.requests.len() + self.placement.moves().len() == 0 && self.placement.grants().is_empty();
        if (idle || self.site.registry.lives() > MANY_INCARNATIONS) && !self.site.sync.pulls().keeps_context() {
            let named: BTreeSet<u16> = self
                .requests
                .dots()
                .chain(self.placement.moves().pending.dots())
                .chain(self.placement.grants().referenced_starts())
                .map(Dot::origin)
                .collect();
            self.site.sync.drop_closed_tombstones(&self.site.registry);

            // Close the current batch first: its table of incarnations is keyed by the indices that are about to be
            // reused.
            self.outbox.close_batch();
            self.site.registry.reclaim_origins(|origin| named.contains(&origin));
        }
    }
}
