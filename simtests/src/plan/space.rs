//! The one table from which every run is drawn. `docs/internals/protocol-simulation.md` explains it.
//!
//! Each row has a random stream of its own, so a new row or another weight changes no other draw.

use std::fmt;

use process_hub_core::hashing::stable_hash;

use crate::base::random::{Purpose, Random};
use crate::world::contract::Faults;

/// The strategies of each kind, with their weights. The first is the default.
pub(super) const STRATEGIES: [&[(&str, u64)]; 5] = [
    &[("consistent-hashing", 5), ("guided", 1), ("load-balancer", 2), ("own-distribution", 1)],
    &[("singularity", 5), ("active-active", 3), ("active-passive", 4), ("own-redundancy", 2)],
    &[
        ("cold-swap", 2),
        ("cold-handover", 5),
        ("hot-swap", 1),
        ("hot-handover", 12),
        ("autonomous", 1),
        ("own-migration", 1),
    ],
    &[("pubsub", 3), ("gossip", 2), ("own-sync", 1)],
    &[("divergence", 9), ("static-quorum", 4), ("dynamic-quorum", 2), ("majority-quorum", 10), ("own-rule", 2)],
];

/// The sections of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Group {
    Shape,
    Condition,
    Request,
    Fault,
    Mishap,
}

#[derive(Debug)]
pub(crate) struct Row {
    pub(crate) feature: Feature,
    pub(crate) name: &'static str,
    pub(crate) group: Group,
    /// The percentage of the seeds that have the feature.
    share: u64,
    /// The least and the greatest value. Each order of magnitude is equally likely.
    range: (u64, u64),
    /// The strictest contract that allows the feature.
    needs: Faults,
}

macro_rules! space {
    ($($group:ident { $($name:ident $share:literal % $low:literal to $high:literal $needs:ident $doc:literal)* })*) => {
        /// A dimension of the space.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub(crate) enum Feature { $($(#[doc = $doc] $name,)*)* }

        pub(crate) const ROWS: &[Row] = &[$($(Row {
            feature: Feature::$name,
            name: stringify!($name),
            group: Group::$group,
            share: $share,
            range: ($low, $high),
            needs: Faults::$needs,
        },)*)*];
    };
}

