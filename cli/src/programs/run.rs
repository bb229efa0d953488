//! `process-hub run`: runs a node under a majority quorum, allows it to run one program, and creates that program's
//! child whenever it is missing, until the program has finished for good.

use std::net::ToSocketAddrs;
use std::time::Duration;

use process_hub_admin::__private::is_loopback;
use process_hub_core::steering::Obstacle;
use process_hub_typed::{ChildId, ChildLookup, Distribution, Hub, HubConfig, Lock, NotReady, Partition};

use super::allowed::{self, Allowed};
use super::finished;
use crate::args::{NodeArgs, RunArgs};
use crate::failure::{Failure, Outcome};
use crate::input::Scalar;

/// How often a node checks that the program's child exists in the hub, and where it runs.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The program of `process-hub run`. It runs in the node's first hub.
#[derive(Clone, Debug)]
pub(crate) struct Job {
    pub(super) id: ChildId,
    pub(super) program: Allowed,
    nodes: u32,
}

/// Converts the arguments of `process-hub run` into those of the node that it starts.
pub(crate) fn node_args(args: RunArgs) -> Outcome<NodeArgs> {
    let RunArgs {
        program: name,
        command,
        nodes,
        restart,
        directory,
        env,
        inherit_env,
        stop_signal,
        grace,
        messages,
        mut node,
    } = args;

    super::check_system(std::env::consts::OS)
        .and_then(|()| allowed::check_name(&name))
        .map_err(Failure::usage)?;

    if node.name.is_empty() {
        let host = std::fs::read_to_string("/proc/sys/kernel/hostname");
        let unknown = |error| Failure::usage(format!("cannot read the host's name: {error}")).hint("give --name NAME");
        node.name = host.map_err(unknown)?.trim().to_owned();
    }

    if node.advertise.is_none() {
        check_reachable(&node.listen, &node.join)?;
    }

    let majority = Partition::MajorityQuorum { initial_cluster_size: nodes, track_max_size: true };
    node.strategies.partition.get_or_insert(majority);

    let inherit = env.iter().filter(|variable| !variable.contains('=')).cloned().collect();
    let pairs = env.iter().filter_map(|pair| pair.split_once('='));
    let env = pairs.map(|(name, value)| (name.into(), Scalar(value.into()))).collect();
    let job = Some(restart);
    let program = Allowed { command, directory, env, inherit, inherit_env, stop_signal, grace, messages, job };
    node.job = Some(Job { id: ChildId::new(name).map_err(Failure::usage)?, program, nodes });
    Ok(node)
}

/// Fails if the node listens only on loopback, but joins another machine. Such nodes would wait for each other forever.
fn check_reachable(listen: &str, join: &[String]) -> Outcome {
    // The node itself reports an address that does not resolve.
    let is_local = |address: &str| address.to_socket_addrs().ok().map(|mut all| all.all(|addr| is_loopback(&addr)));
    if is_local(listen) == Some(true)
        && let Some(remote) = join.iter().find(|address| is_local(address) == Some(false))
    {
        return Err(Failure::usage(format!("--join {remote} cannot reach this node, which listens at {listen}")).hint(
            "give --listen an address of this machine's network, with --cookie-file and --tls; behind a proxy, give \
             --advertise",
        ));
    }

    Ok(())
}

impl Job {
    /// Fails unless the first of `hubs` is configured to run at most one instance of the program at a time. Logs a
    /// warning if the cluster is too small to fail over.
    pub(super) fn check(&self, hubs: &[HubConfig]) -> Outcome {
        let (Self { id, program, nodes }, Some(hub)) = (self, hubs.first()) else { return Ok(()) };
        let refused = |problem: String| Failure::usage(problem).hint("see process-hub run --help");
        let partition = &hub.partition;
        if !matches!(partition, Partition::MajorityQuorum { initial_cluster_size: size, .. } if size == nodes) {
            return Err(refused(format!(
                "--nodes {nodes} means majority:{nodes}: leave the strategy `{partition}` out"
            )));
        }
        if hub.distribution == Distribution::Guided {
            return Err(refused("a guided child waits for its lost node: leave that distribution out".to_owned()));
        }

        program.check(id.as_str(), &hubs[..1]).map_err(refused)?;
        if *nodes < 3 {
            tracing::warn!(nodes, "the program stops if any node is lost: it takes three nodes to survive a loss");
        }

        Ok(())
    }

