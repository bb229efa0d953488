//! The drill in which a child fails on some hosts only. The convergence checks stay in force meanwhile, also for that
//! child.

use process_hub_core::id::ChildId;
use process_hub_core::spec::{ChildSpec, Restart};
use process_hub_core::steering::Rule;

use crate::base::names::{counter_kind, node_name};
use crate::base::random::Random;
use crate::base::{HostId, SECOND};
use crate::oracles::seen::Seen;
use crate::run::Run;
use crate::world::breakage::Breakage;

impl Run {
    pub(super) fn break_children(&mut self, hosts: &[HostId], random: &mut Random) -> Option<()> {
        if self.world.has_lasting_steering {
            self.end_steering(hosts);
        }
        self.settle(hosts)?;

        let hub = self.world.hub(hosts[0])?;
        let is_free = |spec: &ChildSpec| {
            spec.kind == counter_kind() && spec.restart == Restart::Permanent && spec.requires.is_empty()
        };
        let free = hub
            .registry()
            .iter()
            .filter(|(_, row)| row.spec.as_deref().is_some_and(is_free));
        let free: Vec<ChildId> = free.map(|(id, _)| id.clone()).collect();
        if free.is_empty() || hub.copies() >= hosts.len() || hub.steering().paused {
            return self.ok_so_far();
        }

        for part in [Self::break_in_place, Self::return_broken, Self::break_everywhere] {
            let id = free[random.between(0, free.len() as u64 - 1) as usize].clone();
            let host = random.pick(&self.serving(&id))?;
            let mut hosts = hosts.to_vec();
            hosts.sort_by_key(|other| *other != host);
            part(self, &id, &hosts, random)?;
            self.world.breakages.broken.clear();
            self.settle(&hosts)?;
        }

        self.ok_so_far()
    }

    /// The child must leave the first host, for a reason that all nodes can give, and stay away when that host
    /// restarts.
    fn break_in_place(&mut self, id: &ChildId, hosts: &[HostId], random: &mut Random) -> Option<()> {
        let host = hosts[0];
        let copies = self.serving(id).len();
        self.world
            .break_child(host, id, random.pick(&[Breakage::Start, Breakage::Exit])?);
        self.await_serving(id, hosts, "a child that fails on one host", |on| {
            on.len() == copies && !on.contains(&host)
        })?;
        self.settle(hosts)?;

        let explains = |at: &HostId| {
            let rule = self.world.hub(*at).and_then(|hub| hub.explain(id).ok()).map(|why| why.rule);
            matches!(rule, Some(Rule::Avoiding { avoided, .. }) if avoided.iter().any(|(node, _)| *node == node_name(host)))
        };
        let problem = hosts
            .iter()
            .find(|at| !explains(at))
            .map(|at| format!("n{} does not say why {id} moved", at + 1));
        self.report_check(host, "a child that fails on one host", problem)?;

        let since = self.world.now;
        self.restart_one(hosts, random)?;
        self.check_not_restarted(id, hosts, since)
    }

    /// The first host goes down, and returns knowing that it cannot run the child.
    fn return_broken(&mut self, id: &ChildId, hosts: &[HostId], random: &mut Random) -> Option<()> {
        self.leave_or_crash(hosts[0], random)?;
        self.advance(random.log_between(1_000, 20 * SECOND))?;

        let since = self.world.now;
        self.world
            .breakages
            .broken
            .insert((hosts[0], id.clone()), Breakage::Precondition);
        self.world.boot(hosts[0], false);
        self.await_ready(hosts, "the return of a broken host")?;
        self.check_not_restarted(id, hosts, since)
    }

    /// The child must keep trying, and find the one host that is repaired.
    fn break_everywhere(&mut self, id: &ChildId, hosts: &[HostId], random: &mut Random) -> Option<()> {
        for host in hosts {
            self.world
                .break_child(*host, id, random.pick(&[Breakage::Start, Breakage::Exit])?);
        }
        self.advance(random.log_between(SECOND / 10, 10 * SECOND))?;

        let repaired = random.pick(hosts)?;
        self.world.breakages.broken.remove(&(repaired, id.clone()));
        self.await_serving(id, hosts, "a child that fails on all hosts but one", |on| on.contains(&repaired))
    }

    pub(super) fn serving(&self, id: &ChildId) -> Vec<HostId> {
        let truth = &self.world.observer.truth;
        truth
            .live(id)
            .iter()
            .filter(|key| truth.instances[*key].serves())
            .map(|key| key.0)
            .collect()
    }

    fn await_serving(
        &mut self,
        id: &ChildId,
        hosts: &[HostId],
        description: &'static str,
        is_right: impl Fn(&[HostId]) -> bool,
    ) -> Option<()> {
        // Each attempt on each host may have to wait for a whole restart window.
        let attempts = hosts.len() as u64 * u64::from(self.world.breakages.max_failures.unwrap_or(1));
        let within = self.converges_within(hosts) + attempts * self.bounds().restart_window;
        self.advance_until(within, |run| is_right(&run.serving(id)))?;

        let on = self.serving(id);
        let nodes: Vec<_> = on.iter().copied().map(node_name).collect();
        self.report_check(
            hosts[0],
            description,
            (!is_right(&on)).then(|| format!("{id} serves on {nodes:?} after {within} us")),
        )
    }

    /// Lets the cluster converge, and checks that the first host has not started the child since then.
    fn check_not_restarted(&mut self, id: &ChildId, hosts: &[HostId], since: u64) -> Option<()> {
        self.settle(hosts)?;

        // An autonomous node starts children before it has met all members.
        if self.bounds().autonomous {
            return Some(());
        }

        let mut instances = self.world.observer.truth.instances.iter();
        let tried = instances.find(|(key, it)| key.0 == hosts[0] && it.id == *id && it.ordered_at > since);
        let problem = tried.map(|(_, instance)| format!("{id} is started there, as {}", instance.pid));
        self.report_check(hosts[0], "the return of a broken host", problem)
    }

    pub(super) fn settle(&mut self, hosts: &[HostId]) -> Option<()> {
        let mut survivors = hosts.to_vec();
        survivors.sort_unstable();
        self.agree(&survivors);
        self.ok_so_far()?;
        self.world.notify_oracles(&Seen::Healed { survivors: &survivors });
        Some(())
    }
}
