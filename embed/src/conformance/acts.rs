//! Carries out the acts of a case. The cluster comes to rest after each fault, so that no node loses knowledge that the
//! others lack. Only moves, bad disks and failing children overlap with the next act.

use core::time::Duration;
use std::format;
use std::vec::Vec;

use process_hub_core::config::Partition;
use process_hub_core::driver::Request;
use process_hub_core::id::Kind as ChildKind;
use process_hub_core::request::{StartOptions, StopOptions};
use process_hub_core::spec::ChildSpec;
use process_hub_core::status::Phase;
use process_hub_core::steering::Steer;
use process_hub_history::checks::Check;
use process_hub_history::checks::contract::Faults;
use rand::RngExt;

use super::Rule;
use super::case::{Act, CHILDREN, Kind};
use super::failure::BrokenRule;
use super::net::NAMES;
use super::world::{OpenRequest, Subject, TIMEOUT, World};

const fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// The level of faults that an act of this kind needs.
fn faults_of(kind: Kind) -> Faults {
    match kind {
        _ if kind <= Kind::Stranger => Faults::Planned,
        Kind::Crash | Kind::Break => Faults::Crashes,
        _ => Faults::Remembered,
    }
}

impl World<'_> {
    /// Starts all nodes and all children.
    pub(super) fn form(&mut self) -> Result<(), BrokenRule> {
        (0..self.hosts.len()).try_for_each(|node| self.start_process(node))?;
        self.wait_until_idle()?;
        if self.subject != Subject::Loop {
            (0..CHILDREN).try_for_each(|child| self.start(child % self.hosts.len(), child))?;
        }
        self.wait_until_idle()
    }

    /// Stops the callers, and waits until the cluster is at rest.
    pub(super) fn wait_until_idle(&mut self) -> Result<(), BrokenRule> {
        self.traffic = None;
        self.run_until(Self::check_at_rest)
    }

    pub(super) fn act(&mut self, &Act { kind, node, child, amount, ref message }: &Act) -> Result<(), BrokenRule> {
        self.probes
            .change_premises(|premises| premises.faults = premises.faults.max(faults_of(kind)));
        if self.traffic.is_none() {
            self.hurry_callers();
            self.run(millis(100))?;
        }

        let name = NAMES[node];
        let id = self.ids[child].clone();
        let hub = self.config.id.clone();
        let span = |longest: u64| millis(1 + longest * u64::from(amount) / 255);
        let ends_a_loop = self.subject == Subject::Loop && amount % 2 == 1;
        self.hurry_callers();

        match kind {
            Kind::Send => {
                self.send(node, child, amount % 4 == 3, message);
                return self.run(span(30));
            }
            Kind::Move => {
                self.migrate(node, child, usize::from(amount / 2 % 2));
                if amount % 2 == 1 {
                    return self.run(span(30));
                }
            }
            Kind::Abort => {
                // An earlier act may still be moving children, and a drain would not try again in time.
                self.wait_until_idle()?;
                self.hurry_callers();
                self.probes.loses_snapshot = true;
                self.migrate(node, child, usize::from(amount % 2));
                self.run(millis(300))?;
                self.probes.loses_snapshot = false;
            }
            // A loop starts and stops its own children.
            Kind::Start | Kind::Stop if self.subject == Subject::Loop => self.send(node, child, false, &[amount]),
            Kind::Start => self.start(node, child)?,
            Kind::Stop => {
                self.monitor(node, child);
                self.probes.add_line(format_args!("A caller stops {id} through {name}"));
                let options = StopOptions { wait: true, timeout: TIMEOUT };
                self.ask(node, Request::Stop { hub, ids: [id].into(), options }, OpenRequest::Stop(child));
            }
            Kind::Drain => {
                for (act, verb) in [(Steer::Drain { deadline: TIMEOUT }, "drains"), (Steer::Undrain, "undrains")] {
                    self.probes.add_fault(format_args!("An operator {verb} {name}"));
                    self.hurry_callers();
                    self.ask(node, Request::Steer { hub: hub.clone(), act }, OpenRequest::Other);
                    self.run(span(500))?;
                }
            }
            Kind::Restart => self.restart(node, span(2_000))?,
            Kind::Stranger => {
                self.probes.add_fault(format_args!("A stranger connects to {name}"));
                let garbage = (0..self.rng.random_range(0..300)).map(|_| self.rng.random());
                let bytes = u32::from(amount).to_be_bytes().into_iter().chain(garbage).collect();
                self.net.connect_stranger(self.probes.now, node, bytes);
            }
            Kind::Crash => {
                self.monitor((node + 1) % self.hosts.len(), child);
                self.probes.add_fault(format_args!("{name} crashes"));
                self.kill(node);
                if ends_a_loop {
                    // The quorum needs the other node, so its leave is refused.
                    let other = (node + 1) % self.hosts.len();
                    self.terminate(other);
                    self.run(TIMEOUT + span(12_000))?;
                    self.start_process(node)?;
                    self.replace_terminated(other, span(2_000))?;
                } else {
                    self.run(span(12_000))?;
                    self.start_process(node)?;
                }
            }
            Kind::Break => {
                self.probes.add_fault(format_args!("The connections of {name} break"));
                self.probes.checker.link_broke();
                self.net.break_all(self.probes.now, node);
            }
            Kind::Cut => {
                self.probes.add_fault(format_args!("{name} is cut off for {:?}", span(15_000)));
                self.net.isolated_node = Some(node);
                self.run(span(15_000))?;
                if ends_a_loop {
                    // The loop's calls are open, or have just failed.
                    self.terminate(node);
                    self.run(span(4_000))?;
                }

                self.net.isolated_node = None;
                if ends_a_loop {
                    self.replace_terminated(node, span(2_000))?;
                }
            }
            Kind::Pause => {
                self.probes.add_fault(format_args!("{name} stalls for {:?}", span(800)));
                if let Some(process) = &mut self.hosts[node].process {
                    process.runs_from = self.probes.now + span(800);
                }
                self.run(span(800))?;
            }
            Kind::Disk => {
                self.break_disk(node, amount % 2 == 0, span(4_000) + millis(2_000));
                return Ok(());
            }
            Kind::Refuse => {
                self.probes.failing_method = Some(["start", "save", "load"][usize::from(amount % 3)]);
                self.migrate(node, child, 0);
            }
            Kind::Outage if self.has_disk => self.outage(node)?,
            Kind::Outage => {}
            Kind::LostPeer => self.lose_only_peer()?,
        }

        self.run(millis(300))?;
        self.wait_until_idle()
    }

    fn hurry_callers(&mut self) {
        self.traffic = Some((self.probes.now, self.probes.now + millis(150)));
    }

    fn start(&mut self, node: usize, child: usize) -> Result<(), BrokenRule> {
        self.last_number += 1;
        let id = self.ids[child].clone();
        self.probes
            .add_line(format_args!("A caller starts {id} through {}", NAMES[node]));

        let kind = ChildKind::new("probe").map_err(|error| (Rule::Error, format!("{error}")))?;
        let children = [ChildSpec::new(id, kind, self.last_number.to_le_bytes())].into();
        let hub = self.config.id.clone();
        let options = StartOptions { timeout: TIMEOUT, ..StartOptions::default() };
        self.ask(node, Request::Start { hub, children, options }, OpenRequest::Start(child, self.last_number));
        Ok(())
    }

    /// Asks `node` to move a child to the first or second of the nodes that do not own it.
    fn migrate(&mut self, node: usize, child: usize, choice: usize) {
        let id = match self.subject {
            Subject::Loop => self
                .hub(node)
                .and_then(|hub| Some(hub.registry().iter().take(child + 1).last()?.0.clone())),
            _ => Some(self.ids[child].clone()),
        };
        let Some(id) = id else { return };
        let hub = self.config.id.clone();
        let owner = self.hub(node).and_then(|hub| hub.owner(&id));
        let mut others = self.hosts.iter().map(|host| &host.name).filter(|name| Some(*name) != owner);
        let Some(to) = others.nth(choice).cloned() else { return };
        self.probes.add_fault(format_args!("An operator moves {id} to {to}"));
        self.ask(node, Request::Steer { hub, act: Steer::Migrate { id, to, timeout: TIMEOUT } }, OpenRequest::Other);
    }

    /// Lets a node begin to leave. Returns whether the node has a user's loop, which makes the request itself.
    fn terminate(&mut self, node: usize) -> bool {
        if let Some(process) = &mut self.hosts[node].process {
            process.is_leaving = true;
        }

        self.probes.add_fault(format_args!("{} begins to leave", NAMES[node]));
        self.hurry_callers();
        self.signal(node, |user| user.terminate())
    }

    fn replace_terminated(&mut self, node: usize, downtime: Duration) -> Result<(), BrokenRule> {
        self.run_until(|world| match world.hosts[node].process {
            Some(_) => Err((Rule::Stuck, format!("{} does not exit after `terminate`", NAMES[node]))),
            None => Ok(()),
        })?;
        self.run(downtime)?;
        self.start_process(node)
    }

    fn restart(&mut self, node: usize, downtime: Duration) -> Result<(), BrokenRule> {
        let is_answered = |world: &mut Self| match &world.hosts[node].process {
            Some(process) if !process.open.is_empty() => {
                Err((Rule::Stuck, format!("{} does not answer a request", NAMES[node])))
            }
            _ => Ok(()),
        };

        if let Some(process) = &mut self.hosts[node].process {
            process.is_leaving = true;
        }

        self.run_until(is_answered)?;
        if self.terminate(node) {
            return self.replace_terminated(node, downtime);
        }

        self.ask(
            node,
            Request::TryLeave { hub: None, deadline: TIMEOUT, guards_last_copies: true },
            OpenRequest::Other,
        );

        self.run_until(is_answered)?;
        if let Some(stayed) = self.hosts[node].process.as_mut().filter(|process| !process.has_left) {
            stayed.is_leaving = false;
            return Ok(());
        }

        // The driver gets a second for its goodbye and its last writes.
        self.run(millis(1_000))?;
        self.probes.add_line(format_args!("{} has left", NAMES[node]));
        self.kill(node);
        self.run(downtime)?;
        self.hurry_callers();
        self.start_process(node)
    }

    /// Lets a node's writes fail or hang, unless its disk was bad just before: the core would call those writes overdue.
    fn break_disk(&mut self, node: usize, fails: bool, span: Duration) {
        let now = self.probes.now;
        let mut storage = self.hosts[node].files.storage();
        if storage.is_bad_until + millis(2_000) < now {
            storage.is_bad_until = now + span;
            storage.fails = fails;
            let verb = if fails { "fails" } else { "hangs" };
            self.probes
                .add_fault(format_args!("The disk of {} {verb} for {span:?}", NAMES[node]));
        }
    }

    /// n2 is cut off after the hello of n1, and before its registry.
    fn lose_only_peer(&mut self) -> Result<(), BrokenRule> {
        self.config.partition = Partition::Divergence;

        // This fixed case keeps every other check, which is more than a contract without a quorum demands.
        let needs_quorum = |check: &Check| matches!(check, Check::Single | Check::Tokens | Check::Stopped);
        self.probes
            .checker
            .keep_only(&Vec::from_iter(Check::ALL.iter().copied().filter(|check| !needs_quorum(check))));
        self.probes.add_line("The hub gets `divergence` instead");
        self.start_process(0)?;

        self.wait_until_idle()?;
        (0..CHILDREN).try_for_each(|child| self.start(0, child))?;
        self.wait_until_idle()?;
        self.start_process(1)?;

        let end = self.probes.now + TIMEOUT;
        while self
            .hub(1)
            .is_none_or(|hub| hub.view().iter().all(|it| it.node != self.hosts[0].name))
            && self.probes.now < end
        {
            self.run(Duration::from_micros(100))?;
        }

        self.probes.add_fault("n2 has met n1, and is cut off");
        self.net.isolated_node = Some(1);
        self.run(TIMEOUT * 2)?;
        self.net.isolated_node = None;

        if self
            .hub(1)
            .is_some_and(|hub| hub.phase() != Phase::Joining && hub.registry().is_empty())
        {
            let text = "n2 begins without the registry of n1: report a dial as refused only if the host refuses";
            return Err((Rule::SecondCluster, text.into()));
        }

        Ok(())
    }

    /// All nodes lose power, once they have had time to save. The others must serve before `last` returns.
    fn outage(&mut self, last: usize) -> Result<(), BrokenRule> {
        self.wait_until_idle()?;
        let healed = self
            .hosts
            .iter()
            .map(|host| host.files.storage().is_bad_until)
            .max()
            .unwrap_or_default();

        self.run(healed.since(self.probes.now) + millis(3_000))?;
        self.probes.add_fault("All nodes lose power");
        for node in 0..self.hosts.len() {
            self.kill(node);
        }

        self.run(millis(1_000))?;
        (0..self.hosts.len())
            .filter(|node| *node != last)
            .try_for_each(|node| self.start_process(node))?;
        // A loop's own settings may need all nodes.
        if self.subject != Subject::Loop {
            self.wait_until_idle()?;
        }
        self.hurry_callers();
        self.start_process(last)
    }
}
