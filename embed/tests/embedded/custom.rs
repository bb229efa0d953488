//! A driver with its own loop and its own table of instances, which can have one deliberate defect.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use process_hub_core::driver::{ChildEvent, Effect, Effects, ExitReason, Input, Queued, Request};
use process_hub_core::id::{HubId, RequestId};
use process_hub_core::links::{Links, Socket};
use process_hub_core::{Node, Time};
use process_hub_embed::conformance::{Driver, Probe, Probes, Replies};
use process_hub_embed::{BoxError, Children, Disk, Files, Instance, Setup, SocketEvent, Sockets};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Defect {
    None,
    NoDiskInput,
    NoPersisted,
    DiskAfterOpen,
    ServeIgnored,
    NoFreeze,
    UnknownSequence,
    ClockGoesBack,
    NoExited,
    PersistedAtOnce,
    FailureAsSuccess,
    ChildrenNotRestored,
    MailboxDropped,
    NoState,
    NoStateTaken,
    NoServingBegun,
    NoMayMove,
    Spins,
}

pub(crate) struct Custom {
    defect: Defect,
    hub: HubId,
    node: Node,
    links: Links,
    disk: Disk,
    files: Storage,
    instances: BTreeMap<u64, Running>,
    inputs: VecDeque<Input>,
    requests: u64,
}

struct Running {
    instance: Instance,
    probe: Probe,
    serves: bool,
    mailbox: Vec<Queued>,
}

struct Storage(Box<dyn Files + Send>, Defect);

impl Files for Storage {
    fn read(&mut self, name: &str) -> Result<Option<Vec<u8>>, BoxError> {
        Ok(self
            .0
            .read(name)?
            .filter(|_| self.1 != Defect::ChildrenNotRestored || name.ends_with("phstate")))
    }

    fn replace(&mut self, name: &str, content: bytes::Bytes) {
        self.0.replace(name, content);
    }

    fn outcome(&mut self, name: &str) -> Option<Result<(), BoxError>> {
        self.0
            .outcome(name)
            .map(|outcome| if self.1 == Defect::FailureAsSuccess { Ok(()) } else { outcome })
    }
}

impl Custom {
    pub(crate) fn new(defect: Defect, setup: Setup, files: Box<dyn Files + Send>) -> Result<Self, BoxError> {
        let (node, links) = setup.node_and_links()?;
        let mut files = Storage(files, defect);
        let hub = setup.hub.id.clone();
        let mut disk = Disk::open(&mut files, &setup.cluster, &setup.node.name, &hub)?;
        let mut requests = 0;
        let mut inputs = VecDeque::from(disk.start_up(setup.hub, setup.options, || {
            requests += 1;
            RequestId(requests)
        }));
        match defect {
            Defect::NoDiskInput => drop(inputs.pop_front()),
            Defect::DiskAfterOpen => inputs.swap(0, 1),
            Defect::NoMayMove => {
                inputs.push_back(Input::HandlerLimits {
                    hub: hub.clone(),
                    starts: Duration::ZERO,
                    moves: Duration::from_secs(1),
                });
            }
            _ => {}
        }

        Ok(Self {
            defect,
            hub,
            node,
            links,
            disk,
            files,
            instances: BTreeMap::new(),
            inputs,
            requests,
        })
    }

    fn report(&mut self, sequence: u64, event: ChildEvent) {
        let sequence = match (&event, self.defect) {
            (ChildEvent::Exited { .. }, Defect::NoExited)
            | (ChildEvent::State { .. }, Defect::NoState)
            | (ChildEvent::StateTaken { .. }, Defect::NoStateTaken)
            | (ChildEvent::ServingBegun { .. }, Defect::NoServingBegun) => return,
            (ChildEvent::Started, Defect::UnknownSequence) => sequence + 100,
            _ => sequence,
        };
        self.inputs.push_back(Input::Child { hub: self.hub.clone(), sequence, event });
    }

