//! A node: what it knows, and one step of it. Something happens, its rules follow, and others are sent what has changed.

use crate::declared::Starts;
use crate::handover::Partner;
use crate::homes::Pending;
use crate::hub::Hub;
use crate::leases::Lease;
use crate::targets::Wanted;
use crate::words::{Body, Boot, CHILDREN, Claim, Grant, Message, NODES, Nodes, Phase, Report, Steer, View};

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Node {
    pub(crate) at: usize,
    /// 0: it is down.
    pub(crate) boot: Boot,
    /// It has yet to learn what is declared, and takes no part before.
    pub(crate) joining: bool,
    /// The incarnation of each node that it takes to be up, itself included.
    pub(crate) peers: [Boot; NODES],
    /// To whom it has begun a stream.
    pub(crate) streams: Nodes,
    /// The view that it has installed.
    pub(crate) view: View,
    pub(crate) complete: bool,
    pub(crate) declared: [Starts; CHILDREN],
    /// What each node has sent last. In its own place: its own state.
    pub(crate) reports: [Report; NODES],
    pub(crate) lease: Lease,
    /// The members that it has sent a grant to, or accepted one from, in this view.
    pub(crate) parties: Nodes,
    /// Until the view is complete, a copy may run that no visible claim shows.
    pub(crate) unseen: [bool; CHILDREN],
    /// The highest token that it has seen or issued.
    pub(crate) token: u8,

    // As a member:
    /// The grants that stand.
    pub(crate) received: [Option<Grant>; CHILDREN],
    /// The sequence of its last instance.
    pub(crate) sequences: [u8; CHILDREN],
    pub(crate) instances: [Instance; CHILDREN],

    // As a home:
    pub(crate) pending: Vec<Pending>,
    /// The number of its last withdrawal in this view.
    pub(crate) withdrawals: u8,
    /// It was the child's home in the last complete view and in each since, and nobody can have started the child meanwhile.
    pub(crate) continuity: [bool; CHILDREN],
}

/// What only its own node knows of an instance.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Instance {
    /// The claim that others still see while it is ending. Only a withdrawal or a listing publishes that phase.
    pub(crate) published: Option<Claim>,
    /// The standby that it has committed to.
    pub(crate) heir: Option<Partner>,
    /// The instance whose state it has taken as a standby.
    pub(crate) source: Option<Partner>,
    /// The source that has committed to it, and the token that it had as a standby.
    pub(crate) predecessor: Option<(Partner, u8)>,
    /// The epoch in which it began to stand by. To serve in a later one it needs a new token.
    pub(crate) standby_epoch: Option<u8>,
}

/// What happens to a node.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Event {
    Message {
        from: usize,
        message: Message,
    },
    /// A node is taken to be gone. **V4**: so is one that does not mark this node's view in time, until it says hello again.
    Lost {
        node: usize,
    },
    /// Something of the stream to a node was lost.
    Gap {
        to: usize,
    },
    /// Nobody is there to learn from.
    Alone,
    /// An instance has failed.
    Failed {
        child: usize,
    },
    Restarted {
        child: usize,
    },
    /// An instance has ended for good.
    Ended {
        child: usize,
    },
    /// The node carries out the grant that stands.
    Obey {
        child: usize,
    },
    /// A standby is offered a state.
    Offered {
        child: usize,
        heir: Partner,
        source: Partner,
    },
    /// A standby receives the commit of its source.
    Committed {
        child: usize,
    },
    /// Anti-entropy brings the declared set of another node.
    Compared([Starts; CHILDREN]),
    Start {
        child: usize,
        start: u8,
    },
    Stop {
        child: usize,
    },
    Move {
        child: usize,
        to: usize,
    },
    Steer(Steer),
    /// Time has passed.
    Tick,
    /// Another node has granted this one its lease.
    Lease {
        by: usize,
        in_my_view: bool,
    },
}

/// What comes of it.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Effect {
    Send {
        to: usize,
        body: Body,
    },
    /// This node's instance of a child begins to serve.
    Serves {
        child: usize,
    },
    /// It does so again after a failure, or after a handover that came to nothing.
    ServesAgain {
        child: usize,
    },
    HandsOver {
        child: usize,
        heir: Partner,
    },
    Promoted {
        child: usize,
    },
}

