//! Hosts whose encodings are too far apart, as when an upgrade skips a version: the handshake keeps them apart, and what
//! reaches one of them all the same is refused by the decoder.

use process_hub_core::wire::ENCODING;

use super::World;
use super::net::Letter;
use crate::base::HostId;
use crate::oracles::seen::Seen;

impl World {
    /// From its next life on a host speaks this encoding. Whoever runs there and speaks another one ends.
    pub(crate) fn speak(&mut self, host: HostId, encoding: i8) {
        if self.hosts[host].encoding != encoding {
            self.crash(host, false);
            self.hosts[host].encoding = encoding;
            self.tell(&Seen::Speaks { host, encoding });
        }
    }

    /// What most hosts speak, and all do once the faults are over.
    pub(crate) fn common_encoding(&self) -> i8 {
        let speakers = |encoding| self.hosts.iter().filter(|host| host.encoding == encoding).count();
        let encodings = self.hosts.iter().map(|host| host.encoding);
        encodings.max_by_key(|encoding| (speakers(*encoding), *encoding)).unwrap_or_default()
    }

    /// Whether a host starts anew when the faults end: its hub has other settings or types, or it speaks what most do not.
    pub(crate) fn is_odd(&self, host: HostId) -> bool {
        self.hosts[host].skewed
            || self.is_held_back(host)
            || self.is_retyped(host)
            || self.hosts[host].encoding != self.common_encoding()
    }

    /// Whether a host speaks the encoding that a message was written in. If not, its decoder has to refuse it.
    pub(super) fn reads(&mut self, host: HostId, letter: &Letter) -> bool {
        let newer = letter.encoding.wrapping_sub(self.hosts[host].encoding);
        if newer == 0 {
            return true;
        }
        self.count("frame_of_other_encoding");
        // Neighbouring protocol versions read each other, so each step is two of them.
        let first = ENCODING.wrapping_add_signed(newer.saturating_mul(2));
        if super::codec::changed(&letter.message, |bytes| bytes[0] = first).is_ok() {
            let text = format!("n{} takes a message in another encoding for one in its own", host + 1);
            self.watch.fail("CFG", self.now, text);
        }
        false
    }
}