    fn carry_out(&mut self, effect: Effect, probes: &mut Probes) -> Option<()> {
        let text = |error: BoxError| error.to_string().into();
        match effect {
            Effect::Start { hub, spec, pid, token, role, standby } => {
                let sequence = pid.sequence;
                let instance = Instance::new(hub, spec, pid, token, role);
                let started = probes.start(&instance).map(|mut probe| {
                    if !standby {
                        probes.serve(&mut probe, &instance);
                    }
                    self.instances
                        .insert(sequence, Running { instance, probe, serves: !standby, mailbox: Vec::new() });
                });

                let failed = |error| ChildEvent::StartFailed { reason: text(error) };
                self.report(sequence, started.map_or_else(failed, |()| ChildEvent::Started));
            }
            Effect::BeginServing { sequence, .. } => self.report(sequence, ChildEvent::ServingBegun { result: Ok(()) }),
            Effect::Serve { sequence, token, .. } if self.defect != Defect::ServeIgnored => {
                let running = self.instances.get_mut(&sequence)?;
                running.instance.token = token;
                running.serves = true;
                probes.serve(&mut running.probe, &running.instance);
            }
            Effect::Deliver { sequence, call, payload, .. } => {
                self.instances
                    .get_mut(&sequence)?
                    .mailbox
                    .push(Queued::new(call, payload, None));
            }
            Effect::TakeState { sequence, attempt, .. } => {
                let running = self.instances.get_mut(&sequence)?;
                let mut queued = Vec::new();
                if self.defect != Defect::NoFreeze {
                    running.serves = false;
                    queued.extend(running.mailbox.drain(..).filter(|_| self.defect != Defect::MailboxDropped));
                }

                let state = probes.save(&mut running.probe).map(Into::into).map_err(text);
                self.report(sequence, ChildEvent::State { attempt, state, queued });
            }
            Effect::GiveState { sequence, state, .. } => {
                let result = probes.load(&mut self.instances.get_mut(&sequence)?.probe, &state).map_err(text);
                self.report(sequence, ChildEvent::StateTaken { result });
            }
            Effect::Stop { sequence, why, .. } => {
                let Running { probe, mailbox, .. } = self.instances.remove(&sequence)?;
                probes.stop(probe, why);
                self.report(sequence, ChildEvent::Unhandled { queued: mailbox });
                self.report(sequence, ChildEvent::Exited { reason: ExitReason::Shutdown });
            }
            _ => {}
        }

        None
    }

    fn handle_messages(&mut self, probes: &mut Probes) {
        let mut replies = Vec::new();
        for (sequence, Running { probe, serves, mailbox, .. }) in &mut self.instances {
            if *serves && !probes.is_busy(probe) {
                for Queued { call, payload, .. } in mailbox.drain(..) {
                    let reply = Ok(probes.handle(probe, &payload).unwrap().into());
                    replies.extend(call.map(|call| (*sequence, ChildEvent::Replied { call, reply })));
                }
            }
        }

        for (sequence, event) in replies {
            self.report(sequence, event);
        }
    }

    fn next_input(&mut self) -> Option<Input> {
        let confirms = !matches!(self.defect, Defect::NoPersisted | Defect::PersistedAtOnce);
        let persisted = self.disk.next_input().filter(|_| confirms);
        persisted
            .or_else(|| self.inputs.pop_front())
            .or_else(|| self.links.next_input())
    }
}

impl Driver for Custom {
    fn request(&mut self, request: Request) -> RequestId {
        self.requests += 1;
        self.inputs.push_back(Input::Request { id: RequestId(self.requests), request });
        RequestId(self.requests)
    }

    fn turn(&mut self, mut now: Time, sockets: &mut dyn Sockets, probes: &mut Probes) -> Result<Replies, BoxError> {
        if self.defect == Defect::ClockGoesBack && now > Time::from_millis(12_500) {
            now.0 -= 12_000_000;
        }

        let Self { node, links, .. } = self;
        sockets.accept(&mut || links.accepted(now, node));
        sockets.poll(&mut |event| match event {
            SocketEvent::Received(link, bytes) => links.received(node, link, bytes),
            SocketEvent::Refused(link) => links.refused(link),
            SocketEvent::Closed(link) => links.closed(link),
            _ => {}
        });

        let mut tick = Some(Input::Tick);
        let mut effects = Effects::new();
        let mut replies = Vec::new();
        while let Some(input) = self.next_input().or_else(|| tick.take()) {
            self.node.step(now, input, &mut effects);
            for effect in effects.drain() {
                if let (Effect::Persist { number, .. }, Defect::PersistedAtOnce) = (&effect, self.defect) {
                    self.inputs
                        .push_back(Input::Persisted { hub: self.hub.clone(), number: *number });
                }

                match self
                    .links
                    .apply(now, &self.node, effect)
                    .and_then(|effect| self.disk.apply(effect))
                {
                    Some(Effect::Reply { id, reply }) => replies.push((id, reply)),
                    other => drop(other.and_then(|effect| self.carry_out(effect, probes))),
                }
            }
        }

        self.handle_messages(probes);
        self.disk.poll(now, &self.node, &mut self.files);
        self.links.write(now, |link, bytes| sockets.write(link, bytes));

        while let Some(job) = self.links.socket() {
            match job {
                Socket::Connect(link, addr) => sockets.connect(link, &addr),
                Socket::Close(link) => sockets.close(link),
            }
        }

        Ok(replies)
    }

    fn next_timeout(&self) -> Option<Time> {
        let at_once = (!self.inputs.is_empty() || self.defect == Defect::Spins).then_some(Time::ZERO);
        [at_once, self.node.next_timeout(), self.links.next_timeout(), self.disk.next_timeout()]
            .into_iter()
            .flatten()
            .min()
    }

    fn node(&self) -> &Node {
        &self.node
    }
}