impl Node {
    /// One that has just started, and knows nothing.
    pub(crate) fn starting(at: usize, boot: Boot) -> Self {
        let mut peers = [0; NODES];
        peers[at] = boot;
        Self { at, boot, peers, joining: true, ..Self::default() }
    }

    pub(crate) fn down(at: usize) -> Self {
        Self { at, ..Self::default() }
    }

    pub(crate) fn is_up(&self) -> bool {
        self.boot != 0
    }

    /// What this node says of itself.
    pub(crate) fn own(&self) -> &Report {
        &self.reports[self.at]
    }

    pub(crate) fn own_mut(&mut self) -> &mut Report {
        &mut self.reports[self.at]
    }

    /// The claims of all members, as far as this node has received them.
    pub(crate) fn claims(&self, child: usize) -> impl Iterator<Item = (usize, Claim)> {
        (0..NODES).filter_map(move |node| Some((node, self.reports[node].claims[child]?)))
    }

    pub(crate) fn claim_of(&self, child: usize, node: usize, sequence: u8) -> Option<Claim> {
        self.reports[node].claims[child].filter(|claim| claim.sequence == sequence)
    }

    pub(crate) fn wanted(&self, hub: &Hub, child: usize) -> Option<Wanted> {
        Wanted::new(hub, child, &self.declared[child], self.view)
    }

    /// Whether this node's instance may handle messages.
    pub(crate) fn may_serve(&self, child: usize) -> bool {
        let phase = self.own().claims[child].map(|claim| claim.phase);
        matches!(phase, Some(Phase::Serving | Phase::Ending { serves: true })) && self.instances[child].heir.is_none()
    }

    pub(crate) fn step(&mut self, hub: &Hub, now: u8, event: Event) -> Vec<Effect> {
        let before = self.published();
        let mut effects = Vec::new();
        let begins = self.handle(hub, now, event, &mut effects);
        if !self.joining {
            self.install(hub);
            self.begin_streams(hub, begins);
            self.mark(hub, now);
            self.complete_view(hub);
            (0..hub.children).for_each(|child| self.reconcile(hub, child, &mut effects));
        }
        self.send_changes(begins, &before, &mut effects);
        effects
    }

    /// Looks at a child as its home and then as a member, until this node's instance stays as it is.
    fn reconcile(&mut self, hub: &Hub, child: usize, effects: &mut Vec<Effect>) {
        loop {
            let before = (self.own().claims[child], self.instances[child]);
            self.govern(hub, child, effects);
            self.supervise(hub, child, effects);
            if before == (self.own().claims[child], self.instances[child]) {
                return;
            }
        }
    }

    /// Changes the declared set, and broadcasts the change.
    pub(crate) fn write(&mut self, hub: &Hub, child: usize, change: Starts, effects: &mut Vec<Effect>) {
        self.declared[child].merge(hub, &change);
        let listeners = (0..NODES).filter(|to| self.streams.has(*to));
        effects.extend(listeners.map(|to| Effect::Send { to, body: Body::Declare { child, change } }));
    }

    /// Says to whom a stream begins.
    fn handle(&mut self, hub: &Hub, now: u8, event: Event, effects: &mut Vec<Effect>) -> Nodes {
        match event {
            Event::Message { from, message } => return self.receive(hub, from, message, effects),
            Event::Gap { to } => return [to].into_iter().collect(),
            Event::Lost { node } => self.lose(hub, node),
            Event::Alone => self.joining = false,
            Event::Failed { child } => self.fail(hub, child),
            Event::Restarted { child } => self.restart(child, effects),
            Event::Ended { child } => self.unclaim(child),
            Event::Steer(steer) => self.own_mut().steer(steer),
            Event::Obey { child } => {
                if let Some(grant) = self.due(hub, child) {
                    self.carry_out(hub, &grant, effects);
                }
            }
            Event::Offered { child, heir, source } => self.take_state(hub, child, heir, source),
            Event::Committed { child } => self.committed(child, effects),
            Event::Compared(declared) => self.merge(hub, &declared),
            Event::Start { child, start } => self.write(hub, child, Starts::start(start), effects),
            Event::Stop { child } => self.write(hub, child, self.declared[child].stop(), effects),
            Event::Move { child, to } => {
                if let Some(wanted) = self.wanted(hub, child) {
                    let change = self.declared[child].repin(wanted.start, self.at, &wanted.moved_to(to));
                    self.write(hub, child, change, effects);
                }
            }
            Event::Tick => self.expire(hub, now),
            Event::Lease { by, in_my_view } => self.leased(now, by, in_my_view),
        }
        Nodes::default()
    }

