//! What came last to the simulator, and is drawn after all else, from streams of its own.

use std::time::Duration;

use process_hub_core::config::Distribution;

use crate::focus::Focus;
use crate::plan::{Family, Plan, SECOND};
use crate::profile::Profile;
use crate::sim::random::{Random, Stream};
use crate::strategies::{self, Frame, Wanted};

/// The longest time from one comparison to the next, where that is long.
const SELDOM: Duration = Duration::from_secs(30);

/// What makes a hub and its links unlike others for a whole run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Rarer {
    /// How many bytes a member can be sent at one time, where that is little.
    pub(crate) window: Option<usize>,
    /// How many children one step looks at, where that is few.
    pub(crate) slice: Option<usize>,
    /// How many starts a part of what is saved has, where disks take time for each.
    pub(crate) part: Option<usize>,
    /// How long after another a frame comes on the same link, in microseconds.
    pub(crate) apart: u64,
    /// How many of the nodes, from the first on, all others look for; 0 where everybody looks for everybody.
    pub(crate) seeds: usize,
    /// How often what is on a disk cannot be read when a process starts, in millionths.
    pub(crate) disk_fails: u32,
    /// Whether wall clocks are far ahead now and then.
    pub(crate) clocks_jump: bool,
    /// Whether processes stand still for longer than a quorum allows for: two sides may serve then, and tokens tell which one counts.
    pub(crate) overlong: bool,
    /// Whether drains, cordons and pauses outlast the faults.
    pub(crate) steered: bool,
    /// Whether what members pass on for others comes in time, so that such others are judged as those with a link are.
    pub(crate) relays: bool,
    /// Whether some incarnations run the previous release.
    pub(crate) two_releases: bool,
}

/// How often a cluster with disks starts anew with other settings of the hub, in millionths; and where a seed dwells on disks.
const RECONFIGURED: u32 = 60_000;
const RECONFIGURED_DISKS: u32 = 300_000;

/// In few seeds members compare what they have a hundred times less often: nothing hides what was lost.
pub(crate) fn sync_interval(seed: u64, profile: Profile, usual: Duration) -> Duration {
    let mut random = Random::new(seed, Stream::SyncInterval);
    if profile.draws_strategies() && profile != Profile::Calm && random.chance(40_000) {
        (usual * 100).min(SELDOM)
    } else {
        usual
    }
}

impl Plan {
    /// Draws it.
    pub(crate) fn draw_rarer(&mut self, hell: bool) {
        let mut random = Random::new(self.world.seed, Stream::Delivery);
        let mut rate = |share: u32, low: u64, high: u64| {
            let (on, rate) = (random.chance(share), random.log_between(low, high));
            if on || hell { rate } else { 0 }
        };
        let small = |rate| u32::try_from(rate).unwrap_or(0);
        self.net.misdelivered = small(rate(300_000, 1_000, 20_000));
        self.net.acknowledged_late = small(rate(200_000, 10_000, 900_000));
        self.child_faults.hook_asks = small(rate(300_000, 1_000, 30_000));
        self.rarer.apart = rate(200_000, 10, 2_000);
        self.child_faults.told_late = small(rate(300_000, 3_000, 300_000));
        self.child_faults.state_stale = small(rate(500_000, 100_000, 1_000_000));
        self.child_faults.slow_states = small(rate(200_000, 30_000, 500_000));
        self.client.flurries = small(rate(500_000, 5_000, 300_000));
        self.rarer.window = random.chance(200_000).then(|| random.log_between(4 << 10, 64 << 10) as usize);
        if random.chance(250_000) && self.insider.is_none() {
            self.rarer.seeds = random.between(1, 2) as usize;
        }
        let mut random = Random::new(self.world.seed, Stream::Failures);
        let mut rate = |share: u32, low: u64, high: u64| {
            let (on, rate) = (random.chance(share), random.log_between(low, high));
            u32::try_from(if on || hell { rate } else { 0 }).unwrap_or(0)
        };
        self.rarer.disk_fails = rate(300_000, 100_000, 1_000_000);
        self.child_faults.altered_badly = rate(500_000, 100_000, 500_000);
        self.child_faults.start_hangs = rate(300_000, 1_000, 100_000);
        self.rarer.clocks_jump = random.chance(200_000);
        if random.chance(60_000) {
            // Hardly a link lasts: what is left of such a run is long.
            self.net.corrupted *= 10;
        }
        // And nodes of different versions.
        let mut random = Random::new(self.world.seed, Stream::Versions);
        let (on, every) = (random.chance(200_000), random.log_between(SECOND, 30 * SECOND));
        if on || hell {
            self.families.insert(Family::Version, every);
        }
        // And nodes that come back to what they have begun after a few children.
        let mut random = Random::new(self.world.seed, Stream::Slices);
        self.rarer.slice = random.chance(200_000).then(|| random.log_between(1, 16) as usize);
        if self.rarer.slice.is_some() && random.chance(100_000) {
            // Among so many the few that a step may look at are few indeed.
            self.children = self.children.max(random.log_between(300, 600) as usize);
            self.client.batch = self.children / 2;
        }
    }

