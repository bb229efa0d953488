//! The child kind `program`. Each instance starts a keeper, and ends when the program does.

use std::ffi::OsString;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use process_hub_core::Time;
use process_hub_core::spec::Labels;
use process_hub_typed::__private::layer::{Layer, Symptom};
use process_hub_typed::__private::spawn_helper;
use process_hub_typed::{Child, ChildError, ChildId, Context, Hub, NotReady, Runtime, StartCause, StopCause};
use serde_json::Value;
use tokio::sync::watch;

use super::backoff::{self, Backoff};
use super::calls::Calls;
use super::installed;
use super::link::{Ended, Launch};
use crate::echo::AnyJson;
use crate::programs::allowed::{self, AllowList, Allowed, Messages, RestartRule};
use crate::programs::keeper::protocol::{Cause, End, Exit};
use crate::programs::{Args, KIND, MISSING, finished, label};

/// How often an instance that is waiting out its restart delay checks whether it should still run on this node.
const PLACEMENT_CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// How long a new child waits for its files on one node before it tries another.
const MISSING_FILES_TIMEOUT: Duration = Duration::from_secs(4);

/// The state that the programs of one hub share on this node.
pub(super) struct Shared {
    pub(super) allowed: Arc<AllowList>,
    backoff: Mutex<Backoff>,
}

impl Shared {
    pub(super) fn new(allowed: Arc<AllowList>) -> Self {
        Self { allowed, backoff: Mutex::default() }
    }

    fn backoff(&self) -> MutexGuard<'_, Backoff> {
        self.backoff.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) struct Program {
    shared: Arc<Shared>,
    /// The `--restart` of `process-hub run`, if this is its child. The rule is not in the spec, which outlasts the flags.
    restart_rule: Option<RestartRule>,
    /// The restart delay that preceded this instance, from which the next delay is computed.
    last_restart_delay: Duration,
    calls: Option<Arc<Calls>>,
    /// Asks the instance's task to stop the program. The task holds a receiver until the program is gone.
    stop: watch::Sender<bool>,
}

impl Child for Program {
    const KIND: &'static str = KIND;
    type Args = Args;
    type Message = AnyJson;
    type Reply = AnyJson;

    /// Returns success before the program is launched, so that a program that fails at once does not count as a failed
    /// start. After a failed first start, the hub would remove the child.
    async fn start(Args { program: name, args }: Args, ctx: &mut Context<Self>) -> Result<Self, ChildError> {
        let shared = ctx.resource::<Shared>()?;
        let label = label(&name);
        if !ctx.spec().requires.cover(&Labels::from_iter([&label])) {
            return Err(ChildError::new(format!("its spec must require the label `{label}`: add it to `requires`")));
        }

        let Some(program) = shared.allowed.get(&name).cloned() else {
            return Err(ChildError::new(format!("this node does not allow it: add [programs.{name}] to its --config")));
        };

        program
            .check_shared_settings(&allowed::effective_config(ctx.hub()))
            .map_err(ChildError::new)?;
        let rule = program.job.filter(|_| ctx.id().as_str() == name);

        // A program that fails everywhere comes back from other nodes, and its delay must keep growing.
        let delay = shared.backoff().take(ctx.id()).filter(|_| ctx.start_cause() != StartCause::New);
        let (waited, mut not_before) = delay.unwrap_or_default();
        let hub = ctx.hub().clone();
        let id = ctx.id().clone();
        Layer::of(&hub).vitals().allow_slow_starts(Self::KIND);

        if delay.is_some() && Layer::of(&hub).now() < not_before {
            tracing::info!(hub = %hub.id(), %id, seconds = waited.as_secs(), "the program backs off before its restart");
            back_off(&hub, &id, not_before).await;
        }

        // The child of `process-hub run` has no caller to report to, so it backs off until the file exists.
        if rule.is_none() && ctx.start_cause() == StartCause::New {
            let has_files = await_files(&hub, &id, &name, &program).await;
            if !has_files {
                not_before = Layer::of(&hub).now() + backoff::FIRST_DELAY;
            }
        }

        let calls = (program.messages == Messages::Lines).then(Arc::default);
        let args = args.map_or(Value::Null, |AnyJson(args)| args);
        // Launch from a timer, because timers fire only once the instance is serving. Only then is its fencing token,
        // which the program gets in `PROCESS_HUB_TOKEN`, final.
        ctx.run_after(Duration::ZERO, move |this, ctx| this.launch(program, &args, not_before, ctx));

        Ok(Self {
            shared,
            restart_rule: rule,
            last_restart_delay: waited,
            calls,
            stop: watch::Sender::new(false),
        })
    }

