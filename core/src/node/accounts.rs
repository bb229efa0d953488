//! Keeps the account of each hub that this node leaves, and settles it before the node goes.

use super::Node;
use crate::api::status::LeaveAccount;
use crate::api::status::account::{Accounting, Loss};
use crate::coordinator::Hub;
use crate::driver::{Effect, Effects};
use crate::id::{ChildId, HubId};
use crate::node::leave::Ledger;

#[derive(Debug)]
pub(super) struct HubAccount {
    ledger: Ledger,
    stage: Stage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Open,
    /// The deadline has passed, and the driver has yet to report the contents of the remaining instances.
    Abandoning,
    Abandoned,
    /// The account is logged and sent, and no longer changes.
    Settled,
}

impl Node {
    /// The losses of this node's leave from the cluster, in all hubs. `None` until the node has left.
    #[must_use]
    pub fn leave_account(&self) -> Option<LeaveAccount> {
        let has_left = self.leaving.as_ref().is_some_and(|leaving| leaving.is_finished);
        let accounts = self.accounts.values().map(|account| account.ledger.account());
        has_left.then(|| accounts.fold(LeaveAccount::default(), LeaveAccount::plus))
    }

    pub(super) fn open_account(&mut self, hub: &Hub, mut terms: Accounting) {
        terms.saves_children |= hub.has_disk();
        let account = HubAccount { ledger: Ledger::new(terms), stage: Stage::Open };
        self.accounts.insert(hub.config().id.clone(), account);
    }

    /// Begins a hub's account ahead of its leave, or takes that back. A leave that has begun keeps its account.
    pub(super) fn prepare_leave(&mut self, id: &HubId, is_open: bool) {
        let has_begun = self.leave_deadline(id).is_some();
        let Some(hub) = self.hubs.get_mut(id) else { return };
        if is_open {
            hub.keep_losses();
        } else if !has_begun && let Some(account) = self.accounts.get_mut(id) {
            hub.forget_losses();
            account.ledger.clear();
        }
    }

    pub(super) fn work_cut_off(&mut self, hub: &HubId, id: ChildId, callbacks: u64, tasks: u64) {
        let Some(hub) = self.hubs.get_mut(hub) else { return };
        for (count, loss) in [(callbacks, Loss::Callbacks(callbacks)), (tasks, Loss::Tasks(tasks))] {
            if count > 0 {
                hub.note_loss(id.clone(), loss);
            }
        }
    }

    pub(super) fn instances_abandoned(&mut self, hub: &HubId) {
        if let Some(account) = self.accounts.get_mut(hub)
            && account.stage == Stage::Abandoning
        {
            account.stage = Stage::Abandoned;
        }
    }

    /// Enters the losses of this step. A loss is judged at once, since the other nodes may come and go meanwhile.
    pub(super) fn enter_losses(&mut self) {
        if !self.hubs.values().any(Hub::keeps_losses) {
            return;
        }

        loop {
            let mut taken = self.hubs.iter_mut().map(|(id, hub)| (id, hub.take_losses()));
            let Some((id, losses)) = taken.find(|(_, losses)| !losses.is_empty()) else { return };
            let id = id.clone();
            drop(taken);

            let company = self.company(&id);
            let Some(account) = self.accounts.get_mut(&id).filter(|it| it.stage != Stage::Settled) else { continue };
            for lost in losses {
                account.ledger.record(lost, company);
            }
        }
    }

    /// Whether the account of a hub whose leave is over can be settled. If not, the driver was asked to report first:
    /// only the driver knows the mailboxes, callbacks and tasks of the instances that still run.
    pub(super) fn prepare_account(&mut self, id: &HubId, effects: &mut Effects) -> bool {
        let Some(account) = self.accounts.get_mut(id) else { return true };
        let runs_some = self.hubs.get(id).is_some_and(|hub| hub.local_len() > 0);
        if account.stage == Stage::Open && runs_some && account.ledger.answers_abandon() {
            account.stage = Stage::Abandoning;
            effects.push(Effect::Abandon { hub: id.clone() });
        }

        account.stage != Stage::Abandoning
    }

    /// Counts all that is left of a hub as lost, logs the hub's account, and sends it to the other members.
    pub(super) fn settle_account(&mut self, id: &HubId, effects: &mut Effects) -> LeaveAccount {
        if let Some(hub) = self.hubs.get_mut(id) {
            hub.give_up_rest(self.now, effects);
        }
        self.enter_losses();

        let Some(HubAccount { ledger, stage }) = self.accounts.get_mut(id) else { return LeaveAccount::default() };
        if *stage == Stage::Settled {
            return ledger.account();
        }

        *stage = Stage::Settled;
        let hub = self.hubs.get(id);
        ledger.set_keepers(hub.map(|hub| hub.keepers().clone()).unwrap_or_default());
        ledger.log(id);

        let account = ledger.account();
        if let Some(hub) = hub.filter(|_| !account.is_empty()) {
            hub.send_account(self.now, &account, effects);
        }
        account
    }
}