// Times are in milliseconds and rates in thousandths, unless a row names another unit.
space! {
    Shape {
        Planned        12%     1 to 1     Planned    "The contract allows only planned acts."
        Crashes        13%     1 to 1     Crashes    "The contract also allows broken connections, and one crash at a time."
        Remembered     35%     1 to 1     Remembered "The contract allows any fault that loses no knowledge."
        KeepsQuorum    65%     1 to 1     Remembered "The contract keeps the conditions of mutual exclusion."
        Calm            3%     1 to 1     Remembered "No fault and no mishap occurs."
        Variety       100%    16 to 127   Planned    "Scales the shares of the faults, in percent."
        Mishaps        65%    32 to 127   Planned    "Scales the shares of the mishaps, in percent."
        Conditions    100%   100 to 100   Planned    "Scales the shares of the conditions, in percent."
        Nodes         100%     3 to 5     Planned    "The number of nodes."
        TwoNodes        7%     2 to 2     Remembered "Replaces that number."
        ManyNodes       3%     6 to 13    Planned    "Replaces that number."
        Children      100%     2 to 31    Planned    "The number of children."
        ManyChildren    4%    64 to 400   Planned    "Replaces that number."
        Names          90%     1 to 1     Planned    "The children have other names than `c0`, `c1` and so on."
        Seconds       100%     8 to 24    Planned    "How long the faults last, unless the run is a chain."
        Chain          35%     2 to 4     Remembered "A chain of so many partitions."
        Numbered        0%     1 to 1     Remembered "The seed numbers a chain of up to three partitions."
        Defaults        6%     1 to 1     Planned    "The default strategies and timeouts."
        Chart          10%     1 to 1     Planned    "The settings of the Helm chart."
        UsualTimeouts  20%     1 to 1     Planned    "The default timeouts, under any strategies."
        Delay         100%   100 to 10000 Planned    "The longest delay of a link, in microseconds."
        RequestGap    100%    64 to 1023  Planned    "The mean time between two requests."
        FaultGap      100%   512 to 4095  Planned    "The mean time between two faults."
        Populated      90%     1 to 1     Planned    "All children are started once the nodes are up."
        EarlyFaults    20%     1 to 1     Planned    "Faults begin while the cluster forms."
        Aim            80%   128 to 600   Planned    "The rate of faults and requests that wait for a step of the protocol."
        Company        70%   256 to 900   Planned    "The rate of faults with requests around them."
        Relapse        60%   128 to 400   Crashes    "The rate of recoveries in which a second fault strikes."
        Flurry         60%    16 to 255   Planned    "The rate of requests that more requests for the same child follow."
        Storm          10%     4 to 20    Remembered "The rate of requests that come with up to 200 others."
        QuietPhases    50%     1 to 2     Planned    "Quiet phases during the faults. The first is at their end."
        NoRestarts      5%     1 to 1     Remembered "Crashed nodes stay down until the faults end."
        NoHeals         5%     1 to 1     Remembered "Cuts stay until the faults end."
        Permanent      35%     1 to 1     Any        "Some nodes never return."
        Shrinks        50%     1 to 1     Remembered "Before a chain, a node is forgotten. It returns in the first partition."
        Endless         0%     1 to 1     Remembered "The run ends with its faults, so only safety is checked."
        Insider         0%     1 to 1     Any        "One member forges messages."
        LongRest        3%     1 to 1     Planned    "The converged cluster must stay idle for a long time."
        CalmSpan      100%     1 to 1     Planned    "A busy child moves once the cluster has converged."
        Drilled        70%     1 to 1     Remembered "The run ends with a drill."
        CallbackOutage 45%     1 to 1     Planned    "A run without another drill ends with an outage of callbacks."
    }
    Condition {
        Disks          50%   128 to 4000  Planned    "Nodes have disks. The mean time between two saves."
        StaleDisks     40%     1 to 1     Planned    "A process does not save as it ends."
        SlowDisks      70%     1 to 4     Planned    "A save is written in parts of so many starts."
        Reconfigure    18%     1 to 1     Any        "All nodes restart once, with other strategies."
        TwoReleases    25%     1 to 1     Remembered "Some incarnations speak the previous release's protocol."
        SecondHub       6%     1 to 1     Remembered "Each node has a second hub."
        LateNodes      20%     1 to 2     Planned    "So many nodes boot in the middle of the run."
        SeedNodes      12%     1 to 2     Remembered "The nodes join through so many of them."
        Aliases        30%     1 to 1     Planned    "Nodes dial each other at other than the advertised addresses."
        Relays          7%     1 to 1     Remembered "Relays are timely, and one node keeps a single link for good."
        Drift          50%     1 to 1     Planned    "Clocks drift a little."
        WorstDrift     15%   200 to 10000 Planned    "`clock_drift_ppm`. Each clock is that much too slow or too fast."
        ClocksJump     15%     1 to 1     Remembered "Wall clocks are sometimes far ahead."
        LowerBoots     35%    64 to 600   Remembered "The rate of restarts with a lower boot."
        LongStalls     14%     1 to 1     Remembered "Stalls exceed `pause_bound`."
        LastingOrders  20%     1 to 1     Remembered "Cordons, drains and pauses outlast the faults."
        RareRepair     25% 10000 to 30000 Planned    "A long interval of anti-entropy, which then masks no lost update."
        SmallSlice     35%     1 to 15    Planned    "A step looks at so few children."
        SmallWindow    25%  4096 to 65535 Remembered "A small send window, in bytes."
        FrameGap       15%    10 to 2000  Remembered "The time between two frames of a link, in microseconds."
        Codec          20%     1 to 1     Planned    "Messages are compared with their decoded copies."
        Mailbox        50%     2 to 64    Planned    "The capacity of a mailbox."
        Bursts         50%     1 to 1     Planned    "Casts fill a mailbox just before its child moves."
        ReportsRoom    85%     1 to 1     Planned    "Drivers report the room in their mailboxes."
        ReportsWork    80%     1 to 1     Planned    "Such drivers also report slow snapshots, and the work that a leave cuts off."
        Traces         20%     1 to 1     Planned    "Messages carry traces."
        Parts          20%     1 to 1     Planned    "Large messages arrive in parts."
        Belongings     70%     1 to 1     Planned    "States travel with belongings."
        Watched        35%    30 to 500   Remembered "The rate of instances that callers watch."
    }
    Request {
        Start          95%     2 to 15    Planned    "Starts children. In this section and the next, the value is a weight."
        Stop           75%     1 to 7     Planned    "Stops children."
        Call           90%     4 to 31    Planned    "Calls a child."
        Cast           60%     1 to 7     Planned    "Casts to a child."
        LargeCall      20%     1 to 1     Planned    "Calls a child with up to the largest payload."
        GetOrStart     45%     1 to 3     Planned    "Callers race to get or start a child, and some cancel."
        Metadata       50%     1 to 7     Planned    "Callers change a child's metadata."
        Move           50%     2 to 15    Planned    "Moves a child."
        Cordon         25%     1 to 2     Planned    "Cordons a node, or undoes that."
        Drain          25%     1 to 2     Planned    "Drains a node, or undoes that."
        Pause          20%     1 to 2     Planned    "Pauses or resumes rebalancing."
        Weight         20%     1 to 2     Planned    "Changes a node's weight."
        Labels         15%     1 to 2     Planned    "Changes a node's labels."
        Query          20%     1 to 2     Planned    "Asks for an explanation or a plan."
    }
    Fault {
        Restart        40%     2 to 8     Planned    "Nodes leave with an ample deadline, and return."
        Settings       70%     2 to 15    Planned    "Shared settings change."
        Crash          80%     2 to 15    Crashes    "A process dies."
        PowerOff       40%     1 to 4     Crashes    "A machine vanishes with its sockets open."
        Disconnect     50%     1 to 8     Crashes    "A connection breaks."
        Midway         40%     1 to 8     Crashes    "A fault between two parts of a transfer or a save."
        Handover      100%     4 to 15    Crashes    "A child moves, and a fault takes the commit or a receipt."
        Leader        100%     2 to 8     Crashes    "The load balancer's leader crashes as a child is declared."
        Leave          60%     1 to 8     Remembered "A node leaves with any deadline, and may be killed or cut off meanwhile."
        Rolling        30%     1 to 4     Remembered "All nodes restart in turn."
        Blackout       30%     1 to 4     Remembered "All processes die."
        Stall          40%     1 to 4     Remembered "A process stands still."
        SlowNode       50%     1 to 4     Remembered "A host takes long for each input."
        Isolate        60%     2 to 8     Remembered "A node is cut off."
        Partition      50%     1 to 8     Remembered "The nodes split into two or three sides."
        CutLink        50%     1 to 8     Remembered "One link fails in one direction or both, or flaps."
        Mesh           30%     1 to 4     Remembered "The links form a bridge, a ring or a star, or fail one by one."
        Outage         50%     1 to 8     Remembered "A cut or a stall ends just before or after a timeout."
        Lease          40%     1 to 8     Remembered "A node is cut off, and stalls as its lease expires."
        Lag            40%     1 to 4     Remembered "Links slow down until a frame takes a timeout, and are then cut."
        Uneven         40%     1 to 4     Remembered "Each direction of each link gets its own delay."
        Congest        40%     1 to 4     Remembered "Mail overflows a send queue, and drains slowly."
        LookUps        30%     1 to 4     Remembered "A node restarts without its name server."
        Skew           40%     1 to 4     Remembered "A node restarts with other settings."
        Types          30%     1 to 4     Remembered "A node restarts, and cannot read some children's arguments."
        Encoding       30%     1 to 4     Remembered "Nodes restart with an incompatible encoding."
        Forget         40%     1 to 8     Remembered "An operator forgets a node, which returns later."
        Reset          30%     1 to 4     Remembered "An operator resets the cluster to its true size."
        Backup         40%     1 to 4     Remembered "A node restarts from a backup."
        StallDisk      40%     1 to 4     Remembered "A disk completes no write."
        Defer          25%     1 to 4     Remembered "Children defer their moves, and their node is drained."
    }
    Mishap {
        StartSlow      70%    16 to 900   Planned    "A start or a `begin_serving` is slow. In this section, the value is a rate."
        StartFails     50%     8 to 400   Remembered "A start fails."
        StartHangs     30%     4 to 100   Remembered "A start or a `begin_serving` takes seconds."
        ServingFails   70%    16 to 600   Remembered "The `begin_serving` of a successor or of a resumed instance fails."
        Fails          60%     8 to 600   Remembered "An instance fails."
        KeepsFailing   30%    30 to 600   Remembered "A child fails after nearly every start."
        Finishes       40%     4 to 200   Remembered "An instance ends normally."
        Idles          40%     4 to 200   Remembered "An instance becomes idle."
        StopHangs      60%    32 to 900   Remembered "An instance uses its whole stop timeout."
        CallFails      40%     4 to 100   Remembered "A child fails on a message."
        Altered        40%     8 to 500   Remembered "Alter handlers change a spec. Some return another child, and some handlers of starts and moves hang."
        HookAsks       30%     1 to 30    Remembered "A hook handler sends a request."
        ToldLate       40%     4 to 300   Remembered "The driver delays a child's events."
        StateBig       50%    16 to 200   Planned    "A state needs several chunks."
        StateSlow      70%    32 to 500   Remembered "A snapshot or an adoption is slow."
        StateRefused   60%    16 to 400   Remembered "A child refuses a snapshot or an adoption."
        StateHangs     50%    16 to 300   Remembered "A child never answers a snapshot or an adoption."
        DiskFails      40%   100 to 1000  Remembered "A disk is unreadable at a start. Writes fail too."
        RelayedTwice   60%    64 to 900   Remembered "A relayed frame arrives twice."
        RelayedLate    50%     4 to 300   Remembered "A relayed frame arrives late."
        AckLate        30%    10 to 900   Remembered "An acknowledgement is late."
        Corrupted      30%     1 to 7     Remembered "A frame has flipped bits."
        Misdelivered   30%     1 to 20    Remembered "A message also arrives in a wrong envelope."
        TimerTwice     40%     1 to 100   Planned    "A timer goes off twice."
    }
}

