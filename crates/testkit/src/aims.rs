//! Aims planned faults at what the children are doing just then.

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::task::{Poll, Waker};
use std::time::Duration;

use process_hub_typed::__private::layer::Topic;
use process_hub_typed::{ChildId, HubId};

use crate::cluster::Cluster;
use crate::faults::{Fault, PlannedFault};
use crate::notes::Owner;
use crate::world::{World, lock};

/// How long a fault waits for a child to begin the chosen activity.
const MAX_WAIT: Duration = Duration::from_secs(1);
/// How long the briefest activity counts. The scenario's task may run one tick of the simulator later.
const MIN_SPAN: Duration = Duration::from_millis(2);

/// Something that a fault of a child, or of its node, can disturb.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Activity {
    /// The child has a pending timer.
    Timer,
    /// The child is watched.
    Watch,
    /// The child subscribes, or has a subscriber.
    Subscription,
    /// The child has just published an event.
    Event,
    /// The child has just sent a message to another child, or is the receiver.
    Message,
    /// The child has just begun a task.
    Task,
}

impl Activity {
    fn attracts(self, family: Fault) -> bool {
        use Fault::*;

        match family {
            Clock => self == Self::Timer,
            Crash | Restart | Pause => true,
            _ if self == Self::Task => false,
            NodeLoss | Partition | Loss | InstanceFailure => true,
            Migration | AbortedMove | Drain | Settings | Upgrade => true,
            _ => false,
        }
    }
}

#[derive(Default)]
pub(crate) struct Activities {
    /// For each activity that the run has had, the children that take part, and until when.
    children: BTreeMap<Activity, BTreeMap<(HubId, ChildId), Duration>>,
    /// The children that watch each child.
    watchers: BTreeMap<(HubId, ChildId), BTreeSet<Owner>>,
    /// The task in which faults wait for an activity.
    waker: Option<Waker>,
}

impl Activities {
    fn end_watch(&mut self, watcher: &Owner, watched: (HubId, ChildId)) {
        let Some(watchers) = self.watchers.get_mut(&watched) else { return };
        watchers.remove(watcher);
        if watchers.is_empty() {
            self.children.entry(Activity::Watch).or_default().remove(&watched);
        }
    }
}

impl World {
    pub(crate) fn note_activity(&self, activity: Activity, hub: &HubId, child: &ChildId, span: Duration) {
        let mut activities = lock(&self.activities);
        let until = activities
            .children
            .entry(activity)
            .or_default()
            .entry((hub.clone(), child.clone()))
            .or_default();
        *until = self.now().saturating_add(span.max(MIN_SPAN)).max(*until);

        if let Some(waker) = activities.waker.take() {
            waker.wake();
        }
    }

    /// A cancelled timer or subscription still counts. That only wastes an aim.
    pub(crate) fn note_act(&self, owner: &Owner, topic: Topic<'_>) {
        let (own_hub, own_id) = &**owner;
        match topic {
            Topic::Timer(span) => self.note_activity(Activity::Timer, own_hub, own_id, span),
            Topic::Watch(hub, child) => {
                let key = (hub.clone(), child.clone());
                lock(&self.activities).watchers.entry(key).or_default().insert(owner.clone());
                self.note_activity(Activity::Watch, hub, child, Duration::MAX);
            }
            Topic::WatchEnd(hub, child) => lock(&self.activities).end_watch(owner, (hub.clone(), child.clone())),
            Topic::Subscription(hub, child) => {
                self.note_activity(Activity::Subscription, hub, child, Duration::MAX);
                self.note_activity(Activity::Subscription, own_hub, own_id, Duration::MAX);
            }
            _ => {}
        }
    }
}

impl Cluster {
    /// Chooses an activity for half of the faults, and waits for a child that takes part. Returns that child with its
    /// machine. A rare activity is chosen as often as a frequent one.
    pub(crate) async fn aim(&self, fault: PlannedFault) -> Option<(usize, (HubId, ChildId))> {
        // A jump of the wall clock is of little use elsewhere.
        let is_aimed = fault.family == Fault::Clock || fault.choose("aim").is_multiple_of(2);
        if !is_aimed || !self.plan.follows_marks {
            return None;
        }

        let world = &self.world;
        let known = Vec::from_iter(lock(&world.activities).children.keys().copied());
        let suitable = known.into_iter().filter(|activity| activity.attracts(fault.family));
        let activity = suitable.min_by_key(|activity| fault.choose(format_args!("{activity:?}")))?;

        let latest = (world.now() + MAX_WAIT).min(self.began_at() + self.plan.window.end);
        let mut expired = world.platform.sleep_until(latest);
        poll_fn(|cx| match self.find_target(activity, &fault) {
            Some(target) => Poll::Ready(Some(target)),
            None => {
                lock(&world.activities).waker = Some(cx.waker().clone());
                expired.as_mut().poll(cx).map(|()| None)
            }
        })
        .await
    }

    fn find_target(&self, activity: Activity, fault: &PlannedFault) -> Option<(usize, (HubId, ChildId))> {
        let now = self.world.now();
        let mut activities = lock(&self.world.activities);
        let children = activities.children.get_mut(&activity)?;
        children.retain(|_, until| *until >= now);

        let spared = self.plan.spares(fault.family).then_some(self.plan.spared_machine);
        let mut history = lock(&self.world.history);
        let located = children.keys().filter_map(|key @ (hub, child)| {
            let machine = history.hub_history(hub)?.host_of(child)?;
            (machine < self.world.founders && Some(machine) != spared).then(|| (machine, key.clone()))
        });
        located.min_by_key(|(_, (_, child))| fault.choose(child))
    }
}
