//! Decides where children run. For each child, one member of the current view, the child's *home*, makes that decision
//! and sends orders, called *grants*, which the other members carry out.
//!
//! | file | its job |
//! |---|---|
//! | `targets`, `decide` | pure functions: where the copies belong, and which grants bring them there |
//! | `home` | gathers the claims, sends and withdraws grants |
//! | `received_grants` | receives grants, and says which one `coordinator/reconcile.rs` carries out |
//! | `deposits` | finds keepers for the states of a leaving member |
//! | `defer` | lets a busy instance defer its move |
//! | `notice` | lets the user's handlers run before a move |
//! | `grants` | the pending grants of the installed view |
//! | `pins`, `balance` | overrides of the hash ring, for operators, cordons and the load balancer |
//! | `fitness` | whether a member can run a child, by the facts in `unfit` and `refusals` |
//! | `substitutes` | the nodes that take the place of an owner that cannot |
//! | `prospects` | where a refused child can go |
//! | `steer`, `moves` | operators' requests |
//!
//! The rules (V1 to M4) and the argument for their correctness are in `docs/internals/placement.md`.

mod balance;
mod decide;
mod defer;
mod deposits;
mod fitness;
mod grants;
mod home;
mod moves;
mod notice;
mod pins;
mod prospects;
mod received_grants;
mod refusals;
mod sabotage;
mod steer;
mod substitutes;
mod targets;
#[cfg(test)]
mod tests;
mod unfit;

#[cfg(any(test, feature = "buggify"))]
pub use decide::Grant;
pub(crate) use home::Decision;
pub(crate) use sabotage::disobeys;
pub(crate) use unfit::{Cause, Report};

use alloc::collections::BTreeMap;

use crate::config::{Distribution, HubConfig};
use crate::hashing::Balancer;
use crate::id::{Member, NodeId};
use crate::time::Time;

/// The placement state that is in neither the view nor the registry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Placement {
    grants: grants::Grants,
    moves: moves::Moves,
    unfit: unfit::Unfit,
    refusals: refusals::AllRefusals,
    /// The leaving members that deposit their states.
    depositors: BTreeMap<NodeId, Member>,
    deferrals: defer::Deferrals,
    notices: notice::MoveNotices,
    balancer: Balancer,
    sample_load_at: Option<Time>,
}

impl Placement {
    pub(crate) fn new(config: &HubConfig, now: Time) -> Self {
        let mut placement = Self::default();
        placement.update_load_sampling(config, now);
        placement
    }

    /// Starts or stops load sampling, depending on whether the distribution needs it.
    pub(crate) fn update_load_sampling(&mut self, config: &HubConfig, now: Time) {
        let balances = matches!(config.distribution, Distribution::CentralizedLoadBalancer(_));
        if balances != self.sample_load_at.is_some() {
            self.sample_load_at = balances.then_some(now);
            self.balancer = Balancer::default();
        }
    }

    /// When this node's load is sampled next, under the load balancer.
    pub(crate) fn sample_load_at(&self) -> Option<Time> {
        self.sample_load_at
    }

    /// Drops the load samples of a member that is gone.
    pub(crate) fn forget_load(&mut self, node: &NodeId) {
        self.balancer.forget_node(node);
    }

    pub(crate) fn grants(&self) -> &grants::Grants {
        &self.grants
    }

    pub(crate) fn moves(&self) -> &moves::Moves {
        &self.moves
    }

    pub(crate) fn deferrals(&self) -> &defer::Deferrals {
        &self.deferrals
    }

    pub(crate) fn notices(&self) -> &notice::MoveNotices {
        &self.notices
    }

    /// Whether an instance's move waits for the instance itself, or for the user's handlers.
    pub(crate) fn delays_move(&self, sequence: u64) -> bool {
        self.deferrals.delays_move(sequence) || self.notices.delays_move(sequence)
    }
}