/// A value for each feature. Zero is off.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Point([u64; ROWS.len()]);

impl Point {
    /// Draws a seed's point. The words of `preset` override the draws: `Name` turns a feature on, `-Name` turns it off,
    /// and `Name=7` gives its value. The last word about a feature counts.
    pub(super) fn draw(seed: u64, preset: &str) -> Self {
        let mut point = Self([0; ROWS.len()]);
        for row in ROWS {
            let mut random = Random::keyed(seed, Purpose::Config, [stable_hash(row.name.as_bytes())]);
            let scale = match row.group {
                Group::Fault | Group::Mishap if point.has(Feature::Calm) => continue,
                _ if row.needs > point.faults() => continue,
                Group::Shape | Group::Request => 100,
                Group::Condition => point.get(Feature::Conditions),
                Group::Fault => point.get(Feature::Variety),
                Group::Mishap => point.get(Feature::Mishaps),
            };

            let value = random.log_between(row.range.0, row.range.1);
            let given = preset
                .split_whitespace()
                .rev()
                .find_map(|word| match word.split_once(row.name)? {
                    ("-", "") => Some(0),
                    ("", "") => Some(value),
                    ("", rest) => rest.strip_prefix('=')?.parse().ok(),
                    _ => None,
                });

            let is_on = random.between(1, 10_000) <= row.share * scale;
            point.set(row.feature, given.unwrap_or(if is_on { value } else { 0 }));
        }

        point
    }

