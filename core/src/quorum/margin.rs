//! Reports on the quorum: how many more nodes may fail, and why a hub is locked. Nothing here changes state.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

use super::{Count, Quorum, Verdict, verdict};
use crate::config::Partition;
use crate::id::NodeId;
use crate::membership::peers::Topology;
use crate::time::Time;
use crate::wire::protocol::{Phase, Standing};

/// The nodes on which a hub's quorum depends, as one node sees them. Each list is sorted.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Margin {
    /// How many nodes make a quorum.
    pub needed: u32,
    /// The nodes that count towards the quorum and are not leaving.
    pub counting: Vec<NodeId>,
    /// The nodes that are leaving. They count towards the quorum until they have left.
    pub leaving: Vec<NodeId>,
    /// The nodes that are up but do not count yet, because they have just started.
    pub waiting: Vec<NodeId>,
    /// The names that the quorum's size includes, but whose nodes are down, cut off or have left.
    pub absent: Vec<NodeId>,
    /// `needed` after an orderly leave, which a dynamic quorum does not count as a loss.
    needed_after_leave: u32,
}

impl Margin {
    /// How many more nodes may fail before the quorum is lost. A negative value is the number of nodes missing.
    #[must_use]
    pub fn spare(&self) -> i64 {
        i64::from(len(&self.counting)) - i64::from(self.needed)
    }

    /// [`Margin::spare`] after an orderly leave of `node`.
    #[must_use]
    pub fn spare_without(&self, node: &NodeId) -> i64 {
        if !self.counting.contains(node) {
            return self.spare();
        }
        i64::from(len(&self.counting)) - 1 - i64::from(self.needed_after_leave)
    }

    /// How many nodes are up, whether they count yet or not.
    fn up_count(&self) -> u32 {
        len(&self.counting) + len(&self.leaving) + len(&self.waiting)
    }
}

fn len(nodes: &[NodeId]) -> u32 {
    u32::try_from(nodes.len()).unwrap_or(u32::MAX)
}

/// Formats the first few names as a comma-separated list, for use in a message.
pub(crate) fn format_names(nodes: &[NodeId]) -> String {
    const MAX_SHOWN: usize = 8;

    let first = nodes.iter().take(MAX_SHOWN).map(NodeId::as_str).collect::<Vec<_>>().join(", ");
    if nodes.len() > MAX_SHOWN {
        format!("{first} and {} more", nodes.len() - MAX_SHOWN)
    } else {
        first
    }
}

/// Why a hub is locked (may run no children) on one node. `Display` prints the cause.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Lock {
    /// Too few nodes are connected.
    TooFewNodes(Margin),
    /// Enough nodes are in the view, but too few have answered in time for this node to hold a lease.
    NoLease(Margin),
    /// Enough nodes are connected, but some have just started and do not count yet.
    Restarting(Margin),
    /// The hub's custom partition strategy does not let these nodes serve.
    CustomRule,
    /// The hub is new, and has fewer nodes than its [`startup_nodes`](crate::config::HubOptions::startup_nodes).
    #[non_exhaustive]
    Startup {
        /// How many nodes the hub needs to begin.
        needed: u32,
        /// How many are up, including this one.
        up: u32,
    },
}

impl Lock {
    /// The cause as one word: `too_few_nodes`, `no_lease`, `restarting`, `custom_rule` or `startup_nodes`.
    #[must_use]
    pub const fn code(&self) -> &'static str {
        match self {
            Self::TooFewNodes(_) => "too_few_nodes",
            Self::NoLease(_) => "no_lease",
            Self::Restarting(_) => "restarting",
            Self::CustomRule => "custom_rule",
            Self::Startup { .. } => "startup_nodes",
        }
    }

    /// Advice for the operator on how to end the lock.
    #[must_use]
    pub fn remedy(&self) -> String {
        let missing = |margin: &Margin| match margin.absent.as_slice() {
            [] => String::from("the other nodes"),
            absent => format_names(absent),
        };
        match self {
            Self::TooFewNodes(margin) => format!(
                "start or reconnect {}. Once the hub serves, `forget` the nodes that are gone for good; if too many are, \
                 run `reset-cluster-size`",
                missing(margin)
            ),
            Self::NoLease(_) => "it unlocks as soon as they answer. If that recurs, look for stalls and network cuts, \
                                 or raise `lease`"
                .into(),
            Self::Restarting(margin) if len(&margin.counting) >= margin.needed => {
                "wait until the leases from before the start have expired".into()
            }
            Self::Restarting(margin) => format!(
                "wait until the leases from before the start have expired. If the lock outlasts them, start {}; if they \
                 are gone for good, run `reset-cluster-size`",
                missing(margin)
            ),
            Self::CustomRule => "start or reconnect the nodes that the strategy needs".into(),
            Self::Startup { .. } => {
                "start or reconnect the other nodes, or restart this node with a lower `startup_nodes`".into()
            }
        }
    }
}

