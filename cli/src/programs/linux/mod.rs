//! The node's side of programs: the kind `program`, and its setup in each hub.
//!
//! Each `Finding` comment generates a row of `docs/reference/findings.md`: see `cli/tests/guide/reference.rs`.

mod backoff;
mod calls;
mod child;
mod installed;
mod link;
mod output;

use std::sync::Arc;
use std::time::Duration;

use process_hub_admin::__private::SettingCheck;
use process_hub_core::spec::Labels;
use process_hub_typed::__private::layer::{Layer, Symptom};
use process_hub_typed::{ChildError, ChildSpec, Hub, HubBuilder, HubConfig, HubId, Runtime, SpecExt};

use self::child::{Program, Shared};
use super::allowed::{AllowList, Allowed, StopSignal, check_strategies, effective_config};
use super::keeper::lock;
use super::run::Job;
use super::{Args, KIND, label};
use crate::args::NodeArgs;
use crate::failure::{Failure, Outcome};

/// How long `process-hub run` waits for its child to start before it checks the child again.
const DECLARE_TIMEOUT: Duration = Duration::from_secs(2);
/// A program moves to another node after this many failures in a row, which take 3 s if each is immediate.
const MAX_FAILURES: u32 = 3;

/// The programs that a node may run as children.
pub(crate) struct Programs {
    allowed: Arc<AllowList>,
    problems: installed::Problems,
    /// The program of `process-hub run`, and its hub.
    job: Option<(Job, HubId)>,
}

impl Programs {
    /// Adds the program of `process-hub run`, if any, to the already validated allow-list. Also prepares the directory
    /// for lock files, and warns about programs that are not installed.
    pub(crate) fn new(mut allowed: AllowList, args: &NodeArgs, hubs: &[HubConfig]) -> Outcome<Self> {
        if let Some(job) = &args.job {
            job.check(hubs)?;
            if allowed.insert(job.id.to_string(), job.program.clone()).is_some() {
                let problem = format!("the configuration also has [programs.{}]", job.id);
                return Err(Failure::usage(problem).hint("remove that table, or choose another name"));
            }
        }

        if !allowed.is_empty() {
            let directory = lock::directory();
            lock::prepare(&directory).map_err(|error| {
                Failure::failed(format!("cannot keep the lock files of programs in {}: {error}", directory.display()))
                    .hint("set TMPDIR to a writable directory, the same at every start")
            })?;
        }

        let problems = installed::Problems::default();
        for (program, entry) in &allowed {
            // Warn now: otherwise a standby node would show the problem only when it has to take over.
            if let Err(problem) = installed::check(entry) {
                tracing::warn!(program, problem, "the program will fail on this node");
                problems.set(program, Some(problem));
            }
            if matches!(entry.stop_signal, StopSignal::Kill) && entry.grace.is_some_and(|grace| !grace.0.is_zero()) {
                tracing::warn!(program, "the stop signal KILL leaves no grace: choose another signal");
            }

            let withheld = entry.withheld_variables().join(" ");
            if !withheld.is_empty() {
                let remedy = if entry.job.is_some() {
                    "--env NAME or --inherit-env"
                } else {
                    "`inherit` or `inherit_env`"
                };
                tracing::info!(program, withheld, "the program does not get these variables: pass them with {remedy}");
            }
        }

        let job = args.job.clone().zip(hubs.first().map(|hub| hub.id.clone()));
        Ok(Self { allowed: Arc::new(allowed), problems, job })
    }

    pub(crate) fn allowed(&self) -> &AllowList {
        &self.allowed
    }

    /// Registers the kind `program`. Even a node that allows no program needs the kind, to start and call programs that
    /// run on other nodes.
    pub(crate) fn register(&self, hub: HubBuilder) -> HubBuilder {
        let hub = hub
            .resource(Shared::new(self.allowed.clone()))
            .resource(SettingCheck(check_setting));
        let problems = self.problems.clone();
        let is_installed = move |args: Args| problems.of(&args.program).map(ChildError::new).map_or(Ok(()), Err);
        let hub = hub
            .move_after_failures::<Program>(MAX_FAILURES)
            .precondition::<Program>(is_installed);

        // If the only program is that of `process-hub run`, register the kind as stateless, so the last node to end
        // does not warn of a lost child. Every such node creates the child again if it is missing.
        let is_only_job = self.job.is_some() && self.allowed.len() == 1;
        if is_only_job {
            hub.stateless_child::<Program>()
        } else {
            hub.child::<Program>()
        }
    }

