//! Hosts with incompatible encodings, as when an upgrade skips a version. The handshake keeps them apart, and the
//! decoder rejects any message that arrives anyway.

use process_hub_core::internals::decode;
use process_hub_core::wire::{ENCODING, VERSIONS};

use super::World;
use crate::base::HostId;
use crate::oracles::seen::Seen;

impl World {
    /// Sets a host's encoding. If that is a change, its running process crashes.
    pub(crate) fn set_encoding(&mut self, host: HostId, encoding: i8) {
        if self.hosts[host].encoding != encoding {
            self.crash(host, false);
            self.hosts[host].encoding = encoding;
            self.notify_oracles(&Seen::EncodingSet { host, encoding });
        }
    }

    /// The encoding of most hosts. All hosts use it once the faults are over.
    pub(crate) fn common_encoding(&self) -> i8 {
        let speakers = |encoding| self.hosts.iter().filter(|host| host.encoding == encoding).count();
        let encodings = self.hosts.iter().map(|host| host.encoding);
        encodings
            .max_by_key(|encoding| (speakers(*encoding), *encoding))
            .unwrap_or_default()
    }

    /// Whether the operator restarts a host after the faults, because it was forgotten, or its settings, child types or
    /// encoding differ.
    pub(crate) fn needs_restart(&self, host: HostId) -> bool {
        self.hosts[host].has_skewed_settings
            || self.is_forgotten(host)
            || self.is_retyped(host)
            || self.hosts[host].encoding != self.common_encoding()
    }

    /// If a host has another encoding than a frame to its earlier process, checks that its decoder rejects the frame.
    pub(super) fn check_foreign_frame(&mut self, host: HostId, encoding: i8, payload: &[u8]) {
        let newer = encoding.wrapping_sub(self.hosts[host].encoding);
        if newer == 0 {
            return;
        }

        self.count("frame_of_other_encoding");

        // Compute the version byte that the sender would write. Incompatible encodings are as many versions apart as a
        // build supports.
        let apart = i8::try_from(VERSIONS.len()).unwrap_or(i8::MAX);
        let first = ENCODING.wrapping_add_signed(newer.saturating_mul(apart));
        if decode(&[&[first], &payload[1..]].concat()).is_ok() {
            let text = format!("n{} takes a message in another encoding for one in its own", host + 1);
            self.observer.fail("CFG", self.now, text);
        }
    }
}