    /// In some seeds processes stand still for so long that others take over what they run.
    pub(crate) fn draw_overlong(&mut self, seconds: Option<u64>) {
        let mut random = Random::new(self.world.seed, Stream::Overlong);
        if self.world.bounds.mutex && !self.calm && random.chance(100_000) {
            self.rarer.overlong = true;
            // Beside much else there would hardly be a quorum.
            self.families = [(Family::Pause, random.log_between(5 * SECOND, 15 * SECOND))].into();
            if seconds.is_none() {
                self.faults_until = random.log_between(20 * SECOND, 60 * SECOND);
            }
        }
    }

    /// In some seeds operators have yet to undo what they did when the faults end: rather where they are at work anyway. And a load
    /// balancer's leader is lost now and then.
    pub(crate) fn draw_last(&mut self) {
        let mut random = Random::new(self.world.seed, Stream::LastingSteering);
        let share = if self.client.steering > 0 { 300_000 } else { 60_000 };
        self.rarer.steered = self.converges && self.insider.is_none() && random.chance(share);
        let is_balanced = matches!(self.world.hub.distribution, Distribution::CentralizedLoadBalancer(_));
        if is_balanced && !self.calm && !self.rarer.overlong && random.coin() {
            self.families.insert(Family::Leader, random.log_between(2 * SECOND, 20 * SECOND));
        }
    }

    /// Half of the seeds have two releases, and half have nodes with other types of children for a while. Seeds that keep to few
    /// faults on purpose have no such nodes, so the others have them more often.
    pub(crate) fn draw_releases(&mut self) {
        let mut random = Random::new(self.world.seed, Stream::Releases);
        self.rarer.two_releases = random.coin();
        let keeps_to_few = self.calm || self.rarer.overlong || self.families.len() < 3;
        if !keeps_to_few && random.chance(670_000) {
            self.families.insert(Family::Types, random.log_between(3 * SECOND, 20 * SECOND));
        }
    }

    /// In half of the seeds the shared settings change while the hub runs.
    pub(crate) fn draw_settings(&mut self) {
        let mut random = Random::new(self.world.seed, Stream::SettingChanges);
        let is_free = self.hub_before.is_none() && !self.neighbour && !self.calm;
        if is_free && random.chance(640_000) {
            self.families.insert(Family::Settings, random.log_between(SECOND, 15 * SECOND));
        }
    }

    /// In few seeds all nodes go down, and start with other strategies: what is on the disks was written by a hub unlike theirs.
    /// Children stay placed by the same rule, since callers map them or do not.
    pub(crate) fn draw_hub_before(&mut self, profile: Profile) {
        let mut random = Random::new(self.world.seed, Stream::HubBefore);
        let share = if self.focus == Some(Focus::Disks) { RECONFIGURED_DISKS } else { RECONFIGURED };
        if !self.disks || !profile.draws_strategies() || !random.chance(share) {
            return;
        }
        let (hub, mut wanted) = (&self.world.hub, Wanted::default());
        let frame = Frame { nodes: self.world.nodes.len(), sync_interval: hub.synchronization.sync_interval() };
        let mut before = hub.clone();
        let placed = strategies::want(&mut wanted, self.strategies[0]);
        if placed.and_then(|()| strategies::draw(&mut before, random.any(), &wanted, frame)).is_ok() {
            self.hub_before = Some(before).filter(|_| hub.distribution != Distribution::Guided);
        }
    }
}
