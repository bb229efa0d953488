//! The other members of a hub: their compatibility, their phases, and their joining and leaving.

pub(crate) mod apart;
mod change;
mod compact;
mod hello;
pub(crate) mod incarnations;
mod join;
mod leave;
pub(crate) mod peer;
mod protocol;
pub(crate) mod readiness;

use alloc::collections::BTreeSet;
use core::time::Duration;

use crate::id::{Boot, Member, NodeId};
use crate::time::Time;
use incarnations::{Incarnation, Incarnations};

/// How long a joining node looks for a member that knows what is declared, and a forgotten node for one that has not
/// forgotten it.
const SEARCH: Duration = Duration::from_secs(3);

/// This node's part in a hub, from joining to leaving.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Participation {
    minted: Boot,
    mints: Boot,
    incarnations: Incarnations,
    /// A later incarnation of this node's name, of which another member or a disk knew.
    outlived: Option<Boot>,
    /// The members that say that an operator has forgotten this incarnation, and since when one does.
    forgotten_by: BTreeSet<NodeId>,
    forgotten_at: Time,
    /// Most members have forgotten this incarnation, so it has withdrawn.
    has_withdrawn: bool,
    /// It was asked to leave, and a joiner still needs it.
    is_to_leave: bool,
    /// It leaves, runs nothing, and has begun the second round of its goodbye.
    parted: bool,
    /// A member that was to stay was lost since this node began to leave, and may be back.
    lost_peer_while_leaving: bool,
    /// Until when it looks for a member that knows more, while joining.
    searches_until: Option<Time>,
    /// Until when it waits for others after a restore, unless one takes part already.
    grace: Option<Time>,
    /// The change by which others learn that this node takes part.
    ready_op: u64,
    /// It became ready among joiners only, which may have done so at the same time.
    founds: bool,
    /// Since when it may have started something.
    acts_since: Option<Time>,
    was_ready: readiness::WasReady,
}

impl Participation {
    /// With `alone` it looks for no other node; with `is_ready` it takes part from the beginning.
    pub(crate) fn new(me: &Member, alone: bool, is_ready: bool, now: Time) -> Self {
        let mut incarnations = Incarnations::default();
        incarnations.meet(&me.node, Incarnation { boot: me.boot, mints: me.boot, forgotten: false });
        Self {
            minted: me.boot,
            mints: me.boot,
            incarnations,
            outlived: None,
            forgotten_by: BTreeSet::new(),
            forgotten_at: now,
            has_withdrawn: false,
            is_to_leave: false,
            parted: false,
            lost_peer_while_leaving: false,
            searches_until: (!alone).then(|| now + SEARCH),
            grace: None,
            ready_op: if is_ready { 0 } else { u64::MAX },
            founds: false,
            acts_since: None,
            was_ready: readiness::WasReady::default(),
        }
    }

    /// The boot that this incarnation began with: the one in its pids and tokens.
    pub(crate) fn minted(&self) -> Boot {
        self.minted
    }

    /// The boot in the starts that it mints: another one if the first had been used up before.
    pub(crate) fn mints(&self) -> Boot {
        self.mints
    }

    /// The newest incarnation of each name that has taken part.
    pub(crate) fn incarnations(&self) -> &Incarnations {
        &self.incarnations
    }

    /// The node has to rise above this boot.
    pub(crate) fn outlive(&mut self, boot: Option<Boot>) {
        self.outlived = self.outlived.max(boot);
    }

    pub(crate) fn take_outlived(&mut self) -> Option<Boot> {
        self.outlived.take()
    }

    /// Whether a member knows that this node takes part: from its first hello, or since it has acknowledged that.
    pub(crate) fn is_known_to(&self, peer: &peer::Peer) -> bool {
        self.acts_since.is_some_and(|since| peer.since > since) || peer.acked_op() >= self.ready_op
    }
}