impl fmt::Display for Lock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let margin = match self {
            Self::TooFewNodes(margin) => {
                write!(f, "it needs {} nodes for its quorum and reaches {}", margin.needed, margin.up_count())?;
                margin
            }
            Self::NoLease(margin) => {
                let up = margin.up_count();
                let needed = margin.needed;
                write!(
                    f,
                    "it has {up} nodes and needs {needed}, but this node has no lease: too few answered in time"
                )?;
                margin
            }
            Self::Restarting(margin) => {
                let needed = margin.needed;
                let waiting = format_names(&margin.waiting);
                write!(
                    f,
                    "it needs {needed} nodes for its quorum, and newly started ones do not count yet: {waiting}"
                )?;
                margin
            }
            Self::CustomRule => return f.write_str("its custom partition strategy does not let these nodes serve"),
            Self::Startup { needed, up } => {
                return write!(f, "it needs {needed} nodes to begin (`startup_nodes`) and reaches {up}");
            }
        };

        if margin.absent.is_empty() {
            Ok(())
        } else {
            write!(f, " (absent: {})", format_names(&margin.absent))
        }
    }
}

impl Quorum {
    /// Whether the partition strategy is based on counting nodes, so that a `Margin` can be computed.
    pub(crate) fn counts_quorum_nodes(&self) -> bool {
        !matches!(self.partition, Partition::Divergence | Partition::Custom(_))
    }

    /// The losses that count against a dynamic quorum. A timer removes those that have expired.
    fn recent_losses(&self) -> impl Iterator<Item = &NodeId> {
        self.memory.loss_ages(Time::ZERO, Duration::ZERO).map(|(node, _)| node)
    }

    /// How many nodes make a quorum, if the hub has `nodes` members in addition to those that it has lost.
    fn quorum_size_for(&self, nodes: u32) -> u32 {
        self.votes_needed().unwrap_or_else(|| {
            let all = nodes.saturating_add(self.memory.loss_count(Time::ZERO));
            let holds = |connected| verdict(&self.partition, Count { connected, lost: all - connected, size: 0 });
            (0..all).find(|connected| holds(*connected) == Verdict::Held).unwrap_or(all)
        })
    }

    /// Whether `nodes` members would hold the quorum after the other connected ones have left gracefully.
    pub(crate) fn holds_with(&self, nodes: usize) -> bool {
        let nodes = u32::try_from(nodes).unwrap_or(u32::MAX);
        nodes >= self.quorum_size_for(nodes)
    }

    /// The nodes on which the quorum depends. `None` under `divergence` or a custom partition strategy.
    pub(crate) fn margin(&self, topology: &Topology) -> Option<Margin> {
        if !self.counts_quorum_nodes() {
            return None;
        }

        let seated = |phase: Phase| -> Vec<NodeId> {
            let seats = topology
                .view
                .members()
                .iter()
                .filter(|(_, seat)| seat.counts_for_quorum() && seat.phase == phase);
            seats.map(|(node, _)| node.clone()).collect()
        };
        let counting = seated(Phase::Ready);
        let leaving = seated(Phase::Leaving);

        let joiners = topology
            .peers
            .values()
            .filter(|peer| peer.phase() == Some(Phase::Joining))
            .map(|peer| &peer.member);
        let me = (topology.phase == Phase::Joining).then_some(&topology.me);
        let mut waiting: Vec<NodeId> = joiners.chain(me).map(|member| member.node.clone()).collect();
        waiting.sort_unstable();

        let is_absent =
            |node: &&NodeId| [&counting, &leaving, &waiting].iter().all(|up| up.binary_search(node).is_err());
        let absent = match self.votes_needed() {
            Some(_) => self.names().iter().filter(is_absent).cloned().collect(),
            None => self.recent_losses().filter(is_absent).cloned().collect(),
        };
        let needed = self.quorum_size_for(len(&counting));
        let needed_after_leave = self.quorum_size_for(len(&counting).saturating_sub(1));
        Some(Margin { needed, counting, leaving, waiting, absent, needed_after_leave })
    }

    /// Why the hub is locked on this node; `None` if it is not.
    pub(crate) fn lock_cause(&self, topology: &Topology) -> Option<Lock> {
        if !self.locked {
            return None;
        }
        if let Some(lock) = self.startup_lock(&topology.peers) {
            return Some(lock);
        }

        let Some(mut margin) = self.margin(topology) else { return Some(Lock::CustomRule) };
        let has_enough = self.votes_needed().is_some_and(|needed| self.connected_count >= needed);
        Some(if has_enough && self.defers_first_round() {
            margin.counting.retain(|node| *node != topology.me.node);
            if let Err(at) = margin.waiting.binary_search(&topology.me.node) {
                margin.waiting.insert(at, topology.me.node.clone());
            }
            Lock::Restarting(margin)
        } else if has_enough && self.standing == Standing::Counted {
            Lock::NoLease(margin)
        } else if margin.up_count() >= margin.needed && !margin.waiting.is_empty() {
            Lock::Restarting(margin)
        } else {
            Lock::TooFewNodes(margin)
        })
    }
}