    async fn handle(&mut self, AnyJson(message): AnyJson, ctx: &mut Context<Self>) -> AnyJson {
        let responder = ctx.reply_later();
        match &self.calls {
            Some(calls) => {
                calls.await_room().await;
                calls.send(&message, responder);
            }
            None => responder.fail(ChildError::new("the program takes no messages: set its `messages` to `lines`")),
        }
        AnyJson(Value::Null)
    }

    async fn stop(&mut self, _: StopCause, _: &mut Context<Self>) {
        self.stop.send_replace(true);
        self.stop.closed().await;
    }
}

impl Program {
    fn launch(&self, program: Allowed, args: &Value, not_before: Time, ctx: &mut Context<Self>) {
        let mut environment = program.environment(std::env::vars_os());
        let own = [ctx.id().to_string(), ctx.token().to_sortable_text(), args.to_string()];
        environment.extend(
            allowed::NODE_SET_VARIABLES
                .map(OsString::from)
                .into_iter()
                .zip(own.map(OsString::from)),
        );

        let hub = ctx.hub().clone();
        let id = ctx.id().clone();
        let calls = self.calls.clone();
        let task = supervise(
            Launch { hub, id, program, environment, calls },
            self.restart_rule,
            not_before,
            self.stop.subscribe(),
        );

        spawn_helper(ctx, task, |this, (ran, outcome), ctx| {
            this.shared
                .backoff()
                .record_exit(Layer::of(ctx.hub()).now(), ctx.id(), this.last_restart_delay, ran);

            match outcome {
                Ok(()) => ctx.stop(),
                Err(cause) => ctx.fail(ChildError::new(cause)),
            }
        });
    }
}

/// Waits out the restart delay. This runs inside `start`, so that the child does not count as running and `explain`
/// shows its failure. Because a stop cannot interrupt `start`, this returns early if a stop seems imminent;
/// [`supervise`] then waits for the remaining time.
async fn back_off(hub: &Hub, id: &ChildId, until: Time) {
    let layer = Layer::of(hub);
    while layer.now() < until && is_wanted(hub, id).await {
        layer.sleep_until(until.min(layer.now() + PLACEMENT_CHECK_INTERVAL)).await;
    }
}

/// Waits for the program's files, which a mount or a deployment may still bring, and reports the cause to `doctor` and
/// `process-hub start`. The hub may move the child meanwhile. Returns false if a stop seems imminent.
async fn await_files(hub: &Hub, id: &ChildId, name: &str, program: &Allowed) -> bool {
    let layer = Layer::of(hub);
    let mut is_logged = false;
    let mut gives_up = layer.now() + MISSING_FILES_TIMEOUT;
    while let Some(problem) = installed::problem(program).await {
        if gives_up <= layer.now() {
            layer.cannot_run(id, &problem).await;
            gives_up = layer.now() + MISSING_FILES_TIMEOUT;
        }
        if !std::mem::replace(&mut is_logged, true) {
            tracing::warn!(hub = %hub.id(), %id, problem, "the program waits for its files");
        }

        let symptom = Symptom::new(MISSING, name, &problem, "install the program on this node, or stop its children");
        layer.vitals().report(layer.now(), 15 * PLACEMENT_CHECK_INTERVAL, symptom);
        layer.sleep_until(layer.now() + PLACEMENT_CHECK_INTERVAL).await;
        if !is_wanted(hub, id).await {
            return false;
        }
    }

    true
}

