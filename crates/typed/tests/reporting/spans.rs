//! A child's callbacks run in `tracing` spans, which are nested under the spans of their callers.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{SdkTracerProvider, SpanData, SpanExporter};
use process_hub_typed::__private::layer::current_trace;
use process_hub_typed::opentelemetry::trace::TracerProvider;
use process_hub_typed::prelude::*;
use process_hub_typed::tracing_opentelemetry;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;
use tracing::{Dispatch, Instrument, Span, Subscriber, info_span};
use tracing_subscriber::prelude::*;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::{EnvFilter, Registry, registry};

use crate::support::{Network, cluster_of, config, until};

/// A child that records which spans are active while it starts and while it handles each message.
struct Probe(Vec<String>);

#[derive(Serialize, Deserialize)]
enum Do {
    Note,
    Sleep,
    /// Casts to itself this many more times.
    Circle(u32),
    /// Runs a closure, which ends the instance.
    End,
}

impl Child for Probe {
    const KIND: &'static str = "probe";
    type Args = ();
    type Message = Do;
    type Reply = Vec<String>;

    async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Self(vec![path()]))
    }

    async fn handle(&mut self, message: Do, ctx: &mut Context<Self>) -> Vec<String> {
        match message {
            Do::Note | Do::Circle(0) => {}
            Do::Sleep => ctx.sleep(Duration::from_secs(1)).await,
            Do::Circle(left) => ctx
                .hub()
                .child(ctx.id())
                .typed::<Self>()
                .cast(Do::Circle(left - 1))
                .await
                .unwrap(),
            Do::End => drop(ctx.run_after(Duration::ZERO, |_, ctx| ctx.stop())),
        }

        self.0.push(path());
        self.0.clone()
    }

    async fn prepare_handover(&mut self, _: &mut Context<Self>) -> Result<Option<State>, ChildError> {
        State::of(&self.0).map(Some)
    }

    async fn accept_handover(&mut self, _: State, _: &mut Context<Self>) -> Result<(), ChildError> {
        Ok(())
    }
}

/// The names of the current span and its ancestors, the root first.
fn path() -> String {
    let names = Span::current().with_subscriber(|(id, dispatch)| {
        let span = dispatch.downcast_ref::<Registry>().unwrap().span(id).unwrap();
        span.scope().from_root().map(|span| span.name()).collect::<Vec<_>>().join(":")
    });
    names.unwrap_or_default()
}

/// Sets `subscriber` as the default for this thread, on which all nodes of a test run.
fn subscribe(subscriber: impl Subscriber + Send + Sync) -> impl Sized {
    // Register a second subscriber: with only one, `tracing` would disable a call site that another test's thread
    // reaches first.
    let second = Dispatch::new(registry().with(EnvFilter::new("off")));
    (tracing::subscriber::set_default(subscriber), second)
}

#[derive(Clone, Debug, Default)]
struct Exported(Arc<Mutex<Vec<SpanData>>>);

impl SpanExporter for Exported {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        self.0.lock().unwrap().extend(batch);
        Ok(())
    }
}

impl Exported {
    fn subscribe(&self) -> impl Sized + use<> {
        let provider = SdkTracerProvider::builder().with_simple_exporter(self.clone()).build();
        let layer = tracing_opentelemetry::layer().with_tracer(provider.tracer("test"));
        (subscribe(registry().with(layer.with_filter(EnvFilter::new("info")))), provider)
    }

    /// Each callback's span as `PARENT > NAME on NODE`, in the order in which they ended.
    fn callbacks(&self) -> Vec<String> {
        let spans = self.0.lock().unwrap();
        let describe = |span: &SpanData| {
            let value = |key| {
                span.attributes
                    .iter()
                    .find(|it| it.key.as_str() == key)
                    .map(|it| it.value.to_string())
            };

            value("kind").filter(|kind| kind == "probe")?;
            assert_eq!((value("hub").unwrap(), value("id").unwrap()), ("demo".to_owned(), "p".to_owned()));

            let ids = |span: &SpanData| (span.span_context.trace_id(), span.span_context.span_id());
            let parent = spans.iter().find(|parent| ids(parent) == (ids(span).0, span.parent_span_id));
            Some(format!("{} > {} on {}", parent.map_or("", |parent| &parent.name), span.name, value("node")?))
        };

        spans.iter().filter_map(describe).collect()
    }
}

