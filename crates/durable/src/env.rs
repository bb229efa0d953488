//! The surroundings of a user's code: a node, or a unit test without one.

use std::any::Any;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use process_hub_typed::__private::layer::Resources;
use process_hub_typed::{MissingResource, Runtime};

use crate::error::DurableError;
use crate::record::millis;
use crate::tasks::{DurableLayer, lock};

#[derive(Clone)]
pub(crate) enum Env {
    Node(DurableLayer),
    Test(Arc<Mutex<TestEnv>>),
}

#[derive(Default)]
pub(crate) struct TestEnv {
    pub(crate) wall_ms: u64,
    /// Counts instead of drawing, so that a test repeats, and its requests sort in the order in which they were made.
    drawn: u128,
    pub(crate) resources: Resources,
}

impl Env {
    pub(crate) fn wall_ms(&self) -> u64 {
        match self {
            Self::Node(node) => node.layer.wall_clock_ms(),
            Self::Test(test) => lock(test).wall_ms,
        }
    }

    pub(crate) async fn sleep(self, span: Duration) {
        match &self {
            Self::Node(node) => node.sleep(span).await,
            Self::Test(test) => {
                let wall_ms = &mut lock(test).wall_ms;
                *wall_ms = wall_ms.saturating_add(millis(span));
            }
        }
    }

    pub(crate) async fn stopping(self, kind: &'static str) {
        if let Self::Node(node) = &self
            && let Ok(kind) = node.kind(kind)
        {
            return node.stopping(kind).await;
        }
        std::future::pending().await
    }

    pub(crate) fn random(&self) -> u128 {
        match self {
            Self::Node(node) => {
                let mut bytes = [0; 16];
                node.layer.fill(&mut bytes);
                u128::from_le_bytes(bytes)
            }
            Self::Test(test) => {
                let drawn = &mut lock(test).drawn;
                *drawn += 1;
                *drawn
            }
        }
    }

    pub(crate) fn resource<T: Any + Send + Sync>(&self, kind: &'static str) -> Result<Arc<T>, MissingResource> {
        match self {
            Self::Node(node) => node.layer.resource(kind),
            Self::Test(test) => lock(test).resources.get(kind),
        }
    }

    /// Fails unless messages can be sent to this kind.
    pub(crate) fn require_kind(&self, kind: &str) -> Result<(), DurableError> {
        match self {
            Self::Node(node) => node.kind(kind).map(drop),
            Self::Test(_) => Ok(()),
        }
    }
}