    /// The faults that the run's contract allows.
    pub(super) fn faults(&self) -> Faults {
        use Feature::{Crashes, Planned, Remembered};
        let levels = [(Planned, Faults::Planned), (Crashes, Faults::Crashes), (Remembered, Faults::Remembered)];
        levels
            .into_iter()
            .find(|(feature, _)| self.has(*feature))
            .map_or(Faults::Any, |(_, faults)| faults)
    }

    pub(crate) fn get(&self, feature: Feature) -> u64 {
        self.0[feature as usize]
    }

    pub(crate) fn has(&self, feature: Feature) -> bool {
        self.get(feature) > 0
    }

    pub(super) fn size(&self, feature: Feature) -> Option<usize> {
        self.has(feature).then(|| self.get(feature) as usize)
    }

    /// The value in millionths.
    pub(crate) fn rate(&self, feature: Feature) -> u32 {
        u32::try_from(self.get(feature) * 1_000).unwrap_or(u32::MAX)
    }

    pub(super) fn set(&mut self, feature: Feature, value: u64) {
        self.0[feature as usize] = value;
    }

    /// Turns the features off, unless the run meets their precondition.
    pub(super) fn require(&mut self, is_met: bool, features: &[Feature]) {
        for feature in features.iter().filter(|_| !is_met) {
            self.set(*feature, 0);
        }
    }

    /// The rows that are on.
    pub(crate) fn rows(&self) -> impl Iterator<Item = &'static Row> + Clone {
        ROWS.iter().filter(|row| self.has(row.feature))
    }

    /// Picks one of the run's requests or faults. The values are the weights.
    pub(super) fn pick(&self, group: Group, random: &mut Random) -> Option<Feature> {
        random.weighted(
            self.rows()
                .filter(|row| row.group == group)
                .map(|row| (row.feature, self.get(row.feature))),
        )
    }
}

impl fmt::Display for Point {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.rows().try_for_each(|row| match row.range {
            (1, 1) => write!(f, " {}", row.name),
            _ => write!(f, " {}={}", row.name, self.get(row.feature)),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_preset_changes_only_its_features() {
        for seed in 0..100 {
            let mut expected = Point::draw(seed, "");
            expected.set(Feature::Nodes, 9);
            expected.set(Feature::Crash, 0);
            expected.set(Feature::Codec, 1);
            assert_eq!(Point::draw(seed, "Nodes=2 Nodes=9 -Crash Codec"), expected);
        }
    }
}
