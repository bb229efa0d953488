//! Checks that a standby (a copy started ahead of a move) never serves with stale data from the child's database:
//! invariant READ of `simtests/README.md`.

use std::collections::BTreeMap;

use process_hub_core::driver::Effect;
use process_hub_core::id::ChildId;

use super::seen::{Oracle, Seen, Verdict, kind};
use super::truth::{Key, Truth};
use crate::base::HostId;

/// Invariant READ: a simulated child writes each message to a database, and reads the database when it starts. A
/// standby that received no state must not serve if the old copy has written since the standby's read.
#[derive(Debug, Default)]
pub(super) struct NoStaleRead {
    /// The number of writes of each child, and the copy that wrote last.
    writes_by_child: BTreeMap<ChildId, (u64, Key)>,
    /// The number of writes that each standby saw at its start; `None` once it has received a handed-over state.
    writes_seen_by_standby: BTreeMap<Key, Option<u64>>,
}

impl Oracle for NoStaleRead {
    fn id(&self) -> &'static str {
        "READ"
    }

    fn wants(&self) -> u32 {
        kind::CHILD_EFFECT | kind::APPLIED | kind::MOVE | kind::SERVING
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        let key = |host: HostId, sequence: u64| (host, truth.hosts[host].incarnation, sequence);
        match *seen {
            Seen::Effect { host, effect: Effect::Start { spec, pid, standby: true, .. } } => {
                let written = self.writes_by_child.get(&spec.id).map_or(0, |(count, _)| *count);
                self.writes_seen_by_standby.insert(key(host, pid.sequence), Some(written));
            }
            Seen::Applied { host, sequence, .. } => {
                let Some(instance) = truth.instance(host, sequence) else { return };
                let written = self
                    .writes_by_child
                    .entry(instance.id.clone())
                    .or_insert((0, key(host, sequence)));
                *written = (written.0 + 1, key(host, sequence));
            }
            Seen::StateAdopted { host, sequence, .. } => {
                if let Some(read) = self.writes_seen_by_standby.get_mut(&key(host, sequence)) {
                    *read = None;
                }
            }
            Seen::Serving { host, sequence } => {
                let Some(read) = self.writes_seen_by_standby.remove(&key(host, sequence)) else { return };
                let Some(read) = read else { return verdict.count_check() };
                let Some(id) = truth.instance(host, sequence).map(|instance| &instance.id) else { return };
                let Some((count, writer)) = self.writes_by_child.get(id) else { return };

                // Accept missed writes if the writer still runs: copies on both sides of a partition may write at the
                // same time.
                let is_over = truth
                    .instances
                    .get(writer)
                    .is_none_or(|writer| writer.down_at.or(writer.gone_at).is_some());
                verdict.check(*count == read || !is_over, host, id, || {
                    format!("it serves with what it had read before the last {} writes", count - read)
                });
            }
            _ => {}
        }
    }
}
