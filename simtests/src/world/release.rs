//! Simulates two releases in one cluster: some nodes use the previous protocol version, or have child types that
//! cannot read some children's arguments.

use process_hub_core::config::HubOptions;
use process_hub_core::hashing::stable_hash;
use process_hub_core::id::ChildId;
use process_hub_core::internals::{Message, encode_in};
use process_hub_core::wire::{PROTOCOL, VERSIONS};

use super::World;
use super::host::Arrival;
use super::mail::MailDefect;
use super::net::SocketId;
use crate::base::HostId;
use crate::base::random::{Purpose, Random};
use crate::oracles::ledger;

/// The length of a period in which all restarted nodes get the same release, in microseconds. It is about as long as a
/// rolling restart takes.
const RELEASE_PERIOD: u64 = 12_000_000;

impl World {
    /// Chooses the protocol version of a node that has just booted, and returns the options for its hubs. On its first
    /// boot each node gets a random version. A restarted node gets the release that is currently being deployed, which
    /// may be newer or older than its previous one.
    pub(super) fn install_release(&mut self, host: HostId) -> HubOptions {
        let former = self.hosts[host].protocols.last().copied();
        let key = if former.is_some() {
            [u64::MAX, self.now / RELEASE_PERIOD]
        } else {
            [u64::MAX - 1, host as u64]
        };
        let mut random = Random::keyed(self.config.seed, Purpose::Nodes, key);
        let is_previous = self.two_releases && random.coin();
        let protocol = if is_previous { *VERSIONS.start() } else { PROTOCOL };

        self.hosts[host].protocols.push(protocol);
        match former {
            Some(former) if former < protocol => self.count("release_rolled_forward"),
            Some(former) if former > protocol => self.count("release_rolled_back"),
            _ => {}
        }

        let mut options = HubOptions::default();
        options.max_protocol = protocol;
        options.reports_room = self.mail.setup.reports_room && !self.mail.has(MailDefect::PourIntoMailbox);
        options.accounting.answers_abandon = self.mail.setup.reports_work;
        self.breakages.configure(&mut options);
        self.install_deployed_release(host, &mut options);
        options
    }

    /// The highest protocol version of a host's latest incarnation.
    pub(crate) fn protocol(&self, host: HostId) -> u16 {
        self.hosts[host].protocols.last().copied().unwrap_or(PROTOCOL)
    }

    /// Checks that a link of an older version can carry a message. `Links` would only log the failure.
    pub(super) fn check_version(&mut self, id: SocketId, message: &Message) {
        let Some(version) = self.net.version_of(id).filter(|version| *version < PROTOCOL) else { return };
        self.count("frame_of_previous_version");

        let written = encode_in(version, message, &mut Vec::with_capacity(256));
        // The error is a violation only if the run has no malicious member, because such a member may claim to support
        // any version.
        if let (Err(error), None) = (written, self.insider) {
            self.observer
                .fail("CFG", self.now, format!("a link of version {version} is given {message:?}: {error}"));
        }
    }

    /// Checks that a hub knows the version of each member of its view, and uses the lowest.
    pub(super) fn check_protocols(&mut self, host: HostId) {
        let Some(hub) = self.hub(host).filter(|_| self.two_releases && self.insider.is_none()) else { return };
        let known = hub.protocols();
        let used = hub.protocol();
        let is_wrong = hub.view().into_iter().any(|member| {
            let other = self
                .host_named(&member.node)
                .filter(|other| self.member(*other).as_ref() == Some(&member));
            let spoken = other.and_then(|other| self.hosts[other].protocols.last());
            spoken.is_some_and(|spoken| known.get(&member.node) != Some(spoken))
        });

        if is_wrong || known.values().min() != Some(&used) {
            let text = format!("n{} uses protocol {used}, and takes its members to speak {known:?}", host + 1);
            self.observer.fail("CFG", self.now, text);
        }
    }

    /// Crashes a host and restarts it with child types that cannot read the arguments of half of the children.
    pub(crate) fn retype(&mut self, host: HostId) {
        self.count("other_types");
        self.crash(host, false);
        let next = self.hosts[host].incarnation + 1;
        self.hosts[host].retyped = Some((next, Default::default()));
        self.boot(host, false);
    }

    /// Whether a host's current incarnation was started by [`Self::retype`].
    pub(crate) fn is_retyped(&self, host: HostId) -> bool {
        self.hosts[host]
            .retyped
            .as_ref()
            .is_some_and(|(incarnation, _)| *incarnation == self.hosts[host].incarnation)
    }

    pub(super) fn cannot_read(&self, host: HostId, child: &ChildId) -> bool {
        self.is_retyped(host) && stable_hash(child.as_str().as_bytes()) >> 40 & 1 == 0
    }

    /// Simulates the driver's check of a child's spec after its registry entry has changed. If the host cannot read the
    /// spec, notifies the node, once for each start of the child.
    pub(super) fn check_spec(&mut self, host: HostId, child: &ChildId) {
        if self.finds_unreadable(host, child) {
            return self.defer_arrival(host, Arrival::Unreadable { id: child.clone() });
        }

        let hub = self.hub(host).filter(|_| self.cannot_read(host, child));
        let Some(start) = hub
            .and_then(|hub| hub.registry().lookup(child)?.spec)
            .map(|spec| ledger::version(&spec))
        else {
            return;
        };

        let checked = self.hosts[host]
            .retyped
            .as_mut()
            .map(|(_, checked)| checked.insert(child.clone(), start));
        if checked == Some(Some(start)) {
            return;
        }

        self.count("spec_unreadable");
        self.defer_arrival(host, Arrival::Unreadable { id: child.clone() });
    }
}