    /// Gives this node the label of each program that can run in the hub, so that those programs can be placed here.
    /// Under `process-hub run`, also spawns a task that creates the program's child whenever it is missing.
    pub(crate) async fn offer(&self, hub: &Hub) -> Outcome {
        let mut labels = Vec::new();
        for (program, entry) in self.allowed.iter() {
            match entry.check_hub(hub.config()) {
                Ok(()) => {
                    labels.push(label(program));
                    tokio::spawn(report_setting_conflicts(hub.clone(), program.clone(), entry.clone()));
                    tokio::spawn(self.problems.clone().watch(hub.clone(), program.clone(), entry.clone()));
                }
                Err(why) => tracing::info!(program, "the program cannot run in one of the node's hubs: {why}"),
            }
        }

        if !labels.is_empty() {
            let offered = Layer::of(hub).offer_labels(Labels::from_iter(labels), true).await;
            offered
                .map_err(|error| Failure::usage(error).with_context("each program takes one of the node's labels"))?;
        }

        if let Some((job, _)) = self.job.clone().filter(|(_, id)| id == hub.id()) {
            let program = job.id.to_string();
            let spec = ChildSpec::of::<Program>(&program, Args { program: program.clone(), args: None });
            let spec = spec.map_err(Failure::usage)?.requires([label(&program)]);
            let hub = hub.clone();
            let declare = {
                let hub = hub.clone();
                move || declare(hub.clone(), spec.clone())
            };
            tokio::spawn(async move { job.keep_declared(&hub, declare).await });
        }

        Ok(())
    }
}

/// Refuses an operator's change after which the hub's declared programs could not start again.
fn check_setting(hub: &Hub, name: &str, value: &str) -> Result<(), String> {
    let layer = Layer::of(hub);
    let mut config = effective_config(hub);
    let is_program = |spec: &ChildSpec| spec.kind.as_str() == KIND;
    if layer.page(&[], None, 1, |child| child.spec().is_some_and(is_program)).total == 0 {
        return Ok(());
    }

    let is_job = |(name, program): (&String, &Allowed)| {
        program.job.is_some() && name.parse().is_ok_and(|id| hub.child(&id).lookup().is_some())
    };
    let has_job = layer
        .resource::<Shared>(KIND)
        .is_ok_and(|shared| shared.allowed.iter().any(is_job));

    // A hub that is already unfit may need several changes. The hub itself reports a malformed value.
    if check_strategies(&config, has_job).is_err() || config.set(name, value).is_err() {
        return Ok(());
    }

    check_strategies(&config, has_job)
}

/// Reports a finding while the settings in effect do not suit the program. An operator or other nodes can change them
/// after the node has checked its own, and otherwise only the next takeover would show that.
async fn report_setting_conflicts(hub: Hub, name: String, program: Allowed) {
    const POLL_INTERVAL: Duration = Duration::from_secs(1);

    let layer = Layer::of(&hub);
    while hub.is_alive() {
        let config = effective_config(&hub);
        if let Err(problem) = program.check_hub(&config) {
            let (check, message) = match program.check_shared_settings(&config) {
                // Finding `grace_shortened` (warning): while the hub's `stop_timeout` is too short for a program's
                //   grace
                Ok(()) => ("grace_shortened", format!("`{name}` gets less than its grace: {problem}")),
                // Finding `program_ruled_out` (error): while a setting of the hub keeps an allowed program from
                //   starting
                Err(_) => ("program_ruled_out", format!("`{name}` cannot start or be taken over: {problem}")),
            };

            let remedy = "change the setting back with `process-hub settings`";
            layer
                .vitals()
                .report(layer.now(), 3 * POLL_INTERVAL, Symptom::new(check, &name, &message, remedy));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Starts the child unless it already exists. Only one child results, even if all nodes call this at the same time.
async fn declare(hub: Hub, spec: ChildSpec) -> Result<(), String> {
    hub.get_or_start_spec::<Program>(spec, DECLARE_TIMEOUT)
        .await
        .map(drop)
        .map_err(|error| error.to_string())
}
