//! A hub without a driver, for unit tests of instances and other parts that need a hub.

#[path = "../../../tests/support/mod.rs"]
pub(crate) mod support;

use std::sync::Arc;
use std::task::Waker;

use process_hub_core::config::HubConfig;
use process_hub_core::driver::{ChildEvent, StopReason};
use process_hub_core::id::{HubId, NodeId};
use process_hub_core::spec::{ChildSpec, Role};
use tokio::sync::{broadcast, mpsc};

pub(crate) use self::support::TestRuntime;
use super::{member, node_without_driver, token};
use crate::child::kinds::Kinds;
use crate::child::spec::SpecExt;
use crate::child::{Child, StartCause};
use crate::instance::Job;
use crate::instance::mailbox::{Envelope, Mailbox};
use crate::observe::timing::Timing;
use crate::runtime::Runtime;
use crate::runtime::watch;
use crate::shared::hooks::Hooks;
use crate::shared::view::ReadView;
use crate::shared::{ChildReport, Command, Hub, HubShared, Report};

/// A hub on node `n1` (incarnation 1), with the receiving ends of the channels that its driver would read.
pub(crate) struct DriverlessHub {
    pub(crate) hub: Hub,
    pub(crate) reports: mpsc::UnboundedReceiver<ChildReport>,
    _commands: mpsc::Receiver<Command>,
}

impl DriverlessHub {
    pub(crate) fn new() -> Self {
        let (node, from_handles, from_children) = node_without_driver(TestRuntime::current(), 4);
        let hub = Hub(Arc::new(HubShared {
            #[cfg(feature = "streams")]
            streams: crate::streams::Streams::new(&Default::default()),
            config: HubConfig::new(HubId::new("hub").unwrap()),
            view: ReadView::new(7, node.member.clone()),
            node,
            kinds: Kinds::default(),
            routes: crate::instance::direct::Routes::new(7),
            awake: Default::default(),
            lease_end: Default::default(),
            change_round: Default::default(),
            remote: crate::instance::direct::remote::Remote::new(7),
            owed: Default::default(),
            watchdog: Default::default(),
            unapplied_endings: Arc::default(),
            allows_direct: true,
            on_blocked: Default::default(),
            takeover_delays: Default::default(),
            health: Default::default(),
            startup_nodes: 1,
            resources: Default::default(),
            obstacles: Default::default(),
            extensions: Vec::new(),
            stateless_kinds: Vec::new(),
            warned: Default::default(),
            placement_changed: watch::Sender::new(()),
            services: Default::default(),
            events: broadcast::channel(8).0,
            hooks: Hooks::default(),
            distributor: None,
            timing: Timing::new(&NodeId::new("n1").unwrap(), &HubId::new("hub").unwrap(), &Default::default()),
            phase: watch::Sender::new(None),
            readiness: watch::Sender::new(Err(process_hub_core::status::NotReady::Joining)),
            awaits_starts_until: Default::default(),
        }));

        Self { hub, reports: from_children, _commands: from_handles }
    }

    /// Runs an instance of `C` and returns its mailbox.
    pub(crate) fn run<C: Child>(&self, sequence: u64, args: C::Args) -> Arc<Mailbox> {
        self.run_instance::<C>(sequence, args, false)
    }

    /// Runs a standby instance of `C` and returns its mailbox.
    pub(crate) fn run_standby<C: Child>(&self, sequence: u64, args: C::Args) -> Arc<Mailbox> {
        self.run_instance::<C>(sequence, args, true)
    }

    fn run_instance<C: Child>(&self, sequence: u64, args: C::Args, standby: bool) -> Arc<Mailbox> {
        let spec = Arc::new(ChildSpec::of::<C>("c1", args).unwrap());
        let mailbox = Arc::new(Mailbox::default());
        let hub = self.hub.clone();
        let token = token(1);
        let job = Job {
            hub,
            spec,
            sequence,
            token,
            role: Role::Active,
            mailbox: mailbox.clone(),
            standby,
            cause: StartCause::New,
        };

        TestRuntime::current().spawn(crate::instance::run::<C>(job));
        mailbox
    }

    /// The size in bytes of the task and the mailbox of an instance of `C`.
    pub(crate) fn size<C: Child>(&self, args: C::Args) -> usize {
        let spec = Arc::new(ChildSpec::of::<C>("c1", args).unwrap());
        let hub = self.hub.clone();
        let job = Job {
            hub,
            spec,
            sequence: 1,
            token: token(1),
            role: Role::Active,
            mailbox: Arc::new(Mailbox::default()),
            standby: false,
            cause: StartCause::New,
        };

        size_of_val(&crate::instance::run::<C>(job)) + size_of::<Mailbox>()
    }

    /// Waits for the next report from an instance, which must be an event.
    pub(crate) async fn event(&mut self) -> ChildEvent {
        loop {
            match self.reports.recv().await.unwrap().report {
                Report::Event(ChildEvent::ServingBegun { result: Ok(()) } | ChildEvent::Working { .. }) => {}
                Report::Event(event) => return event,
                other => panic!("{other:?}"),
            }
        }
    }

    /// Puts a call of `message` with this call number into a mailbox.
    pub(crate) fn call<C: Child>(&self, mailbox: &Mailbox, number: u64, message: &C::Message) {
        let call = Some(process_hub_core::driver::CallKey { caller: member("n1", 1), number });
        let payload = crate::child::codec::encode_state(message, crate::Encoding::default()).unwrap();
        mailbox
            .push(Envelope { payload, call, window: None, trace: None, shortcut: None }, 100)
            .unwrap()
            .into_iter()
            .for_each(Waker::wake);
    }
}

/// Stops an instance, as a user's stop request would.
pub(crate) fn stop(mailbox: &Mailbox) {
    mailbox.stop(StopReason::Stopped).into_iter().for_each(Waker::wake);
}
