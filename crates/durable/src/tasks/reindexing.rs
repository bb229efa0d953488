//! Reindexes a kind once all nodes that host it have the same version of its index, and reports the progress.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.
//! Each `Finding` comment generates a row of `docs/reference/findings.md`: see `cli/tests/guide/reference.rs`.

use std::time::Duration;

use process_hub_typed::__private::layer::{Symptom, decode};
use process_hub_typed::core::Time;
use process_hub_typed::{ChildId, NodeId, Runtime};

use super::DurableLayer;
use super::keeper::label;
use crate::error::DurableError;
use crate::handle::DurableHub;
use crate::index::Search;
use crate::machine::{Control, PROBE_EVERY};
use crate::record::encode_value;

/// The service that takes a kind's name, and replies with the node's version of its index.
const SERVICE: &str = "durable.index";
const LOOK_EVERY: Duration = Duration::from_secs(5);
/// After this long, every node that reaches the store has probed it, and so has had the chance of a veto.
const VETO_WITHIN: Duration = PROBE_EVERY.saturating_add(Duration::from_secs(2));
/// A pass reads all records, so one that leaves children outdated is not repeated for this long.
const RETRY_AFTER: Duration = Duration::from_secs(600);
/// Longer than the pause and the questions between two reports.
const REPORT_LASTS: Duration = Duration::from_secs(15);

/// The progress of one pass over a kind's children. It outlasts errors.
#[derive(Default)]
struct Pass {
    after: Option<ChildId>,
    written: usize,
    failed: usize,
    example: Option<(ChildId, String)>,
}

impl Pass {
    /// Why children remain outdated after this pass.
    fn problem(self) -> Option<String> {
        let Self { written, failed, example, .. } = self;
        let failure = example.map(|(id, problem)| format!("{failed} cannot be indexed, such as `{id}`: {problem}"));
        failure.or_else(|| (written == 0).then(|| "a reindex has found none of them".to_owned()))
    }
}

/// The pause after a pass that began `rested` after the last one. It grows while passes follow each other, as after
/// errors, or when the sides of a partition undo each other's work before the mark allows a veto.
fn next_pause(last: Duration, rested: Duration) -> Duration {
    if rested > 2 * RETRY_AFTER {
        LOOK_EVERY
    } else {
        last.saturating_mul(2).clamp(LOOK_EVERY, RETRY_AFTER)
    }
}

pub(super) fn keep_indexes(node: &DurableLayer) {
    node.layer.serve(SERVICE, |layer, name, responder| {
        let version = |node: DurableLayer| {
            node.state
                .config
                .kinds
                .iter()
                .find(|kind| name == kind.name)
                .map(|kind| kind.index_version)
        };
        responder.send(encode_value(&DurableLayer::of(layer).and_then(version).unwrap_or(0)));
    });

    let indexed_kinds = node
        .state
        .config
        .kinds
        .iter()
        .enumerate()
        .filter(|(_, it)| it.index_version > 0);
    for (kind, config) in indexed_kinds {
        node.layer
            .spawn(Reindexer { node: node.clone(), kind, name: config.name, version: config.index_version }.run());
    }
}

/// The task that keeps the index of one kind at this node's version.
struct Reindexer {
    node: DurableLayer,
    kind: usize,
    name: &'static str,
    version: u32,
}

impl Reindexer {
    async fn run(self) {
        let hub = self.node.layer.hub();
        let name = self.name;
        let any = Search::equal("_", 0).partial();
        let mut failure: Option<(Time, String)> = None;
        let mut pass = Pass::default();
        let mut ended = self.node.layer.now();
        let mut pause = Duration::ZERO;
        while hub.joined().await.is_ok() && hub.is_alive() {
            self.node.sleep(LOOK_EVERY).await;
            let Ok(page) = hub.durables().search(name, &any).await else { continue };
            failure.take_if(|(until, _)| !page.is_partial || *until <= self.node.layer.now());

            match &failure {
                _ if !page.is_partial => pass = Pass::default(),
                _ if !self.node.state.kinds[self.kind].reindexes() => self.report_outdated("`AUTO_REINDEX` is off"),
                Some((_, problem)) => self.report_outdated(problem),
                None if self.node.layer.now() < ended + pause => self.report_progress("pauses between two passes"),
                None => {
                    let rested = self.node.layer.now().since(ended);
                    let Some(result) = self.reindex_all(&mut pass).await else { continue };
                    ended = self.node.layer.now();
                    pause = next_pause(pause, rested);
                    failure = match result {
                        Ok(finished) => finished.problem().map(|problem| (ended + RETRY_AFTER, problem)),
                        Err(error) => Some((ended + pause, error.to_string())),
                    };
                }
            }
        }
    }