    /// Calls `declare` to create the program's child whenever the hub lacks it, and logs where the program runs or why
    /// it waits. Returns when the hub ends or the node begins to leave.
    pub(super) async fn keep_declared<F: Future<Output = Result<(), String>>>(
        &self,
        hub: &Hub,
        declare: impl Fn() -> F,
    ) {
        let mut seen = None;
        let mut logged = None;
        let mut has_served = false;
        while hub.is_alive() && hub.readiness() != Err(NotReady::Leaving) {
            has_served |= hub.readiness().is_ok();
            let status = Some(self.status(hub, has_served, &declare).await);
            // Most states are brief, so log a state only if two checks in a row have found it.
            if status == seen && status != logged {
                match &status {
                    Some(Ok(node)) => tracing::info!(id = %self.id, %node, "the program runs"),
                    Some(Err(why)) => tracing::info!(id = %self.id, "the program waits: {why}"),
                    None => {}
                }
                logged.clone_from(&status);
            }

            seen = status;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// The node on which the program runs, or why it waits.
    async fn status<F: Future<Output = Result<(), String>>>(
        &self,
        hub: &Hub,
        has_served: bool,
        declare: &impl Fn() -> F,
    ) -> Result<String, String> {
        let config = allowed::effective_config(hub);
        let takeover = (config.lease + config.stop_timeout + config.pause_bound).as_secs_f32();
        match (hub.readiness(), hub.operator().lock_cause()) {
            (
                Ok(())
                | Err(
                    NotReady::NeededForQuorum
                    | NotReady::TryingStates
                    | NotReady::UndecodableStates
                    | NotReady::CannotStart
                    | NotReady::CannotServe,
                ),
                _,
            ) => {}
            (Err(NotReady::Locked | NotReady::Joining), Some(lock @ (Lock::TooFewNodes(_) | Lock::Restarting(_))))
                if !has_served =>
            {
                let first = format!("A new cluster starts once all {} nodes have been up for {takeover} s", self.nodes);
                return Err(format!("the hub is locked: {lock}. {first}"));
            }
            (Err(NotReady::Locked), Some(lock)) => return Err(format!("the hub is locked: {lock}")),
            (Err(why), _) => return Err(why.to_string()),
        }

        if finished::has_marker(hub, &self.id) {
            if hub
                .child(&self.id)
                .lookup()
                .and_then(|child| child.spec)
                .is_some_and(|spec| spec.kind.as_str() == super::KIND)
            {
                // If this fails, the next check repeats it.
                let _ = hub.stop_children([self.id.clone()]).await;
            }
            return Err(format!("it has finished; `process-hub stop {}` runs it again", finished::marker(&self.id)));
        }

        self.program.check_shared_settings(&config)?;
        let explained = hub.operator().explain(&self.id).await.ok();
        let (copies, obstacles) = explained.map(|it| (it.copies, it.obstacles)).unwrap_or_default();
        let Some(ChildLookup { spec: Some(spec), placements, .. }) = hub.child(&self.id).lookup() else {
            // Do not create the child again while an old instance remains: an instance that is waiting out its restart
            // delay notices a stop only while the hub has no spec for the child.
            if let Some(copy) = copies.first() {
                return Err(format!("it is stopping on {}", copy.pid.node));
            }
            declare().await?;
            return Err("it is starting".to_owned());
        };

        if spec.kind.as_str() != super::KIND {
            return Err(format!("a child of kind `{}` has its name: stop that child", spec.kind));
        }
        if let Some(placement) = placements.first() {
            return Ok(placement.pid.node.to_string());
        }

        let reason = |obstacle: &Obstacle| match obstacle {
            Obstacle::Failed { node, reason, .. } => Some(format!("it failed on {node}, where {reason}")),
            Obstacle::ViewIncomplete(_) => Some(format!("a lost node may still run it, for up to {takeover} s")),
            Obstacle::Occupied(node) => Some(format!("it is stopping on {node}")),
            Obstacle::Starting(node) if *node != hub.member().node => {
                Some(format!("it starts or backs off on {node}: see that node's log"))
            }
            Obstacle::NoOwner => Some("no node that takes children allows it".to_owned()),
            _ => None,
        };

        Err(obstacles
            .iter()
            .find_map(reason)
            .unwrap_or_else(|| format!("see `process-hub explain {}`", self.id)))
    }
}

#[cfg(test)]
mod tests {
    use super::check_reachable;

    #[test]
    fn a_node_on_loopback_joins_no_other_machine() {
        let check = |listen, peer: &str| check_reachable(listen, &["127.0.0.1:7402".to_owned(), peer.to_owned()]);
        for listen in ["127.0.0.1:7401", "[::1]:7401"] {
            let error = check(listen, "192.0.2.2:7401").unwrap_err().to_string();
            assert!(error.contains("--join 192.0.2.2:7401") && error.contains("--listen"), "{error}");
            check(listen, "127.0.0.2:7401").unwrap();
            check(listen, "no port").unwrap();
        }

        check("192.0.2.1:7401", "192.0.2.2:7401").unwrap();
        check("0.0.0.0:7401", "192.0.2.2:7401").unwrap();
    }
}