async fn alone() -> (impl Sized, Hub, ChildRef<Probe>) {
    let (node, hub) = cluster_of::<Probe>(&Network::default(), 1, config()).await.remove(0);
    let child = hub.get_or_start("p", ()).await.unwrap();
    (node, hub, child)
}

#[tokio::test(start_paused = true)]
async fn local_callbacks_need_no_opentelemetry() {
    let _subscribed = subscribe(registry());
    let (_node, _, child) = alone().await;
    let by_pid = child.clone().with_pid(child.pid().unwrap());

    // The first message goes through the driver. It opens the direct route, on which later messages go straight to the
    // child's mailbox.
    child.call(Do::Note).instrument(info_span!("first")).await.unwrap();
    child.call(Do::Sleep).instrument(info_span!("direct")).await.unwrap();
    child.cast(Do::Note).instrument(info_span!("cast")).await.unwrap();
    by_pid.cast(Do::Note).instrument(info_span!("pid")).await.unwrap();

    let paths = child.call(Do::Note).await.unwrap();
    assert_eq!(paths, ["start", "first:handle", "direct:handle", "cast:handle", "pid:handle", "handle"]);
}

#[tokio::test(start_paused = true)]
async fn casts_in_a_circle_do_not_nest_without_end() {
    let _subscribed = subscribe(registry());
    let (_node, _, child) = alone().await;
    child.cast(Do::Circle(100)).await.unwrap();
    sleep(Duration::from_secs(1)).await;
    let paths = child.call(Do::Note).await.unwrap();
    assert_eq!((paths.len(), paths.iter().map(|path| path.split(':').count()).max()), (103, Some(16)));
}

#[test]
fn a_message_outside_any_span_has_no_trace() {
    let _subscribed = subscribe(registry());
    assert_eq!(current_trace(), None);
    assert!(
        info_span!("request")
            .in_scope(current_trace)
            .is_some_and(|trace| trace.context().is_none())
    );
}

#[tokio::test(start_paused = true)]
async fn traces_cross_nodes_and_follow_a_move() {
    let exported = Exported::default();
    let _subscribed = exported.subscribe();
    let config = HubConfig { migration: Migration::hot_swap().with_handover(), ..config() };
    let mut nodes = cluster_of::<Probe>(&Network::default(), 2, config).await;
    let host = nodes[0].1.get_or_start::<Probe>("p", ()).await.unwrap().pid().unwrap().node;
    nodes.sort_by_key(|(_, hub)| hub.member().node != host);
    let [near, far] = [0, 1].map(|at| nodes[at].1.child_ref::<Probe>("p").unwrap());
    let other = nodes[1].1.member().node.clone();
    until("both know the child", || far.pid().is_some()).await;

    // The OpenTelemetry layer filters out the debug span `hidden`, so the trace must continue from the outer span
    // `remote`.
    let hidden = async { far.call(Do::Note).instrument(tracing::debug_span!("hidden")).await };
    hidden.instrument(info_span!("remote")).await.unwrap();
    near.cast(Do::Sleep).await.unwrap();
    near.cast(Do::Note).instrument(info_span!("forwarded")).await.unwrap();
    let (moved, here, there) = tokio::join!(
        nodes[0].1.operator().migrate(near.id(), &other, Duration::from_secs(20)),
        near.call(Do::Note).instrument(info_span!("returned")),
        far.call(Do::Note).instrument(info_span!("resent")),
    );
    assert!(moved.is_ok() && here.is_ok() && there.is_ok(), "{moved:?} {here:?} {there:?}");
    far.call(Do::End).await.unwrap();
    sleep(Duration::from_secs(5)).await;

    let on_host = [" > start", "remote > handle", " > handle", " > prepare_handover", " > stop"];
    let on_other = [" > start", " > accept_handover", "forwarded > handle", "returned > handle", "resent > handle"];
    let at_the_end = [" > handle", " > run", " > stop", " > start"];
    let mut expected: Vec<_> = on_host.iter().map(|span| format!("{span} on {host}")).collect();
    expected.extend(on_other.iter().chain(&at_the_end).map(|span| format!("{span} on {other}")));
    let mut found = exported.callbacks();
    // Ignore the `role_changed` spans, which arise when a node notifies a new instance of its role.
    found.retain(|span| !span.contains("role_changed"));
    found.sort();
    expected.sort();
    assert_eq!(found, expected);
}