    fn receive(&mut self, hub: &Hub, from: usize, message: Message, effects: &mut Vec<Effect>) -> Nodes {
        let mut begins = Nodes::default();
        let known = self.peers[from] == message.boot;
        let in_stream = known && self.reports[from].mark.epoch != 0;
        match message.body {
            Body::Hello { .. } if self.joining => {}
            // It takes part once it knows what is declared, and says hello again then.
            Body::Hello { joining: true, .. } => {
                effects.push(Effect::Send { to: from, body: Body::Listing(self.published(), self.declared) })
            }
            Body::Hello { acted, .. } => {
                let has_dropped_me = known && self.streams.has(from);
                if has_dropped_me || !known && acted {
                    // Its last mark counts no more.
                    self.reports[from].mark.members = [0; NODES];
                    self.doubt(hub);
                }
                if !known {
                    self.reports[from] = Report::default();
                }
                self.peers[from] = message.boot;
                begins.add(from);
            }
            Body::Listing(report, declared) => {
                // A stream that begins anew: its sender may have dropped this node meanwhile.
                if in_stream || !known && report.acted && !self.joining {
                    self.doubt(hub);
                }
                self.joining = false;
                self.peers[from] = message.boot;
                if !self.streams.has(from) {
                    begins.add(from);
                }
                self.merge(hub, &declared);
                self.learn(from, report);
            }
            _ if !in_stream => {}
            Body::Update(report) => self.learn(from, report),
            Body::Declare { child, change } => self.declared[child].merge(hub, &change),
            Body::Grant { view, grant, token } => {
                self.token = self.token.max(token);
                self.accept(hub, from, &view, grant);
            }
            Body::Withdraw { view, child, number } => effects.push(self.withdraw(hub, from, view, child, number)),
            Body::Withdrawn { view, number } if view == self.view => self.acknowledged(hub, from, number),
            Body::Withdrawn { .. } => {}
        }
        begins
    }

    fn learn(&mut self, from: usize, report: Report) {
        self.reports[from] = report;
        self.token = report.claims.iter().flatten().map(|claim| claim.token).fold(self.token, u8::max);
        self.own_mut().pauses = self.own().pauses.max(report.pauses);
        self.drop_outdated_grants(from);
    }

    fn merge(&mut self, hub: &Hub, declared: &[Starts; CHILDREN]) {
        self.declared.iter_mut().zip(declared).for_each(|(mine, theirs)| mine.merge(hub, theirs));
    }

    fn lose(&mut self, hub: &Hub, node: usize) {
        self.doubt_claims_of(hub, node);
        self.peers[node] = 0;
        self.streams.remove(node);
        self.reports[node] = Report::default();
    }

    /// What other members see of this node.
    fn published(&self) -> Report {
        let claims = std::array::from_fn(|child| self.instances[child].published.or(self.own().claims[child]));
        Report { claims, ..*self.own() }
    }

    /// Orders the messages of a step: a listing, changes of the declared set, claims and mark, then grants and acknowledgements.
    fn send_changes(&mut self, begins: Nodes, before: &Report, effects: &mut Vec<Effect>) {
        if begins.len() > 0 {
            self.instances.iter_mut().for_each(|instance| instance.published = None);
        }
        let report = self.published();
        for to in 0..NODES {
            if begins.has(to) {
                self.streams.add(to);
                effects.push(Effect::Send { to, body: Body::Listing(report, self.declared) });
            } else if self.streams.has(to) && report != *before {
                effects.push(Effect::Send { to, body: Body::Update(report) });
            }
        }
        effects.sort_by_key(|effect| match effect {
            Effect::Send { body: Body::Listing(..), .. } => 0,
            Effect::Send { body: Body::Declare { .. }, .. } => 1,
            Effect::Send { body: Body::Update(_), .. } => 2,
            _ => 3,
        });
    }
}
