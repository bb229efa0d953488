//! Divides a busy driver's steps between membership's gossip and the backlog. Slow nodes cause gossip, which must not
//! crowd out the work that ends their slowness. Leases and signs of life go ahead of both.

use core::time::Duration;

use crate::Time;
use crate::driver::Packet;
use crate::protocol::Message;

/// By how many steps gossip may lead the backlog. A calm node never reaches this.
const MAX_LEAD: u32 = 32;
/// Gossip that has waited this long in all gets a new lead, since a step of the backlog can cost far more than a probe.
const MAX_PAUSE: Duration = Duration::from_millis(100);

/// Decides whether gossip may overtake the backlog. A driver whose backlog is empty starts again from the default.
#[derive(Clone, Copy, Debug, Default)]
pub struct GossipShare {
    lead: u32,
    refused_at: Option<Time>,
    waited: Duration,
}

impl GossipShare {
    /// Whether an urgent packet is gossip or a probe, and so needs [`GossipShare::admit`].
    #[must_use]
    pub fn covers(packet: &Packet) -> bool {
        matches!(packet.0, Message::Swim(_))
    }

    /// Whether one such packet may go next. If so, counts its step.
    pub fn admit(&mut self, now: Time) -> bool {
        self.waited += self.refused_at.take().map_or(Duration::ZERO, |at| now.since(at));
        if self.waited >= MAX_PAUSE {
            *self = Self::default();
        }
        if self.lead == MAX_LEAD {
            self.refused_at = Some(now);
            return false;
        }
        self.lead += 1;
        true
    }

    /// Counts a step of the backlog.
    #[inline]
    pub fn note_backlog_step(&mut self) {
        self.lead = self.lead.saturating_sub(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn after_its_lead_gossip_waits_for_a_step_or_a_pause() {
        let admitted = |share: &mut GossipShare, at| (0..100).filter(|_| share.admit(Time::from_millis(at))).count();
        let mut share = GossipShare::default();
        assert_eq!(admitted(&mut share, 0), 32);
        share.note_backlog_step();
        assert_eq!([1, 99, 100].map(|at| admitted(&mut share, at)), [1, 0, 32]);
    }

    #[test]
    fn slow_gossip_earns_no_new_lead() {
        let mut share = GossipShare::default();
        assert_eq!((0..100).take_while(|step| share.admit(Time::from_millis(step * 200))).count(), 32);
    }
}