    /// Goes on with a pass until its end or an error. `None` once that is no longer this node's job.
    async fn reindex_all(&self, pass: &mut Pass) -> Option<Result<Pass, DurableError>> {
        let hub = self.node.layer.hub();
        let name = self.name;
        while self.leads_reindex().await && self.is_unopposed().await {
            let step = match hub.durables().reindex(name, pass.after.as_ref()).await {
                Ok(step) => step,
                Err(error) => return Some(Err(error)),
            };
            let written = pass.written + step.written;
            let failed = pass.failed + step.failed.len();
            let example = pass.example.take().or(step.failed.into_iter().next());
            *pass = Pass { after: step.next, written, failed, example };

            let place = pass.after.as_ref().map_or("its end".to_owned(), |id| format!("`{id}`"));
            self.report_progress(&format!("has reached {place}; children indexed: {written}"));
            if pass.after.is_none() {
                crate::log::info!(hub = %hub.id(), kind = name, written, failed, "a reindex has ended");
                return Some(Ok(std::mem::take(pass)));
            }
        }

        None
    }

    /// Whether the hub has its quorum, this node is the first of the kind's hosts, and all others have its version of the index.
    async fn leads_reindex(&self) -> bool {
        let hub = self.node.layer.hub();
        let name = self.name;
        let Some(wanted) = self.node.state.condition.identity().map(|store| label(store, name)) else { return false };
        let steering = hub.operator().steering();
        let members = hub.members();
        let is_host = |node: &NodeId| {
            steering
                .nodes
                .get(node)
                .is_some_and(|it| it.labels.iter().any(|it| *it == wanted))
        };
        let mut hosts: Vec<_> = members.iter().map(|member| member.node.clone()).filter(is_host).collect();
        hosts.sort();

        if hub.is_locked() || hosts.first() != Some(&hub.member().node) {
            return false;
        }

        for node in &hosts[1..] {
            let reply = self.node.layer.call_node(node, SERVICE, name.into(), LOOK_EVERY).await;
            if reply.ok().and_then(|reply| decode::<u32>(&reply).ok()) != Some(self.version) {
                let own = &hub.member().node;
                self.report_progress(&format!("waits until {own} and {node} have one `INDEX_VERSION`"));
                return false;
            }
        }

        true
    }

    /// Rule 91: whether this node's proposal of its version stands in the control record. A node beyond a partition is no
    /// member, but shares the store.
    async fn is_unopposed(&self) -> bool {
        let name = self.name;
        let version = self.version;
        if self.proposed_version().await == Some(version) {
            return true;
        }

        let propose = |control: &mut Control| {
            control.reindexes.insert(name.to_owned(), version);
        };
        if self.node.change_control(propose).await.is_err() {
            return false;
        }

        self.node.sleep(VETO_WITHIN).await;
        let stands = self.proposed_version().await == Some(version);
        if !stands {
            self.report_progress("waits, because a node outside this hub's members has another `INDEX_VERSION`");
        }

        stands
    }

    async fn proposed_version(&self) -> Option<u32> {
        let control = self.node.state.storage.control(&self.node.layer).await;
        control.ok()??.reindexes.get(self.name).copied()
    }

    fn report_progress(&self, progress: &str) {
        let name = self.name;
        let message = format!("the reindex of {name} {progress}");
        let remedy = "finish the deployment, and wait";
        self.node.layer.vitals().report(
            self.node.layer.now(),
            REPORT_LASTS,
            // Finding `reindexing` (note): while a [reindex](../durable/indexes.md#adding-or-changing-an-index) waits
            //   for a deployment or runs, with its progress, and for 15 s afterwards
            Symptom::new("reindexing", name, &message, remedy),
        );
    }

    fn report_outdated(&self, reason: &str) {
        let name = self.name;
        let message = format!("some children of {name} have an outdated index, so searches can fail: {reason}");
        let remedy = format!("mend the cause, and run `process-hub durable reindex {name}`");
        self.node.layer.vitals().report(
            self.node.layer.now(),
            REPORT_LASTS,
            // Finding `index_outdated` (warning): while children have an outdated index that no node will renew: they
            //   cannot be indexed, or `AUTO_REINDEX` is off
            Symptom::new("index_outdated", name, &message, &remedy),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_grows_while_passes_follow_each_other() {
        let pauses = std::iter::successors(Some(Duration::ZERO), |last| Some(next_pause(*last, *last + LOOK_EVERY)));
        let seconds: Vec<_> = pauses.take(10).map(|pause| pause.as_secs()).collect();
        assert_eq!(seconds, [0, 5, 10, 20, 40, 80, 160, 320, 600, 600]);
        assert_eq!(next_pause(RETRY_AFTER, 3 * RETRY_AFTER), LOOK_EVERY);
    }
}