/// Whether the child should still run on this node.
async fn is_wanted(hub: &Hub, id: &ChildId) -> bool {
    !matches!(hub.readiness(), Err(NotReady::Leaving | NotReady::Locked))
        && hub
            .operator()
            .explain(id)
            .await
            .is_ok_and(|explained| explained.owners.contains(&hub.member().node))
        && hub.child(id).lookup().is_some_and(|lookup| lookup.spec.is_some())
}

/// Runs the program until it exits or is stopped. Returns how long it ran, and the cause of a failure.
async fn supervise(
    launch: Launch,
    rule: Option<RestartRule>,
    mut not_before: Time,
    mut stop: watch::Receiver<bool>,
) -> (Duration, Result<(), String>) {
    let layer = Layer::of(&launch.hub);
    let hub = launch.hub.id();
    let id = &launch.id;
    let mut has_finished = false;
    loop {
        let may_run = async {
            if has_finished {
                finished::declare_marker(&launch.hub, id).await;
            }
            layer.sleep_until(not_before).await;

            if rule.is_some() {
                finished::until_marker_removed(&launch.hub, id).await;
            }

            // A launch that finds no file does not count as the program's one run.
            rule == Some(RestartRule::Never) && installed::problem(&launch.program).await.is_some()
        };

        let was_missing = tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => return (Duration::ZERO, Ok(())),
            was_missing = may_run => was_missing,
        };

        let ended = match launch.run(&mut stop).await {
            Ok(ended) => ended,
            Err(error) => return (Duration::ZERO, Err(format!("the program's keeper cannot be started: {error}"))),
        };
        let text = describe(&ended);

        let end = ended.end;
        let is_clean = |end: End| match end.cause {
            Cause::Itself => end.exit == Some(Exit::Status(0)),
            Cause::Asked => !end.outlasted_grace,
            Cause::Lapsed | Cause::Signalled => false,
        };

        if end.is_some_and(is_clean) {
            tracing::info!(%hub, %id, "{text}");
        } else {
            tracing::warn!(%hub, %id, "{text}");
        }

        if let Some(calls) = &launch.calls {
            calls.fail_all(&text);
        }

        has_finished = match rule {
            _ if end.is_none_or(|end| end.cause != Cause::Itself) => false,
            None | Some(RestartRule::Always) => false,
            Some(RestartRule::OnFailure) => end.is_some_and(is_clean),
            Some(RestartRule::Never) => {
                !(was_missing && end.is_some_and(|end| matches!(end.exit, Some(Exit::Status(126 | 127)))))
            }
        };

        if has_finished {
            continue;
        }
        if end.is_none_or(|end| end.cause != Cause::Lapsed) {
            return (ended.run_time, if end.is_some_and(is_clean) { Ok(()) } else { Err(text) });
        }

        // The node's lease expired. That is not the program's failure, so the restart rule does not apply. Usually the
        // hub now stops this instance. Otherwise the loop tries again, and the program starts once the node has a new
        // lease.
        not_before = layer.now() + backoff::FIRST_DELAY;
    }
}

fn describe(Ended { end, last_stderr_line: last_line, .. }: &Ended) -> String {
    let quote = if last_line.is_empty() {
        String::new()
    } else {
        format!("; its last error line: {last_line}")
    };
    let Some(End { cause, exit, outlasted_grace }) = end else {
        return format!("the program was killed, because its keeper has ended{quote}");
    };

    let how = match exit {
        None => "did not start".to_owned(),
        Some(_) if *outlasted_grace => "outlasted its grace and was killed".to_owned(),
        Some(Exit::Status(status)) => format!("exited with status {status}"),
        Some(Exit::Signal(signal)) => format!("was ended by signal {signal}"),
    };

    match cause {
        Cause::Itself if *exit == Some(Exit::Status(0)) => format!("the program {how}"),
        Cause::Itself => format!("the program {how}{quote}"),
        Cause::Asked => format!("the node stopped the program, which {how}"),
        Cause::Lapsed => format!("the node stalled or lost its lease, so the keeper stopped the program, which {how}"),
        Cause::Signalled => format!("the keeper received a signal and stopped the program, which {how}"),
    }
}
