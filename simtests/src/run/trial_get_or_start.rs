//! Checks that on a cluster without faults, concurrent get-or-start requests all succeed, and one of them starts the
//! child.

use process_hub_core::config::Distribution;
use process_hub_core::driver::Reply;
use process_hub_core::request::GetOrStartOutcome::{Found, Started};

use super::Run;
use super::trial::TRIAL_TIMEOUT;
use crate::base::names::child_id;
use crate::base::{HostId, micros};
use crate::oracles::seen::Seen;
use crate::world::act::{Act, Declared, Restarts};

/// A trial numbers its get-or-start requests from this value on. The random callers' numbers never get this high.
const FIRST_REQUEST: u64 = 1 << 32;

impl Run {
    /// Has all hosts of `survivors` ask at once for a child that `host` has just stopped, and then stops it again.
    pub(super) fn race_get_or_starts(&mut self, survivors: &[HostId], host: HostId, child: usize) {
        // Skip `Guided` distribution: there each start must name the child's nodes, which get-or-start cannot do.
        if self.is_over() || self.world.hub_in_effect().distribution == Distribution::Guided {
            return;
        }

        self.world.count("trial_getters");
        let mut asked = Vec::new();
        for &host in survivors {
            let version = FIRST_REQUEST + (self.trial_starts * 100 + host) as u64;
            let declared = Declared { child, version, restart: Restarts::Permanent, tagged: false };
            let act = Act::GetOrStart { host, declared, other_kind: false, timeout: micros(TRIAL_TIMEOUT) };
            asked.extend(
                act.request(&self.world)
                    .map(|(_, request)| (host, self.world.request(host, request))),
            );
        }

        // Allow twice the usual time: forwarding the start and waiting for the child to appear in the registry take as
        // long as a second request.
        let description = "a get-or-start on each node";
        let within = 2 * self.bounds().answers;
        self.expect_within(host, description, within, |run| {
            let open = asked.iter().find(|key| !run.world.replies.contains_key(*key));
            open.map(|(host, _)| format!("it is not answered on n{}", host + 1))
        });

        if self.is_over() {
            return;
        }

        let replies: Vec<_> = asked.iter().filter_map(|key| self.world.replies.remove(key)).collect();
        let count = |outcome| {
            replies
                .iter()
                .filter(|reply| matches!(reply, Reply::GetOrStart(Ok(got)) if *got == outcome))
                .count()
        };

        if (count(Started), count(Found)) != (1, survivors.len() - 1) {
            self.world.notify_oracles(&Seen::TrialRequest {
                host,
                description,
                problem: Some(&format!("answered with {replies:?}")),
            });
        }
        self.stop_promptly(host, child_id(child));
    }
}
