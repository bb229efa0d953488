//! Answers the requests of the shipped backup and restore. Time passes inside a request, so each future is ready at once.

use std::cell::{RefCell, RefMut};
use std::future::ready;

use bytes::Bytes;
use futures_util::FutureExt;
use process_hub_typed::ChildId;
use process_hub_typed::core::hashing::stable_hash;

use super::backup::Backup;
use super::world::World;
use super::{MINUTE, SECOND};
use crate::backup::commands::{Children, Held, Restore, Restorer, Session, Tally};
use crate::backup::{SETTLING, VersionPage};
use crate::error::{DurableError, ErrorKind};
use crate::machine::{Address, Maintenance};
use crate::record::millis;

type Answer<T = ()> = Result<T, DurableError>;

pub(super) struct Operator<'a>(RefCell<&'a mut World>);

impl<'a> Operator<'a> {
    pub(super) fn new(world: &'a mut World) -> Self {
        Self(RefCell::new(world))
    }

    pub(super) fn world(&self) -> RefMut<'_, &'a mut World> {
        self.0.borrow_mut()
    }

    pub(super) fn restore(&self, backup: &Backup) -> Answer {
        Restore::new(None, false, false)
            .run(self, &Restoring(self, backup))
            .now_or_never()
            .unwrap()
            .map(drop)
    }
}

impl World {
    /// `None` for a child without a record.
    pub(super) fn digest(&self, address: &Address) -> Option<u64> {
        self.store
            .version(&self.setting.config.key(address))
            .map(|version| stable_hash(&version.0))
    }

    fn kind_names(&self) -> Vec<String> {
        self.setting.config.kinds.iter().map(|kind| kind.name.to_owned()).collect()
    }

    fn children_of(&self, kind: &str) -> Vec<Address> {
        self.setting
            .children
            .iter()
            .filter(|it| self.setting.config.kinds[it.kind].name == kind)
            .cloned()
            .collect()
    }

    /// Begins a maintenance, and waits until the nodes have ended their work.
    fn pause(&mut self, purpose: Maintenance) -> Held {
        let token = self.unique();
        self.change_control(|control| control.begin_maintenance(token, purpose));
        for _ in 0..7 {
            self.ledger.disturbed(self.now + MINUTE);
            self.pass(millis(SETTLING));

            // A real restore may begin to write after the first of these spans.
            for (boot, node) in &self.nodes {
                check!("restore", node.deliveries == 0, "a delivery of node {boot} could arrive after a restore");
            }
            self.change_control(|control| control.hold_maintenance(token, Maintenance::Backup));
        }

        Held::new(token, self.kind_names(), Vec::new(), Bytes::new())
    }
}

impl Children<DurableError> for Operator<'_> {
    fn kinds(&self) -> impl Future<Output = Answer<Vec<String>>> {
        ready(Ok(self.world().kind_names()))
    }

    /// Each page has one child.
    fn versions(&self, kind: &str, after: Option<&ChildId>) -> impl Future<Output = Answer<VersionPage>> {
        let world = self.world();
        let later = world.children_of(kind).into_iter().filter(|it| Some(&it.id) > after);
        let (next, digest) = later.filter_map(|it| Some((it.id.clone(), world.digest(&it)?))).min().unzip();
        ready(Ok(VersionPage { ids: Vec::from_iter(next.clone()), digest: digest.unwrap_or(0), next }))
    }

    fn erase(&self, kind: &str, ids: &[ChildId]) -> impl Future<Output = Answer> {
        let mut world = self.world();
        for address in world.children_of(kind).iter().filter(|it| ids.contains(&it.id)) {
            world.write_child(address, None);
        }
        ready(Ok(()))
    }
}

impl Session<DurableError> for Operator<'_> {
    fn children(&self) -> &impl Children<DurableError> {
        self
    }

    fn reason(&self) -> impl Future<Output = Answer<Option<Maintenance>>> {
        let mut world = self.world();
        world.probe_all();
        ready(Ok(world.any_node().and_then(|boot| world.maintenance(boot))))
    }

    fn begin(&self, purpose: Maintenance) -> impl Future<Output = Answer<Held>> {
        ready(Ok(self.world().pause(purpose)))
    }

    fn hold(&self, token: u64, reason: Maintenance) -> impl Future<Output = Answer> {
        self.world().change_control(|control| control.hold_maintenance(token, reason));
        ready(Ok(()))
    }

    fn end(&self, token: Option<u64>) -> impl Future<Output = Answer> {
        self.world().change_control(|control| control.end_maintenance(token));
        ready(Ok(()))
    }

    /// These few children are read within one lease.
    fn renewing<T>(&self, _: &Held, work: impl Future<Output = T>) -> impl Future<Output = T> {
        work
    }

    fn note(&self, text: &str) {
        self.world().trace(|| text.to_owned());
    }
}

struct Restoring<'a, 'w>(&'a Operator<'w>, &'a Backup);

impl Restorer<DurableError> for Restoring<'_, '_> {
    fn import(&self, _: &Held) -> impl Future<Output = Answer<Tally>> {
        let mut world = self.0.world();
        let mut tally = Tally::default();
        for (address, part) in &self.1.parts {
            let kind = world.setting.config.kinds[address.kind].name;
            world.write_child(address, Some(part));
            world.pass(SECOND);
            if world.chance(3) {
                return ready(Err(DurableError::new(ErrorKind::Closed, "the operator's connection breaks")));
            }

            tally.sent(kind, address.id.as_str());
            tally.answered(kind, 1, 0, &[""; 0]);
        }

        ready(Ok(tally))
    }

    /// The backup is of the only store, which has the shards and the settings already.
    fn adopt_store(&self) -> impl Future<Output = Answer> {
        ready(Ok(()))
    }
}
